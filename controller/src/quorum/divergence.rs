//! Notices that a leader lacks entries that this controller has applied (I12).
//!
//! Raft rules that out only if no majority forgets what it has acknowledged. A majority does forget if its disks are restored from backups
//! that are older than this one's. openraft trusts what is committed: it would report a match, and continue on a different state.
//!
//! So this controller refuses such a leader, and the majority decides who is right. A leader that commits without this controller has the
//! majority: then this one ends, and joins as a new member at its next start. Otherwise the others refuse it too, and elect another.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;

use crate::identity::Identity;
use crate::state_machine::StateMachine;
use crate::store::SledStore;
use crate::types::{LogId, Vote};

/// See the module.
pub(crate) struct Divergence {
    identity: Arc<Identity>,
    store: SledStore,
    machine: StateMachine,
    /// Ends the node.
    failed: Arc<watch::Sender<Option<String>>>,
    /// Its heartbeats may name no entry, but they must not keep this controller from electing another.
    refused_leader: Mutex<Option<Vote>>,
}

impl Divergence {
    pub(crate) fn new(
        identity: &Arc<Identity>,
        store: &SledStore,
        machine: &StateMachine,
        failed: &Arc<watch::Sender<Option<String>>>,
    ) -> Self {
        Self {
            identity: Arc::clone(identity),
            store: store.clone(),
            machine: machine.clone(),
            failed: Arc::clone(failed),
            refused_leader: Mutex::default(),
        }
    }

    /// Call this before Raft gets a leader's request. `named`: the entries of the leader's log that the request names.
    pub(crate) async fn check(
        &self,
        leader: Vote,
        named: impl Iterator<Item = LogId>,
        committed: Option<LogId>,
    ) -> Result<(), Status> {
        let was_refused = *self.refused_leader.lock() == Some(leader);
        if !was_refused && !self.is_contradicted(leader, named.chain(committed))? {
            return Ok(());
        }
        *self.refused_leader.lock() = Some(leader);
        let node_id = leader.leader_id.voted_for.node_id;
        let text = format!(
            "controller {} has committed metadata that controller {node_id} does not have, probably because they were restored from \
             backups of different ages",
            self.identity.raft_id().node_id
        );
        if committed.is_some_and(|committed| committed.leader_id.term == leader.leader_id.term) {
            let identity = Arc::clone(&self.identity);
            let noted = tokio::task::spawn_blocking(move || identity.note_divergence()).await;
            noted.map_err(std::io::Error::other)?.map_err(std::io::Error::other)?;
            self.failed.send_replace(Some(format!(
                "{text}. The majority has continued without it. Start this node again: it then moves its metadata aside and copies theirs"
            )));
        } else if !was_refused {
            tracing::error!("{text}; waiting to see which of them has the majority");
        }
        Err(Status::failed_precondition(text))
    }

    fn is_contradicted(&self, leader: Vote, named: impl Iterator<Item = LogId>) -> std::io::Result<bool> {
        let (Some(applied), _) = self.machine.image_at() else { return Ok(false) };
        let mut differs = false;
        // If two logs agree on an entry, they agree on all before it. So only the last of the older ones is looked up.
        let mut older: Option<LogId> = None;
        for theirs in named {
            let (term, applied_term) = (theirs.leader_id.term, applied.leader_id.term);
            // Terms never fall along a log.
            differs |= theirs.index <= applied.index && term > applied_term;
            differs |= theirs.index >= applied.index && term < applied_term;
            if theirs.index < applied.index && term < applied_term {
                older = older.max(Some(theirs));
            }
        }
        if let Some(theirs) = older.filter(|_| !differs) {
            // Just after a snapshot has arrived, the log can still have older entries that were never committed. It ends before the snapshot.
            let is_applied_from_log = self.store.log_id_at(applied.index)? == Some(applied);
            differs =
                is_applied_from_log && self.store.log_id_at(theirs.index)?.is_some_and(|ours| ours != theirs);
        }
        // A deposed leader may have entries that were never committed. Raft tells it that it is deposed.
        Ok(differs
            && self.store.position()?.vote.is_none_or(|vote| vote.leader_id.term <= leader.leader_id.term))
    }
}
