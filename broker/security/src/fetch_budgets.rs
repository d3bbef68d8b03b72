//! Limits the files that responses keep open, and the partitions that fetches wait for.
//!
//! A response to a fetch refers to its records as ranges of log files, and each file stays open until the client has read its range. Without
//! a limit, a client that asks for many partitions and reads slowly could use up the process's files, and appends would fail.
//!
//! A fetch can wait for weeks. Meanwhile it needs about 350 bytes for each partition, and every new record there wakes it.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio::time::Instant;

use crate::Principal;

/// Responses can use this part of the files that the process may open. Connections can use a half, and logs a quarter.
const SHARE_OF_LIMIT: u64 = 8;
/// They can use so many, however small the limit is.
const FILES_MIN: usize = 32;

/// Partitions that all fetches of consumers can wait for.
const AWAITED_PARTITIONS_MAX: usize = 500_000;
/// A fetch itself counts as so many.
const PARTITIONS_OF_FETCH: usize = 8;
/// Beyond that, and up to twice as many, each client can have one waiting fetch of this size.
const AWAITED_PARTITIONS_MIN: usize = 1_000;

/// A waiting fetch looks at so many partitions with too few bytes before it begins to pause.
const PROMPT_LOOKS_MAX: usize = 64;

static AWAITED: LazyLock<Budget> = LazyLock::new(|| Budget::new(AWAITED_PARTITIONS_MAX));
static FILES: LazyLock<Budget> = LazyLock::new(|| {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    Budget::new(usize::try_from(limit / SHARE_OF_LIMIT).unwrap_or(usize::MAX).max(FILES_MIN))
});

#[derive(Debug)]
struct Budget {
    max: usize,
    /// Only changed while `by_reader` is locked.
    open: AtomicUsize,
    by_reader: Mutex<HashMap<u64, usize>>,
    names: RandomState,
}

/// Whose responses keep files open: a user at an address. The default is another broker, whose files are limited only for each response.
#[derive(Debug, Clone, Copy, Default)]
pub struct Reader(Option<u64>);

/// Files or partitions that count until this is dropped.
#[derive(Debug)]
pub struct Held {
    budget: &'static Budget,
    reader: u64,
    count: usize,
}

impl Budget {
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

    fn hold(&'static self, Reader(reader): Reader, count: usize) -> Option<Held> {
        let reader = reader.filter(|_| count > 0)?;
        let mut by_reader = self.by_reader.lock();
        *by_reader.entry(reader).or_default() += count;
        self.open.fetch_add(count, Ordering::Relaxed);
        Some(Held { budget: self, reader, count })
    }

    /// Holds all of `count` or nothing. A client that holds nothing yet gets up to `count_min` until twice the limit is reached.
    fn try_hold(&'static self, reader: u64, count: usize, count_min: usize) -> Option<Held> {
        let mut by_reader = self.by_reader.lock();
        let own = by_reader.get(&reader).copied().unwrap_or(0);
        let all = self.open.load(Ordering::Relaxed) + count;
        let fits = own + count <= self.max / 2 && all <= self.max;
        if !fits && (own > 0 || count > count_min || all > 2 * self.max) {
            return None;
        }
        by_reader.insert(reader, own + count);
        self.open.fetch_add(count, Ordering::Relaxed);
        Some(Held { budget: self, reader, count })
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
    pub fn hold(self, count: usize) -> Option<Held> {
        FILES.hold(self, count)
    }

    /// Counts a fetch that is about to wait. `None`: too many wait already, so answer it now.
    pub fn wait_for(self, partitions: usize) -> Option<Wait> {
        let held = match self.0 {
            Some(reader) => {
                Some(AWAITED.try_hold(reader, partitions + PARTITIONS_OF_FETCH, AWAITED_PARTITIONS_MIN)?)
            }
            None => None,
        };
        Some(Wait { _held: held, began: Instant::now(), looks: 0 })
    }
}

/// A fetch that waits.
#[derive(Debug)]
pub struct Wait {
    _held: Option<Held>,
    began: Instant,
    looks: usize,
}

impl Wait {
    /// The fetch has found too few bytes in so many partitions. Returns when it may look again. After a few looks, it pauses for a quarter
    /// of the time that it has waited. So it looks only a few dozen times, however long it waits and however often records arrive.
    pub fn next_look(&mut self, partitions: usize) -> Option<Instant> {
        self.looks = self.looks.saturating_add(partitions);
        (partitions > 0 && self.looks > PROMPT_LOOKS_MAX).then(|| Instant::now() + self.began.elapsed() / 4)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let mut by_reader = self.budget.by_reader.lock();
        self.budget.open.fetch_sub(self.count, Ordering::Relaxed);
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
    fn fetches_wait_only_within_the_share_of_their_client_but_a_newcomer_can() {
        let budget: &'static Budget = Box::leak(Box::new(Budget::new(100)));
        let hold = |reader, count| budget.try_hold(reader, count, 10);
        let held = [hold(1, 30), hold(1, 21), hold(1, 20), hold(2, 50), hold(3, 11), hold(3, 10), hold(3, 1)];
        assert_eq!(held.each_ref().map(Option::is_some), [true, false, true, true, false, true, false]);
        let newcomers: Vec<_> = (4..100).filter_map(|reader| hold(reader, 10)).collect();
        assert_eq!(newcomers.len(), 9, "one user can have many addresses");
        drop((held, newcomers));
        assert!(hold(3, 50).is_some() && budget.by_reader.lock().is_empty());
    }

    #[test]
    fn a_fetch_that_keeps_finding_too_little_pauses() {
        let mut wait = Reader::default().wait_for(1).unwrap();
        assert_eq!(
            [60, 0, 5, 0].map(|partitions| wait.next_look(partitions).is_some()),
            [false, false, true, false]
        );
    }

    #[test]
    fn clients_that_do_not_read_keep_neither_all_files_nor_others_out() {
        let files: &'static Budget = Box::leak(Box::new(Budget::new(100)));
        let [one, two, three] = [1, 2, 3].map(|key| Reader(Some(key)));
        let first = files.hold(one, files.left(one));
        assert_eq!([one, two].map(|reader| files.left(reader)), [0, 50]);
        let second = files.hold(two, 50);
        assert_eq!([one, two, three, Reader::default()].map(|reader| files.left(reader)), [0, 0, 1, 50]);
        drop((first, second));
        assert!(files.left(one) == 50 && files.by_reader.lock().is_empty());
    }
}
