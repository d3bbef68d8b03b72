//! Shares the workers among clients, by the time that their requests really take.
//!
//! The runtime gives each connection a turn in order. So a client with a thousand connections would get a thousand turns before another
//! client gets one. If its turns are long, its connections first queue up among themselves.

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

/// What all connections of one client share. A client is a user at one address.
#[derive(Debug)]
pub(super) struct Pace {
    /// One permit for each worker: a client that is alone loses no speed.
    places: Arc<Semaphore>,
    began: Instant,
    /// In milliseconds since `began`.
    queues_until_ms: AtomicU64,
    asker: Asker,
}

static CLIENTS: LazyLock<Mutex<HashMap<Asker, Weak<Pace>>>> = LazyLock::new(Mutex::default);

impl Pace {
    /// Each connection holds one reference.
    pub(super) fn of(principal: &Principal, address: IpAddr) -> Arc<Self> {
        let asker = Asker::new(principal, ottla_security::entrance::network(address));
        let mut clients = CLIENTS.lock();
        if let Some(known) = clients.get(&asker).and_then(Weak::upgrade) {
            return known;
        }
        let workers = tokio::runtime::Handle::current().metrics().num_workers();
        let pace = Arc::new(Self {
            places: Arc::new(Semaphore::new(workers)),
            began: Instant::now(),
            queues_until_ms: AtomicU64::new(0),
            asker: asker.clone(),
        });
        clients.insert(asker, Arc::downgrade(&pace));
        pace
    }

    fn ms(&self, time: Instant) -> u64 {
        u64::try_from(time.duration_since(self.began).as_millis()).unwrap_or(u64::MAX)
    }

    fn has_many_connections(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) > FEW_CONNECTIONS
    }

    /// Some requests do their work while the connection waits for their answers. That time counts too.
    pub(super) async fn timed<T>(self: &Arc<Self>, answer: impl Future<Output = T>) -> T {
        let mut answer = std::pin::pin!(answer);
        let poll = std::future::poll_fn(|task| {
            let began = self.has_many_connections().then(Instant::now);
            let polled = answer.as_mut().poll(task);
            if let Some(began) = began {
                self.note_turn(began, Instant::now());
            }
            polled
        });
        poll.await
    }

    /// Whether a connection needs a [`Self::place`] for its next turn.
    pub(super) fn must_queue(self: &Arc<Self>, now: Instant) -> bool {
        self.has_many_connections() && self.ms(now) < self.queues_until_ms.load(Ordering::Relaxed)
    }

    /// Waits behind the client's other connections. `None` cannot happen, because nobody closes the semaphore.
    pub(super) async fn place(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.places).acquire_owned().await.ok()
    }

    /// A connection has dispatched requests for this time.
    pub(super) fn note_turn(&self, began: Instant, ended: Instant) {
        if ended.duration_since(began) >= LONG_TURN {
            self.queues_until_ms.store(self.ms(ended).saturating_add(QUEUEING_MS), Ordering::Relaxed);
        }
    }
}

impl Drop for Pace {
    fn drop(&mut self) {
        let mut clients = CLIENTS.lock();
        // The client may have connected again meanwhile.
        if clients.get(&self.asker).is_some_and(|known| known.strong_count() == 0) {
            clients.remove(&self.asker);
        }
    }
}
