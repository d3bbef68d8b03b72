//! The members of a classic group, and the ids that future members were given.

use std::collections::{BTreeMap, btree_map};

use bytes::Bytes;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use crate::RequestToken;
use crate::group::command::{JoinReply, Protocol, Reply, SyncReply};
use crate::group::records::{own, own_bytes};
use crate::group::state::StoredMember;
use crate::group::timers::Deadline;
use crate::memory;

/// A member of a group.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) member_id: Text,
    pub(crate) group_instance_id: Option<Text>,
    pub(crate) client_id: Text,
    pub(crate) client_host: Text,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) session_timeout_ms: i32,
    pub(crate) protocols: Vec<Protocol>,
    pub(crate) assignment: Bytes,
    /// A JoinGroup that waits for the others to join.
    pub(crate) awaiting_join: Option<RequestToken>,
    /// A SyncGroup that waits for the leader's assignment.
    pub(crate) awaiting_sync: Option<RequestToken>,
    /// It has not completed a join yet: it cannot send heartbeats, because it does not know its id.
    pub(crate) is_new: bool,
    pub(crate) session: Deadline,
}

impl Member {
    /// Its metadata of a protocol; empty if it does not know that.
    pub(crate) fn metadata(&self, protocol: Option<&Text>) -> Bytes {
        let found = self.protocols.iter().find(|known| Some(&known.name) == protocol);
        found.map(|known| known.metadata.clone()).unwrap_or_default()
    }

    pub(crate) fn is_static(&self) -> bool {
        self.group_instance_id.is_some()
    }

    /// Without its protocols; see [`crate::memory`].
    pub(super) fn memory_bytes(&self) -> usize {
        memory::of_member(&self.member_id, self.texts_bytes()) + memory::of_bytes(&self.assignment)
    }

    /// Refuses the requests that it has waiting. A JoinGroup's answer names `member_id`.
    pub(super) fn refuse_waiting(
        &mut self,
        replies: &mut Vec<(RequestToken, Reply)>,
        error: ErrorCode,
        member_id: &Text,
    ) {
        if let Some(token) = self.awaiting_join.take() {
            replies.push((token, Reply::Join(JoinReply::refused(error, member_id.clone()))));
        }
        if let Some(token) = self.awaiting_sync.take() {
            replies.push((token, Reply::Sync(SyncReply::refused(error))));
        }
    }

    fn texts_bytes(&self) -> usize {
        memory::of_all(self.group_instance_id.iter().chain([&self.client_id, &self.client_host]))
    }

    /// All that it has told; see [`crate::memory`].
    pub(crate) fn told_bytes(&self) -> usize {
        self.texts_bytes() + protocols_bytes(&self.protocols)
    }

    pub(super) fn from_stored(stored: &StoredMember, protocol: Option<&Text>) -> Self {
        let name = protocol.cloned().unwrap_or_default();
        Self {
            member_id: stored.member_id.clone(),
            group_instance_id: stored.group_instance_id.clone(),
            client_id: stored.client_id.clone(),
            client_host: stored.client_host.clone(),
            rebalance_timeout_ms: stored.rebalance_timeout_ms,
            session_timeout_ms: stored.session_timeout_ms,
            protocols: vec![Protocol { name, metadata: stored.subscription.clone() }],
            assignment: stored.assignment.clone(),
            awaiting_join: None,
            awaiting_sync: None,
            is_new: false,
            session: Deadline::default(),
        }
    }
}

/// Protocols that do not keep a request's frame alive.
pub(crate) fn own_protocols(protocols: &[Protocol]) -> Vec<Protocol> {
    let one = |known: &Protocol| Protocol { name: own(&known.name), metadata: own_bytes(&known.metadata) };
    protocols.iter().map(one).collect()
}

/// See [`crate::memory`].
pub(crate) fn protocols_bytes(protocols: &[Protocol]) -> usize {
    let one = |known: &Protocol| memory::of_bytes(known.name.as_bytes()) + memory::of_bytes(&known.metadata);
    protocols.iter().map(one).sum()
}

/// Member ids that were handed out and not used yet (KIP-394).
#[derive(Debug, Default)]
pub(crate) struct PendingMembers {
    sessions: BTreeMap<Text, Deadline>,
    ids_bytes: usize,
}

impl PendingMembers {
    pub(crate) fn len(&self) -> usize {
        self.sessions.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    pub(crate) fn get_mut(&mut self, member_id: &Text) -> Option<&mut Deadline> {
        self.sessions.get_mut(member_id)
    }

    /// The id must be a new one.
    pub(crate) fn insert(&mut self, member_id: Text, session: Deadline) {
        self.ids_bytes += memory::of_bytes(member_id.as_bytes());
        self.sessions.insert(member_id, session);
    }

    pub(crate) fn remove(&mut self, member_id: &Text) -> Option<Deadline> {
        let session = self.sessions.remove(member_id)?;
        self.ids_bytes -= memory::of_bytes(member_id.as_bytes());
        Some(session)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.sessions.len() * memory::MEMBER_BYTES + self.ids_bytes
    }
}

impl IntoIterator for PendingMembers {
    type Item = (Text, Deadline);
    type IntoIter = btree_map::IntoIter<Text, Deadline>;

    fn into_iter(self) -> Self::IntoIter {
        self.sessions.into_iter()
    }
}
