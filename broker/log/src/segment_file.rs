//! Builds the names of a segment's files when they are needed. Otherwise every unused log would keep five nearly equal paths in
//! memory. With ten thousand logs, the paths would need more memory than everything else.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_ids::Offset;

use crate::segment::{CLEANED, SWAP, file_name};

/// Something that stands for a path.
pub(crate) trait ToPath {
    /// The path.
    fn to_path(&self) -> Cow<'_, Path>;
}

impl ToPath for Path {
    fn to_path(&self) -> Cow<'_, Path> {
        Cow::Borrowed(self)
    }
}

impl ToPath for PathBuf {
    fn to_path(&self) -> Cow<'_, Path> {
        Cow::Borrowed(self)
    }
}

/// Which file of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Data,
    Offsets,
    Times,
    Transactions,
}

impl Kind {
    fn extension(self) -> &'static str {
        match self {
            Self::Data => "log",
            Self::Offsets => "index",
            Self::Times => "timeindex",
            Self::Transactions => "txnindex",
        }
    }
}

/// A file of a segment. All files of a log share its directory's name.
#[derive(Debug, Clone)]
pub(crate) struct SegmentFile {
    directory: Arc<Path>,
    base_offset: Offset,
    kind: Kind,
    /// It has the name that nobody opens, see [`CLEANED`].
    is_cleaned: bool,
    /// It is in use, but does not have its final name yet; see [`SWAP`].
    is_swap: bool,
}

impl SegmentFile {
    pub(crate) fn new(directory: &Arc<Path>, base_offset: Offset, kind: Kind, is_cleaned: bool) -> Self {
        Self { directory: Arc::clone(directory), base_offset, kind, is_cleaned, is_swap: false }
    }

    /// A file of a compacted segment that is taking the place of others.
    pub(crate) fn in_swap(directory: &Arc<Path>, base_offset: Offset, kind: Kind, is_swap: bool) -> Self {
        Self { is_swap, ..Self::new(directory, base_offset, kind, false) }
    }

    /// The same with or without [`CLEANED`].
    pub(crate) fn with_cleaned(&self, is_cleaned: bool) -> Self {
        Self { is_cleaned, ..self.clone() }
    }

    /// The same in another directory.
    pub(crate) fn in_directory(&self, directory: &Arc<Path>) -> Self {
        Self { directory: Arc::clone(directory), ..self.clone() }
    }

    pub(crate) fn path(&self) -> PathBuf {
        let path = file_name(&self.directory, self.base_offset, self.kind.extension());
        match (self.is_cleaned, self.is_swap) {
            (true, _) => crate::fs::with_suffix(&path, CLEANED),
            (false, true) => crate::fs::with_suffix(&path, SWAP),
            (false, false) => path,
        }
    }
}

impl ToPath for SegmentFile {
    fn to_path(&self) -> Cow<'_, Path> {
        Cow::Owned(self.path())
    }
}
