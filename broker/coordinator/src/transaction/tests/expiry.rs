//! Transactions that time out, and ids that nobody uses.

use super::*;

const WEEK_MS: u64 = 7 * 24 * 60 * 60 * 1000;

#[test]
fn i65_a_transaction_that_ran_out_of_time_is_aborted_and_its_producer_fenced() {
    for version in [V0, V2] {
        let (mut harness, producer) = super::states::in_state(TransactionState::Ongoing, version);
        harness.pass(u64::try_from(TIMEOUT_MS).unwrap());
        harness.abort_timed_out();
        assert_eq!(harness.state(), TransactionState::Ongoing, "its last millisecond");
        harness.pass(1);
        harness.abort_timed_out();
        let sent = harness.markers.last().unwrap();
        assert_eq!((sent.producer_epoch, sent.commit), (1, false));
        harness.abort_timed_out();
        assert_eq!(harness.markers.len(), 1, "once");
        harness.written();
        assert_eq!((harness.state(), harness.known().producer_epoch), (TransactionState::CompleteAbort, 1));
        assert_eq!(harness.add(producer, &[partition("t", 0)], version), ErrorCode::ProducerFenced);
        for harness in [&mut harness.failover(), &mut harness] {
            assert_eq!(harness.end(producer, true, version), refused(ErrorCode::ProducerFenced));
            let aborted = if version == V2 { granted(1001, 1) } else { refused(ErrorCode::ProducerFenced) };
            assert_eq!(harness.end(producer, false, version), aborted);
            assert_eq!(harness.init(), granted(1001, 2));
            assert_eq!(harness.end(producer, false, version), refused(ErrorCode::ProducerFenced));
            harness.assert_replay_equals_live();
        }
    }
}

/// A producer that was paused for too long aborts, as its documentation says, and continues; or it starts again with the same
/// identity.
#[test]
fn a_producer_whose_transaction_ran_out_of_time_goes_on() {
    for (failover, version) in [(false, V2), (true, V2), (false, V0), (true, V0)] {
        let (mut harness, producer) = super::states::in_state(TransactionState::Ongoing, version);
        harness.pass(u64::try_from(TIMEOUT_MS).unwrap() + 1);
        harness.abort_timed_out();
        for early in [harness.end(producer, false, V2), harness.init_as(1001, 0)] {
            assert_eq!(early, refused(ErrorCode::ConcurrentTransactions), "until the markers are written");
        }
        harness.written();
        if failover {
            harness = harness.failover();
        }
        let next = if version == V2 { harness.end(producer, false, V2) } else { harness.init_as(1001, 0) };
        assert_eq!(next, granted(1001, 1));
        assert_eq!(harness.add(next, &[partition("t", 0)], version), ErrorCode::None);
        assert_eq!(harness.end(next, true, version).error, ErrorCode::None);
        harness.written();
        assert_eq!(harness.state(), TransactionState::CompleteCommit);
    }
}

/// The epoch that the coordinator has raised the last one for clients to is not for clients.
#[test]
fn i67_who_ran_out_of_time_at_the_last_epoch_goes_on_under_a_fresh_producer_id() {
    let last = PRODUCER_EPOCH_FOR_CLIENTS_MAX;
    for by_abort in [true, false] {
        let mut harness = super::init::at_epoch(last, TransactionState::Ongoing, V2);
        harness.pass(u64::try_from(TIMEOUT_MS).unwrap() + 1);
        harness.abort_timed_out();
        harness.written();
        assert_eq!(harness.known().producer_epoch, i16::MAX);
        let producer = granted(1001, last);
        let ask = |harness: &mut Harness| {
            if by_abort { harness.end(producer, false, V2) } else { harness.init_as(1001, last) }
        };
        let next = ask(&mut harness);
        assert_eq!((next.error, next.producer_epoch), (ErrorCode::None, 0));
        assert_ne!(next.producer_id, 1001);
        for _ in 0..3 {
            assert_eq!(ask(&mut harness), next, "the answer was lost");
        }
        assert_eq!(harness.add(next, &[partition("t", 0)], V2), ErrorCode::None);
        harness.assert_replay_equals_live();
    }
}

#[test]
fn time_counts_from_the_first_partition_not_from_init_nor_from_later_partitions() {
    let mut harness = Harness::new(V2);
    let producer = harness.init();
    harness.pass(10 * u64::try_from(TIMEOUT_MS).unwrap());
    let begun_ms = harness.now.wall_ms;
    assert_eq!(harness.add(producer, &[partition("t", 0)], V2), ErrorCode::None);
    harness.abort_timed_out();
    assert_eq!(harness.state(), TransactionState::Ongoing);
    harness.pass(u64::try_from(TIMEOUT_MS).unwrap());
    assert_eq!(harness.add(producer, &[partition("t", 1)], V2), ErrorCode::None);
    assert_eq!(harness.known().start_ms, begun_ms);
    harness.pass(1);
    harness.abort_timed_out();
    assert_eq!(harness.state(), TransactionState::PrepareAbort);
}

#[test]
fn a_successor_counts_the_time_from_where_it_began() {
    let (mut harness, _) = super::states::in_state(TransactionState::Ongoing, V2);
    harness.pass(u64::try_from(TIMEOUT_MS).unwrap() + 1);
    let mut next = harness.failover();
    next.abort_timed_out();
    assert_eq!(next.state(), TransactionState::PrepareAbort);
}

#[test]
fn the_time_of_an_earlier_transaction_does_not_end_a_later_one() {
    let (mut harness, producer) = super::states::in_state(TransactionState::Ongoing, V0);
    harness.end(producer, true, V0);
    harness.written();
    harness.pass(u64::try_from(TIMEOUT_MS).unwrap());
    assert_eq!(harness.add(producer, &[partition("t", 0)], V0), ErrorCode::None);
    harness.pass(1);
    harness.abort_timed_out();
    assert_eq!(harness.state(), TransactionState::Ongoing);
}

#[test]
fn a_timeout_and_a_commit_race_and_the_first_in_the_log_wins() {
    let (mut harness, producer) = super::states::in_state(TransactionState::Ongoing, V2);
    harness.pass(u64::try_from(TIMEOUT_MS).unwrap() + 1);
    harness.holds = true;
    let end = harness.end_command(producer, true, V2);
    let token = harness.submit(&end);
    harness.abort_timed_out();
    assert_eq!(harness.held.len(), 1, "the commit is on its way");
    harness.commit();
    assert_eq!(harness.replies[&token], Reply::EndTxn(granted(1001, 1)));
    harness.abort_timed_out();
    assert_eq!(harness.state(), TransactionState::PrepareCommit);

    let (mut harness, producer) = super::states::in_state(TransactionState::Ongoing, V2);
    harness.pass(u64::try_from(TIMEOUT_MS).unwrap() + 1);
    harness.holds = true;
    harness.abort_timed_out();
    assert_eq!(harness.end(producer, true, V2), refused(ErrorCode::ConcurrentTransactions));
    harness.commit();
    assert_eq!(harness.end(producer, true, V2), refused(ErrorCode::ConcurrentTransactions));
    harness.written();
    harness.commit();
    assert_eq!(harness.end(producer, true, V2), refused(ErrorCode::ProducerFenced));
}

#[test]
fn a_timeout_that_is_not_written_is_tried_at_the_next_round() {
    let (mut harness, _) = super::states::in_state(TransactionState::Ongoing, V2);
    harness.pass(u64::try_from(TIMEOUT_MS).unwrap() + 1);
    harness.holds = true;
    for _ in 0..2 {
        harness.abort_timed_out();
        harness.fail(ErrorCode::NotEnoughReplicas);
        assert_eq!(harness.state(), TransactionState::Ongoing);
    }
    harness.abort_timed_out();
    harness.commit();
    assert_eq!((harness.state(), harness.known().producer_epoch), (TransactionState::PrepareAbort, 1));
}

#[test]
fn an_id_that_is_used_does_not_expire_and_one_that_did_starts_afresh() {
    let mut harness = Harness::new(V2);
    let first = harness.init();
    harness.pass(WEEK_MS - 1);
    harness.expire_ids();
    assert_eq!(harness.init(), granted(first.producer_id, 1), "used");
    harness.pass(WEEK_MS - 1);
    harness.expire_ids();
    assert_eq!(harness.known().producer_epoch, 1);
    harness.pass(1);
    harness.expire_ids();
    assert_eq!(harness.machine.describe(ID), Err(ErrorCode::TransactionalIdNotFound));
    assert_eq!(harness.end(granted(1001, 1), true, V0), refused(ErrorCode::InvalidProducerIdMapping));
    let fresh = harness.init();
    assert_eq!((fresh.error, fresh.producer_epoch), (ErrorCode::None, 0));
    assert_ne!(fresh.producer_id, first.producer_id);
    harness.assert_replay_equals_live();
}

#[test]
fn requests_wait_while_an_id_is_being_forgotten_and_it_stays_if_that_fails() {
    let mut harness = Harness::new(V2);
    harness.init();
    harness.pass(WEEK_MS);
    harness.holds = true;
    harness.expire_ids();
    harness.expire_ids();
    assert_eq!(harness.held.len(), 1, "once");
    assert_eq!(harness.init(), refused(ErrorCode::ConcurrentTransactions));
    assert_eq!(harness.add(granted(1001, 0), &[partition("t", 0)], V0), ErrorCode::ConcurrentTransactions);
    harness.fail(ErrorCode::NotEnoughReplicas);
    harness.holds = false;
    assert_eq!(harness.init(), granted(1001, 1));
}

#[test]
fn many_ids_are_forgotten_in_several_batches() {
    let mut harness = Harness::new(V2);
    for n in 0..2_500 {
        let mut command = harness.init_command(NO_PRODUCER_ID, NO_PRODUCER_EPOCH);
        if let Command::InitProducerId(command) = &mut command {
            command.transactional_id = Text::from(format!("id-{n}"));
        }
        harness.call(&command);
    }
    harness.pass(WEEK_MS);
    harness.holds = true;
    harness.expire_ids();
    assert_eq!(harness.held.iter().map(|append| append.records.len()).collect::<Vec<_>>(), [1000, 1000, 500]);
    while !harness.held.is_empty() {
        harness.commit();
    }
    assert_eq!(harness.machine.durable(), &DurableState::default());
    assert!(harness.machine.live.is_empty());
}

#[test]
fn transactions_that_time_out_together_are_aborted_in_parts() {
    let most = expire::ABORTS_PER_CALL_MAX;
    for (count, size, parts) in [(2 * most + 1, 1, [most, most, 1]), (5, 10_000, [2, 2, 1])] {
        let mut harness = Harness::new(V2);
        let partitions: Vec<_> = (0..size).map(|index| partition("t", index)).collect();
        assert_eq!(harness.open_others(count, &partitions, TRANSACTIONAL_IDS_BYTES_MAX), count);
        harness.pass(u64::try_from(TIMEOUT_MS).unwrap() + 1);
        harness.holds = true;
        harness.abort_timed_out();
        for part in parts {
            assert_eq!((harness.held.len(), harness.machine.next_deadline_ms()), (part, None));
            (0..part).for_each(|_| harness.commit());
            assert_eq!(harness.machine.next_deadline_ms().is_some(), part > 1);
            harness.pass(0);
        }
        assert_eq!((harness.markers.len(), harness.machine.durable().open_count()), (count, 0));
    }
}
