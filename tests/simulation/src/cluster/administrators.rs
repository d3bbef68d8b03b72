//! Administrators create topics, add partitions, move replicas, delete topics and create them again with the same name.
//! Meanwhile, brokers are down, are killed, or start with an old image. As long as a replica stays on a broker, it may not lose a
//! committed record.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use ottla_ids::Offset;
use ottla_link::Clock;
use ottla_log::directory;
use ottla_metadata::image::MetadataImage;
use ottla_partitions::{Partition, PartitionId, ReplicaManager, Waiter};
use ottla_proto::controller as proto;
use ottla_proto::controller::command::Command;

use super::batch::{Batch, Kind};
use super::host::{Host, disk};
use super::random::Random;
use super::system::copy_files;

/// Topics that come and go.
const NAMES: [&str; 3] = ["comes", "goes", "again"];
/// Partitions that a topic has at most.
const PARTITIONS_MAX: u64 = 4;
/// Between two things that are done.
const PAUSE_US: (u64, u64) = (10_000, 300_000);
/// In a thousand steps that can change a disk, so many end the process if they do.
const CRASHES: u64 = 40;

/// What administrators want of the controllers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Work {
    /// Name, partitions, replicas.
    Create(&'static str, i32, i32),
    /// Name.
    Delete(&'static str),
    /// Name, and partitions in all.
    Grow(&'static str, i32),
    /// Name, partition, replicas.
    Move(&'static str, i32, Vec<i32>),
}

impl Work {
    fn draw(random: &mut Random, brokers: i32) -> Self {
        let name = random.pick(&NAMES).copied().unwrap_or(NAMES[0]);
        let mut number = |low, high| i32::try_from(random.between(low, high)).unwrap_or(1);
        match number(0, 9) {
            0..=3 => Self::Create(name, number(1, PARTITIONS_MAX), number(1, 3)),
            4..=5 => Self::Delete(name),
            6 => Self::Grow(name, number(2, PARTITIONS_MAX)),
            _ => {
                let (first, count) = (number(0, 9), number(1, 3));
                let replicas = (0..count).map(|at| (first + at) % brokers + 1).collect();
                Self::Move(name, number(0, PARTITIONS_MAX - 1), replicas)
            }
        }
    }

    /// As the controllers are asked.
    pub fn command(&self) -> Command {
        match self {
            Self::Create(name, partitions, replicas) => {
                let topic = proto::NewTopic {
                    name: (*name).to_owned(),
                    partitions: *partitions,
                    replication_factor: *replicas,
                    ..Default::default()
                };
                Command::CreateTopics(proto::CreateTopics { validate_only: false, topics: vec![topic] })
            }
            Self::Delete(name) => {
                let topic = proto::TopicName { name: (*name).to_owned(), ..Default::default() };
                Command::DeleteTopics(proto::DeleteTopics { topics: vec![topic] })
            }
            Self::Grow(name, count) => {
                let topic =
                    proto::NewPartitions { name: (*name).to_owned(), count: *count, ..Default::default() };
                Command::CreatePartitions(proto::CreatePartitions {
                    validate_only: false,
                    topics: vec![topic],
                })
            }
            Self::Move(name, partition, replicas) => {
                let target = proto::Reassignment {
                    topic: (*name).to_owned(),
                    partition: *partition,
                    cancel: false,
                    replicas: replicas.clone(),
                };
                Command::AlterReassignments(proto::AlterReassignments {
                    allow_replication_factor_change: true,
                    partitions: vec![target],
                })
            }
        }
    }
}

/// What a replica must still have.
#[derive(Debug)]
struct Held {
    /// Since this image, its broker has had it without a break.
    since: i64,
    /// The highest high watermark that it has had since.
    committed_end: Offset,
}

/// What the leaders of a partition have done with it.
#[derive(Debug, Default, Clone, Copy)]
struct Written {
    end: Offset,
    deleted_before: Offset,
}

/// See the module.
#[derive(Debug)]
pub struct Administrators {
    random: Random,
    /// By broker and partition.
    held: BTreeMap<(i32, PartitionId), Held>,
    written: BTreeMap<PartitionId, Written>,
    /// Committed images that are in `held`.
    seen: usize,
    /// Replicas that there were.
    pub replicas: u64,
}

/// A broker's replicas of the topics that come and go.
fn replicas_of(host: &Host) -> Vec<Arc<Partition>> {
    let mut all = host.replicas().map(ReplicaManager::partitions).unwrap_or_default();
    all.retain(|replica| NAMES.contains(&&**replica.topic()));
    all.sort_by_key(|replica| replica.id());
    all
}

/// The number in all records of a topic. It tells them from those of an earlier topic with the same name.
fn mark_of(id: PartitionId) -> u64 {
    id.topic_id.as_u64_pair().1
}

/// Whether the files of a replica have records that were written to another topic.
fn has_foreign_records(replica: &Partition) -> bool {
    let name = directory::partition_directory_name(replica.topic(), replica.index());
    let records = disk::records_in(&replica.log_dir().path().join(name));
    records.iter().any(|record| record.number != mark_of(replica.id()))
}

/// Where an administrator keeps copies of a broker's replicas.
fn backups_of(host: &Host) -> PathBuf {
    host.settings.disk.with_extension("backups")
}

impl Administrators {
    /// Of a seed.
    pub fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed, 12),
            held: BTreeMap::new(),
            written: BTreeMap::new(),
            seen: 0,
            replicas: 0,
        }
    }

    /// How long it takes until somebody does the next thing.
    pub(super) fn pause_us(&mut self) -> u64 {
        self.random.between(PAUSE_US.0, PAUSE_US.1)
    }

    /// What somebody asks the controllers for.
    pub(super) fn work(&mut self, brokers: i32) -> Work {
        Work::draw(&mut self.random, brokers)
    }

    /// If the process is to end in the middle of its next work: after how many changes of its disk.
    pub(super) fn crash_after(&mut self) -> Option<u64> {
        // After the first one, a new replica has a directory but no topic id.
        let changes = self.random.pick(&[0, 1, 1, 1, 2, 3]).copied();
        changes.filter(|_| self.random.chance(CRASHES))
    }

    /// Writes to the partitions that a broker leads, and sometimes deletes their records. Sometimes a replica moves to the other log
    /// directory, or somebody makes a copy of it.
    pub(super) fn use_replicas(&mut self, host: &Host) {
        let replicas = replicas_of(host);
        for replica in replicas.iter().filter(|replica| replica.is_leader()) {
            let written = self.written.entry(replica.id()).or_default();
            if self.random.chance(150)
                && let Ok((_, start)) = replica.as_leader().delete_records(Offset::UNKNOWN, &Waiter::new(1))
            {
                written.deleted_before = written.deleted_before.max(start);
            }
            let batch = Batch {
                producer_id: -1,
                producer_epoch: -1,
                sequence: -1,
                writer: 0,
                number: mark_of(replica.id()),
                kind: Kind::Plain,
            };
            if let Ok(appended) = replica.as_leader().append(batch.encode(), 1, Clock::wall_ms()) {
                written.end = written.end.max(appended.last_offset + 1);
            }
        }
        let (Some(manager), Some(replica)) = (host.replicas(), self.random.pick(&replicas)) else { return };
        let name = directory::partition_directory_name(replica.topic(), replica.index());
        if self.random.chance(100) {
            let to = self.random.pick(&host.settings.replica.log_dirs).and_then(|path| path.to_str());
            let _ = manager.move_replica(replica.topic(), replica.index(), to.unwrap_or_default());
        } else if self.random.chance(100) && replica.log_dir().path().join(&name).is_dir() {
            let backup = backups_of(host).join(&name);
            disk::remove(&backup);
            copy_files(&replica.log_dir().path().join(&name), &backup);
        }
    }

    /// While a broker is down, somebody puts the old copies of its replicas into the other log directory.
    pub(super) fn restore_backups(host: &Host) {
        for backup in directory::scan(&backups_of(host)).unwrap_or_default() {
            let name = directory::partition_directory_name(&backup.topic, backup.partition);
            let places = host.settings.replica.log_dirs.iter().map(|log_dir| log_dir.join(&name));
            let (taken, free): (Vec<_>, Vec<_>) = places.partition(|place| place.exists());
            if let ([_], [free]) = (&taken[..], &free[..]) {
                copy_files(&backup.path, free);
            }
        }
        disk::remove(&backups_of(host));
    }

    /// Takes note of the committed images.
    fn follow(&mut self, images: &[Arc<MetadataImage>]) {
        for image in &images[self.seen..] {
            let mut given = BTreeSet::new();
            for topic in NAMES.iter().filter_map(|name| image.topic_by_name(name)) {
                for (index, partition) in (0..).zip(&topic.partitions) {
                    let id = PartitionId { topic_id: topic.id.0, index };
                    given.extend(partition.replicas.iter().map(|broker| (broker.0, id)));
                }
            }
            self.held.retain(|replica, _| given.contains(replica));
            for replica in given {
                self.held.entry(replica).or_insert_with(|| {
                    self.replicas += 1;
                    Held { since: image.index().0, committed_end: Offset::ZERO }
                });
            }
        }
        self.seen = images.len();
    }

    /// I36: what is wrong with the replicas of a broker.
    pub(super) fn check(&mut self, host: &Host, images: &[Arc<MetadataImage>]) -> Result<(), String> {
        self.follow(images);
        let Some(manager) = host.replicas().filter(|_| host.applied.is_some()) else { return Ok(()) };
        let applied = manager.image().index().0;
        // The broker may not know yet that it has a replica, or has it again.
        for ((_, id), held) in
            self.held.iter_mut().filter(|(key, held)| key.0 == host.id && held.since <= applied)
        {
            let written = self.written.get(id).copied().unwrap_or_default();
            let replica = manager.by_id(*id);
            let view = replica.as_ref().map(|replica| replica.view());
            let problem = match view.filter(|view| !view.is_offline) {
                None => "it is not served".to_owned(),
                Some(view)
                    if view.log_end_offset > written.end
                        || replica.as_deref().is_some_and(has_foreign_records) =>
                {
                    "it has records of an earlier topic of its name".to_owned()
                }
                Some(view) if view.log_start_offset > written.deleted_before => {
                    format!(
                        "it begins at offset {}, but only {} were deleted",
                        view.log_start_offset, written.deleted_before
                    )
                }
                Some(view) if view.log_end_offset < held.committed_end => {
                    format!("it ends at offset {}, but had {}", view.log_end_offset, held.committed_end)
                }
                Some(view) => {
                    held.committed_end = held.committed_end.max(view.high_watermark);
                    continue;
                }
            };
            return Err(format!(
                "I36: broker {}, topic {}, partition {}: {problem}",
                host.id, id.topic_id, id.index
            ));
        }
        // A replica that is not served must be gone, and so must a second copy of one that is.
        for found in
            host.settings.replica.log_dirs.iter().flat_map(|path| directory::scan(path).unwrap_or_default())
        {
            if matches!(found.kind, directory::Kind::Partition)
                && let Ok(Some(topic_id)) = directory::read_topic_id(&found.path)
                && manager
                    .by_id(PartitionId { topic_id, index: found.partition })
                    .is_none_or(|served| found.path.parent() != Some(served.log_dir().path()))
            {
                return Err(format!("I36: broker {}: {} is left", host.id, found.path.display()));
            }
        }
        Ok(())
    }
}
