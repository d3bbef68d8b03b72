use bytes::Bytes;
use ottla_wire::records::{Batch, BatchBuilder, BatchOptions, Record};

use super::super::dead_letter::{
    Cause, Contents, DeadLetters, Destination, FoundTopic, Misconfigured, Origin, Rules, Tries, fill,
};
use super::*;

const WITH_LETTERS: ShareLimits = ShareLimits { has_dead_letters: true, ..LIMITS };
const ORIGIN: Origin<'_> = Origin { topic: "orders", partition: 7, group_id: "g" };

fn letters(first: i64, last: i64, delivery_count: i16, cause: Cause) -> DeadLetters {
    DeadLetters { first, last, delivery_count, cause }
}

fn with_letters() -> SharePartition {
    SharePartition::restore(WITH_LETTERS, 0, &[]).unwrap()
}

#[test]
fn a_rejected_record_is_archived_after_its_dead_letter() {
    let mut partition = with_letters();
    acquire(&mut partition, 0, "a", &[(0, 3)]);
    say(&mut partition, 0, "a", (0, 1), AcknowledgeType::Reject).unwrap();
    say(&mut partition, 0, "a", (2, 2), AcknowledgeType::Gap).unwrap();
    assert_eq!(partition.dead_letters(), [], "not before the share coordinator has it");
    let write = save(&mut partition);
    assert_eq!(write.batches[0], batch(0, 1, RecordState::Archiving, 1));
    assert_eq!((RecordState::Archiving as i8, RecordState::Archived as i8), (3, 4), "as Kafka stores them");
    let expected = letters(0, 1, 1, Cause::Rejected);
    assert_eq!(partition.dead_letters(), [expected]);
    assert_eq!((partition.start_offset(), partition.next_fetch_offset(), partition.archiving()), (0, 4, 2));
    // The next leader continues from there.
    let again = SharePartition::restore(WITH_LETTERS, write.start_offset, &write.batches).unwrap();
    assert_eq!(again.dead_letters(), [expected]);
    partition.archive(&[letters(0, 0, 1, Cause::Rejected)]);
    partition.check();
    assert_eq!(partition.dead_letters(), [letters(1, 1, 1, Cause::Rejected)]);
    partition.archive(&[letters(1, 1, 1, Cause::Rejected)]);
    partition.check();
    assert_eq!(save(&mut partition).start_offset, 3);
}

#[test]
fn records_delivered_too_often_get_a_dead_letter_too() {
    let mut partition = with_letters();
    for _ in 0..2 {
        acquire(&mut partition, 0, "a", &[(0, 1)]);
        say(&mut partition, 0, "a", (0, 1), AcknowledgeType::Release).unwrap();
        save(&mut partition);
    }
    acquire(&mut partition, 0, "a", &[(0, 1)]);
    say(&mut partition, 0, "a", (0, 0), AcknowledgeType::Release).unwrap();
    save(&mut partition);
    assert_eq!(partition.dead_letters(), [letters(0, 0, 3, Cause::DeliveredTooOften)]);
    // The lock of the other one runs out.
    assert!(partition.expire_locks(100));
    assert_eq!(DeadLetters::count(&partition.dead_letters()), 1);
    partition.begin_write().unwrap();
    partition.write_done(false);
    assert_eq!(DeadLetters::count(&partition.dead_letters()), 1, "the share coordinator does not have it");
    let write = save(&mut partition);
    assert_eq!(partition.dead_letters(), [letters(0, 1, 3, Cause::DeliveredTooOften)]);
    let again = SharePartition::restore(WITH_LETTERS, 0, &write.batches).unwrap();
    assert_eq!(again.dead_letters()[0].cause, Cause::DeliveredTooOften);
}

#[test]
fn a_rejection_that_was_not_written_leaves_no_trace() {
    let mut partition = with_letters();
    acquire(&mut partition, 0, "a", &[(0, 0)]);
    say(&mut partition, 0, "a", (0, 0), AcknowledgeType::Reject).unwrap();
    partition.begin_write().unwrap();
    partition.write_done(false);
    partition.check();
    assert_eq!(partition.archiving(), 0);
    say(&mut partition, 0, "a", (0, 0), AcknowledgeType::Accept).unwrap();
    assert_eq!(save(&mut partition).start_offset, 1);
}

#[test]
fn records_that_wait_for_dead_letters_count_as_locked() {
    let mut partition = with_letters();
    acquire(&mut partition, 0, "a", &[(0, 9)]);
    say(&mut partition, 0, "a", (0, 9), AcknowledgeType::Reject).unwrap();
    save(&mut partition);
    assert!(!partition.may_acquire(), "memory is bounded by share.partition.max.record.locks");
    partition.archive(&partition.dead_letters());
    assert!(partition.may_acquire());
}

#[test]
fn the_topic_must_have_agreed_and_have_the_prefix() {
    let found = |partitions, takes_dead_letters| Some(FoundTopic { partitions, takes_dead_letters });
    let rules = Rules { topic: "dlq.a", prefix: "dlq.", may_create: false, found: found(3, true) };
    assert_eq!(rules.destination(7), Ok(Destination::Partition(1)));
    assert_eq!(Rules { prefix: "", topic: "a", ..rules }.destination(0), Ok(Destination::Partition(0)));
    assert_eq!(Rules { topic: "a", ..rules }.destination(0), Err(Misconfigured::Prefix));
    assert_eq!(Rules { topic: "", ..rules }.destination(0), Err(Misconfigured::NoTopic));
    let internal = Rules { topic: "__a", prefix: "", ..rules };
    assert_eq!(internal.destination(0), Err(Misconfigured::OfCluster));
    assert_eq!(
        Rules { found: found(3, false), ..rules }.destination(0),
        Err(Misconfigured::NotAllowed),
        "nobody may fill a topic that does not want it"
    );
    assert_eq!(Rules { found: None, ..rules }.destination(0), Err(Misconfigured::NotThere));
    assert_eq!(Rules { found: None, may_create: true, ..rules }.destination(0), Ok(Destination::NewTopic));
}

#[test]
fn there_are_five_tries_with_longer_and_longer_pauses() {
    let mut tries = Tries::default();
    let pauses: Vec<u64> = std::iter::from_fn(|| tries.failed()).collect();
    assert_eq!(pauses, [1_000, 2_000, 4_000, 8_000]);
}

fn read(bytes: &Bytes) -> Vec<Record> {
    Batch::parse(bytes).unwrap().records().unwrap().map(Result::unwrap).collect()
}

fn headers(record: &Record) -> Vec<(String, String)> {
    let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    record.headers.iter().map(|header| (text(&header.key), text(header.value.as_ref().unwrap()))).collect()
}

#[test]
fn a_dead_letter_says_where_it_comes_from_and_nothing_else() {
    let given = [letters(4, 4, 5, Cause::DeliveredTooOften), letters(9, 10, 1, Cause::Rejected)];
    let (bytes, filled) = fill(ORIGIN, &given, &Contents::default(), 1_000_000, 42).unwrap();
    assert_eq!(filled, given);
    let records = read(&bytes);
    assert_eq!(records.len(), 3);
    assert!(records.iter().all(|record| record.key.is_none() && record.value.is_none()));
    assert!(records.iter().all(|record| record.timestamp == 42));
    let expected = [
        ("__dlq.errors.topic", "orders"),
        ("__dlq.errors.partition", "7"),
        ("__dlq.errors.offset", "4"),
        ("__dlq.errors.group", "g"),
        ("__dlq.errors.delivery.count", "5"),
        ("__dlq.errors.message", "Offset delivery count exceeded the threshold."),
    ];
    assert_eq!(
        headers(&records[0]),
        expected.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec()
    );
    assert_eq!(headers(&records[2])[2].1, "10");
    assert_eq!(headers(&records[2])[5].1, "Offset rejected by client.");
}

/// A batch from an offset on, whose records have values of these lengths.
fn log(base_offset: i64, lengths: &[usize]) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..BatchOptions::default() });
    for length in lengths {
        let value = vec![b'x'; *length];
        builder.add(1, Some(b"k"), Some(&value), &[(b"own", Some(b"header"))]).unwrap();
    }
    Batch::parse(&builder.finish().unwrap()).unwrap()
}

#[test]
fn no_batch_after_the_last_letter_is_unpacked() {
    let given = [letters(1, 1, 1, Cause::Rejected), letters(3, 3, 1, Cause::Rejected)];
    let mut batches = [log(0, &[1, 2]), log(2, &[3, 4]), log(4, &[5]), log(5, &[6])].into_iter();
    let contents = Contents::of(&given, &mut batches, 1_100);
    assert_eq!(batches.len(), 2);
    let (bytes, _) = fill(ORIGIN, &given, &contents, 1_100, 1).unwrap();
    let lengths: Vec<_> = read(&bytes).iter().map(|record| record.value.as_ref().map(Bytes::len)).collect();
    assert_eq!(lengths, [Some(2), Some(4)]);
}

#[test]
fn copies_come_in_batches_that_fit_the_topic() {
    let given = [letters(1, 4, 1, Cause::Rejected), letters(6, 7, 1, Cause::Rejected)];
    let log = [log(0, &[10, 600, 600, 5_000, 20]), log(5, &[1, 30]), log(8, &[1])];
    let mut left = given.to_vec();
    let mut batches = Vec::new();
    while !left.is_empty() {
        let from = left[0].first;
        let rest = log.iter().filter(|batch| batch.header.last_offset() >= from).cloned();
        let contents = Contents::of(&left, rest, 1_100);
        let (bytes, filled) = fill(ORIGIN, &left, &contents, 1_100, 1).unwrap();
        let lengths =
            read(&bytes).iter().map(|record| record.value.as_ref().map(Bytes::len)).collect::<Vec<_>>();
        assert!(bytes.len() <= 1_100, "{}", bytes.len());
        assert_eq!(Batch::parse(&bytes).unwrap().header.attributes, 0, "it is not compressed");
        for letter in read(&bytes) {
            assert_eq!(letter.key.is_some(), letter.value.is_some());
            assert!(headers(&letter).iter().all(|(name, _)| name.starts_with("__dlq.errors.")));
        }
        batches.push(lengths);
        let next = filled.last().unwrap().last + 1;
        left = left
            .iter()
            .filter(|letter| letter.last >= next)
            .map(|letter| DeadLetters { first: letter.first.max(next), ..*letter })
            .collect();
    }
    let all: Vec<_> = batches.concat();
    assert_eq!(all, [Some(600), Some(600), None, Some(20), Some(30), None], "{batches:?}");
    assert!(batches.len() > 1);
}
