//! The replicas of one broker: what producers and readers get, how an image changes replicas, how fetch sessions work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};
use ottla_link::{Clock, Grant};
use ottla_metadata::image::LogIndex;
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{ConfigRecord, MetadataRecord, ResourceType};
use ottla_replica::fetch_session::{PartitionKey, PartitionRequest, TopicKey};
use ottla_security::Principal;
use ottla_test_images::{TOPIC, image};
use ottla_wire::compression::Codec;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::records::{BatchBuilder, BatchOptions};

use super::*;

struct Node {
    manager: Arc<ReplicaManager>,
    sessions: FetchSessions,
    grant: Arc<Grant>,
    _dir: tempfile::TempDir,
}

/// Broker 1 with two partitions that it leads in epoch 5, alone in the ISR or with broker 2.
fn node(isr: &[i32]) -> Node {
    let dir = tempfile::tempdir().unwrap();
    let grant = Arc::new(Grant::new());
    grant.renew_lease(u64::MAX);
    let options = ReplicaOptions::new(BrokerId(1), vec![dir.path().to_owned()]);
    let manager = ReplicaManager::open(options, Arc::new(BTreeMap::new()), Arc::clone(&grant)).unwrap();
    manager.apply_image(&image(1, 2, 1, (5, 0), isr), None);
    Node { manager, sessions: FetchSessions::new(10), grant, _dir: dir }
}

impl Node {
    fn partition(&self, index: i32) -> Arc<Partition> {
        self.manager.by_name(TOPIC, index).unwrap()
    }

    fn produce(&self, index: i32) -> AppendedRecords {
        self.partition(index).as_leader().append(batch(), 1, Clock::wall_ms()).unwrap()
    }

    async fn fetch(&self, session: (i32, i32), asked: &[(i32, i64)]) -> FetchAnswer {
        self.sessions.fetch(&self.manager, request(session, asked)).await
    }
}

pub(crate) fn request((session_id, session_epoch): (i32, i32), asked: &[(i32, i64)]) -> FetchRequest {
    FetchRequest {
        wait_ms_max: 0,
        bytes_min: 1,
        bytes_max: 1 << 20,
        isolation: Isolation::ReadUncommitted,
        replica: None,
        allow_follower: true,
        rack: String::new(),
        listener: "PLAINTEXT".to_owned(),
        owner: Arc::new(Principal::user("alice")),
        reader: Default::default(),
        session_id,
        session_epoch,
        uses_topic_ids: false,
        permits: None,
        download_quota: None,
        partitions: asked.iter().map(|&(index, offset)| (key(index), at(offset))).collect(),
        forgotten: Vec::new(),
    }
}

fn batch() -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.add(Clock::wall_ms(), None, Some(b"value"), &[]).unwrap();
    builder.finish().unwrap()
}

fn key(index: i32) -> PartitionKey {
    PartitionKey { topic: TopicKey::Name(Arc::from(TOPIC)), index }
}

fn at(fetch_offset: i64) -> PartitionRequest {
    PartitionRequest {
        fetch_offset: Offset(fetch_offset),
        bytes_max: 1 << 20,
        current_leader_epoch: LeaderEpoch::UNKNOWN,
        last_fetched_epoch: LeaderEpoch::UNKNOWN,
        log_start_offset: Offset::UNKNOWN,
        high_watermark: Offset::UNKNOWN,
    }
}

fn read(offset: i64, current_leader_epoch: i32) -> FetchPartition {
    FetchPartition {
        offset: Offset(offset),
        bytes_max: 1 << 20,
        current_leader_epoch: LeaderEpoch(current_leader_epoch),
        last_fetched_epoch: LeaderEpoch::UNKNOWN,
        log_start_offset: Offset::UNKNOWN,
        isolation: Isolation::ReadUncommitted,
        replica: None,
        is_eligible: false,
        allow_follower: false,
        preferred_read_replica: BrokerId::NONE,
        at_least_one_batch: true,
    }
}

fn indexes(answer: &FetchAnswer) -> Vec<(i32, bool)> {
    answer.partitions.iter().map(|(key, result)| (key.index, result.slice.is_some())).collect()
}

/// Older versions let everybody read records.
#[test]
fn an_opened_log_directory_is_for_its_user_alone() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
    let options = ReplicaOptions::new(BrokerId(1), vec![dir.path().to_owned()]);
    ReplicaManager::open(options, Arc::new(BTreeMap::new()), Arc::new(Grant::new())).unwrap();
    assert_eq!(std::fs::metadata(dir.path()).unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn alone_in_the_isr_an_append_is_committed_and_read_at_once() {
    let node = node(&[1]);
    let appended = node.produce(0);
    assert_eq!(
        (appended.base_offset, appended.last_offset, appended.leader_epoch),
        (Offset(0), Offset(0), LeaderEpoch(5))
    );
    assert_eq!(node.partition(0).as_leader().await_ack(&appended, &Waiter::new(1)), AckState::Done);
    let result = node.partition(0).reader().fetch(&read(0, 5));
    assert_eq!((result.error, result.high_watermark), (ErrorCode::None, Offset(1)));
    assert_eq!(result.slice.unwrap().length, batch().len());
}

/// KIP-951: a client that comes to a broker without a replica is told where to go, as one is that comes to a follower.
#[tokio::test]
async fn who_has_no_replica_names_the_leader() {
    let dir = tempfile::tempdir().unwrap();
    let options = ReplicaOptions::new(BrokerId(3), vec![dir.path().to_owned()]);
    let manager = ReplicaManager::open(options, Arc::new(BTreeMap::new()), Arc::new(Grant::new())).unwrap();
    manager.apply_image(&image(1, 2, 1, (5, 0), &[1, 2]), None);
    let node = Node { manager, sessions: FetchSessions::new(10), grant: Arc::new(Grant::new()), _dir: dir };
    let answer = node.fetch((0, -1), &[(1, 0), (7, 0)]).await;
    let told: Vec<_> =
        answer.partitions.iter().map(|(_, result)| (result.error, result.current_leader)).collect();
    assert_eq!(
        told,
        [
            (ErrorCode::NotLeaderOrFollower, Some((BrokerId(1), LeaderEpoch(5)))),
            (ErrorCode::UnknownTopicOrPartition, None)
        ]
    );
    let topic_id = uuid::Uuid::from_u128(7);
    assert_eq!(node.manager.leader_of(PartitionId { topic_id, index: 1 }), (BrokerId(1), LeaderEpoch(5)));
    assert_eq!(
        node.manager.leader_of(PartitionId { topic_id, index: 2 }),
        (BrokerId::NONE, LeaderEpoch::UNKNOWN)
    );
}

/// What waits for its replicas when leadership moves is answered at once, and the next leader is known by then.
#[tokio::test]
async fn an_acknowledgement_under_way_when_leadership_moves_fails_with_the_next_leader_known() {
    let node = node(&[1, 2]);
    let appended = node.produce(0);
    let waiter = Waiter::new(1);
    assert_eq!(node.partition(0).as_leader().await_ack(&appended, &waiter), AckState::Pending);
    node.manager.apply_image(&image(1, 2, 2, (6, 1), &[2]), None);
    assert!(waiter.is_complete());
    assert_eq!(
        node.partition(0).as_leader().ack_result(&appended),
        AckState::Failed(ErrorCode::NotLeaderOrFollower)
    );
    assert_eq!(node.manager.leader_of(node.partition(0).id()), (BrokerId(2), LeaderEpoch(6)));
}

#[test]
fn without_a_lease_nothing_is_appended() {
    let node = node(&[1]);
    node.grant.lose_lease();
    let refusal = node.partition(0).as_leader().append(batch(), 1, Clock::wall_ms()).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::NotLeaderOrFollower);
    assert!(node.grant.renew_lease(u64::MAX), "it had run out");
    assert!(!node.grant.renew_lease(u64::MAX), "it had not");
}

#[test]
fn a_follower_refuses_and_names_the_leader() {
    let node = node(&[1, 2]);
    node.manager.apply_image(&image(1, 2, 2, (6, 1), &[1, 2]), None);
    let refusal = node.partition(0).as_leader().append(batch(), 1, Clock::wall_ms()).unwrap_err();
    assert_eq!(
        (refusal.code, refusal.current_leader),
        (ErrorCode::NotLeaderOrFollower, Some((BrokerId(2), LeaderEpoch(6))))
    );
    let result = node.partition(0).reader().fetch(&read(0, -1));
    assert_eq!(
        (result.error, result.current_leader),
        (ErrorCode::NotLeaderOrFollower, Some((BrokerId(2), LeaderEpoch(6))))
    );
    let nearby = FetchPartition { allow_follower: true, ..read(0, 6) };
    assert_eq!(
        node.partition(0).reader().fetch(&nearby).error,
        ErrorCode::None,
        "a follower serves who may ask it (KIP-392)"
    );
}

#[tokio::test]
async fn a_waiting_ack_is_refused_when_leadership_goes() {
    let node = node(&[1, 2]);
    let partition = node.partition(0);
    let appended = partition.as_leader().append(batch(), -1, Clock::wall_ms()).unwrap();
    let waiter = Waiter::new(1);
    assert_eq!(partition.as_leader().await_ack(&appended, &waiter), AckState::Pending);
    node.manager.apply_image(&image(1, 2, 2, (6, 1), &[1, 2]), None);
    assert!(waiter.wait_at_most(Duration::from_secs(5)).await);
    assert_eq!(partition.as_leader().ack_result(&appended), AckState::Failed(ErrorCode::NotLeaderOrFollower));
    node.manager.apply_image(&image(1, 2, 1, (7, 2), &[1]), None);
    assert_eq!(
        partition.as_leader().ack_result(&appended),
        AckState::Failed(ErrorCode::NotLeaderOrFollower),
        "leading again is another epoch: the record may have been cut in between"
    );
}

#[test]
fn a_coordinator_appends_only_in_its_own_epoch() {
    let node = node(&[1]);
    let append = |epoch| node.partition(0).as_leader().append_as_coordinator(batch(), -1, epoch);
    assert_eq!(append(LeaderEpoch(4)).unwrap_err().code, ErrorCode::NotLeaderOrFollower);
    assert_eq!(append(LeaderEpoch(5)).unwrap().base_offset, Offset(0));
}

#[test]
fn readers_of_another_epoch_are_fenced() {
    let node = node(&[1]);
    let errors = [4, 5, 6].map(|epoch| node.partition(0).reader().fetch(&read(0, epoch)).error);
    assert_eq!(errors, [ErrorCode::FencedLeaderEpoch, ErrorCode::None, ErrorCode::UnknownLeaderEpoch]);
    let latest = |epoch| {
        node.partition(0).reader().list_offset(OffsetQuery::Latest, Some(Isolation::ReadUncommitted), epoch)
    };
    assert_eq!(latest(LeaderEpoch(6)), Err(ErrorCode::UnknownLeaderEpoch));
}

#[test]
fn offsets_out_of_the_log_are_refused_and_uncommitted_ones_wait() {
    let node = node(&[1, 2]);
    node.produce(0);
    let result = node.partition(0).reader().fetch(&read(1, -1));
    assert_eq!((result.error, result.high_watermark), (ErrorCode::None, Offset(0)), "written, not committed");
    assert!(
        node.partition(0).reader().fetch(&read(0, -1)).slice.is_none(),
        "nothing above the watermark is seen (I41)"
    );
    let beyond = node.partition(0).reader().fetch(&read(2, -1));
    assert_eq!(
        (beyond.error, beyond.high_watermark, beyond.log_start_offset),
        (ErrorCode::OffsetOutOfRange, Offset::UNKNOWN, Offset::UNKNOWN)
    );
}

#[test]
fn a_follower_that_parted_is_told_where() {
    let node = node(&[1, 2]);
    node.produce(0);
    let fetch = |offset, last_fetched_epoch| {
        let replica = Some(FetchingReplica { broker_id: BrokerId(2), broker_epoch: BrokerEpoch(20) });
        node.partition(0).reader().fetch(&FetchPartition { last_fetched_epoch, replica, ..read(offset, 5) })
    };
    assert_eq!(
        fetch(9, LeaderEpoch(5)).diverging,
        Some((LeaderEpoch(5), Offset(1))),
        "longer than the leader in the same epoch"
    );
    assert_eq!(fetch(1, LeaderEpoch(5)).diverging, None);
    assert_eq!(fetch(1, LeaderEpoch(3)).error, ErrorCode::OffsetOutOfRange, "no epoch in common: start over");
    let stranger = Some(FetchingReplica { broker_id: BrokerId(9), broker_epoch: BrokerEpoch(20) });
    let result = node.partition(0).reader().fetch(&FetchPartition { replica: stranger, ..read(0, 5) });
    assert_eq!(result.error, ErrorCode::UnknownLeaderEpoch);
}

#[test]
fn epochs_that_have_not_been_are_not_known() {
    let node = node(&[1]);
    node.produce(0);
    let ask =
        |epoch| node.partition(0).reader().end_offset_for_leader_epoch(epoch, LeaderEpoch::UNKNOWN).unwrap();
    assert_eq!(ask(LeaderEpoch(5)).map(|end| (end.epoch, end.end_offset)), Some((LeaderEpoch(5), Offset(1))));
    assert_eq!((ask(LeaderEpoch(6)), ask(LeaderEpoch(100)), ask(LeaderEpoch::UNKNOWN)), (None, None, None));
    // Its records are gone: who has read up to where the next epoch begins reads on there.
    assert_eq!(ask(LeaderEpoch(3)).map(|end| (end.epoch, end.end_offset)), Some((LeaderEpoch(3), Offset(0))));
}

#[test]
fn records_of_a_compacted_topic_are_not_deleted() {
    let node = node(&[1]);
    node.produce(0);
    let policy = |value: &str| {
        let record = Record::Config(ConfigRecord {
            resource_type: ResourceType::Topic.into(),
            resource_name: TOPIC.to_owned(),
            name: "cleanup.policy".to_owned(),
            value: Some(value.to_owned()),
        });
        let records = [MetadataRecord { record: Some(record) }];
        let changed = image(1, 2, 1, (5, 0), &[1]).apply(LogIndex(100), &records).unwrap().0;
        node.manager.apply_image(&Arc::new(changed), None);
        node.partition(0).as_leader().delete_records(Offset::UNKNOWN, &Waiter::new(1))
    };
    assert_eq!(policy("compact"), Err(ErrorCode::PolicyViolation));
    assert!(policy("compact,delete").is_ok());
}

#[tokio::test]
async fn delete_records_waits_for_the_followers() {
    let node = node(&[1, 2]);
    let partition = node.partition(0);
    node.produce(0);
    let follower = |offset, log_start_offset| FetchPartition {
        replica: Some(FetchingReplica { broker_id: BrokerId(2), broker_epoch: BrokerEpoch(20) }),
        is_eligible: true,
        log_start_offset,
        ..read(offset, 5)
    };
    partition.reader().fetch(&follower(1, Offset(0)));
    let waiter = Waiter::new(1);
    assert_eq!(partition.as_leader().delete_records(Offset(2), &waiter), Err(ErrorCode::OffsetOutOfRange));
    assert_eq!(partition.as_leader().delete_records(Offset::UNKNOWN, &waiter), Ok((Offset(0), Offset(1))));
    assert!(!waiter.is_complete());
    assert_eq!(partition.as_leader().deleted_up_to(Offset(1)), Err(ErrorCode::RequestTimedOut));
    partition.reader().fetch(&follower(1, Offset(1)));
    assert!(waiter.wait_at_most(Duration::from_secs(5)).await);
    assert_eq!(partition.as_leader().deleted_up_to(Offset(1)), Ok(Offset(1)));
    assert_eq!(partition.reader().fetch(&read(0, -1)).error, ErrorCode::OffsetOutOfRange);
    // Another leads by the time that the wait is over.
    node.manager.apply_image(&image(1, 2, 2, (6, 1), &[1, 2]), None);
    assert_eq!(partition.as_leader().deleted_up_to(Offset(1)), Err(ErrorCode::NotLeaderOrFollower));
}

#[tokio::test]
async fn a_session_goes_on_with_changes_only() {
    let node = node(&[1]);
    node.produce(1);
    let first = node.fetch((0, 0), &[(0, 0), (1, 0)]).await;
    let id = first.session_id;
    assert!(id > 0);
    assert_eq!(indexes(&first), [(0, false), (1, true)]);
    assert_eq!(indexes(&node.fetch((id, 1), &[]).await), [(1, true)], "not moved on, so it comes again");
    assert_eq!(indexes(&node.fetch((id, 2), &[(1, 1)]).await), []);
    node.produce(0);
    assert_eq!(indexes(&node.fetch((id, 3), &[]).await), [(0, true)]);
    assert_eq!(node.fetch((id, 3), &[]).await.error, ErrorCode::InvalidFetchSessionEpoch);
    assert_eq!(node.fetch((id ^ 1, 4), &[]).await.error, ErrorCode::FetchSessionIdNotFound);
    assert_eq!(node.fetch((id, 4), &[(0, 1)]).await.error, ErrorCode::None, "a refusal costs no epoch");
    let last = node.fetch((id, -1), &[(0, 1)]).await;
    assert_eq!((last.session_id, indexes(&last)), (0, vec![(0, false)]));
    assert_eq!(node.fetch((id, 5), &[]).await.error, ErrorCode::FetchSessionIdNotFound);
    assert_eq!(node.sessions.counts(), (0, 0, 0));
}

#[tokio::test]
async fn a_session_repeats_an_error_until_it_is_gone() {
    let node = node(&[1]);
    let error =
        |answer: &FetchAnswer| answer.partitions.iter().map(|(_, result)| result.error).collect::<Vec<_>>();
    let first = node.fetch((0, 0), &[(0, 1), (7, 0)]).await;
    assert_eq!(error(&first), [ErrorCode::OffsetOutOfRange, ErrorCode::UnknownTopicOrPartition]);
    let id = first.session_id;
    assert_eq!(error(&node.fetch((id, 1), &[]).await).len(), 2);
    node.produce(0);
    assert_eq!(
        error(&node.fetch((id, 2), &[]).await),
        [ErrorCode::None, ErrorCode::UnknownTopicOrPartition],
        "the offset exists now"
    );
    assert_eq!(error(&node.fetch((id, 3), &[]).await), [ErrorCode::UnknownTopicOrPartition]);
}

#[tokio::test]
async fn a_deleted_topic_is_gone_also_in_a_session() {
    let node = node(&[1]);
    let id = node.fetch((0, 0), &[(0, 0)]).await.session_id;
    node.manager.apply_image(&Arc::default(), None);
    let answer = node.fetch((id, 1), &[]).await;
    assert_eq!(answer.partitions[0].1.error, ErrorCode::UnknownTopicOrPartition);
    assert!(node.manager.partitions().is_empty());
}

#[tokio::test]
async fn an_answer_has_room_for_all_in_turn() {
    let node = node(&[1]);
    node.produce(0);
    node.produce(1);
    let id = node.fetch((0, 0), &[(0, 0), (1, 0)]).await.session_id;
    let small = |epoch| FetchRequest { bytes_max: 1, ..request((id, epoch), &[]) };
    let mut served = Vec::new();
    for epoch in 1..5 {
        served.extend(indexes(&node.sessions.fetch(&node.manager, small(epoch)).await));
    }
    assert_eq!(
        served,
        [(0, true), (1, true), (0, true), (1, true)],
        "one batch each, however small the limit"
    );
}

/// Its reader has not moved, so it does not ask again. A follower would never get the records, and leave the ISR.
#[tokio::test]
async fn a_session_remembers_a_partition_whose_batch_did_not_fit() {
    for replica in [None, Some(FetchingReplica { broker_id: BrokerId(2), broker_epoch: BrokerEpoch(20) })] {
        let node = node(&[1]);
        let fetch = |session, asked: &[_]| {
            let request = FetchRequest { bytes_max: batch().len() + 1, replica, ..request(session, asked) };
            node.sessions.fetch(&node.manager, request)
        };
        node.produce(0);
        node.produce(1);
        let first = fetch((0, 0), &[(0, 0), (1, 0)]).await;
        assert_eq!(indexes(&first), [(0, true), (1, false)]);
        node.produce(0);
        let second = fetch((first.session_id, 1), &[(0, 1)]).await;
        assert_eq!(indexes(&second)[0], (1, true), "it is first now");
        let third = fetch((first.session_id, 2), &[(1, 1)]).await;
        assert_eq!(indexes(&third)[0], (0, true));
    }
}

#[tokio::test]
async fn a_session_that_would_repeat_very_many_errors_ends() {
    let node = node(&[1]);
    let unknown: Vec<_> =
        (100..).take(crate::sessions::FAILING_PARTITIONS_MAX + 1).map(|index| (index, 0)).collect();
    assert_eq!(node.fetch((0, 0), &unknown).await.session_id, 0);
    let id = node.fetch((0, 0), &unknown[1..]).await.session_id;
    assert!(id != 0 && node.sessions.counts().0 == 1);
    assert_eq!((node.fetch((id, 1), &unknown[..1]).await.session_id, node.sessions.counts().0), (0, 0));
}

/// Otherwise, a user who guesses the ID of a session could see which topics somebody else reads, and end the session.
#[tokio::test]
async fn a_session_is_there_only_for_the_one_who_began_it() {
    let node = node(&[1]);
    let id = node.fetch((0, 0), &[(0, 0)]).await.session_id;
    for epoch in [1, 0, -1] {
        let strange = FetchRequest { owner: Arc::new(Principal::user("bob")), ..request((id, epoch), &[]) };
        let answer = node.sessions.fetch(&node.manager, strange).await;
        assert_eq!(answer.partitions.len(), 0);
        assert_eq!(answer.error == ErrorCode::FetchSessionIdNotFound, epoch == 1);
    }
    assert_eq!(node.fetch((id, 1), &[]).await.error, ErrorCode::None);
}

#[test]
fn compaction_knows_whether_a_replica_is_away() {
    let node = node(&[1, 2]);
    assert!(node.manager.has_all_in_sync(node.partition(0).id()));
    node.manager.apply_image(&image(1, 2, 1, (5, 1), &[1]), None);
    assert!(!node.manager.has_all_in_sync(node.partition(0).id()));
}

#[test]
fn settings_come_from_the_node_and_the_topic() {
    let properties = BTreeMap::from([
        ("min.insync.replicas".to_owned(), "2".to_owned()),
        ("log.flush.interval.messages".to_owned(), "1".to_owned()),
        ("log.message.timestamp.type".to_owned(), "LogAppendTime".to_owned()),
    ]);
    let rules = crate::rules::Rules::of(&image(1, 1, 1, (0, 0), &[1]), &properties, BrokerId(1), TOPIC);
    let options = rules.machine_options(&ReplicaOptions::new(BrokerId(1), Vec::new()));
    assert_eq!((options.min_insync_replicas, options.synced_only), (2, true));
    assert_eq!(rules.check(batch(), 3, 77, None).unwrap().log_append_time_ms, 77);
    let small = BTreeMap::from([("message.max.bytes".to_owned(), "10".to_owned())]);
    let rules = crate::rules::Rules::of(&image(1, 1, 1, (0, 0), &[1]), &small, BrokerId(1), TOPIC);
    assert_eq!(rules.check(batch(), 3, 77, None).unwrap_err().code, ErrorCode::MessageTooLarge);
    let one_byte = BTreeMap::from([("max.decompressed.message.bytes".to_owned(), "1".to_owned())]);
    let rules = crate::rules::Rules::of(&image(1, 1, 1, (0, 0), &[1]), &one_byte, BrokerId(1), TOPIC);
    let mut builder = BatchBuilder::new(BatchOptions { codec: Codec::Gzip, ..BatchOptions::default() });
    let now_ms = Clock::wall_ms();
    builder.add(now_ms, None, Some(b"value"), &[]).unwrap();
    let compressed = builder.finish().unwrap();
    assert_eq!(rules.check(compressed, 3, now_ms, None).unwrap_err().code, ErrorCode::InvalidRecord);
    assert!(rules.check(batch(), 3, now_ms, None).is_ok(), "what came plain has max.message.bytes");
}

#[tokio::test]
async fn a_consumer_gets_its_records_when_there_is_no_room_for_its_session() {
    for slots in [0, 2] {
        let node = Node { sessions: FetchSessions::new(slots), ..node(&[1]) };
        node.produce(0);
        for consumer in 0..4 {
            let answer = node.fetch((0, 0), &[(0, 0), (1, 0)]).await;
            assert_eq!(indexes(&answer), [(0, true), (1, false)], "consumer {consumer} with {slots} slots");
            assert_eq!(answer.session_id != 0, consumer < slots);
        }
    }
}

/// Each look at a partition asks for the permit, which shows how many fetches look before another task runs.
#[tokio::test]
async fn fetches_that_keep_finding_too_little_look_one_after_the_other() {
    const FETCHES: usize = 20;
    const PARTITIONS: i32 = 70;
    let node = node(&[1]);
    node.manager.apply_image(&image(1, PARTITIONS, 1, (5, 0), &[1]), None);
    let asked: Vec<_> = (0..PARTITIONS).map(|index| (index, 0)).collect();
    let write_to_all = || (0..PARTITIONS).for_each(|index| _ = node.produce(index));
    write_to_all();
    let looks = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let fetches = futures_util::future::join_all((0..FETCHES).map(|_| {
        let looks = Arc::clone(&looks);
        let permits = crate::Permits::new(move |_| {
            looks.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            Ok(())
        });
        let request = FetchRequest {
            wait_ms_max: 600_000,
            bytes_min: usize::MAX,
            reader: ottla_security::fetch_budgets::Reader::client(&Principal::anonymous(), "10.0.0.7"),
            permits: Some(permits),
            ..request((0, -1), &asked)
        };
        node.sessions.fetch(&node.manager, request)
    }));
    let watch = async {
        let take_looks = || looks.swap(0, std::sync::atomic::Ordering::Relaxed) / asked.len();
        assert!(take_looks() >= FETCHES);
        write_to_all();
        let mut looked = 0;
        while looked < FETCHES {
            tokio::task::yield_now().await;
            let at_once = take_looks();
            assert!(at_once <= 2, "{at_once} fetches looked at once");
            looked += at_once;
        }
    };
    tokio::select! {
        biased;
        _ = fetches => panic!("they have too few bytes"),
        () = watch => {}
    }
}

/// A consumer that reads only committed records gets the same from a partition with an open transaction: a wake, and no bytes.
#[tokio::test]
async fn a_fetch_that_keeps_finding_nothing_waits_for_its_turn() {
    use std::sync::atomic::{AtomicUsize, Ordering};
    let node = node(&[1]);
    node.manager.apply_image(&image(1, 70, 1, (5, 0), &[1]), None);
    let asked: Vec<_> = (0..70).map(|index| (index, 0)).collect();
    let reader = ottla_security::fetch_budgets::Reader::client(&Principal::anonymous(), "10.0.0.8");
    let mut another = reader.wait_for(100).unwrap();
    another.next_look(100);
    let turn = another.turn_to_look_again(100, tokio::time::Instant::now() + Duration::from_secs(600)).await;
    let looks = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&looks);
    let permits = crate::Permits::new(move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        Ok(())
    });
    let request =
        FetchRequest { wait_ms_max: 600_000, reader, permits: Some(permits), ..request((0, -1), &asked) };
    let looks_in_a_while = async || {
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        looks.swap(0, Ordering::Relaxed)
    };
    let watch = async {
        looks_in_a_while().await;
        for expected in [70, 0] {
            node.partition(0).locked(|state, wakes| state.waiting.wake_fetches(wakes));
            assert_eq!(looks_in_a_while().await, expected);
        }
        drop(turn);
        assert_eq!(looks_in_a_while().await, 70);
    };
    tokio::select! {
        biased;
        _ = node.sessions.fetch(&node.manager, request) => panic!("there are no records"),
        () = watch => {}
    }
}

#[tokio::test]
async fn a_follower_gets_small_batches_beside_one_that_exceeds_its_limits() {
    let node = node(&[1]);
    node.manager.apply_image(&image(1, 4, 1, (5, 0), &[1]), None);
    for index in 0..3 {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.add(Clock::wall_ms(), None, Some(&[0; 5_000]), &[]).unwrap();
        node.partition(index).as_leader().append(builder.finish().unwrap(), 1, Clock::wall_ms()).unwrap();
    }
    node.produce(3);
    let follower = FetchingReplica { broker_id: BrokerId(2), broker_epoch: BrokerEpoch(20) };
    for (replica, gets_small) in [(Some(follower), true), (None, false)] {
        let all = request((0, -1), &[(0, 0), (1, 0), (2, 0), (3, 0)]);
        let answer =
            node.sessions.fetch(&node.manager, FetchRequest { replica, bytes_max: 1_000, ..all }).await;
        assert_eq!(indexes(&answer), [(0, true), (1, false), (2, false), (3, gets_small)]);
    }
}

#[tokio::test]
async fn a_follower_that_is_behind_with_one_users_partitions_copies_anothers_at_once() {
    let node = node(&[1]);
    node.manager.apply_image(&image(1, 100, 1, (5, 0), &[1]), None);
    let replica = Some(FetchingReplica { broker_id: BrokerId(2), broker_epoch: BrokerEpoch(20) });
    let fetch =
        |request| node.sessions.fetch(&node.manager, FetchRequest { replica, bytes_max: 300, ..request });
    let all: Vec<_> = (0..100).map(|index| (index, 0)).collect();
    let id = fetch(request((0, 0), &all)).await.session_id;
    for index in 0..100 {
        let user = ottla_security::asker::Asker::named(if index == 99 { "bob" } else { "eve" });
        node.partition(index).last_writer.set(crate::Writer::of(&user));
        node.produce(index);
    }
    let answered = indexes(&fetch(request((id, 1), &[])).await);
    assert!(answered.len() < 10 && answered.contains(&(99, true)), "{answered:?}");

    let added_again = FetchRequest { forgotten: (0..100).map(key).collect(), ..request((id, 2), &all) };
    assert!(indexes(&fetch(added_again).await).contains(&(99, true)));
}

#[tokio::test]
async fn a_consumer_that_closes_its_session_does_not_wait() {
    let node = node(&[1]);
    let id = node.sessions.fetch(&node.manager, request((0, 0), &[(0, 0)])).await.session_id;
    let closing = FetchRequest { wait_ms_max: 600_000, bytes_min: 1, ..request((id, -1), &[]) };
    let answer = tokio::time::timeout(Duration::from_secs(60), node.sessions.fetch(&node.manager, closing));
    assert_eq!((answer.await.unwrap().session_id, node.sessions.counts().0), (0, 0));
}

#[tokio::test]
async fn a_consumer_that_is_behind_does_not_wait_for_bytes_that_cannot_fit() {
    let node = node(&[1]);
    for partition in [0, 0, 0, 1] {
        node.produce(partition);
    }
    let limit = batch().len() * 3 / 2;
    let answers_at_once = async |asked: &[(i32, i64)]| {
        let waiting = FetchRequest {
            wait_ms_max: 600_000,
            bytes_min: limit,
            bytes_max: limit,
            ..request((0, -1), asked)
        };
        futures_util::FutureExt::now_or_never(node.sessions.fetch(&node.manager, waiting)).is_some()
    };
    assert!(answers_at_once(&[(0, 0)]).await, "more of the same partition");
    assert!(answers_at_once(&[(0, 2), (1, 0)]).await, "more of another");
    assert!(!answers_at_once(&[(0, 2)]).await, "it has everything");
}
