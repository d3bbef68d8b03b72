//! Writes what the next start trusts after a clean stop.
//!
//! The order in which these files reach the disk does not matter. The recovery point and the marker of a clean stop are only written
//! when all of them are synced. A crash before that leaves a log that recovery checks from its old recovery point on, and recovery
//! discards the indexes and snapshots behind that point.

use super::Log;
use crate::error::LogError;
use crate::segment::Segment;

/// The part of [`Log::close`] that does not wait for the disk, for those who sync many logs together.
#[derive(Debug)]
pub struct Closing<'a> {
    log: &'a mut Log,
}

impl Log {
    /// To close the log together with others.
    pub fn closing(&mut self) -> Closing<'_> {
        Closing { log: self }
    }
}

impl Closing<'_> {
    /// Whether [`Log::close`] is likely to wait for the disk.
    pub fn needs_sync(&self) -> bool {
        let Log { segments, flushes, .. } = &*self.log;
        flushes.is_new()
            || flushes.recovery_point() < segments.end_offset()
            || segments.active().is_some_and(Segment::has_unsynced_indexes)
    }

    /// Writes everything, and syncs nothing. After a [`crate::FileSystem::sync`], dropping the log is as good as closing it. Otherwise,
    /// and after an error, call [`Log::close`].
    pub fn write(&mut self) -> Result<(), LogError> {
        let Log { segments, epochs, producers, snapshots, flushes, config, health, .. } = &mut *self.log;
        // If a sync has failed, a later one does not write what was lost.
        health.check(segments.directory())?;
        if !segments.is_tiny() {
            // With tens of thousands of quiet logs, these two files would take most of the time of a stop.
            if producers.has_forgotten() || !snapshots.has_short_tail(segments) {
                if snapshots.offsets().last() != Some(&segments.end_offset()) {
                    snapshots.take(producers, segments, flushes, config)?;
                }
                segments.active_mut()?.add_last_time()?;
            }
            epochs.write_for_close()?;
            segments.active_mut()?.write_indexes()?;
            segments.list().add_last_aborts()?;
        }
        epochs.prepare_sync().map(drop)
    }
}
