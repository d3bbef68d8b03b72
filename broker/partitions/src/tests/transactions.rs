//! Which transactional records a partition accepts, and what markers do.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};
use ottla_link::{Clock, Grant};
use ottla_replica::ended::NOT_TOLD_MS;
use ottla_replica::verification::VerificationGuard;
use ottla_test_images::{TOPIC, image};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::records::{BatchBuilder, BatchOptions};

use super::*;

const PRODUCER: i64 = 7;
const ID: &str = "orders";

struct Node {
    partition: Arc<Partition>,
    manager: Arc<ReplicaManager>,
    _dir: tempfile::TempDir,
}

/// Broker 1, alone in the ISR of a partition that it leads.
fn node() -> Node {
    node_in_sync_with(&[1])
}

/// Broker 1, which leads a partition with this ISR.
fn node_in_sync_with(isr: &[i32]) -> Node {
    let dir = tempfile::tempdir().unwrap();
    let grant = Arc::new(Grant::new());
    grant.renew_lease(u64::MAX);
    let options = ReplicaOptions::new(BrokerId(1), vec![dir.path().to_owned()]);
    let manager = ReplicaManager::open(options, Arc::new(BTreeMap::new()), grant).unwrap();
    manager.apply_image(&image(1, 1, 1, (5, 0), isr), None);
    Node { partition: manager.by_name(TOPIC, 0).unwrap(), manager, _dir: dir }
}

fn batch(epoch: i16, sequence: i32) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions {
        producer_id: PRODUCER,
        producer_epoch: epoch,
        base_sequence: sequence,
        transactional: true,
        ..Default::default()
    });
    builder.add(Clock::wall_ms(), None, Some(b"value"), &[]).unwrap();
    builder.finish().unwrap()
}

fn marker(epoch: i16, commit: bool, raises_epoch: bool) -> EndMarker {
    EndMarker {
        producer_id: PRODUCER,
        producer_epoch: epoch,
        commit,
        coordinator_epoch: 3,
        raises_epoch,
        decided_ms: NOT_TOLD_MS,
    }
}

impl Node {
    fn ask(&self, epoch: i16, sequence: Option<i32>) -> VerificationGuard {
        match self.partition.transactions().check(ID, PRODUCER, epoch, sequence, 1).unwrap() {
            TransactionCheck::Ask(guard) => guard,
            TransactionCheck::Open => panic!("nothing is asked"),
        }
    }

    fn append(&self, epoch: i16, sequence: i32, guard: Option<VerificationGuard>) -> Result<i64, ErrorCode> {
        let request = ClientRequest {
            acks: -1,
            version: 12,
            verified: guard,
            now_ms: Clock::wall_ms(),
            has_turn: false,
        };
        let appended = self.partition.as_leader().append_of_client(batch(epoch, sequence), &request, None);
        appended.map(|appended| appended.base_offset.0).map_err(|refusal| refusal.code)
    }

    fn end(&self, marker: EndMarker) -> Result<i64, ErrorCode> {
        let appended = self.partition.transactions().append_marker(marker, Clock::wall_ms());
        appended.map(|appended| appended.base_offset.0).map_err(|refusal| refusal.code)
    }

    /// The follower asks for what is behind this offset: it has what is before.
    fn fetched_by_2(&self, offset: i64) {
        self.partition.reader().fetch(&FetchPartition {
            offset: Offset(offset),
            bytes_max: 1 << 20,
            current_leader_epoch: LeaderEpoch(5),
            last_fetched_epoch: LeaderEpoch(5),
            log_start_offset: Offset(0),
            isolation: Isolation::ReadUncommitted,
            replica: Some(FetchingReplica { broker_id: BrokerId(2), broker_epoch: BrokerEpoch(20) }),
            is_eligible: true,
            allow_follower: false,
            preferred_read_replica: BrokerId::NONE,
            at_least_one_batch: true,
        });
    }

    fn stable_end(&self) -> i64 {
        let found = self.partition.reader().list_offset(
            OffsetQuery::Latest,
            Some(Isolation::ReadCommitted),
            LeaderEpoch::UNKNOWN,
        );
        found.unwrap().offset.0
    }
}

#[test]
fn the_first_record_of_a_transaction_needs_the_coordinators_word() {
    let node = node();
    assert_eq!(node.append(0, 0, None), Err(ErrorCode::InvalidTxnState));
    let guard = node.ask(0, Some(0));
    assert_eq!(node.append(0, 0, Some(guard)), Ok(0));
    let standing = |id| node.partition.transactions().check(id, PRODUCER, 0, Some(1), 1).unwrap();
    assert!(matches!(standing(ID), TransactionCheck::Ask(_)), "nobody has said whose producer id it is");
    node.partition.transactions().note_holder(PRODUCER, ID, 1);
    assert_eq!(standing(ID), TransactionCheck::Open);
    assert!(matches!(standing("another's"), TransactionCheck::Ask(_)), "the coordinator will refuse it");
    assert_eq!(node.append(0, 1, None), Ok(1));
    assert_eq!(node.stable_end(), 0);
    assert_eq!(node.end(marker(0, true, false)), Ok(2));
    assert_eq!(node.stable_end(), 3);
    assert_eq!(node.append(0, 2, None), Err(ErrorCode::InvalidTxnState), "the transaction is over");
}

/// I61: the coordinator said yes, then the transaction ended, then the record came.
#[test]
fn a_marker_voids_the_answers_that_came_before_it() {
    let node = node();
    let guard = node.ask(0, Some(0));
    assert_eq!(node.end(marker(0, false, false)), Ok(0));
    assert!(
        !node.partition.transactions().is_verified(PRODUCER, guard)
            && !node.partition.transactions().confirm(PRODUCER, 0, guard)
    );
    assert_eq!(node.append(0, 0, Some(guard)), Err(ErrorCode::InvalidTxnState));
    assert_eq!(node.stable_end(), 1, "nothing is left open");
}

#[test]
fn an_end_of_version_2_keeps_what_is_late_out_of_the_next_transaction() {
    let node = node();
    let guard = node.ask(0, None);
    assert_eq!(node.append(0, 0, Some(guard)), Ok(0));
    assert_eq!(node.end(marker(1, true, true)), Ok(1));
    assert_eq!(node.append(0, 1, None), Err(ErrorCode::InvalidProducerEpoch));
    let guard = node.ask(1, None);
    assert_eq!(node.append(1, 1, Some(guard)), Err(ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(node.append(1, 0, Some(guard)), Ok(2));
    assert_eq!(node.end(marker(1, true, true)), Err(ErrorCode::InvalidProducerEpoch), "sent once more, late");
    assert_eq!(node.stable_end(), 2);
    let old = EndMarker { coordinator_epoch: 2, ..marker(2, true, true) };
    assert_eq!(node.end(old), Err(ErrorCode::TransactionCoordinatorFenced));
    assert_eq!(node.end(marker(2, true, true)), Ok(3));
    let known = node.partition.transactions().active_producers().unwrap();
    assert_eq!(
        (known.len(), known[0].producer_epoch, known[0].transaction_start_offset),
        (1, 2, Offset::UNKNOWN)
    );
}

/// A classic producer has one epoch for all its transactions. A marker of the last one comes late, of a coordinator that has
/// lost its partition or of the same one, when the next one is open, and when that has ended, too.
#[test]
fn a_late_marker_of_a_classic_transaction_neither_ends_nor_opens_another() {
    for (late_epoch, expected) in
        [(2, ErrorCode::TransactionCoordinatorFenced), (3, ErrorCode::InvalidProducerEpoch)]
    {
        for commit in [true, false] {
            let node = node();
            let first = EndMarker { decided_ms: 100, ..marker(0, commit, false) };
            let late = EndMarker { coordinator_epoch: late_epoch, ..first };
            assert_eq!(node.append(0, 0, Some(node.ask(0, Some(0)))), Ok(0));
            assert_eq!(node.end(first), Ok(1));
            assert_eq!(node.end(late), Err(expected));
            assert_eq!(node.append(0, 1, Some(node.ask(0, Some(1)))), Ok(2));
            assert_eq!(node.end(late), Err(expected));
            assert_eq!(node.stable_end(), 2, "the next transaction is open");
            // Its coordinator is a later one by now, which has written nothing here before.
            let second = EndMarker { decided_ms: 101, coordinator_epoch: 4, ..marker(0, !commit, false) };
            assert_eq!(node.end(second), Ok(3));
            assert_eq!(node.end(late), Err(ErrorCode::TransactionCoordinatorFenced));
            assert_eq!(node.stable_end(), 4, "nothing is open");
        }
    }
}

#[test]
fn a_follower_tells_of_producers_too() {
    let node = node_in_sync_with(&[1, 2]);
    let guard = node.ask(0, None);
    assert_eq!(node.append(0, 0, Some(guard)), Ok(0));
    node.manager.apply_image(&image(1, 1, 2, (6, 1), &[1, 2]), None);
    assert!(!node.partition.is_leader());
    let known = node.partition.transactions().active_producers().unwrap();
    assert_eq!(
        (known.len(), known[0].producer_id, known[0].transaction_start_offset),
        (1, PRODUCER, Offset(0))
    );
}

/// The coordinator gave up waiting and sent its marker again. It is there, but if this leader is deposed now it is not: who
/// takes the refusal for the end of the transaction leaves it open for ever.
#[test]
fn a_marker_that_is_there_already_counts_only_when_it_is_committed() {
    let node = node_in_sync_with(&[1, 2]);
    let guard = node.ask(0, None);
    assert_eq!(node.append(0, 0, Some(guard)), Ok(0));
    assert_eq!(node.end(marker(1, true, true)), Ok(1));
    let refused =
        node.partition.transactions().append_marker(marker(1, true, true), Clock::wall_ms()).unwrap_err();
    let known = refused.known.unwrap();
    assert_eq!((refused.code, known.last_offset), (ErrorCode::InvalidProducerEpoch, Offset(1)));
    assert_eq!(node.partition.as_leader().ack_result(&known), AckState::Pending);
    node.fetched_by_2(1);
    assert_eq!(node.partition.as_leader().ack_result(&known), AckState::Pending);
    node.fetched_by_2(2);
    assert_eq!(node.partition.as_leader().ack_result(&known), AckState::Done);
    node.manager.apply_image(&image(1, 1, 2, (6, 1), &[1, 2]), None);
    assert!(matches!(node.partition.as_leader().ack_result(&known), AckState::Failed(_)));
}

#[test]
fn a_later_batch_does_not_overtake_an_earlier_one_that_is_being_verified() {
    let node = node();
    let first = node.ask(0, Some(0));
    let second = node.ask(0, Some(1));
    assert_eq!(node.append(0, 1, Some(second)), Err(ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(node.append(0, 0, Some(first)), Ok(0));
    assert_eq!(node.append(0, 1, Some(second)), Ok(1));
}

/// A record of the next transaction with a sequence that the last one has used is refused, so that its producer aborts: taken
/// for a repetition it would be acknowledged and never written.
#[test]
fn a_sequence_that_an_ended_transaction_has_used_is_no_repetition() {
    let node = node();
    let guard = node.ask(0, Some(0));
    assert_eq!(node.append(0, 0, Some(guard)), Ok(0));
    assert_eq!(node.append(0, 0, None), Ok(0), "a repetition");
    assert_eq!(node.end(marker(0, false, false)), Ok(1));
    let guard = node.ask(0, Some(0));
    assert_eq!(node.append(0, 0, Some(guard)), Err(ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(node.append(0, 1, Some(node.ask(0, Some(1)))), Err(ErrorCode::OutOfOrderSequenceNumber));
}

/// Readers of committed records must skip aborted ones. If we do not know which ones were aborted, that is an error.
#[test]
fn readers_of_committed_records_are_told_when_it_is_not_known_what_was_aborted() {
    let node = node();
    let guard = node.ask(0, Some(0));
    assert_eq!(node.append(0, 0, Some(guard)), Ok(0));
    assert_eq!(node.end(marker(0, false, false)), Ok(1));
    let fetch = FetchPartition {
        offset: Offset(0),
        bytes_max: 1 << 20,
        current_leader_epoch: LeaderEpoch::UNKNOWN,
        last_fetched_epoch: LeaderEpoch::UNKNOWN,
        log_start_offset: Offset::UNKNOWN,
        isolation: Isolation::ReadCommitted,
        replica: None,
        is_eligible: false,
        allow_follower: false,
        preferred_read_replica: BrokerId::NONE,
        at_least_one_batch: true,
    };
    let read = node.partition.reader().fetch(&fetch);
    assert_eq!((read.error, read.aborted), (ErrorCode::None, Some(vec![(PRODUCER, Offset(0))])));
    let index = node.partition.log_dir().path().join(format!("{TOPIC}-0/00000000000000000000.txnindex"));
    std::fs::remove_file(&index).unwrap();
    std::fs::create_dir(&index).unwrap();
    let read = node.partition.reader().fetch(&fetch);
    assert_eq!((read.error, read.aborted), (ErrorCode::KafkaStorageError, None));
}

#[test]
fn a_fetch_does_not_list_the_many_aborted_transactions_that_have_no_record_in_it() {
    let node = node();
    for producer_id in 0..100 {
        let options = BatchOptions {
            producer_id,
            producer_epoch: 0,
            base_sequence: 0,
            transactional: true,
            ..Default::default()
        };
        let mut builder = BatchBuilder::new(options);
        builder.add(Clock::wall_ms(), None, Some(b"value"), &[]).unwrap();
        let standing = node.partition.transactions().check(ID, producer_id, 0, None, 1);
        let Ok(TransactionCheck::Ask(guard)) = standing else { panic!("nothing is asked") };
        let now_ms = Clock::wall_ms();
        let request = ClientRequest { acks: -1, version: 12, verified: Some(guard), now_ms, has_turn: false };
        assert!(
            node.partition.as_leader().append_of_client(builder.finish().unwrap(), &request, None).is_ok()
        );
    }
    for producer_id in 0..100 {
        node.end(EndMarker { producer_id, ..marker(0, false, false) }).unwrap();
    }
    let aborted = |offset, bytes_max, at_least_one_batch| {
        let fetch = FetchPartition {
            offset,
            bytes_max,
            current_leader_epoch: LeaderEpoch::UNKNOWN,
            last_fetched_epoch: LeaderEpoch::UNKNOWN,
            log_start_offset: Offset::UNKNOWN,
            isolation: Isolation::ReadCommitted,
            replica: None,
            is_eligible: false,
            allow_follower: false,
            preferred_read_replica: BrokerId::NONE,
            at_least_one_batch,
        };
        node.partition.reader().fetch(&fetch).aborted.unwrap()
    };
    assert_eq!(aborted(Offset(90), 1, true), [(90, Offset(90))], "a record");
    assert_eq!(aborted(Offset(110), 1, true), [(10, Offset(10))], "a marker");
    assert!(aborted(Offset(90), 1, false).is_empty(), "no batch fits");
    assert_eq!(aborted(Offset(0), 1 << 20, true).len(), 100);
}

#[test]
fn long_transactional_ids_and_made_up_producer_ids_do_not_pile_up() {
    let node = node();
    let id = "x".repeat(8_192);
    for producer_id in 0..1_000 {
        node.partition.transactions().note_holder(producer_id, &id, 1);
    }
    assert!(node.partition.lock().verifier.weight() <= 50_000);
    for producer_id in 0..60_000 {
        assert!(node.partition.transactions().check(ID, producer_id, 0, None, 1).is_ok());
    }
    assert!(node.partition.lock().verifier.weight() <= 50_001);
}

#[test]
fn only_a_limited_number_of_deleted_files_wait_for_their_delay() {
    let node = node();
    let delete = |count| {
        let paths = vec![std::path::PathBuf::new(); count];
        node.manager.directories().delete_later(node.manager.shared(), u64::MAX, paths);
        node.manager.delete_due(std::path::Path::new("")).len()
    };
    assert_eq!((delete(crate::directories::DELAYED_FILES_MAX), delete(3)), (0, 3));
}
