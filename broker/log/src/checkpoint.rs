//! Kafka's checkpoint files: a version, a count, then one line per entry.

use std::fmt::Write;
use std::path::Path;

use ottla_files::Durability;

use crate::error::LogError;
use crate::fs;

/// Entries that a checkpoint may claim; more is damage.
const ENTRIES_MAX: usize = 10_000_000;

/// Reads the lines of a checkpoint; one that is not there, or empty, as Kafka makes them, has none.
pub(crate) fn read_lines(path: &Path) -> Result<Vec<String>, LogError> {
    let text = match std::fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(LogError::io("cannot read", path)(error)),
    };
    let damaged = |reason: &str| LogError::corrupt(path, 0, reason);
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let mut lines = text.lines();
    if lines.next().map(str::trim) != Some("0") {
        return Err(damaged("the file is not a checkpoint, or has an unsupported version"));
    }
    let count: usize = lines
        .next()
        .and_then(|count| count.trim().parse().ok())
        .filter(|count| *count <= ENTRIES_MAX)
        .ok_or_else(|| damaged("the number of entries is missing"))?;
    let entries: Vec<String> = lines.filter(|line| !line.trim().is_empty()).map(str::to_owned).collect();
    if entries.len() != count {
        return Err(damaged("the number of entries is wrong"));
    }
    Ok(entries)
}

/// Replaces a checkpoint.
pub(crate) fn write_lines(path: &Path, lines: &[String], durability: Durability) -> Result<(), LogError> {
    fs::replace(path, text_of(lines).as_bytes(), durability)
}

/// The content of a checkpoint with these lines.
pub(crate) fn text_of(lines: &[String]) -> String {
    let mut text = format!("0\n{}\n", lines.len());
    for line in lines {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{line}");
    }
    text
}
