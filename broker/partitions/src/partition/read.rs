//! Reads from a partition: Fetch, ListOffsets, OffsetForLeaderEpoch, and the state for describe requests.

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

use ottla_ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};
use ottla_link::simulation::{Rule, is_off};
use ottla_log::{Found, Log, LogError, ReadSlice, TimeQuery, Timed};
use ottla_replica::follower::EpochEnd;
use ottla_replica::{FollowerView, Input};
use ottla_tier_store::{Found as Searched, Requester};
use ottla_wire::error_code::ErrorCode;

use super::follower::History;
use super::read_tiered::Place;
use super::traffic::PartitionTraffic;
use super::{Partition, State};
use crate::tier::replica::{ReplicaTier, log_start};
use crate::waiter::Wakes;

/// What a consumer may see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// All that is committed in the sense of replication: up to the high watermark.
    ReadUncommitted,
    /// Only what no open transaction may still abort: up to the last stable offset.
    ReadCommitted,
}

/// A follower that fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchingReplica {
    /// Its id.
    pub broker_id: BrokerId,
    /// Its broker epoch; -1: it did not say.
    pub broker_epoch: BrokerEpoch,
}

/// A fetch of one partition.
#[derive(Debug, Clone, Copy)]
pub struct FetchPartition {
    /// First offset wanted.
    pub offset: Offset,
    /// Of records.
    pub bytes_max: usize,
    /// The leader epoch that the reader knows; -1: none.
    pub current_leader_epoch: LeaderEpoch,
    /// Epoch of the reader's last record; -1: none.
    pub last_fetched_epoch: LeaderEpoch,
    /// First offset of a follower's log.
    pub log_start_offset: Offset,
    /// For consumers.
    pub isolation: Isolation,
    /// None: a consumer.
    pub replica: Option<FetchingReplica>,
    /// Whether the image has that follower registered with this epoch, not fenced and not shutting down.
    pub is_eligible: bool,
    /// Whether a follower may answer (KIP-392).
    pub allow_follower: bool,
    /// A nearer replica that the consumer is to be sent to (KIP-392); -1: none.
    pub preferred_read_replica: BrokerId,
    /// Give the first batch even if it is larger than `bytes_max`: otherwise a large batch stops its readers for ever.
    pub at_least_one_batch: bool,
}

/// The answer for one partition. Offsets are -1 with an error.
#[derive(Debug)]
pub struct FetchResult {
    /// Kafka's error.
    pub error: ErrorCode,
    /// First offset that is not committed.
    pub high_watermark: Offset,
    /// First offset that an open transaction holds back, at most the high watermark.
    pub last_stable_offset: Offset,
    /// First offset of the log.
    pub log_start_offset: Offset,
    /// With read committed: aborted transactions within the slice, as (producer id, first offset).
    pub aborted: Option<Vec<(i64, Offset)>>,
    /// Where the records lie; none: there are none.
    pub slice: Option<ReadSlice>,
    /// Counts those bytes once they are on their way to a consumer.
    pub traffic: Option<Arc<PartitionTraffic>>,
    /// The reader's history is not the leader's (epoch, end offset): it truncates and asks again.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// -1: read here.
    pub preferred_read_replica: BrokerId,
    /// The throttle of replication, or the quota for downloads, holds its records back: it is to be looked at again.
    pub is_throttled: bool,
    /// The reader may see records at its offset, whether or not they fit into this answer.
    pub has_records: bool,
    /// The reader may see the records before this offset.
    pub visible_end: Offset,
    /// With an error about leadership: the leader and its epoch, -1 where not known.
    pub current_leader: Option<(BrokerId, LeaderEpoch)>,
}

impl FetchResult {
    /// A size limit or the end of a segment has kept records out of the slice. Waiting would not make it longer.
    pub fn is_cut_short(&self) -> bool {
        self.slice.as_ref().is_some_and(|slice| slice.next_offset_max < self.visible_end)
    }

    /// An error without more.
    pub fn refused(error: ErrorCode) -> Self {
        Self {
            error,
            high_watermark: Offset::UNKNOWN,
            last_stable_offset: Offset::UNKNOWN,
            log_start_offset: Offset::UNKNOWN,
            aborted: None,
            slice: None,
            traffic: None,
            diverging: None,
            preferred_read_replica: BrokerId::NONE,
            is_throttled: false,
            has_records: false,
            visible_end: Offset::UNKNOWN,
            current_leader: None,
        }
    }
}

/// With this error Kafka tells a consumer nothing more. A follower starts over at the log's start.
fn out_of_range(fetch: &FetchPartition, bounds: &FetchResult) -> FetchResult {
    let log_start_offset = if fetch.replica.is_some() { bounds.log_start_offset } else { Offset::UNKNOWN };
    FetchResult { log_start_offset, ..FetchResult::refused(ErrorCode::OffsetOutOfRange) }
}

/// What ListOffsets asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetQuery {
    /// The next offset that the reader may reach.
    Latest,
    /// The first offset.
    Earliest,
    /// The first offset on disk; earlier ones may be in tiered storage.
    EarliestLocal,
    /// The last offset in tiered storage.
    LatestTiered,
    /// The first offset that still has to be copied to tiered storage.
    EarliestPendingUpload,
    /// The record with the greatest time stamp.
    MaxTimestamp,
    /// The first record at or after a time, in milliseconds since 1970.
    AtOrAfter(i64),
}

/// A ListOffsets question about one partition, and how far the search has come. If timestamps do not rise, a search by time may have to
/// go over a whole segment, so it goes step by step.
#[derive(Debug, Clone, Copy)]
pub struct OffsetSearch {
    query: OffsetQuery,
    isolation: Option<Isolation>,
    current_leader_epoch: LeaderEpoch,
    allow_follower: bool,
    /// The search has looked at all records before this offset.
    from: Offset,
    /// The newest of those records, if the search is for the greatest timestamp.
    newest: Option<Found>,
}

impl OffsetSearch {
    /// `isolation` none: a follower, which sees the whole log.
    pub fn new(query: OffsetQuery, isolation: Option<Isolation>, current_leader_epoch: LeaderEpoch) -> Self {
        Self {
            query,
            isolation,
            current_leader_epoch,
            allow_follower: false,
            from: Offset::ZERO,
            newest: None,
        }
    }

    /// For tools that inspect replicas: a follower answers too, and records count before they are committed.
    pub fn of_replica(query: OffsetQuery, current_leader_epoch: LeaderEpoch) -> Self {
        Self { allow_follower: true, ..Self::new(query, None, current_leader_epoch) }
    }
}

/// A found offset. All -1: there is none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundOffset {
    /// The record's time stamp; -1 with latest and earliest.
    pub timestamp: i64,
    /// The offset.
    pub offset: Offset,
    /// Leader epoch of the offset; -1: not known.
    pub leader_epoch: LeaderEpoch,
}

impl FoundOffset {
    /// There is no such offset.
    pub const NONE: Self =
        Self { timestamp: -1, offset: Offset::UNKNOWN, leader_epoch: LeaderEpoch::UNKNOWN };
}

/// Up to where a reader sees the log.
struct Reach {
    /// The offset behind the last record that it sees.
    end_offset: Offset,
    /// The error with which to answer instead if the answer is that end, or that there is no record before it.
    is_known: Result<(), ErrorCode>,
}

/// A partition as consumers, followers and coordinators read it.
#[derive(Debug)]
pub struct Reader<'a> {
    partition: &'a Partition,
}

impl Partition {
    /// To fetch records and to look up offsets.
    pub fn reader(&self) -> Reader<'_> {
        Reader { partition: self }
    }
}

impl Reader<'_> {
    /// Reads for a consumer or a follower; a follower's fetch also says how far it is.
    pub fn fetch(&self, fetch: &FetchPartition) -> FetchResult {
        self.fetch_for(fetch, Requester::default())
    }

    /// The same for a user, whose downloads from tiered storage take turns with those of others.
    pub(crate) fn fetch_for(&self, fetch: &FetchPartition, by: Requester<'_>) -> FetchResult {
        let (mut fetch, store) = (*fetch, self.partition.shared.options.tier.as_ref());
        let mut result = loop {
            let mut place = None;
            let result =
                self.partition.locked(|state, wakes| self.fetch_locked(state, &fetch, &mut place, wakes));
            let result = result.unwrap_or_else(|refused| *refused);
            let Some(place) = place else { break result };
            match place.read(store, &fetch, result, &self.partition.traffic, by) {
                Ok(result) => break result,
                Err(next_offset) => fetch.offset = next_offset,
            }
        };
        // A follower is told where to start over; a consumer asks for that by itself.
        if result.error == ErrorCode::OffsetOutOfRange && fetch.replica.is_none() {
            return FetchResult::refused(ErrorCode::OffsetOutOfRange);
        }
        if let (Some(slice), Some(aborted)) = (&result.slice, &mut result.aborted)
            && slice.drop_unrelated(aborted).is_err()
        {
            return FetchResult::refused(ErrorCode::KafkaStorageError);
        }
        result
    }

    /// If the records are only in tiered storage, this sets `place` and leaves them out.
    fn fetch_locked(
        &self,
        state: &mut State,
        fetch: &FetchPartition,
        place: &mut Option<Place>,
        wakes: &mut Wakes,
    ) -> Result<FetchResult, Box<FetchResult>> {
        self.check_reader(state, fetch.current_leader_epoch, fetch.replica.is_none() && fetch.allow_follower)
            .map_err(|error| {
                Box::new(FetchResult {
                    current_leader: Some(state.current_leader()),
                    ..FetchResult::refused(error)
                })
            })?;
        if let Some(replica) = fetch.replica
            && !state.machine.is_replica(replica.broker_id)
        {
            return Err(Box::new(FetchResult::refused(ErrorCode::UnknownLeaderEpoch)));
        }
        let is_doubtful = fetch.replica.is_none() && self.may_be_replaced(state);
        let not_leader = || Box::new(FetchResult::refused(ErrorCode::NotLeaderOrFollower));
        let diverging = Self::divergence(state, fetch);
        if let (Some(_), Some(log), Some(tier)) = (fetch.replica, &state.log, &state.tier)
            && !matches!(diverging, Ok(Some(_)))
            && tier.sends_follower_on(log, fetch, diverging.is_err() || fetch.offset > log.end_offset())
        {
            return Err(Box::new(FetchResult::refused(ErrorCode::OffsetMovedToTieredStorage)));
        }
        if is_doubtful && !matches!(diverging, Ok(None)) {
            return Err(not_leader());
        }
        if let Some(diverging) = diverging? {
            let diverging = Some(diverging);
            return Ok(FetchResult { diverging, ..Self::offsets(state) });
        }
        let bounds = Self::offsets(state);
        let log_end = state.log.as_deref().map_or(Offset::ZERO, ottla_log::Log::end_offset);
        let end = match (fetch.replica, fetch.isolation) {
            (Some(_), _) => log_end,
            (None, Isolation::ReadUncommitted) => bounds.high_watermark,
            (None, Isolation::ReadCommitted) if is_off(Rule::StableReads) => bounds.high_watermark,
            (None, Isolation::ReadCommitted) => bounds.last_stable_offset,
        };
        // A consumer may ask for what is written and not yet committed: it waits, it is not out of range.
        if fetch.offset > log_end && is_doubtful {
            return Err(not_leader());
        }
        if fetch.offset < bounds.log_start_offset || fetch.offset > log_end {
            return Err(Box::new(out_of_range(fetch, &bounds)));
        }
        if let Some(replica) = fetch.replica {
            let input = Input::FollowerFetched {
                broker: replica.broker_id,
                broker_epoch: replica.broker_epoch,
                fetch_offset: fetch.offset,
                log_start: fetch.log_start_offset,
                eligible: fetch.is_eligible,
            };
            self.partition.step(state, input, wakes);
            state.waiting.release_deletions(&state.machine, wakes);
        }
        let mut result = Self::offsets(state);
        if fetch.preferred_read_replica.is_known() && fetch.replica.is_none() {
            result.preferred_read_replica = fetch.preferred_read_replica;
            return Ok(result);
        }
        (result.has_records, result.visible_end) = (fetch.offset < end, end);
        if !result.has_records || (fetch.bytes_max == 0 && !fetch.at_least_one_batch) {
            result.aborted = (fetch.isolation == Isolation::ReadCommitted).then(Vec::new);
            return Ok(result);
        }
        if let (Some(log), Some(tier)) = (&state.log, &state.tier)
            && fetch.offset < log.log_start_offset()
        {
            *place = Some(
                tier.place_of(self.partition.id(), log, fetch.offset..end).map_err(FetchResult::refused)?,
            );
            return Ok(result);
        }
        let is_throttled = fetch.replica.is_some_and(|replica| self.is_throttled(state, replica.broker_id));
        if !is_throttled {
            return self.read_slice(state, fetch, end, result, wakes);
        }
        let (throttle, now_ms) =
            (&self.partition.shared.throttles.leader, self.partition.shared.grant.clock().monotonic_ms());
        if throttle.is_exceeded(now_ms) {
            result.is_throttled = true;
            return Ok(result);
        }
        let fetch = FetchPartition { bytes_max: fetch.bytes_max.min(throttle.bytes_max(now_ms)), ..*fetch };
        let result = self.read_slice(state, &fetch, end, result, wakes)?;
        throttle.count(now_ms, result.slice.as_ref().map_or(0, |slice| slice.length as u64));
        Ok(result)
    }

    /// Whether what a follower is sent counts against the leader's throttle: only while it catches up (KIP-73).
    fn is_throttled(&self, state: &State, broker: BrokerId) -> bool {
        self.partition.rules().is_throttled_as_leader(self.partition.index())
            && !state.machine.followers().any(|follower| follower.broker == broker && follower.in_isr)
    }

    /// The in-sync follower that has most of the log, of those that `is_near` and that have this offset (KIP-392); -1: none.
    pub fn nearest_follower(&self, offset: Offset, is_near: impl Fn(BrokerId) -> bool) -> BrokerId {
        let state = self.partition.lock();
        if !state.machine.is_leader() {
            return BrokerId::NONE;
        }
        let has_it = |view: &FollowerView| view.in_isr && view.log_end >= offset && view.log_start <= offset;
        let near = state.machine.followers().filter(|view| has_it(view) && is_near(view.broker));
        near.max_by_key(|view| (view.log_end, std::cmp::Reverse(view.broker)))
            .map_or(BrokerId::NONE, |view| view.broker)
    }

    fn read_slice(
        &self,
        state: &mut State,
        fetch: &FetchPartition,
        end: Offset,
        mut result: FetchResult,
        wakes: &mut Wakes,
    ) -> Result<FetchResult, Box<FetchResult>> {
        let offline = || Box::new(FetchResult::refused(ErrorCode::KafkaStorageError));
        let log = state.log.as_ref().ok_or_else(offline)?;
        match log.read(fetch.offset, fetch.bytes_max, end, fetch.at_least_one_batch) {
            Ok(slice) => {
                if fetch.isolation == Isolation::ReadCommitted && fetch.replica.is_none() {
                    // Not to know what was aborted is no reason to say that nothing was.
                    let aborted = match slice.length {
                        0 => Ok(Vec::new()),
                        _ => {
                            log.segments().aborted_transactions(fetch.offset, slice.next_offset_max.min(end))
                        }
                    };
                    let aborted = match aborted {
                        Ok(aborted) => aborted,
                        Err(error) => return Err(self.unreadable(state, &error, wakes)),
                    };
                    result.aborted =
                        Some(aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect());
                }
                result.traffic = (slice.length > 0).then(|| Arc::clone(&self.partition.traffic));
                result.slice = (slice.length > 0).then_some(slice);
                Ok(result)
            }
            Err(LogError::OffsetOutOfRange { .. }) => Err(Box::new(out_of_range(fetch, &result))),
            Err(error) => Err(self.unreadable(state, &error, wakes)),
        }
    }

    /// The error that a reader gets if the log cannot be read.
    fn unreadable(&self, state: &mut State, error: &LogError, wakes: &mut Wakes) -> Box<FetchResult> {
        if error.is_storage_fault() {
            self.partition.broken(state, error, wakes);
        }
        Box::new(FetchResult::refused(error.code()))
    }

    /// Leadership and epoch, the same for all readers (KIP-320).
    fn check_reader(
        &self,
        state: &State,
        current_leader_epoch: LeaderEpoch,
        allow_follower: bool,
    ) -> Result<(), ErrorCode> {
        if state.log.is_none() {
            return Err(if self.partition.is_deleted() {
                ErrorCode::UnknownTopicOrPartition
            } else {
                ErrorCode::KafkaStorageError
            });
        }
        if current_leader_epoch.is_known() {
            let known = state.machine.leader_epoch();
            if current_leader_epoch < known {
                return Err(ErrorCode::FencedLeaderEpoch);
            }
            if current_leader_epoch > known {
                return Err(ErrorCode::UnknownLeaderEpoch);
            }
        }
        let may_answer = state.machine.is_leader() || (allow_follower && state.machine.is_follower());
        if may_answer { Ok(()) } else { Err(ErrorCode::NotLeaderOrFollower) }
    }

    /// Whether this leader may already have been replaced. Everything committed here stays committed and can be read, but another
    /// leader may have committed more. So this one does not report the end of its log, because a consumer that has read further
    /// elsewhere would start again.
    fn may_be_replaced(&self, state: &State) -> bool {
        state.machine.is_leader()
            && !self.partition.shared.grant.is_undisputed()
            && !is_off(Rule::LeaseForEnds)
    }

    /// Where the reader's history parts from this log's, if it does.
    fn divergence(
        state: &State,
        fetch: &FetchPartition,
    ) -> Result<Option<(LeaderEpoch, Offset)>, Box<FetchResult>> {
        if !fetch.last_fetched_epoch.is_known() {
            return Ok(None);
        }
        let Some(log) = &state.log else { return Ok(None) };
        match History::compare(log, fetch.last_fetched_epoch, fetch.offset) {
            History::Shared => Ok(None),
            History::PartsAt(EpochEnd { epoch, end_offset }) => Ok(Some((epoch, end_offset))),
            // If the file of epochs was lost, the log does not know those of the records in tiered storage.
            History::Unknown
                if state.tier.is_some()
                    && fetch.replica.is_none()
                    && fetch.offset <= log.log_start_offset() =>
            {
                Ok(None)
            }
            // The reader starts over at the log's start.
            History::Unknown => {
                Err(Box::new(FetchResult { error: ErrorCode::OffsetOutOfRange, ..Self::offsets(state) }))
            }
        }
    }

    fn offsets(state: &State) -> FetchResult {
        let Some(log) = &state.log else { return FetchResult::refused(ErrorCode::KafkaStorageError) };
        let high_watermark = state.machine.high_watermark();
        FetchResult {
            high_watermark,
            last_stable_offset: log.last_stable_offset(high_watermark),
            log_start_offset: log_start(log, state.tier.as_deref()),
            ..FetchResult::refused(ErrorCode::None)
        }
    }

    /// ListOffsets. `isolation` none: a follower, which sees the whole log. `REPLICA_NOT_AVAILABLE`: the search needs records
    /// that are being downloaded from tiered storage.
    pub fn list_offset(
        &self,
        query: OffsetQuery,
        isolation: Option<Isolation>,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<FoundOffset, ErrorCode> {
        self.search_offset(OffsetSearch::new(query, isolation, current_leader_epoch), &mut || {})
    }

    /// The same, for callers that others wait for. It calls `between` between the steps of a long search, without the partition's lock.
    pub fn search_offset(
        &self,
        mut search: OffsetSearch,
        between: &mut dyn FnMut(),
    ) -> Result<FoundOffset, ErrorCode> {
        loop {
            match self.search_step(search)? {
                Break(found) => return Ok(found),
                Continue(rest) => search = rest,
            }
            between();
        }
    }

    /// One step of a search: a limited number of headers and at most one batch, or one chunk of tiered storage.
    pub fn search_step(
        &self,
        search: OffsetSearch,
    ) -> Result<ControlFlow<FoundOffset, OffsetSearch>, ErrorCode> {
        let OffsetSearch { query, isolation, current_leader_epoch, allow_follower, from, newest } = search;
        let go_on = |from| Ok(Continue(OffsetSearch { from, ..search }));
        let state = self.partition.lock();
        self.check_reader(&state, current_leader_epoch, allow_follower)?;
        let (log, tier) = (state.log.as_deref().ok_or(ErrorCode::KafkaStorageError)?, state.tier.as_deref());
        let reach = self.reach(&state, log, isolation);
        let at = |offset: Option<Offset>| {
            let leader_epoch =
                offset.and_then(|offset| log.epoch_for_offset(offset)).unwrap_or(LeaderEpoch::UNKNOWN);
            Ok(Break(FoundOffset { timestamp: -1, offset: offset.unwrap_or(Offset::UNKNOWN), leader_epoch }))
        };
        let time = match (query, tier) {
            (OffsetQuery::Latest, _) => {
                let leader_epoch = state.machine.leader_epoch();
                let latest = FoundOffset { timestamp: -1, offset: reach.end_offset, leader_epoch };
                return reach.is_known.map(|()| Break(latest));
            }
            (OffsetQuery::Earliest, Some(tier)) => return tier.earliest(log).map(Break),
            (OffsetQuery::Earliest | OffsetQuery::EarliestLocal, _) => {
                return at(Some(log.log_start_offset()));
            }
            (OffsetQuery::LatestTiered, _) => return at(tier.and_then(ReplicaTier::latest_tiered)),
            (OffsetQuery::EarliestPendingUpload, _) => {
                return at(tier.and_then(ReplicaTier::earliest_pending));
            }
            (OffsetQuery::MaxTimestamp, _) => TimeQuery::Newest,
            (OffsetQuery::AtOrAfter(timestamp), _) => TimeQuery::AtOrAfter(timestamp),
        };
        if let (TimeQuery::AtOrAfter(timestamp), Some(tier)) = (time, tier)
            && let Some(place) = tier.place_of_time(self.partition.id(), log, timestamp, from)?
        {
            drop(state);
            return match place.search(self.partition.shared.options.tier.as_ref(), timestamp)? {
                Searched::Here(found) if found.offset < reach.end_offset => Ok(Break(found)),
                Searched::Here(_) => reach.is_known.map(|()| Break(FoundOffset::NONE)),
                Searched::NotBefore(offset) => go_on(Offset(offset)),
            };
        }
        let timed = log.segments().timed_batch(time, from).map_err(|error| error.code())?;
        drop(state);
        let answer = |found: Option<Found>| match found {
            Some(Found { timestamp, offset, leader_epoch }) if offset < reach.end_offset => {
                Ok(Break(FoundOffset { timestamp, offset, leader_epoch }))
            }
            _ => reach.is_known.map(|()| Break(FoundOffset::NONE)),
        };
        let batch = match timed {
            Timed::Batch(batch) => batch,
            Timed::NothingBefore(offset) => return go_on(offset),
            Timed::Nothing => return answer(newest),
        };
        // Reading a batch can take long, so the partition is not locked meanwhile.
        let found = batch.first_record().map_err(|error| {
            // If this broker has lost its leadership meanwhile, it may have cut the file.
            let role = self.check_reader(&self.partition.lock(), current_leader_epoch, allow_follower);
            role.err().unwrap_or(error.code())
        })?;
        let newest = Found::newest(newest, found);
        match batch.continues_at(newest) {
            Some(from) => Ok(Continue(OffsetSearch { from, newest, ..search })),
            None => answer(newest),
        }
    }

    fn reach(&self, state: &State, log: &Log, isolation: Option<Isolation>) -> Reach {
        let high_watermark = state.machine.high_watermark();
        let end_offset = match isolation {
            None => log.end_offset(),
            Some(Isolation::ReadUncommitted) => high_watermark,
            Some(Isolation::ReadCommitted) => log.last_stable_offset(high_watermark),
        };
        // An earlier leader may have given a higher end. This leader does not know the end until it has committed all the records
        // that it started with (KIP-207).
        let is_behind = state.machine.leader_epoch_start_offset().is_some_and(|start| start > high_watermark);
        let is_known = if isolation.is_none() {
            Ok(())
        } else if self.may_be_replaced(state) {
            // A new leader may already have given a higher end.
            Err(ErrorCode::NotLeaderOrFollower)
        } else if is_behind {
            Err(ErrorCode::OffsetNotAvailable)
        } else {
            Ok(())
        };
        Reach { end_offset, is_known }
    }

    /// OffsetForLeaderEpoch: the largest epoch not above the one asked for and where it ends; none: not known. Of an epoch of which
    /// all records are gone the end is where the first one that is left begins: who has read up to there reads on.
    pub fn end_offset_for_leader_epoch(
        &self,
        leader_epoch: LeaderEpoch,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<Option<EpochEnd>, ErrorCode> {
        let state = self.partition.lock();
        self.check_reader(&state, current_leader_epoch, false)?;
        let log = state.log.as_ref().ok_or(ErrorCode::KafkaStorageError)?;
        let is_unknown =
            !leader_epoch.is_known() || leader_epoch > log.latest_epoch().unwrap_or(LeaderEpoch::UNKNOWN);
        let gone = || log.start_of_next_epoch(leader_epoch).map(|start| (leader_epoch, start));
        let found = if is_unknown { None } else { log.end_offset_for_epoch(leader_epoch).or_else(gone) };
        Ok(found.map(|(epoch, end_offset)| EpochEnd { epoch, end_offset }))
    }

    /// Reads committed batches of one's own partition, for coordinators that load their state: at most `bytes_max` from
    /// `offset` on, below the high watermark or, with `up_to_log_end`, all that there is.
    pub fn read_own(
        &self,
        offset: Offset,
        bytes_max: usize,
        up_to_log_end: bool,
    ) -> Result<Option<ReadSlice>, ErrorCode> {
        let state = self.partition.lock();
        let log = state.log.as_ref().ok_or(ErrorCode::KafkaStorageError)?;
        if !state.machine.is_leader() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let end = if up_to_log_end { log.end_offset() } else { state.machine.high_watermark() };
        let offset = offset.max(log.log_start_offset());
        if offset >= end {
            return Ok(None);
        }
        let slice = log.read(offset, bytes_max, end, true).map_err(|error| error.code())?;
        Ok((slice.length > 0).then_some(slice))
    }
}
