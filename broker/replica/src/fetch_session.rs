//! Incremental fetch sessions (KIP-227): a client lists its partitions once. Later requests contain only changes, and later
//! responses only partitions with news.
//!
//! [`Session`] is one session: its partitions, what the client last heard about each, and which of them may have news. It does
//! not look at the others: the caller marks partitions whose log has grown ([`Session::mark_ready`]). [`SessionCache`] decides
//! which sessions to keep. The caller chooses the session ids: random ones in the broker, fixed ones in tests.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::sync::Arc;

use ottla_ids::{LeaderEpoch, Offset};

/// Epoch of a request that begins a session.
pub const INITIAL_EPOCH: i32 = 0;
/// Epoch of a request outside any session; with a session id it also ends that session.
pub const FINAL_EPOCH: i32 = -1;
/// A session that was not used for this long gives way to any new one (Kafka's constant).
pub const EVICTION_MS: u64 = 120_000;

/// A session can drop so many partitions before their places count.
const UNCOUNTED_SLOTS_MAX: usize = 100;

/// Why a request of a session is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// `FETCH_SESSION_ID_NOT_FOUND`.
    #[error("unknown fetch session; start a new one")]
    NotFound,
    /// `INVALID_FETCH_SESSION_EPOCH`.
    #[error("unexpected fetch session epoch")]
    InvalidEpoch,
    /// `FETCH_SESSION_TOPIC_ID_ERROR`.
    #[error("the fetch session mixes topic names and topic ids")]
    TopicIdError,
}

impl SessionError {
    /// Kafka's error code.
    pub fn code(self) -> i16 {
        match self {
            Self::NotFound => 70,
            Self::InvalidEpoch => 71,
            Self::TopicIdError => 106,
        }
    }
}

/// How a request names a topic: by id from version 13 on.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TopicKey {
    /// Its name.
    Name(Arc<str>),
    /// The 128 bits of its id.
    Id(u128),
}

/// A partition as a request names it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartitionKey {
    /// Its topic.
    pub topic: TopicKey,
    /// Its index.
    pub index: i32,
}

/// What a request asks of one partition; a session keeps it until the client says otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionRequest {
    /// The first offset wanted.
    pub fetch_offset: Offset,
    /// `partition_max_bytes`.
    pub bytes_max: i32,
    /// The leader epoch that the client knows; -1: none.
    pub current_leader_epoch: LeaderEpoch,
    /// Epoch of the last record that the follower has; -1: none.
    pub last_fetched_epoch: LeaderEpoch,
    /// First offset of a follower's log; -1: a consumer.
    pub log_start_offset: Offset,
    /// The high watermark that a follower knows; -1 or `i64::MAX`: not told.
    pub high_watermark: Offset,
}

/// What an answer says of one partition, as far as a session compares it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionAnswer {
    /// Kafka's error code; 0: none.
    pub error_code: i16,
    /// High watermark.
    pub high_watermark: Offset,
    /// First offset of the log.
    pub log_start_offset: Offset,
    /// Bytes of records.
    pub records_bytes: usize,
    /// A diverging epoch or a preferred replica: always told.
    pub must_tell: bool,
}

/// What the client last heard about a partition. `None`: nothing, or an error that must be corrected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Told {
    high_watermark: Offset,
    log_start_offset: Offset,
}

/// One partition of a session.
#[derive(Debug, Clone)]
pub struct Slot {
    /// Its name.
    pub key: PartitionKey,
    /// What the client asks of it.
    pub request: PartitionRequest,
    told: Option<Told>,
    is_active: bool,
}

/// A slot that a request added or removed: the shell registers or unregisters its interest in the partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SlotChange {
    /// The slot is new.
    Added(u32),
    /// The slot is gone; its number may be used again later.
    Removed(u32),
}

/// One session, or one request outside any session (which is a session that ends with its answer).
#[derive(Debug)]
pub struct Session {
    uses_topic_ids: bool,
    next_epoch: i32,
    slots: Vec<Option<Slot>>,
    free: Vec<u32>,
    by_key: HashMap<PartitionKey, u32>,
    /// Slots to look at, in the order in which they get room; a slot stands here at most once.
    active: VecDeque<u32>,
}

impl Session {
    /// A session whose next request has epoch 1.
    pub fn new(uses_topic_ids: bool) -> Self {
        Self {
            uses_topic_ids,
            next_epoch: 1,
            slots: Vec::new(),
            free: Vec::new(),
            by_key: HashMap::new(),
            active: VecDeque::new(),
        }
    }

    /// Checks a request's epoch and takes the next one. A refusal costs no epoch.
    pub fn begin(&mut self, epoch: i32, uses_topic_ids: bool) -> Result<(), SessionError> {
        if uses_topic_ids != self.uses_topic_ids {
            return Err(SessionError::TopicIdError);
        }
        if epoch != self.next_epoch {
            return Err(SessionError::InvalidEpoch);
        }
        self.next_epoch = epoch.checked_add(1).unwrap_or(1);
        Ok(())
    }

    /// Adds a partition or changes what is asked of it; either way it is looked at.
    pub fn ask(&mut self, key: PartitionKey, request: PartitionRequest, changes: &mut Vec<SlotChange>) {
        if let Some(&at) = self.by_key.get(&key) {
            if let Some(slot) = self.slot_mut(at) {
                if slot.request.current_leader_epoch != request.current_leader_epoch {
                    // What was told under another epoch may have been dropped by the client as out of date.
                    slot.told = None;
                }
                slot.request = request;
            }
            self.mark_ready(at);
            return;
        }
        let slot = Slot { key: key.clone(), request, told: None, is_active: false };
        let at = if let Some(at) = self.free.pop() {
            if let Some(place) = self.slots.get_mut(at as usize) {
                *place = Some(slot);
            }
            at
        } else {
            // The wire's count of partitions is bounded by the frame, far below 2^32.
            let Ok(at) = u32::try_from(self.slots.len()) else { return };
            self.slots.push(Some(slot));
            at
        };
        self.by_key.insert(key, at);
        changes.push(SlotChange::Added(at));
        self.mark_ready(at);
    }

    /// Drops partitions. The order of those that are left is gone over once, however many go.
    pub fn forget<'a>(
        &mut self,
        keys: impl IntoIterator<Item = &'a PartitionKey>,
        changes: &mut Vec<SlotChange>,
    ) {
        let free_before = self.free.len();
        for key in keys {
            let Some(at) = self.by_key.remove(key) else { continue };
            if let Some(slot) = self.slots.get_mut(at as usize) {
                *slot = None;
            }
            self.free.push(at);
            changes.push(SlotChange::Removed(at));
        }
        if self.free.len() > free_before {
            let slots = &self.slots;
            self.active.retain(|&at| slots.get(at as usize).is_some_and(Option::is_some));
        }
        self.check();
    }

    /// The partition may have news.
    pub fn mark_ready(&mut self, at: u32) {
        if let Some(slot) = self.slot_mut(at)
            && !slot.is_active
        {
            slot.is_active = true;
            self.active.push_back(at);
        }
        self.check();
    }

    /// Orders the partitions to look at so that their owners take turns: the first of each owner, then the second of each, and so on. In
    /// each of these rounds they keep their order, so an owner that got no room in one answer is ahead in the next.
    pub fn take_turns<Owner: Eq + Hash>(&mut self, owner_of: impl Fn(u32, &Slot) -> Owner) {
        let mut counts: HashMap<Option<Owner>, u32> = HashMap::new();
        let with_round = |at: &u32| {
            let count = counts.entry(self.slot(*at).map(|slot| owner_of(*at, slot))).or_default();
            *count += 1;
            (*count, *at)
        };
        let mut rounds: Vec<(u32, u32)> = self.active.iter().map(with_round).collect();
        if counts.len() > 1 {
            rounds.sort_by_key(|(round, _)| *round);
            self.active = rounds.into_iter().map(|(_, at)| at).collect();
        }
        self.check();
    }

    /// How many partitions are to be looked at.
    pub fn active_count(&self) -> usize {
        self.active.len()
    }

    /// The next partition to look at. It comes back by [`Session::mark_ready`] or [`Session::put_back`].
    pub fn take_active(&mut self) -> Option<u32> {
        let at = self.active.pop_front()?;
        if let Some(slot) = self.slot_mut(at) {
            slot.is_active = false;
        }
        self.check();
        Some(at)
    }

    /// Puts slots back that got no room, before all others and in this order: they are first next time.
    pub fn put_back(&mut self, slots: &[u32]) {
        for &at in slots.iter().rev() {
            if let Some(slot) = self.slot_mut(at)
                && !slot.is_active
            {
                slot.is_active = true;
                self.active.push_front(at);
            }
        }
        self.check();
    }

    /// Asserts what must hold after every step. Of the active slots it looks at the first and the last, where steps add and take them.
    fn check(&self) {
        if !crate::CHECKS {
            return;
        }
        assert_eq!(self.by_key.len() + self.free.len(), self.slots.len(), "a slot is either used or free");
        assert!(self.active.len() <= self.by_key.len(), "a slot is active twice");
        for at in self.active.front().into_iter().chain(self.active.back()) {
            let slot = self.slot(*at).filter(|slot| slot.is_active);
            assert_eq!(slot.and_then(|slot| self.by_key.get(&slot.key)), Some(at));
        }
    }

    /// Whether the answer has news of the partition.
    pub fn has_news(&self, at: u32, answer: &PartitionAnswer) -> bool {
        let Some(slot) = self.slot(at) else { return false };
        let told = Told { high_watermark: answer.high_watermark, log_start_offset: answer.log_start_offset };
        answer.error_code != 0 || answer.records_bytes > 0 || answer.must_tell || slot.told != Some(told)
    }

    /// The answer goes out. With records or an error the partition stays active, behind the others: the client may not
    /// have moved on when it asks again.
    pub fn told(&mut self, at: u32, answer: &PartitionAnswer) {
        let is_error = answer.error_code != 0 || answer.must_tell;
        if let Some(slot) = self.slot_mut(at) {
            // After an error the next good answer is news, whatever it says.
            slot.told = (!is_error).then_some(Told {
                high_watermark: answer.high_watermark,
                log_start_offset: answer.log_start_offset,
            });
        }
        if is_error || answer.records_bytes > 0 {
            self.mark_ready(at);
        }
    }

    /// A slot.
    pub fn slot(&self, at: u32) -> Option<&Slot> {
        self.slots.get(at as usize)?.as_ref()
    }

    fn slot_mut(&mut self, at: u32) -> Option<&mut Slot> {
        self.slots.get_mut(at as usize)?.as_mut()
    }

    /// All slots in use.
    pub fn slots(&self) -> impl Iterator<Item = (u32, &Slot)> {
        (0u32..).zip(&self.slots).filter_map(|(at, slot)| slot.as_ref().map(|slot| (at, slot)))
    }

    /// How many partitions it has.
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// For how many partitions it counts. It keeps the memory of those that it has dropped.
    pub fn weight(&self) -> usize {
        self.len().max(self.slots.len().saturating_sub(UNCOUNTED_SLOTS_MAX))
    }

    /// Whether it has no partition: such a session ends.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }
}

/// Partitions in the sessions of all consumers: about 50 MB. Anybody may name partitions, even such as do not exist, and sessions stay when
/// their clients have gone. A consumer without a session names its partitions in every request.
pub const CONSUMERS_PARTITIONS_MAX: usize = 500_000;
/// The same of all followers. Without an authorizer, anybody can call themselves a follower.
pub const FOLLOWERS_PARTITIONS_MAX: usize = 2_000_000;

/// The part of a limit that one user can have, as with the other limits of a node.
fn user_share(all: usize) -> usize {
    all - all / 4
}

/// A session as the cache weighs it. `S` is what the shell keeps for it (the session behind its lock).
#[derive(Debug)]
struct Entry<S> {
    id: i32,
    is_privileged: bool,
    /// The user of a consumer that has signed in.
    user: Option<Arc<str>>,
    size: usize,
    created_ms: u64,
    used_ms: u64,
    shell: S,
}

/// Which sessions are kept: `max.incremental.fetch.session.cache.slots` of them.
///
/// A new one takes the place of one that was not used for [`EVICTION_MS`], or else of one that is worth less: a
/// follower's is worth more than a consumer's, more partitions more than fewer; a consumer's young session (and a follower's
/// against a consumer's) is never taken from it, so that two clients do not push each other out all the time.
///
/// The consumers of one user leave a quarter of the slots and of the partitions to others. Beyond that, they replace only each other.
#[derive(Debug)]
pub struct SessionCache<S> {
    slots: usize,
    entries: HashMap<i32, Entry<S>>,
    evictions: u64,
}

impl<S: Clone> SessionCache<S> {
    /// An empty cache with so many slots; 0: no sessions at all.
    pub fn new(slots: usize) -> Self {
        Self { slots, entries: HashMap::new(), evictions: 0 }
    }

    /// Finds a session and notes its use.
    pub fn touch(&mut self, now_ms: u64, id: i32) -> Result<S, SessionError> {
        let entry = self.entries.get_mut(&id).ok_or(SessionError::NotFound)?;
        entry.used_ms = now_ms;
        Ok(entry.shell.clone())
    }

    /// Notes how many partitions a session has now. Gives back a session that has grown beyond the limit and ends: its client begins again,
    /// and gets none then.
    pub fn resize(&mut self, id: i32, size: usize) -> Option<S> {
        let entry = self.entries.get_mut(&id)?;
        if size <= std::mem::replace(&mut entry.size, size) {
            return None;
        }
        let (is_privileged, user) = (entry.is_privileged, entry.user.clone());
        if self.room(is_privileged, user.as_deref()).is_none() { self.remove(id) } else { None }
    }

    /// Ends a session.
    pub fn remove(&mut self, id: i32) -> Option<S> {
        self.entries.remove(&id).map(|entry| entry.shell)
    }

    /// The session with an id, if the id is taken.
    pub fn get(&self, id: i32) -> Option<&S> {
        self.entries.get(&id).map(|entry| &entry.shell)
    }

    /// Call this before [`Self::insert`]. If the partitions of the new session do not fit, it ends the sessions of the same kind that
    /// were not used for [`EVICTION_MS`], and gives them back.
    pub fn make_room(&mut self, now_ms: u64, is_privileged: bool, user: Option<&str>, size: usize) -> Vec<S> {
        if self.room(is_privileged, user).is_some_and(|room| size <= room) {
            return Vec::new();
        }
        let unused = self.entries.extract_if(|_, entry| {
            entry.is_privileged == is_privileged && now_ms.saturating_sub(entry.used_ms) > EVICTION_MS
        });
        let ended: Vec<_> = unused.map(|(_, entry)| entry.shell).collect();
        self.evictions += ended.len() as u64;
        ended
    }

    /// Keeps a new session if there is room. Gives back what lost its place: an older session, or this one.
    pub fn insert(
        &mut self,
        now_ms: u64,
        id: i32,
        is_privileged: bool,
        user: Option<Arc<str>>,
        size: usize,
        shell: S,
    ) -> Result<Option<S>, S> {
        if self.slots == 0 || id <= 0 || self.entries.contains_key(&id) {
            return Err(shell);
        }
        if self.room(is_privileged, user.as_deref()).is_none_or(|room| size > room) {
            return Err(shell);
        }
        let mut evicted = None;
        let full_user =
            user.as_deref().filter(|user| self.of_user(Some(user)).count() >= user_share(self.slots));
        if self.entries.len() >= self.slots || full_user.is_some() {
            let Some(victim) = self.victim(now_ms, (is_privileged, size, id), full_user) else {
                return Err(shell);
            };
            self.evictions += 1;
            evicted = self.remove(victim);
        }
        let entry = Entry { id, is_privileged, user, size, created_ms: now_ms, used_ms: now_ms, shell };
        self.entries.insert(id, entry);
        debug_assert!(self.entries.len() <= self.slots, "there are more sessions than slots");
        Ok(evicted)
    }

    /// The sessions of a user; `None`: all sessions.
    fn of_user(&self, user: Option<&str>) -> impl Iterator<Item = &Entry<S>> {
        self.entries.values().filter(move |entry| user.is_none() || entry.user.as_deref() == user)
    }

    fn victim(
        &self,
        now_ms: u64,
        (is_privileged, size, id): (bool, usize, i32),
        of_user: Option<&str>,
    ) -> Option<i32> {
        let oldest = self.of_user(of_user).min_by_key(|entry| (entry.used_ms, entry.id))?;
        if now_ms.saturating_sub(oldest.used_ms) > EVICTION_MS {
            return Some(oldest.id);
        }
        let least = self
            .of_user(of_user)
            .filter(|entry| {
                let is_old = now_ms.saturating_sub(entry.created_ms) > EVICTION_MS;
                is_old || (is_privileged && !entry.is_privileged)
            })
            .min_by_key(|entry| (entry.is_privileged, entry.size, entry.id))?;
        ((least.is_privileged, least.size, least.id) < (is_privileged, size, id)).then_some(least.id)
    }

    /// Number of sessions.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// How many partitions more there may be in the sessions of followers, or of consumers; `None`: there are too many.
    fn room(&self, is_privileged: bool, user: Option<&str>) -> Option<usize> {
        let of_kind = self.entries.values().filter(|entry| entry.is_privileged == is_privileged);
        let partitions: usize = of_kind.map(|entry| entry.size).sum();
        let most = if is_privileged { FOLLOWERS_PARTITIONS_MAX } else { CONSUMERS_PARTITIONS_MAX };
        let room = most.checked_sub(partitions)?;
        if user.is_none() {
            return Some(room);
        }
        let of_user: usize = self.of_user(user).map(|entry| entry.size).sum();
        Some(room.min(user_share(most).checked_sub(of_user)?))
    }

    /// Partitions in all sessions.
    pub fn partition_count(&self) -> usize {
        self.entries.values().map(|entry| entry.size).sum()
    }

    /// How many sessions lost their place so far.
    pub fn evictions(&self) -> u64 {
        self.evictions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(index: i32) -> PartitionKey {
        PartitionKey { topic: TopicKey::Id(1), index }
    }

    fn at(fetch_offset: i64) -> PartitionRequest {
        PartitionRequest {
            fetch_offset: Offset(fetch_offset),
            bytes_max: 1 << 20,
            current_leader_epoch: LeaderEpoch::UNKNOWN,
            last_fetched_epoch: LeaderEpoch::UNKNOWN,
            log_start_offset: Offset::UNKNOWN,
            high_watermark: Offset::UNKNOWN,
        }
    }

    fn answer(high_watermark: i64, records_bytes: usize) -> PartitionAnswer {
        PartitionAnswer {
            error_code: 0,
            high_watermark: Offset(high_watermark),
            log_start_offset: Offset(0),
            records_bytes,
            must_tell: false,
        }
    }

    #[test]
    fn dropped_partitions_count_as_long_as_their_memory_stays() {
        for (partitions, weight) in [(50, 1), (1_000, 1_000 - UNCOUNTED_SLOTS_MAX)] {
            let mut session = session(partitions);
            session.forget(&(1..partitions).map(key).collect::<Vec<_>>(), &mut Vec::new());
            assert_eq!((session.len(), session.weight()), (1, weight));
        }
    }

    fn session(partitions: i32) -> Session {
        let mut session = Session::new(true);
        for index in 0..partitions {
            session.ask(key(index), at(0), &mut Vec::new());
        }
        session
    }

    /// Answers all active slots, with records for those given; returns the slots that the answer holds.
    fn round(session: &mut Session, with_records: &[u32]) -> Vec<u32> {
        let mut included = Vec::new();
        for _ in 0..session.active_count() {
            let slot = session.take_active().unwrap();
            let said = answer(5, usize::from(with_records.contains(&slot)) * 100);
            if session.has_news(slot, &said) {
                session.told(slot, &said);
                included.push(slot);
            }
        }
        included
    }

    #[test]
    fn owners_take_turns_also_if_an_answer_has_room_for_fewer_partitions_than_there_are_owners() {
        let mut session = session(100);
        let mut served = Vec::new();
        for _ in 0..3 {
            session.take_turns(|at, _| at.saturating_sub(96));
            for _ in 0..2 {
                let slot = session.take_active().unwrap();
                session.told(slot, &answer(5, 100));
                served.push(slot);
            }
        }
        assert_eq!(served, [0, 97, 98, 99, 1, 97]);
    }

    #[test]
    fn the_first_answer_has_all_and_later_ones_only_news() {
        let mut session = session(3);
        assert_eq!(round(&mut session, &[1]), [0, 1, 2]);
        assert_eq!(session.active_count(), 1, "only the one with records is looked at again");
        assert_eq!(round(&mut session, &[1]), [1], "the client did not move: the records come again");
        session.ask(key(1), at(9), &mut Vec::new());
        assert_eq!(round(&mut session, &[]), Vec::<u32>::new());
        assert_eq!(session.active_count(), 0, "an idle session costs nothing");
        session.mark_ready(2);
        session.mark_ready(2);
        assert_eq!(round(&mut session, &[2]), [2]);
    }

    #[test]
    fn a_moved_watermark_or_log_start_is_news() {
        let mut session = session(1);
        round(&mut session, &[]);
        assert!(!session.has_news(0, &answer(5, 0)));
        assert!(session.has_news(0, &answer(6, 0)));
        assert!(session.has_news(0, &PartitionAnswer { log_start_offset: Offset(2), ..answer(5, 0) }));
    }

    #[test]
    fn an_error_is_repeated_and_its_end_is_news() {
        let mut session = session(1);
        let error = PartitionAnswer { error_code: 1, ..answer(-1, 0) };
        for _ in 0..3 {
            let slot = session.take_active().unwrap();
            assert!(session.has_news(slot, &error));
            session.told(slot, &error);
        }
        let slot = session.take_active().unwrap();
        assert!(session.has_news(slot, &answer(0, 0)));
        session.told(slot, &answer(0, 0));
        assert_eq!(session.take_active(), None);
    }

    #[test]
    fn who_got_no_room_is_first_next_time() {
        let mut session = session(4);
        let order: Vec<u32> = std::iter::from_fn(|| session.take_active()).collect();
        session.told(order[0], &answer(1, 10));
        session.put_back(&order[1..]);
        let next: Vec<u32> = std::iter::from_fn(|| session.take_active()).collect();
        assert_eq!(next, [1, 2, 3, 0]);
    }

    #[test]
    fn partitions_are_added_forgotten_and_their_slots_used_again() {
        let mut session = session(2);
        let mut changes = Vec::new();
        session.forget([&key(0)], &mut changes);
        session.forget([&key(7)], &mut changes);
        session.ask(key(5), at(0), &mut changes);
        assert_eq!(changes, [SlotChange::Removed(0), SlotChange::Added(0)]);
        assert_eq!(session.slot(0).unwrap().key, key(5));
        assert_eq!((session.len(), session.active_count()), (2, 2));
    }

    #[test]
    fn epochs_go_up_by_one_and_a_refusal_costs_none() {
        let mut session = session(1);
        assert_eq!(session.begin(5, true), Err(SessionError::InvalidEpoch));
        assert_eq!(session.begin(1, false), Err(SessionError::TopicIdError));
        assert_eq!(session.begin(1, true), Ok(()));
        assert_eq!(session.begin(1, true), Err(SessionError::InvalidEpoch));
        session.next_epoch = i32::MAX;
        assert_eq!(session.begin(i32::MAX, true), Ok(()));
        assert_eq!(session.begin(1, true), Ok(()), "after the greatest epoch comes 1, not 0");
    }

    #[test]
    fn errors_have_kafkas_codes() {
        let codes = [SessionError::NotFound, SessionError::InvalidEpoch, SessionError::TopicIdError]
            .map(SessionError::code);
        assert_eq!(codes, [70, 71, 106]);
    }

    #[test]
    fn consumers_cannot_fill_the_memory_with_partitions() {
        let mut cache = SessionCache::new(9);
        let most = CONSUMERS_PARTITIONS_MAX;
        assert_eq!(cache.insert(0, 1, false, None, most - 5, "first"), Ok(None));
        assert_eq!(cache.insert(0, 2, false, None, 6, "too many"), Err("too many"));
        assert_eq!(cache.insert(0, 3, true, None, most, "follower"), Ok(None));
        assert_eq!(cache.insert(0, 4, false, None, 5, "second"), Ok(None));
        assert_eq!(cache.resize(4, 4), None);
        assert_eq!(cache.resize(4, 6), Some("second"));
        assert!(cache.get(4).is_none() && cache.get(1).is_some() && cache.get(3).is_some());
    }

    #[test]
    fn a_cache_without_slots_keeps_nothing() {
        assert_eq!(SessionCache::new(0).insert(0, 1, true, None, 5, "s"), Err("s"));
    }

    #[test]
    fn a_follower_takes_the_place_of_the_smallest_consumer() {
        let mut cache = SessionCache::new(2);
        assert_eq!(cache.insert(0, 1, false, None, 9, "big"), Ok(None));
        assert_eq!(cache.insert(0, 2, false, None, 3, "small"), Ok(None));
        assert_eq!(cache.insert(1, 3, false, None, 99, "consumer"), Err("consumer"), "young sessions stay");
        assert_eq!(cache.insert(1, 4, true, None, 1, "follower"), Ok(Some("small")));
        assert_eq!(cache.insert(1, 5, true, None, 1, "second"), Ok(Some("big")));
        assert_eq!(
            cache.insert(1, 6, true, None, 50, "third"),
            Err("third"),
            "followers do not push each other out"
        );
        assert_eq!((cache.len(), cache.partition_count(), cache.evictions()), (2, 2, 2));
    }

    #[test]
    fn an_unused_session_gives_way_to_any_and_an_old_one_to_a_bigger() {
        let mut cache = SessionCache::new(1);
        cache.insert(0, 1, true, None, 9, "first").unwrap();
        cache.touch(EVICTION_MS, 1).unwrap();
        assert_eq!(cache.insert(EVICTION_MS + 1, 2, true, None, 9, "equal but newer"), Ok(Some("first")));
        cache.touch(2 * EVICTION_MS + 1, 2).unwrap();
        assert_eq!(cache.insert(2 * EVICTION_MS + 2, 3, true, None, 8, "smaller"), Err("smaller"));
        assert_eq!(cache.insert(3 * EVICTION_MS + 2, 4, false, None, 1, "late"), Ok(Some("equal but newer")));
        assert_eq!(cache.touch(0, 2), Err(SessionError::NotFound));
    }

    #[test]
    fn a_user_leaves_slots_and_partitions_to_others() {
        let (mut cache, eve) = (SessionCache::new(4), || Some(Arc::from("eve")));
        assert_eq!(cache.insert(0, 1, false, eve(), CONSUMERS_PARTITIONS_MAX, 1), Err(1));
        let kept = [1, 2, 3, 4].map(|id| cache.insert(1, id, false, eve(), 1, id).is_ok());
        assert_eq!(kept, [true, true, true, false]);
        assert_eq!(cache.insert(0, 5, false, Some("bob".into()), 1, 5), Ok(None));
        assert_eq!(cache.insert(EVICTION_MS + 2, 6, false, eve(), 1, 6), Ok(Some(1)), "it replaces its own");
        assert_eq!(cache.resize(6, CONSUMERS_PARTITIONS_MAX - 10), Some(6));
    }

    #[test]
    fn unused_sessions_give_up_their_partitions_while_slots_are_free() {
        let (mut cache, third, late_ms) =
            (SessionCache::new(9), CONSUMERS_PARTITIONS_MAX / 3, EVICTION_MS + 1);
        for id in 1..=4 {
            cache.insert(0, id, id == 4, None, third, id).unwrap();
        }
        cache.touch(late_ms, 3).unwrap();
        assert!(cache.make_room(EVICTION_MS, false, None, 2 * third).is_empty(), "all are in use");
        assert!(cache.make_room(late_ms, false, None, 1).is_empty(), "it fits");
        assert_eq!(cache.make_room(late_ms, false, None, 2 * third).len(), 2);
        assert_eq!(cache.insert(late_ms, 5, false, None, 2 * third, 5), Ok(None));
        assert!(cache.get(3).is_some() && cache.get(4).is_some());
    }
}
