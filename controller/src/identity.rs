//! The identity of this controller, stored in its metadata directory.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::types::RaftId;

pub(crate) const NAME: &str = "raft-identity";
const VERSION: u32 = 1;

/// Why a metadata directory cannot be used by this node.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The directory of another node.
    #[error("{path} belongs to node {owner}, but this is node {node_id}; check node.id and metadata.log.dir")]
    Owner {
        /// The file that says so.
        path: String,
        /// Whose it is.
        owner: i32,
        /// Who asked.
        node_id: i32,
    },
    /// Two clusters meet.
    #[error(
        "this node belongs to cluster {ours}, but {from} belongs to cluster {theirs}; two clusters \
             cannot be merged"
    )]
    Cluster {
        /// The cluster of this disk.
        ours: String,
        /// The other one.
        theirs: String,
        /// Who named the other one.
        from: String,
    },
    /// A file of another version, or damaged.
    #[error("{0}: {1}")]
    Broken(String, String),
    /// The disk.
    #[error("{0}: {1}")]
    Io(String, io::Error),
}

/// Renames files of a metadata directory in this order, so that nobody finds them under their names. Those that are not there are none.
/// What was set aside before stays: it may be all that is left of a cluster.
pub(crate) fn set_aside(directory: &Path, names: &[&str]) -> io::Result<()> {
    for name in names {
        let numbered = (2..).map(|number| format!("{name}.{number}.lost"));
        let mut free = std::iter::once(format!("{name}.lost")).chain(numbered);
        let to = free.find(|to| directory.join(to).symlink_metadata().is_err()).unwrap_or_default();
        match fs::rename(directory.join(name), directory.join(to)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => ottla_files::sync_directory(directory)?,
        }
    }
    Ok(())
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Content {
    version: u32,
    raft_id: RaftId,
    /// Empty: not part of a cluster yet.
    cluster_id: String,
    /// This disk has had a vote: without one now it was removed, and does not come back by itself.
    #[serde(default)]
    has_voted: bool,
    /// The majority has continued without entries that this disk has applied (`quorum/divergence.rs`).
    #[serde(default)]
    has_diverged: bool,
    /// The cluster was there before this disk, so the node must not form it.
    #[serde(default)]
    must_join: bool,
}

/// The identity; the cluster id is written as soon as it is known.
#[derive(Debug)]
pub(crate) struct Identity {
    path: PathBuf,
    raft_id: RaftId,
    state: Mutex<State>,
}

#[derive(Debug, Clone)]
struct State {
    cluster_id: String,
    has_voted: bool,
    has_diverged: bool,
    must_join: bool,
}

impl Identity {
    /// Reads the identity of a directory or draws one. Blocks.
    pub(crate) fn open(directory: &Path, node_id: i32) -> Result<Self, IdentityError> {
        let path = directory.join(NAME);
        let name = path.display().to_string();
        let content = match read(&path)? {
            Some(content) => content,
            None => {
                let raft_id = RaftId { node_id, incarnation: rand::random() };
                let content = Content {
                    version: VERSION,
                    raft_id,
                    cluster_id: String::new(),
                    has_voted: false,
                    has_diverged: false,
                    must_join: false,
                };
                write(&path, &content).map_err(|error| IdentityError::Io(name.clone(), error))?;
                content
            }
        };
        if content.version != VERSION {
            let text = format!("unknown version {}; expected {VERSION}", content.version);
            return Err(IdentityError::Broken(name, text));
        }
        if content.raft_id.node_id != node_id {
            return Err(IdentityError::Owner { path: name, owner: content.raft_id.node_id, node_id });
        }
        let state = State {
            cluster_id: content.cluster_id,
            has_voted: content.has_voted,
            has_diverged: content.has_diverged,
            must_join: content.must_join,
        };
        Ok(Self { path, raft_id: content.raft_id, state: Mutex::new(state) })
    }

    pub(crate) fn raft_id(&self) -> RaftId {
        self.raft_id
    }

    /// Empty: not known yet.
    pub(crate) fn cluster_id(&self) -> String {
        self.state.lock().cluster_id.clone()
    }

    /// Whether this disk has ever had a vote.
    pub(crate) fn has_voted(&self) -> bool {
        self.state.lock().has_voted
    }

    /// This disk has a vote, durable on return. Blocks the first time.
    pub(crate) fn note_voter(&self) -> Result<(), IdentityError> {
        self.change(|state| !std::mem::replace(&mut state.has_voted, true))
    }

    /// Whether the metadata on this disk must not be used again.
    pub(crate) fn has_diverged(&self) -> bool {
        self.state.lock().has_diverged
    }

    /// See [`Self::has_diverged`]; durable on return. Blocks the first time.
    pub(crate) fn note_divergence(&self) -> Result<(), IdentityError> {
        self.change(|state| !std::mem::replace(&mut state.has_diverged, true))
    }

    /// The cluster that this node has to join, and must not form.
    pub(crate) fn cluster_to_join(&self) -> Option<String> {
        let state = self.state.lock();
        state.must_join.then(|| state.cluster_id.clone())
    }

    /// See [`Self::cluster_to_join`]; durable on return. Blocks. With the id alone, the next start would form an empty cluster of that
    /// name, and the brokers would take all their logs for those of deleted topics.
    pub(crate) fn note_cluster_to_join(&self, cluster_id: &str) -> Result<(), IdentityError> {
        self.check_cluster(cluster_id, "the log directories")?;
        self.change(|state| {
            (state.cluster_id, state.must_join) = (cluster_id.to_owned(), true);
            true
        })
    }

    /// Refuses another cluster than ours. Empty names agree with everything.
    pub(crate) fn check_cluster(&self, theirs: &str, from: &str) -> Result<(), IdentityError> {
        let ours = self.cluster_id();
        if ours.is_empty() || theirs.is_empty() || *ours == *theirs {
            return Ok(());
        }
        Err(IdentityError::Cluster { ours, theirs: theirs.to_owned(), from: from.to_owned() })
    }

    /// Takes the cluster's id, durable on return: from now on this disk refuses another cluster. Blocks the first time.
    pub(crate) fn adopt_cluster(&self, cluster_id: &str, from: &str) -> Result<(), IdentityError> {
        self.check_cluster(cluster_id, from)?;
        self.change(|state| {
            let is_news = state.cluster_id.is_empty() && !cluster_id.is_empty();
            if is_news {
                cluster_id.clone_into(&mut state.cluster_id);
            }
            is_news
        })
    }

    /// What is changed counts only when it is on disk.
    fn change(&self, change: impl FnOnce(&mut State) -> bool) -> Result<(), IdentityError> {
        let mut state = self.state.lock();
        let mut next = state.clone();
        if !change(&mut next) {
            return Ok(());
        }
        let content = Content {
            version: VERSION,
            raft_id: self.raft_id,
            cluster_id: next.cluster_id.clone(),
            has_voted: next.has_voted,
            has_diverged: next.has_diverged,
            must_join: next.must_join,
        };
        write(&self.path, &content)
            .map_err(|error| IdentityError::Io(self.path.display().to_string(), error))?;
        *state = next;
        Ok(())
    }
}

/// Whose a metadata directory is: node id and cluster, which is empty before there is one. `None`: nobody's yet. Changes nothing.
pub fn owner_of(directory: &Path) -> Result<Option<(i32, String)>, IdentityError> {
    let content = read(&directory.join(NAME))?;
    Ok(content.map(|content| (content.raft_id.node_id, content.cluster_id)))
}

fn read(path: &Path) -> Result<Option<Content>, IdentityError> {
    let name = || path.display().to_string();
    match fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|error| IdentityError::Broken(name(), error.to_string())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(IdentityError::Io(name(), error)),
    }
}

fn write(path: &Path, content: &Content) -> io::Result<()> {
    Ok(ottla_files::replace(path, &[&serde_json::to_vec(content)?])?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_kept_and_refused_to_another_node() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(owner_of(directory.path()).unwrap(), None);
        let first = Identity::open(directory.path(), 1).unwrap();
        first.adopt_cluster("abc", "a test").unwrap();
        assert_eq!(owner_of(directory.path()).unwrap(), Some((1, "abc".to_owned())));
        let again = Identity::open(directory.path(), 1).unwrap();
        assert_eq!((again.raft_id(), again.cluster_id()), (first.raft_id(), "abc".to_owned()));
        assert!(!again.has_voted());
        again.note_voter().unwrap();
        let again = Identity::open(directory.path(), 1).unwrap();
        assert_eq!((again.has_voted(), again.cluster_id()), (true, "abc".to_owned()));
        let error = Identity::open(directory.path(), 2).unwrap_err().to_string();
        assert!(error.contains("belongs to node 1, but this is node 2"), "{error}");
    }

    #[test]
    fn what_is_set_aside_replaces_nothing() {
        let directory = tempfile::tempdir().unwrap();
        for content in ["first", "second", "third"] {
            fs::write(directory.path().join("a"), content).unwrap();
            set_aside(directory.path(), &["a", "b"]).unwrap();
        }
        let read = |name: &str| fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!(["a.lost", "a.2.lost", "a.3.lost"].map(read), ["first", "second", "third"]);
    }

    #[test]
    fn another_cluster_is_refused_by_both_names() {
        let directory = tempfile::tempdir().unwrap();
        let identity = Identity::open(directory.path(), 1).unwrap();
        identity.adopt_cluster("abc", "a test").unwrap();
        let error = identity.adopt_cluster("xyz", "node 3").unwrap_err().to_string();
        assert!(error.contains("abc") && error.contains("xyz") && error.contains("node 3"), "{error}");
    }
}
