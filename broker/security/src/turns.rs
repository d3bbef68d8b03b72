//! Lets clients take turns with work that a few bytes of a request can make expensive, so that one client does not delay the others.
//!
//! A request waits behind those of its own client, then behind those of its user, and only then behind other users. So more addresses
//! give a user no more turns.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;
use tokio::sync::{AcquireError, Notify, OwnedSemaphorePermit, Semaphore};

pub use crate::asker::Asker;
use crate::asker::user_share;
use crate::memory::Memory;

/// Semaphores of clients that are kept before those that nobody uses are forgotten.
const SEMAPHORES_KEPT: usize = 1_000;
/// Turns of one client at the same time with work that mostly waits for other brokers.
const WAITS_PER_CLIENT_MAX: usize = 16;
/// Turns at the same time with work that asks other brokers dozens of questions at once, or looks at all replicas.
const SURVEYS_MAX: usize = 8;
/// And those of one client.
const SURVEYS_PER_CLIENT_MAX: usize = 2;
/// Commands of clients that a broker has at the controller at the same time.
const CHANGES_MAX: usize = 32;
/// And those of one client.
const CHANGES_PER_CLIENT_MAX: usize = 4;
/// KiB of requests of one client that can wait for their turns.
const WAITING_KIB_MAX: u32 = 32 * 1024;

/// A semaphore for each client. Those that nobody uses are forgotten.
#[derive(Debug)]
struct ByAsker {
    permits: usize,
    semaphores: Mutex<HashMap<Asker, Weak<Semaphore>>>,
}

impl ByAsker {
    fn new(permits: usize) -> Self {
        Self { permits, semaphores: Mutex::default() }
    }

    fn of(&self, asker: &Asker) -> Arc<Semaphore> {
        self.with_permits(asker, self.permits)
    }

    /// A semaphore that is in use keeps the number of permits that it has.
    fn with_permits(&self, asker: &Asker, permits: usize) -> Arc<Semaphore> {
        let mut semaphores = self.semaphores.lock();
        if let Some(semaphore) = semaphores.get(asker).and_then(Weak::upgrade) {
            return semaphore;
        }
        if semaphores.len() >= SEMAPHORES_KEPT.max(semaphores.capacity()) {
            semaphores.retain(|_, semaphore| semaphore.strong_count() > 0);
            // If thousands are in use, the next newcomer must not look at all of them again.
            let in_use = semaphores.len();
            semaphores.reserve(in_use);
        }
        let semaphore = Arc::new(Semaphore::new(permits));
        semaphores.insert(asker.clone(), Arc::downgrade(&semaphore));
        semaphore
    }

    /// Waits for a permit of the asker's user, if it has signed in.
    async fn wait_as_user(&self, asker: &Asker) -> Result<Option<OwnedSemaphorePermit>, AcquireError> {
        match asker.everywhere() {
            Some(user) => self.of(&user).acquire_owned().await.map(Some),
            None => Ok(None),
        }
    }
}

/// Permits of a whole node. A user who has signed in leaves a quarter of them to others, however many addresses it has.
#[derive(Debug)]
pub struct Capacity {
    all: Arc<Semaphore>,
    users: ByAsker,
}

/// Permits of a node or a client, and as many of the user. They are free again when this is dropped.
#[derive(Debug)]
pub struct Taken {
    _permit: OwnedSemaphorePermit,
    _of_user: Option<OwnedSemaphorePermit>,
}

impl From<OwnedSemaphorePermit> for Taken {
    /// For what does not count for a user.
    fn from(permit: OwnedSemaphorePermit) -> Self {
        Self { _permit: permit, _of_user: None }
    }
}

impl Capacity {
    /// So many permits for all users together.
    pub fn new(all: usize) -> Self {
        Self { all: Arc::new(Semaphore::new(all)), users: ByAsker::new(user_share(all)) }
    }

    /// `None`: the node or the user has too few left.
    pub fn try_take(&self, asker: &Asker, permits: usize) -> Option<Taken> {
        let permits = u32::try_from(permits).ok()?;
        // The user's come first. Otherwise a user above its share would hold, for a moment, the permits that are left for others.
        let of_user = asker.everywhere().map(|user| self.users.of(&user).try_acquire_many_owned(permits));
        let of_user = of_user.transpose().ok()?;
        Some(Taken {
            _permit: Arc::clone(&self.all).try_acquire_many_owned(permits).ok()?,
            _of_user: of_user,
        })
    }

    /// Waits for one permit. What exceeds a user's share waits in the user's own queue, where it is not ahead of others.
    pub async fn take(&self, asker: &Asker) -> Result<Taken, AcquireError> {
        let of_user = self.users.wait_as_user(asker).await?;
        Ok(Taken { _permit: Arc::clone(&self.all).acquire_owned().await?, _of_user: of_user })
    }
}

/// A client's place in its own queue, and its turn. Both end when this is dropped.
pub type Turn = (OwnedSemaphorePermit, Taken);

/// Tells [`Turns::step_by_step`] that its work needs another turn.
#[derive(Default)]
struct CanGoOn(Notify);

impl Wake for CanGoOn {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// See the module.
#[derive(Debug)]
pub struct Turns {
    /// Permits: whose turns it is.
    turn: Capacity,
    /// Permits: who waits for the client's next turns.
    queues: ByAsker,
    /// A permit for each KiB of requests that wait.
    waiting: ByAsker,
    /// The same for each user. It gets its share of `ottla.network.memory.bytes`, and at least as much as one client.
    waiting_of_users: ByAsker,
}

impl Default for Turns {
    fn default() -> Self {
        Self::new(1, 1)
    }
}

impl Turns {
    /// For work that mostly waits for other brokers. It can take minutes, so no client waits for the turns of another.
    pub fn for_waits() -> Self {
        Self::new(Semaphore::MAX_PERMITS, WAITS_PER_CLIENT_MAX)
    }

    /// For work that asks other brokers dozens of questions at once, or looks at all replicas.
    pub fn for_surveys() -> Self {
        Self::new(SURVEYS_MAX, SURVEYS_PER_CLIENT_MAX)
    }

    /// For commands to the controller. It decides them in order, so another client's command waits for all that have a turn.
    pub fn for_changes() -> Self {
        Self::new(CHANGES_MAX, CHANGES_PER_CLIENT_MAX)
    }

    /// For work that computes and needs little memory: one turn for each core. One client leaves a core to the others.
    pub fn for_computing() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self::new(cores, (cores - 1).max(1))
    }

    /// For computing that cannot stop halfway and can take long. A user has one turn at a time, and leaves a second one to the others.
    pub fn for_long_steps() -> Self {
        let turns = Self::new(2, 1);
        Self { turn: Capacity { users: ByAsker::new(1), ..turns.turn }, ..turns }
    }

    /// For [`Self::step_by_step`]. They leave half of the current runtime's threads to other work, if it has more than one.
    pub fn for_handshakes() -> Self {
        let threads =
            tokio::runtime::Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
        let at_once = (threads / 2).max(1);
        Self::new(at_once, at_once)
    }

    /// So many turns at the same time, and so many of one client.
    pub fn new(at_once: usize, of_one_client: usize) -> Self {
        let users = ByAsker::new(user_share(at_once).max(of_one_client));
        Self {
            turn: Capacity { users, ..Capacity::new(at_once) },
            queues: ByAsker::new(of_one_client),
            waiting: ByAsker::new(WAITING_KIB_MAX as usize),
            waiting_of_users: ByAsker::new(WAITING_KIB_MAX as usize),
        }
    }

    /// Waits for a place in the client's own queue, and then for a turn. The turn ends with the permits.
    pub async fn take(&self, asker: &Asker) -> Result<Turn, AcquireError> {
        Ok((self.first_in_queue(asker).await?, self.next(asker).await?))
    }

    /// Runs work that both computes and waits for its client, such as a TLS handshake. Each step needs a turn; waiting does not.
    ///
    /// A stranger can make thousands of connections ready at once, and each costs a signature. Without turns, they would all be ahead
    /// of Raft, leases and probes in the runtime's queue.
    pub async fn step_by_step<T>(&self, asker: &Asker, work: impl Future<Output = T>) -> T {
        let (mut work, can_go_on) = (pin!(work), Arc::new(CanGoOn::default()));
        let waker = Waker::from(Arc::clone(&can_go_on));
        loop {
            // Nobody closes the semaphores, so this does not fail.
            let turn = self.take(asker).await;
            let step = work.as_mut().poll(&mut Context::from_waker(&waker));
            // The runtime looks at its sockets and timers, and runs what is ready, before the next turn begins.
            tokio::task::yield_now().await;
            drop(turn);
            if let Poll::Ready(output) = step {
                return output;
            }
            can_go_on.0.notified().await;
        }
    }

    /// Waits until the earlier requests of the same client leave it a place. Only then may it wait for turns.
    pub async fn first_in_queue(&self, asker: &Asker) -> Result<OwnedSemaphorePermit, AcquireError> {
        self.queues.of(asker).acquire_owned().await
    }

    /// Waits behind the user's other addresses. Call it after [`Self::first_in_queue`], for work that waits for its turn somewhere else.
    pub async fn first_of_user(&self, asker: &Asker) -> Result<Option<OwnedSemaphorePermit>, AcquireError> {
        self.turn.users.wait_as_user(asker).await
    }

    /// Counts the bytes of a request that waits, until the result is dropped. `None`: too much of this client or of its user waits
    /// already. A request may be larger than the client's limit if it is the only one.
    pub fn wait_with(&self, asker: &Asker, bytes: usize) -> Option<Taken> {
        let of_client = self.count_for_client(asker, bytes)?;
        // The broker can set the limit after it has made these turns.
        let kib_max = (user_share(Memory::of_process().max()) / 1024).max(self.waiting_of_users.permits);
        let of_user = asker.everywhere().map(|user| self.waiting_of_users.with_permits(&user, kib_max));
        let of_user = of_user.map(|kib| kib.try_acquire_many_owned(waiting_kib(bytes)));
        Some(Taken { _permit: of_client, _of_user: of_user.transpose().ok()? })
    }

    /// Like [`Self::wait_with`], but without a limit for the user.
    pub fn count_for_client(&self, asker: &Asker, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.waiting.of(asker).try_acquire_many_owned(waiting_kib(bytes)).ok()
    }

    /// Waits for the next turn, first behind the user's other addresses. It ends when the result is dropped.
    pub async fn next(&self, asker: &Asker) -> Result<Taken, AcquireError> {
        self.turn.take(asker).await
    }
}

fn waiting_kib(bytes: usize) -> u32 {
    u32::try_from(bytes / 1024 + 1).unwrap_or(WAITING_KIB_MAX).min(WAITING_KIB_MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt;
    use tokio::sync::watch;

    use super::*;
    use crate::asker::tests::asker;

    #[test]
    fn one_client_does_not_have_all_turns() {
        let turns = Turns::new(3, 2);
        let (alice, bob) = (asker("alice", 1), asker("bob", 1));
        let begin = |asker: &Asker| {
            let place = turns.first_in_queue(asker).now_or_never()?.unwrap();
            Some((place, turns.next(asker).now_or_never()?.unwrap()))
        };
        let of_alice = [begin(&alice), begin(&alice)];
        assert!(of_alice.iter().all(Option::is_some) && begin(&alice).is_none());
        let of_bob = begin(&bob);
        assert!(of_bob.is_some() && begin(&bob).is_none(), "all turns are taken");
        drop(of_alice);
        assert!(begin(&alice).is_some());
    }

    #[tokio::test]
    async fn a_burst_of_handshakes_delays_neither_other_tasks_nor_other_clients() {
        let (turns, done) = (Arc::new(Turns::for_handshakes()), Arc::new(AtomicUsize::new(0)));
        let handshake = |address: [u8; 4], message: watch::Receiver<bool>| {
            let (turns, done, mut message) = (Arc::clone(&turns), Arc::clone(&done), message);
            tokio::spawn(async move {
                let work = async {
                    message.wait_for(|has_arrived| *has_arrived).await.unwrap();
                    done.fetch_add(1, Ordering::Relaxed)
                };
                turns.step_by_step(&Asker::stranger(address.into()), work).await
            })
        };
        let (last_byte, of_burst) = watch::channel(false);
        let burst: Vec<_> = (0..1_000).map(|_| handshake([10, 0, 0, 1], of_burst.clone())).collect();
        // Connections that wait for their client hold no turn.
        assert_eq!(handshake([10, 0, 0, 1], watch::channel(true).1).await.unwrap(), 0);
        last_byte.send_replace(true);
        let seen = Arc::clone(&done);
        let other_task = tokio::spawn(async move { seen.load(Ordering::Relaxed) });
        let other_client = handshake([10, 0, 0, 2], watch::channel(true).1);
        let ahead = (other_task.await.unwrap(), other_client.await.unwrap());
        assert!(ahead.0 < 50 && ahead.1 < 50, "handshakes that came first: {ahead:?}");
        for handshake in burst {
            handshake.await.unwrap();
        }
    }

    #[test]
    fn long_waits_from_many_addresses_do_not_hold_up_another_client() {
        let turns = Turns::for_waits();
        let begin = |user: &str, host: u8| turns.take(&asker(user, host)).now_or_never();
        let of_eve: Vec<_> = (0..10).cycle().take(1_000).filter_map(|host| begin("eve", host)).collect();
        assert_eq!(of_eve.len(), 10 * WAITS_PER_CLIENT_MAX);
        assert!(begin("bob", 0).is_some());
    }

    #[test]
    fn a_user_with_many_addresses_leaves_a_quarter_to_others() {
        let bob = asker("bob", 0);
        for (user, expected) in [("eve", 24), ("ANONYMOUS", 32), ("", 32)] {
            let (turns, capacity) = (Turns::new(32, 8), Capacity::new(64));
            let at = |host| {
                if user.is_empty() { Asker::stranger([10, 0, 0, host].into()) } else { asker(user, host) }
            };
            let askers = || (0..100).map(at);
            let begun: Vec<_> = askers().filter_map(|asker| turns.take(&asker).now_or_never()).collect();
            let taken: Vec<_> = askers().filter_map(|asker| capacity.try_take(&asker, 2)).collect();
            assert_eq!((begun.len(), taken.len()), (expected, expected), "{user}");
            assert_eq!(turns.take(&bob).now_or_never().is_some(), expected < 32);
            assert_eq!(capacity.try_take(&bob, 16).is_some(), expected < 32);
            drop(taken);
            assert!(capacity.try_take(&at(0), 48).is_some());
        }
    }

    #[test]
    fn the_long_steps_of_one_user_do_not_hold_up_another() {
        let turns = Turns::for_long_steps();
        let begin = |user: &str, host: u8| turns.take(&asker(user, host)).now_or_never();
        let of_eve: Vec<_> = (0..10).filter_map(|host| begin("eve", host)).collect();
        let of_bob = begin("bob", 0);
        assert!(of_eve.len() == 1 && of_bob.is_some() && begin("alice", 0).is_none());
    }

    #[test]
    fn only_so_much_of_a_client_waits() {
        let turns = Turns::default();
        let (alice, bob) = (asker("alice", 1), asker("bob", 1));
        let first = turns.wait_with(&alice, 30 << 20);
        assert!(first.is_some() && turns.wait_with(&alice, 3 << 20).is_none());
        assert!(turns.wait_with(&bob, 3 << 20).is_some());
        drop(first);
        assert!(turns.wait_with(&alice, 100 << 20).is_some(), "one request can always wait");
    }

    #[tokio::test]
    async fn a_user_with_many_addresses_gets_no_more_turns_and_its_addresses_alternate() {
        let (turns, order) = (Turns::default(), Mutex::new(Vec::new()));
        let work = async |client: Asker| {
            let _first = turns.first_in_queue(&client).await;
            for _ in 0..2 {
                let _turn = turns.next(&client).await;
                order.lock().push(client.clone());
                tokio::task::yield_now().await;
            }
        };
        let (eve, bob) = (|host| asker("eve", host), asker("bob", 0));
        futures_util::future::join_all((0..20).map(eve).chain([bob.clone()]).map(work)).await;
        assert_eq!(order.lock()[..6], [eve(0), bob.clone(), eve(1), bob, eve(2), eve(3)]);
    }

    #[test]
    fn only_so_much_of_a_user_waits() {
        for (user, expected) in [("eve", (6, 1)), ("ANONYMOUS", (50, 50))] {
            let (turns, askers) = (Turns::default(), || (0..50).map(|host| asker(user, host)));
            let waiting: Vec<_> = askers().filter_map(|one| turns.wait_with(&one, 30 << 20)).collect();
            let first: Vec<_> = askers().filter_map(|one| turns.first_of_user(&one).now_or_never()).collect();
            assert_eq!((waiting.len(), first.len()), expected);
            assert!(turns.wait_with(&asker("bob", 0), 30 << 20).is_some());
        }
    }
}
