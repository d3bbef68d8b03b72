//! Finds how far a partition's log reaches without opening it, which would repair it. It reads only the end of the last segment.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::failure::Failure;
use anyhow::Context;
use ottla_log::index::{Entry, Position};
use ottla_wire::records::{BatchError, BatchHeader, HEADER_BYTES};

use super::metadata_log::Batches;

/// How far a log reaches, and how large it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Extent {
    /// Leader epoch of the last record; -1: there is none.
    pub(super) last_epoch: i32,
    /// Next offset.
    pub(super) log_end: i64,
    pub(super) bytes: u64,
    /// About this much is checked after an unclean shutdown.
    pub(super) last_segment_bytes: u64,
}

struct Segment {
    base_offset: i64,
    path: PathBuf,
    bytes: u64,
}

/// Measures the log in a partition's directory. Like recovery, it ignores everything from the first broken batch on.
pub(super) fn measure(directory: &Path) -> anyhow::Result<Extent> {
    let unreadable = || format!("cannot read {}", directory.display());
    let segments = segments(directory).with_context(unreadable)?;
    let mut extent = Extent {
        last_epoch: -1,
        log_end: segments.last().map_or(0, |segment| segment.base_offset),
        bytes: segments.iter().map(|segment| segment.bytes).sum(),
        last_segment_bytes: segments.last().map_or(0, |segment| segment.bytes),
    };
    let mut filled = segments.iter().filter(|segment| segment.bytes > 0);
    if let Some(first) = filled.clone().next()
        && has_old_format(&first.path).with_context(unreadable)?
    {
        let text = format!("{} contains records in the format of Kafka 0.10 or older", first.path.display());
        let hint = "wait until Kafka has deleted them, or copy the data with MirrorMaker (docs/migrating.md)";
        return Err(Failure::new(text).hint(hint).into());
    }
    while let Some(segment) = filled.next_back() {
        if let Some(last) = last_batch(segment).with_context(unreadable)? {
            extent.last_epoch = last.partition_leader_epoch;
            extent.log_end = extent.log_end.max(last.last_offset().saturating_add(1));
            break;
        }
    }
    Ok(extent)
}

fn segments(directory: &Path) -> io::Result<Vec<Segment>> {
    let mut segments = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(base_offset) = name.strip_suffix(".log").and_then(|stem| stem.parse().ok()) else {
            continue;
        };
        match std::fs::metadata(&path) {
            // A Kafka that still runs has just deleted it.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            metadata => segments.push(Segment { base_offset, bytes: metadata?.len(), path }),
        }
    }
    segments.sort_by_key(|segment| segment.base_offset);
    Ok(segments)
}

/// The oldest records come first. Zeros are space that was never written.
fn has_old_format(path: &Path) -> io::Result<bool> {
    let mut head = [0; HEADER_BYTES];
    File::open(path)?.read_at(&mut head, 0)?;
    Ok(head != [0; HEADER_BYTES] && matches!(BatchHeader::parse(&head), Err(BatchError::Magic(0 | 1))))
}

fn last_batch(segment: &Segment) -> io::Result<Option<BatchHeader>> {
    // The index is only a cache: if it is missing or wrong, the whole segment is read.
    let indexed = last_indexed(&segment.path.with_extension("index"), segment.bytes).unwrap_or(0);
    for position in [indexed, 0] {
        let mut batches = Batches::open_at(&segment.path, position)?;
        let last = std::iter::from_fn(|| batches.next().ok().flatten()).last();
        if last.is_some() || position == 0 {
            return Ok(last.map(|batch| batch.header));
        }
    }
    Ok(None)
}

/// The last position in an index that is inside its segment. After a kill, the rest of the index is zeros.
fn last_indexed(path: &Path, segment_bytes: u64) -> io::Result<u64> {
    let file = File::open(path)?;
    let mut entry = [0; Position::BYTES];
    let (mut low, mut high, mut found) = (0, file.metadata()?.len() / entry.len() as u64, 0);
    while low < high {
        let middle = low.midpoint(high);
        file.read_exact_at(&mut entry, middle * Position::BYTES as u64)?;
        let position = u64::from(Position::read(&entry).position);
        if (1..segment_bytes).contains(&position) {
            (low, found) = (middle + 1, position);
        } else {
            high = middle;
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use ottla_wire::records::{BatchBuilder, BatchOptions};

    use super::*;

    fn batch(base_offset: i64, partition_leader_epoch: i32) -> Vec<u8> {
        let mut builder =
            BatchBuilder::new(BatchOptions { base_offset, partition_leader_epoch, ..Default::default() });
        builder.add(1, None, Some(b"value"), &[]).unwrap();
        builder.finish().unwrap().to_vec()
    }

    #[test]
    fn a_log_ends_with_its_last_whole_batch_whatever_its_index_says() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: &[u8]| std::fs::write(directory.path().join(name), bytes).unwrap();
        let end = || measure(directory.path()).map(|extent| (extent.last_epoch, extent.log_end)).unwrap();
        assert_eq!(end(), (-1, 0));
        let torn = [batch(5, 1), batch(6, 2), batch(7, 3)[..65].to_vec()].concat();
        write("00000000000000000005.log", &torn);
        assert_eq!(end(), (2, 7));
        let second = u32::try_from(batch(5, 1).len()).unwrap();
        for position in [second, second + 1, 2 * second, 9_999] {
            write(
                "00000000000000000005.index",
                &[&[0, 0, 0, 1][..], &position.to_be_bytes(), &[0; 80]].concat(),
            );
            assert_eq!(end(), (2, 7), "{position}");
        }
        write("00000000000000000009.log", &[]);
        assert_eq!(end(), (2, 9));
    }

    #[test]
    fn records_in_an_old_format_are_refused_and_zeros_are_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("00000000000000000000.log");
        std::fs::write(&path, [0; 200]).unwrap();
        assert_eq!(measure(directory.path()).unwrap().log_end, 0);
        let mut old = batch(0, 0);
        old[16] = 1;
        std::fs::write(&path, old).unwrap();
        assert!(measure(directory.path()).unwrap_err().to_string().contains("Kafka 0.10 or older"));
    }
}
