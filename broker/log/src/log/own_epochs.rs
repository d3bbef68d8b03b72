//! The epochs in which this replica leads. Until one of them gets a record, it exists only in memory.

use ottla_ids::{LeaderEpoch, Offset};

use super::Log;

/// See the module. Nothing here changes a file.
#[derive(Debug)]
pub struct OwnEpochs<'a> {
    log: &'a mut Log,
}

impl Log {
    /// To begin and to end leadership.
    pub fn own_epochs(&mut self) -> OwnEpochs<'_> {
        OwnEpochs { log: self }
    }
}

impl OwnEpochs<'_> {
    /// Starts a new leader epoch at an offset.
    pub fn begin(self, epoch: LeaderEpoch, start: Offset) {
        self.log.epochs.begin(epoch, start);
    }

    /// Forgets the last epochs if they got no record, as a restart would.
    pub fn forget_empty(self) {
        self.log.epochs.forget_unwritten(self.log.segments.end_offset());
    }
}
