//! The state machine of one partition of `__transaction_state`: many transactional ids, each with at most one transaction
//! (KIP-98, KIP-360, KIP-588, KIP-890).
//!
//! How to use it:
//!
//! 1. While you read the log, to become the leader or as a standby, call [`TransactionCoordinator::apply`] in the order of
//!    offsets.
//! 2. When you have read the whole log and this node leads, call [`TransactionCoordinator::lead`].
//! 3. Pass each request to [`TransactionCoordinator::step`], or to a query: `verify`, `describe`, `list`. Then carry out the
//!    [`Effects`]: append each batch, send each reply, and send each set of markers.
//! 4. When a batch is committed, `apply` its records and call [`TransactionCoordinator::committed`]. If it failed, call
//!    [`TransactionCoordinator::failed`]. Both return the replies and markers that waited for the append. If a commit takes too long,
//!    call [`TransactionCoordinator::timed_out`]: clients get an error, and the append still waits for its commit.
//! 5. When partitions have answered markers, call [`TransactionCoordinator::markers_answered`].
//! 6. Set a timer for [`TransactionCoordinator::next_deadline_ms`], then call [`TransactionCoordinator::tick`]. Call
//!    [`TransactionCoordinator::abort_timed_out`] every `transaction.abort.timed.out.transaction.cleanup.interval.ms`, and
//!    [`TransactionCoordinator::expire_ids`] every `transaction.remove.expired.transaction.cleanup.interval.ms`.
//! 7. To limit the memory that ids and transactions need, add up [`Effects::memory`] and say with
//!    [`TransactionCoordinator::set_ids_bytes_left`] how much more there is.
//! 8. When this node no longer leads, call [`TransactionCoordinator::resign`].
//!
//! Why this is safe: a decision is committed before anybody learns of it through a reply or a marker (I62). Each id has at most
//! one pending change; other requests get CONCURRENT_TRANSACTIONS (I60).

mod command;
mod decide;
mod describe;
mod expire;
mod markers;
mod records;
mod state;
#[cfg(test)]
mod tests;
pub mod verification;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

pub use command::{
    AddPartitions, Command, Effects, EndTxn, InitProducerId, MarkerOutcome, MarkerToken,
    PRODUCER_FENCED_SINCE_ADD_OFFSETS, PRODUCER_FENCED_SINCE_ADD_PARTITIONS, PRODUCER_FENCED_SINCE_END_TXN,
    PRODUCER_FENCED_SINCE_INIT_PRODUCER_ID, ProducerReply, Reply, SendMarkers, for_request_version,
};
pub use describe::{TransactionDescription, TransactionFilter, TransactionListing};
pub use records::RecordError;
pub use state::{
    Applied, DurableState, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_TIME_MS, PRODUCER_EPOCH_FOR_CLIENTS_MAX,
    TransactionMetadata, TransactionState, TransactionVersion,
};
pub use waiting::WAITING_ADDITIONS_MAX;

use crate::{Append, CoordinatorRecord, Now, RequestToken, Ticket, TopicPartition};
use decide::{Decision, View};
use markers::MarkersOnTheirWay;
use waiting::Waiter;

/// Transactional ids of one coordinator partition that are kept in memory. More are refused with POLICY_VIOLATION.
pub const TRANSACTIONAL_IDS_MAX: usize = 1_000_000;
/// Estimated memory for the transactional ids of all coordinator partitions of a broker, and for their transactions. More ids are refused
/// with POLICY_VIOLATION, more partitions with COORDINATOR_NOT_AVAILABLE.
pub const TRANSACTIONAL_IDS_BYTES_MAX: usize = 512 << 20;
/// Bytes of a new transactional id, as for groups.
pub const TRANSACTIONAL_ID_BYTES_MAX: usize = 8_192;
/// Largest number of partitions in one transaction, because each of its records lists all of them. One more is refused with
/// POLICY_VIOLATION.
pub const PARTITIONS_PER_TRANSACTION_MAX: usize = 20_000;
/// A transaction with at most so many partitions is small. It can go on when its client has used up the memory.
const SMALL_PARTITIONS_MAX: usize = 16;
/// Enough memory for the partitions of any small transaction.
const SMALL_BYTES_MAX: usize = 8 << 10;
/// Small transactions need memory too once a coordinator partition has so many in progress. Otherwise each id could have one.
const SMALL_WITHOUT_MEMORY_MAX: usize = 256;
/// Pause before markers that were not written, or the record that ends a transaction, are tried again.
pub const MARKER_RETRY_PAUSE_MS: u64 = 100;

/// The settings of transactions; Kafka's names and defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`
    pub timeout_ms_max: i32,
    /// `transactional.id.expiration.ms`
    pub id_expiration_ms: i64,
    /// The cluster's level of the feature `transaction.version`.
    pub version: TransactionVersion,
}

impl Default for TransactionConfig {
    fn default() -> Self {
        Self {
            timeout_ms_max: 900_000,
            id_expiration_ms: 7 * 24 * 60 * 60 * 1000,
            version: TransactionVersion::V2,
        }
    }
}

/// The coordinator of the transactional ids of one partition of `__transaction_state`.
#[derive(Debug, Clone)]
pub struct TransactionCoordinator {
    config: TransactionConfig,
    durable: DurableState,
    /// The leader epoch of the partition, while this leads it.
    leading: Option<i32>,
    live: BTreeMap<Text, Live>,
    appends: BTreeMap<Ticket, PendingAppend>,
    /// Whose markers a token names.
    tokens: BTreeMap<MarkerToken, Text>,
    /// When markers of ids are to be tried again, on the monotonic clock.
    timers: BTreeSet<(u64, Text)>,
    /// Until when additions wait, on the monotonic clock.
    waiting_until: BTreeSet<(u64, Text)>,
    /// More transactions have timed out. They are aborted once this append is committed.
    more_aborts_after: Option<Ticket>,
    /// When that was, on the monotonic clock.
    more_aborts_at_ms: Option<u64>,
    last_ticket: u64,
    last_token: u64,
    /// Memory for more ids and partitions.
    ids_bytes_left: usize,
}

/// What is known of an id beside the log; a failover loses it.
#[derive(Debug, Clone)]
struct Live {
    /// See [`Transition`].
    last_producer_epoch: i16,
    /// A change is on its way.
    is_changing: bool,
    markers: Option<MarkersOnTheirWay>,
    waiters: Vec<Waiter>,
}

impl Live {
    fn is_nothing(&self) -> bool {
        self.last_producer_epoch == NO_PRODUCER_EPOCH
            && !self.is_changing
            && self.markers.is_none()
            && self.waiters.is_empty()
    }
}

impl Default for Live {
    fn default() -> Self {
        Self {
            last_producer_epoch: NO_PRODUCER_EPOCH,
            is_changing: false,
            markers: None,
            waiters: Vec::new(),
        }
    }
}

/// An append on its way.
#[derive(Debug, Clone)]
struct PendingAppend {
    transactional_ids: Vec<Text>,
    then: Then,
}

/// What follows from an append's fate.
#[derive(Debug, Clone)]
enum Then {
    /// The requests' reply if it is committed; refused if not.
    Reply { tokens: Vec<RequestToken>, reply: Reply, last_producer_epoch: i16 },
    /// A transaction that ran out of time is aborted.
    TimedOut,
    /// A transaction is over; tried again if not.
    Completed,
    /// The ids are gone.
    Expired,
}

impl TransactionCoordinator {
    /// An empty one, not leading.
    pub fn new(config: TransactionConfig) -> Self {
        Self {
            config,
            durable: DurableState::default(),
            leading: None,
            live: BTreeMap::new(),
            appends: BTreeMap::new(),
            tokens: BTreeMap::new(),
            timers: BTreeSet::new(),
            waiting_until: BTreeSet::new(),
            more_aborts_after: None,
            more_aborts_at_ms: None,
            last_ticket: 0,
            last_token: 0,
            ids_bytes_left: TRANSACTIONAL_IDS_BYTES_MAX,
        }
    }

    /// How much of [`TRANSACTIONAL_IDS_BYTES_MAX`] is left for the next step.
    pub fn set_ids_bytes_left(&mut self, bytes: usize) {
        self.ids_bytes_left = bytes;
    }

    /// What the log says.
    pub fn durable(&self) -> &DurableState {
        &self.durable
    }

    /// The settings; new ones count from the next step on.
    pub fn set_config(&mut self, config: TransactionConfig) {
        self.config = config;
    }

    /// The limits that it goes by.
    pub fn config(&self) -> &TransactionConfig {
        &self.config
    }

    /// One committed record of the log.
    pub fn apply(&mut self, key: &Bytes, value: Option<&Bytes>) -> Result<Applied, RecordError> {
        self.durable.apply(key, value)
    }

    /// Leadership begins: the log is applied to its end. What is decided is carried on: markers are sent again, also
    /// to partitions that have them, where they change nothing.
    pub fn lead(&mut self, now: Now, coordinator_epoch: i32, effects: &mut Effects) {
        self.forget_soft_state();
        self.leading = Some(coordinator_epoch);
        for (id, _) in self.durable.transactions() {
            self.weigh(id, effects);
        }
        let prepared = self.durable.transactions().filter(|(_, found)| found.state.is_prepared());
        let prepared: Vec<Text> = prepared.map(|(id, _)| id.clone()).collect();
        for id in prepared {
            self.begin_markers(now, &id, effects);
            self.check(&id);
        }
    }

    /// This node no longer leads: sends waiting clients to the new coordinator. Pending appends may still be committed; then they
    /// come back through `apply`. Answers to markers no longer matter.
    pub fn resign(&mut self, effects: &mut Effects) {
        for (_, pending) in std::mem::take(&mut self.appends) {
            if let Then::Reply { tokens, reply, .. } = pending.then {
                let gone = reply.failed(ErrorCode::NotCoordinator);
                effects.replies.extend(tokens.into_iter().map(|token| (token, gone)));
            }
        }
        self.send_waiters_away(effects);
        self.forget_soft_state();
    }

    fn forget_soft_state(&mut self) {
        self.leading = None;
        self.live.clear();
        self.appends.clear();
        self.tokens.clear();
        self.timers.clear();
        self.waiting_until.clear();
        self.more_aborts_after = None;
        self.more_aborts_at_ms = None;
    }

    /// A request that may change something. Its answer, under its token, is among these effects or later ones.
    pub fn step(&mut self, now: Now, token: RequestToken, command: &Command, effects: &mut Effects) {
        match self.decide(now, command) {
            Err(ErrorCode::ConcurrentTransactions) if matches!(command, Command::AddPartitions(command) if self.wait(now, token, command)) =>
                {}
            Err(error) => effects.replies.push((token, command.refusal(error))),
            Ok(Decision::Answer(reply)) => effects.replies.push((token, reply)),
            Ok(Decision::Write(transition)) => {
                let id = command.transactional_id().detached();
                self.write_for(vec![token], &id, transition, effects);
            }
        }
        self.check(command.transactional_id());
    }

    fn decide(&self, now: Now, command: &Command) -> Result<Decision, ErrorCode> {
        if self.leading.is_none() {
            return Err(ErrorCode::NotCoordinator);
        }
        let id = command.transactional_id();
        let view = self.view(now, id);
        let decision = match command {
            Command::InitProducerId(command) => view.init_producer_id(command),
            Command::AddPartitions(command) => view.add_partitions(command),
            Command::EndTxn(command) => view.end(command),
        }?;
        let is_new = view.current.is_none() && matches!(decision, Decision::Write(_));
        let is_full = self.durable.transactions_count() >= TRANSACTIONAL_IDS_MAX
            || self.ids_bytes_left < state::id_bytes(id)
            || id.len() > TRANSACTIONAL_ID_BYTES_MAX;
        if is_new && is_full {
            return Err(ErrorCode::PolicyViolation);
        }
        Ok(decision)
    }

    fn view(&self, now: Now, transactional_id: &str) -> View<'_> {
        let live = self.live.get(transactional_id);
        View {
            config: &self.config,
            now_ms: now.wall_ms,
            current: self.durable.transaction(transactional_id),
            last_producer_epoch: live.map_or(NO_PRODUCER_EPOCH, |live| live.last_producer_epoch),
            is_changing: live.is_some_and(|live| live.is_changing),
            bytes_left: self.ids_bytes_left,
            admits_small: self.durable.open_count() + self.tokens.len() + self.appends.len()
                < SMALL_WITHOUT_MEMORY_MAX,
        }
    }

    /// Tells what an id needs now.
    fn weigh(&self, id: &Text, effects: &mut Effects) {
        let bytes = self.durable.transaction(id).map_or(0, |found| state::bytes_of(id, found));
        effects.memory.push((id.clone(), bytes));
    }

    /// Whether these partitions are part of the transaction that this producer has open: one code each (KIP-890 part 1;
    /// AddPartitionsToTxn 4 and 5 with `verify_only`).
    pub fn verify(
        &self,
        transactional_id: &str,
        producer_id: i64,
        producer_epoch: i16,
        partitions: &[TopicPartition],
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        if self.leading.is_none() {
            return Err(ErrorCode::NotCoordinator);
        }
        // No time is involved.
        let now = Now { monotonic_ms: 0, wall_ms: 0 };
        self.view(now, transactional_id).verify(transactional_id, producer_id, producer_epoch, partitions)
    }

    /// Appends a change of an id; false if it cannot be put into a record.
    fn write(&mut self, id: &Text, next: &TransactionMetadata, then: Then, effects: &mut Effects) -> bool {
        let Ok(record) = records::transaction(id, next, self.config.version) else { return false };
        effects.memory.push((id.clone(), state::bytes_of(id, next)));
        effects.written.push((id.clone(), record.bytes()));
        self.append(vec![id.clone()], vec![record], then, effects);
        true
    }

    fn append(
        &mut self,
        transactional_ids: Vec<Text>,
        records: Vec<CoordinatorRecord>,
        then: Then,
        effects: &mut Effects,
    ) {
        for id in &transactional_ids {
            let live = self.live.entry(id.clone()).or_default();
            debug_assert!(!live.is_changing, "I60: {id} has two pending changes");
            live.is_changing = true;
        }
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        self.appends.insert(ticket, PendingAppend { transactional_ids, then });
        effects.appends.push(Append { ticket, records, transaction: None });
    }

    /// The records of this append are committed and have been applied.
    pub fn committed(&mut self, now: Now, ticket: Ticket, effects: &mut Effects) {
        let Some(pending) = self.appends.remove(&ticket) else { return };
        if self.more_aborts_after.take_if(|last| *last == ticket).is_some() {
            self.more_aborts_at_ms = Some(now.monotonic_ms);
        }
        for id in &pending.transactional_ids {
            let live = self.live.entry(id.clone()).or_default();
            live.is_changing = false;
            match &pending.then {
                Then::Reply { last_producer_epoch, .. } => live.last_producer_epoch = *last_producer_epoch,
                Then::TimedOut => live.last_producer_epoch = NO_PRODUCER_EPOCH,
                Then::Completed => self.end_markers(id),
                Then::Expired => {}
            }
            if self.durable.transaction(id).is_some_and(|found| found.state.is_prepared()) {
                self.begin_markers(now, id, effects);
            }
        }
        if let Then::Reply { tokens, reply, .. } = &pending.then {
            effects.replies.extend(tokens.iter().map(|token| (*token, *reply)));
        }
        self.go_on(now, &pending.transactional_ids, effects);
    }

    /// The append failed with this code of Produce.
    pub fn failed(&mut self, now: Now, ticket: Ticket, error: ErrorCode, effects: &mut Effects) {
        let Some(pending) = self.appends.remove(&ticket) else { return };
        for id in &pending.transactional_ids {
            if let Some(live) = self.live.get_mut(id) {
                live.is_changing = false;
            }
            if matches!(pending.then, Then::Completed) {
                self.retry_later(now, id);
            }
        }
        if let Then::Reply { tokens, reply, .. } = &pending.then {
            let refused = reply.failed(append_error(error));
            effects.replies.extend(tokens.iter().map(|token| (*token, refused)));
        }
        self.go_on(now, &pending.transactional_ids, effects);
    }

    /// The append is in the log but was not committed in time. Clients that wait for it get an error. The append is still pending:
    /// [`Self::committed`] or [`Self::failed`] reports its result.
    pub fn timed_out(&mut self, ticket: Ticket, effects: &mut Effects) {
        let Some(pending) = self.appends.get_mut(&ticket) else { return };
        if let Then::Reply { tokens, reply, .. } = &mut pending.then {
            let refused = reply.failed(append_error(ErrorCode::RequestTimedOut));
            effects.replies.extend(std::mem::take(tokens).into_iter().map(|token| (token, refused)));
        }
    }

    /// A change of these ids is through, or not.
    fn go_on(&mut self, now: Now, ids: &[Text], effects: &mut Effects) {
        for id in ids {
            self.weigh(id, effects);
            self.serve_waiters(now, id, effects);
            self.drop_if_nothing(id);
            self.check(id);
        }
    }

    /// Asserts what must hold for an id that a step has touched: whatever waits has a way to go on.
    fn check(&self, id: &Text) {
        if crate::CHECKS
            && let Some(live) = self.live.get(id)
        {
            waiting::check(id, &live.waiters, &self.waiting_until);
            if let Some(markers) = &live.markers {
                markers.check(id, &self.tokens, &self.timers);
            }
        }
    }

    /// Removes the entry of an id that has nothing pending, so that the map stays small.
    fn drop_if_nothing(&mut self, id: &Text) {
        let is_unknown = self.durable.transaction(id).is_none();
        if self.live.get(id).is_some_and(|live| live.is_nothing() || (is_unknown && !live.is_changing)) {
            self.live.remove(id);
        }
    }

    /// When something may be due, on the monotonic clock. Possibly earlier than anything is.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        let first = |timers: &BTreeSet<(u64, Text)>| timers.first().map(|(at_ms, _)| *at_ms);
        first(&self.timers).into_iter().chain(first(&self.waiting_until)).chain(self.more_aborts_at_ms).min()
    }
}

/// The error that a client gets after a failed append.
fn append_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => ErrorCode::UnknownServerError,
        other => other,
    }
}
