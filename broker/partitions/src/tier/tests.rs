//! Two brokers with real logs and a real folder as their store. The tests carry the messages between them, one step at a time.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};
use ottla_link::{Clock, Grant};
use ottla_metadata::image::{LogIndex, MetadataImage};
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{ConfigRecord, MetadataRecord, ResourceType};
use ottla_replica::Input;
use ottla_replica::follower::EpochEnd;
use ottla_test_images::{TOPIC, image};
use ottla_tier::{Extent, TopicFolder, seal};
use ottla_tier_store::{Note, Sweep, TierOptions, TierStore};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::records::{BatchBuilder, BatchOptions, Batches};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::follower::adopt;
use super::leader::{Done, Turn, carry_out, take_turn};
use super::{check, cuts, notes, sweeps};
use crate::partition::read::FetchPartition;
use crate::{FetchingReplica, Isolation, OffsetQuery, Partition, ReplicaManager, ReplicaOptions, Waiter};

struct Broker {
    manager: Arc<ReplicaManager>,
    store: Arc<TierStore>,
}

struct Pair {
    /// By id, minus one.
    brokers: Vec<Broker>,
    leader: usize,
    epoch: i32,
    cuts: i64,
    directory: tempfile::TempDir,
}

fn fetch(offset: i64) -> FetchPartition {
    FetchPartition {
        offset: Offset(offset),
        bytes_max: 1 << 20,
        current_leader_epoch: LeaderEpoch::UNKNOWN,
        last_fetched_epoch: LeaderEpoch::UNKNOWN,
        log_start_offset: Offset::UNKNOWN,
        isolation: Isolation::ReadUncommitted,
        replica: None,
        is_eligible: false,
        allow_follower: true,
        preferred_read_replica: BrokerId::NONE,
        at_least_one_batch: true,
    }
}

fn id(at: usize) -> i32 {
    i32::try_from(at).unwrap() + 1
}

impl Pair {
    /// Broker 1 leads. The leader is always alone in the ISR, so the follower is as far behind as a test leaves it.
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut pair = Self { brokers: Vec::new(), leader: 0, epoch: 0, cuts: 0, directory };
        pair.brokers = vec![pair.open(0, "store"), pair.open(1, "store")];
        pair.elect(0);
        pair
    }

    fn open(&self, at: usize, store: &str) -> Broker {
        let (log_dir, store) =
            (self.directory.path().join(at.to_string()), self.directory.path().join(store));
        for directory in [&log_dir, &store] {
            std::fs::create_dir_all(directory).unwrap();
        }
        let properties = BTreeMap::from([
            ("remote.log.storage.system.enable".to_owned(), "true".to_owned()),
            ("ottla.tier.url".to_owned(), format!("file://{}", store.display())),
        ]);
        let store = TierStore::open(TierOptions::of(&properties, &log_dir).unwrap().unwrap()).unwrap();
        let options = ReplicaOptions {
            tier: Some(Arc::clone(&store)),
            ..ReplicaOptions::new(BrokerId(id(at)), vec![log_dir])
        };
        let grant = Arc::new(Grant::new());
        grant.renew_lease(u64::MAX);
        Broker { manager: ReplicaManager::open(options, Arc::new(properties), grant).unwrap(), store }
    }

    fn image(&self) -> Arc<MetadataImage> {
        let setting = |(name, value): (&str, &str)| {
            let (name, value) = (name.to_owned(), Some(value.to_owned()));
            let resource_type = ResourceType::Topic.into();
            let config = ConfigRecord { resource_type, resource_name: TOPIC.to_owned(), name, value };
            MetadataRecord { record: Some(Record::Config(config)) }
        };
        // About three records in a segment.
        let settings =
            [("remote.storage.enable", "true"), ("local.retention.bytes", "1"), ("segment.bytes", "250")];
        let image = image(1, 1, id(self.leader), (self.epoch, self.epoch), &[id(self.leader)]);
        Arc::new(image.apply(LogIndex(100), &settings.map(setting)).unwrap().0)
    }

    fn elect(&mut self, at: usize) {
        (self.leader, self.epoch) = (at, self.epoch + 1);
        for broker in &self.brokers {
            broker.manager.apply_image(&self.image(), None);
        }
        self.replica(at).report(Input::PredecessorSettled {
            broker: BrokerId(id(1 - at)),
            leader_epoch: LeaderEpoch(self.epoch),
        });
    }

    /// Stops a broker, changes its replica's directory, and starts it again.
    fn restart(&mut self, at: usize, store: &str, change: impl FnOnce(PathBuf)) {
        self.brokers.remove(at).manager.close();
        let log_dir = self.directory.path().join(at.to_string());
        // The old partitions may still hold the lock.
        std::fs::remove_file(log_dir.join(".lock")).unwrap();
        change(log_dir.join(format!("{TOPIC}-0")));
        self.brokers.insert(at, self.open(at, store));
        self.elect(self.leader);
    }

    fn replica(&self, at: usize) -> Arc<Partition> {
        self.brokers[at].manager.by_name(TOPIC, 0).unwrap()
    }

    fn local_start(&self, at: usize) -> i64 {
        self.replica(at).tier_view().unwrap().local_start_offset.0
    }

    /// Each value names its leader epoch.
    fn produce(&self, count: usize) -> Vec<Bytes> {
        let value = Bytes::from(format!("epoch {:04}", self.epoch));
        for _ in 0..count {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            builder.add(Clock::wall_ms(), None, Some(&value), &[]).unwrap();
            self.replica(self.leader)
                .as_leader()
                .append(builder.finish().unwrap(), 1, Clock::wall_ms())
                .unwrap();
        }
        vec![value; count]
    }

    /// One fetch of the follower. False: it has everything.
    fn replicate_once(&self) -> bool {
        let (leader, follower) = (self.replica(self.leader), self.replica(1 - self.leader));
        let position = follower.as_follower(LeaderEpoch(self.epoch)).fetch_position().unwrap();
        let answer = leader.reader().fetch(&FetchPartition {
            replica: Some(FetchingReplica {
                broker_id: BrokerId(id(1 - self.leader)),
                broker_epoch: BrokerEpoch::UNKNOWN,
            }),
            last_fetched_epoch: position.last_fetched_epoch,
            log_start_offset: position.log_start_offset,
            ..fetch(position.offset.0)
        });
        let next = match (answer.error, answer.diverging) {
            (ErrorCode::None, Some((epoch, end_offset))) => follower
                .as_follower(LeaderEpoch(self.epoch))
                .truncate_to_leader(EpochEnd { epoch, end_offset }),
            (ErrorCode::None, None) => {
                let records = answer.slice.map(|slice| slice.to_bytes().unwrap()).unwrap_or_default();
                follower.as_follower(LeaderEpoch(self.epoch)).append(
                    &records,
                    answer.high_watermark,
                    answer.log_start_offset,
                )
            }
            (ErrorCode::OffsetOutOfRange, _) => {
                follower.as_follower(LeaderEpoch(self.epoch)).start_over(answer.log_start_offset)
            }
            (ErrorCode::OffsetMovedToTieredStorage, _) => {
                let (_, question) = follower.as_tier_follower().question(true).unwrap();
                let Some(answer) = leader.as_tier_leader().answer(&question, usize::MAX) else {
                    return false;
                };
                follower.as_tier_follower().start_behind_store(&question, answer)
            }
            other => panic!("{other:?}"),
        };
        next.unwrap() != position
    }

    fn replicate(&self) {
        assert!((0..1_000).any(|_| !self.replicate_once()), "the follower goes round in circles");
    }

    async fn exchange(&self) {
        let follower = self.replica(1 - self.leader);
        let Some((_, question)) = follower.as_tier_follower().question(false) else { return };
        let answer =
            self.replica(self.leader).as_tier_leader().answer(&question, usize::MAX).unwrap_or_default();
        adopt(&self.brokers[1 - self.leader].store, vec![(follower, question)], vec![answer]).await;
    }

    async fn lead(&self) -> Turn {
        let Broker { manager, store } = &self.brokers[self.leader];
        loop {
            match take_turn(manager, store, self.replica(self.leader).id()).await {
                Turn::GoesOn => {}
                last => return last,
            }
        }
    }

    fn retain(&self) {
        for at in 0..2 {
            self.replica(at).maintenance().enforce_retention(Clock::wall_ms());
        }
    }

    /// Everything that brokers do by themselves.
    async fn settle(&self) {
        for _ in 0..2 {
            self.lead().await;
            self.replicate();
            self.exchange().await;
        }
        self.retain();
    }

    /// The values from the log start on.
    async fn read(&self, at: usize) -> Result<Vec<Bytes>, ErrorCode> {
        let (replica, mut values) = (self.replica(at), Vec::new());
        let mut offset = replica.view().log_start_offset;
        while offset < replica.high_watermark() {
            let result = replica.reader().fetch(&fetch(offset.0));
            if result.error != ErrorCode::None {
                return Err(result.error);
            }
            let Some(slice) = result.slice else {
                tokio::time::timeout(Duration::from_secs(60), self.brokers[at].store.cache().arrivals())
                    .await
                    .unwrap();
                continue;
            };
            for record in
                Batches::new(slice.to_bytes().unwrap()).flat_map(|batch| batch.unwrap().records().unwrap())
            {
                let record = record.unwrap();
                assert_eq!(record.offset, offset.0);
                values.extend(record.value);
                offset = offset.next();
            }
        }
        Ok(values)
    }

    /// Uploads the newest records, as if an interval had passed. Returns whether the store has all of them now.
    async fn cut(&mut self) -> bool {
        self.cuts += 1;
        let Broker { manager, store } = &self.brokers[self.leader];
        cuts::round(manager, store, Clock::steady_wall_ms() + self.cuts * 86_400_000).await;
        self.lead().await;
        let note = notes::replica_notes(manager).replicas.pop();
        note.is_some_and(|note| note.stored_end_offset == self.replica(self.leader).high_watermark().0)
    }

    /// Like the sweep, it may fail.
    async fn write_note(&self, at: usize) {
        let Broker { manager, store } = &self.brokers[at];
        _ = store.notes().put(Note::Replicas(id(at)), seal(&notes::replica_notes(manager), 0).unwrap()).await;
    }

    async fn sweep(&self, at: usize) {
        let store = &self.brokers[at].store;
        if let Ok(notes) = sweeps::own_notes(store).await {
            _ = sweeps::sweep(&self.image(), store, &notes, self.folder(), Sweep::Thorough).await;
        }
    }

    fn folder(&self) -> TopicFolder {
        TopicFolder { topic_id: self.replica(0).topic_id(), generation: 0 }
    }

    /// What a recovery would find.
    async fn extent(&self) -> Extent {
        let (store, folder) = (&self.brokers[0].store, self.folder().partition(0));
        let slices = store.slices(self.folder(), Instant::now()).await.unwrap();
        let slices: Vec<_> = slices.values().flatten().map(|part| part.object).collect();
        let own: Vec<_> =
            store.list(&folder, i64::MAX).await.unwrap().iter().map(|(name, _)| *name).collect();
        Extent::of(&own, &slices, &store.notes().replica_notes(1).await.unwrap().of(&folder), None)
    }

    /// The values that a recovered cluster would serve, by their offsets.
    async fn recovered_values(&self) -> BTreeMap<i64, Bytes> {
        let (store, folder) = (&self.brokers[0].store, self.folder().partition(0));
        let extent = self.extent().await;
        let mut parts = store.describe(&folder, store.list(&folder, i64::MAX).await.unwrap()).await.unwrap();
        parts.extend(store.slices(self.folder(), Instant::now()).await.unwrap().values().flatten());
        let valid = ottla_proto::tier::Recovered { valid_ends: extent.valid_ends, ..Default::default() };
        let mut index = ottla_tier::TierIndex::new(0, extent.start_offset);
        index.fill(super::leader::with_valid_offsets(parts, Some(&valid)), extent.end_offset);
        let mut values = BTreeMap::new();
        for part in index.parts() {
            let (name, position) = match part.shared {
                Some(place) => (format!("{}/shared/{}", self.folder(), place.name), place.position),
                None => (format!("{folder}/{}", part.object), 0),
            };
            let object = Bytes::from(std::fs::read(self.directory.path().join("store").join(name)).unwrap());
            let [first, end] =
                [position, position + part.record_bytes].map(|at| usize::try_from(at).unwrap());
            let records =
                Batches::new(object.slice(first..end)).flat_map(|batch| batch.unwrap().records().unwrap());
            let offsets = part.first_offset.max(extent.start_offset)..part.end_offset;
            let records = records.map(Result::unwrap).filter(|record| offsets.contains(&record.offset));
            values.extend(records.map(|record| (record.offset, record.value.unwrap())));
        }
        values
    }

    async fn shared_objects(&self) -> usize {
        self.brokers[0].store.list_shared(&self.folder()).await.unwrap().len()
    }

    fn objects(&self) -> usize {
        let folder = format!("store/{}/0/00000", self.replica(0).topic_id().simple());
        std::fs::read_dir(self.directory.path().join(folder)).map_or(0, Iterator::count)
    }
}

#[tokio::test]
async fn a_replica_keeps_its_records_until_its_own_index_lists_them() {
    let mut pair = Pair::new();
    let written = pair.produce(10);
    pair.replicate();
    pair.retain();
    assert_eq!((pair.local_start(0), pair.local_start(1)), (0, 0));
    pair.lead().await;
    pair.retain();
    assert_eq!((pair.local_start(0), pair.local_start(1)), (9, 0));
    pair.restart(1, "another store", drop);
    pair.settle().await;
    assert_eq!(pair.local_start(1), 0, "it does not see the leader's objects");
    pair.restart(1, "store", drop);
    pair.settle().await;
    assert_eq!(pair.local_start(1), 9);
    pair.elect(1);
    assert_eq!(pair.read(1).await, Ok(written));
}

#[tokio::test]
async fn a_fetch_that_the_download_quota_holds_back_looks_again_soon() {
    let pair = Pair::new();
    pair.produce(10);
    pair.lead().await;
    pair.retain();
    let Broker { manager, store } = &pair.brokers[0];
    let asked = std::sync::atomic::AtomicUsize::new(0);
    // A fetch looks twice before it waits.
    let quota =
        crate::DownloadQuota::new(move |_| asked.fetch_add(1, std::sync::atomic::Ordering::Relaxed) >= 3);
    let request = crate::FetchRequest {
        wait_ms_max: 600_000,
        download_quota: Some(quota),
        ..crate::tests::requests::request((0, -1), &[(0, 0)])
    };
    let sessions = crate::FetchSessions::new(10);
    tokio::select! {
        _ = sessions.fetch(manager, request) => panic!("nothing has been downloaded yet"),
        arrived = tokio::time::timeout(Duration::from_secs(30), store.cache().arrivals()) => assert!(arrived.is_ok()),
    }
}

#[tokio::test]
async fn objects_stay_until_every_replica_has_moved_its_log_start() {
    let pair = Pair::new();
    pair.produce(10);
    pair.settle().await;
    pair.replica(0).as_leader().delete_records(Offset(7), &Waiter::new(1)).unwrap();
    pair.lead().await;
    assert_eq!(pair.objects(), 3);
    pair.settle().await;
    assert_eq!((pair.objects(), pair.read(1).await.unwrap().len()), (1, 3));
}

#[tokio::test]
async fn without_the_store_new_records_are_served_and_the_log_start_stays() {
    let mut pair = Pair::new();
    let mut written = pair.produce(10);
    pair.settle().await;
    let (store, gone) = (pair.directory.path().join("store"), pair.directory.path().join("gone"));
    std::fs::rename(&store, &gone).unwrap();
    pair.elect(1);
    written.extend(pair.produce(10));
    assert_eq!(pair.lead().await, Turn::StoreIsDown);
    pair.settle().await;
    assert_eq!(pair.read(0).await, Err(ErrorCode::KafkaStorageError));
    assert_eq!((pair.replica(1).view().log_start_offset, pair.local_start(1)), (Offset(0), 9));
    assert!(pair.replica(1).reader().fetch(&fetch(9)).slice.is_some());
    std::fs::rename(&gone, &store).unwrap();
    pair.settle().await;
    assert_eq!((pair.local_start(1), pair.read(1).await), (18, Ok(written)));
}

#[tokio::test]
async fn a_lost_index_comes_back_from_the_store_and_nothing_is_deleted_meanwhile() {
    let mut pair = Pair::new();
    let written = pair.produce(10);
    pair.settle().await;
    pair.restart(0, "store", |replica| {
        std::fs::write(replica.join("tier-index"), "damaged").unwrap();
        std::fs::remove_file(replica.join("tier-start")).unwrap();
    });
    pair.replicate();
    pair.retain();
    let earliest = |pair: &Pair| {
        pair.replica(0)
            .reader()
            .list_offset(OffsetQuery::Earliest, None, LeaderEpoch::UNKNOWN)
            .map(|found| found.offset)
    };
    assert_eq!(earliest(&pair), Err(ErrorCode::OffsetNotAvailable));
    assert_eq!(pair.read(0).await, Err(ErrorCode::KafkaStorageError));
    pair.settle().await;
    assert_eq!((earliest(&pair), pair.objects()), (Ok(Offset(0)), 3));
    assert_eq!((pair.read(0).await, pair.read(1).await), (Ok(written.clone()), Ok(written)));
}

#[tokio::test]
async fn a_store_that_shows_too_little_does_not_move_the_log_start_of_a_lost_index() {
    let mut pair = Pair::new();
    let written = pair.produce(10);
    pair.settle().await;
    pair.replica(0).as_leader().delete_records(Offset(1), &Waiter::new(1)).unwrap();
    pair.settle().await;
    let topic = pair.directory.path().join(format!("store/{}", pair.replica(0).topic_id().simple()));
    let hidden = pair.directory.path().join("hidden");
    std::fs::rename(&topic, &hidden).unwrap();
    pair.restart(0, "store", |replica| std::fs::remove_file(replica.join("tier-index")).unwrap());
    pair.settle().await;
    assert_eq!(pair.replica(0).view().log_start_offset, Offset(1));
    assert_eq!(pair.read(0).await, Err(ErrorCode::KafkaStorageError));
    // The same leader notices that the objects are back.
    std::fs::rename(&hidden, &topic).unwrap();
    pair.settle().await;
    assert_eq!((pair.replica(0).view().log_start_offset, pair.objects()), (Offset(1), 3));
    assert!(pair.read(0).await.unwrap().ends_with(&written[1..]));
}

#[tokio::test]
async fn a_new_replica_knows_the_producers_whose_records_are_only_in_the_store() {
    let mut pair = Pair::new();
    let send = |pair: &Pair| {
        let options =
            BatchOptions { producer_id: 5, producer_epoch: 0, base_sequence: 0, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        builder.add(Clock::wall_ms(), None, Some(b"once"), &[]).unwrap();
        let appended =
            pair.replica(pair.leader).as_leader().append(builder.finish().unwrap(), 1, Clock::wall_ms());
        appended.unwrap().base_offset
    };
    assert_eq!(send(&pair), Offset(0));
    pair.produce(50);
    pair.lead().await;
    pair.retain();
    pair.replicate();
    assert!(pair.local_start(1) > 45);
    pair.elect(1);
    assert_eq!((send(&pair), pair.read(1).await.unwrap().len()), (Offset(0), 51));
}

/// Elections come at any moment, so most are unclean. Uploads end late, after other elections too.
#[tokio::test]
async fn whatever_happens_the_leader_serves_its_own_history_and_its_follower_the_same() {
    let first = std::env::var("OTTLA_FAULT_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in first..first + 10 {
        let (mut pair, mut dice) = (Pair::new(), StdRng::seed_from_u64(seed));
        // What each broker's log holds from offset 0 on, the deleted records included.
        let mut histories: [Vec<Bytes>; 2] = Default::default();
        let mut late: Vec<(Arc<Partition>, _, i32, Done)> = Vec::new();
        for step in 0..100 {
            let (leader, follower) = (pair.leader, 1 - pair.leader);
            match dice.random_range(0..20) {
                0..4 => histories[leader].extend(pair.produce(dice.random_range(1..8))),
                4..7 => {
                    pair.replicate();
                    histories[follower] = histories[leader].clone();
                }
                7..10 => _ = pair.lead().await,
                10 => {
                    let (replica, Broker { manager, store }) = (pair.replica(leader), &pair.brokers[leader]);
                    if let Some((folder, epoch, job)) = replica.as_tier_leader().next_job() {
                        late.push((
                            replica,
                            folder,
                            epoch.0,
                            carry_out(manager, store, &folder, job).await.unwrap(),
                        ));
                    }
                }
                11 => {
                    for (replica, folder, epoch, done) in late.drain(..) {
                        replica.as_tier_leader().finish_job(&folder, LeaderEpoch(epoch), done);
                    }
                }
                12..14 => pair.exchange().await,
                14..17 => pair.retain(),
                17 => pair.elect(follower),
                18 => pair.restart(dice.random_range(0..2), "store", drop),
                _ => {
                    let replica = pair.replica(leader);
                    let before = dice.random_range(0..=replica.high_watermark().0 / 3);
                    replica.as_leader().delete_records(Offset(before), &Waiter::new(1)).unwrap();
                }
            }
            if step % 10 == 9 {
                let start = usize::try_from(pair.replica(pair.leader).view().log_start_offset.0).unwrap();
                let expected = histories[pair.leader][start..].to_vec();
                assert_eq!(pair.read(pair.leader).await, Ok(expected), "seed {seed}, step {step}");
            }
        }
        pair.settle().await;
        let read = pair.read(1 - pair.leader).await.unwrap();
        assert!(histories[pair.leader].ends_with(&read), "seed {seed}");
    }
}

/// Most elections are unclean, so the store gets several histories with the same offsets.
#[tokio::test]
async fn whatever_happens_a_recovery_finds_the_history_of_the_last_leader() {
    let first = std::env::var("OTTLA_FAULT_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in first..first + 10 {
        let (mut pair, mut dice) = (Pair::new(), StdRng::seed_from_u64(seed));
        let mut histories: [Vec<Bytes>; 2] = Default::default();
        for step in 0..80 {
            let (leader, follower) = (pair.leader, 1 - pair.leader);
            match dice.random_range(0..16) {
                0..3 => histories[leader].extend(pair.produce(dice.random_range(1..5))),
                3 => {
                    pair.replicate();
                    histories[follower] = histories[leader].clone();
                }
                4..6 => _ = pair.lead().await,
                6 => pair.exchange().await,
                7 => pair.write_note(follower).await,
                8 => pair.sweep(follower).await,
                9..12 => pair.elect(follower),
                _ => {
                    let wrote = dice.random_bool(0.5);
                    histories[leader].extend(if wrote { pair.produce(1) } else { Vec::new() });
                    if !pair.cut().await || histories[leader].is_empty() {
                        continue;
                    }
                    pair.write_note(leader).await;
                    let mut found = pair.recovered_values().await;
                    // Until the leader writes, discarded records can follow. They contradict nothing.
                    found.retain(|offset, _| wrote || *offset < pair.replica(leader).high_watermark().0);
                    let expected: BTreeMap<_, _> = (0..).zip(histories[leader].iter().cloned()).collect();
                    assert!(found == expected, "seed {seed}, step {step}: {:?}", pair.extent().await);
                }
            }
        }
    }
}

#[tokio::test]
async fn a_slice_stays_until_a_note_says_that_the_index_lists_its_records() {
    let mut pair = Pair::new();
    pair.produce(2);
    assert!(pair.cut().await);
    pair.write_note(0).await;
    pair.sweep(1).await;
    assert_eq!((pair.objects(), pair.shared_objects().await, pair.extent().await.end_offset), (0, 1, 2));
    pair.produce(2);
    pair.lead().await;
    pair.sweep(1).await;
    assert_eq!((pair.objects(), pair.shared_objects().await), (1, 1));
    pair.write_note(0).await;
    pair.sweep(1).await;
    assert_eq!((pair.shared_objects().await, pair.extent().await.end_offset), (0, 3));
}

#[tokio::test]
async fn a_check_deletes_a_duplicate_only_when_every_replica_has_the_same_index() {
    let mut pair = Pair::new();
    let written = pair.produce(4);
    pair.replicate();
    pair.lead().await;
    // The new leader has not heard of the upload.
    pair.elect(1);
    pair.lead().await;
    let deleted =
        async || check(&pair.brokers[1].manager, pair.replica(1), true).await.unwrap().deleted_objects;
    assert_eq!((deleted().await, pair.objects()), (0, 2));
    pair.settle().await;
    pair.settle().await;
    assert_eq!((deleted().await, pair.objects()), (1, 1));
    assert_eq!((pair.read(0).await, pair.read(1).await), (Ok(written.clone()), Ok(written)));
}

/// Elections are clean here. The store fails for single steps, notes are out of date, and uploads end late.
#[tokio::test]
async fn whatever_happens_a_recovery_finds_every_record_that_was_once_in_the_store() {
    let first = std::env::var("OTTLA_FAULT_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in first..first + 10 {
        let (mut pair, mut dice) = (Pair::new(), StdRng::seed_from_u64(seed));
        let (store, gone) = (pair.directory.path().join("store"), pair.directory.path().join("gone"));
        let (mut written, mut stored_end, mut late) = (Vec::new(), 0, Vec::new());
        for step in 0..150 {
            let (action, at) = (dice.random_range(0..24), dice.random_range(0..2));
            let store_fails = action < 15 && dice.random_ratio(1, 6);
            if store_fails {
                std::fs::rename(&store, &gone).unwrap();
            }
            let leader = pair.replica(pair.leader);
            match action {
                0..3 if pair.cut().await => stored_end = leader.high_watermark().0,
                0..3 => {}
                3 => _ = pair.lead().await,
                4..7 => pair.write_note(at).await,
                7..9 => pair.sweep(at).await,
                9..11 => _ = check(&pair.brokers[pair.leader].manager, leader, true).await,
                11..14 => {
                    pair.replicate();
                    pair.exchange().await;
                }
                14 => {
                    let Broker { manager, store } = &pair.brokers[pair.leader];
                    if let Some((folder, epoch, job)) = leader.as_tier_leader().next_job()
                        && let Ok(done) = carry_out(manager, store, &folder, job).await
                    {
                        late.push((leader, folder, epoch, done));
                    }
                }
                15..19 => written.extend(pair.produce(dice.random_range(1..4))),
                19 => {
                    for (replica, folder, epoch, done) in late.drain(..) {
                        replica.as_tier_leader().finish_job(&folder, epoch, done);
                    }
                }
                20 => pair.retain(),
                21 => {
                    pair.replicate();
                    pair.elect(1 - pair.leader);
                }
                22 => pair.restart(at, "store", drop),
                _ => {
                    let before = dice.random_range(0..=leader.high_watermark().0 / 2);
                    leader.as_leader().delete_records(Offset(before), &Waiter::new(1)).unwrap();
                }
            }
            if store_fails {
                std::fs::rename(&gone, &store).unwrap();
            }
            let (extent, start) = (pair.extent().await, pair.replica(pair.leader).view().log_start_offset);
            let is_whole = extent.start_offset <= start.0
                && extent.end_offset >= stored_end
                && extent.missing.iter().all(|range| range.end <= start.0);
            assert!(
                is_whole || stored_end <= start.0,
                "seed {seed}, step {step}: {extent:?} for {start}..{stored_end}"
            );
        }
        pair.settle().await;
        for at in 0..2 {
            let start = usize::try_from(pair.replica(at).view().log_start_offset.0).unwrap();
            assert_eq!(pair.read(at).await, Ok(written[start..].to_vec()), "seed {seed}");
        }
    }
}

/// A topic can have thousands of replicas on a broker, and other metadata waits meanwhile.
#[tokio::test]
async fn turning_tiered_storage_on_or_off_leaves_the_files_to_the_retention_check() {
    let directory = tempfile::tempdir().unwrap();
    let index = directory.path().join(format!("0/{TOPIC}-0/tier-index"));
    let mut pair = Pair { brokers: Vec::new(), leader: 0, epoch: 0, cuts: 0, directory };
    pair.brokers = vec![pair.open(0, "store")];
    pair.brokers[0].manager.apply_image(&image(1, 1, 1, (0, 0), &[1]), None);
    pair.produce(3);
    pair.replica(0).as_leader().delete_records(Offset(2), &Waiter::new(1)).unwrap();
    pair.elect(0);
    assert_eq!((pair.replica(0).view().log_start_offset, index.exists()), (Offset(2), false));
    pair.replica(0).maintenance().enforce_retention(Clock::steady_wall_ms());
    assert!(index.exists());
    pair.brokers[0].manager.apply_image(&image(1, 1, 1, (0, 9), &[1]), None);
    assert!(pair.replica(0).rules().tier().is_none() && index.exists());
    pair.replica(0).maintenance().enforce_retention(Clock::steady_wall_ms());
    assert!(!index.exists());
}

#[tokio::test]
async fn schemas_are_noted_in_parts_that_can_end_inside_a_batch() {
    use ottla_proto::tier::SchemaRecords;
    use ottla_tier::exchange::Message;

    let pair = Pair::new();
    for keys in ["abc", "de"] {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for key in keys.bytes() {
            builder.add(Clock::wall_ms(), Some(&[key]), Some(&[0; 40]), &[]).unwrap();
        }
        pair.replica(0).as_leader().append(builder.finish().unwrap(), 1, Clock::wall_ms()).unwrap();
    }
    let keys = |part: Option<Vec<u8>>| {
        let records = SchemaRecords::decode(&part.unwrap()[..]).unwrap().records;
        records.iter().map(|record| char::from(record.key[0])).collect::<String>()
    };
    let parts = notes::schemas(pair.replica(0), 60).unwrap();
    assert_eq!(parts.map(keys).collect::<Vec<_>>(), ["ab", "cd", "e"]);
}
