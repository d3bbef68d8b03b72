//! The files of a broker, seen from outside: what its logs contain, and what a power failure leaves of them.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use ottla_wire::records::Batches;

use crate::cluster::batch::Batch;
use crate::cluster::system::{self, children};
use crate::log::Entry;

pub(in crate::cluster) fn remove(directory: &Path) {
    if directory.exists() {
        fs::remove_dir_all(directory).expect("cannot remove a directory");
    }
}

/// Each segment keeps what was synced, and `kept` says how many of its other bytes. Indexes, snapshots and checkpoints stay as they
/// are, so they may describe records that are gone.
pub(super) fn lose_power(path: &Path, kept: &mut impl FnMut(u64) -> u64) {
    if path.is_dir() {
        for child in children(path) {
            lose_power(&child, kept);
        }
    } else if path.extension().is_some_and(|extension| extension == "log") {
        let file = File::options().write(true).open(path).expect("cannot open a segment");
        let found = file.metadata().expect("cannot read a segment's length");
        let synced = system::synced_bytes(&found).min(found.len());
        let length = synced + kept(found.len() - synced);
        file.set_len(length).expect("cannot cut a segment");
        system::note_sync(&found, length);
    }
}

/// All records in the segments of a log, wherever it begins.
pub(in crate::cluster) fn records_in(directory: &Path) -> Vec<Batch> {
    let mut records = Vec::new();
    for path in children(directory) {
        if path.extension().is_some_and(|extension| extension == "log") {
            let bytes = fs::read(&path).expect("cannot read a segment");
            for batch in Batches::new(bytes.into()).map_while(Result::ok) {
                records.extend(Batch::entries(&batch).into_iter().map(|entry| entry.payload));
            }
        }
    }
    records
}

/// Reads a log that begins at offset 0, without the broker's help.
#[derive(Debug, Default)]
pub(in crate::cluster) struct LogReader {
    segment: i64,
    position: u64,
    pub(in crate::cluster) next_offset: i64,
}

impl LogReader {
    /// One entry for each offset before `end` that it has not read yet, as far as the log has them.
    pub(in crate::cluster) fn read(&mut self, directory: &Path, end: i64) -> Vec<Entry<Batch>> {
        let mut entries = Vec::new();
        while self.next_offset < end
            && let Ok(mut file) = File::open(directory.join(format!("{:020}.log", self.segment)))
        {
            let mut bytes = Vec::new();
            let read = file.seek(SeekFrom::Start(self.position)).and_then(|_| file.read_to_end(&mut bytes));
            read.expect("cannot read a segment");
            for batch in Batches::new(bytes.into()).map_while(Result::ok) {
                if batch.header.base_offset != self.next_offset || self.next_offset >= end {
                    return entries;
                }
                self.position += batch.bytes().len() as u64;
                self.next_offset = batch.header.next_offset();
                entries.extend(Batch::entries(&batch));
            }
            if self.next_offset >= end || self.segment == self.next_offset {
                break;
            }
            (self.segment, self.position) = (self.next_offset, 0);
        }
        entries
    }
}
