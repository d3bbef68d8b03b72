//! The calls that wait for a disk: syncs, and reads of what is not in the page cache.
//!
//! A node has only a few work threads, and each serves many clients. So every such call goes through this module, which first lets the
//! thread pass its other tasks to another one. Callers do not have to know which of their steps can wait.
//!
//! That does not help the requests that wait for the same lock. So debug builds and tests panic at a sync under a partition's lock, unless
//! it is one of [`SyncUnderLock`].

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::marker::PhantomData;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;

/// Makes a call that can take long, once, without holding up the other tasks of this thread.
pub type StepAside = fn(&mut dyn FnMut());

static STEP_ASIDE: OnceLock<StepAside> = OnceLock::new();

thread_local! {
    /// How many [`NoSyncs`] this thread has.
    static LOCKS: Cell<u32> = const { Cell::new(0) };
    static EXCEPTION: Cell<Option<SyncUnderLock>> = const { Cell::new(None) };
}

/// Says how the threads of this process step aside. Only the first call counts. Until then, they simply wait.
pub fn step_aside_with(step_aside: StepAside) {
    STEP_ASIDE.get_or_init(|| step_aside);
}

fn waiting(mut call: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    let mut result = None;
    if let Some(step_aside) = STEP_ASIDE.get() {
        step_aside(&mut || result = Some(call()));
    }
    result.unwrap_or_else(call)
}

/// Makes the bytes and the length of a file durable.
pub fn sync_data(file: &File) -> io::Result<()> {
    check_sync();
    waiting(|| file.sync_data())
}

/// Makes the names in an open directory durable.
pub fn sync_names(directory: &File) -> io::Result<()> {
    check_sync();
    waiting(|| directory.sync_all())
}

fn check_sync() {
    debug_assert!(
        LOCKS.get() == 0 || EXCEPTION.get().is_some(),
        "a sync under a partition's lock: take a ticket and release the lock first, as a flush does"
    );
}

/// Reads as much as the page cache has from a position on, and returns how many bytes that were. `None`: the system or the file system
/// cannot tell, or the read has failed.
#[cfg(target_os = "linux")]
pub fn read_cached(file: &File, buffer: &mut [u8], position: u64) -> Option<usize> {
    use rustix::io::{Errno, ReadWriteFlags, preadv2};
    // For the system, the largest position stands for the current one.
    i64::try_from(position).ok()?;
    match preadv2(file, &mut [io::IoSliceMut::new(buffer)], position, ReadWriteFlags::NOWAIT) {
        Err(Errno::AGAIN) => Some(0),
        read => read.ok(),
    }
}

/// Only Linux can tell what is in the page cache.
#[cfg(not(target_os = "linux"))]
pub fn read_cached(_file: &File, _buffer: &mut [u8], _position: u64) -> Option<usize> {
    None
}

/// Takes the place of [`FileExt`] for reads. What is in the page cache costs one system call, as there.
pub trait ReadAside {
    /// Fills a buffer from a position on. It steps aside before it waits for the disk.
    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()>;
}

impl ReadAside for File {
    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        match read_cached(self, buffer, position) {
            Some(count) if count == buffer.len() => Ok(()),
            Some(count) => {
                waiting(|| FileExt::read_exact_at(self, &mut buffer[count..], position + count as u64))
            }
            None => FileExt::read_exact_at(self, buffer, position),
        }
    }
}

/// Stands for a partition's lock: this thread must not sync until it is dropped. It costs nothing in a release build.
#[derive(Debug)]
pub struct NoSyncs(PhantomData<*const ()>);

impl NoSyncs {
    /// From now on.
    #[inline]
    pub fn begin() -> Self {
        if cfg!(debug_assertions) {
            LOCKS.set(LOCKS.get() + 1);
        }
        Self(PhantomData)
    }
}

impl Drop for NoSyncs {
    #[inline]
    fn drop(&mut self) {
        if cfg!(debug_assertions) {
            LOCKS.set(LOCKS.get() - 1);
        }
    }
}

/// All the work that may sync under a partition's lock. Every request for the partition waits meanwhile, and so do the other partitions in
/// these requests. `docs/limits.md` has the same list for operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncUnderLock {
    /// A follower removes records that its leader does not have, or a log takes back an append that has failed. Nobody may append
    /// before the old records are gone for good.
    Truncation,
    /// A new segment begins below a recovery point that the log had before a truncation.
    RollAfterTruncation,
    /// A copy in another log directory takes the replica's place. The two must stay equal until then.
    EndOfMove,
    /// A replica of a tiered topic saves its index, before anybody acts on the change.
    TierIndex,
}

impl SyncUnderLock {
    /// Lets this thread sync until the result is dropped.
    #[must_use = "the exception ends when this is dropped"]
    pub fn allow(self) -> impl Sized {
        struct Allowed(Option<SyncUnderLock>);
        impl Drop for Allowed {
            fn drop(&mut self) {
                EXCEPTION.set(self.0);
            }
        }
        Allowed(EXCEPTION.replace(Some(self)))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    thread_local! {
        static STEPS: Cell<usize> = const { Cell::new(0) };
    }

    fn steps_aside(work: impl FnOnce()) -> usize {
        step_aside_with(|call| {
            STEPS.set(STEPS.get() + 1);
            call();
        });
        STEPS.take();
        work();
        STEPS.take()
    }

    #[test]
    fn every_sync_steps_aside() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(steps_aside(|| crate::replace(&directory.path().join("a"), &[b"new"]).unwrap()), 2);
    }

    #[test]
    fn a_read_steps_aside_only_for_what_the_page_cache_lacks() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"0123456789").unwrap();
        let mut bytes = [0; 4];
        assert_eq!(steps_aside(|| ReadAside::read_exact_at(&file, &mut bytes, 3).unwrap()), 0);
        assert_eq!(&bytes, b"3456");
        // The page cache never has what is behind the end.
        let can_tell = read_cached(&file, &mut bytes, 0).is_some();
        let steps = steps_aside(|| {
            let error = ReadAside::read_exact_at(&file, &mut bytes, 8).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
        });
        assert_eq!(steps, usize::from(can_tell));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_read_gives_the_same_bytes_when_some_are_only_on_disk() {
        let content: Vec<u8> = (0..=250).cycle().take(8 << 20).collect();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&content).unwrap();
        file.sync_data().unwrap();
        rustix::fs::fadvise(&file, 4 << 20, None, rustix::fs::Advice::DontNeed).unwrap();
        let mut bytes = vec![0; content.len() - 7];
        ReadAside::read_exact_at(&file, &mut bytes, 7).unwrap();
        assert!(bytes == content[7..]);
    }

    #[cfg(debug_assertions)]
    #[test]
    fn a_sync_under_a_lock_needs_an_exception() {
        let file = tempfile::tempfile().unwrap();
        let may_sync = || std::panic::catch_unwind(|| sync_data(&file).unwrap()).is_ok();
        let locked = NoSyncs::begin();
        let allowed = SyncUnderLock::Truncation.allow();
        drop(SyncUnderLock::TierIndex.allow());
        assert!(may_sync());
        drop(allowed);
        assert!(!may_sync());
        drop(locked);
        assert!(may_sync());
    }
}
