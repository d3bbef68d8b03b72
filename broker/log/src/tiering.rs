//! What tiered storage needs from a log. The log itself knows only its local records: for it, the local start is the start.

use std::path::Path;

use bytes::Bytes;
use ottla_files::Durability;
use ottla_ids::{LeaderEpoch, Offset};

use crate::error::LogError;
use crate::fs;

/// The files that tiered storage keeps in a log's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TierFile {
    /// Lists the records in the store.
    Index,
    /// A second copy of the log start. The store can rebuild the rest of a lost index, but not that.
    Start,
}

impl TierFile {
    fn name(self) -> &'static str {
        match self {
            Self::Index => "tier-index",
            Self::Start => "tier-start",
        }
    }

    /// The content of the file in a log's directory; `None` if there is no such file.
    pub fn read(self, directory: &Path) -> Result<Option<Vec<u8>>, LogError> {
        let path = directory.join(self.name());
        match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(LogError::io("cannot read", &path)),
        }
    }

    /// Replaces the file. It is on disk when this returns.
    pub fn write(self, directory: &Path, content: &[u8]) -> Result<(), LogError> {
        fs::replace(&directory.join(self.name()), content, Durability::Synced)
    }

    /// Removes both files. After a crash they may be there again.
    pub fn remove_all(directory: &Path) -> Result<(), LogError> {
        [Self::Index, Self::Start].iter().try_for_each(|file| fs::remove(&directory.join(file.name())))
    }
}

/// What records that are only in tiered storage have left behind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Past {
    /// The state of the producers, as the content of a snapshot file.
    pub producers: Bytes,
    /// Their leader epochs, each with its first offset.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}
