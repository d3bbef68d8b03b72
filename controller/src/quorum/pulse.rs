//! Lets Raft sleep between heartbeats.
//!
//! openraft ticks five times per heartbeat interval on every controller, to see whether a heartbeat or an election is due. Each tick wakes
//! an idle node. So we switch the ticks off while nothing can be due by surprise. A leader gets its heartbeats from here. A follower needs
//! ticks only once its leader is silent, which is long before an election timeout can end.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::leadership::Leadership;
use crate::state_machine::Raft;

/// See the module.
pub(crate) struct Pulse {
    pub(crate) raft: Raft,
    pub(crate) leadership: Leadership,
    /// When the leader was last heard of.
    pub(crate) heard: Arc<Mutex<Instant>>,
    /// The first value of `heard`, which is not that of a message.
    pub(crate) started: Instant,
    pub(crate) heartbeat_interval: Duration,
    /// The time without a message from the leader after which it counts as silent.
    pub(crate) silence: Duration,
}

impl Pulse {
    /// Runs until the controller stops.
    pub(crate) async fn keep(self, stop: CancellationToken) {
        stop.run_until_cancelled(self.run()).await;
    }

    async fn run(&self) {
        let mut leaders = self.leadership.watch();
        loop {
            leaders.mark_unchanged();
            let (now, leads) = (Instant::now(), self.raft.is_leader());
            let heard = Some(*self.heard.lock()).filter(|heard| !leads && *heard != self.started);
            let silent_at = heard.map(|heard| heard + self.silence).filter(|at| now < *at);
            self.raft.runtime_config().tick(!leads && silent_at.is_none());
            if leads && self.raft.trigger().heartbeat().await.is_err() {
                return;
            }
            tokio::select! {
                () = tokio::time::sleep_until(silent_at.unwrap_or(now + self.heartbeat_interval)) => {}
                changed = leaders.changed() => if changed.is_err() { return },
            }
        }
    }
}
