//! Decides one entry on a thread of its own. However long a command takes, the leader answers heartbeats meanwhile.
//!
//! For the leader, a round is like an entry that is on its way: it has looked at the image and the leases once, at its start, and
//! nothing else is decided until it has ended.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use ottla_metadata::image::{BrokerId, MetadataImage};
use ottla_proto::controller::command::Command;
use tokio::task::JoinHandle;

use super::batch::Batch;
use super::remembered::Remembered;
use super::{Ask, Chore, LeaderOptions};

/// What the leader lends to a round. It gets back what did not fit into the entry.
pub(super) struct Backlog {
    pub(super) chores: VecDeque<Chore>,
    pub(super) asks: VecDeque<Ask>,
    pub(super) remembered: Remembered,
}

/// A round that is running.
pub(super) struct Round {
    /// The leadership that began it.
    pub(super) term: u64,
    /// Whether the last entry in its image was left out.
    pub(super) follows_refused: Option<bool>,
    /// How many asks it has.
    pub(super) asks: usize,
    pub(super) thread: JoinHandle<(Batch, Backlog)>,
}

/// Starts the thread of a round. `held`: the brokers whose leases are running.
pub(super) fn decide(
    image: Arc<MetadataImage>,
    options: Arc<LeaderOptions>,
    mut backlog: Backlog,
    held: BTreeSet<BrokerId>,
) -> JoinHandle<(Batch, Backlog)> {
    tokio::task::spawn_blocking(move || {
        let Backlog { chores, asks, remembered } = &mut backlog;
        asks.make_contiguous().sort_by_key(is_for_client);
        let batch = Batch::decide(image, &options, chores, asks, remembered, |id| held.contains(&id));
        (batch, backlog)
    })
}

/// Waits for the end of the round; for ever if there is none, or if the runtime stops.
pub(super) async fn ended(round: &mut Option<Round>) -> (Round, Batch, Backlog) {
    if let Some(running) = round {
        let ended = (&mut running.thread).await;
        match (round.take(), ended) {
            (Some(round), Ok((batch, backlog))) => return (round, batch, backlog),
            (_, Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            _ => {}
        }
    }
    std::future::pending().await
}

/// What nodes ask for themselves comes first, because writes can wait for it.
fn is_for_client(ask: &Ask) -> bool {
    let Ask::Command(command, _) = ask else { return false };
    !matches!(
        command.command,
        Some(
            Command::AlterPartitions(_)
                | Command::AllocateProducerIds(_)
                | Command::AssignReplicasToDirectories(_)
                | Command::ReportLogs(_)
                | Command::ReportDeletedFolders(_)
                | Command::RegisterController(_)
        )
    )
}
