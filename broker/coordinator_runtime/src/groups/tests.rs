//! One partition with its own log: what clients and the state machine learn about late and failed appends.

use std::time::Duration;

use ottla_coordinator::group::{
    CoordinatorRecord, DeleteGroup, OffsetCommit, OffsetToCommit, TopicResult, Transaction,
};
use ottla_ids::Offset;
use ottla_link::{Clock, Grant};
use ottla_metadata::image::{LeaderEpoch, LogIndex};
use ottla_partitions::{EndMarker, TransactionCheck};
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{ConfigRecord, MetadataRecord, ResourceType};
use ottla_test_images::{TOPIC, image};

use super::*;
use crate::test_replicas::{led, user};

/// A wait for something that happens at once, unless the machine is busy.
const PATIENCE: Duration = Duration::from_secs(20);
/// A user is overdrawn once more than this is written for it.
const USER_BYTES_MAX: usize = 1_000_000;

fn unlimited() -> Arc<ClientMemory> {
    ClientMemory::new("offsets", usize::MAX)
}

struct Node {
    replicas: Arc<ReplicaManager>,
    shard: Arc<Shard<GroupCoordinator>>,
    grant: Arc<Grant>,
    _dir: tempfile::TempDir,
}

impl Node {
    async fn start() -> Self {
        Self::with_offsets_memory(&unlimited()).await
    }

    async fn with_offsets_memory(memory: &Arc<ClientMemory>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (replicas, grant) = led(dir.path());
        let options = GroupOptions { commit_timeout_ms: 50, ..GroupOptions::default() };
        let partition = replicas.by_name(TOPIC, 0).unwrap();
        let shard = Shard::new(
            partition,
            LeaderEpoch(5),
            &options,
            &view(),
            &ClientMemory::new("members", usize::MAX),
            memory,
        );
        tokio::spawn(Arc::clone(&shard).run(CancellationToken::new()));
        let node = Self { replicas, shard, grant, _dir: dir };
        node.eventually(|machine| machine.fetch_offsets(&"g".into(), None, false).is_ok()).await;
        node
    }

    /// The same broker in the leadership of the image.
    fn lead_again(self, image: &Arc<MetadataImage>, leader_epoch: i32) -> Self {
        self.shard.resign();
        self.replicas.apply_image(image, None);
        let partition = self.replicas.by_name(TOPIC, 0).unwrap();
        let shard = Shard::new(
            partition,
            LeaderEpoch(leader_epoch),
            &GroupOptions::default(),
            &view(),
            &ClientMemory::new("members", usize::MAX),
            &unlimited(),
        );
        tokio::spawn(Arc::clone(&shard).run(CancellationToken::new()));
        Self { shard, ..self }
    }

    async fn eventually(&self, check: impl Fn(&GroupCoordinator) -> bool) {
        let holds = async {
            while !self.shard.query(|machine| Ok(check(machine))).unwrap_or(false) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(PATIENCE, holds).await.unwrap();
    }

    async fn commit(&self, offset: i64) -> ErrorCode {
        self.commit_in(offset, None).await
    }

    async fn commit_in(&self, offset: i64, transaction: Option<Transaction>) -> ErrorCode {
        self.commit_as(&Caller::default(), "g", offset, transaction).await
    }

    async fn commit_as(
        &self,
        caller: &Caller,
        group_id: &str,
        offset: i64,
        transaction: Option<Transaction>,
    ) -> ErrorCode {
        self.commit_partition(caller, group_id, (0, offset), transaction).await
    }

    async fn commit_partition(
        &self,
        caller: &Caller,
        group_id: &str,
        (partition, offset): (i32, i64),
        transaction: Option<Transaction>,
    ) -> ErrorCode {
        let one = OffsetToCommit {
            partition,
            offset,
            leader_epoch: -1,
            metadata: None,
            topic_id: uuid::Uuid::nil(),
            error: ErrorCode::None,
        };
        let command = OffsetCommit {
            group_id: group_id.into(),
            generation_id: -1,
            member_id: Text::default(),
            group_instance_id: None,
            retention_ms: None,
            takes_member_epoch: false,
            transaction,
            topics: vec![(TOPIC.into(), vec![one])],
        };
        let begun = Ok(self.shard.submit(caller, command.clone().into()).expect("refused at once"));
        let results =
            command.reply(tokio::time::timeout(PATIENCE, reply_of(begun)).await.expect("an answer"));
        let [TopicResult { partitions, .. }] = &results[..] else { panic!("{results:?}") };
        partitions[0].1
    }
}

fn view() -> ClusterView {
    let mut view = ClusterView::default();
    view.follow(&image(1, 1, 1, (5, 0), &[1, 2]), None);
    view
}

fn committed(machine: &GroupCoordinator) -> Option<i64> {
    let topics = machine.fetch_offsets(&"g".into(), None, false).ok()?;
    Some(topics.first()?.partitions.first()?.offset)
}

#[tokio::test]
async fn a_commit_that_is_late_counts_when_it_is_committed_after_all() {
    let node = Node::start().await;
    assert_eq!(node.commit(7).await, ErrorCode::CoordinatorNotAvailable);
    assert_eq!(node.commit(8).await, ErrorCode::CoordinatorNotAvailable);
    assert_eq!(node.shard.query(|machine| Ok(committed(machine))), Ok(None));
    node.replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
    node.eventually(|machine| committed(machine) == Some(8)).await;
    assert_eq!(node.commit(9).await, ErrorCode::None);
    assert_eq!(node.shard.query(|machine| Ok(committed(machine))), Ok(Some(9)));
}

#[tokio::test]
async fn offsets_of_a_topic_that_is_gone_are_forgotten_even_if_nobody_heard_of_it() {
    let node = Node::start().await;
    node.replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
    assert_eq!(node.commit(7).await, ErrorCode::None);
    let nothing = ClusterView::default();
    node.shard.set_view(&Arc::default(), true);
    node.eventually(|machine| committed(machine).is_none()).await;
    node.shard.resign();
    let partition = node.replicas.by_name(TOPIC, 0).unwrap();
    let options = GroupOptions::default();
    let next = Shard::new(
        partition,
        LeaderEpoch(5),
        &options,
        &nothing,
        &ClientMemory::new("members", usize::MAX),
        &unlimited(),
    );
    tokio::spawn(Arc::clone(&next).run(CancellationToken::new()));
    let node = Node { shard: next, ..node };
    node.eventually(|machine| machine.list(&ottla_coordinator::group::GroupFilter::default()).is_ok()).await;
    assert_eq!(node.shard.query(|machine| Ok(committed(machine))), Ok(None));
}

/// All other metadata would wait too, and with it the lease of all coordinators on the node.
#[tokio::test]
async fn new_metadata_does_not_wait_for_a_busy_shard_and_counts_before_its_next_answer() {
    let node = Node::start().await;
    node.replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
    assert_eq!(node.commit(7).await, ErrorCode::None);
    let (shard, (sender, told)) = (Arc::clone(&node.shard), std::sync::mpsc::channel());
    let while_locked = node.shard.query(|_| {
        std::thread::spawn(move || {
            shard.set_view(&Arc::default(), false);
            for name in ["earlier", TOPIC, "later"] {
                shard.topics_deleted(&Arc::from([Text::from(name)]));
            }
            sender.send(())
        });
        Ok(told.recv_timeout(PATIENCE))
    });
    assert_eq!(while_locked, Ok(Ok(())));
    let seen = node.shard.query(|machine| Ok((machine.topics().topics().count(), committed(machine))));
    assert_eq!(seen, Ok((0, None)));
}

/// Records above the high watermark may be lost when another broker leads next, so nobody may learn about them before they are
/// committed.
#[tokio::test]
async fn what_was_loaded_is_not_told_before_it_is_committed() {
    let node = Node::start().await;
    assert_eq!(node.commit(7).await, ErrorCode::CoordinatorNotAvailable);
    let node = node.lead_again(&image(1, 1, 1, (6, 1), &[1, 2]), 6);
    let log = node.replicas.by_name(TOPIC, 0).unwrap().view();
    assert_eq!((log.log_end_offset, log.high_watermark), (Offset(1), Offset(0)));
    for _ in 0..40 {
        tokio::time::sleep(Duration::from_millis(5)).await;
        let told = node.shard.query(|machine| Ok(committed(machine)));
        assert_eq!(told, Err(ErrorCode::CoordinatorLoadInProgress));
    }
    let refused =
        node.shard.submit(&Caller::default(), DeleteGroup { group_id: "g".into() }.into()).unwrap_err();
    assert_eq!(refused, ErrorCode::CoordinatorLoadInProgress);
    node.replicas.apply_image(&image(1, 1, 1, (6, 2), &[1]), None);
    node.eventually(|machine| committed(machine) == Some(7)).await;
}

/// The coordinator of the transaction may be gone while its marker is on its way, and the next one is told that the marker
/// is there.
#[tokio::test]
async fn a_marker_that_nobody_waits_for_any_more_counts_once_it_is_committed() {
    let node = Node::start().await;
    node.replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
    let partition = node.replicas.by_name(TOPIC, 0).unwrap();
    let Ok(TransactionCheck::Ask(guard)) = partition.transactions().check("t", 9, 0, None, Clock::wall_ms())
    else {
        panic!("an open transaction")
    };
    assert!(partition.transactions().confirm(9, 0, guard));
    let transaction = Some(Transaction { producer_id: 9, producer_epoch: 0 });
    assert_eq!(node.commit_in(7, transaction).await, ErrorCode::None);
    node.replicas.apply_image(&image(1, 1, 1, (5, 2), &[1, 2]), None);
    let marker = EndMarker {
        producer_id: 9,
        producer_epoch: 1,
        commit: true,
        coordinator_epoch: 0,
        raises_epoch: true,
        decided_ms: 1,
    };
    let appended = partition.transactions().append_marker(marker, Clock::wall_ms()).unwrap();
    node.shard.marker_appended(WrittenMarker { appended, producer_id: 9, commit: true });
    assert_eq!(node.commit(8).await, ErrorCode::CoordinatorNotAvailable);
    assert_eq!(node.shard.query(|machine| Ok(committed(machine))), Ok(None));
    node.replicas.apply_image(&image(1, 1, 1, (5, 3), &[1]), None);
    node.eventually(|machine| committed(machine) == Some(8)).await;
    let pending = |machine: &GroupCoordinator| machine.durable().group("g").unwrap().pending.len();
    assert_eq!(node.shard.query(|machine| Ok(pending(machine))), Ok(0));
    assert_eq!(
        partition.transactions().append_marker(marker, Clock::wall_ms()).unwrap_err().code,
        ErrorCode::InvalidProducerEpoch
    );
}

/// Another broker may lead by now and have offsets that this one does not know. A copy job that continues from an old offset copies
/// records twice.
#[tokio::test]
async fn a_coordinator_without_a_lease_tells_no_offsets() {
    let node = Node::start().await;
    node.replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
    assert_eq!(node.commit(7).await, ErrorCode::None);
    assert_eq!(node.shard.query(|machine| Ok(committed(machine))), Ok(Some(7)));
    node.grant.lose_lease();
    assert_eq!(node.shard.query(|machine| Ok(committed(machine))), Err(ErrorCode::NotCoordinator));
    // An answer that needs no record: the group has nothing to delete.
    let begun = node
        .shard
        .submit(&Caller::default(), DeleteGroup { group_id: "unknown".into() }.into())
        .expect("refused at once");
    assert_eq!(reply_of(Ok(begun)).await, Err(ErrorCode::NotCoordinator));
    node.grant.renew_lease(u64::MAX);
    assert_eq!(node.shard.query(|machine| Ok(committed(machine))), Ok(Some(7)));
}

/// A record that cannot be understood would leave what it replaced: an older offset.
#[tokio::test]
async fn a_log_with_a_record_that_cannot_be_understood_is_not_loaded() {
    let node = Node::start().await;
    node.replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
    assert_eq!(node.commit(7).await, ErrorCode::None);
    let partition = node.replicas.by_name(TOPIC, 0).unwrap();
    let log = partition.reader().read_own(Offset::ZERO, 1 << 20, true).unwrap().unwrap().to_bytes().unwrap();
    let first = ottla_wire::records::Batches::new(log).next().unwrap().unwrap();
    let key = first.records().unwrap().next().unwrap().unwrap().key.unwrap();
    let newer = CoordinatorRecord { key, value: Some(bytes::Bytes::from_static(&[0x7f, 0xff, 1])) };
    let batch = crate::log::encode(&[newer], None).unwrap();
    partition.as_leader().append_as_coordinator(batch, -1, LeaderEpoch(5)).unwrap();
    let node = node.lead_again(&image(1, 1, 1, (6, 2), &[1]), 6);
    for _ in 0..40 {
        tokio::time::sleep(Duration::from_millis(5)).await;
        let told = node.shard.query(|machine| Ok(committed(machine)));
        assert_eq!(told, Err(ErrorCode::CoordinatorLoadInProgress));
    }
}

/// Controllers may be out of reach for a while and nobody else be elected: what is in the log is committed after all.
#[tokio::test]
async fn an_append_outlives_a_lease_that_is_over_for_a_while() {
    let node = Node::start().await;
    assert_eq!(node.commit(7).await, ErrorCode::CoordinatorNotAvailable);
    node.grant.lose_lease();
    tokio::time::sleep(Duration::from_millis(800)).await;
    assert_eq!(node.commit(8).await, ErrorCode::NotCoordinator);
    node.grant.renew_lease(u64::MAX);
    node.replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
    node.eventually(|machine| committed(machine) == Some(7)).await;
}

/// A record that every in-sync replica has is committed, also where these are too few for another one.
#[tokio::test]
async fn too_small_an_isr_does_not_keep_a_group_from_being_read() {
    let node = Node::start().await;
    node.replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
    assert_eq!(node.commit(7).await, ErrorCode::None);
    let min_isr = Record::Config(ConfigRecord {
        resource_type: ResourceType::Topic.into(),
        resource_name: TOPIC.to_owned(),
        name: "min.insync.replicas".to_owned(),
        value: Some("2".to_owned()),
    });
    let (demanding, _) = image(1, 1, 1, (6, 2), &[1])
        .apply(LogIndex(90), &[MetadataRecord { record: Some(min_isr) }])
        .unwrap();
    let node = node.lead_again(&Arc::new(demanding), 6);
    node.eventually(|machine| committed(machine) == Some(7)).await;
}

#[tokio::test]
async fn a_user_who_has_used_up_its_memory_for_offsets_keeps_nobody_else_out() {
    let memory = ClientMemory::new("offsets", 200_000);
    let node = Node::with_offsets_memory(&memory).await;
    node.replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
    let (eve, mut groups) = (user("eve", USER_BYTES_MAX).0, 0);
    while node.commit_as(&eve, &format!("e{groups}"), 1, None).await == ErrorCode::None {
        groups += 1;
    }
    assert!((20..25).contains(&groups), "{groups}");
    assert_eq!(node.commit_as(&eve, "e0", 2, None).await, ErrorCode::None);
    assert_eq!(node.commit_as(&user("bob", USER_BYTES_MAX).0, "b", 1, None).await, ErrorCode::None);
    let needed = node.shard.query(|machine| Ok(machine.durable().memory_bytes()));
    assert_eq!(needed, Ok(memory.needed_and_max().0));
    node.shard.resign();
    assert_eq!(memory.needed_and_max().0, 0);
}

#[tokio::test]
async fn offsets_for_tiered_storage_are_encoded_in_parts_that_can_end_inside_a_group() {
    use ottla_proto::tier::{CommittedOffset, Group, GroupOffsets};
    use prost::Message;

    let node = Node::start().await;
    node.replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
    let (long, mut groups) = ("b".repeat(300), Vec::new());
    for (name, offset) in [("c", 1 << 40), (&*long, 7), ("a", 0)] {
        assert_eq!(node.commit_as(&Caller::default(), name, offset, None).await, ErrorCode::None);
        let offsets = vec![CommittedOffset { topic: TOPIC.to_owned(), offset, ..Default::default() }];
        groups.insert(0, Group { name: name.to_owned(), offsets });
    }
    let parts = |part_bytes| backup::parts(Arc::clone(&node.shard), part_bytes);
    let encoded = |groups: &[Group]| Some(GroupOffsets { groups: groups.to_vec() }.encode_to_vec());
    assert_eq!(parts(1_000).collect::<Vec<_>>(), [encoded(&groups)]);

    assert_eq!(node.commit_partition(&Caller::default(), "a", (1, 5), None).await, ErrorCode::None);
    let second = CommittedOffset { topic: TOPIC.to_owned(), partition: 1, offset: 5, ..Default::default() };
    groups.insert(1, Group { name: "a".to_owned(), offsets: vec![second] });
    assert_eq!(parts(1).collect::<Vec<_>>(), groups.chunks(1).map(encoded).collect::<Vec<_>>());

    let mut interrupted = parts(1);
    interrupted.next();
    node.shard.resign();
    assert_eq!(interrupted.collect::<Vec<_>>(), [None], "the parts so far are not the whole note");
}

#[tokio::test]
async fn offsets_count_before_they_are_committed() {
    let memory = ClientMemory::new("offsets", usize::MAX);
    let node = Node::with_offsets_memory(&memory).await;
    assert_eq!(node.commit(7).await, ErrorCode::CoordinatorNotAvailable);
    let after_one = memory.needed_and_max().0;
    assert_eq!(node.commit(8).await, ErrorCode::CoordinatorNotAvailable);
    assert!(memory.needed_and_max().0 > after_one);
}

#[tokio::test]
async fn what_is_written_counts_for_the_client_until_it_is_refused() {
    let node = Node::start().await;
    node.replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
    let (eve, group_id) = (user("eve", USER_BYTES_MAX).0, "g".repeat(8_000));
    eve.count(995_000);
    assert_eq!(node.commit_as(&eve, &group_id, 1, None).await, ErrorCode::None);
    let refused = node.shard.submit(&eve, DeleteGroup { group_id: "g".into() }.into()).unwrap_err();
    assert_eq!(refused, ErrorCode::CoordinatorLoadInProgress);
}
