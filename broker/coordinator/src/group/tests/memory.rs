//! What members need in memory, and the limit on it.

use super::consumer::{Peer, harness, of_t};
use super::*;
use crate::consumer_group::{ConsumerGroup, ConsumerHeartbeat, LEAVE_EPOCH};
use crate::memory::{ASSIGNED_BYTES, MEMBER_BYTES, of_all, of_bytes, of_member};

/// After every step of every test: the machine has told what each group needs, and counts it as one would who begins anew.
pub(super) fn check(harness: &Harness) {
    for (id, group) in &harness.machine.groups {
        let told = harness.memory.get(id).copied().unwrap_or(0);
        assert_eq!(told, group.memory_bytes(), "{id} was not told");
        if let Some(consumer) = &group.consumer {
            assert_eq!(consumer.group.memory_bytes(), counted(&consumer.group), "{id}");
        }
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
        if group.pending_members.is_empty()
            && group.consumer.is_none()
            && group.share.is_none()
            && group.streams.is_none()
        {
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
