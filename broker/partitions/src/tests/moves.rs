//! Moves between log directories, failed directories, and throttled replication.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};
use ottla_link::{Clock, Grant};
use ottla_test_images::{TOPIC, image};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::records::{BatchBuilder, BatchOptions};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;

struct Node {
    manager: Arc<ReplicaManager>,
    paths: Vec<PathBuf>,
    dir: tempfile::TempDir,
}

fn open(dir: tempfile::TempDir) -> Node {
    let paths: Vec<PathBuf> = ["a", "b"].map(|name| dir.path().join(name)).into();
    for path in &paths {
        std::fs::create_dir_all(path).unwrap();
    }
    let grant = Arc::new(Grant::new());
    grant.renew_lease(u64::MAX);
    let options = ReplicaOptions::new(BrokerId(1), paths.clone());
    let manager = ReplicaManager::open(options, Arc::new(BTreeMap::new()), grant).unwrap();
    manager.apply_image(&image(1, 1, 1, (5, 0), &[1]), None);
    Node { manager, paths, dir }
}

impl Node {
    fn new() -> Self {
        open(tempfile::tempdir().unwrap())
    }

    fn partition(&self) -> Arc<Partition> {
        self.manager.by_name(TOPIC, 0).unwrap()
    }

    fn other(&self) -> &PathBuf {
        let own = self.partition().log_dir().path().to_owned();
        self.paths.iter().find(|path| **path != own).unwrap()
    }

    fn start(&self) -> (TaskTracker, CancellationToken) {
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        manager::moves::start(&self.manager, &tasks, &stop);
        (tasks, stop)
    }

    async fn moved_to(&self, path: &PathBuf) {
        let deadline = Instant::now() + Duration::from_secs(30);
        while self.partition().log_dir().path() != path || self.partition().held().len() > 1 {
            assert!(Instant::now() < deadline, "{:?}", self.partition().held());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

fn batch(value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.add(Clock::wall_ms(), None, Some(value), &[]).unwrap();
    builder.finish().unwrap()
}

fn read(offset: i64) -> FetchPartition {
    FetchPartition {
        offset: Offset(offset),
        bytes_max: 64 << 20,
        current_leader_epoch: LeaderEpoch(5),
        last_fetched_epoch: LeaderEpoch::UNKNOWN,
        log_start_offset: Offset::UNKNOWN,
        isolation: Isolation::ReadUncommitted,
        replica: None,
        is_eligible: true,
        allow_follower: false,
        preferred_read_replica: BrokerId::NONE,
        at_least_one_batch: true,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_moves_while_it_is_written_to_and_keeps_every_record() {
    let node = Node::new();
    let (tasks, stop) = node.start();
    let partition = node.partition();
    let append = |count: usize| {
        for _ in 0..count {
            partition.as_leader().append(batch(&[7; 500]), 1, Clock::wall_ms()).unwrap();
        }
    };
    append(3_000);
    for _ in 0..4 {
        let target = node.other().clone();
        node.manager.move_replica(TOPIC, 0, target.to_str().unwrap()).unwrap();
        append(500);
        node.moved_to(&target).await;
    }
    let view = partition.view();
    assert_eq!(
        (view.log_start_offset, view.log_end_offset, view.high_watermark),
        (Offset(0), Offset(5_000), Offset(5_000))
    );
    let mut offset = 0;
    while offset < 5_000 {
        let slice = partition.reader().fetch(&read(offset)).slice.unwrap();
        assert!(slice.length > 0 && slice.next_offset_max > Offset(offset));
        offset = slice.next_offset_max.0;
    }
    let names = |path: &std::path::Path| -> Vec<String> {
        std::fs::read_dir(path)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().to_str().unwrap().to_owned())
            .filter(|name| name.starts_with(TOPIC) && !name.ends_with("-delete"))
            .collect()
    };
    assert_eq!(names(partition.log_dir().path()), [format!("{TOPIC}-0")]);
    let deadline = Instant::now() + Duration::from_secs(30);
    while !names(node.other()).is_empty() {
        assert!(Instant::now() < deadline, "the old directory stays: {:?}", names(node.other()));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    stop.cancel();
    tasks.close();
    tasks.wait().await;
    node.manager.close();
    drop(partition);
    let Node { manager, dir, .. } = node;
    drop(manager);
    assert_eq!(open(dir).partition().view().log_end_offset, Offset(5_000), "and after a restart");
}

/// A crash can leave a directory without a topic id, and the next start can create the replica in the other log directory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_clears_away_what_a_crash_has_left_in_its_target() {
    let node = Node::new();
    let (_tasks, stop) = node.start();
    let _stops = stop.drop_guard();
    node.partition().as_leader().append(batch(b"kept"), 1, Clock::wall_ms()).unwrap();
    let target = node.other().clone();
    std::fs::create_dir(target.join(format!("{TOPIC}-0"))).unwrap();
    node.manager.move_replica(TOPIC, 0, target.to_str().unwrap()).unwrap();
    node.moved_to(&target).await;
    assert_eq!(node.partition().view().log_end_offset, Offset(1));
}

#[test]
fn a_log_directory_is_named_without_a_final_slash() {
    let dir = tempfile::tempdir().unwrap();
    let options = ReplicaOptions::new(BrokerId(1), vec![dir.path().join("")]);
    let manager = ReplicaManager::open(options, Arc::default(), Arc::new(Grant::new())).unwrap();
    let log_dir = manager.directories().configured().next().unwrap();
    assert_eq!(log_dir.path().as_os_str(), dir.path().as_os_str());
}

#[test]
fn moves_that_cannot_be_are_refused() {
    let node = Node::new();
    let own = node.partition().log_dir().path().to_owned();
    let moved = |topic: &str, index, path: &std::path::Path| {
        node.manager.move_replica(topic, index, path.to_str().unwrap())
    };
    assert_eq!(moved(TOPIC, 0, std::path::Path::new("/no/such")), Err(ErrorCode::LogDirNotFound));
    assert_eq!(moved(TOPIC, 1, node.other()), Err(ErrorCode::ReplicaNotAvailable));
    let preferred = node.other().clone();
    node.manager.apply_image(&image(1, 2, 1, (5, 1), &[1]), None);
    assert_eq!(
        node.manager.by_name(TOPIC, 1).unwrap().log_dir().path(),
        preferred,
        "it is made where it is to be"
    );
    assert_eq!(moved(TOPIC, 0, &own), Ok(()));
    assert_eq!(node.partition().held().len(), 1, "it is there already");
    assert_eq!(moved(TOPIC, 0, node.other()), Ok(()));
    assert!(node.partition().held()[1].is_future);
    assert_eq!(moved(TOPIC, 0, &own), Ok(()));
    assert_eq!(node.partition().held().len(), 1, "back to where it is ends the move");
}

#[test]
fn what_lies_in_two_directories_is_kept_once_and_the_longer_one() {
    let node = Node::new();
    let name = format!("{TOPIC}-0");
    let (own, other) = (node.partition().log_dir().path().to_owned(), node.other().clone());
    node.partition().as_leader().append(batch(b"x"), 1, Clock::wall_ms()).unwrap();
    node.manager.close();
    std::fs::create_dir(other.join(&name)).unwrap();
    for entry in std::fs::read_dir(own.join(&name)).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), other.join(&name).join(entry.file_name())).unwrap();
    }
    let node = open_again(node);
    node.partition().as_leader().append(batch(b"y"), 1, Clock::wall_ms()).unwrap();
    assert_eq!(node.partition().view().log_end_offset, Offset(2));
    let held = [&own, &other].map(|path| path.join(&name).is_dir());
    assert_ne!(held[0], held[1], "only one is left");
}

fn names_of_topic(path: &std::path::Path) -> Vec<String> {
    let names = std::fs::read_dir(path).unwrap().map(|one| one.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.filter(|name| name.contains(TOPIC)).collect();
    names.sort();
    names
}

/// A disk returns after its replica was created again on another one. The cluster has continued without it, and its files are kept.
#[test]
fn a_disk_that_is_back_does_not_take_the_place_of_the_replica_in_service() {
    let node = Node::new();
    for _ in 0..5 {
        node.partition().as_leader().append(batch(b"before"), 1, Clock::wall_ms()).unwrap();
    }
    let (own, other) = (node.partition().log_dir().path().to_owned(), node.other().clone());
    node.manager.close();
    let place = other.join(format!("{TOPIC}-0"));
    let id = uuid::Uuid::from_u128(7);
    let mut newer = ottla_log::Log::create(&place, id, ottla_log::LogConfig::default(), 0).unwrap();
    newer.append_as_leader(&bytes::BytesMut::from(&batch(b"after")[..]), LeaderEpoch(9)).unwrap();
    newer.close().unwrap();
    let node = open_again(node);
    assert_eq!(
        (node.partition().log_dir().path(), node.partition().view().log_end_offset),
        (&*other, Offset(1))
    );
    let aside = names_of_topic(&own);
    assert!(aside.len() == 1 && aside[0].ends_with("-stray"), "{aside:?}");
    assert!(std::fs::metadata(own.join(&aside[0]).join("00000000000000000000.log")).unwrap().len() > 0);
}

/// Somebody has copied a partition's directory beside it.
#[test]
fn a_copy_under_another_name_is_not_the_replica() {
    let node = Node::new();
    node.partition().as_leader().append(batch(b"x"), 1, Clock::wall_ms()).unwrap();
    let own = node.partition().log_dir().path().to_owned();
    node.manager.close();
    let (from, to) = (own.join(format!("{TOPIC}-0")), own.join(format!("backup-{TOPIC}-0")));
    std::fs::create_dir(&to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
    let node = open_again(node);
    assert_eq!(node.partition().view().log_end_offset, Offset(1));
    let names = names_of_topic(&own);
    assert!(names.len() == 2 && names[0].starts_with("backup") && names[0].ends_with("-stray"), "{names:?}");
    assert_eq!(names[1], format!("{TOPIC}-0"));
}

/// The cluster may refuse the broker: then the next start finds the disks as they were left.
#[test]
fn claimed_directories_are_as_they_were() {
    let node = Node::new();
    node.partition().as_leader().append(batch(b"x"), 1, Clock::wall_ms()).unwrap();
    node.manager.close();
    let Node { manager, paths, dir } = node;
    drop(manager);
    std::fs::write(paths[0].join("meta.properties.7.tmp"), b"left by a crash").unwrap();
    let read = |path: &PathBuf| {
        let files = std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
        let files = files.filter(|path| path.is_file() && !path.ends_with(".lock"));
        files.map(|path| (path.clone(), std::fs::read(&path).unwrap())).collect::<BTreeMap<_, _>>()
    };
    let before: Vec<_> = paths.iter().map(read).collect();
    let options = ReplicaOptions::new(BrokerId(1), paths.clone());
    let claimed = directories::Directories::claim(&options, &BTreeMap::new()).unwrap();
    assert_eq!(paths.iter().map(read).collect::<Vec<_>>(), before);
    let grant = Arc::new(Grant::new());
    drop(ReplicaManager::load(claimed, options, Arc::new(BTreeMap::new()), grant).unwrap());
    assert!(paths.iter().all(|path| !path.join(".kafka_cleanshutdown").exists()));
    drop(dir);
}

/// A replica's directory is a link to another disk, which is not there for a while.
#[test]
fn nothing_is_made_in_the_place_of_a_link_that_leads_nowhere() {
    let node = Node::new();
    node.partition().as_leader().append(batch(b"x"), 1, Clock::wall_ms()).unwrap();
    let place = node.partition().log_dir().path().join(format!("{TOPIC}-0"));
    node.manager.close();
    let disk = node.dir.path().join("disk");
    std::fs::rename(&place, &disk).unwrap();
    std::os::unix::fs::symlink(&disk, &place).unwrap();
    let node = open_again(node);
    assert_eq!(node.partition().view().log_end_offset, Offset(1));
    node.manager.close();
    std::fs::rename(&disk, node.dir.path().join("unmounted")).unwrap();
    let node = open_again(node);
    assert!(node.partition().lock().log.is_none());
    assert!(place.symlink_metadata().unwrap().is_symlink());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_that_was_cut_short_goes_on_after_a_restart() {
    let node = Node::new();
    let partition = node.partition();
    for _ in 0..50 {
        partition.as_leader().append(batch(b"x"), 1, Clock::wall_ms()).unwrap();
    }
    let target = node.other().clone();
    let own = partition.log_dir().path().join(format!("{TOPIC}-0"));
    let copy = target.join(ottla_log::directory::future_directory_name(TOPIC, 0));
    std::fs::create_dir(&copy).unwrap();
    std::fs::copy(own.join("partition.metadata"), copy.join("partition.metadata")).unwrap();
    drop(partition);
    node.manager.close();
    let node = open_again(node);
    assert!(node.partition().held()[1].is_future);
    let (tasks, stop) = node.start();
    node.moved_to(&target).await;
    assert_eq!(node.partition().view().log_end_offset, Offset(50));
    stop.cancel();
    tasks.close();
    tasks.wait().await;
}

fn open_again(node: Node) -> Node {
    let Node { manager, dir, .. } = node;
    drop(manager);
    open(dir)
}

#[test]
fn what_lies_in_a_failed_directory_is_not_served() {
    let node = Node::new();
    let partition = node.partition();
    partition.as_leader().append(batch(b"x"), 1, Clock::wall_ms()).unwrap();
    node.manager.take_offline(&partition.log_dir());
    assert_eq!(partition.reader().fetch(&read(0)).error, ErrorCode::KafkaStorageError);
    let refusal = partition.as_leader().append(batch(b"x"), 1, Clock::wall_ms()).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::KafkaStorageError);
    assert!(partition.held().is_empty());
}

#[test]
fn a_replica_of_a_directory_that_cannot_be_opened_is_not_made_anew() {
    let node = Node::new();
    let partition = node.partition();
    partition.as_leader().append(batch(b"x"), 1, Clock::wall_ms()).unwrap();
    let own = partition.log_dir().path().to_owned();
    let id = node.manager.directories().id_of(&partition.log_dir()).unwrap();
    drop(partition);
    node.manager.close();
    let Node { manager, paths, dir } = node;
    drop(manager);
    // A file in its place: it cannot be opened as a directory.
    std::fs::remove_dir_all(&own).unwrap();
    std::fs::write(&own, b"").unwrap();
    let grant = Arc::new(Grant::new());
    grant.renew_lease(u64::MAX);
    let manager =
        ReplicaManager::open(ReplicaOptions::new(BrokerId(1), paths), Arc::new(BTreeMap::new()), grant)
            .unwrap();
    assert!(manager.directories().is_missing(id) && !manager.directories().ids().contains(&id));
    assert!(
        !manager.directories().is_missing(uuid::Uuid::nil()),
        "not assigned yet: made where there is room"
    );
    drop(dir);
}

#[test]
fn a_follower_that_catches_up_is_held_back_and_one_in_sync_is_not() {
    let node = Node::new();
    let partition = node.partition();
    for _ in 0..20 {
        partition.as_leader().append(batch(&[1; 1_000]), 1, Clock::wall_ms()).unwrap();
    }
    let follower = FetchingReplica { broker_id: BrokerId(2), broker_epoch: BrokerEpoch(20) };
    let fetch =
        |offset| partition.reader().fetch(&FetchPartition { replica: Some(follower), ..read(offset) });
    let whole = fetch(0).slice.unwrap().length;
    partition.set_rules(&rules::Rules::default_throttled());
    partition.shared.throttles.leader.set_rate(1);
    let first = fetch(0);
    assert!(first.slice.unwrap().length < whole / 10, "no more than one batch at once");
    let second = fetch(1);
    assert!(second.is_throttled && second.slice.is_none());
    partition.shared.throttles.leader.set_rate(u64::MAX);
    assert!(fetch(1).slice.is_some());
    partition.shared.throttles.leader.set_rate(1);
    node.manager.apply_image(&image(1, 1, 1, (5, 1), &[1, 2]), None);
    partition.set_rules(&rules::Rules::default_throttled());
    assert!(fetch(1).slice.unwrap().length > whole / 2, "a member of the ISR is not held back");
}

#[test]
fn a_consumer_is_sent_to_the_follower_that_is_near_and_in_sync() {
    let node = Node::new();
    let partition = node.partition();
    node.manager.apply_image(&image(1, 1, 1, (5, 1), &[1, 2]), None);
    partition.as_leader().append(batch(b"x"), 1, Clock::wall_ms()).unwrap();
    assert_eq!(
        partition.reader().nearest_follower(Offset(0), |_| true),
        BrokerId::NONE,
        "nothing is known of the follower"
    );
    let follower = FetchingReplica { broker_id: BrokerId(2), broker_epoch: BrokerEpoch(20) };
    partition.reader().fetch(&FetchPartition {
        replica: Some(follower),
        log_start_offset: Offset(0),
        ..read(1)
    });
    assert_eq!(partition.reader().nearest_follower(Offset(1), |broker| broker == BrokerId(2)), BrokerId(2));
    assert_eq!(
        partition.reader().nearest_follower(Offset(1), |broker| broker == BrokerId(3)),
        BrokerId::NONE
    );
    assert_eq!(
        partition.reader().nearest_follower(Offset(2), |_| true),
        BrokerId::NONE,
        "it has not got so far"
    );
    let sent = partition.reader().fetch(&FetchPartition { preferred_read_replica: BrokerId(2), ..read(0) });
    assert_eq!(
        (sent.error, sent.preferred_read_replica, sent.slice.is_none()),
        (ErrorCode::None, BrokerId(2), true)
    );
}

#[test]
fn only_own_directories_are_cordoned_and_a_star_stands_alone() {
    let node = Node::new();
    let check = |cordoned: &str| node.manager.directories().check_cordons(cordoned);
    let (first, second) = (node.paths[0].display().to_string(), node.paths[1].display().to_string());
    for known in [String::new(), "*".to_owned(), first.clone(), format!("{second}, {first}/")] {
        assert_eq!(check(&known), Ok(()), "{known}");
    }
    let error = check(&format!("{first},/no/such")).unwrap_err();
    assert_eq!(error, format!("cordoned.log.dirs: /no/such is not one of log.dirs: {first},{second}"));
    assert!(check(&format!("*,{first}")).unwrap_err().contains("must be the only value"));
    // Nor at the start.
    drop(node.manager);
    let properties = BTreeMap::from([("cordoned.log.dirs".to_owned(), "/no/such".to_owned())]);
    let options = ReplicaOptions::new(BrokerId(1), node.paths.clone());
    let opened = ReplicaManager::open(options, Arc::new(properties), Arc::new(Grant::new()));
    assert!(matches!(opened, Err(directories::OpenError::Cordoned(_))));
}

/// The topic is deleted and made again between the end of a move and the removal of the old directory.
#[test]
fn a_replica_that_has_just_moved_goes_from_both_directories() {
    let node = Node::new();
    let other =
        node.manager.directories().all().iter().find(|dir| dir.path() == node.other()).unwrap().clone();
    let place = other.path().join(format!("{TOPIC}-0"));
    let old = ottla_log::Log::create(&place, node.partition().topic_id(), ottla_log::LogConfig::default(), 0);
    node.partition().lock().leaving = Some((Box::new(old.unwrap()), other));
    node.manager.apply_image(&ottla_test_images::image_of(8, 1, 1, 1, (5, 0), &[1]), None);
    let names = node.paths.iter().flat_map(|path| std::fs::read_dir(path).unwrap());
    let mut names: Vec<String> = names.map(|one| one.unwrap().file_name().into_string().unwrap()).collect();
    names.retain(|name| name.starts_with(TOPIC));
    let gone = names.iter().filter(|name| name.ends_with("-delete")).count();
    assert_eq!((names.len(), gone), (3, 2), "{names:?}");
}

#[test]
fn a_sync_that_fails_while_the_replica_moves_costs_only_the_old_directory() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let node = Node::new();
    let (_tasks, stop) = runtime.block_on(async { node.start() });
    let (partition, target) = (node.partition(), node.other().clone());
    let old = partition.log_dir();
    partition.as_leader().append(batch(b"old"), 1, Clock::wall_ms()).unwrap();
    let next_year_ms = Clock::wall_ms() + 365 * 86_400_000;
    let removed = partition.maintenance().enforce_retention_with(next_year_ms, |_| {
        node.manager.move_replica(TOPIC, 0, target.to_str().unwrap()).unwrap();
        runtime.block_on(node.moved_to(&target));
        Err(ottla_log::LogError::io("cannot sync", old.path())(std::io::ErrorKind::ReadOnlyFilesystem.into()))
    });
    stop.cancel();
    assert_eq!((removed.len(), old.is_offline(), partition.log_dir().is_offline()), (0, true, false));
    assert_eq!(
        partition.as_leader().append(batch(b"new"), 1, Clock::wall_ms()).unwrap().base_offset,
        Offset(1)
    );
}
