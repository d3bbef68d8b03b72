//! The share sessions of this broker, and what happens when they end.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_coordinator::share_partition::session::{
    Partition, SessionFetch, SessionFetched, SessionKey, ShareSessions,
};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use parking_lot::Mutex;

use super::ShareCounters;
use super::live_partitions::LivePartitions;

/// A client's connection as far as share sessions go: when it breaks, they end.
pub struct ShareConnection {
    id: u64,
    sessions: Arc<Sessions>,
}

impl std::fmt::Debug for ShareConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ShareConnection({})", self.id)
    }
}

impl ShareConnection {
    /// A number that no other connection of this process has.
    pub fn id(&self) -> u64 {
        self.id
    }
}

impl Drop for ShareConnection {
    fn drop(&mut self) {
        let ended = self.sessions.open.lock().remove_connection(self.id);
        for key in ended {
            tracing::debug!(
                group = &*key.group_id,
                member = &*key.member_id,
                "the connection of a share session was closed"
            );
            self.sessions.ended(&key);
        }
    }
}

/// The share sessions of this broker. When one ends, the records of its member go to others.
pub struct Sessions {
    open: Arc<Mutex<ShareSessions>>,
    /// The id of the next connection.
    connections: AtomicU64,
    partitions: Arc<LivePartitions>,
    counters: Arc<ShareCounters>,
}

impl Sessions {
    pub(super) fn new(
        open: Arc<Mutex<ShareSessions>>,
        partitions: &Arc<LivePartitions>,
        counters: &Arc<ShareCounters>,
    ) -> Self {
        Self {
            open,
            connections: AtomicU64::new(1),
            partitions: Arc::clone(partitions),
            counters: Arc::clone(counters),
        }
    }

    /// A connection that has asked for the first time.
    pub fn connected(self: &Arc<Self>) -> ShareConnection {
        ShareConnection { id: self.connections.fetch_add(1, Ordering::Relaxed), sessions: Arc::clone(self) }
    }

    /// Starts or continues a session, and returns the partitions to check.
    pub fn fetch(&self, key: &SessionKey, fetch: SessionFetch<'_>) -> Result<Vec<Partition>, ErrorCode> {
        let SessionFetched { partitions, ended } = self.open.lock().fetch(key, fetch)?;
        for ended in ended {
            self.counters.sessions_replaced.add(1);
            self.ended(&ended);
        }
        Ok(partitions)
    }

    /// A ShareAcknowledge of a session.
    pub fn acknowledge(&self, key: &SessionKey, epoch: i32) -> Result<(), ErrorCode> {
        self.open.lock().acknowledge(key, epoch)
    }

    /// The member ends its session.
    pub fn end(&self, key: &SessionKey) {
        if self.open.lock().remove(key).is_some() {
            self.ended(key);
        }
    }

    /// The session's copy of its member's id. `None`: the session has ended.
    pub(super) fn member_id(&self, key: &SessionKey) -> Option<Text> {
        self.open.lock().member_id(key)
    }

    /// How many sessions there are, and how many partitions they have.
    pub(super) fn counts(&self) -> (usize, usize) {
        self.open.lock().counts()
    }

    fn ended(&self, key: &SessionKey) {
        self.partitions.release(&key.group_id, &key.member_id);
        self.partitions.drop_unused(&key.group_id);
    }
}
