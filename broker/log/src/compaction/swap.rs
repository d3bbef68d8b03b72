//! Replaces old segments with a new one. After a crash at any moment, the log has either the old segments or the new one.
//!
//! | step (then the directory is synced) | after a crash following this step |
//! |---|---|
//! | write and sync the new files as `.cleaned` | the log deletes them and keeps the old segments |
//! | rename the new indexes to `.swap`, then the data file to `.log.swap` | the log finishes the replacement |
//! | rename the old data file with the same name to `.deleted` | the same |
//! | rename the other old files to `.deleted`, and the new indexes to their final names | the same |
//! | rename `.log.swap` to `.log` | the new segment is in place |
//!
//! A `.log.swap` file replaces all segments from its base offset to its last batch. That is why the last batch is always kept.

use std::path::{Path, PathBuf};

use ottla_ids::Offset;

use super::rewrite::CleanedGroup;
use super::{Compaction, CompactionError};
use crate::batch_reader::BatchReader;
use crate::error::LogError;
use crate::fs;
use crate::segment::{SWAP, Segment, file_name, retired_name};

/// The files of a segment besides its data.
const INDEXES: [&str; 3] = ["index", "timeindex", "txnindex"];

impl Compaction<'_> {
    /// Puts a new segment into the place of those that it was made of. Gives the old files, renamed to `.deleted`, for the
    /// removal after `file.delete.delay.ms`.
    pub fn swap(&mut self, mut cleaned: CleanedGroup) -> Result<Vec<PathBuf>, CompactionError> {
        self.health.check(self.segments.directory())?;
        let from = self.segments.all().iter().position(|segment| {
            cleaned.sources.first().is_some_and(|source| source.base_offset == segment.base_offset())
        });
        let (Some(from), true) = (from, cleaned.generation == self.generation) else {
            return Err(CompactionError::Superseded);
        };
        let to = from + cleaned.sources.len();
        let is_same = self.segments.all().get(from..to).is_some_and(|segments| {
            to < self.segments.all().len()
                && segments.iter().zip(&cleaned.sources).all(|(segment, source)| {
                    segment.base_offset() == source.base_offset && segment.size() == source.size
                })
        });
        // Also for a single segment: it keeps its name, but the list has its size too.
        if is_same {
            self.segments.list().forget()?;
        }
        let Some(segment) = cleaned.segment.take_if(|_| is_same) else {
            return Err(CompactionError::Superseded);
        };
        let (directory, base) = (self.segments.directory(), segment.base_offset());
        let commit = || -> Result<(), LogError> {
            for extension in INDEXES {
                let name = file_name(directory, base, extension);
                fs::rename(&fs::with_suffix(&name, crate::segment::CLEANED), &fs::with_suffix(&name, SWAP))?;
            }
            fs::sync_directory(directory)?;
            let name = file_name(directory, base, "log");
            fs::rename(&fs::with_suffix(&name, crate::segment::CLEANED), &fs::with_suffix(&name, SWAP))?;
            fs::sync_directory(directory)
        };
        self.health.cut_short(commit(), directory, "cannot start replacing the compacted segments")?;
        // After an error from here on, there are files of both versions. Only opening the log again can repair that.
        let others: Vec<Offset> = cleaned.sources[1..].iter().map(|source| source.base_offset).collect();
        let removed = finish(directory, base, &others)
            .and_then(|removed| Ok((removed, Segment::open(directory, base)?)));
        let (removed, new) =
            self.health.cut_short(removed, directory, "replacing the compacted segments was interrupted")?;
        self.segments.replace(from..to, new)?;
        Ok(removed)
    }
}

/// The steps behind `.log.swap`. All of them may be done twice.
fn finish(directory: &Path, base: Offset, others: &[Offset]) -> Result<Vec<PathBuf>, LogError> {
    let mut removed = Vec::new();
    let mut retire = |path: PathBuf| -> Result<(), LogError> {
        if path.exists() {
            let to = retired_name(&path);
            fs::rename(&path, &to)?;
            removed.push(to);
        }
        Ok(())
    };
    let data = file_name(directory, base, "log");
    retire(data.clone())?;
    fs::sync_directory(directory)?;
    for other in others {
        retire(file_name(directory, *other, "log"))?;
        for extension in INDEXES {
            retire(file_name(directory, *other, extension))?;
        }
    }
    for extension in INDEXES {
        let name = file_name(directory, base, extension);
        fs::rename_existing(&fs::with_suffix(&name, SWAP), &name)?;
    }
    fs::sync_directory(directory)?;
    fs::rename_existing(&fs::with_suffix(&data, SWAP), &data)?;
    fs::sync_directory(directory)?;
    Ok(removed)
}

/// Finishes the swaps that a crash has cut, before a log is opened. `swaps` are the base offsets of `.log.swap` files, `data`
/// those of `.log` files.
pub(crate) fn finish_swaps(directory: &Path, swaps: &[Offset], data: &[Offset]) -> Result<(), LogError> {
    for base in swaps {
        let path = fs::with_suffix(&file_name(directory, *base, "log"), SWAP);
        match end_of(&path, *base) {
            Ok(end) => {
                let others: Vec<Offset> =
                    data.iter().copied().filter(|other| other > base && *other < end).collect();
                finish(directory, *base, &others)?;
            }
            // As long as the old file of the same name is there, nothing old has gone.
            Err(error @ LogError::Corrupt { .. }) if data.contains(base) => {
                tracing::warn!(%error, "a compacted segment is damaged; keeping the old segments");
                for extension in INDEXES {
                    fs::remove(&fs::with_suffix(&file_name(directory, *base, extension), SWAP))?;
                }
                fs::remove(&path)?;
                fs::sync_directory(directory)?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Where a whole, right segment ends.
fn end_of(path: &Path, base: Offset) -> Result<Offset, LogError> {
    let file = fs::open_existing(path)?;
    let size = file.metadata().map_err(LogError::io("cannot read", path))?.len();
    let mut reader = BatchReader::new(&file, path, 0, size);
    let mut end = base;
    while let Some(header) = reader.advance()? {
        if Offset(header.base_offset) < end || Offset(header.next_offset()) - base > i64::from(i32::MAX) + 1 {
            return Err(reader.corrupt("the segment contains offsets that do not belong to it".to_owned()));
        }
        end = Offset(header.next_offset());
    }
    if size == 0 { Err(LogError::corrupt(path, 0, "the segment contains no batches")) } else { Ok(end) }
}
