//! Streams groups (KIP-1071) with clients that send raw requests to a real `ottla server`: what members receive, and what others
//! see of the group.

use std::time::Duration;

use anyhow::Result;
use ottla_tests::{Cluster, Connection, eventually};
use ottla_wire::messages::{
    FindCoordinatorRequest, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, StreamsGroupTopologyDescriptionUpdateRequest,
    streams_group_describe_response, streams_group_heartbeat_request as request,
};

const PATIENCE: Duration = Duration::from_secs(30);
const VERSION: i16 = 1;
const UNSUPPORTED_VERSION: i16 = 35;
const INVALID_REQUEST: i16 = 42;
const FENCED_INSTANCE_ID: i16 = 82;
const MISSING_CLIENT_TAGS: i8 = 6;

/// A member that reads `words` in one subtopology without a state.
struct Member {
    connection: Connection,
    id: &'static str,
    epoch: i32,
    tasks: Vec<i32>,
}

impl Member {
    fn new(cluster: &mut Cluster, id: &'static str) -> Result<Self> {
        let mut connection = Connection::open(&cluster.node(1)?.kafka(), Duration::from_secs(10))?;
        // The first one who asks for a coordinator has the topic of groups made.
        connection.call(3, &FindCoordinatorRequest { key: "counters".into(), ..Default::default() })?;
        Ok(Self { connection, id, epoch: 0, tasks: Vec::new() })
    }

    fn request(&self) -> StreamsGroupHeartbeatRequest {
        StreamsGroupHeartbeatRequest {
            group_id: "counters".into(),
            member_id: self.id.into(),
            member_epoch: self.epoch,
            instance_id: Some("i".into()),
            ..Default::default()
        }
    }

    fn joining(&self) -> StreamsGroupHeartbeatRequest {
        let reader = request::Subtopology {
            subtopology_id: "0".into(),
            source_topics: vec!["words".into()],
            ..Default::default()
        };
        StreamsGroupHeartbeatRequest {
            member_epoch: 0,
            rebalance_timeout_ms: 10_000,
            topology: Some(request::Topology { epoch: 0, subtopologies: vec![reader] }),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            process_id: Some("p".into()),
            task_offsets: Some(vec![request::TaskOffset {
                subtopology_id: "0".into(),
                partition: 1,
                offset: 5,
            }]),
            ..self.request()
        }
    }

    fn beat(&mut self, request: &StreamsGroupHeartbeatRequest) -> Result<StreamsGroupHeartbeatResponse> {
        let answer = self.connection.call(VERSION, request)?;
        if answer.error_code == 0 {
            self.epoch = answer.member_epoch;
            if let Some(tasks) = &answer.active_tasks {
                self.tasks = tasks.iter().flat_map(|tasks| tasks.partitions.clone()).collect();
            }
        }
        Ok(answer)
    }

    fn described(&mut self, with_description: bool) -> Result<streams_group_describe_response::Group> {
        let request = StreamsGroupDescribeRequest {
            group_ids: vec!["counters".into()],
            include_topology_description: with_description,
            ..Default::default()
        };
        Ok(self.connection.call(VERSION, &request)?.groups.remove(0))
    }
}

#[test]
fn a_static_member_comes_back_to_its_tasks_and_is_described() {
    let mut cluster = Cluster::start(1, &[("group.streams.initial.rebalance.delay.ms", "0")]).unwrap();
    cluster.create_topic("words", 2, 1, &[]).unwrap();
    let tags = "streams.rack.aware.assignment.tags=zone";
    cluster.ottla(&["config", "set", "--group", "counters", tags]).unwrap().ok().unwrap();
    let mut one = Member::new(&mut cluster, "a").unwrap();
    eventually(PATIENCE, "the member has its tasks", || {
        let request = if one.epoch == 0 { one.joining() } else { one.request() };
        one.beat(&request)?;
        Ok((one.tasks == [0, 1]).then_some(()))
    })
    .unwrap();
    let told = one.beat(&one.request()).unwrap();
    assert_eq!((told.acceptable_recovery_lag, told.topology_description_required), (10_000, false));
    assert_eq!(told.status.unwrap()[0].status_code, MISSING_CLIENT_TAGS);

    // It leaves for a while, and another process takes its place.
    let rests = StreamsGroupHeartbeatRequest { member_epoch: -2, ..one.request() };
    assert_eq!(one.connection.call(VERSION, &rests).unwrap().member_epoch, -2);
    let mut back = Member::new(&mut cluster, "b").unwrap();
    let request = back.joining();
    assert_eq!((back.beat(&request).unwrap().error_code, &back.tasks), (0, &vec![0, 1]));
    assert_eq!(back.epoch, one.epoch, "nothing was assigned again");
    assert_eq!(one.beat(&one.request()).unwrap().error_code, FENCED_INSTANCE_ID);

    let described = back.described(true).unwrap();
    assert_eq!(
        (described.error_code, described.topology_description_status),
        (0, 1),
        "nobody has stored one"
    );
    assert_eq!(described.assignor_name.as_deref(), Some("sticky"));
    let member = &described.members[0];
    assert_eq!((&*member.member_id, member.instance_id.as_deref()), ("b", Some("i")));
    assert_eq!((member.task_offsets.len(), member.task_offsets[0].offset), (1, 5));
    assert_eq!(back.described(false).unwrap().topology_description_status, 0);
    let update =
        StreamsGroupTopologyDescriptionUpdateRequest { group_id: "counters".into(), ..Default::default() };
    assert_eq!(back.connection.call(0, &update).unwrap().error_code, UNSUPPORTED_VERSION);
}

#[test]
fn both_versions_take_offsets_and_warm_up_tasks_and_an_empty_group_needs_no_assignment() {
    let mut cluster = Cluster::start(1, &[("group.streams.initial.rebalance.delay.ms", "0")]).unwrap();
    cluster.create_topic("words", 2, 1, &[]).unwrap();
    let own = [
        "streams.acceptable.recovery.lag=5000000000",
        "streams.rack.aware.assignment.tags=zone",
        "streams.num.warmup.replicas=5",
    ];
    cluster.ottla(&[&["config", "set", "--group", "counters"], &own[..]].concat()).unwrap().ok().unwrap();
    let mut one = Member::new(&mut cluster, "a").unwrap();
    eventually(PATIENCE, "the member has its tasks and the group's setting", || {
        let told = one.beat(&one.joining())?;
        Ok((one.tasks == [0, 1] && told.acceptable_recovery_lag == 5_000_000_000).then_some(()))
    })
    .unwrap();
    for (version, offset) in [(0, 7), (1, 8)] {
        let reached = request::TaskOffset { subtopology_id: "0".into(), partition: 0, offset };
        let end = request::TaskEndOffset { subtopology_id: "0".into(), partition: 0, offset: offset + 10 };
        let report = |reached_count, end_count| StreamsGroupHeartbeatRequest {
            member_epoch: one.epoch,
            topology: None,
            warmup_tasks: Some(vec![request::WarmupTask { subtopology_id: "0".into(), partitions: vec![0] }]),
            task_offsets: Some(vec![reached.clone(); reached_count]),
            task_end_offsets: Some(vec![end.clone(); end_count]),
            ..one.joining()
        };
        let (valid, doubled) = (report(1, 1), [report(2, 1), report(1, 2)]);
        let told = one.connection.call(version, &valid).unwrap();
        assert_eq!((told.error_code, told.warmup_tasks), (0, Some(Vec::new())));
        let lacks_tags = told.status.unwrap().iter().any(|status| status.status_code == MISSING_CLIENT_TAGS);
        assert_eq!(lacks_tags, version == 1);
        for request in doubled {
            assert_eq!(one.connection.call(version, &request).unwrap().error_code, INVALID_REQUEST);
        }
        let member = one.described(false).unwrap().members.remove(0);
        assert_eq!((member.task_offsets[0].offset, member.task_end_offsets[0].offset), (offset, offset + 10));
    }
    let epoch = one.described(false).unwrap().group_epoch;
    one.beat(&StreamsGroupHeartbeatRequest { member_epoch: -1, ..one.request() }).unwrap();
    let empty = one.described(false).unwrap();
    assert_eq!((empty.members.len(), empty.group_epoch, empty.assignment_epoch), (0, epoch + 1, epoch + 1));
}
