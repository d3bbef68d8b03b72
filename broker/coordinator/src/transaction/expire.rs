//! Aborts transactions that have timed out (I65), and forgets transactional ids that nobody uses.
//!
//! Both use the wall clock, because the log contains the times and the next coordinator must understand them.

use ottla_wire::text::Text;

use super::command::Effects;
use super::decide::Fencing;
use super::records;
use super::{Then, TransactionCoordinator};
use crate::{Now, Ticket};

/// Ids forgotten in one batch: their records must fit one batch of the log.
const TOMBSTONES_PER_APPEND_MAX: usize = 1_000;
/// Transactions that one call aborts. A client can have all of its own time out together, and requests wait while a call runs.
pub(super) const ABORTS_PER_CALL_MAX: usize = 256;
/// A call also stops once they have so many partitions, because each record lists them.
const ABORTED_PARTITIONS_PER_CALL_MAX: usize = 20_000;

impl TransactionCoordinator {
    /// Aborts transactions that have been open for longer than their producer asked for, and raises the producer's epoch. The
    /// producer may be dead or may still write. If it is alive, it learns the new epoch when it tries to abort.
    ///
    /// If there are many, it aborts only the oldest. [`Self::tick`] goes on when those are committed.
    pub fn abort_timed_out(&mut self, now: Now, effects: &mut Effects) {
        if self.leading.is_none() {
            return;
        }
        let is_settled = |id: &&Text| !self.live.get(*id).is_some_and(|live| live.is_changing);
        let ids: Vec<Text> = self
            .durable
            .timed_out(now.wall_ms)
            .filter(is_settled)
            .take(ABORTS_PER_CALL_MAX + 1)
            .cloned()
            .collect();
        let mut partitions = 0;
        for (aborted, id) in ids.into_iter().enumerate() {
            if aborted == ABORTS_PER_CALL_MAX || partitions >= ABORTED_PARTITIONS_PER_CALL_MAX {
                self.more_aborts_after = Some(Ticket(self.last_ticket));
                return;
            }
            let view = self.view(now, &id);
            let Some(current) = view.current else { continue };
            partitions += current.partitions.len();
            let next = view.fence(current, Fencing::NoOther).next;
            // A record that cannot be made now cannot be made later either; there is nobody to tell.
            let _ = self.write(&id, &next, Then::TimedOut, effects);
        }
    }

    /// Forgets ids that are at rest and unused for `transactional.id.expiration.ms`. A producer that comes back later is
    /// a new one, with a new producer id.
    pub fn expire_ids(&mut self, now: Now, effects: &mut Effects) {
        if self.leading.is_none() {
            return;
        }
        let unused_since_ms = now.wall_ms.saturating_sub(self.config.id_expiration_ms);
        let is_changing = |id: &Text| self.live.get(id).is_some_and(|live| live.is_changing);
        let expired: Vec<Text> = self
            .durable
            .transactions()
            .filter(|(id, found)| {
                found.state.is_at_rest() && found.last_update_ms <= unused_since_ms && !is_changing(id)
            })
            .map(|(id, _)| id.clone())
            .collect();
        for ids in expired.chunks(TOMBSTONES_PER_APPEND_MAX) {
            let tombstones: Result<Vec<_>, _> = ids.iter().map(records::tombstone).collect();
            if let Ok(tombstones) = tombstones {
                self.append(ids.to_vec(), tombstones, Then::Expired, effects);
            }
        }
    }
}
