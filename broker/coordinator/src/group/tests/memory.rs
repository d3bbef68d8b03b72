//! What members need in memory, and the limit on it.

use super::consumer::{Peer, harness, of_t, topics};
use super::streams::{self, Worker, all_topics, set_topics};
use super::*;
use crate::consumer_group::{ConsumerGroup, ConsumerHeartbeat, LEAVE_EPOCH};
use crate::memory::{ASSIGNED_BYTES, MEMBER_BYTES, of_all, of_bytes, of_member};
use crate::streams_group::{SUBTOPOLOGY_ID_BYTES_MAX, StatusCode, StreamsHeartbeat, TaskOffsets};

/// After every step of every test: the machine has told what each group needs, and counts it as one would who begins anew.
pub(super) fn check(harness: &Harness) {
    for (id, group) in &harness.machine.groups {
        let told = harness.memory.get(id).copied().unwrap_or(0);
        assert_eq!(told, group.kind.memory_bytes(), "{id} was not told");
        if let Some(consumer) = group.kind.as_consumer() {
            assert_eq!(consumer.group.memory_bytes(), counted(&consumer.group), "{id}");
        }
        let Some(group) = group.kind.as_classic() else { continue };
        let classic: usize = group
            .members
            .values()
            .map(|member| {
                let texts = member.group_instance_id.iter().chain([&member.client_id, &member.client_host]);
                let protocols = member.protocols.iter();
                MEMBER_BYTES
                    + of_member(&member.member_id, of_all(texts))
                    + protocols.map(|one| of_all([&one.name]) + of_bytes(&one.metadata)).sum::<usize>()
                    + of_bytes(&member.assignment)
            })
            .sum();
        if group.pending_members.is_empty() {
            assert_eq!(group.memory_bytes(), classic, "{id}");
        }
    }
    let is_there = |id: &Text| harness.machine.groups.contains_key(id) || !harness.machine.leading;
    assert!(
        harness.memory.iter().all(|(id, bytes)| *bytes == 0 || is_there(id)),
        "what is gone needs nothing"
    );
}

fn counted(group: &ConsumerGroup) -> usize {
    let members = group.members().iter();
    let told = members.map(|(id, member)| MEMBER_BYTES + of_member(id, member.metadata.memory_bytes()));
    let matches = group.regexes().iter().map(|(regex, found)| of_all(found.topics.iter().chain([regex])));
    let mut owned = std::collections::BTreeSet::new();
    for member in group.members().values() {
        for (topic, partitions) in member.current.assigned.iter().chain(&member.current.revoking) {
            owned.extend(partitions.keys().map(|partition| (*topic, *partition)));
        }
    }
    owned.retain(|(topic, partition)| group.owner(*topic, *partition).is_some());
    told.chain(matches).sum::<usize>() + owned.len() * ASSIGNED_BYTES
}

fn total(harness: &Harness) -> usize {
    harness.memory.values().sum()
}

#[test]
fn classic_members_are_refused_without_memory_and_those_there_go_on() {
    let mut h = Harness::new(config());
    let (ids, generation) = h.form("g", 2);
    let needed = total(&h);
    h.machine.set_memory_left(0);
    let token = h.join("other", "");
    assert_eq!(h.joined(token).error, ErrorCode::CoordinatorNotAvailable);
    assert_eq!(h.listed(), ["g"], "a group without members is not kept");
    // A rebalance: everybody says the same again.
    let tokens: Vec<RequestToken> = ids.iter().map(|id| h.join("g", id)).collect();
    let replies: Vec<JoinReply> = tokens.into_iter().map(|token| h.joined(token)).collect();
    assert!(replies.iter().all(|reply| reply.error == ErrorCode::None && reply.generation_id > generation));
    // More than before is too much.
    let mut command = h.join_command("g", &ids[1]);
    command.protocols[0].metadata = Bytes::from(vec![0; 10_000]);
    let token = h.send(Command::Join(command));
    assert_eq!(h.joined(token).error, ErrorCode::CoordinatorNotAvailable);
    // Neither can the leader assign more than there is room for.
    let leader = replies[0].leader.to_string();
    let mut command = sync_command("g", &leader, replies[0].generation_id);
    command.assignments = vec![(text(&leader), Bytes::from(vec![0; 10_000]))];
    let token = h.send(Command::Sync(command));
    assert_eq!(h.synced(token).error, ErrorCode::CoordinatorNotAvailable);
    assert!(total(&h) <= needed);
    h.machine.set_memory_left(1 << 20);
    let token = h.join("other", "");
    assert_eq!(h.joined(token).error, ErrorCode::None);
    h.pass(1_000_000);
    assert_eq!(total(&h), 0, "silent members are gone, and so is what they needed");
}

#[test]
fn members_of_consumer_groups_count_with_all_that_they_send_and_get() {
    let mut h = harness(100);
    let mut a = Peer::new("a", &["t"]);
    a.join(&mut h);
    let small = total(&h);
    assert!(small >= 100 * ASSIGNED_BYTES, "{small}");
    h.machine.set_memory_left(0);
    let b = Peer::new("b", &["t"]);
    assert_eq!(h.heartbeat(b.join_command()).error, ErrorCode::CoordinatorNotAvailable);
    assert_eq!(h.heartbeat(a.command()).error, ErrorCode::None);
    let reply = h.heartbeat(a.join_command());
    assert_eq!(reply.error, ErrorCode::None, "it joins again with what it said before");
    a.learn(&reply);
    let rack_id = Some(text(&"r".repeat(10_000)));
    let reply = h.heartbeat(ConsumerHeartbeat { rack_id: rack_id.clone(), ..a.command() });
    assert_eq!(reply.error, ErrorCode::CoordinatorNotAvailable);
    h.machine.set_memory_left(1 << 20);
    let owned = Some(of_t(0..100));
    assert_eq!(h.heartbeat(ConsumerHeartbeat { rack_id, owned, ..a.command() }).error, ErrorCode::None);
    assert!(total(&h) > small + 10_000);
    h.heartbeat(ConsumerHeartbeat { member_epoch: LEAVE_EPOCH, ..a.command() });
    assert_eq!(total(&h), 0);
}

#[test]
fn no_group_is_made_without_memory_for_what_it_leaves_behind() {
    let mut h = harness(1);
    h.machine.set_offsets_bytes_left(100);
    let mut a = Peer::new("a", &["t"]);
    assert_ne!(h.heartbeat(a.join_command()).error, ErrorCode::None);
    let token = h.join("classic", "");
    assert_eq!(h.joined(token).error, ErrorCode::PolicyViolation);
    assert!(h.machine.groups.is_empty());
    h.machine.set_offsets_bytes_left(1 << 20);
    a.join(&mut h);
    h.machine.set_offsets_bytes_left(0);
    let b = Peer::new("b", &["t"]);
    assert_eq!(h.heartbeat(b.join_command()).error, ErrorCode::None, "the group exists already");
}

#[test]
fn a_consumer_group_keeps_its_target_until_there_is_memory_for_a_larger_one() {
    let mut h = harness(2);
    let mut a = Peer::new("a", &["t"]);
    a.join(&mut h);
    set_topics(&mut h, &[("t", 1_000)]);
    h.machine.set_memory_left(100 * ASSIGNED_BYTES);
    a.step(&mut h);
    assert_eq!(a.given, of_t(0..2));
    assert_eq!(Peer::new("b", &["t"]).join(&mut h), ErrorCode::CoordinatorNotAvailable);
    h.machine.set_memory_left(1_000 * ASSIGNED_BYTES);
    a.step(&mut h);
    assert_eq!(a.given, of_t(0..1_000));
    h.assert_replayed();
}

#[test]
fn the_partitions_of_a_member_that_left_need_no_new_memory() {
    let mut h = harness(100);
    let (mut a, mut b) = (Peer::new("a", &["t"]), Peer::new("b", &["t"]));
    a.join(&mut h);
    b.join(&mut h);
    consumer::settle(&mut h, &mut [&mut a, &mut b]);
    h.machine.set_memory_left(0);
    b.leave(&mut h, LEAVE_EPOCH);
    assert!(total(&h) > 100 * ASSIGNED_BYTES);
    a.step(&mut h);
    assert_eq!(a.given, of_t(0..100));
}

fn with_many_topics(count: usize, partitions: i32, config: GroupConfig) -> Harness {
    let names: Vec<String> = (0..count).map(|number| format!("t{number}")).collect();
    let mut h = Harness::new(config);
    h.machine.set_topics(topics(&names.iter().map(|name| (name.as_str(), partitions)).collect::<Vec<_>>()));
    h
}

#[test]
fn what_a_pattern_matches_needs_memory() {
    let mut h = with_many_topics(1_000, 0, config());
    h.machine.set_memory_left(10_000);
    let mut a = Peer { regex: Some("t.*".to_owned()), ..Peer::new("a", &[]) };
    assert_eq!(a.join(&mut h), ErrorCode::CoordinatorNotAvailable);
    h.machine.set_memory_left(1 << 20);
    assert_eq!(a.join(&mut h), ErrorCode::None);
}

#[test]
fn members_times_topics_are_limited_only_if_subscriptions_differ() {
    use crate::consumer_group::{ConsumerRecord, MemberMetadata};
    let mut h = with_many_topics(2_000, 1, consumer::consumer_config());
    let peer = |id: &str, names: &[&str]| Peer { regex: Some("t.*".to_owned()), ..Peer::new(id, names) };
    peer("a", &[]).join(&mut h);
    let GroupKind::Consumer(consumer) = &mut h.machine.groups.get_mut("g").unwrap().kind else { panic!() };
    let group = &mut consumer.group;
    let metadata: MemberMetadata = group.members()["a"].metadata.clone();
    for number in 0..1_300 {
        group.apply(ConsumerRecord::Member(text(&format!("m{number}")), Some(metadata.clone())));
    }
    assert_eq!(peer("b", &[]).join(&mut h), ErrorCode::None);
    assert_eq!(peer("c", &["own"]).join(&mut h), ErrorCode::CoordinatorNotAvailable);
}

#[test]
fn tasks_and_their_offsets_wait_for_memory() {
    let mut h = streams::harness(&all_topics(100));
    h.machine.set_memory_left(100 * ASSIGNED_BYTES);
    let mut a = Worker::new("a", "p");
    let reply = a.join(&mut h);
    assert_eq!((streams::codes(&reply), a.active_count()), (vec![StatusCode::AssignmentDelayed], 0));
    h.machine.set_memory_left(200 * ASSIGNED_BYTES);
    a.step(&mut h);
    assert_eq!(a.active_count(), 200);
    let offsets = TaskOffsets::from([(text("1"), (0..100).map(|task| (task, 5)).collect())]);
    for (left, is_kept) in [(99, false), (100, true), (0, true)] {
        h.machine.set_memory_left(left * ASSIGNED_BYTES);
        h.streams_heartbeat(StreamsHeartbeat { task_offsets: Some(Ok(offsets.clone())), ..a.command() });
        assert_eq!(h.streams().members[0].offsets == offsets, is_kept, "{left}");
    }
    h.assert_replayed();
}

#[test]
fn a_long_subtopology_id_is_refused() {
    let mut h = streams::harness(&all_topics(1));
    let mut a = Worker::new("a", "p");
    a.topology.subtopologies[0].subtopology_id = text(&"0".repeat(SUBTOPOLOGY_ID_BYTES_MAX + 1));
    assert_eq!(a.join(&mut h).error, ErrorCode::StreamsInvalidTopology);
}
