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
//!
//! The steps take the log's lock, and the syncs between them do not. Meanwhile:
//!
//! * readers get the old segments until the first of them loses its name, and then the new one, under the names that it has at the moment;
//! * appends, new segments and flushes go on, but nobody writes the list of segments;
//! * retention deletes nothing;
//! * a truncation first does the remaining steps itself;
//! * if the log is closed, the next start finds what a crash would have left.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_ids::Offset;

use super::rewrite::CleanedGroup;
use super::{Compaction, CompactionError};
use crate::batch_reader::BatchReader;
use crate::error::LogError;
use crate::fs;
use crate::health::Health;
use crate::segment::{CLEANED, SWAP, Segment, file_name, retired_name};
use crate::segment_file::Kind;
use crate::segment_list::ListHold;
use crate::segments::Segments;

/// The files of a segment besides its data.
const INDEXES: [&str; 3] = ["index", "timeindex", "txnindex"];

const INTERRUPTED: &str = "replacing the compacted segments was interrupted";

/// The sync that has to come before the next step of a swap.
#[derive(Debug)]
#[must_use = "the swap does not go on until `continue_swap`"]
pub struct SwapTicket {
    directory: Arc<Path>,
    /// The directory may have another name by the time of the sync.
    file: File,
    /// Of the log that it is of.
    health: Arc<Health>,
    is_synced: bool,
}

impl SwapTicket {
    /// Syncs the directory; to be called without the log's lock. After an error, the log can only be reopened.
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.health.cut_short(fs::sync_names(&self.file, &self.directory), &self.directory, INTERRUPTED)?;
        self.is_synced = true;
        Ok(())
    }
}

/// How far a swap is.
#[derive(Debug)]
pub enum SwapProgress {
    /// Sync this, and pass it to [`Compaction::continue_swap`].
    Sync(SwapTicket),
    /// The old files, renamed to `.deleted`, for the removal after `file.delete.delay.ms`.
    Done(Vec<PathBuf>),
}

/// What follows the next sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Commit,
    RetireFirst,
    RetireOthers,
    PlaceData,
    WriteList,
    Nothing,
}

/// A swap that has begun.
#[derive(Debug)]
pub(super) struct Swap {
    base: Offset,
    /// Base offsets of the old segments after the first.
    others: Vec<Offset>,
    next: Step,
    retired: Vec<PathBuf>,
    list_hold: Option<ListHold>,
    /// No other pass begins as long as this exists.
    _group: CleanedGroup,
}

impl Swap {
    pub(super) fn is_over(&self) -> bool {
        self.next == Step::Nothing
    }

    /// After an error, there are files of both versions. Only opening the log again can repair that.
    fn step(&mut self, segments: &mut Segments) -> Result<(), LogError> {
        let (directory, base) = (Arc::clone(segments.directory()), self.base);
        let at = segments.index_of(base);
        self.next = match self.next {
            Step::Commit => {
                segments.list().note_removal_synced();
                offer(&directory, base, "log")?;
                Step::RetireFirst
            }
            Step::RetireFirst => {
                let new = Segment::open_in_swap(&directory, base, |_| true)?;
                retire(&directory, base, "log", &mut self.retired)?;
                segments.replace(at..at + 1 + self.others.len(), new);
                Step::RetireOthers
            }
            Step::RetireOthers => {
                retire_others(&directory, base, &self.others, &mut self.retired)?;
                let new = Segment::open_in_swap(&directory, base, |kind| kind == Kind::Data)?;
                segments.replace(at..at + 1, new);
                Step::PlaceData
            }
            Step::PlaceData => {
                place(&directory, base, "log")?;
                segments.replace(at..at + 1, Segment::open(&directory, base)?);
                Step::WriteList
            }
            Step::WriteList | Step::Nothing => {
                self.list_hold = None;
                segments.list().update()?;
                Step::Nothing
            }
        };
        Ok(())
    }
}

impl Compaction<'_> {
    /// [`Self::begin_swap`] and what follows, for those who need not leave the log's lock in between.
    pub fn swap(&mut self, cleaned: CleanedGroup) -> Result<Vec<PathBuf>, CompactionError> {
        let mut ticket = self.begin_swap(cleaned)?;
        loop {
            ticket.sync()?;
            match self.continue_swap(ticket)? {
                SwapProgress::Sync(next) => ticket = next,
                SwapProgress::Done(retired) => return Ok(retired),
            }
        }
    }

    /// Begins to put a new segment into the place of those that it was made of.
    pub fn begin_swap(&mut self, mut cleaned: CleanedGroup) -> Result<SwapTicket, CompactionError> {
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
        if !is_same || self.state.swap.is_some() {
            return Err(CompactionError::Superseded);
        }
        let directory = Arc::clone(self.segments.directory());
        let file = fs::open_existing(&directory)?;
        // Also for a single segment: it keeps its name, but the list has its size too. The first sync makes the removal durable, before
        // any data file gets another name.
        let list_hold = Some(self.segments.list().hold_back()?);
        let base = cleaned.segment.take().ok_or(CompactionError::Superseded)?.base_offset();
        let offered = INDEXES.iter().try_for_each(|extension| offer(&directory, base, extension));
        self.health.cut_short(offered, &directory, "cannot start replacing the compacted segments")?;
        let others = cleaned.sources[1..].iter().map(|source| source.base_offset).collect();
        let swap = Swap { base, others, next: Step::Commit, retired: Vec::new(), list_hold, _group: cleaned };
        self.state.swap = Some(Box::new(swap));
        Ok(SwapTicket { directory, file, health: Arc::clone(self.health), is_synced: false })
    }

    /// Does the next step, if the ticket was synced.
    pub fn continue_swap(&mut self, mut ticket: SwapTicket) -> Result<SwapProgress, CompactionError> {
        // If the log was opened again meanwhile, that has finished the swap or undone it.
        let is_own = Arc::ptr_eq(&ticket.health, self.health);
        let swap = self.state.swap.as_mut().filter(|_| is_own).ok_or(CompactionError::Superseded)?;
        self.health.check(&ticket.directory)?;
        if std::mem::take(&mut ticket.is_synced) && !swap.is_over() {
            self.health.cut_short(swap.step(self.segments), &ticket.directory, INTERRUPTED)?;
        }
        let over = self.state.swap.take_if(|swap| swap.is_over());
        Ok(over.map_or(SwapProgress::Sync(ticket), |swap| SwapProgress::Done(swap.retired)))
    }

    /// Does all remaining steps of a swap, with their syncs. The pass finds it done.
    pub(crate) fn complete_swap(&mut self) -> Result<(), LogError> {
        while let Some(swap) = self.state.swap.as_mut().filter(|swap| !swap.is_over()) {
            let done = fs::sync_directory(self.segments.directory()).and_then(|()| swap.step(self.segments));
            self.health.cut_short(done, self.segments.directory(), INTERRUPTED)?;
        }
        Ok(())
    }
}

/// Renames a new file from `.cleaned` to `.swap`.
fn offer(directory: &Path, base: Offset, extension: &str) -> Result<(), LogError> {
    let name = file_name(directory, base, extension);
    fs::rename(&fs::with_suffix(&name, CLEANED), &fs::with_suffix(&name, SWAP))
}

/// Gives a new file its final name, unless it has that already.
fn place(directory: &Path, base: Offset, extension: &str) -> Result<(), LogError> {
    let name = file_name(directory, base, extension);
    fs::rename_existing(&fs::with_suffix(&name, SWAP), &name)
}

/// Renames an old file to `.deleted`, if it is there.
fn retire(
    directory: &Path,
    base: Offset,
    extension: &str,
    retired: &mut Vec<PathBuf>,
) -> Result<(), LogError> {
    let path = file_name(directory, base, extension);
    if path.exists() {
        let to = retired_name(&path);
        fs::rename(&path, &to)?;
        retired.push(to);
    }
    Ok(())
}

/// Retires the old segments after the first one, and puts the new indexes in place.
fn retire_others(
    directory: &Path,
    base: Offset,
    others: &[Offset],
    retired: &mut Vec<PathBuf>,
) -> Result<(), LogError> {
    for other in others {
        for extension in ["log"].iter().chain(&INDEXES) {
            retire(directory, *other, extension, retired)?;
        }
    }
    for extension in INDEXES {
        // A rename over the old index would free its blocks, and that can wait for the disk under the log's lock. If the new one has
        // lost its suffix, this step was done before a crash.
        if fs::with_suffix(&file_name(directory, base, extension), SWAP).exists() {
            retire(directory, base, extension, retired)?;
            place(directory, base, extension)?;
        }
    }
    Ok(())
}

/// The steps behind `.log.swap`, for a log that is not open. All of them may be done twice. Opening the log removes the old files.
fn finish(directory: &Path, base: Offset, others: &[Offset]) -> Result<(), LogError> {
    retire(directory, base, "log", &mut Vec::new())?;
    fs::sync_directory(directory)?;
    retire_others(directory, base, others, &mut Vec::new())?;
    fs::sync_directory(directory)?;
    place(directory, base, "log")?;
    fs::sync_directory(directory)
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
