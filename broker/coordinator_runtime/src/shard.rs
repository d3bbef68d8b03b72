//! Runs the coordinator of one partition: its state machine behind a lock, its appends, replies and timers.
//!
//! The state machine changes only under the lock, and the appends are also made under it, so the log contains them in the order
//! of the decisions. The lock is never held across an await. One task waits for commits and timers.
//!
//! When a record counts: as soon as every member of the ISR has it. If the ISR is smaller than `min.insync.replicas` then, the
//! client gets an error, but the record counts all the same, because the next leader has it too. If a commit takes too long, the
//! client gets an error as well, and the append is still awaited: as long as nobody else leads, it may be committed yet.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::{Append, CoordinatorRecord, Now, RequestToken, Ticket};
use ottla_ids::Offset;
use ottla_link::Clock;
use ottla_link::Lock;
use ottla_link::alarm::sleep_until;
use ottla_link::log_limit::LogLimit;
use ottla_link::simulation::{Rule, is_off};
use ottla_metadata::image::LeaderEpoch;
use ottla_partitions::{AckState, AppendedRecords, Partition, Waiter};
use ottla_wire::error_code::ErrorCode;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::log::{Machine, append_refusal, encode, fate, load_machine, wait_for};
use crate::term::Term;

/// Appends of one shard that may wait for their commit. While there are more, requests are refused with
/// COORDINATOR_NOT_AVAILABLE: a follower that hangs must not fill the memory of its leader.
const APPENDS_IN_FLIGHT_MAX: usize = 100_000;
/// Likewise for the bytes of their records: a group's record has the assignments of all members, however short the request.
const BYTES_IN_FLIGHT_MAX: usize = 64 << 20;

/// What a state machine wants to have done.
pub trait Effects<Reply>: Default + PartialEq {
    /// Replies that are true now.
    fn replies(&mut self) -> &mut Vec<(RequestToken, Reply)>;

    /// Batches for the log, in order.
    fn appends(&mut self) -> &mut Vec<Append>;
}

/// A state machine that a [`Shard`] runs.
pub trait Coordinator: Machine + Sized {
    /// The answer to a client.
    type Reply: Send + 'static;
    /// What comes of a step.
    type Effects: Effects<Self::Reply>;
    /// What the machine needs besides its log.
    type Beside: Beside<Self>;
    /// What has changed in the metadata since the machine last heard of it. See [`Shard::post`].
    type News: Default + Send;

    /// A machine with the same settings and without state.
    fn emptied(&self) -> Self;

    /// Takes the settings that `before` got while the log was read into this machine.
    fn take_settings(&mut self, before: &Self);

    /// The whole log is applied, and this broker leads.
    fn lead(&mut self, now: Now, leader_epoch: i32, effects: &mut Self::Effects);

    /// What was written to the log while it was read is applied too.
    fn begin(&mut self, _now: Now, _effects: &mut Self::Effects) {}

    /// The metadata has changed.
    fn hear(&mut self, _news: Self::News, _now: Now, _effects: &mut Self::Effects) {}

    /// Another broker leads.
    fn resign(&mut self, effects: &mut Self::Effects);

    /// The records of an append are in the log. They can only be lost together with this leadership.
    fn appended(&mut self, _ticket: Ticket, _base_offset: i64, _records: &[CoordinatorRecord]) {}

    /// A record of this machine counts.
    fn apply_own(
        &mut self,
        offset: i64,
        producer_id: Option<i64>,
        record: &CoordinatorRecord,
    ) -> Result<(), String>;

    /// The marker of a transaction counts that has records in this partition.
    fn apply_marker(&mut self, _marker: &WrittenMarker, _effects: &mut Self::Effects) {}

    /// All records of an append count.
    fn committed(&mut self, now: Now, ticket: Ticket, effects: &mut Self::Effects);

    /// An append was refused, or the leadership ended before its commit.
    fn failed(&mut self, now: Now, ticket: Ticket, error: ErrorCode, effects: &mut Self::Effects);

    /// Clients must not wait for an append any longer. It may still be committed.
    fn timed_out(&mut self, now: Now, ticket: Ticket, effects: &mut Self::Effects);

    /// When something is due, on the monotonic clock.
    fn next_deadline_ms(&self) -> Option<u64>;

    /// Does what is due, or a part of it. The shard releases its lock before it calls again for the rest.
    fn tick(&mut self, now: Now, effects: &mut Self::Effects);
}

/// What a machine needs besides its log, such as limits of memory.
pub trait Beside<C: Coordinator<Beside = Self>>: Send + Sized + 'static {
    /// Carries out what is neither a reply nor an append.
    fn carry_out(&mut self, shard: &Arc<Shard<C>>, effects: &mut C::Effects);

    /// The leadership is over.
    fn clear(&mut self) {}
}

/// Something that a machine does again and again.
pub struct Regularly<C: Coordinator> {
    /// The pause between two times.
    pub every: Duration,
    /// What it does.
    pub act: fn(&mut C, Now, &mut C::Effects),
}

/// The end of a transaction as a coordinator's partition has it.
#[derive(Debug, Clone, Copy)]
pub struct WrittenMarker {
    /// Where it stands, and under which leader.
    pub appended: AppendedRecords,
    /// Whose transaction.
    pub producer_id: i64,
    /// Or it is aborted.
    pub commit: bool,
}

/// Something in the log whose commit is awaited, for as long as this node leads.
struct InFlight {
    appended: AppendedRecords,
    /// Of the records that are kept for it.
    bytes: usize,
    what: What,
}

enum What {
    Records {
        ticket: Ticket,
        records: Vec<CoordinatorRecord>,
        producer_id: Option<i64>,
        /// Requests that wait for it get an answer by this time.
        deadline: Instant,
    },
    Marker(WrittenMarker),
}

impl InFlight {
    fn deadline(&self) -> Option<Instant> {
        match self.what {
            What::Records { deadline, .. } => Some(deadline),
            What::Marker(_) => None,
        }
    }
}

struct State<C: Coordinator> {
    term: Term<C, C::Reply>,
    /// In the order of the log.
    in_flight: VecDeque<InFlight>,
    /// Of all of these.
    bytes_in_flight: usize,
    /// How many of these, from the front, nobody waits for any more.
    late: usize,
    /// Told when the append that ends at this offset is committed.
    awaited: Option<(Offset, Arc<Waiter>)>,
    /// What the task sleeps on.
    watched: Watched,
    beside: C::Beside,
}

/// What the task sleeps on: most requests change nothing of it, and need not wake it.
#[derive(Debug, Clone, Copy, Default)]
struct Watched {
    /// The machine's next deadline.
    timer_ms: Option<u64>,
    /// Whether the commit of an append is awaited.
    commit: bool,
    /// Whether an append's answer has a deadline.
    answer: bool,
}

/// See the module.
pub struct Shard<C: Coordinator> {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    clock: Clock,
    commit_timeout: Duration,
    regularly: Vec<Regularly<C>>,
    state: Lock<State<C>>,
    news: Mutex<Option<C::News>>,
    /// Something for the task: a first append in flight, an earlier timer, the end.
    changed: Notify,
}

impl<C: Coordinator> Shard<C> {
    /// Coordinates nothing until [`Self::run`] has read the partition. `machine` has its settings and no state. A client waits for
    /// the commit of a record for `commit_timeout_ms` at most.
    pub fn leading(
        partition: Arc<Partition>,
        leader_epoch: LeaderEpoch,
        commit_timeout_ms: u64,
        machine: C,
        beside: C::Beside,
        regularly: Vec<Regularly<C>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            leader_epoch,
            clock: Clock::default(),
            commit_timeout: Duration::from_millis(commit_timeout_ms),
            regularly,
            state: Lock::new(State {
                term: Term::new(Arc::clone(&partition), leader_epoch, machine),
                in_flight: VecDeque::new(),
                bytes_in_flight: 0,
                late: 0,
                awaited: None,
                watched: Watched::default(),
                beside,
            }),
            partition,
            news: Mutex::default(),
            changed: Notify::new(),
        })
    }

    /// The leadership that this shard is for: of a topic, which may have been made again under its name, and the epoch.
    pub fn leadership(&self) -> (Uuid, LeaderEpoch) {
        (self.partition.id().topic_id, self.leader_epoch)
    }

    fn now(&self) -> Now {
        Now { monotonic_ms: self.clock.monotonic_ms(), wall_ms: Clock::wall_ms() }
    }

    /// Tells the machine about new metadata without waiting for its lock: one busy shard must not keep the whole node from applying
    /// metadata. The machine hears of it before any later request or question, also while its log is being read. Changes that come
    /// while it is busy add up to one piece of news, so a request never waits for more than one.
    pub fn post(&self, add: impl FnOnce(&mut C::News)) {
        add(self.news.lock().get_or_insert_default());
        self.changed.notify_one();
    }

    /// The state, after the machine has heard all that was posted.
    fn current(self: &Arc<Self>) -> MutexGuard<'_, State<C>> {
        let mut state = self.state.lock();
        let news = self.news.lock().take();
        if let Some(news) = news {
            let mut effects = C::Effects::default();
            state.term.machine().hear(news, self.now(), &mut effects);
            self.execute(&mut state, effects);
        }
        state
    }

    /// Begins a request. Its reply comes by the channel, which is closed without one when leadership is lost.
    pub fn request(
        self: &Arc<Self>,
        act: impl FnOnce(&mut C, &mut C::Beside, Now, RequestToken, &mut C::Effects),
    ) -> Result<oneshot::Receiver<C::Reply>, ErrorCode> {
        let mut state = self.current();
        state.term.check()?;
        if state.in_flight.len() >= APPENDS_IN_FLIGHT_MAX || state.bytes_in_flight >= BYTES_IN_FLIGHT_MAX {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        let (token, receiver) = state.term.expect();
        let mut effects = C::Effects::default();
        let State { term, beside, .. } = &mut *state;
        act(term.machine(), beside, self.now(), token, &mut effects);
        self.execute(&mut state, effects);
        Ok(receiver)
    }

    /// Answers a question.
    pub fn query<T>(self: &Arc<Self>, read: impl FnOnce(&C) -> Result<T, ErrorCode>) -> Result<T, ErrorCode> {
        self.current().term.answer(read)
    }

    /// Tells the machine something that is no request, if it serves any.
    pub fn tell(self: &Arc<Self>, act: impl FnOnce(&mut C, Now, &mut C::Effects)) {
        let mut state = self.current();
        if state.term.check().is_ok() {
            let mut effects = C::Effects::default();
            act(state.term.machine(), self.now(), &mut effects);
            self.execute(&mut state, effects);
        }
    }

    /// Changes the settings of the machine, also while its log is being read.
    pub fn set(&self, settings: impl FnOnce(&mut C)) {
        settings(self.state.lock().term.machine());
    }

    /// The marker of a transaction was appended. It takes effect once it is committed and everything before it is settled. This also
    /// works while the partition is being loaded, because the load may already be past the marker's offset. If the load reads the marker
    /// too, applying it twice does no harm: no request is answered before the load is done.
    pub fn marker_appended(&self, marker: WrittenMarker) {
        let mut state = self.state.lock();
        if !state.term.is_resigned() {
            let offset = marker.appended.base_offset;
            let at = state.in_flight.partition_point(|other| other.appended.base_offset <= offset);
            let what = What::Marker(marker);
            state.in_flight.insert(at, InFlight { appended: marker.appended, bytes: 0, what });
            if at < state.late {
                state.late += 1;
            }
            drop(state);
            self.changed.notify_one();
        }
    }

    /// Whatever is committed counts from now on.
    pub fn settle_now(self: &Arc<Self>) {
        let mut state = self.current();
        if state.term.check().is_ok() {
            let mut effects = C::Effects::default();
            self.settle(&mut state, &mut effects);
            self.execute(&mut state, effects);
        }
    }

    /// Leadership is lost.
    pub fn resign(&self) {
        let mut state = self.state.lock();
        let mut effects = C::Effects::default();
        state.term.resign().resign(&mut effects);
        state.in_flight.clear();
        state.bytes_in_flight = 0;
        state.late = 0;
        state.awaited = None;
        state.beside.clear();
        state.term.tell(std::mem::take(effects.replies()));
        state.term.send_away();
        drop(state);
        self.changed.notify_one();
    }

    /// Appends and answers; an append that is committed at once (a single replica) or refused feeds the machine again.
    fn execute(self: &Arc<Self>, state: &mut State<C>, mut effects: C::Effects) {
        loop {
            state.term.tell(std::mem::take(effects.replies()));
            state.beside.carry_out(self, &mut effects);
            let appends = std::mem::take(effects.appends());
            if appends.is_empty() {
                break;
            }
            for append in appends {
                self.append(state, append, &mut effects);
            }
            self.settle(state, &mut effects);
        }
        if state.has_news() {
            self.changed.notify_one();
        }
    }

    fn append(&self, state: &mut State<C>, append: Append, effects: &mut C::Effects) {
        let Append { ticket, records, transaction } = append;
        let mut bytes = 0;
        let outcome =
            encode(&records, transaction.map(|t| (t.producer_id, t.producer_epoch))).and_then(|batch| {
                bytes = batch.len();
                self.partition
                    .as_leader()
                    .append_as_coordinator(batch, -1, self.leader_epoch)
                    .map_err(|refusal| append_refusal(refusal.code))
            });
        match outcome {
            Ok(appended) => {
                state.term.machine().appended(ticket, appended.base_offset.0, &records);
                let producer_id = transaction.map(|t| t.producer_id);
                let deadline = Instant::now() + self.commit_timeout;
                let what = What::Records { ticket, records, producer_id, deadline };
                state.in_flight.push_back(InFlight { appended, bytes, what });
                state.bytes_in_flight += bytes;
            }
            Err(error) => state.term.machine().failed(self.now(), ticket, error, effects),
        }
    }

    /// Removes what has a known result from the front of the queue; the log commits in order.
    fn settle(&self, state: &mut State<C>, effects: &mut C::Effects) {
        while let Some(front) = state.in_flight.front() {
            let fate = match fate(&self.partition, &front.appended) {
                AckState::Done => Ok(()),
                AckState::Failed(code) => Err(code),
                AckState::Pending if is_off(Rule::CommitBeforeReply) => Ok(()),
                AckState::Pending => break,
            };
            let Some(InFlight { appended, bytes, what }) = state.in_flight.pop_front() else { break };
            state.bytes_in_flight -= bytes;
            state.late = state.late.saturating_sub(1);
            match (what, fate) {
                (What::Marker(_), Err(ErrorCode::NotLeaderOrFollower)) => {}
                (What::Marker(marker), _) => state.term.machine().apply_marker(&marker, effects),
                (What::Records { ticket, .. }, Err(code @ ErrorCode::NotLeaderOrFollower)) => {
                    state.term.machine().failed(self.now(), ticket, append_refusal(code), effects);
                }
                (What::Records { ticket, records, producer_id, .. }, fate) => {
                    apply(state.term.machine(), appended.base_offset.0, producer_id, &records);
                    if fate.is_err() {
                        state.term.machine().timed_out(self.now(), ticket, effects);
                    }
                    let others = std::mem::take(effects.replies());
                    state.term.machine().committed(self.now(), ticket, effects);
                    state.term.tell_committed(std::mem::replace(effects.replies(), others));
                }
            }
        }
        let now = Instant::now();
        while let Some(late) = state.in_flight.get(state.late) {
            if let What::Records { ticket, deadline, .. } = &late.what {
                if now < *deadline {
                    break;
                }
                state.term.machine().timed_out(self.now(), *ticket, effects);
            }
            state.late += 1;
        }
    }

    /// Loads, then waits for commits and timers until leadership ends.
    pub async fn run(self: Arc<Self>, stopping: CancellationToken) {
        let served = async {
            if self.load().await {
                self.serve().await;
            }
        };
        tokio::select! {
            () = served => {}
            () = stopping.cancelled() => self.resign(),
        }
    }

    /// Reads the partition and takes up the lead; false: the leadership is over.
    async fn load(self: &Arc<Self>) -> bool {
        let empty = || self.state.lock().term.machine().emptied();
        let is_resigned = || self.current().term.is_resigned();
        let loaded = load_machine(&self.partition, self.leader_epoch, empty, is_resigned).await;
        let Some(mut machine) = loaded else { return false };
        let mut state = self.current();
        machine.take_settings(state.term.machine());
        if !state.term.serve(machine) {
            return false;
        }
        let mut effects = C::Effects::default();
        state.term.machine().lead(self.now(), self.leader_epoch.0, &mut effects);
        self.settle(&mut state, &mut effects);
        state.term.machine().begin(self.now(), &mut effects);
        self.execute(&mut state, effects);
        true
    }

    async fn serve(self: &Arc<Self>) {
        let mut next: Vec<Instant> = self.regularly.iter().map(|one| Instant::now() + one.every).collect();
        loop {
            let Some((wait, deadline)) = self.next_event() else { return };
            let deadline = next.iter().copied().chain(deadline).min();
            tokio::select! {
                () = wait_for(wait) => {}
                () = sleep_until(deadline) => {}
                () = self.changed.notified() => {}
            }
            let mut state = self.current();
            if state.term.is_resigned() {
                return;
            }
            let mut effects = C::Effects::default();
            self.settle(&mut state, &mut effects);
            let due_ms = state.term.machine().next_deadline_ms();
            if due_ms.is_some_and(|at_ms| at_ms <= self.clock.monotonic_ms()) {
                state.term.machine().tick(self.now(), &mut effects);
            }
            let now = Instant::now();
            for (next, one) in next.iter_mut().zip(&self.regularly).filter(|(next, _)| now >= **next) {
                *next = now + one.every;
                (one.act)(state.term.machine(), self.now(), &mut effects);
            }
            if effects != C::Effects::default() {
                self.execute(&mut state, effects);
            }
        }
    }

    /// What to wait for: the commit of the oldest append, and the next deadline of timers or of an append's answer.
    fn next_event(&self) -> Option<(Option<Arc<Waiter>>, Option<Instant>)> {
        let mut state = self.state.lock();
        if state.term.is_resigned() {
            return None;
        }
        let timer_ms = state.term.machine().next_deadline_ms();
        let answer = state.next_answer();
        state.watched = Watched { timer_ms, commit: !state.in_flight.is_empty(), answer: answer.is_some() };
        let timer = timer_ms.map(|at_ms| {
            Instant::now() + Duration::from_millis(at_ms.saturating_sub(self.clock.monotonic_ms()))
        });
        let deadline = timer.into_iter().chain(answer).min();
        let Some(front) = state.in_flight.front().map(|front| front.appended) else {
            state.awaited = None;
            return Some((None, deadline));
        };
        // One waiter for one append, however often something else happens while it waits.
        let offset = front.last_offset;
        let same = state.awaited.as_ref().filter(|(at, waiter)| *at == offset && !waiter.is_complete());
        let waiter = if let Some((_, waiter)) = same {
            Arc::clone(waiter)
        } else {
            let waiter = Waiter::new(1);
            if self.partition.as_leader().await_ack(&front, &waiter) != AckState::Pending {
                waiter.complete_one();
            }
            state.awaited = Some((offset, Arc::clone(&waiter)));
            waiter
        };
        Some((Some(waiter), deadline))
    }
}

/// Waits for the reply to a request that [`Shard::request`] has begun or refused.
pub async fn reply_of<R>(begun: Result<oneshot::Receiver<R>, ErrorCode>) -> Result<R, ErrorCode> {
    begun?.await.map_err(|_| ErrorCode::NotCoordinator)
}

fn apply<C: Coordinator>(
    machine: &mut C,
    base_offset: i64,
    producer_id: Option<i64>,
    records: &[CoordinatorRecord],
) {
    for (offset, record) in (base_offset..).zip(records) {
        if let Err(error) = machine.apply_own(offset, producer_id, record) {
            static UNREADABLE: LogLimit = LogLimit::of_events();
            if let Some(left_out) = UNREADABLE.line(&()) {
                let coordinator = C::COORDINATOR;
                tracing::error!(
                    coordinator,
                    error,
                    offset,
                    left_out,
                    "cannot decode a record that this coordinator wrote"
                );
            }
        }
    }
}

impl<C: Coordinator> State<C> {
    /// When the next request gets an answer that waits for a commit.
    fn next_answer(&self) -> Option<Instant> {
        self.in_flight.iter().skip(self.late).find_map(InFlight::deadline)
    }

    /// Whether something comes earlier than what the task sleeps on.
    fn has_news(&mut self) -> bool {
        let timer_ms = self.term.machine().next_deadline_ms();
        let is_earlier =
            timer_ms.is_some_and(|at_ms| self.watched.timer_ms.is_none_or(|watched_ms| at_ms < watched_ms));
        is_earlier
            || (!self.watched.commit && !self.in_flight.is_empty())
            || (!self.watched.answer && self.next_answer().is_some())
    }
}
