//! The processes of brokers: which ones live, and how they end.

use super::network::{CONTROLLERS, Node};
use super::trouble::Cure;
use super::{Cluster, Event, at};
use crate::metadata;

impl Cluster {
    pub(super) fn nodes(&self) -> Vec<Node> {
        let controllers = (0..self.plan.controllers).map(|at| CONTROLLERS + i32::try_from(at).unwrap_or(0));
        (1..=self.plan.brokers).chain(controllers).collect()
    }

    pub(super) fn is_live(&self, id: i32) -> bool {
        let (image, broker) = (self.quorum.latest(), &self.brokers[at(id)]);
        // Its registration must be the present process's: else the image tells of the one before.
        broker.is_up && !metadata::is_fenced(image, id) && metadata::broker_epoch(image, id) == broker.epoch
    }

    /// All nodes are alive, and every partition has all its replicas in sync: replicas that lost data have it again.
    pub(super) fn is_repaired(&self) -> bool {
        let image = self.quorum.latest();
        (1..=self.plan.brokers).all(|id| self.is_live(id))
            && (0..self.plan.partitions).all(|index| {
                metadata::partition(image, index)
                    .is_some_and(|partition| partition.isr.len() == partition.replicas.len())
            })
    }

    /// The process ends without a word; with `loses_power` the disk keeps the synced part and some of the rest.
    pub(super) fn kill(&mut self, id: i32, loses_power: bool) {
        if !self.brokers[at(id)].is_up {
            return;
        }
        let mut random = self.trouble.clone();
        self.trouble.draw();
        if self.trace {
            eprintln!("{:>10} us  broker {id} ends, power lost: {loses_power}", self.now_us());
        }
        self.end_process(id, |synced_end, end| {
            loses_power.then(|| {
                let lost = random.below(u64::try_from(end - synced_end).unwrap_or(0) + 1);
                end - i64::try_from(lost).unwrap_or(0)
            })
        });
        let after = self.trouble.between(50_000, 8_000_000);
        self.schedule(after, Event::Cure(Cure::Start(id)));
    }

    /// The process ends; `cut` says what is left of logs, by what is synced and what there is.
    pub(super) fn end_process(&mut self, id: i32, cut: impl FnMut(i64, i64) -> Option<i64>) {
        let epoch = self.brokers[at(id)].epoch;
        self.broker(id).stop(false, cut);
        self.broker(id).paused_until_us = 0;
        self.note_end(id, epoch);
    }

    /// A controlled shutdown is through.
    pub(super) fn stop_cleanly(&mut self, id: i32) {
        let epoch = self.brokers[at(id)].epoch;
        self.broker(id).stop(true, |_, _| None);
        self.note_end(id, epoch);
        let after = self.trouble.between(50_000, 3_000_000);
        self.schedule(after, Event::Cure(Cure::Start(id)));
    }

    fn note_end(&mut self, id: i32, epoch: i64) {
        // All clients of the process see their connection break.
        let after = self.trouble.between(500, 50_000);
        self.schedule(after, Event::SessionBroken(id, epoch));
    }
}
