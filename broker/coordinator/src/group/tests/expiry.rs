//! What goes away: deleted groups and topics, offsets that expire.

use std::sync::Arc;

use super::consumer::Peer;
use super::*;
use crate::consumer_group::{LEAVE_EPOCH, TopicView, TopicsView};

const RETENTION_MS: u64 = 60_000;

fn harness() -> Harness {
    Harness::new(GroupConfig { offsets_retention_ms: 60_000, ..config() })
}

#[test]
fn groups_without_members_are_deleted_and_begin_anew() {
    let mut h = harness();
    assert_eq!(h.delete("g"), ErrorCode::GroupIdNotFound);
    let (ids, _) = h.form("g", 1);
    h.commit_simple("simple", &[("t", 0, 1)]);
    assert_eq!((h.delete("g"), h.delete("simple")), (ErrorCode::NonEmptyGroup, ErrorCode::None));
    h.leave("g", &[(&ids[0], None)]);
    assert_eq!(h.delete("g"), ErrorCode::None);
    assert_eq!(
        (h.state("g"), h.listed().len(), h.machine.durable().groups_count()),
        (GroupState::Dead, 0, 0)
    );
    assert_eq!(h.form("g", 1).1, 1, "a new group by that name");
}

#[test]
fn a_group_that_is_being_deleted_is_gone_and_back_if_the_log_does_not_take_it() {
    let mut h = harness();
    h.commit_simple("g", &[("t", 0, 1)]);
    h.held = true;
    let token = h.send(Command::DeleteGroup(DeleteGroup { group_id: text("g") }));
    assert_eq!((h.state("g"), h.waits(token)), (GroupState::Dead, true));
    assert_eq!(h.delete("g"), ErrorCode::GroupIdNotFound);
    h.fail(ErrorCode::NotEnoughReplicas);
    h.fail(ErrorCode::NotEnoughReplicas);
    assert_eq!(h.answer(token), Reply::DeleteGroup(ErrorCode::CoordinatorNotAvailable));
    assert_eq!((h.state("g"), h.fetched("g").len()), (GroupState::Empty, 1));
}

#[test]
fn a_deletion_that_the_log_took_in_part_can_be_repeated() {
    let mut h = harness();
    h.commit_simple("g", &[("t", 0, 1)]);
    h.held = true;
    let token = h.send(Command::DeleteGroup(DeleteGroup { group_id: text("g") }));
    h.fail(ErrorCode::NotEnoughReplicas);
    h.commit();
    assert_eq!((h.waits(token), h.state("g"), h.fetched("g").len()), (false, GroupState::Empty, 1));
    h.held = false;
    assert_eq!((h.delete("g"), h.listed().len()), (ErrorCode::None, 0));
}

#[test]
fn a_group_that_begins_while_the_old_one_is_deleted_is_a_new_one() {
    let mut h = harness();
    let (ids, _) = h.form("g", 1);
    h.leave("g", &[(&ids[0], None)]);
    h.held = true;
    h.send(Command::DeleteGroup(DeleteGroup { group_id: text("g") }));
    let token = h.join("g", "");
    assert_eq!(h.joined(token).generation_id, 1);
    h.commit();
    assert_eq!(h.state("g"), GroupState::CompletingRebalance);
    let mut command = commit_command("g", &[("t", 0, 1)]);
    command.transaction = Some(Transaction { producer_id: 1, producer_epoch: 0 });
    h.send(Command::OffsetCommit(command));
    h.commit();
    assert_eq!(h.listed(), ["g"]);
}

#[test]
fn the_offsets_of_a_deleted_topic_are_forgotten_in_every_group() {
    let mut h = harness();
    h.commit_simple("a", &[("t", 0, 1), ("u", 0, 2)]);
    h.commit_simple("b", &[("t", 1, 1)]);
    h.held = true;
    let command = commit_command("c", &[("t", 2, 1)]);
    h.send(Command::OffsetCommit(command));
    h.topics_deleted(&["t"]);
    h.commit();
    assert_eq!((h.fetched("a"), h.fetched("b"), h.fetched("c")), (vec![("u".into(), 0, 2)], vec![], vec![]));
    assert_eq!(h.listed(), ["a"]);
}

#[test]
fn offsets_of_a_topic_that_was_made_again_meanwhile_are_forgotten() {
    let mut h = harness();
    let of = |id: u128, partition: i32| {
        let mut command = commit_command("g", &[("t", partition, 5)]);
        command.topics[0].1[0].topic_id = Uuid::from_u128(id);
        command
    };
    let staged = Some(Transaction { producer_id: 7, producer_epoch: 0 });
    for command in [of(1, 0), of(2, 1), of(0, 2), of(1, 3), of(1, 4)] {
        h.commit_offsets(command);
    }
    h.commit_offsets(OffsetCommit { transaction: staged, ..of(2, 4) });
    h.commit_simple("g", &[("gone", 0, 5)]);
    h.fail_over();
    h.effects(GroupCoordinator::forget_gone);
    assert_eq!(h.fetched("g").len(), 6, "which topics there are is not known yet");
    let mut view = TopicsView::default();
    view.put(TopicView { id: Uuid::from_u128(2), name: text("t"), partitions: 9 });
    h.machine.set_topics(Arc::new(view));
    h.effects(GroupCoordinator::forget_gone);
    // What older software has committed has no id; partition 4 has an offset of the new topic on its way.
    let left = &h.machine.durable().group("g").unwrap().offsets;
    assert_eq!(left.keys().map(|key| key.partition).collect::<Vec<_>>(), [1, 2, 4]);
    let told: Vec<i32> = h.fetched("g").iter().map(|(_, partition, _)| *partition).collect();
    assert_eq!(told, [1, 2]);
}

#[test]
fn an_offset_of_a_deleted_topic_is_not_one_of_the_next_topic_of_the_name() {
    let mut h = harness();
    let topics = |id: u128| {
        let mut view = TopicsView::default();
        view.put(TopicView { id: Uuid::from_u128(id), name: text("t"), partitions: 2 });
        Arc::new(view)
    };
    let commit = |h: &mut Harness, id: u128, partition: i32| {
        let mut command = commit_command("g", &[("t", partition, 1_000)]);
        command.topics[0].1[0].topic_id = Uuid::from_u128(id);
        h.commit_offsets(command)
    };
    h.machine.set_topics(topics(1));
    assert_eq!(commit(&mut h, 1, 0), [ErrorCode::None]);
    h.held = true;
    h.topics_deleted(&["t"]);
    h.fail(ErrorCode::NotEnoughReplicas);
    h.held = false;
    // A client can know the next topic of the name before this broker does.
    assert_eq!(commit(&mut h, 2, 1), [ErrorCode::UnknownTopicOrPartition]);
    assert_eq!(h.fetched("g"), [("t".into(), 0, 1_000)]);
    h.machine.set_topics(topics(2));
    assert_eq!(commit(&mut h, 2, 1), [ErrorCode::None]);
    assert_eq!(commit(&mut h, 1, 0), [ErrorCode::UnknownTopicOrPartition], "the request was checked before");
    assert_eq!(h.fetched("g"), [("t".into(), 1, 1_000)]);
    let asked = [(text("t"), vec![0, 1])];
    let told = h.machine.fetch_offsets(&text("g"), Some(&asked), true).unwrap();
    assert_eq!(told[0].partitions.iter().map(|one| one.offset).collect::<Vec<_>>(), [-1, 1_000]);
    h.expire();
    assert_eq!(h.machine.durable().group("g").unwrap().offsets.len(), 1, "the tombstone is written at last");
}

#[test]
fn offsets_of_a_simple_group_expire_after_their_commit_and_the_group_with_them() {
    let mut h = harness();
    h.commit_simple("g", &[("t", 0, 1)]);
    h.pass(RETENTION_MS / 2);
    h.commit_simple("g", &[("t", 1, 1)]);
    h.pass(RETENTION_MS / 2 - 1);
    h.expire();
    assert_eq!(h.fetched("g").len(), 2);
    h.pass(1);
    h.expire();
    assert_eq!(h.fetched("g"), [("t".into(), 1, 1)]);
    h.pass(RETENTION_MS / 2);
    h.expire();
    assert_eq!((h.fetched("g").len(), h.listed().len(), h.machine.durable().groups_count()), (0, 0, 0));
}

#[test]
fn offsets_of_a_group_with_members_expire_after_it_lost_the_last() {
    let mut h = harness();
    let (ids, generation) = h.form("g", 1);
    h.commit_as("g", &ids[0], generation, 1);
    for _ in 0..20 {
        h.pass(9_000);
        h.expire();
        assert_eq!(h.beat("g", &ids[0], generation), ErrorCode::None);
    }
    assert_eq!(h.fetched("g").len(), 1, "the topic is subscribed to");
    h.leave("g", &[(&ids[0], None)]);
    h.pass(RETENTION_MS - 1);
    h.expire();
    assert_eq!(h.fetched("g").len(), 1);
    h.pass(1);
    h.expire();
    assert_eq!((h.fetched("g").len(), h.listed().len()), (0, 0));
}

#[test]
fn offsets_of_a_consumer_group_expire_after_it_lost_the_last_member() {
    let mut h = super::consumer::harness(1);
    let retention_ms = GroupConfig::default().offsets_retention_ms;
    let mut peer = Peer::new("a", &["t"]);
    assert_eq!(peer.join(&mut h), ErrorCode::None);
    h.commit_as("g", "a", peer.epoch, 1);
    h.now.wall_ms += 3 * retention_ms;
    peer.step(&mut h);
    assert_eq!(peer.leave(&mut h, LEAVE_EPOCH), ErrorCode::None);
    h.now.wall_ms += retention_ms - 1;
    h.expire();
    assert_eq!(h.fetched("g").len(), 1, "it was used until its member left");
    h.now.wall_ms += 1;
    h.expire();
    assert_eq!(h.fetched("g").len(), 0);
}

#[test]
fn offsets_that_nobody_subscribes_to_expire_in_a_live_group() {
    let mut h = harness();
    let (ids, generation) = h.form("g", 1);
    let mut command = commit_command("g", &[("t", 0, 1), ("u", 0, 1)]);
    (command.member_id, command.generation_id, command.retention_ms) = (text(&ids[0]), generation, Some(500));
    h.commit_offsets(command);
    h.pass(499);
    h.expire();
    assert_eq!(h.fetched("g").len(), 2);
    h.pass(1);
    h.expire();
    assert_eq!(h.fetched("g"), [("t".into(), 0, 1)]);
    h.leave("g", &[(&ids[0], None)]);
    h.expire();
    assert_eq!(h.fetched("g"), []);
}

#[test]
fn offsets_in_an_open_transaction_or_on_their_way_do_not_expire() {
    let mut h = harness();
    h.commit_simple("g", &[("t", 0, 1), ("t", 1, 1)]);
    let mut command = commit_command("g", &[("t", 0, 5)]);
    command.transaction = Some(Transaction { producer_id: 7, producer_epoch: 0 });
    h.commit_offsets(command);
    h.pass(RETENTION_MS);
    h.held = true;
    let command = commit_command("g", &[("t", 1, 6)]);
    h.send(Command::OffsetCommit(command));
    h.expire();
    h.commit();
    assert_eq!(h.fetched("g"), [("t".into(), 0, 1), ("t".into(), 1, 6)]);
    h.marker(7, true);
    assert_eq!(h.fetched("g")[0].2, 5);
}

#[test]
fn offsets_do_not_expire_while_the_group_rebalances_or_is_not_one_of_consumers() {
    let mut h = harness();
    let mut command = h.join_command("g", "");
    command.protocol_type = text("connect");
    command.session_timeout_ms = 1_800_000;
    command.rebalance_timeout_ms = 1_800_000;
    let token = h.send(Command::Join(command));
    let id = h.joined(token).member_id.to_string();
    let token = h.sync("g", &id, 1, &[]);
    h.synced(token);
    h.commit_as("g", &id, 1, 1);
    h.pass(10 * RETENTION_MS);
    h.expire();
    assert_eq!(h.fetched("g").len(), 1);
}

/// A group with the longest id, and with offsets of `t` whose tombstones need 20 MiB.
fn with_large_tombstones() -> (Harness, String) {
    let (mut h, group) = (harness(), "g".repeat(GROUP_ID_BYTES_MAX));
    let offsets: Vec<_> = (0..2_500).map(|partition| ("t", partition, 1)).collect();
    for chunk in offsets.chunks(500) {
        h.commit_simple(&group, chunk);
    }
    assert!(h.machine.durable().memory_bytes() > offsets.len() * group.len());
    h.held = true;
    (h, group)
}

fn assert_tombstones_are_bounded(h: &Harness) {
    let bytes: usize =
        h.appends.iter().flat_map(|append| &append.records).map(|record| record.key.len()).sum();
    assert!(bytes < expire::TOMBSTONES_IN_FLIGHT_BYTES_MAX + (1 << 20), "{bytes}");
}

#[test]
fn tombstones_of_a_deleted_topic_take_turns_and_spare_newer_offsets() {
    let (mut h, group) = with_large_tombstones();
    h.topics_deleted(&["t"]);
    assert_tombstones_are_bounded(&h);
    assert!(h.fetched(&group).iter().all(|(_, partition, _)| *partition < 2_400), "those that wait are gone");
    h.send(Command::OffsetCommit(commit_command(&group, &[("t", 2_499, 7)])));
    h.commit();
    assert_eq!(h.fetched(&group), [("t".into(), 2_499, 7)]);
    assert_eq!(h.machine.durable().group(&group).unwrap().offsets.len(), 1);
}

#[test]
fn a_group_with_large_tombstones_is_deleted_in_steps() {
    let (mut h, group) = with_large_tombstones();
    assert_eq!(h.delete(&group), ErrorCode::CoordinatorLoadInProgress);
    assert_tombstones_are_bounded(&h);
    h.commit();
    h.held = false;
    assert_eq!(h.delete(&group), ErrorCode::None);
    assert_eq!(h.machine.durable().memory_bytes(), 0);
}

#[test]
fn members_that_come_back_with_a_group_whose_deletion_failed_time_out() {
    let mut h = harness();
    let (ids, _) = h.form("g", 1);
    h.held = true;
    h.leave("g", &[(&ids[0], None)]);
    h.fail(ErrorCode::NotEnoughReplicas);
    h.send(Command::DeleteGroup(DeleteGroup { group_id: text("g") }));
    h.fail(ErrorCode::NotEnoughReplicas);
    h.held = false;
    assert_eq!(h.state("g"), GroupState::Stable, "the log still has the member");
    h.pass(10_000);
    assert_eq!((h.state("g"), h.delete("g")), (GroupState::Empty, ErrorCode::None));
}

#[test]
fn a_failed_deletion_does_not_make_offsets_expire_sooner() {
    let mut h = harness();
    h.machine.set_topics(super::consumer::topics(&[("t", 1)]));
    h.commit_simple("g", &[("t", 0, 1)]);
    h.pass(RETENTION_MS);
    let mut peer = Peer::new("a", &["t"]);
    assert_eq!((peer.join(&mut h), peer.leave(&mut h, LEAVE_EPOCH)), (ErrorCode::None, ErrorCode::None));
    h.held = true;
    h.send(Command::DeleteGroup(DeleteGroup { group_id: text("g") }));
    h.fail(ErrorCode::NotEnoughReplicas);
    h.fail(ErrorCode::NotEnoughReplicas);
    h.held = false;
    h.expire();
    assert_eq!(h.fetched("g").len(), 1, "the last member has only just left");
}

#[test]
fn a_failed_append_does_not_undo_a_pending_deletion() {
    let mut h = super::consumer::harness(1);
    let mut peer = Peer::new("a", &["t"]);
    assert_eq!((peer.join(&mut h), peer.leave(&mut h, LEAVE_EPOCH)), (ErrorCode::None, ErrorCode::None));
    h.held = true;
    let deletion = h.send(Command::DeleteGroup(DeleteGroup { group_id: text("g") }));
    h.send(Command::ConsumerHeartbeat(Box::new(peer.join_command())));
    // The log has taken the deletion, and refuses the join at once.
    h.appends.swap(0, 1);
    h.fail(ErrorCode::NotEnoughReplicas);
    assert_eq!(h.listing(), None);
    h.commit();
    assert_eq!((h.answer(deletion), h.listing()), (Reply::DeleteGroup(ErrorCode::None), None));
    h.assert_replayed();
}

#[test]
fn a_topic_knows_the_groups_that_have_offsets_of_it() {
    let mut h = harness();
    let groups_with =
        |h: &Harness, topic| h.machine.durable().groups_with(&text(topic)).cloned().collect::<Vec<_>>();
    h.commit_simple("a", &[("t", 0, 1), ("t", 1, 1), ("u", 0, 1)]);
    for (group, producer_id) in [("b", 7), ("c", 8)] {
        let mut command = commit_command(group, &[("t", 0, 5)]);
        command.transaction = Some(Transaction { producer_id, producer_epoch: 0 });
        h.commit_offsets(command);
    }
    assert_eq!(groups_with(&h, "t"), ["a", "b", "c"]);
    h.marker(7, false);
    h.marker(8, true);
    assert_eq!(groups_with(&h, "t"), ["a", "c"]);
    h.topics_deleted(&["t"]);
    assert_eq!((groups_with(&h, "t"), groups_with(&h, "u")), (vec![], vec![text("a")]));
}

#[test]
fn the_tombstones_of_many_small_groups_take_turns() {
    let most = expire::TOMBSTONES_IN_FLIGHT_BYTES_MAX / appends::TOMBSTONES_APPEND_BYTES;
    for is_deleted in [true, false] {
        let (mut h, mut effects) = (harness(), Effects::default());
        for number in 0..2 * most {
            let command = Command::OffsetCommit(commit_command(&number.to_string(), &[("t", 0, 1)]));
            h.machine.step(h.now, RequestToken(0), command, &mut effects);
        }
        // Without the harness, which looks at all groups after each step.
        let commit_all = |h: &mut Harness, effects: &mut Effects| {
            while !effects.appends.is_empty() {
                for append in std::mem::take(&mut effects.appends) {
                    for record in &append.records {
                        h.machine.apply(0, None, &record.key, record.value.as_ref()).unwrap();
                    }
                    h.machine.committed(h.now, append.ticket, effects);
                }
            }
        };
        commit_all(&mut h, &mut effects);
        h.now.wall_ms += 60_000;
        if is_deleted {
            h.machine.topics_deleted(h.now, &[text("t")], &mut effects);
        } else {
            h.machine.expire_offsets(h.now, &mut effects);
        }
        assert!((most / 2..=most + 1).contains(&effects.appends.len()), "{}", effects.appends.len());
        commit_all(&mut h, &mut effects);
        assert_eq!(h.machine.durable().groups_count(), 0);
    }
}
