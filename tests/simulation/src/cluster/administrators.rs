//! Administrators create topics, add partitions, move replicas, delete topics and create them again with the same name.
//! Meanwhile, brokers are down, are killed, or start with an old image. As long as a replica stays on a broker, it may not lose a
//! record.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_metadata::image::{MetadataImage, TopicImage};
use ottla_proto::controller as proto;
use ottla_proto::controller::command::Command;

use super::broker::Outbox;
use super::broker::shelf::{End, Key, all_given};
use super::random::Random;
use super::{Cluster, Event, at};
use crate::metadata::{TOPIC, broker_epoch, is_eligible};

/// Topics that come and go.
const NAMES: [&str; 3] = ["comes", "goes", "again"];
/// Partitions that a topic has at most.
const PARTITIONS_MAX: u64 = 4;
/// Between two things that are done.
const PAUSE_US: (u64, u64) = (10_000, 300_000);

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
    /// Leaders take all replicas that are well into their ISRs: moves end so.
    TakeIn,
}

impl Work {
    fn draw(random: &mut Random, brokers: i32) -> Self {
        let name = random.pick(&NAMES).copied().unwrap_or(NAMES[0]);
        let mut number = |low, high| i32::try_from(random.between(low, high)).unwrap_or(1);
        match number(0, 14) {
            0..=3 => Self::Create(name, number(1, PARTITIONS_MAX), number(1, 3)),
            4..=5 => Self::Delete(name),
            6 => Self::Grow(name, number(2, PARTITIONS_MAX)),
            7..=9 => {
                let (first, count) = (number(0, 9), number(1, 3));
                let replicas = (0..count).map(|at| (first + at) % brokers + 1).collect();
                Self::Move(name, number(0, PARTITIONS_MAX - 1), replicas)
            }
            _ => Self::TakeIn,
        }
    }

    /// As the controllers are asked.
    pub fn commands(&self, image: &MetadataImage) -> Vec<Command> {
        let command = match self {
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
            Self::TakeIn => {
                let topics = image.topics().filter(|topic| &*topic.name != TOPIC);
                return topics.flat_map(|topic| take_in(image, topic)).collect();
            }
        };
        vec![command]
    }
}

fn take_in(image: &MetadataImage, topic: &TopicImage) -> Vec<Command> {
    let mut commands = Vec::new();
    for (index, partition) in (0..).zip(&topic.partitions) {
        let Some(leader) = partition.leader else { continue };
        let well = partition.replicas.iter().filter(|id| is_eligible(image, id.0, -1));
        let isr: Vec<_> = well
            .map(|id| proto::IsrMember { broker_id: id.0, broker_epoch: broker_epoch(image, id.0) })
            .collect();
        if isr.len() <= partition.isr.len() {
            continue;
        }
        let alteration = proto::PartitionAlteration {
            topic_id: Bytes::copy_from_slice(topic.id.0.as_bytes()),
            partition: index,
            leader_epoch: partition.leader_epoch.0,
            partition_epoch: partition.partition_epoch.0,
            isr,
            recovering: false,
        };
        commands.push(Command::AlterPartitions(proto::AlterPartitions {
            broker_id: leader.0,
            broker_epoch: broker_epoch(image, leader.0),
            partitions: vec![alteration],
        }));
    }
    commands
}

/// See the module.
#[derive(Debug)]
pub struct Administrators {
    random: Random,
    /// Since which image a broker has had a replica without a break.
    had_since: BTreeMap<(i32, Key), i64>,
    /// Committed images that are in it.
    seen: usize,
    /// Replicas that there were.
    pub replicas: u64,
}

impl Administrators {
    /// Of a seed.
    pub fn new(seed: u64) -> Self {
        Self { random: Random::new(seed, 12), had_since: BTreeMap::new(), seen: 0, replicas: 0 }
    }
}

impl Cluster {
    /// Somebody does something.
    pub(super) fn administrate(&mut self) {
        let brokers = self.plan.brokers;
        let Some(administrators) = &mut self.administrators else { return };
        let random = &mut administrators.random;
        let pause = random.between(PAUSE_US.0, PAUSE_US.1);
        let broker = i32::try_from(random.between(1, u64::from(brokers.unsigned_abs()))).unwrap_or(1);
        if random.chance(200) {
            // On the broker itself.
            self.brokers[at(broker)].shelf.begin_move(random);
        } else {
            let work = Work::draw(random, brokers);
            if self.trace {
                eprintln!("{:>10} us  {work:?}", self.agenda.now_us());
            }
            let mut out = Vec::new();
            self.quorum.administer(self.agenda.now_us(), &work, &mut out);
            self.execute_quorum(out);
        }
        self.schedule(pause, Event::Administrate);
    }

    /// A broker writes to its replicas.
    pub(super) fn write_to_shelf(&mut self, id: i32) {
        let Some(administrators) = &mut self.administrators else { return };
        let broker = &mut self.brokers[at(id)];
        let image = broker.image();
        broker.shelf.write(&image, id, &mut administrators.random);
        if administrators.random.chance(400) {
            broker.shelf.end_moves();
        }
    }

    /// A broker has a new image.
    pub(super) fn apply_to_shelf(&mut self, id: i32, image: &MetadataImage, out: &mut Outbox) {
        let (is_mended, fault) = (self.is_mended, self.fault);
        let Some(administrators) = &mut self.administrators else { return };
        let random = &mut administrators.random;
        let broker = &mut self.brokers[at(id)];
        if !is_mended && random.chance(100) {
            broker.shelf.ends_after = Some(random.below(4));
        }
        let applied = broker.shelf.apply(id, broker.epoch, image, fault);
        broker.shelf.ends_after = None;
        match applied {
            Ok(()) => self.check_shelf(id),
            Err(End::Killed) => self.kill(id, false),
            Err(End::Failed(why)) => out.problems.push(format!("broker {id} ends: {why}")),
        }
    }

    fn check_shelf(&mut self, id: i32) {
        let stray = self.brokers[at(id)].shelf.stray();
        let problem = stray.map(|stray| format!("I36: broker {id}: {stray}"));
        let problem = problem.or_else(|| self.check_replicas(Some(id)));
        if let Some(problem) = problem {
            self.judge.problem.get_or_insert(problem);
        }
    }

    /// What is wrong with the replicas of a broker, or of all.
    pub(super) fn check_replicas(&mut self, only: Option<i32>) -> Option<String> {
        let administrators = self.administrators.as_mut()?;
        for image in &self.quorum.entries()[administrators.seen..] {
            let given = all_given(image, self.plan.brokers);
            administrators.had_since.retain(|replica, _| given.contains(replica));
            for replica in given {
                administrators.had_since.entry(replica).or_insert_with(|| {
                    administrators.replicas += 1;
                    image.index().0
                });
            }
        }
        administrators.seen = self.quorum.entries().len();
        for ((broker, key), since) in &administrators.had_since {
            if only.is_none_or(|only| only == *broker)
                && let Err(problem) = self.brokers[at(*broker)].shelf.check(*key, *since)
            {
                return Some(format!(
                    "I36: broker {broker}, topic {}, partition {}: {problem}",
                    key.0.0, key.1
                ));
            }
        }
        None
    }
}
