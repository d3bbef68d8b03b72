//! Shares the workers among clients, by the time that their requests really take.
//!
//! The runtime gives each connection a turn in order. So a client with a thousand connections would get a thousand turns before another
//! client gets one. If its turns are long, its connections first queue up among themselves. So do those of a user, from all its
//! addresses.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use ottla_security::Principal;
use ottla_security::turns::Asker;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// After this time a connection dispatches no further request, and lets the runtime look at the other sockets.
pub(super) const TURN_MAX: Duration = Duration::from_millis(1);
/// A turn that takes this long makes its client queue up.
const LONG_TURN: Duration = Duration::from_micros(200);
/// For so many milliseconds after the end of that turn.
const QUEUEING_MS: u64 = 100;
/// A client with no more connections than this never queues up.
const FEW_CONNECTIONS: usize = 16;

/// The queues of one connection.
#[derive(Debug)]
pub(super) struct Pace {
    of_client: Arc<Queue>,
    /// `None`: the client has not signed in, or is a broker.
    of_user: Option<Arc<Queue>>,
}

/// A connection's places in its queues. They are free again when this is dropped.
#[derive(Default)]
pub(super) struct Place {
    _of_client: Option<OwnedSemaphorePermit>,
    of_user: Option<OwnedSemaphorePermit>,
}

impl Place {
    /// Lets the user's other clients go on. They must not wait while this connection waits for a disk.
    pub(super) fn leave_to_other_clients(&mut self) {
        self.of_user = None;
    }
}

impl Pace {
    pub(super) fn of(principal: &Principal, address: IpAddr) -> Self {
        let asker = Asker::new(principal, address);
        let of_user = asker.everywhere().map(Queue::of);
        // Without a user's queue, an IPv6 host could get a queue for each of its connections.
        Self { of_client: Queue::of(if of_user.is_some() { asker } else { asker.by_network() }), of_user }
    }

    /// All brokers are the same user, and they ask on behalf of all clients. So one broker does not wait for another.
    pub(super) fn leave_queue_of_user(&mut self) {
        self.of_user = None;
    }

    fn queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        [&self.of_client].into_iter().chain(&self.of_user)
    }

    /// Some requests do their work while the connection waits for their answers. That time counts too.
    pub(super) async fn timed<T>(&self, answer: impl Future<Output = T>) -> T {
        let mut answer = std::pin::pin!(answer);
        let poll = std::future::poll_fn(|task| {
            let began = self.queues().any(Queue::has_many_connections).then(Instant::now);
            let polled = answer.as_mut().poll(task);
            if let Some(began) = began {
                self.note_turn(began, Instant::now());
            }
            polled
        });
        poll.await
    }

    /// Whether a connection needs a [`Self::place`] for its next turn.
    pub(super) fn must_queue(&self, now: Instant) -> bool {
        self.queues().any(|queue| queue.is_queueing(now))
    }

    /// Waits behind the client's other connections, and then behind the user's other clients if those queue up too.
    pub(super) async fn place(&self) -> Place {
        let of_client = self.of_client.place().await;
        let of_user = match &self.of_user {
            Some(queue) if queue.is_queueing(Instant::now()) => queue.place().await,
            _ => None,
        };
        Place { _of_client: of_client, of_user }
    }

    /// A connection has dispatched requests for this time.
    pub(super) fn note_turn(&self, began: Instant, ended: Instant) {
        if ended.duration_since(began) >= LONG_TURN {
            for queue in self.queues() {
                queue.until_ms.store(queue.ms(ended).saturating_add(QUEUEING_MS), Ordering::Relaxed);
            }
        }
    }
}

/// What all connections of one client share, or all of one user.
#[derive(Debug)]
struct Queue {
    /// One permit for each worker: a client that is alone loses no speed.
    places: Arc<Semaphore>,
    began: Instant,
    /// Until when the connections queue up, in milliseconds since `began`.
    until_ms: AtomicU64,
    asker: Asker,
}

static CLIENTS: LazyLock<Mutex<HashMap<Asker, Weak<Queue>>>> = LazyLock::new(Mutex::default);

impl Queue {
    /// Each connection holds one reference.
    fn of(asker: Asker) -> Arc<Self> {
        let mut clients = CLIENTS.lock();
        if let Some(known) = clients.get(&asker).and_then(Weak::upgrade) {
            return known;
        }
        let workers = tokio::runtime::Handle::current().metrics().num_workers();
        let queue = Arc::new(Self {
            places: Arc::new(Semaphore::new(workers)),
            began: Instant::now(),
            until_ms: AtomicU64::new(0),
            asker: asker.clone(),
        });
        clients.insert(asker, Arc::downgrade(&queue));
        queue
    }

    fn ms(&self, time: Instant) -> u64 {
        u64::try_from(time.duration_since(self.began).as_millis()).unwrap_or(u64::MAX)
    }

    fn has_many_connections(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) > FEW_CONNECTIONS
    }

    fn is_queueing(self: &Arc<Self>, now: Instant) -> bool {
        self.has_many_connections() && self.ms(now) < self.until_ms.load(Ordering::Relaxed)
    }

    /// `None` cannot happen, because nobody closes the semaphore.
    async fn place(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.places).acquire_owned().await.ok()
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        let mut clients = CLIENTS.lock();
        // The client may have connected again meanwhile.
        if clients.get(&self.asker).is_some_and(|known| known.strong_count() == 0) {
            clients.remove(&self.asker);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// A turn that keeps the connections queueing until a test ends.
    const LONG_ENOUGH: Duration = Duration::from_secs(600);

    #[tokio::test]
    async fn the_connections_of_a_user_queue_up_together_from_all_addresses() {
        for (user, queues) in
            [(Principal::user("with many addresses"), true), (Principal::anonymous(), false)]
        {
            let all: Vec<_> = (0..20).map(|host| Pace::of(&user, [10, 0, 0, host].into())).collect();
            let now = Instant::now();
            all[0].note_turn(now, now + LONG_ENOUGH);
            assert_eq!(all[1].must_queue(now), queues);
            let _place = all[0].place().await;
            assert_eq!(all[1].place().now_or_never().is_none(), queues);
        }
    }

    #[tokio::test]
    async fn other_machines_wait_neither_for_short_turns_nor_for_a_disk_nor_as_brokers() {
        let user = Principal::user("a company");
        let mut all: Vec<_> = (0..20).map(|host| Pace::of(&user, [10, 0, 0, host].into())).collect();
        let gets_place = |pace: &Pace| pace.place().now_or_never().is_some();
        let _short = all[0].place().await;
        assert!(gets_place(&all[1]));
        all[0].note_turn(Instant::now(), Instant::now() + LONG_ENOUGH);
        let mut long = all[2].place().await;
        all[3].leave_queue_of_user();
        assert!(!gets_place(&all[1]) && gets_place(&all[3]));
        long.leave_to_other_clients();
        assert!(gets_place(&all[1]) && !gets_place(&all[2]));
    }
}
