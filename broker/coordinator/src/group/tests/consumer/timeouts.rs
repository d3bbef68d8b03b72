//! What it costs the other groups when many members time out.

use super::*;
use crate::consumer_group::UNKNOWN_HASH;

/// The epoch, the hash and the number of members that the log has.
fn logged(h: &Harness) -> (i32, i64, usize) {
    let group = h.machine.durable().group("g").unwrap().consumer.as_ref().unwrap();
    (group.epoch, group.metadata_hash, group.members().len())
}

/// Only `stays` sends heartbeats for a session timeout.
fn outlive_others(h: &mut Harness, stays: &mut Peer) {
    h.pass(SESSION_TIMEOUT_MS - 1);
    stays.step(h);
    h.pass(1);
}

#[test]
fn a_timeout_leaves_the_hash_to_the_next_heartbeat_which_needs_no_epoch_for_it() {
    for (by_pattern, fails_over) in [(false, false), (false, true), (true, false)] {
        let mut h = harness(2);
        let view = topics(&[("t", 2), ("u", 1)]);
        h.machine.set_topics(Arc::clone(&view));
        let (mut a, mut b) = (Peer::new("a", &["t"]), Peer::new("b", &["t", "u"]));
        if by_pattern {
            b = Peer { regex: Some("t|u".to_owned()), ..Peer::new("b", &[]) };
        }
        a.join(&mut h);
        let (_, hash_of_t, _) = logged(&h);
        b.join(&mut h);
        settle(&mut h, &mut [&mut a, &mut b]);
        let (epoch, ..) = logged(&h);
        outlive_others(&mut h, &mut a);
        assert_eq!(logged(&h), (epoch + 1, UNKNOWN_HASH, 1));
        if fails_over {
            h.fail_over();
            h.machine.set_topics(view);
        }
        settle(&mut h, &mut [&mut a]);
        assert_eq!(logged(&h), (epoch + 1, hash_of_t, 1));
        assert_eq!((a.epoch, &a.given), (epoch + 1, &of_t(0..2)));
        h.assert_replayed();
    }
}

#[test]
fn a_timeout_that_takes_no_topic_from_the_group_keeps_the_hash() {
    let mut h = harness(2);
    let (mut a, mut b) = (Peer::new("a", &["t"]), Peer::new("b", &["t", "missing"]));
    a.join(&mut h);
    b.join(&mut h);
    settle(&mut h, &mut [&mut a, &mut b]);
    let (epoch, hash, _) = logged(&h);
    outlive_others(&mut h, &mut a);
    assert_eq!(logged(&h), (epoch + 1, hash, 1));
    h.pass(SESSION_TIMEOUT_MS);
    assert_eq!(logged(&h), (epoch + 2, 0, 0));
}

#[test]
fn a_tick_removes_only_some_members_and_neither_commits_nor_requests_remove_more() {
    let mut h = harness(1);
    let count = TIMERS_PER_TICK_MAX + 10;
    let mut peers: Vec<Peer> = (0..count).map(|number| Peer::new(&format!("m{number:04}"), &["t"])).collect();
    for peer in &mut peers {
        assert_eq!(peer.join(&mut h), ErrorCode::None);
    }
    h.now.monotonic_ms += SESSION_TIMEOUT_MS;
    h.effects(GroupCoordinator::tick);
    assert_eq!(logged(&h).2, 10);
    assert_eq!(peers[count - 1].beat(&mut h).error, ErrorCode::None);
    assert_eq!(logged(&h).2, 10);
    assert_eq!(h.machine.next_deadline_ms(), Some(h.now.monotonic_ms));
    h.effects(GroupCoordinator::tick);
    assert_eq!(logged(&h).2, 1, "the member whose heartbeat came first stays");
    h.assert_replayed();
}
