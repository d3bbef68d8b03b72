//! Checks whether a broker is still alive after its session broke, or if it does not connect after a change of leadership.
//!
//! If a broker died together with the last leader, this leader has never seen a session that could break. If the broker's port
//! refuses connections, its process has ended. If nothing answers, that proves nothing, and the lease or the grace period
//! continues.

use std::time::Duration;

use ottla_metadata::image::{BrokerEpoch, BrokerId};
use tokio::sync::mpsc;

use super::Life;
use crate::network::refuses;

const DIAL_TIMEOUT: Duration = Duration::from_secs(1);

/// A process that is killed closes its sockets one after another: its listener may answer a little longer than its session.
const DIALS_APART: Duration = Duration::from_millis(20);

/// Asks each broker until it refuses, at most so often.
pub(super) fn start(
    brokers: Vec<(BrokerId, BrokerEpoch, String)>,
    dials_max: u32,
    lives: &mpsc::Sender<Life>,
) {
    for (id, epoch, address) in brokers {
        let lives = lives.clone();
        tokio::spawn(async move {
            for _ in 0..dials_max {
                if refuses(&address, DIAL_TIMEOUT).await {
                    // The task is gone only when the node stops.
                    drop(lives.send(Life::Refused(id, epoch)).await);
                    break;
                }
                tokio::time::sleep(DIALS_APART).await;
            }
        });
    }
}
