//! A note in a log's directory: this log was truncated below the recovery point in the checkpoint of the log directory.
//!
//! That checkpoint covers all logs and is only written from time to time. After a truncation and a crash, the old checkpoint
//! would still be there, and the shorter log would look as if the disk had lost records. So the note is written and synced before
//! the log is truncated. It is deleted when everything up to the old recovery point is on disk again, because then either
//! checkpoint is correct.

use std::path::Path;

use ottla_files::Durability;
use ottla_ids::Offset;

use crate::error::LogError;
use crate::fs;

pub(crate) const NAME: &str = "recovery-point-cut";

/// What the note says: all before this offset is on disk. If the note is damaged, nothing counts as on disk.
pub(crate) fn read(directory: &Path) -> Result<Option<Offset>, LogError> {
    let path = directory.join(NAME);
    match std::fs::read(&path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).trim().parse().map_or(Offset::ZERO, Offset))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(LogError::io("cannot read", &path)(error)),
    }
}

/// The note goes.
pub(crate) fn remove(directory: &Path) -> Result<(), LogError> {
    fs::remove(&directory.join(NAME))
}

/// The note of an open log.
#[derive(Debug, Default)]
pub(crate) struct CutNote {
    /// What the note says; none: there is no note.
    offset: Option<Offset>,
    /// Largest recovery point that was ever reported: a checkpoint may still contain it.
    reported: Offset,
}

impl CutNote {
    /// What [`read`] has found, and the recovery point in the checkpoint.
    pub(crate) fn new(offset: Option<Offset>, checkpoint: Offset) -> Self {
        Self { offset, reported: checkpoint }
    }

    /// Whether the checkpoint may say that everything before an offset is on disk.
    pub(crate) fn may_checkpoint_cover(&self, offset: Offset) -> bool {
        offset <= self.reported
    }

    /// To be called before a cut, with the offset up to which the log stays on disk. On a full disk the log is cut without a note: it may
    /// be taken for damaged after a crash, which costs a copy and loses nothing.
    pub(crate) fn write(&mut self, directory: &Path, on_disk: Offset) -> Result<(), LogError> {
        let is_needed = self.reported > on_disk && self.offset.is_none_or(|note| note > on_disk);
        if !is_needed {
            return Ok(());
        }
        match fs::replace(&directory.join(NAME), format!("{on_disk}\n").as_bytes(), Durability::Synced) {
            Err(error) if error.is_passing() => Ok(()),
            written => {
                written?;
                self.offset = Some(on_disk);
                Ok(())
            }
        }
    }

    /// To be called when the recovery point has moved up. Returns whether that has removed the note.
    pub(crate) fn advance(&mut self, directory: &Path, recovery_point: Offset) -> Result<bool, LogError> {
        let mut is_removed = false;
        if self.offset.is_some() && recovery_point >= self.reported {
            match remove(directory) {
                // It says less than is true, which costs the next recovery time.
                Err(error) if error.is_passing() => {}
                removed => {
                    removed?;
                    (self.offset, is_removed) = (None, true);
                }
            }
        }
        self.reported = self.reported.max(recovery_point);
        Ok(is_removed)
    }
}
