//! A note in a log's directory: this log was truncated below the recovery point in the checkpoint of the log directory.
//!
//! That checkpoint covers all logs and is only written from time to time. After a truncation and a crash, the old checkpoint
//! would still be there, and the shorter log would look as if the disk had lost records. So the note is written and synced before
//! the log is truncated. It is deleted when everything up to the old recovery point is on disk again, because then either
//! checkpoint is correct.

use std::path::Path;

use ottla_files::Durability;

use crate::error::LogError;
use crate::fs;
use crate::log::Log;
use crate::segment::Segment;

const NAME: &str = "recovery-point-cut";

/// What the note says: all before this offset is on disk. If the note is damaged, nothing counts as on disk.
pub(crate) fn read(directory: &Path) -> Result<Option<i64>, LogError> {
    let path = directory.join(NAME);
    match std::fs::read(&path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).trim().parse().unwrap_or(0))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(LogError::io("cannot read", &path)(error)),
    }
}

/// The note goes.
pub(crate) fn remove(directory: &Path) -> Result<(), LogError> {
    fs::remove(&directory.join(NAME))
}

impl Log {
    /// To be called before anything from an offset on is cut. On a full disk the log is cut without a note: it may be taken for
    /// damaged after a crash, which costs a copy and loses nothing.
    pub(crate) fn note_recovery_point(&mut self, offset: i64) -> Result<(), LogError> {
        let on_disk = self.segments.get(self.segment_of(offset)).map_or(0, Segment::base_offset);
        let on_disk = on_disk.min(offset).min(self.recovery_point).max(0);
        let is_needed = self.recovery_point_told > on_disk && self.cut_note.is_none_or(|note| note > on_disk);
        if !is_needed {
            return Ok(());
        }
        match fs::replace(&self.directory.join(NAME), format!("{on_disk}\n").as_bytes(), Durability::Synced) {
            Err(error) if error.is_passing() => Ok(()),
            written => {
                written?;
                self.cut_note = Some(on_disk);
                Ok(())
            }
        }
    }

    /// To be called when the recovery point has moved up.
    pub(crate) fn forget_cut(&mut self) -> Result<(), LogError> {
        if self.cut_note.is_some() && self.recovery_point >= self.recovery_point_told {
            match remove(&self.directory) {
                // It says less than is true, which costs the next recovery time.
                Err(error) if error.is_passing() => {}
                removed => {
                    removed?;
                    self.cut_note = None;
                    self.name_changes.add();
                }
            }
        }
        Ok(())
    }
}
