//! Shares the workers among clients, by the time that their requests really take.
//!
//! The runtime gives each connection a turn in order. So a client with a thousand connections would get a thousand turns before another
//! client gets one. If its turns are long, its connections first queue up among themselves. So do those of a user, from all its
//! addresses.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Weak};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use ottla_security::Principal;
use ottla_security::turns::Asker;
use ottla_wire::api::ApiKey;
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

/// A broker does not queue up with these requests. Each is about one partition, and its client has already waited for a turn at that
/// broker. One user can keep hundreds of connections busy with them, and all that the broker asks for others would wait behind those.
pub(super) fn is_share_state(api: i16) -> bool {
    const ALL: [ApiKey; 5] = [
        ApiKey::InitializeShareGroupState,
        ApiKey::ReadShareGroupState,
        ApiKey::WriteShareGroupState,
        ApiKey::DeleteShareGroupState,
        ApiKey::ReadShareGroupStateSummary,
    ];
    ALL.iter().any(|key| key.code() == api)
}

/// The queues of one connection.
pub(super) struct Pace {
    of_client: Arc<Queue>,
    /// `None`: the client has not signed in, or is a broker.
    of_user: Option<Arc<Queue>>,
    /// Lasts from one call of [`Self::timed`] to the next. A new one would begin at the back of the queues.
    answer_place: Option<BoxFuture<'static, Place>>,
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
        Self {
            of_client: Queue::of(if of_user.is_some() { asker } else { asker.by_network() }),
            of_user,
            answer_place: None,
        }
    }

    /// All brokers are the same user, and they ask on behalf of all clients. So one broker does not wait for another.
    pub(super) fn leave_queue_of_user(&mut self) {
        self.of_user = None;
    }

    /// A broker keeps separate connections for markers, for checks of transactions and for relayed requests. Each kind gets its own queue,
    /// so that a user who keeps one kind busy does not hold up the others. `api` is that of the connection's first such request.
    pub(super) fn queue_by_kind(&mut self, api: i16) {
        self.of_client = Queue::of(Asker::named(format!("{} with API {api}", self.of_client.asker)));
        self.leave_queue_of_user();
    }

    fn queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        [&self.of_client].into_iter().chain(&self.of_user)
    }

    /// Some requests do their work while the connection waits for their answers, and one new record can wake thousands. That time counts
    /// too, and if it is long, each further step needs a place.
    pub(super) async fn timed<T>(&mut self, answer: impl Future<Output = T>, may_queue: bool) -> T {
        let mut answer = std::pin::pin!(answer);
        loop {
            let is_timed = self.queues().any(Queue::has_many_connections);
            let must_queue = is_timed
                && may_queue
                && self.queues().any(|queue| queue.are_answers_queueing(Instant::now()));
            if must_queue && self.answer_place.is_none() {
                let place = self.place();
                self.answer_place = Some(Box::pin(async move {
                    let place = place.await;
                    // Before the step: after it, this task must notice when the answer wakes it.
                    tokio::task::yield_now().await;
                    place
                }));
            }
            let place = OptionFuture::from(self.answer_place.as_mut()).await;
            self.answer_place = None;
            let began = is_timed.then(Instant::now);
            let polled = std::future::poll_fn(|task| Poll::Ready(answer.as_mut().poll(task))).await;
            if let Some(began) = began {
                self.note_answer_step(began, Instant::now());
            }
            drop(place);
            if let Poll::Ready(answer) = polled {
                return answer;
            }
            next_wake().await;
        }
    }

    /// The connection is about to wait for something else. If its place came meanwhile, everybody behind it would wait too.
    pub(super) fn leave_queue_of_answers(&mut self) {
        self.answer_place = None;
    }

    fn note_answer_step(&self, began: Instant, ended: Instant) {
        self.note_turn(began, ended);
        if ended.duration_since(began) >= LONG_TURN {
            self.queues()
                .for_each(|queue| queue.answers_until_ms.store(queue.end_ms(ended), Ordering::Relaxed));
        }
    }

    /// Whether a connection needs a [`Self::place`] for its next turn.
    pub(super) fn must_queue(&self, now: Instant) -> bool {
        self.queues().any(|queue| queue.is_queueing(now))
    }

    /// Waits behind the client's other connections, and then behind the user's other clients if those queue up too.
    pub(super) fn place(&self) -> impl Future<Output = Place> + use<> {
        // Not the client's whole queue: each reference to it counts as a connection.
        let (places, of_user) = (Arc::clone(&self.of_client.places), self.of_user.clone());
        async move {
            let of_client = places.acquire_owned().await.ok();
            let of_user = match of_user {
                Some(queue) if queue.is_queueing(Instant::now()) => queue.place().await,
                _ => None,
            };
            Place { _of_client: of_client, of_user }
        }
    }

    /// A connection has dispatched requests for this time.
    pub(super) fn note_turn(&self, began: Instant, ended: Instant) {
        if ended.duration_since(began) >= LONG_TURN {
            for queue in self.queues() {
                queue.until_ms.store(queue.end_ms(ended), Ordering::Relaxed);
            }
        }
    }
}

/// Returns when something wakes this task.
async fn next_wake() {
    let mut is_woken = false;
    std::future::poll_fn(|_| {
        if std::mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// What all connections of one client share, or all of one user.
#[derive(Debug)]
struct Queue {
    /// One permit for each worker: a client that is alone loses no speed.
    places: Arc<Semaphore>,
    began: Instant,
    /// Until when the connections queue up, in milliseconds since `began`.
    until_ms: AtomicU64,
    /// The same for work on answers that were waiting. That is usually too short to be worth a place, even if requests take long.
    answers_until_ms: AtomicU64,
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
            answers_until_ms: AtomicU64::new(0),
            asker: asker.clone(),
        });
        clients.insert(asker, Arc::downgrade(&queue));
        queue
    }

    fn ms(&self, time: Instant) -> u64 {
        u64::try_from(time.duration_since(self.began).as_millis()).unwrap_or(u64::MAX)
    }

    /// When the queueing ends that a long turn has caused.
    fn end_ms(&self, turn_ended: Instant) -> u64 {
        self.ms(turn_ended).saturating_add(QUEUEING_MS)
    }

    fn are_answers_queueing(self: &Arc<Self>, now: Instant) -> bool {
        self.has_many_connections() && self.ms(now) < self.answers_until_ms.load(Ordering::Relaxed)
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
    use std::cell::Cell;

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
    async fn slow_answers_need_a_place_and_still_notice_when_they_can_go_on() {
        let user = Principal::user("with many fetches");
        let mut all: Vec<_> = (0..20).map(|_| Pace::of(&user, [10, 0, 0, 1].into())).collect();
        let (now, place) = (Instant::now(), all[0].place().await);
        all[0].note_turn(now, now + LONG_ENOUGH);
        assert!(all[1].timed(async {}, true).now_or_never().is_some());
        all[0].note_answer_step(now, now + LONG_ENOUGH);
        assert!(all[1].timed(async {}, false).now_or_never().is_some(), "brokers do not queue up");
        // It keeps this position, ahead of the next.
        assert!(all[1].timed(async {}, true).now_or_never().is_none());
        let mut next = all.pop().unwrap();
        assert!(next.timed(async {}, true).now_or_never().is_none());
        let (has_begun, (go_on, can_go_on)) = (Cell::new(false), tokio::sync::oneshot::channel());
        let answer = all[1].timed(
            async {
                has_begun.set(true);
                can_go_on.await
            },
            true,
        );
        let others = async {
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            assert!(!has_begun.get());
            drop(place);
            while !has_begun.get() {
                tokio::task::yield_now().await;
            }
            next.leave_queue_of_answers();
            go_on.send(()).unwrap();
        };
        assert!(tokio::join!(answer, others).0.is_ok());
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

    #[tokio::test]
    async fn what_a_broker_asks_for_its_clients_queues_up_by_kind() {
        let of_kind = |api: ApiKey| {
            let mut pace = Pace::of(&Principal::user("a broker"), [10, 0, 0, 1].into());
            pace.queue_by_kind(api.code());
            pace
        };
        let (checks, now): (Vec<_>, _) =
            ((0..20).map(|_| of_kind(ApiKey::AddPartitionsToTxn)).collect(), Instant::now());
        checks[0].note_turn(now, now + LONG_ENOUGH);
        assert!(checks[1].must_queue(now) && !of_kind(ApiKey::WriteTxnMarkers).must_queue(now));
    }
}
