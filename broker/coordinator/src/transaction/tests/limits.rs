//! Limits for the sizes of what clients send.

use super::*;

#[test]
fn partitions_of_one_transaction_are_limited() {
    let mut harness = Harness::new(V2);
    let producer = harness.init();
    let count = i32::try_from(PARTITIONS_PER_TRANSACTION_MAX).unwrap();
    let all: Vec<_> = (0..count).map(|index| partition("t", index)).collect();
    assert_eq!(harness.add(producer, &all, V2), ErrorCode::None);
    assert_eq!(harness.add(producer, &[partition("t", count)], V2), ErrorCode::PolicyViolation);
    assert_eq!(harness.add(producer, &[partition("t", 5)], V2), ErrorCode::None, "one that is there");
    assert_eq!(harness.known().partitions.len(), PARTITIONS_PER_TRANSACTION_MAX);
}

#[test]
fn no_partitions_at_all_begin_no_transaction() {
    let mut harness = Harness::new(V2);
    let producer = harness.init();
    assert_eq!(harness.add(producer, &[], V2), ErrorCode::None);
    assert_eq!(harness.state(), TransactionState::Empty);
}

#[test]
fn the_same_partition_twice_is_one() {
    let mut harness = Harness::new(V2);
    let producer = harness.init();
    let twice = [partition("t", 0), partition("t", 0)];
    assert_eq!(harness.add(producer, &twice, V2), ErrorCode::None);
    assert_eq!(harness.known().partitions.len(), 1);
    let records = harness.log.len();
    assert_eq!(harness.add(producer, &twice, V2), ErrorCode::None);
    assert_eq!(harness.log.len(), records, "nothing is written twice");
}

#[test]
fn nothing_is_kept_of_refused_requests_or_of_ids_whose_first_record_failed() {
    let mut harness = Harness::new(V2);
    harness.holds = true;
    for n in 0..10 {
        let mut init = harness.init_command(NO_PRODUCER_ID, NO_PRODUCER_EPOCH);
        let Command::InitProducerId(command) = &mut init else { panic!("not an init") };
        command.transactional_id = Text::from(format!("id-{n}"));
        harness.submit(&init);
        harness.fail(ErrorCode::NotEnoughReplicas);
        harness.add(granted(n, 0), &[partition("t", 0)], V2);
        harness.end(granted(n, 0), true, V2);
    }
    assert!(harness.machine.live.is_empty() && harness.machine.appends.is_empty());
    assert!(harness.machine.tokens.is_empty() && harness.machine.timers.is_empty());
}

#[test]
fn nothing_is_left_over_from_transactions_that_are_over() {
    let mut harness = Harness::new(V2);
    let mut producer = harness.init();
    for _ in 0..20 {
        harness.add(producer, &[partition("t", 0), partition("t", 1)], V2);
        producer = harness.end(producer, true, V2);
        harness.answer_markers(MarkerOutcome::NoAnswer);
        harness.pass(MARKER_RETRY_PAUSE_MS);
        harness.written();
    }
    assert!(harness.machine.appends.is_empty() && harness.machine.tokens.is_empty());
    assert!(harness.machine.timers.is_empty());
    assert_eq!(harness.machine.live.len(), 1, "the epoch before the last");
}

#[test]
fn new_ids_need_memory_and_known_ones_go_on() {
    let mut harness = Harness::new(V2);
    let producer = harness.init();
    let of_one = harness.machine.durable().ids_bytes();
    assert!(of_one > 0);
    let init_other = |harness: &mut Harness| {
        let mut command = harness.init_command(NO_PRODUCER_ID, NO_PRODUCER_EPOCH);
        if let Command::InitProducerId(command) = &mut command {
            command.transactional_id = Text::from("other");
        }
        match harness.call(&command) {
            Reply::InitProducerId(reply) => reply.error,
            other => panic!("{other:?}"),
        }
    };
    harness.machine.set_ids_bytes_left(0);
    assert_eq!(init_other(&mut harness), ErrorCode::PolicyViolation);
    assert_eq!(harness.add(producer, &[partition("t", 0)], V2), ErrorCode::None);
    harness.machine.set_ids_bytes_left(2 * of_one);
    assert_eq!(init_other(&mut harness), ErrorCode::None);
    assert!(harness.machine.durable().ids_bytes() > of_one);
}

#[test]
fn large_transactions_need_memory_and_small_ones_go_on() {
    let mut harness = Harness::new(V2);
    let producer = harness.init();
    let of_id = harness.machine.durable().ids_bytes();
    let partitions: Vec<_> = (0..1_000).map(|index| partition("t", index)).collect();
    harness.machine.set_ids_bytes_left(10_000);
    assert_eq!(harness.add(producer, &partitions, V2), ErrorCode::CoordinatorNotAvailable);
    harness.machine.set_ids_bytes_left(0);
    assert_eq!(harness.add(producer, &partitions[..10], V2), ErrorCode::None);
    harness.machine.set_ids_bytes_left(1_000_000);
    assert_eq!(harness.add(producer, &partitions, V2), ErrorCode::None);
    assert!(harness.machine.durable().ids_bytes() > of_id + 50_000);
    assert_eq!(harness.memory.values().sum::<usize>(), harness.machine.durable().ids_bytes());
    harness.end(producer, true, V2);
    harness.written();
    assert_eq!((harness.machine.durable().ids_bytes(), harness.memory.get(ID)), (of_id, Some(&of_id)));
}

#[test]
fn only_a_few_small_transactions_go_on_without_memory_but_those_of_other_clients_do() {
    let mut harness = Harness::new(V2);
    let producer = harness.init();
    let small: Vec<_> = (0..16).map(|index| partition(&format!("{index:0249}"), 0)).collect();
    let (bytes_left, count) = (0, 2 * SMALL_WITHOUT_MEMORY_MAX);
    assert_eq!(harness.open_others(count, &small, bytes_left), SMALL_WITHOUT_MEMORY_MAX);
    assert!(harness.memory.values().sum::<usize>() > SMALL_WITHOUT_MEMORY_MAX * 8_000);
    harness.machine.set_ids_bytes_left(1_000_000);
    assert_eq!(harness.add(producer, &small, V2), ErrorCode::None);
    let next = harness.end(producer, true, V2);
    let Command::AddPartitions(command) = Harness::add_command(next, &small, V2) else {
        panic!("not an add")
    };
    let waits = harness.submit(&Command::AddPartitions(AddPartitions { wait_ms_max: 500, ..command }));
    harness.machine.set_ids_bytes_left(0);
    harness.written();
    assert_eq!(harness.replies.get(&waits), Some(&Reply::AddPartitions(ErrorCode::None)));
}
