//! The checks after every step.

use std::collections::BTreeMap;

use ottla_ids::{LeaderEpoch, Offset};
use ottla_metadata::image::MetadataImage;

use super::batch::Batch;
use super::host::Host;
use super::host::disk::LogReader;
use super::message::{Message, Problem};
use super::network::Node;
use super::oracle::Oracle;
use crate::log::Entry;
use crate::metadata;

/// A broker keeps a producer's batches in order for longer than this after it has refused one.
const REFUSAL_US: u64 = 2_000_000;

/// What was seen of a replica in its present process.
#[derive(Debug, Default)]
struct Seen {
    incarnation: u64,
    /// At the high watermark.
    reader: LogReader,
    /// As the leader: the epoch, and the last stable offset.
    stable: (LeaderEpoch, Offset),
}

/// Remembers what has been committed, and the first rule that was broken.
#[derive(Debug, Default)]
pub(super) struct Judge {
    /// By partition: what has been below a high watermark.
    pub(super) committed: Vec<Vec<Entry<Batch>>>,
    /// By broker and partition.
    seen: BTreeMap<(i32, i32), Seen>,
    /// By connection: when a batch was refused for the moment.
    refused_us: BTreeMap<u64, u64>,
    /// By producer and partition: the highest number of a record that a broker has acknowledged.
    acknowledged: BTreeMap<(Node, i32), u64>,
    pub(super) oracle: Oracle,
    pub(super) problem: Option<String>,
}

impl Judge {
    pub(super) fn new(partitions: i32) -> Self {
        Self { committed: (0..partitions).map(|_| Vec::new()).collect(), ..Self::default() }
    }

    /// How far the first partitions are committed.
    pub(super) fn ends(&self, partitions: i32) -> Vec<i64> {
        (0..partitions).zip(&self.committed).map(|(_, entries)| entries.len() as i64).collect()
    }

    pub(super) fn note(&mut self, checked: Result<(), String>) {
        self.problem = self.problem.take().or(checked.err());
    }

    /// Checks a broker after a step, and the messages that it has sent in it. `image` is the latest one.
    pub(super) fn check<'a>(
        &mut self,
        now_us: u64,
        image: &MetadataImage,
        host: &Host,
        sent: impl Iterator<Item = &'a (Node, Message)>,
    ) {
        let is_fenced = metadata::is_fenced(image, host.id);
        for answer in sent {
            let checked = self.check_answer(now_us, host.id, is_fenced, answer);
            self.note(checked);
        }
        for index in (0..).take(self.committed.len()) {
            let checked = self.check_replica(image, host, is_fenced, index);
            self.note(checked);
        }
    }

    /// I44: who is fenced acknowledges nothing. A batch behind a refused one must not be called out of order, because producers then
    /// start over and write duplicates.
    fn check_answer(
        &mut self,
        now_us: u64,
        id: i32,
        is_fenced: bool,
        (to, message): &(Node, Message),
    ) -> Result<(), String> {
        let Message::Produced { id: (connection, _), partition, number, result } = message else {
            return Ok(());
        };
        let follows_refusal =
            || self.refused_us.get(connection).is_some_and(|at_us| now_us < at_us + REFUSAL_US);
        // A copy that is late on an abandoned connection can be older than the five batches that a log remembers, as in Kafka.
        let is_late_copy = || self.acknowledged.get(&(*to, *partition)).is_some_and(|last| number < last);
        match result {
            Ok(offset) if is_fenced => Err(format!(
                "I44: broker {id} is fenced and acknowledges offset {offset} of partition {partition}"
            )),
            Err(Problem::OutOfOrder) if follows_refusal() && !is_late_copy() => Err(format!(
                "broker {id} calls record {number} of partition {partition} out of order, after it has refused the one before"
            )),
            Ok(_) => {
                let last = self.acknowledged.entry((*to, *partition)).or_default();
                *last = (*last).max(*number);
                Ok(())
            }
            Err(Problem::NotLeader | Problem::NotEnoughReplicas) => {
                self.refused_us.entry(*connection).or_insert(now_us);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// I39: the latest leader has all that is committed. I41, I42, I50: below every high watermark lies the same.
    /// I68: a leader's last stable offset does not go back.
    fn check_replica(
        &mut self,
        image: &MetadataImage,
        host: &Host,
        is_fenced: bool,
        index: i32,
    ) -> Result<(), String> {
        let Some(view) = host.replica(index).map(|replica| replica.view()) else { return Ok(()) };
        let id = host.id;
        if view.is_offline {
            return Err(format!("partition {index} is offline on broker {id}"));
        }
        let seen = self.seen.entry((id, index)).or_default();
        if seen.incarnation != host.incarnation {
            *seen = Seen { incarnation: host.incarnation, ..Seen::default() };
        } else if view.high_watermark.0 < seen.reader.next_offset {
            seen.reader = LogReader::default();
        }
        let committed = &mut self.committed[index.unsigned_abs() as usize];
        if view.is_leader {
            let is_latest =
                || metadata::partition(image, index).is_some_and(|it| it.leader_epoch == view.leader_epoch);
            if view.log_end_offset.0 < committed.len() as i64 && is_latest() {
                let (end, count) = (view.log_end_offset, committed.len());
                return Err(format!(
                    "I39: broker {id} leads partition {index} with {end} of {count} committed records"
                ));
            }
            let (epoch, before) =
                std::mem::replace(&mut seen.stable, (view.leader_epoch, view.last_stable_offset));
            if epoch == view.leader_epoch && before > view.last_stable_offset {
                let now = view.last_stable_offset;
                return Err(format!(
                    "I68: the last stable offset of partition {index} goes from {before} to {now} at broker {id}"
                ));
            }
        }
        let from = seen.reader.next_offset;
        if from == view.high_watermark.0 {
            return Ok(());
        }
        let entries = seen.reader.read(&host.directory_of(index), view.high_watermark.0);
        if seen.reader.next_offset != view.high_watermark.0 {
            let (end, high_watermark) = (seen.reader.next_offset, view.high_watermark.0);
            return Err(format!(
                "I41: broker {id} has a watermark of {high_watermark} in partition {index}, but its files end at {end}"
            ));
        }
        for (offset, found) in (from..).zip(entries) {
            match committed.get(usize::try_from(offset).unwrap_or(usize::MAX)) {
                Some(known) if *known == found => {}
                Some(known) => {
                    return Err(format!(
                        "I42: offset {offset} of partition {index} was committed as {known:?}; broker {id} has {found:?}"
                    ));
                }
                None if !view.is_leader => {
                    return Err(format!(
                        "I41: follower {id} has offset {offset} of partition {index} below its watermark; no leader ever had"
                    ));
                }
                None if is_fenced => {
                    return Err(format!(
                        "I44: broker {id} is fenced and commits offset {offset} of partition {index}"
                    ));
                }
                None => {
                    self.oracle.committed(index, &found.payload)?;
                    committed.push(found);
                }
            }
        }
        Ok(())
    }
}
