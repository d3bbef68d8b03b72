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
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::Principal;
use crate::asker::{add, subtract, user_share};
use crate::turns::{Asker, Turn, Turns};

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

/// A waiting fetch looks at so many partitions with too few bytes before it begins to pause, and at so many in vain before it takes turns.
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
    /// By both kinds of [`Keys`].
    by_reader: Mutex<HashMap<u64, usize>>,
    names: RandomState,
}

/// Whose responses keep files open: a user at an address. The default is another broker, whose files are limited only for each response.
#[derive(Debug, Clone, Copy, Default)]
pub struct Reader(Option<Keys>);

/// An [`crate::asker::Asker`] as hashes, so that a fetch can copy it for free.
#[derive(Debug, Clone, Copy)]
struct Keys {
    client: u64,
    /// `None`: it has not signed in.
    user: Option<u64>,
}

impl Keys {
    fn both(self) -> impl Iterator<Item = u64> {
        [self.client].into_iter().chain(self.user)
    }

    /// What the client has, and what its user has.
    fn look_up(self, by_reader: &HashMap<u64, usize>) -> (usize, usize) {
        let of = |key| by_reader.get(&key).copied().unwrap_or(0);
        (of(self.client), self.user.map_or(0, of))
    }
}

/// Files or partitions that count until this is dropped.
#[derive(Debug)]
pub struct Held {
    budget: &'static Budget,
    reader: Keys,
    count: usize,
}

impl Budget {
    fn new(max: usize) -> Self {
        Self { max, open: AtomicUsize::new(0), by_reader: Mutex::default(), names: RandomState::new() }
    }

    fn left(&self, Reader(reader): Reader) -> usize {
        let (share, open) = (self.max / 2, self.open.load(Ordering::Relaxed));
        let Some(reader) = reader.filter(|_| open > 0) else { return share };
        let (own, of_user) = reader.look_up(&self.by_reader.lock());
        let left = share.saturating_sub(own).min(user_share(self.max).saturating_sub(of_user));
        // Whatever the others do, a client that has read its responses gets more.
        left.min(self.max.saturating_sub(open)).max(usize::from(own == 0))
    }

    fn hold(&'static self, Reader(reader): Reader, count: usize) -> Option<Held> {
        let reader = reader.filter(|_| count > 0)?;
        let mut by_reader = self.by_reader.lock();
        reader.both().for_each(|key| add(&mut by_reader, &key, count));
        self.open.fetch_add(count, Ordering::Relaxed);
        Some(Held { budget: self, reader, count })
    }

    /// Holds all of `count` or nothing. A client that holds nothing yet gets up to `count_min` until twice the limit is reached,
    /// or until its user has used half of what its share leaves to others.
    fn try_hold(&'static self, reader: Keys, count: usize, count_min: usize) -> Option<Held> {
        let mut by_reader = self.by_reader.lock();
        let (own, of_user) = reader.look_up(&by_reader);
        let all = self.open.load(Ordering::Relaxed) + count;
        let fits = own + count <= self.max / 2 && of_user + count <= user_share(self.max) && all <= self.max;
        let is_user_full = of_user + count > user_share(self.max).midpoint(self.max);
        if !fits && (own > 0 || count > count_min || is_user_full || all > 2 * self.max) {
            return None;
        }
        reader.both().for_each(|key| add(&mut by_reader, &key, count));
        self.open.fetch_add(count, Ordering::Relaxed);
        Some(Held { budget: self, reader, count })
    }
}

impl Reader {
    /// A client. `host` is its IP address.
    pub fn client(principal: &Principal, host: &str) -> Self {
        let user = (!principal.is_anonymous()).then(|| FILES.names.hash_one(&*principal.name));
        Self(Some(Keys { client: FILES.names.hash_one((user, host)), user }))
    }

    /// How many files its next response can refer to. One client can use half of all, and one user three quarters.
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
        Some(Wait { held, began: Instant::now(), looks: 0, looks_after_wakes: None })
    }
}

/// A fetch that waits.
#[derive(Debug)]
pub struct Wait {
    /// `None`: it is a broker's.
    held: Option<Held>,
    began: Instant,
    /// At partitions with too few bytes.
    looks: usize,
    /// At any partitions, since the first wake. `None`: nothing has woken it yet.
    looks_after_wakes: Option<usize>,
}

/// The turn of a waiting fetch. Drop it before the fetch waits again.
#[derive(Debug)]
pub struct Look {
    _of_client: Turn,
    _of_user: Option<Turn>,
}

impl Look {
    /// A client has one turn at a time, and a user a few. No user waits for the turn of another.
    async fn take(reader: Keys) -> Option<Self> {
        static CLIENTS: LazyLock<Turns> = LazyLock::new(|| Turns::new(Semaphore::MAX_PERMITS, 1));
        static USERS: LazyLock<Turns> = LazyLock::new(Turns::for_waits);
        let of_client = CLIENTS.take(&Asker::named(reader.client.to_string())).await.ok()?;
        let of_user = match reader.user {
            Some(user) => USERS.take(&Asker::named(user.to_string())).await.ok(),
            None => None,
        };
        // Lets the worker see the sockets between two looks.
        tokio::task::yield_now().await;
        Some(Self { _of_client: of_client, _of_user: of_user })
    }
}

impl Wait {
    /// The fetch has found too few bytes in so many partitions. Returns when it may look again. After a few looks, it pauses for a quarter
    /// of the time that it has waited. So it looks only a few dozen times, however long it waits and however often records arrive.
    pub fn next_look(&mut self, partitions: usize) -> Option<Instant> {
        self.looks = self.looks.saturating_add(partitions);
        (partitions > 0 && self.looks > PROMPT_LOOKS_MAX).then(|| Instant::now() + self.began.elapsed() / 4)
    }

    /// Call this each time that the fetch is woken, with the number of partitions that it looked at before it waited.
    ///
    /// One append can wake thousands of fetches that each find too little in hundreds of partitions, or nothing that they may read. Those
    /// that keep doing so look one after the other. `None`: this one needs no turn, or its deadline has come.
    pub async fn turn_to_look_again(&mut self, partitions: usize, deadline: Instant) -> Option<Look> {
        // Every fetch has to look before it waits, so that does not count.
        let in_vain = self.looks_after_wakes.map_or(0, |looks| looks.saturating_add(partitions.max(1)));
        self.looks_after_wakes = Some(in_vain);
        let held = self.held.as_ref().filter(|_| in_vain.max(self.looks) > PROMPT_LOOKS_MAX)?;
        tokio::time::timeout_at(deadline, Look::take(held.reader)).await.ok()?
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let mut by_reader = self.budget.by_reader.lock();
        self.budget.open.fetch_sub(self.count, Ordering::Relaxed);
        self.reader.both().for_each(|key| subtract(&mut by_reader, &key, self.count));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn only_fetches_that_are_woken_in_vain_take_turns_and_more_addresses_give_few_more() {
        let deadline = Instant::now() + Duration::from_secs(600);
        let woken_once = async |user: &str, host: usize| {
            let mut wait = Reader::client(&Principal::user(user), &host.to_string()).wait_for(100).unwrap();
            assert!(wait.turn_to_look_again(100, deadline).await.is_none());
            wait
        };
        let turn = async |user: &str, host: usize| {
            let mut wait = woken_once(user, host).await;
            let others_run = async {
                for _ in 0..10 {
                    tokio::task::yield_now().await;
                }
            };
            tokio::select! {
                biased;
                look = wait.turn_to_look_again(100, deadline) => Some(look.unwrap()),
                () = others_run => None,
            }
        };
        let mut looks = vec![turn("eve", 0).await.unwrap()];
        assert!(turn("eve", 0).await.is_none());
        for host in 1..100 {
            looks.extend(turn("eve", host).await);
        }
        assert_eq!(looks.len(), 16);
        assert!(turn("bob", 0).await.is_some());
    }

    #[test]
    fn fetches_wait_only_within_the_share_of_their_client_but_a_newcomer_can() {
        let budget: &'static Budget = Box::leak(Box::new(Budget::new(100)));
        let hold = |client, count| budget.try_hold(Keys { client, user: None }, count, 10);
        let held = [hold(1, 30), hold(1, 21), hold(1, 20), hold(2, 50), hold(3, 11), hold(3, 10), hold(3, 1)];
        assert_eq!(held.each_ref().map(Option::is_some), [true, false, true, true, false, true, false]);
        let newcomers: Vec<_> = (4..100).filter_map(|reader| hold(reader, 10)).collect();
        assert_eq!(newcomers.len(), 9, "a stranger can have many addresses");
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
        let [one, two, three] = [1, 2, 3].map(|client| Reader(Some(Keys { client, user: None })));
        let first = files.hold(one, files.left(one));
        assert_eq!([one, two].map(|reader| files.left(reader)), [0, 50]);
        let second = files.hold(two, 50);
        assert_eq!([one, two, three, Reader::default()].map(|reader| files.left(reader)), [0, 0, 1, 50]);
        drop((first, second));
        assert!(files.left(one) == 50 && files.by_reader.lock().is_empty());
    }

    #[test]
    fn a_user_with_many_addresses_leaves_files_and_waits_to_others() {
        let budget: &'static Budget = Box::leak(Box::new(Budget::new(1_000)));
        let reader = |user: &str, host: usize| Reader::client(&Principal::user(user), &host.to_string());
        let wait = |reader: Reader, count| budget.try_hold(reader.0?, count, 10);
        let mut held: Vec<_> = (0..250).filter_map(|host| wait(reader("eve", host), 50)).collect();
        assert_eq!([reader("eve", 0), reader("bob", 0)].map(|reader| budget.left(reader)), [0, 250]);
        held.extend((0..250).filter_map(|host| wait(reader("eve", host), 10)));
        assert_eq!(budget.open.load(Ordering::Relaxed), 870);
        assert!(wait(reader("bob", 0), 130).is_some());
        drop(held);
        assert!(budget.by_reader.lock().is_empty());
    }
}
