//! Who can join, with which topology, and who is refused.

use super::*;
use crate::consumer_group::{GroupOverrides, Refusal};
use crate::streams_group::{Endpoint, MEMBER_ID_BYTES_MAX, StreamsOverrides};

#[test]
fn first_members_wait_for_more_and_then_share() {
    let mut config = streams_config();
    config.streams.initial_rebalance_delay_ms = 3_000;
    let mut h = Harness::new(config);
    h.machine.set_topics(topics(&all_topics(2)));
    let (mut one, mut other) = (Worker::new("a", "p"), Worker::new("b", "q"));
    let reply = one.join(&mut h);
    assert_eq!(codes(&reply), [StatusCode::AssignmentDelayed]);
    assert_eq!((reply.tasks, reply.member_epoch), (Some(TaskSet::default()), 1));
    h.pass(2_000);
    assert_eq!(codes(&other.join(&mut h)), [StatusCode::AssignmentDelayed]);
    assert_eq!(h.streams().state.name(), "Assigning");
    h.pass(999);
    assert_eq!(one.beat(&mut h).tasks, None);
    h.pass(1);
    let reply = one.beat(&mut h);
    assert_eq!((codes(&reply), one.active_count()), (vec![], 2));
    settle(&mut h, &mut [&mut one, &mut other]);
    assert_eq!((one.active_count(), other.active_count()), (2, 2));
    h.assert_replayed();
    // The next members of an empty group wait again.
    assert_eq!((one.leave(&mut h), other.leave(&mut h)), (ErrorCode::None, ErrorCode::None));
    assert_eq!(h.streams().state.name(), "Empty");
    assert_eq!(codes(&Worker::new("c", "p").join(&mut h)), [StatusCode::AssignmentDelayed]);
}

#[test]
fn changes_within_the_interval_are_taken_together() {
    let mut config = streams_config();
    config.streams.assignment_interval_ms = 1_000;
    let mut h = Harness::new(config);
    h.machine.set_topics(topics(&all_topics(2)));
    let (mut one, mut other) = (Worker::new("a", "p"), Worker::new("b", "q"));
    one.join(&mut h);
    assert_eq!(one.active_count(), 4);
    let reply = other.join(&mut h);
    assert_eq!((codes(&reply), reply.tasks), (vec![StatusCode::AssignmentDelayed], Some(TaskSet::default())));
    h.pass(1_000);
    settle(&mut h, &mut [&mut one, &mut other]);
    assert_eq!((one.active_count(), other.active_count()), (2, 2));
}

#[test]
fn a_huge_group_waits_between_assignments_even_without_an_interval() {
    let mut h = harness(&all_topics(10_000));
    let (mut one, mut other) = (Worker::new("a", "p"), Worker::new("b", "q"));
    one.join(&mut h);
    assert_eq!(one.active_count(), 20_000);
    assert_eq!(codes(&other.join(&mut h)), [StatusCode::AssignmentDelayed]);
    h.pass(200);
    settle(&mut h, &mut [&mut one, &mut other]);
    assert_eq!((one.active_count(), other.active_count()), (10_000, 10_000));
}

#[test]
fn a_group_with_many_members_and_few_tasks_waits_between_assignments_too() {
    let mut config = streams_config();
    config.streams.initial_rebalance_delay_ms = 3_000;
    let mut h = Harness::new(config);
    h.machine.set_topics(topics(&all_topics(1)));
    for number in 0..2_000 {
        assert_eq!(Worker::new(&format!("m{number}"), "p").join(&mut h).error, ErrorCode::None);
    }
    h.pass(3_000);
    let mut late = Worker::new("late", "p");
    assert_eq!(codes(&late.join(&mut h)), [StatusCode::AssignmentDelayed]);
    h.pass(1_000);
    assert!(codes(&late.beat(&mut h)).is_empty());
}

#[test]
fn a_huge_list_of_endpoints_is_left_out() {
    let names: Vec<String> = (0..1_000).map(|number| format!("t{number}")).collect();
    let mut h = harness(&names.iter().map(|name| (name.as_str(), 10_000)).collect::<Vec<_>>());
    let reader = request::Subtopology {
        subtopology_id: text("0"),
        source_topics: names.iter().map(|name| text(name)).collect(),
        ..Default::default()
    };
    let topology = request::Topology { epoch: 0, subtopologies: vec![reader] };
    let mut one = Worker { topology, ..Worker::new("a", "p") };
    let user_endpoint = Some(Endpoint { host: text("host"), port: 40_000 });
    let reply =
        h.streams_heartbeat(StreamsHeartbeat { user_endpoint, endpoint_epoch: -1, ..one.join_command() });
    one.learn(&reply);
    assert_eq!((one.active_count(), reply.endpoints.is_none()), (10_000, true));
}

#[test]
fn a_group_goes_by_its_own_settings() {
    let mut h = harness(&all_topics(2));
    let of = StreamsOverrides {
        heartbeat_interval_ms: Some(7_000),
        session_timeout_ms: Some(50_000),
        ..StreamsOverrides::default()
    };
    let set = |h: &mut Harness, streams: StreamsOverrides| {
        let overrides = GroupOverrides { streams, ..GroupOverrides::default() };
        h.machine.set_overrides(Arc::new(BTreeMap::from([(text("g"), overrides)])));
    };
    set(&mut h, of.clone());
    let (mut one, mut other) = (Worker::new("a", "p"), Worker::new("b", "q"));
    assert_eq!(one.join(&mut h).heartbeat_interval_ms, 7_000);
    other.join(&mut h);
    settle(&mut h, &mut [&mut one, &mut other]);
    assert_eq!(one.given.standby.len() + other.given.standby.len(), 0);
    // Copies of the state, as soon as someone asks for them.
    set(&mut h, StreamsOverrides { standby_replicas: Some(1), ..of });
    settle(&mut h, &mut [&mut one, &mut other]);
    for worker in [&one, &other] {
        let active: BTreeSet<i32> =
            worker.given.active.get(&text("1")).into_iter().flatten().copied().collect();
        let standby: BTreeSet<i32> =
            worker.given.standby.get(&text("1")).into_iter().flatten().copied().collect();
        assert!(active.is_disjoint(&standby) && active.len() + standby.len() == 2, "{worker:?}");
        assert!(!worker.given.standby.contains_key(&text("0")), "it has no state");
    }
    h.assert_replayed();
    h.pass(49_999);
    one.beat(&mut h);
    h.pass(1);
    assert_eq!(other.beat(&mut h).error, ErrorCode::UnknownMemberId);
}

#[test]
fn what_does_not_make_sense_is_refused() {
    let mut h = harness(&all_topics(2));
    let one = Worker::new("a", "p");
    let good = one.join_command();
    let some = || Some(TaskSet { active: tasks(&[("0", &[0])]), ..TaskSet::default() });
    let twice = || Some(Err(Refusal::new(ErrorCode::InvalidRequest, "twice")));
    let bad = [
        StreamsHeartbeat { group_id: text(""), ..good.clone() },
        StreamsHeartbeat { member_id: text(""), ..good.clone() },
        StreamsHeartbeat { instance_id: Some(text("")), ..good.clone() },
        StreamsHeartbeat { rack_id: Some(text("")), ..good.clone() },
        StreamsHeartbeat { rebalance_timeout_ms: None, ..good.clone() },
        StreamsHeartbeat { topology: None, ..good.clone() },
        StreamsHeartbeat { owned: None, ..good.clone() },
        StreamsHeartbeat { owned: some(), ..good.clone() },
        StreamsHeartbeat { owns_in_part: true, ..good.clone() },
        StreamsHeartbeat { has_patterns: true, ..good.clone() },
        StreamsHeartbeat { task_offsets: twice(), ..good.clone() },
        StreamsHeartbeat { task_end_offsets: twice(), ..good.clone() },
        StreamsHeartbeat { member_epoch: -3, ..one.command() },
        StreamsHeartbeat { member_epoch: -2, ..one.command() },
        StreamsHeartbeat { member_epoch: 1, topology: good.topology.clone(), ..one.command() },
        StreamsHeartbeat { rack_id: Some(text(&"r".repeat(MEMBER_TEXTS_BYTES_MAX))), ..good.clone() },
        StreamsHeartbeat { process_id: Some(text(&"p".repeat(MEMBER_ID_BYTES_MAX + 1))), ..good.clone() },
        StreamsHeartbeat { member_id: text(&"m".repeat(MEMBER_ID_BYTES_MAX + 1)), ..good.clone() },
    ];
    for command in bad {
        assert_eq!(h.streams_heartbeat(command.clone()).error, ErrorCode::InvalidRequest, "{command:?}");
    }
    assert!(h.machine.groups.is_empty());
    let unknown = StreamsHeartbeat { member_epoch: 1, ..one.command() };
    assert_eq!(h.streams_heartbeat(unknown.clone()).error, ErrorCode::GroupIdNotFound);
    let mut one = one;
    one.join(&mut h);
    assert_eq!(
        h.streams_heartbeat(StreamsHeartbeat { member_id: text("x"), ..unknown }).error,
        ErrorCode::UnknownMemberId
    );
    for (id, number) in [("0", 2), ("0", -1), ("9", 0)] {
        let owned = Some(TaskSet { active: tasks(&[(id, &[number])]), ..TaskSet::default() });
        // A change of the member has the group looked at.
        let command = StreamsHeartbeat { owned, rack_id: Some(text("r")), ..one.command() };
        assert_eq!(h.streams_heartbeat(command).error, ErrorCode::InvalidRequest);
    }
}

#[test]
fn a_full_group_lets_nobody_else_in() {
    let mut config = streams_config();
    config.streams.group_size_max = 1;
    let mut h = Harness::new(config);
    h.machine.set_topics(topics(&all_topics(2)));
    let mut one = Worker::new("a", "p");
    assert_eq!(one.join(&mut h).error, ErrorCode::None);
    assert_eq!(Worker::new("b", "p").join(&mut h).error, ErrorCode::GroupMaxSizeReached);
    assert_eq!(one.join(&mut h).error, ErrorCode::None, "who is in may join again");
}

#[test]
fn a_shutdown_reaches_everyone_until_the_group_is_empty() {
    let mut h = harness(&all_topics(2));
    let (mut one, mut other) = (Worker::new("a", "p"), Worker::new("b", "q"));
    one.join(&mut h);
    other.join(&mut h);
    let reply = h.streams_heartbeat(StreamsHeartbeat { shutdown_application: true, ..one.command() });
    assert_eq!(codes(&reply), [StatusCode::ShutdownApplication]);
    assert!(codes(&other.beat(&mut h)).contains(&StatusCode::ShutdownApplication));
    let leave = StreamsHeartbeat { member_epoch: LEAVE_EPOCH, shutdown_application: true, ..one.command() };
    assert_eq!(h.streams_heartbeat(leave).error, ErrorCode::None);
    assert!(codes(&other.beat(&mut h)).contains(&StatusCode::ShutdownApplication));
    other.leave(&mut h);
    assert_eq!(codes(&one.join(&mut h)), []);
}

#[test]
fn members_hear_of_client_tags_that_they_lack() {
    let mut h = harness(&all_topics(2));
    let mut one = Worker::new("a", "p");
    one.join(&mut h);
    let epoch = h.streams().group_epoch;
    let tags: Arc<[Text]> = [text("zone"), text("rack")].into();
    let streams = StreamsOverrides { rack_tags: Some(tags), ..StreamsOverrides::default() };
    let overrides = GroupOverrides { streams, ..GroupOverrides::default() };
    h.machine.set_overrides(Arc::new(BTreeMap::from([(text("g"), overrides)])));
    let told = one.beat(&mut h);
    assert_eq!(codes(&told), [StatusCode::MissingClientTags]);
    assert!(told.status[0].detail.contains("zone, rack"), "{}", told.status[0].detail);
    assert_eq!(h.streams().group_epoch, epoch + 1, "the setting is one of those that the assignor may use");
    let older = StreamsHeartbeat { knows_client_tags: false, ..one.command() };
    assert_eq!(codes(&h.streams_heartbeat(older)), []);
    let tags = BTreeMap::from([(text("zone"), text("a")), (text("rack"), text("1"))]);
    let told = StreamsHeartbeat { client_tags: Some(tags), ..one.command() };
    assert_eq!(codes(&h.streams_heartbeat(told)), []);
    h.assert_replayed();
}

#[test]
fn offsets_are_kept_for_tasks_that_there_are() {
    let mut h = harness(&all_topics(2));
    let mut one = Worker::new("a", "p");
    let told = BTreeMap::from([
        (text("1"), BTreeMap::from([(0, 5), (1, 7), (2, 9), (-1, 9)])),
        (text("x"), BTreeMap::from([(0, 1)])),
    ]);
    let reply = h.streams_heartbeat(StreamsHeartbeat { task_offsets: Some(Ok(told)), ..one.join_command() });
    one.learn(&reply);
    assert_eq!((reply.acceptable_recovery_lag, reply.task_offset_interval_ms), (10_000, 60_000));
    let kept = BTreeMap::from([(text("1"), BTreeMap::from([(0, 5), (1, 7)]))]);
    one.beat(&mut h);
    assert_eq!(h.streams().members[0].offsets, kept, "until it tells others");
    one.leave(&mut h);
    one.join(&mut h);
    assert!(h.streams().members[0].offsets.is_empty());
}

#[test]
fn endpoints_are_told_to_who_does_not_know_them() {
    let mut h = harness(&all_topics(2));
    let mut one = Worker::new("a", "p");
    let endpoint = Endpoint { host: text("host"), port: 40_000 };
    let reply = h.streams_heartbeat(StreamsHeartbeat {
        user_endpoint: Some(endpoint.clone()),
        endpoint_epoch: -1,
        ..one.join_command()
    });
    one.learn(&reply);
    let told = reply.endpoints.unwrap();
    assert_eq!((told.len(), &told[0].endpoint), (1, &endpoint));
    let lines: Vec<i32> = told[0].active.iter().find(|(topic, _)| *topic == text("lines")).unwrap().1.clone();
    assert_eq!(lines, [0, 1]);
    let known = StreamsHeartbeat { endpoint_epoch: reply.endpoint_epoch, ..one.command() };
    assert_eq!(h.streams_heartbeat(known.clone()).endpoints, None);
    let mut other = Worker::new("b", "q");
    other.join(&mut h);
    settle(&mut h, &mut [&mut one, &mut other]);
    let reply = h.streams_heartbeat(StreamsHeartbeat { member_epoch: one.epoch, ..known });
    let told = reply.endpoints.unwrap();
    assert_eq!((told.len(), told[0].active.iter().map(|(_, numbers)| numbers.len()).sum::<usize>()), (1, 2));
    // A member that joins without an endpoint no longer has one.
    let anew =
        h.streams_heartbeat(StreamsHeartbeat { endpoint_epoch: reply.endpoint_epoch, ..one.join_command() });
    assert_eq!(anew.endpoints, Some(Vec::new()));
}

#[test]
fn a_name_belongs_to_one_kind_of_group_while_it_has_members() {
    let mut h = harness(&all_topics(2));
    let mut one = Worker::new("a", "p");
    one.join(&mut h);
    let consumer = crate::group::tests::consumer::Peer::new("c", &["lines"]);
    assert_eq!(h.heartbeat(consumer.join_command()).error, ErrorCode::GroupIdNotFound);
    let classic = h.join("g", "");
    assert_eq!(h.joined(classic).error, ErrorCode::InconsistentGroupProtocol);
    assert_eq!(h.beat("g", "a", 1), ErrorCode::UnknownMemberId);
    assert_eq!(h.leave("g", &[("a", None)]), [ErrorCode::UnknownMemberId]);
    assert_eq!(h.machine.describe("g").unwrap().error, ErrorCode::GroupIdNotFound);
    assert!(h.machine.describe_consumer_group("g").is_err());
    let listed = h.machine.list(&GroupFilter { types: vec![text("Streams")], states: vec![] }).unwrap();
    assert_eq!(
        (listed[0].group_type, &*listed[0].protocol_type, listed[0].state),
        ("streams", "streams", "Stable")
    );
    assert_eq!(
        h.call(Command::DeleteGroup(DeleteGroup { group_id: text("g") })),
        Reply::DeleteGroup(ErrorCode::NonEmptyGroup)
    );
    one.leave(&mut h);
    // Without members it is what the next member asks for, and back.
    let (ids, _) = h.form("g", 1);
    assert!(h.machine.describe_streams_group("g").is_err());
    h.assert_replayed();
    assert_eq!(one.join(&mut h).error, ErrorCode::GroupIdNotFound);
    assert_eq!(h.leave("g", &[(&ids[0], None)]), [ErrorCode::None]);
    assert_eq!(one.join(&mut h).error, ErrorCode::None);
    h.assert_replayed();
    one.leave(&mut h);
    assert_eq!(
        h.call(Command::DeleteGroup(DeleteGroup { group_id: text("g") })),
        Reply::DeleteGroup(ErrorCode::None)
    );
    h.assert_replayed();
    assert_eq!(h.machine.durable().groups_count(), 0);
}
