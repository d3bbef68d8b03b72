//! Replaces a leader whose process has ended before the election timeout.
//!
//! Raft's followers wait because a silent leader may only be slow. If it is silent *and* its address refuses connections, it is
//! not slow: its process has ended. Then a voter stands for election at once, as in a leadership transfer, and the others vote
//! although the lease of the dead leader has not ended (Raft dissertation, 4.2.3). Elections are safe at any time, so safety does
//! not depend on this. The only risk is to replace a leader that is alive, so both signs are required. A leader behind a firewall
//! that refuses connections still sends messages, and one that is paused or whose host is down refuses nothing. For those, the
//! election timeout applies.
//!
//! To avoid split votes, the voter with the lowest node id stands first. The others follow a little later if there is still no
//! leader.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::TransferLeaderRequest;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{QuorumChanges, voters_of};
use crate::network::refuses;
use crate::state_machine::StateMachine;
use crate::types::RaftId;

/// How often it looks while the leader is silent.
const LOOK: Duration = Duration::from_millis(20);
/// A dial that takes longer tells nothing.
const DIAL_MAX: Duration = Duration::from_millis(500);
/// The next voter stands so much later.
const STAGGER: Duration = Duration::from_millis(100);
/// After standing, the ordinary timeouts have so long to do better.
const PAUSE: Duration = Duration::from_secs(1);

/// Watches over the leader's process.
pub(crate) struct Succession {
    pub(crate) changes: QuorumChanges,
    pub(crate) machine: StateMachine,
    /// When the leader was last heard of.
    pub(crate) heard: Arc<Mutex<Instant>>,
    /// The time without a message from the leader after which it counts as silent. A running leader never pauses for so long.
    pub(crate) silence: Duration,
}

impl Succession {
    /// Runs until the controller stops; does something only while it follows a leader.
    pub(crate) async fn watch(self, stop: CancellationToken) {
        while stop.run_until_cancelled(self.rest()).await.is_some() {
            let Some((leader, rank)) = self.silent_leader() else { continue };
            if stop.run_until_cancelled(self.succeed(leader, rank)).await.is_none() {
                return;
            }
        }
    }

    /// A leader hears of no other one, and has nobody to watch.
    async fn rest(&self) {
        let mut leaders = self.changes.leadership.watch();
        leaders.mark_unchanged();
        if !self.changes.raft.is_leader() || leaders.changed().await.is_err() {
            let heard_ago = self.heard.lock().elapsed();
            tokio::time::sleep(pause(self.silence, heard_ago)).await;
        }
    }

    /// The leader that this voter has not heard of for too long, and how many voters come before this one.
    fn silent_leader(&self) -> Option<(RaftId, u32)> {
        if self.heard.lock().elapsed() < self.silence || self.machine.is_unreadable() {
            return None;
        }
        let metrics = self.changes.metrics();
        let leader = metrics.current_leader.filter(|leader| *leader != metrics.id)?;
        let voters = voters_of(metrics.membership_config.membership());
        rank(voters, leader, metrics.id).map(|rank| (leader, rank))
    }

    async fn succeed(&self, leader: RaftId, rank: u32) {
        let metrics = self.changes.metrics();
        let Some(address) = self.changes.network.address(metrics.membership_config.membership(), leader)
        else {
            return;
        };
        if !refuses(&address, DIAL_MAX).await {
            return;
        }
        tokio::time::sleep(STAGGER * rank).await;
        // Somebody else was elected, or the leader was heard of after all.
        if self.silent_leader().is_none_or(|(silent, _)| silent != leader) {
            return;
        }
        tracing::info!(controller = %leader, "the leader's process has ended: standing for election");
        let vote = self.changes.metrics().vote;
        let transfer = TransferLeaderRequest::new(vote, metrics.id, None);
        if let Err(error) = self.changes.raft.handle_transfer_leader(transfer).await {
            tracing::info!("this controller cannot stand for election: {error}");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The time until the leader can count as silent. Each look before that would wake an idle node for nothing.
fn pause(silence: Duration, heard_ago: Duration) -> Duration {
    if heard_ago < silence { silence.saturating_sub(heard_ago) } else { LOOK }
}

/// How many voters stand before this one when a leader is gone; `None`: it has no vote.
fn rank(voters: impl IntoIterator<Item = RaftId>, leader: RaftId, own: RaftId) -> Option<u32> {
    let heirs = voters.into_iter().filter(|voter| *voter != leader);
    heirs.zip(0..).find(|(voter, _)| *voter == own).map(|(_, rank)| rank)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_look_is_when_the_leader_can_count_as_silent() {
        let after = |heard_ago_ms| pause(Duration::from_millis(300), Duration::from_millis(heard_ago_ms));
        assert_eq!([50, 299].map(after), [250, 1].map(Duration::from_millis));
        assert_eq!([300, 5_000].map(after), [LOOK; 2]);
    }

    #[test]
    fn voters_stand_in_the_order_of_their_ids_without_the_dead_leader() {
        let id = |node_id| RaftId { node_id, incarnation: 7 };
        let voters = [id(1), id(2), id(3)];
        let rank = |leader, own| rank(voters, id(leader), id(own));
        assert_eq!((rank(1, 2), rank(1, 3)), (Some(0), Some(1)));
        assert_eq!((rank(2, 1), rank(2, 3)), (Some(0), Some(1)));
        assert_eq!(rank(3, 3), None, "the leader does not succeed itself");
        assert_eq!(rank(3, 9), None, "an observer has no vote");
    }
}
