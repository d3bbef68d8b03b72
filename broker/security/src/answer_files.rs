//! Limits the files that responses keep open.
//!
//! A response to a fetch refers to its records as ranges of log files, and each file stays open until the client has read its range. Without
//! a limit, a client that asks for many partitions and reads slowly could use up the process's files, and appends would fail.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};

use crate::Principal;

/// Responses can use this part of the files that the process may open. Connections can use a half, and logs a quarter.
const SHARE_OF_LIMIT: u64 = 8;
/// They can use so many, however small the limit is.
const FILES_MIN: usize = 32;

static FILES: LazyLock<Files> = LazyLock::new(|| {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    Files::new(usize::try_from(limit / SHARE_OF_LIMIT).unwrap_or(usize::MAX).max(FILES_MIN))
});

#[derive(Debug)]
struct Files {
    max: usize,
    /// Only changed while `by_reader` is locked.
    open: AtomicUsize,
    by_reader: Mutex<HashMap<u64, usize>>,
    names: RandomState,
}

/// Whose responses keep files open: a user at an address. The default is another broker, whose files are limited only for each response.
#[derive(Debug, Clone, Copy, Default)]
pub struct Reader(Option<u64>);

/// Files that count as open until this is dropped.
#[derive(Debug)]
pub struct OpenFiles {
    files: &'static Files,
    reader: u64,
    count: usize,
}

impl Files {
    fn new(max: usize) -> Self {
        Self { max, open: AtomicUsize::new(0), by_reader: Mutex::default(), names: RandomState::new() }
    }

    fn left(&self, Reader(reader): Reader) -> usize {
        let (share, open) = (self.max / 2, self.open.load(Ordering::Relaxed));
        let Some(reader) = reader.filter(|_| open > 0) else { return share };
        let own = self.by_reader.lock().get(&reader).copied().unwrap_or(0);
        // Whatever the others do, a client that has read its responses gets more.
        share.saturating_sub(own).min(self.max.saturating_sub(open)).max(usize::from(own == 0))
    }

    fn hold(&'static self, Reader(reader): Reader, count: usize) -> Option<OpenFiles> {
        let reader = reader.filter(|_| count > 0)?;
        let mut by_reader = self.by_reader.lock();
        *by_reader.entry(reader).or_default() += count;
        self.open.fetch_add(count, Ordering::Relaxed);
        Some(OpenFiles { files: self, reader, count })
    }
}

impl Reader {
    /// A client. `host` is its IP address.
    pub fn client(principal: &Principal, host: &str) -> Self {
        Self(Some(FILES.names.hash_one((&*principal.name, host))))
    }

    /// How many files its next response can refer to. One client can use half of all.
    pub fn files_left(self) -> usize {
        FILES.left(self)
    }

    /// Counts the files of a response.
    pub fn hold(self, count: usize) -> Option<OpenFiles> {
        FILES.hold(self, count)
    }
}

impl Drop for OpenFiles {
    fn drop(&mut self) {
        let mut by_reader = self.files.by_reader.lock();
        self.files.open.fetch_sub(self.count, Ordering::Relaxed);
        if let Some(left) =
            by_reader.remove(&self.reader).map(|own| own - self.count).filter(|left| *left > 0)
        {
            by_reader.insert(self.reader, left);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_do_not_read_keep_neither_all_files_nor_others_out() {
        let files: &'static Files = Box::leak(Box::new(Files::new(100)));
        let [one, two, three] = [1, 2, 3].map(|key| Reader(Some(key)));
        let first = files.hold(one, files.left(one));
        assert_eq!([one, two].map(|reader| files.left(reader)), [0, 50]);
        let second = files.hold(two, 50);
        assert_eq!([one, two, three, Reader::default()].map(|reader| files.left(reader)), [0, 0, 1, 50]);
        drop((first, second));
        assert!(files.left(one) == 50 && files.by_reader.lock().is_empty());
    }
}
