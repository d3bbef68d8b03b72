//! Uses logs that the tests write themselves. The tests of `ottla server --adopt` read logs that Kafka has written.

use ottla_proto::metadata::metadata_record::Record;
use ottla_wire::encode::Encoder;
use ottla_wire::messages::Message;
use ottla_wire::persisted::{LeaderChangeMessage, client_quota_record, encode_value, leader_change_message};
use ottla_wire::records::{Batch, BatchBuilder, BatchOptions};
use proptest::prelude::*;

use super::*;

fn framed(kind: u32, version: u32, body: impl FnOnce(&mut Encoder)) -> Bytes {
    let mut encoder = Encoder::new();
    for number in [FRAME_VERSION, kind, version] {
        encoder.unsigned_varint(number);
    }
    body(&mut encoder);
    encoder.finish().into_bytes()
}

fn value<R: Persisted>(record: &R) -> Bytes {
    let version = *R::VERSIONS.end();
    framed(u32::try_from(R::TYPE).unwrap(), u32::try_from(version).unwrap(), |encoder| {
        record.encode(encoder, version).unwrap();
    })
}

fn empty(kind: u32, version: u32) -> Bytes {
    framed(kind, version, |encoder| encoder.unsigned_varint(0))
}

fn topic(id: u128, name: &str) -> Bytes {
    value(&TopicRecord { name: name.into(), topic_id: Uuid::from_u128(id) })
}

fn partition(id: u128, replicas: &[i32], epoch: i32) -> Bytes {
    value(&PartitionRecord {
        partition_id: 0,
        topic_id: Uuid::from_u128(id),
        replicas: replicas.to_vec(),
        isr: replicas.to_vec(),
        leader: replicas[0],
        leader_epoch: epoch,
        partition_epoch: 0,
        directories: replicas.iter().map(|_| Uuid::from_u128(77)).collect(),
        ..Default::default()
    })
}

fn setting(kind: i8, resource: &str, name: &str, set: Option<&str>) -> Bytes {
    value(&ConfigRecord {
        resource_type: kind,
        resource_name: resource.into(),
        name: name.into(),
        value: set.map(Into::into),
    })
}

fn read(values: &[Bytes]) -> Result<KafkaMetadata, KafkaRecordError> {
    let mut metadata = KafkaMetadata::default();
    values.iter().try_for_each(|value| metadata.apply(value))?;
    Ok(metadata)
}

fn batch(offset: i64, control: bool, records: &[(Option<Bytes>, Bytes)]) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions { base_offset: offset, control, ..Default::default() });
    for (key, value) in records {
        builder.add(1, key.as_deref(), Some(&value[..]), &[]).unwrap();
    }
    Batch::parse(&builder.finish().unwrap()).unwrap()
}

fn data(offset: i64, values: &[Bytes]) -> Batch {
    let records: Vec<_> = values.iter().map(|value| (None, value.clone())).collect();
    batch(offset, false, &records)
}

fn control(offset: i64, kind: u8, value: Bytes) -> Batch {
    batch(offset, true, &[(Some(Bytes::copy_from_slice(&[0, 0, 0, kind])), value)])
}

/// Every setting of the beginning, as `resource name=value`.
fn set(taken: &Taken) -> Vec<String> {
    let shown = |record: &proto::MetadataRecord| match record.record.as_ref()? {
        Record::Config(one) => {
            Some(format!("{} {}={}", one.resource_name, one.name, one.value.as_deref().unwrap_or("-")))
        }
        _ => None,
    };
    taken.records.iter().filter_map(shown).collect()
}

#[test]
fn the_last_word_on_a_topic_counts() {
    let change = PartitionChangeRecord {
        partition_id: 0,
        topic_id: Uuid::from_u128(1),
        isr: Some(Vec::new()),
        eligible_leader_replicas: Some(vec![1]),
        leader: -1,
        ..Default::default()
    };
    let same_leader = PartitionChangeRecord { leader: SAME_LEADER, isr: Some(vec![1]), ..change.clone() };
    let metadata = read(&[
        topic(1, "orders"),
        partition(1, &[1], 4),
        topic(2, "gone"),
        setting(2, "gone", "retention.ms", Some("1")),
        setting(2, "orders", "retention.ms", Some("5")),
        setting(2, "orders", "retention.ms", Some("-1")),
        setting(2, "orders", "max.message.bytes", Some("7")),
        setting(2, "orders", "max.message.bytes", None),
        value(&change),
        value(&same_leader),
        value(&RemoveTopicRecord { topic_id: Uuid::from_u128(2) }),
    ])
    .unwrap();
    let topics: Vec<_> = metadata.topics().values().map(|topic| topic.name.as_str()).collect();
    assert_eq!(topics, ["orders"]);
    let partition = &metadata.topics()[&Uuid::from_u128(1)].partitions[&0];
    assert_eq!((partition.leader_epoch, partition.partition_epoch), (5, 2));
    assert_eq!((partition.is_complete_on(1), partition.directory_on(1)), (true, Uuid::from_u128(77)));
    assert_eq!(set(&metadata.taken(&[1])), ["orders retention.ms=-1"]);
}

#[test]
fn a_copy_that_is_behind_is_told_from_one_that_is_whole() {
    let of = |isr: &[i32], eligible: &[i32]| KafkaPartition {
        replicas: vec![1, 2],
        isr: isr.to_vec(),
        eligible_leader_replicas: eligible.to_vec(),
        ..Default::default()
    };
    assert!(of(&[2, 1], &[]).is_complete_on(1) && of(&[], &[1]).is_complete_on(1));
    assert!(!of(&[2], &[1]).is_complete_on(1) && !of(&[], &[2]).is_complete_on(1));
}

#[test]
fn a_reassignment_goes_on_and_cleared_eligible_replicas_stay_cleared() {
    let change = |id| PartitionChangeRecord {
        partition_id: 0,
        topic_id: Uuid::from_u128(id),
        isr: Some(vec![1]),
        eligible_leader_replicas: Some(vec![2]),
        adding_replicas: Some(vec![3]),
        removing_replicas: Some(vec![1]),
        ..Default::default()
    };
    let topics = [(1, "a"), (2, "b")]
        .map(|(id, name)| [topic(id, name), partition(id, &[1, 2, 3], 0), value(&change(id))]);
    let after = |cleared: &str| {
        let clear = value(&ClearElrRecord { topic_name: cleared.into() });
        let log = KafkaLog {
            metadata: read(&[topics.concat(), vec![clear]].concat()).unwrap(),
            ..Default::default()
        };
        let state = log.state(&[]);
        obstacles::partitions(&state).map(|(_, partition)| partition.clone()).collect::<Vec<_>>()
    };
    let eligible =
        |cleared| after(cleared).iter().map(|one| one.eligible_leader_replicas.len()).collect::<Vec<_>>();
    assert_eq!((eligible("a"), eligible("")), (vec![0, 1], vec![0, 0]));
    let moving = &after("a")[1];
    assert_eq!(
        (&moving.adding_replicas[..], &moving.removing_replicas[..], moving.leader),
        (&[3][..], &[1][..], -1)
    );
}

#[test]
fn brokers_are_known_with_their_last_start_and_a_migration_with_its_end() {
    use ottla_wire::persisted::{
        BrokerRegistrationChangeRecord, RegisterBrokerRecord, UnregisterBrokerRecord, ZkMigrationStateRecord,
    };
    let register = |broker_id, broker_epoch| {
        value(&RegisterBrokerRecord { broker_id, broker_epoch, ..Default::default() })
    };
    let unfence =
        |broker_id| value(&BrokerRegistrationChangeRecord { broker_id, fenced: -1, ..Default::default() });
    let unregister = value(&UnregisterBrokerRecord { broker_id: 3, broker_epoch: 7 });
    let values =
        [register(1, 5), register(2, 6), register(3, 7), unfence(1), unfence(2), register(2, 20), unregister];
    let brokers = read(&values).unwrap().nodes.brokers.into_values();
    let brokers: Vec<_> = brokers.map(|one| (one.broker_id, one.broker_epoch, one.has_served)).collect();
    assert_eq!(brokers, [(1, 5, true), (2, 20, false)]);
    let migration = |zk_migration_state| value(&ZkMigrationStateRecord { zk_migration_state });
    assert!(read(&[migration(2), migration(1)]).unwrap().uses_zookeeper());
    assert!(!read(&[migration(1), migration(3)]).unwrap().uses_zookeeper());
}

#[test]
fn who_may_what_comes_along() {
    let rule = |id, operation| AccessControlEntryRecord {
        id: Uuid::from_u128(id),
        resource_type: 2,
        resource_name: "orders".into(),
        pattern_type: 3,
        principal: "User:alice".into(),
        host: "*".into(),
        operation,
        permission_type: 3,
    };
    let user = |name: &str| UserScramCredentialRecord {
        name: name.into(),
        mechanism: 1,
        salt: Bytes::from_static(b"salt"),
        iterations: 4096,
        ..Default::default()
    };
    let quota = |name: Option<&str>, remove| ClientQuotaRecord {
        entity: vec![client_quota_record::Entity {
            entity_type: "user".into(),
            entity_name: name.map(Into::into),
        }],
        key: "producer_byte_rate".into(),
        value: 5.0,
        remove,
    };
    let token = DelegationTokenRecord {
        owner: "User:alice".into(),
        renewers: vec!["User:bob".into()],
        token_id: "t".into(),
        ..Default::default()
    };
    let metadata = read(&[
        value(&rule(1, 3)),
        value(&rule(2, 4)),
        value(&RemoveAccessControlEntryRecord { id: Uuid::from_u128(1) }),
        value(&user("alice")),
        value(&user("bob")),
        value(&RemoveUserScramCredentialRecord { name: "bob".into(), mechanism: 1 }),
        value(&quota(None, false)),
        value(&quota(Some("bob"), false)),
        value(&quota(Some("bob"), true)),
        value(&token),
        value(&ProducerIdsRecord { next_producer_id: 3_000, ..Default::default() }),
    ])
    .unwrap();
    let records = metadata.taken(&[1]).records;
    let (image, _) = MetadataImage::default().apply(crate::image::LogIndex(1), &records).unwrap();
    assert_eq!(image.acls().iter().map(|(id, _)| id).collect::<Vec<_>>(), [Uuid::from_u128(2)]);
    assert!(image.scram_credential("alice", ScramMechanism::Sha256).is_some());
    assert_eq!(image.scram_credentials().count(), 1);
    let quotas: Vec<_> = image.client_quotas().iter().collect();
    assert_eq!((quotas.len(), &quotas[0].0.user), (1, &Some(None)));
    assert_eq!(image.delegation_token("t").unwrap().requester.to_string(), "User:alice");
    assert_eq!(image.next_producer_id(), 3_000);
    let unknown = read(&[value(&rule(1, 99))]).unwrap_err();
    assert!(unknown.is_newer() && unknown.to_string().contains("operation 99"), "{unknown}");
}

#[test]
fn levels_stay_and_what_was_off_stays_off() {
    let level = |name: &str, feature_level| value(&FeatureLevelRecord { name: name.into(), feature_level });
    let metadata = read(&[
        level("metadata.version", 99),
        level("transaction.version", 1),
        level("share.version", 9),
        level("group.version", 1),
        level("group.version", 0),
    ])
    .unwrap();
    let taken = metadata.taken(&[1]);
    let of = |wanted: &str| {
        taken.records.iter().find_map(|record| match record.record.as_ref()? {
            Record::Feature(one) if one.name == wanted => Some(one.level),
            _ => None,
        })
    };
    assert_eq!(
        (of("transaction.version"), of("group.version"), of("metadata.version")),
        (Some(1), Some(0), None)
    );
    assert!(taken.left_out[0].starts_with("level 9 of share.version"), "{:?}", taken.left_out);
}

#[test]
fn a_transaction_counts_when_it_has_ended() {
    let [begin, end, abort] =
        [BEGIN_TRANSACTION, END_TRANSACTION, ABORT_TRANSACTION].map(|kind| empty(kind, 0));
    let names = |values: &[Bytes]| -> Vec<String> {
        read(values).unwrap().topics().values().map(|topic| topic.name.clone()).collect()
    };
    assert_eq!(names(&[begin.clone(), topic(1, "a"), end]), ["a"]);
    assert!(names(&[begin.clone(), topic(1, "a"), abort]).is_empty());
    assert!(names(&[begin, topic(1, "a")]).is_empty());
}

#[test]
fn what_is_not_known_is_named_and_ends_the_reading() {
    let refusal = |value: Bytes| read(&[value]).unwrap_err();
    assert_eq!(refusal(empty(99, 3)), KafkaRecordError::Unknown { kind: 99, version: 3 });
    assert_eq!(refusal(empty(2, 7)), KafkaRecordError::Unknown { kind: 2, version: 7 });
    assert!(refusal(Bytes::from_static(&[2, 2, 0])).is_newer());
    // Records about nodes that register again are skipped in every version.
    assert!(read(&[empty(27, 99), empty(20, 0), empty(29, 0)]).is_ok());
    assert!(!refusal(Bytes::from_static(&[1, 2, 0, 9])).is_newer(), "cut");
    assert!(!refusal(partition(5, &[1], 0)).is_newer(), "of no topic");
}

#[test]
fn settings_without_a_place_are_named_and_doubts_are_told_from_them() {
    let metadata = read(&[
        topic(1, "t"),
        setting(2, "t", "cleanup.policy", Some("compact")),
        setting(2, "t", "message.format.version", Some("2.8")),
        setting(2, "t", "segment.bytes", Some("14")),
        setting(2, "t", "retention.ms", Some("for ever")),
        setting(2, "t", "keeps.what", Some("all")),
        setting(4, "", "log.retention.ms", Some("-1")),
        setting(4, "1", "log.cleaner.threads", Some("2")),
        setting(4, "1", "listener.name.tls.ssl.keystore.location", Some("/k")),
        setting(4, "1", "listener.name.tls.ssl.keystore.password", Some("hunter2")),
        setting(4, "1", "listener.name.other.ssl.truststore.location", Some("/t")),
        setting(4, "2", "log.cleaner.threads", Some("9")),
        setting(32, "readers", "consumer.session.timeout.ms", Some("50000")),
        setting(16, "clocks", "interval.ms", Some("60000")),
    ])
    .unwrap();
    let taken = metadata.taken(&[1]);
    let expected = [
        "t cleanup.policy=compact",
        " log.retention.ms=-1",
        "1 listener.name.other.ssl.truststore.location=/t",
        "1 log.cleaner.threads=2",
        "clocks interval.ms=60000",
        "readers consumer.session.timeout.ms=50000",
    ];
    assert_eq!(set(&taken), expected);
    let doubts = taken.doubts.join("\n");
    assert!(
        doubts.contains("keeps.what for topic t") && doubts.contains("retention.ms for topic t"),
        "{doubts}"
    );
    assert_eq!(taken.doubts.len(), 2, "{doubts}");
    let left_out = taken.left_out.join("\n");
    for name in [
        "message.format.version",
        "segment.bytes",
        "ssl.keystore.location",
        "ssl.keystore.password",
        "for broker 2",
    ] {
        assert!(left_out.contains(name), "{name}: {left_out}");
    }
    assert!(!left_out.contains("hunter2"));
}

fn snapshot(values: &[Bytes]) -> Vec<Batch> {
    let none = encode_value(&TopicRecord::default(), 0).unwrap();
    let end = i64::try_from(values.len()).unwrap() + 1;
    vec![control(0, 3, none.clone()), data(1, values), control(end, 4, none)]
}

#[test]
fn a_snapshot_and_the_log_behind_it_make_one_state() {
    let mut reader = KafkaLogReader::default();
    for batch in snapshot(&[topic(1, "a"), topic(2, "b")]) {
        reader.snapshot_batch(&batch).unwrap();
    }
    reader.end_snapshot(10, 0).unwrap();
    // Half of the first batch lies before the snapshot's end.
    reader.log_batch(&data(7, &[topic(3, "c"), topic(4, "d")])).unwrap();
    reader.log_batch(&data(9, &[topic(5, "e"), topic(6, "f")])).unwrap();
    reader.log_batch(&control(11, 2, leader_change(&[1, 2]))).unwrap();
    assert_eq!(reader.next_offset(), 12);
    let gap = reader.log_batch(&data(13, &[topic(7, "g")])).unwrap_err();
    assert!(gap.to_string().contains("starting at offset 12 are missing") && !gap.error.is_newer(), "{gap}");
    let log = reader.finish();
    let names: Vec<_> = log.metadata.topics().values().map(|topic| topic.name.as_str()).collect();
    assert_eq!((names, log.voters), (vec!["a", "b", "f"], Some([1, 2].into())));
}

/// Since Kafka 4.4, formatting writes a snapshot at offset 0. The first leader then repeats its records in the log.
#[test]
fn the_snapshot_of_a_formatted_directory_hides_no_record_of_the_log() {
    let level = |name: &str, feature_level| value(&FeatureLevelRecord { name: name.into(), feature_level });
    let first = [level("metadata.version", 33), level("share.version", 2)];
    let mut reader = KafkaLogReader::default();
    for batch in snapshot(&first) {
        reader.snapshot_batch(&batch).unwrap();
    }
    reader.end_snapshot(0, 0).unwrap();
    for batch in [control(0, 2, leader_change(&[1])), data(1, &first), data(3, &[topic(1, "a")])] {
        reader.log_batch(&batch).unwrap();
    }
    let log = reader.finish();
    assert_eq!((log.metadata.topics().len(), log.voters), (1, Some([1].into())));
    assert_eq!(log.metadata.image.feature_level("share.version"), 2);
}

fn leader_change(voters: &[i32]) -> Bytes {
    let voter = |id: &i32| leader_change_message::Voter { voter_id: *id, ..Default::default() };
    let message = LeaderChangeMessage { voters: voters.iter().map(voter).collect(), ..Default::default() };
    let mut encoder = Encoder::new();
    message.encode(&mut encoder, 0).unwrap();
    encoder.finish().into_bytes()
}

#[test]
fn a_snapshot_that_was_not_finished_is_none() {
    let batches = snapshot(&[topic(1, "a")]);
    let mut reader = KafkaLogReader::default();
    batches[..2].iter().for_each(|batch| reader.snapshot_batch(batch).unwrap());
    assert!(reader.end_snapshot(5, 0).unwrap_err().to_string().contains("no footer"));
    assert!(KafkaLogReader::default().snapshot_batch(&batches[1]).is_err(), "no header");
    let newer = reader.log_batch(&control(0, 9, Bytes::new())).unwrap_err();
    assert!(newer.error.is_newer(), "{newer}");
}

proptest! {
    #[test]
    fn no_bytes_do_more_than_fail(kind in 0u8..31, version in 0u8..5, rest in proptest::collection::vec(any::<u8>(), 0..80)) {
        let mut bytes = vec![1, kind, version];
        bytes.extend(rest);
        drop(read(&[topic(0, "a"), bytes.into()]));
    }
}
