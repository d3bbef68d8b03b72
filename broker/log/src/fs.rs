//! All operations that change files or names. Their order decides what a crash can leave, so the crash tests observe, interrupt
//! and fail them here.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::error::LogError;
use crate::segment_file::ToPath;

#[cfg(test)]
pub(crate) mod faults;

#[cfg(test)]
use ottla_files::Change;
use ottla_files::{Durability, waits};

#[cfg(test)]
fn before(change: &Change<'_>) -> Result<(), LogError> {
    faults::may_change(change).map_err(LogError::io("injected fault at", faults::path_of(change)))
}

/// Tells the tests of a change; outside of tests it is nothing.
macro_rules! watched {
    ($change:expr) => {
        #[cfg(test)]
        before(&$change)?;
    };
}

/// Opens for reading and writing, creating it when it is not there.
pub(crate) fn open<P: ToPath + ?Sized>(file: &P) -> Result<File, LogError> {
    let path = file.to_path();
    #[cfg(test)]
    if !path.exists() {
        before(&Change::Create(&path))?;
    }
    OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(LogError::io("cannot open", &path))
}

/// Opens a data file for reading and writing. If it is missing, we do not create it: its records are lost, or the directory belongs
/// to another log by now.
pub(crate) fn open_again<P: ToPath + ?Sized>(file: &P) -> Result<File, LogError> {
    let path = file.to_path();
    OpenOptions::new().read(true).write(true).open(&path).map_err(LogError::io("cannot open", &path))
}

/// Opens for reading; never creates.
pub(crate) fn open_existing(path: &Path) -> Result<File, LogError> {
    File::open(path).map_err(LogError::io("cannot open", path))
}

/// Writes all bytes at a position.
pub(crate) fn write_at<P: ToPath + ?Sized>(
    file: &File,
    name: &P,
    bytes: &[u8],
    position: u64,
) -> Result<(), LogError> {
    watched!(Change::Write(&name.to_path(), position, bytes));
    file.write_all_at(bytes, position).map_err(LogError::io_at("cannot write", name))
}

/// Cuts or lengthens a file.
pub(crate) fn set_length<P: ToPath + ?Sized>(file: &File, name: &P, length: u64) -> Result<(), LogError> {
    watched!(Change::Length(&name.to_path(), length));
    file.set_len(length).map_err(LogError::io_at("cannot truncate", name))
}

/// Makes a file's bytes durable. A failure is final: what the disk holds is not known any more, and trying again may
/// succeed without writing anything.
pub(crate) fn sync<P: ToPath + ?Sized>(file: &File, name: &P) -> Result<(), LogError> {
    watched!(Change::Sync(&name.to_path()));
    waits::sync_data(file).map_err(LogError::io_at("cannot sync", name))
}

/// Opens for reading; none: the file is not there.
pub(crate) fn open_if_there(path: &Path) -> Result<Option<File>, LogError> {
    match File::open(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some).map_err(LogError::io("cannot open", path)),
    }
}

/// Reads a whole file that nobody else changes; one that is not there is empty.
pub(crate) fn read_if_there(path: &Path) -> Result<Vec<u8>, LogError> {
    let Some(file) = open_if_there(path)? else { return Ok(Vec::new()) };
    let read = || {
        let mut bytes = vec![0; usize::try_from(file.metadata()?.len()).map_err(std::io::Error::other)?];
        waits::ReadAside::read_exact_at(&file, &mut bytes, 0).map(|()| bytes)
    };
    read().map_err(LogError::io("cannot read", path))
}

/// Makes a file's bytes durable by its name; one that is not there has none.
pub(crate) fn sync_path(path: &Path) -> Result<(), LogError> {
    open_if_there(path)?.map_or(Ok(()), |file| sync(&file, path))
}

/// Makes created, renamed and removed names durable.
pub(crate) fn sync_directory(path: &Path) -> Result<(), LogError> {
    sync_names(&open_existing(path)?, path)
}

/// The same in a directory that is open.
pub(crate) fn sync_names(directory: &File, path: &Path) -> Result<(), LogError> {
    watched!(Change::SyncDirectory(path));
    waits::sync_names(directory).map_err(LogError::io("cannot sync", path))
}

/// Makes all bytes and names durable in the file system of a directory that is open. See [`crate::FileSystem`] for when to trust it.
pub(crate) fn sync_file_system(directory: &File, path: &Path) -> Result<(), LogError> {
    watched!(Change::SyncFileSystem(path));
    #[cfg(target_os = "linux")]
    let synced = rustix::fs::syncfs(directory).map_err(std::io::Error::from);
    #[cfg(not(target_os = "linux"))]
    let synced = directory.metadata().and(Err(std::io::ErrorKind::Unsupported.into()));
    synced.map_err(LogError::io("cannot sync the file system of", path))
}

/// Writes a small file that is not there yet, without a sync. A crash can leave it empty, as a power failure can after an unsynced
/// [`replace`]. It saves the rename, which takes as long as creating the file, and each new partition has two such files.
pub(crate) fn write_new(path: &Path, content: &[u8]) -> Result<(), LogError> {
    write_at(&open(path)?, path, content, 0)
}

/// Replaces a file whole: afterwards it has the old content or the new, whatever happens in between.
pub(crate) fn replace(path: &Path, content: &[u8], durability: Durability) -> Result<(), LogError> {
    #[cfg(test)]
    let mut watch = faults::may_change;
    #[cfg(not(test))]
    let mut watch = |_: &ottla_files::Change<'_>| Ok(());
    Ok(ottla_files::replace_watched(path, &[content], durability, &mut watch)?)
}

/// Renames.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), LogError> {
    watched!(Change::Rename(from, to));
    std::fs::rename(from, to).map_err(LogError::io("cannot rename", from))
}

/// Renames if it is there.
pub(crate) fn rename_existing(from: &Path, to: &Path) -> Result<(), LogError> {
    if from.exists() { rename(from, to) } else { Ok(()) }
}

/// Removes a file; one that is not there is no error.
pub(crate) fn remove<P: ToPath + ?Sized>(file: &P) -> Result<(), LogError> {
    let path = file.to_path();
    #[cfg(test)]
    if path.exists() {
        before(&Change::Remove(&path))?;
    }
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(LogError::io("cannot remove", &path)(error))
        }
        _ => Ok(()),
    }
}

/// A path with something behind its whole name.
pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}
