//! The applied state: the metadata image, and the entries for followers.
//!
//! It is in memory. After a restart, it is built from the newest snapshot file and the log after it.
//!
//! Every node leaves out an entry that contradicts the state (`ottla_metadata::refused`). If this version does not understand an
//! entry, the controller no longer knows the correct state. It must not stop for that, because during a rolling upgrade or
//! downgrade the quorum would stop too. It stores the log and votes, but applies nothing more and does not lead
//! ([`crate::quorum::stand_aside`]). It tries again at the next start and with the next snapshot.

mod history;
pub(crate) mod snapshot_file;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use ottla_files::Fault;
use ottla_metadata::image::{LogIndex, MetadataImage};
use ottla_proto::metadata::MetadataBatch;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;

use crate::identity::Identity;
use crate::types::{
    Applied, LogId, Membership, Snapshot, SnapshotMeta, StoredMembership, TypeConfig, image_index,
};
pub(crate) use history::Next;
use history::{Held, History};
use snapshot_file::SnapshotFile;

/// The handle of Raft, which runs this state machine.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// A snapshot that there was no room for is written again after so long.
const WRITE_RETRY_PAUSE: Duration = Duration::from_secs(2);

/// What is applied, and from where it came.
#[derive(Debug, Clone, Default)]
struct Position {
    last_applied: Option<LogId>,
    membership: StoredMembership,
    snapshot: Option<SnapshotMeta>,
    /// Whether the last entry with records was left out; `None`: it came with a snapshot.
    has_refused: Option<bool>,
}

struct Shared {
    file: SnapshotFile,
    /// Remembers that this disk votes as soon as that is committed.
    identity: Option<Arc<Identity>>,
    image: ArcSwap<MetadataImage>,
    position: Mutex<Position>,
    history: Mutex<History>,
    /// Index of the last applied entry.
    applied: watch::Sender<i64>,
    /// Why nothing further can be applied here.
    unreadable: watch::Sender<Option<String>>,
    /// Bytes of records that were applied since the newest snapshot.
    bytes_since_snapshot: AtomicU64,
    /// The same since this controller started.
    applied_bytes: AtomicU64,
    /// How many snapshots were written or taken in.
    snapshots: AtomicU64,
}

/// The state machine. Clones share it.
#[derive(Clone)]
pub(crate) struct StateMachine(Arc<Shared>);

impl StateMachine {
    /// Reads the newest snapshot of a directory, if there is one. Blocks.
    pub(crate) fn open(directory: PathBuf, identity: Option<Arc<Identity>>) -> io::Result<Self> {
        let (file, snapshot) = SnapshotFile::open(directory)?;
        let machine = Self(Arc::new(Shared {
            file,
            identity,
            image: ArcSwap::default(),
            position: Mutex::default(),
            history: Mutex::default(),
            applied: watch::Sender::new(-1),
            unreadable: watch::Sender::new(None),
            bytes_since_snapshot: AtomicU64::new(0),
            applied_bytes: AtomicU64::new(0),
            snapshots: AtomicU64::new(0),
        }));
        if let Some(snapshot) = snapshot {
            machine.load(&snapshot)?;
        }
        Ok(machine)
    }

    /// The state now.
    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        self.0.image.load_full()
    }

    /// The last applied entry's term and index, and the image there.
    pub(crate) fn image_at(&self) -> (Option<LogId>, Arc<MetadataImage>) {
        let position = self.0.position.lock();
        (position.last_applied, self.image())
    }

    /// Bytes of records that were applied since the newest snapshot.
    pub(crate) fn bytes_since_snapshot(&self) -> u64 {
        self.0.bytes_since_snapshot.load(Ordering::Relaxed)
    }

    /// Bytes of records that were applied since this controller started.
    pub(crate) fn applied_bytes(&self) -> u64 {
        self.0.applied_bytes.load(Ordering::Relaxed)
    }

    /// How many snapshots were written or taken in.
    pub(crate) fn snapshots(&self) -> u64 {
        self.0.snapshots.load(Ordering::Relaxed)
    }

    /// Where the voters are, when the membership is another than at `seen`, which then is this one.
    pub(crate) fn new_voter_endpoints(&self, seen: &mut Option<LogId>) -> Vec<String> {
        let position = self.0.position.lock();
        let at = *position.membership.log_id();
        if at == *seen {
            return Vec::new();
        }
        *seen = at;
        let membership = position.membership.membership();
        let voters = membership.voter_ids();
        voters.filter_map(|id| membership.get_node(&id)).map(|node| node.addr.clone()).collect()
    }

    /// Index of the last applied entry, as it moves.
    pub(crate) fn watch_applied(&self) -> watch::Receiver<i64> {
        self.0.applied.subscribe()
    }

    /// Why this version cannot apply what is committed, as it changes; `None`: it can.
    pub(crate) fn watch_unreadable(&self) -> watch::Receiver<Option<String>> {
        self.0.unreadable.subscribe()
    }

    /// The same, now.
    pub(crate) fn unreadable(&self) -> Option<String> {
        self.0.unreadable.borrow().clone()
    }

    /// Whether the state here is not the committed one, and will not be.
    pub(crate) fn is_unreadable(&self) -> bool {
        self.0.unreadable.borrow().is_some()
    }

    /// Whether the last entry with records was left out; `None`: not known.
    pub(crate) fn has_refused(&self) -> Option<bool> {
        self.0.position.lock().has_refused
    }

    /// What follows an index for a follower.
    pub(crate) fn next(&self, index: i64) -> Next {
        self.0.history.lock().next(index)
    }

    /// What is applied is committed: nobody takes it back. On disk before anything else can happen to the membership: who
    /// has had a vote and has none does not ask for one by itself. Blocks the first time.
    fn note_own_vote(&self, membership: &Membership) -> io::Result<()> {
        let Some(identity) = &self.0.identity else { return Ok(()) };
        if identity.has_voted() || !membership.voter_ids().any(|id| id == identity.raft_id()) {
            return Ok(());
        }
        identity.note_voter().map_err(io::Error::other)
    }

    fn load(&self, snapshot: &Snapshot) -> io::Result<()> {
        self.note_own_vote(snapshot.meta.last_membership.membership())?;
        let index = snapshot.meta.last_log_id.as_ref().map_or(-1, image_index);
        let image = snapshot_file::to_image(index, &snapshot.snapshot);
        let mut position = self.0.position.lock();
        position.last_applied = snapshot.meta.last_log_id;
        position.membership = snapshot.meta.last_membership.clone();
        position.snapshot = Some(snapshot.meta.clone());
        position.has_refused = None;
        self.0.bytes_since_snapshot.store(0, Ordering::Relaxed);
        self.0.snapshots.fetch_add(1, Ordering::Relaxed);
        let image = match image {
            Ok(image) => image,
            Err(error) => {
                // Under the lock: nobody writes the image that is here as one of that position.
                self.give_up(format!("cannot read the metadata snapshot up to entry {index}: {error}"));
                return Ok(());
            }
        };
        self.0.unreadable.send_replace(None);
        self.0.image.store(Arc::new(image));
        self.0.history.lock().restart(index);
        drop(position);
        self.0.applied.send_replace(index);
        Ok(())
    }

    /// Writes a snapshot; false: there is a newer one. An error ends this controller: where only the disk is full, or too many files
    /// are open, it waits until that has passed.
    async fn keep(&self, snapshot: &Snapshot) -> io::Result<bool> {
        loop {
            let (machine, snapshot) = (self.clone(), snapshot.clone());
            let written = tokio::task::spawn_blocking(move || {
                machine.0.file.replace(&snapshot.meta, &snapshot.snapshot)
            });
            match written.await.map_err(io::Error::other)? {
                Err(error) if Fault::of(&error).is_passing() => {
                    tracing::error!(%error, "cannot write a snapshot of the metadata; trying again");
                    tokio::time::sleep(WRITE_RETRY_PAUSE).await;
                }
                written => return written,
            }
        }
    }

    /// Applies nothing further.
    fn give_up(&self, reason: String) {
        tracing::error!(
            reason,
            "this controller cannot read the committed metadata: it votes, but does not lead. If the node \
             ran a newer version of Ottla before, reinstall that version"
        );
        self.0.unreadable.send_replace(Some(reason));
    }

    /// An error: the state after the entry is not known here.
    fn apply_entry(&self, entry: &crate::types::Entry) -> Result<Applied, String> {
        let index = image_index(&entry.log_id);
        let batch = match &entry.payload {
            EntryPayload::Normal(batch) => batch.0.clone(),
            EntryPayload::Blank | EntryPayload::Membership(_) => Bytes::new(),
        };
        let bytes = u64::try_from(batch.len()).unwrap_or(u64::MAX);
        self.0.bytes_since_snapshot.fetch_add(bytes, Ordering::Relaxed);
        self.0.applied_bytes.fetch_add(bytes, Ordering::Relaxed);
        let MetadataBatch { records, follows_refused } =
            MetadataBatch::decode(batch.clone()).map_err(|error| format!("entry {index}: {error}"))?;
        if let (Some(theirs), Some(ours)) = (follows_refused, self.has_refused())
            && theirs != ours
        {
            return Err(format!(
                "entry {index} is based on a different state from this controller's: the leader ran a version \
                 that validates entries differently"
            ));
        }
        let (image, _) = self
            .0
            .image
            .load()
            .apply_committed(LogIndex(index), &records)
            .map_err(|error| error.to_string())?;
        let is_refused = image.has_refused_last();
        if is_refused {
            let reason = image.refused().newest.back().map(|entry| entry.reason.clone());
            tracing::error!(
                index,
                reason,
                "an entry in the metadata log contradicts earlier ones: all nodes skip it"
            );
        }
        let mut position = self.0.position.lock();
        if !records.is_empty() {
            position.has_refused = Some(is_refused);
        }
        position.last_applied = Some(entry.log_id);
        if let EntryPayload::Membership(membership) = &entry.payload {
            position.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
        }
        self.0.image.store(Arc::new(image));
        self.0.history.lock().push(Held::new(
            index,
            entry.log_id.leader_id.term,
            Bytes::copy_from_slice(&batch),
            is_refused,
        ));
        drop(position);
        self.0.applied.send_replace(index);
        Ok(Applied { is_refused })
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (position, image) = {
            let position = self.0.position.lock();
            if self.is_unreadable() {
                return Err(io::Error::other("the committed metadata cannot be read"));
            }
            self.0.bytes_since_snapshot.store(0, Ordering::Relaxed);
            (position.clone(), self.image())
        };
        let meta = SnapshotMeta { last_log_id: position.last_applied, last_membership: position.membership };
        let term = meta.last_log_id.as_ref().map_or(0, |id| id.leader_id.term);
        let body = tokio::task::spawn_blocking(move || snapshot_file::from_image(&image, term));
        let snapshot = Snapshot { meta, snapshot: body.await.map_err(io::Error::other)? };
        if self.keep(&snapshot).await? {
            self.0.position.lock().snapshot = Some(snapshot.meta.clone());
            self.0.snapshots.fetch_add(1, Ordering::Relaxed);
        }
        Ok(snapshot)
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let position = self.0.position.lock();
        Ok((position.last_applied, position.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            if let EntryPayload::Membership(membership) = &entry.payload {
                let (machine, membership) = (self.clone(), membership.clone());
                tokio::task::spawn_blocking(move || machine.note_own_vote(&membership))
                    .await
                    .map_err(io::Error::other)??;
            }
            // Raft counts it as applied; after a restart it comes again. Changes of the membership are Raft's own.
            if self.is_unreadable() {
                if let (EntryPayload::Membership(_), Some(responder)) = (&entry.payload, responder) {
                    responder.send(Applied::default());
                }
                continue;
            }
            match self.apply_entry(&entry) {
                Ok(applied) => {
                    if let Some(responder) = responder {
                        responder.send(applied);
                    }
                }
                Err(reason) => self.give_up(reason),
            }
        }
        Ok(())
    }

    /// Without a state there is nothing to write: the log stays as it is.
    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Self> {
        (!self.is_unreadable()).then(|| self.clone())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, body: Bytes) -> io::Result<()> {
        let snapshot = Snapshot { meta: meta.clone(), snapshot: body };
        // On disk before it counts: the log before it is purged next.
        self.keep(&snapshot).await?;
        let machine = self.clone();
        tokio::task::spawn_blocking(move || machine.load(&snapshot)).await.map_err(io::Error::other)?
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        if self.0.position.lock().snapshot.is_none() {
            return Ok(None);
        }
        let machine = self.clone();
        tokio::task::spawn_blocking(move || machine.0.file.read()).await.map_err(io::Error::other)?
    }
}
