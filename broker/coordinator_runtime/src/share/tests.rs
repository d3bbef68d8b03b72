//! One partition of `__share_group_state` with its own log: what clients learn while records are not committed.

use std::time::Duration;

use ottla_coordinator::share_partition::session::{SessionFetch, SessionKey};
use ottla_coordinator::share_partition::{AcquireMode, SharePartition, Wanted};
use ottla_coordinator::share_state::StateBatch;
use ottla_ids::Offset;
use ottla_link::{Clock, Grant};
use ottla_metadata::image::LeaderEpoch;
use ottla_partitions::Partition;
use ottla_security::Principal;
use ottla_security::fetch_budgets::Reader;
use ottla_security::turns::Asker;
use ottla_test_images::{TOPIC, image};
use ottla_wire::records::{BatchBuilder, BatchOptions};

use super::states::StateCoordinator;
use super::*;
use crate::client_memory::ClientMemory;
use crate::shard::Shard;
use crate::test_replicas::led;

/// A wait for something that happens at once, unless the machine is busy.
const PATIENCE: Duration = Duration::from_secs(20);

struct Node {
    replicas: Arc<ReplicaManager>,
    shard: Arc<Shard<StateCoordinator>>,
    grant: Arc<Grant>,
    _dir: tempfile::TempDir,
}

fn key() -> ShareKey {
    ShareKey { group_id: "g".into(), topic_id: uuid::Uuid::from_u128(7), partition: 0 }
}

fn initialize(start_offset: i64) -> Command {
    Command::Initialize { state_epoch: 1, start_offset }
}

impl Node {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (replicas, grant) = led(dir.path());
        let shard = Self::shard(&replicas, 5);
        Self { replicas, shard, grant, _dir: dir }
    }

    fn shard(replicas: &Arc<ReplicaManager>, leader_epoch: i32) -> Arc<Shard<StateCoordinator>> {
        Self::shard_with(replicas, leader_epoch, &ClientMemory::new("states", usize::MAX))
    }

    fn shard_with(
        replicas: &Arc<ReplicaManager>,
        leader_epoch: i32,
        memory: &Arc<ClientMemory>,
    ) -> Arc<Shard<StateCoordinator>> {
        let options = ShareOptions { write_timeout_ms: 50, prune_interval_ms: 10, ..ShareOptions::default() };
        let shard = Shard::new(
            replicas,
            replicas.by_name(TOPIC, 0).unwrap(),
            LeaderEpoch(leader_epoch),
            &options,
            memory,
        );
        tokio::spawn(Arc::clone(&shard).run(CancellationToken::new()));
        shard
    }

    fn partition(&self) -> Arc<Partition> {
        self.replicas.by_name(TOPIC, 0).unwrap()
    }

    async fn told(&self) -> Result<i64, ErrorCode> {
        self.shard.summary(&key()).await.map(|told| told.start_offset).map_err(|refused| refused.error)
    }

    async fn submit(&self, command: &Command) -> Result<(), ErrorCode> {
        self.shard.submit(&key(), true, command, None).await.map(drop).map_err(|refused| refused.error)
    }

    /// Until it answers anything else.
    async fn loaded(&self) {
        let loads = async {
            while self.told().await == Err(ErrorCode::CoordinatorLoadInProgress) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(PATIENCE, loads).await.unwrap();
    }
}

#[tokio::test]
async fn nobody_is_told_what_is_not_committed() {
    let node = Node::start();
    node.loaded().await;
    assert_eq!(node.submit(&initialize(42)).await, Err(ErrorCode::CoordinatorNotAvailable));
    assert_eq!(node.told().await, Err(ErrorCode::CoordinatorNotAvailable));
    assert_eq!(
        node.submit(&Command::Read { leader_epoch: -1 }).await,
        Err(ErrorCode::CoordinatorNotAvailable)
    );
    node.shard.resign();
    node.replicas.apply_image(&image(1, 1, 1, (6, 1), &[1, 2]), None);
    let node = Node { shard: Node::shard(&node.replicas, 6), ..node };
    for _ in 0..40 {
        tokio::time::sleep(Duration::from_millis(5)).await;
        assert_eq!(node.told().await, Err(ErrorCode::CoordinatorLoadInProgress));
    }
    node.replicas.apply_image(&image(1, 1, 1, (6, 2), &[1]), None);
    node.loaded().await;
    assert_eq!(node.told().await, Ok(42));
}

#[tokio::test]
async fn a_share_coordinator_without_a_lease_tells_nothing() {
    let node = Node::start();
    node.loaded().await;
    let read = Command::Read { leader_epoch: -1 };
    assert!(node.told().await.is_ok());
    node.grant.lose_lease();
    assert_eq!(node.told().await, Err(ErrorCode::NotCoordinator));
    assert_eq!(node.submit(&read).await, Err(ErrorCode::NotCoordinator));
}

/// A follower that comes to lead without the new snapshot needs the old one, and what followed it.
#[tokio::test]
async fn what_a_snapshot_replaces_goes_only_when_the_snapshot_is_committed() {
    let node = Node::start();
    node.loaded().await;
    node.replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
    assert_eq!(node.submit(&initialize(1)).await, Ok(()));
    let write = Command::Write {
        state_epoch: 1,
        leader_epoch: 1,
        start_offset: 3,
        delivery_complete_count: 0,
        batches: vec![StateBatch { first_offset: 3, last_offset: 4, delivery_state: 0, delivery_count: 1 }],
    };
    assert_eq!(node.submit(&write).await, Ok(()));
    node.replicas.apply_image(&image(1, 1, 1, (5, 2), &[1, 2]), None);
    assert_eq!(node.submit(&initialize(9)).await, Err(ErrorCode::CoordinatorNotAvailable));
    tokio::time::sleep(Duration::from_millis(200)).await;
    let view = node.partition().view();
    assert_eq!(
        (view.log_start_offset, view.high_watermark, view.log_end_offset),
        (Offset(0), Offset(2), Offset(3))
    );
    node.replicas.apply_image(&image(1, 1, 1, (5, 3), &[1]), None);
    let shortened = async {
        while node.partition().view().log_start_offset != Offset(2) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, shortened).await.unwrap();
    assert_eq!(node.told().await, Ok(9));
}

/// It has no controller, so it cannot make its state topic.
pub(super) fn service(replicas: Arc<ReplicaManager>) -> Arc<ShareService> {
    ShareService::new(
        ShareOptions::default(),
        ShareFoundation {
            replicas,
            controller: ControllerClient::new(vec!["127.0.0.1:1".to_owned()]),
            state_topic: proto::NewTopic::default(),
            properties: Arc::default(),
            memory: CoordinatorsMemory::new(usize::MAX),
            tasks: TaskTracker::new(),
            stopping: CancellationToken::new(),
        },
    )
}

/// With a state topic that cannot be made, every share-partition is loaded for long.
#[tokio::test]
async fn a_fetch_ends_with_its_session_and_leaves_no_share_partitions_behind() {
    let dir = tempfile::tempdir().unwrap();
    let (replicas, _grant) = led(dir.path());
    let topic_id = uuid::Uuid::from(replicas.image().topic_by_name(TOPIC).unwrap().id);
    let service = service(replicas);
    let fetch = |wait| ShareFetch {
        reader: Default::default(),
        caller: Default::default(),
        group_id: "g".into(),
        member_id: "m".into(),
        wait,
        bytes_min: 1,
        bytes_max: 1_000,
        wanted: Wanted { records_max: 1, batch_size: 1, mode: AcquireMode::BatchOptimized },
        partitions: vec![(topic_id, 0)],
    };
    let key = SessionKey { group_id: "g".into(), member_id: "m".into() };
    let begin = SessionFetch {
        epoch: 0,
        partitions: &[(topic_id, 0)],
        forgotten: &[],
        acknowledges: false,
        connection: 1,
        owner: "a",
        user: "a",
    };
    service.sessions.fetch(&key, begin).unwrap();
    let waiting = tokio::spawn({
        let (service, fetch) = (Arc::clone(&service), fetch(PATIENCE * 100));
        async move { service.fetch(&fetch).await.unwrap().len() }
    });
    while service.counts().partitions == 0 {
        tokio::task::yield_now().await;
    }
    assert!(service.fetch(&fetch(Duration::ZERO)).await.unwrap().is_empty());
    assert_eq!(service.counts().partitions, 1, "the session goes on");
    service.sessions.end(&key);
    assert_eq!(tokio::time::timeout(PATIENCE, waiting).await.unwrap().unwrap(), 0);
    assert_eq!(service.counts().partitions, 0);
    service.fetch(&fetch(Duration::ZERO)).await;
    assert_eq!(service.counts().partitions, 0, "without a session there is nothing to load");
}

/// Begins a session, and returns a fetch for it.
fn fetch_in_session(service: &ShareService, partitions: i32, bytes_min: usize, wait: Duration) -> ShareFetch {
    let topic_id = uuid::Uuid::from(service.replicas.image().topic_by_name(TOPIC).unwrap().id);
    let partitions: Vec<_> = (0..partitions).map(|index| (topic_id, index)).collect();
    let begin = SessionFetch {
        epoch: 0,
        partitions: &partitions,
        forgotten: &[],
        acknowledges: false,
        connection: 1,
        owner: "a",
        user: "a",
    };
    service.sessions.fetch(&SessionKey { group_id: "g".into(), member_id: "m".into() }, begin).unwrap();
    ShareFetch {
        reader: Reader::client(&Principal::user("with many share fetches"), "10.0.0.1"),
        caller: Default::default(),
        group_id: "g".into(),
        member_id: "m".into(),
        wait,
        bytes_min,
        bytes_max: 1_000,
        wanted: Wanted { records_max: 1, batch_size: 1, mode: AcquireMode::BatchOptimized },
        partitions,
    }
}

/// A look loads the share-partitions that are missing, which shows that it has happened.
#[tokio::test]
async fn a_fetch_that_keeps_finding_too_little_waits_for_its_turn() {
    for bytes_min in [1, usize::MAX] {
        let dir = tempfile::tempdir().unwrap();
        let (replicas, _grant) = led(dir.path());
        replicas.apply_image(&image(1, 70, 1, (5, 1), &[1]), None);
        let service = service(replicas);
        let fetch = fetch_in_session(&service, 70, bytes_min, PATIENCE * 100);
        let mut another = fetch.reader.wait_for(100).unwrap();
        another.next_look(100);
        let turn = another.turn_to_look_again(100, tokio::time::Instant::now() + PATIENCE).await.unwrap();
        let watch = async {
            let moment = || tokio::time::sleep(Duration::from_millis(50));
            let live = service.partitions.all().remove(0);
            live.wake();
            moment().await;
            service.partitions.give_up(&live, ErrorCode::FencedStateEpoch);
            moment().await;
            assert_eq!(service.counts().partitions, 69, "waiting for {bytes_min} bytes");
            drop(turn);
            while service.counts().partitions < 70 {
                moment().await;
            }
        };
        tokio::select! {
            biased;
            _ = service.fetch(&fetch) => panic!("there are no records"),
            ended = tokio::time::timeout(PATIENCE, watch) => ended.unwrap(),
        }
    }
}

#[tokio::test]
async fn a_fetch_that_has_waited_for_more_bytes_in_vain_gets_what_there_is() {
    let dir = tempfile::tempdir().unwrap();
    let (replicas, _grant) = led(dir.path());
    replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
    // The follower holds up the high watermark until it has lagged for a millisecond.
    tokio::time::sleep(Duration::from_millis(5)).await;
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.add(Clock::wall_ms(), None, Some(b"value"), &[]).unwrap();
    let replica = replicas.by_name(TOPIC, 0).unwrap();
    replica.as_leader().append(batch.finish().unwrap(), 1, Clock::wall_ms()).unwrap();
    assert_eq!(replica.high_watermark(), Offset(1));
    let service = service(replicas);
    let fetch = fetch_in_session(&service, 1, 1_000, Duration::from_millis(200));
    service.fetch(&ShareFetch { wait: Duration::ZERO, ..fetch.clone() }).await;
    service.partitions.all()[0].lock().machine = SharePartition::restore(ShareLimits::default(), 0, &[]).ok();
    let found = service.fetch(&fetch).await.unwrap();
    assert_eq!(found.iter().map(|answer| answer.acquired.len()).collect::<Vec<_>>(), [1]);
}

#[tokio::test]
async fn a_client_with_many_groups_leaves_memory_for_the_states_of_others() {
    const BYTES_MAX: usize = 200_000;
    let dir = tempfile::tempdir().unwrap();
    let (replicas, grant) = led(dir.path());
    replicas.apply_image(&image(1, 1, 1, (5, 1), &[1]), None);
    let memory = ClientMemory::new("states", BYTES_MAX);
    let mut node = Node { shard: Node::shard_with(&replicas, 5, &memory), replicas, grant, _dir: dir };
    let mut groups = 0..;
    let mut start = async |node: &Node, owner: &str| {
        let key = ShareKey { group_id: format!("g{}", groups.next().unwrap()).into(), ..key() };
        let outcome = node.shard.submit(&key, true, &initialize(0), Some(&Asker::named(owner))).await;
        outcome.map(drop).map_err(|refused| refused.error)
    };
    node.loaded().await;
    while start(&node, "eve").await.is_ok() {}
    assert_eq!(start(&node, "eve").await, Err(ErrorCode::PolicyViolation));
    let (of_eve, _) = memory.needed_and_max();
    assert!((BYTES_MAX / 3..=BYTES_MAX / 2).contains(&of_eve), "{of_eve}");
    // The next leader does not know whose these are.
    node.shard.resign();
    assert_eq!(memory.needed_and_max().0, 0);
    node.replicas.apply_image(&image(1, 1, 1, (6, 2), &[1]), None);
    node.shard = Node::shard_with(&node.replicas, 6, &memory);
    node.loaded().await;
    assert_eq!(memory.needed_and_max().0, of_eve);
    while start(&node, "eve").await.is_ok() {}
    assert_eq!(start(&node, "bob").await, Ok(()));
}

#[tokio::test]
async fn a_client_initializes_only_a_few_share_partitions_at_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let (replicas, _grant) = led(dir.path());
    let service = service(replicas);
    for partition in 0..500 {
        let service = Arc::clone(&service);
        tokio::spawn(async move {
            let key = ShareKey { partition, ..key() };
            service.persist_for(&crate::caller::Caller::default(), &key, &initialize(0)).await
        });
    }
    let has_turn = async |client: Asker| {
        tokio::time::timeout(Duration::from_millis(10), service.persister.turn(&client)).await.is_ok()
    };
    let all_taken = async {
        while has_turn(Asker::default()).await {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, all_taken).await.unwrap();
    assert!(has_turn(Asker::named("bob")).await);
}
