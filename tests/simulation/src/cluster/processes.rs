//! The processes of brokers: which ones live, and how they start and end.

use super::administrators::Administrators;
use super::network::{CONTROLLERS, Node};
use super::trouble::Cure;
use super::{Cluster, Event, at};
use crate::metadata;

/// The last few batches of a log.
pub(super) const TAIL_BYTES: u64 = 400;

impl Cluster {
    pub(super) fn nodes(&self) -> Vec<Node> {
        let controllers = (0..self.plan.controllers).map(|at| CONTROLLERS + i32::try_from(at).unwrap_or(0));
        (1..=self.plan.brokers).chain(controllers).collect()
    }

    pub(super) fn is_live(&self, id: i32) -> bool {
        let (image, broker) = (self.quorum.latest(), &self.brokers[at(id)]);
        // Its registration must be the present process's: else the image tells of the one before.
        broker.is_up() && !metadata::is_fenced(image, id) && metadata::broker_epoch(image, id) == broker.epoch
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
        if !self.brokers[at(id)].is_up() {
            return;
        }
        if self.trace {
            eprintln!("{:>10} us  broker {id} ends, power lost: {loses_power}", self.now_us());
        }
        self.end_process(id, false);
        if loses_power {
            // A broker cannot notice a loss that lies behind its last checkpoint.
            let lost_max = if self.trouble.chance(500) { TAIL_BYTES } else { u64::MAX };
            self.brokers[at(id)]
                .lose_power(|unsynced| unsynced - self.trouble.between(0, unsynced.min(lost_max)));
        }
        let after = self.trouble.between(50_000, 8_000_000);
        self.schedule(after, Event::Cure(Cure::Start(id)));
    }

    /// A controlled shutdown is through.
    pub(super) fn stop_cleanly(&mut self, id: i32) {
        self.end_process(id, true);
        let after = self.trouble.between(50_000, 3_000_000);
        self.schedule(after, Event::Cure(Cure::Start(id)));
    }

    /// The process ends, and all its connections break.
    pub(super) fn end_process(&mut self, id: i32, is_clean: bool) {
        let host = &mut self.brokers[at(id)];
        host.enter(self.agenda.now_us());
        host.stop(is_clean);
        let epoch = host.epoch;
        for connection in self.connections.to((id, host.incarnation)) {
            self.break_connection(connection);
        }
        let after = self.trouble.between(500, 50_000);
        self.schedule(after, Event::SessionBroken(id, epoch));
    }

    /// A process starts, unless one runs.
    pub(super) fn start_broker(&mut self, id: i32) {
        if !self.brokers[at(id)].is_up() {
            Administrators::restore_backups(&self.brokers[at(id)]);
            let latest = self.quorum.latest().clone();
            self.step(id, |host| host.start(&latest));
        }
    }
}
