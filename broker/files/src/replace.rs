//! Replaces the whole content of a file.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::waits;

/// The end of the names of files that are being written. One that nobody writes any more was left by a crash.
pub const TEMPORARY: &str = ".tmp";

/// A file operation that failed, and on which file.
#[derive(Debug, thiserror::Error)]
#[error("{operation} {path}: {source}", path = path.display())]
pub struct FileError {
    /// What was tried.
    pub operation: &'static str,
    /// On which file.
    pub path: PathBuf,
    /// What the system said.
    pub source: io::Error,
}

impl FileError {
    pub(crate) fn at(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self { operation, path: path.to_owned(), source }
    }
}

impl From<FileError> for io::Error {
    fn from(error: FileError) -> Self {
        Self::new(error.source.kind(), error)
    }
}

/// Whether a file must be on disk when it is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// It is there whatever happens next.
    Synced,
    /// A power failure may destroy all or part of it. Use this for caches that can be built again, or for files that are synced
    /// later.
    Unsynced,
}

/// A change of a file or of a name that is about to be made: tests of crashes and faults watch them.
#[derive(Debug, Clone, Copy)]
pub enum Change<'a> {
    /// A new file.
    Create(&'a Path),
    /// Bytes at a position.
    Write(&'a Path, u64, &'a [u8]),
    /// A file is cut, or made longer.
    Length(&'a Path, u64),
    /// A file's bytes become durable.
    Sync(&'a Path),
    /// A file gets another name.
    Rename(&'a Path, &'a Path),
    /// A file goes.
    Remove(&'a Path),
    /// A directory's names become durable.
    SyncDirectory(&'a Path),
    /// All bytes and names in the file system of a directory become durable.
    SyncFileSystem(&'a Path),
}

/// Sees a change before it is made, and may refuse it.
type Watch<'a> = &'a mut dyn FnMut(&Change<'_>) -> io::Result<()>;

/// Replaces a file's content as one step, on disk on return: afterwards, and after a crash, the file has the old content or the
/// new, never a part. Of two that replace it at the same time one wins; see to it that there is one, see the crate.
pub fn replace(path: &Path, parts: &[&[u8]]) -> Result<(), FileError> {
    replace_watched(path, parts, Durability::Synced, &mut |_| Ok(()))
}

/// As [`replace`], durable or not, with somebody who watches.
pub fn replace_watched(
    path: &Path,
    parts: &[&[u8]],
    durability: Durability,
    watch: Watch<'_>,
) -> Result<(), FileError> {
    let (beside, file) = create_beside(path, watch)?;
    let written = write(&beside, &file, parts, durability, watch).and_then(|()| {
        watch(&Change::Rename(&beside, path))
            .and_then(|()| fs::rename(&beside, path))
            .map_err(FileError::at("cannot rename", &beside))
    });
    if let Err(error) = written {
        // What cannot be removed either goes with the next start.
        drop(watch(&Change::Remove(&beside)).and_then(|()| fs::remove_file(&beside)));
        return Err(error);
    }
    match path.parent() {
        Some(parent) if durability == Durability::Synced => {
            watch(&Change::SyncDirectory(parent)).map_err(FileError::at("cannot sync", parent))?;
            sync_directory(parent)
        }
        _ => Ok(()),
    }
}

/// A new file with a name that no other writer has.
fn create_beside(path: &Path, watch: Watch<'_>) -> Result<(PathBuf, File), FileError> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    loop {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(format!(".{}{TEMPORARY}", NEXT.fetch_add(1, Ordering::Relaxed)));
        let beside = path.with_file_name(name);
        watch(&Change::Create(&beside)).map_err(FileError::at("cannot create", &beside))?;
        match OpenOptions::new().write(true).create_new(true).open(&beside) {
            Ok(file) => return Ok((beside, file)),
            // Left by a crash.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(FileError::at("cannot create", &beside)(error)),
        }
    }
}

fn write(
    path: &Path,
    file: &File,
    parts: &[&[u8]],
    durability: Durability,
    watch: Watch<'_>,
) -> Result<(), FileError> {
    let mut position = 0;
    for part in parts {
        watch(&Change::Write(path, position, part))
            .and_then(|()| file.write_all_at(part, position))
            .map_err(FileError::at("cannot write", path))?;
        position += part.len() as u64;
    }
    if durability == Durability::Synced {
        // The content before the name: a crash between the two leaves the old file.
        watch(&Change::Sync(path))
            .and_then(|()| waits::sync_data(file))
            .map_err(FileError::at("cannot sync", path))?;
    }
    Ok(())
}

/// Makes created, renamed and removed names of a directory durable.
pub fn sync_directory(path: &Path) -> Result<(), FileError> {
    File::open(path)
        .and_then(|directory| waits::sync_names(&directory))
        .map_err(FileError::at("cannot sync", path))
}

/// Removes what a crash has left of files that were being replaced. Only for who has the directory to itself, and before it
/// writes there.
pub fn remove_leftovers(directory: &Path) -> Result<(), FileError> {
    for entry in fs::read_dir(directory).map_err(FileError::at("cannot list", directory))? {
        let entry = entry.map_err(FileError::at("cannot list", directory))?;
        let is_leftover = entry.path().extension() == Some(OsStr::new(&TEMPORARY[1..]));
        if is_leftover && entry.file_type().is_ok_and(|kind| kind.is_file()) {
            fs::remove_file(entry.path()).map_err(FileError::at("cannot remove", &entry.path()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(directory: &Path) -> Vec<String> {
        let names = fs::read_dir(directory).unwrap().map(|one| one.unwrap().file_name());
        names.map(|name| name.into_string().unwrap()).collect()
    }

    #[test]
    fn two_writers_leave_one_whole_content_and_no_error() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("checkpoint");
        let contents = [vec![b'a'; 10_000], vec![b'b'; 20_000]];
        std::thread::scope(|scope| {
            for content in &contents {
                scope.spawn(|| {
                    for _ in 0..100 {
                        replace(&path, &[&content[..500], &content[500..]]).unwrap();
                    }
                });
            }
        });
        assert!(contents.contains(&fs::read(&path).unwrap()));
        assert_eq!(names(directory.path()), ["checkpoint"]);
    }

    /// Whatever fails, the old content stays, and nothing is left beside it.
    #[test]
    fn a_change_that_fails_leaves_the_old_content() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("checkpoint");
        replace(&path, &[b"old"]).unwrap();
        for fails_at in 0..4 {
            let mut count = 0;
            let mut watch = |_: &Change<'_>| {
                count += 1;
                if count == fails_at + 1 { Err(io::Error::from_raw_os_error(28)) } else { Ok(()) }
            };
            let error = replace_watched(&path, &[b"new"], Durability::Synced, &mut watch).unwrap_err();
            assert_eq!(crate::Fault::of(&error.source), crate::Fault::Full);
            assert_eq!((fs::read(&path).unwrap(), names(directory.path()).len()), (b"old".to_vec(), 1));
        }
    }

    #[test]
    fn what_a_crash_has_left_is_passed_over_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("checkpoint");
        for number in 0..2_000 {
            fs::write(directory.path().join(format!("checkpoint.{number}.tmp")), "left").unwrap();
        }
        replace(&path, &[b"new"]).unwrap();
        remove_leftovers(directory.path()).unwrap();
        assert_eq!(names(directory.path()), ["checkpoint"]);
    }
}
