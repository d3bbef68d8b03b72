//! Share groups (KIP-932) with clients that send raw requests. Real `ottla server` processes are killed between the steps.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use ottla_tests::{Cluster, Connection, curl, eventually};
use ottla_wire::messages::alter_share_group_offsets_request as alter;
use ottla_wire::messages::describe_share_group_offsets_request as describe;
use ottla_wire::messages::{
    AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, FindCoordinatorRequest,
    ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse, ShareGroupDescribeRequest,
    ShareGroupHeartbeatRequest, share_acknowledge_request, share_fetch_request,
};
use uuid::Uuid;

/// A cluster may take this long to be over a kill.
const PATIENCE: Duration = Duration::from_secs(60);
const RECORDS: i64 = 60;
const SETTINGS: [(&str, &str); 7] = [
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("share.coordinator.state.topic.replication.factor", "3"),
    ("share.coordinator.state.topic.min.isr", "2"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.share.record.lock.duration.ms", "4000"),
    ("group.share.min.heartbeat.interval.ms", "100"),
    ("group.share.heartbeat.interval.ms", "200"),
];
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

/// A connection; share sessions live as long as theirs.
fn connect(address: &str) -> Result<Connection> {
    Connection::open(address, Duration::from_secs(10))
}

/// Where a node listens, from any node that answers.
fn coordinator(cluster: &mut Cluster, group: &str) -> Result<Option<String>> {
    for id in 1..=3 {
        let address = cluster.node(id)?.kafka();
        let request = FindCoordinatorRequest { key: group.into(), ..Default::default() };
        let found = connect(&address).and_then(|mut connection| connection.call(3, &request));
        if let Ok(found) = found
            && found.error_code == 0
        {
            return Ok(Some(format!("{}:{}", found.host, found.port)));
        }
    }
    Ok(None)
}

/// Joins, and waits until the member is given the one partition; gives the topic's id.
fn join(cluster: &mut Cluster, group: &str, member: &str, topic: &str) -> Result<Uuid> {
    let mut epoch = 0;
    eventually(PATIENCE, "the member is given its partition", || {
        let Some(address) = coordinator(cluster, group)? else { return Ok(None) };
        let request = ShareGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: member.into(),
            member_epoch: epoch,
            subscribed_topic_names: (epoch == 0).then(|| vec![topic.into()]),
            ..Default::default()
        };
        let Ok(answer) = connect(&address)?.call(1, &request) else { return Ok(None) };
        if answer.error_code != 0 {
            return Ok(None);
        }
        epoch = answer.member_epoch;
        let topics = answer.assignment.map(|assignment| assignment.topic_partitions).unwrap_or_default();
        Ok(topics.first().map(|topic| topic.topic_id))
    })
}

/// A member with a session at the partition's leader.
struct Member {
    connection: Connection,
    group: &'static str,
    id: &'static str,
    topic: Uuid,
    epoch: i32,
}

impl Member {
    fn at_leader(
        cluster: &mut Cluster,
        group: &'static str,
        id: &'static str,
        (name, topic): (&str, Uuid),
    ) -> Result<Self> {
        let leader = cluster.leader(name, 0)?;
        let connection = connect(&cluster.node(leader)?.kafka())?;
        Ok(Self { connection, group, id, topic, epoch: 0 })
    }

    fn fetch(&mut self) -> Result<ShareFetchResponse> {
        let partitions = vec![share_fetch_request::Partition::default()];
        let topics = vec![share_fetch_request::Topic { topic_id: self.topic, partitions }];
        let request = ShareFetchRequest {
            group_id: Some(self.group.into()),
            member_id: Some(self.id.into()),
            share_session_epoch: self.epoch,
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_records: 7,
            batch_size: 7,
            share_acquire_mode: 1,
            topics: if self.epoch == 0 { topics } else { Vec::new() },
            ..Default::default()
        };
        let answer = self.connection.call(2, &request)?;
        if answer.error_code == 0 {
            self.epoch += 1;
        }
        Ok(answer)
    }

    /// What it is given: first and last offset, and how often that was.
    fn acquire(&mut self) -> Result<Vec<(i64, i64, i16)>> {
        let answer = self.fetch()?;
        ensure!(answer.error_code == 0, "refused with {}", answer.error_code);
        let mut acquired = Vec::new();
        for partition in answer.responses.iter().flat_map(|topic| &topic.partitions) {
            ensure!(partition.error_code == 0, "the partition says {}", partition.error_code);
            let each = partition.acquired_records.iter();
            acquired.extend(each.map(|part| (part.first_offset, part.last_offset, part.delivery_count)));
        }
        Ok(acquired)
    }

    fn say(&mut self, first_offset: i64, last_offset: i64, kind: i8) -> Result<i16> {
        let batch = share_acknowledge_request::AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: vec![kind],
        };
        let partition =
            share_acknowledge_request::Partition { partition_index: 0, acknowledgement_batches: vec![batch] };
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.group.into()),
            member_id: Some(self.id.into()),
            share_session_epoch: self.epoch,
            topics: vec![share_acknowledge_request::Topic {
                topic_id: self.topic,
                partitions: vec![partition],
            }],
            ..Default::default()
        };
        let answer = self.connection.call(2, &request)?;
        if answer.error_code != 0 {
            return Ok(answer.error_code);
        }
        self.epoch += 1;
        let mut partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        match partitions.next() {
            Some(partition) => Ok(partition.error_code),
            None => bail!("no partition in the answer"),
        }
    }
}

fn started(topic: &str, group: &str) -> Result<Cluster> {
    let cluster = Cluster::start(3, &SETTINGS)?;
    cluster.create_topic(topic, 1, 3, &["min.insync.replicas=2"])?;
    cluster.ottla(&["config", "set", "--group", group, "share.auto.offset.reset=earliest"])?.ok()?;
    let numbers: Vec<String> = (0..RECORDS).map(|number| number.to_string()).collect();
    let lines = numbers.join("\n") + "\n";
    cluster.ottla_with_input(&["produce", topic, "-"], lines.as_bytes())?.ok()?;
    Ok(cluster)
}

#[test]
fn each_record_is_finished_once_though_its_leader_is_killed() {
    let (topic, group) = ("work", "workers");
    let mut cluster = started(topic, group).unwrap();
    let id = join(&mut cluster, group, "a", topic).unwrap();
    let mut finished: BTreeMap<i64, u32> = BTreeMap::new();
    let mut kills = 2;
    let mut rounds = 0;
    let mut member = None;
    eventually(PATIENCE * 3, "every record is finished", || {
        if member.is_none() {
            member = Member::at_leader(&mut cluster, group, "a", (topic, id)).ok();
        }
        let Some(reader) = &mut member else { return Ok(None) };
        let Ok(acquired) = reader.acquire() else {
            member = None;
            return Ok(None);
        };
        rounds += 1;
        for (first, last, _) in acquired {
            // Every third time somebody is to try again.
            let kind = if rounds % 3 == 0 { RELEASE } else { ACCEPT };
            match reader.say(first, last, kind) {
                Ok(0) if kind == ACCEPT => {
                    for offset in first..=last {
                        *finished.entry(offset).or_default() += 1;
                    }
                }
                Ok(0) => {}
                _ => {
                    member = None;
                    break;
                }
            }
        }
        if kills > 0 && i64::try_from(finished.len())? > RECORDS / 3 * (3 - kills) {
            let leader = cluster.leader(topic, 0)?;
            cluster.node(leader)?.kill()?;
            cluster.node(leader)?.start()?;
            kills -= 1;
            member = None;
        }
        Ok((i64::try_from(finished.len())? == RECORDS).then_some(()))
    })
    .unwrap();
    assert_eq!(kills, 0);
    assert!(finished.values().all(|times| *times == 1), "what is finished is not given again: {finished:?}");
    let described = cluster.ottla(&["group", "describe", group, "--output", "json"]).unwrap().json().unwrap();
    let described = &described["groups"][0];
    assert_eq!((&described["type"], &described["lag"]), (&"share".into(), &0.into()));
    assert_eq!(described["partitions"][0]["offset"], RECORDS);
}

#[test]
fn two_members_share_a_partition_and_what_one_leaves_goes_to_the_other() {
    let (topic, group) = ("shared", "sharers");
    let mut cluster = started(topic, group).unwrap();
    let id = join(&mut cluster, group, "a", topic).unwrap();
    join(&mut cluster, group, "b", topic).unwrap();
    let of = (topic, id);
    // Both connect first: that runs a command, which can take as long as a lock lasts.
    let mut a = Member::at_leader(&mut cluster, group, "a", of).unwrap();
    let mut b = Member::at_leader(&mut cluster, group, "b", of).unwrap();
    let first = eventually(PATIENCE, "records are given", || {
        Ok(Some(a.acquire()?).filter(|acquired| !acquired.is_empty()))
    })
    .unwrap();
    assert_eq!(first, [(0, 6, 1)]);
    let second = b.acquire().unwrap();
    assert_eq!(second, [(7, 13, 1)], "what a has, b is not given");
    assert_eq!(b.say(0, 6, ACCEPT).unwrap(), 121, "INVALID_RECORD_STATE: a has them");
    assert_eq!(a.say(0, 1, ACCEPT).unwrap(), 0);
    assert_eq!(a.say(2, 3, RELEASE).unwrap(), 0);
    assert_eq!(b.acquire().unwrap().first(), Some(&(2, 3, 2)), "released: delivered again");
    // The connection breaks: what a had comes back, and that delivery counts.
    drop(a);
    let left = eventually(PATIENCE, "what a had is given to b", || {
        let acquired = b.acquire()?;
        Ok(acquired.iter().any(|part| (part.0, part.1) == (4, 6)).then_some(acquired))
    })
    .unwrap();
    assert!(left.contains(&(4, 6, 2)), "{left:?}");
    // Locks run out; a session that has gone wrong is told so.
    let again = eventually(PATIENCE, "locks run out", || {
        let acquired = b.acquire()?;
        // If the locks of 4 to 6 have run out too, they are in the same range.
        Ok(acquired.iter().find(|part| (part.0..=part.1).contains(&7)).copied())
    })
    .unwrap();
    assert_eq!(again.2, 2);
    b.epoch += 5;
    assert_eq!(b.fetch().unwrap().error_code, 123, "INVALID_SHARE_SESSION_EPOCH");
}

/// The dead letters in a topic: value by offset of the record that they are of.
fn letters(cluster: &Cluster, topic: &str) -> Result<BTreeMap<i64, String>> {
    let format = "%h|%v\n";
    let read =
        cluster.ottla(&["consume", topic, "--from", "beginning", "--exit-at-end", "--format", format])?;
    let mut letters = BTreeMap::new();
    for line in read.ok()?.stdout.lines() {
        let (headers, value) = line.split_once('|').context("a line without headers")?;
        let headers: BTreeMap<&str, &str> =
            headers.split(',').filter_map(|one| one.split_once('=')).collect();
        ensure!(headers["__dlq.errors.message"] == "Offset rejected by client.", "{line}");
        letters.insert(headers["__dlq.errors.offset"].parse()?, value.to_owned());
    }
    Ok(letters)
}

#[test]
fn dead_letters_are_written_though_their_leader_dies_before() {
    let (topic, group) = ("orders", "shop");
    let mut cluster = started(topic, group).unwrap();
    let id = join(&mut cluster, group, "a", topic).unwrap();
    let leader = cluster.leader(topic, 0).unwrap();
    // On one other node only, which is down when the record is rejected.
    let mut names = (0..9).map(|number| format!("dlq.orders-{number}"));
    let other = names.find(|name| {
        cluster.create_topic(name, 1, 1, &["errors.deadletterqueue.group.enable=true"]).unwrap();
        cluster.leader(name, 0).unwrap() != leader
    });
    let dead_letters = other.unwrap();
    let name = format!("errors.deadletterqueue.topic.name={dead_letters}");
    let set = ["config", "set", "--group", group, &name, "errors.deadletterqueue.copy.record.enable=true"];
    cluster.ottla(&set).unwrap().ok().unwrap();
    // Before the records are locked: a command can take as long as a lock lasts.
    let down = cluster.leader(&dead_letters, 0).unwrap();
    let mut member = Member::at_leader(&mut cluster, group, "a", (topic, id)).unwrap();
    let acquired = eventually(PATIENCE, "records are given", || {
        Ok(Some(member.acquire()?).filter(|acquired| !acquired.is_empty()))
    });
    assert_eq!(acquired.unwrap(), [(0, 6, 1)]);
    cluster.node(down).unwrap().kill().unwrap();
    assert_eq!(member.say(0, 1, REJECT).unwrap(), 0, "the member does not wait for dead letters");
    cluster.node(leader).unwrap().kill().unwrap();
    for node in [leader, down] {
        cluster.node(node).unwrap().start().unwrap();
    }
    let expected = BTreeMap::from([(0, "0".to_owned()), (1, "1".to_owned())]);
    let given = eventually(PATIENCE, "the next leader writes the dead letters", || {
        let mut member = Member::at_leader(&mut cluster, group, "b", (topic, id))?;
        let acquired = member.acquire()?;
        let found = letters(&cluster, &dead_letters)?;
        Ok((found == expected).then_some(acquired))
    });
    assert!(given.unwrap().iter().all(|part| part.0 > 1), "nobody gets them again");

    // Without a topic, the node makes one if it may.
    let made = "errors.deadletterqueue.topic.name=dlq.made";
    cluster.ottla(&["config", "set", "--group", group, made]).unwrap().ok().unwrap();
    let may_create = "errors.deadletterqueue.auto.create.topics.enable=true";
    cluster.ottla(&["config", "set", "--cluster", may_create]).unwrap().ok().unwrap();
    let rejected = eventually(PATIENCE, "another record is rejected", || {
        let mut member = Member::at_leader(&mut cluster, group, "c", (topic, id))?;
        let Some((first, _, _)) = member.acquire()?.first().copied() else { return Ok(None) };
        Ok((member.say(first, first, REJECT)? == 0).then_some(first))
    });
    let rejected = rejected.unwrap();
    eventually(PATIENCE, "its dead letter is there", || {
        Ok(letters(&cluster, "dlq.made")?.contains_key(&rejected).then_some(()))
    })
    .unwrap();
    let described = cluster.ottla(&["group", "describe", group, "--output", "json"]).unwrap().json().unwrap();
    assert_eq!(described["groups"][0]["dead_letter_topic"], "dlq.made");
}

/// A single node with the topic `work`, and the group `g`, whose member `a` has acquired the first records.
fn alone() -> Result<(Cluster, Member)> {
    let settings = [
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
        ("group.share.record.lock.duration.ms", "60000"),
        ("errors.deadletterqueue.auto.create.topics.enable", "true"),
        ("log.message.timestamp.type", "LogAppendTime"),
        ("num.partitions", "2"),
    ];
    let mut cluster = Cluster::start(1, &settings)?;
    cluster.create_topic("work", 1, 1, &[])?;
    cluster.ottla(&["config", "set", "--group", "g", "share.auto.offset.reset=earliest"])?.ok()?;
    cluster.ottla_with_input(&["produce", "work", "-"], b"0\n1\n2\n")?.ok()?;
    let id = join(&mut cluster, "g", "a", "work")?;
    let mut member = Member::at_leader(&mut cluster, "g", "a", ("work", id))?;
    eventually(PATIENCE, "records are given", || Ok(member.acquire()?.into_iter().find(|part| part.1 == 2)))?;
    Ok((cluster, member))
}

#[test]
fn dead_letters_need_the_feature_and_a_valid_topic_and_the_member_sees_no_difference() {
    let (cluster, mut member) = alone().unwrap();
    let ottla = |line: &str| cluster.ottla(&line.split(' ').collect::<Vec<_>>()).unwrap().ok().unwrap();
    let get = |path: &str| curl(&format!("http://{}{path}", cluster.nodes[0].http()), &[]).unwrap();
    let described = || ottla("group describe g -o json").json().unwrap()["groups"][0].take();
    let mut reject = |offset: i64, topic: Option<&str>| {
        eventually(PATIENCE, "the command and the console show where dead letters go", || {
            let shown = [described(), serde_json::from_str(&get("/api/v1/groups/g").body)?];
            Ok(shown.iter().all(|group| group["dead_letter_topic"].as_str() == topic).then_some(()))
        })
        .unwrap();
        assert_eq!(member.say(offset, offset, REJECT).unwrap(), 0);
        eventually(PATIENCE, "the record is archived", || {
            Ok((described()["partitions"][0]["offset"] == offset + 1).then_some(()))
        })
        .unwrap();
    };
    ottla("config set --group g errors.deadletterqueue.topic.name=no-prefix");
    reject(0, Some("no-prefix"));
    assert!(cluster.logs().contains("the records are archived without them"));
    ottla("config set --group g errors.deadletterqueue.topic.name=dlq.made");
    ottla("feature downgrade share.version 1");
    reject(1, None);
    ottla("feature upgrade share.version 2");
    reject(2, Some("dlq.made"));

    assert_eq!(letters(&cluster, "dlq.made").unwrap().into_keys().collect::<Vec<_>>(), [2]);
    assert!(cluster.leader("dlq.made", 1).is_ok(), "the topic has the default number of partitions");
    let made = ottla("topic describe dlq.made").stdout;
    assert!(made.contains("errors.deadletterqueue.group.enable") && made.contains("CreateTime"), "{made}");
    let page = get("/metrics").body;
    for sample in [
        "ottla_share_dead_letters_total 1",
        "ottla_share_lost_dead_letters_total 1",
        r#"ottla_groups{type="share",state="Stable"} 1"#,
    ] {
        assert!(page.lines().any(|line| line == sample), "{sample} is missing: {page}");
    }
}

#[test]
fn an_empty_share_group_needs_no_assignment() {
    let (_cluster, Member { mut connection, .. }) = alone().unwrap();
    let leave = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "a".into(),
        member_epoch: -1,
        ..Default::default()
    };
    assert_eq!(connection.call(1, &leave).unwrap().error_code, 0);
    let describe = ShareGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    let group = connection.call(1, &describe).unwrap().groups.remove(0);
    assert_eq!((&*group.group_state, group.assignment_epoch), ("Empty", group.group_epoch));
}

/// As with Kafka, an administrator can choose where a group starts before anyone joins it.
#[test]
fn offsets_can_be_set_for_a_share_group_that_does_not_exist_yet() {
    let mut cluster = started("work", "workers").unwrap();
    let address = eventually(PATIENCE, "a coordinator", || coordinator(&mut cluster, "new")).unwrap();
    let partitions = vec![alter::Partition { partition_index: 0, start_offset: 7 }];
    let topics = vec![alter::Topic { topic_name: "work".into(), partitions }];
    let set = AlterShareGroupOffsetsRequest { group_id: "new".into(), topics };
    // The coordinator may still be loading.
    eventually(PATIENCE, "the offset is set", || {
        let answer = connect(&address)?.call(0, &set)?;
        let codes = answer.responses.iter().flat_map(|topic| &topic.partitions).map(|one| one.error_code);
        let codes: Vec<i16> = codes.chain([answer.error_code]).collect();
        ensure!(!codes.contains(&69), "GROUP_ID_NOT_FOUND");
        Ok((codes == [0, 0]).then_some(()))
    })
    .unwrap();
    let topics = Some(vec![describe::Topic { topic_name: "work".into(), partitions: vec![0] }]);
    let groups = vec![describe::Group { group_id: "new".into(), topics }];
    let told = connect(&address).unwrap().call(1, &DescribeShareGroupOffsetsRequest { groups }).unwrap();
    assert_eq!(told.groups[0].topics[0].partitions[0].start_offset, 7, "{told:?}");
}
