//! Fetch requests with fetch sessions (KIP-227). It looks only at partitions that may have news, waits without cost until one has
//! some, and wakes up once.
//!
//! The handler of the Fetch API converts a request into a [`FetchRequest`], and the [`FetchAnswer`] back. Everything in between
//! is here: the same for consumers and followers, with and without a session.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ottla_ids::BrokerId;
use ottla_replica::fetch_session::{
    FINAL_EPOCH, INITIAL_EPOCH, PartitionAnswer, PartitionKey, PartitionRequest, Session, SessionCache,
    SessionError, SlotChange, TopicKey,
};
use ottla_security::Principal;
use ottla_security::fetch_budgets::Reader;
use ottla_tier_store::{DownloadQuota, Requester};
use ottla_wire::error_code::ErrorCode;
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use crate::manager::ReplicaManager;
use crate::partition::Partition;
use crate::partition::read::{FetchPartition, FetchResult, FetchingReplica, Isolation};
use crate::replication::lane::NO_LARGE_BATCHES;
use crate::rules::BATCH_BYTES_MAX;
use crate::shared::PartitionId;
use crate::waiter::{FetchInterest, InterestKind};

/// Session ids are drawn this often before a request goes without a session.
const ID_ATTEMPTS_MAX: usize = 8;

/// Partitions with errors in the session of a consumer.
pub(crate) const FAILING_PARTITIONS_MAX: usize = 1_000;

/// A look at the partitions holds up a worker. After so long it reads no more, and the others are first in the next answer.
const PASS_MAX: Duration = Duration::from_millis(50);
/// Most fetches have fewer partitions with news, and never read the clock.
const LOOKS_PER_CLOCK_READ: usize = 256;
/// With no more partitions that have news, each gets room within two answers, and their order does not matter.
const UNORDERED_PARTITIONS_MAX: usize = 16;
/// Nothing wakes a fetch when its quota allows the next download, so it looks again after this time.
const THROTTLED_PAUSE: Duration = Duration::from_millis(500);

type Permit = dyn Fn(&TopicKey) -> Result<(), ErrorCode> + Send + Sync;

/// Which topics may be read, or why not: asked before each look at a partition, also of those that a session knows already.
pub struct Permits(Box<Permit>);

impl Permits {
    /// Of whatever the function says of a topic.
    pub fn new(permitted: impl Fn(&TopicKey) -> Result<(), ErrorCode> + Send + Sync + 'static) -> Self {
        Self(Box::new(permitted))
    }
}

impl fmt::Debug for Permits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Permits")
    }
}

/// One Fetch request in this module's words.
#[derive(Debug)]
pub struct FetchRequest {
    /// `max_wait_ms`.
    pub wait_ms_max: u64,
    /// `min_bytes`.
    pub bytes_min: usize,
    /// `max_bytes` of the answer's records; the first batch may be larger.
    pub bytes_max: usize,
    /// What a consumer may see.
    pub isolation: Isolation,
    /// The follower that fetches; none: a consumer.
    pub replica: Option<FetchingReplica>,
    /// Whether followers may answer this consumer (from version 11 on).
    pub allow_follower: bool,
    /// Where the consumer is (KIP-392); empty: it has not said. For followers, see [`crate::replication::lane`].
    pub rack: String,
    /// The listener that the consumer came by: a follower is of use to it only there.
    pub listener: String,
    /// 0: none.
    pub session_id: i32,
    /// Who asks; a session is only there for the one who began it.
    pub owner: Arc<Principal>,
    /// Limits the files that the answer refers to.
    pub reader: Reader,
    /// See [`ottla_replica::fetch_session`].
    pub session_epoch: i32,
    /// Whether the request names topics by id (from version 13 on).
    pub uses_topic_ids: bool,
    /// What may be read; `None`: everything.
    pub permits: Option<Permits>,
    /// Limits what is downloaded from tiered storage for it.
    pub download_quota: Option<DownloadQuota>,
    /// What is asked, in the request's order.
    pub partitions: Vec<(PartitionKey, PartitionRequest)>,
    /// What the session drops.
    pub forgotten: Vec<PartitionKey>,
}

/// The answer to a Fetch request.
#[derive(Debug)]
pub struct FetchAnswer {
    /// Of the request as a whole: sessions' errors.
    pub error: ErrorCode,
    /// 0: none.
    pub session_id: i32,
    /// Partitions in the order in which they got room.
    pub partitions: Vec<(PartitionKey, FetchResult)>,
    /// The fetch was not allowed to wait, because too many do. Slow its client down in another way.
    pub is_early: bool,
}

/// A session with what belongs to it in this shell.
#[derive(Debug)]
struct SessionShell {
    id: i32,
    owner: Arc<Principal>,
    interest: Arc<FetchInterest>,
    inner: Mutex<Inner>,
}

/// Tells a waiting request of the session that a later one has arrived: a follower sends changes ahead, and its waiting
/// fetch is answered at once so that the later one is.
type Generation = u32;

#[derive(Debug)]
struct Inner {
    session: Session,
    /// By slot: the partition that the slot is registered with.
    partitions: HashMap<u32, Arc<Partition>>,
    is_registered: bool,
    is_closed: bool,
    generation: Generation,
}

impl SessionShell {
    fn new(id: i32, request: &FetchRequest) -> Arc<Self> {
        let kind = if request.replica.is_some() { InterestKind::Follower } else { InterestKind::Consumer };
        let inner = Inner {
            session: Session::new(request.uses_topic_ids),
            partitions: HashMap::new(),
            is_registered: false,
            is_closed: false,
            generation: 0,
        };
        let owner = Arc::clone(&request.owner);
        Arc::new(Self { id, owner, interest: FetchInterest::new(kind), inner: Mutex::new(inner) })
    }

    /// Takes over what the request asks and drops, out of the request: that can wait for weeks. Returns the session's weight.
    fn update(&self, request: &mut FetchRequest) -> usize {
        let mut inner = self.inner.lock();
        let mut changes = Vec::new();
        inner.session.forget(&std::mem::take(&mut request.forgotten), &mut changes);
        for (key, asked) in std::mem::take(&mut request.partitions) {
            inner.session.ask(key, asked, &mut changes);
        }
        for change in changes {
            if let SlotChange::Removed(slot) = change {
                self.unregister(&mut inner, slot);
            }
        }
        inner.session.weight()
    }

    fn unregister(&self, inner: &mut Inner, slot: u32) {
        if let Some(partition) = inner.partitions.remove(&slot) {
            partition.remove_interest(&self.interest, slot);
        }
    }

    /// No partition may hold on to a session that has ended.
    fn close(&self) {
        let mut inner = self.inner.lock();
        inner.is_closed = true;
        for (slot, partition) in std::mem::take(&mut inner.partitions) {
            partition.remove_interest(&self.interest, slot);
        }
    }
}

/// Closes a session that exists for one request, also if that request is dropped while it waits.
struct CloseAtEnd(Arc<SessionShell>);

impl Drop for CloseAtEnd {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// All fetch sessions of a broker.
#[derive(Debug)]
pub struct FetchSessions {
    cache: Mutex<SessionCache<Arc<SessionShell>>>,
}

impl FetchSessions {
    /// `max.incremental.fetch.session.cache.slots`.
    pub fn new(slots: usize) -> Self {
        Self { cache: Mutex::new(SessionCache::new(slots)) }
    }

    /// Sessions, their partitions, and how many lost their place so far.
    pub fn counts(&self) -> (usize, usize, u64) {
        let cache = self.cache.lock();
        (cache.len(), cache.partition_count(), cache.evictions())
    }

    /// Answers a request, after as long a wait as it allows when there is nothing to tell.
    pub async fn fetch(&self, manager: &ReplicaManager, mut request: FetchRequest) -> FetchAnswer {
        let now_ms = manager.shared().grant.clock().monotonic_ms();
        match request.session_epoch {
            FINAL_EPOCH => {
                self.end(&request);
                self.fetch_once(manager, &mut request).await
            }
            INITIAL_EPOCH => {
                self.end(&request);
                let Some(id) = self.unused_id() else { return self.fetch_once(manager, &mut request).await };
                match self.create(now_ms, id, &mut request) {
                    Ok(shell) => self.end_if_failing(&request, run(manager, &request, &shell, true).await),
                    Err(once) => FetchAnswer { session_id: 0, ..run(manager, &request, &once.0, true).await },
                }
            }
            _ => match self.resume(now_ms, &mut request) {
                // A follower sends ahead: its next request of this session may be on the way already. Its session stays, for
                // the next partition.
                Ok(shell) if request.replica.is_none() && shell.inner.lock().session.is_empty() => {
                    self.end(&request);
                    self.fetch_once(manager, &mut request).await
                }
                Ok(shell) => self.end_if_failing(&request, run(manager, &request, &shell, false).await),
                Err(error) => FetchAnswer { error, session_id: 0, partitions: Vec::new(), is_early: false },
            },
        }
    }

    async fn fetch_once(&self, manager: &ReplicaManager, request: &mut FetchRequest) -> FetchAnswer {
        if request.replica.is_none() && request.partitions.is_empty() {
            // Nothing can arrive. A consumer that closes its session sends this, and waits for the answer.
            request.wait_ms_max = 0;
        }
        let shell = SessionShell::new(0, request);
        shell.update(request);
        let guard = CloseAtEnd(shell);
        run(manager, request, &guard.0, true).await
    }

    /// Every answer repeats all errors, however short its request is. So a consumer with very many loses its session.
    fn end_if_failing(&self, request: &FetchRequest, answer: FetchAnswer) -> FetchAnswer {
        let failed = answer.partitions.iter().filter(|(_, result)| result.error != ErrorCode::None);
        if request.replica.is_some() || failed.count() <= FAILING_PARTITIONS_MAX {
            return answer;
        }
        let ended = self.cache.lock().remove(answer.session_id);
        if let Some(shell) = ended {
            shell.close();
        }
        FetchAnswer { session_id: 0, ..answer }
    }

    /// Ends the session that a request names, if it is the client's own.
    fn end(&self, request: &FetchRequest) {
        let mut cache = self.cache.lock();
        let is_own = cache.get(request.session_id).is_some_and(|shell| shell.owner == request.owner);
        let ended = if is_own { cache.remove(request.session_id) } else { None };
        drop(cache);
        if let Some(shell) = ended {
            shell.close();
        }
    }

    fn unused_id(&self) -> Option<i32> {
        (0..ID_ATTEMPTS_MAX)
            .map(|_| rand::random::<i32>() & i32::MAX)
            .find(|&id| id != 0 && self.cache.lock().get(id).is_none())
    }

    /// Moves the partitions of the request into a new session. If the cache has no room for it, it serves this one request.
    fn create(
        &self,
        now_ms: u64,
        id: i32,
        request: &mut FetchRequest,
    ) -> Result<Arc<SessionShell>, CloseAtEnd> {
        let shell = SessionShell::new(id, request);
        shell.inner.lock().is_registered = true;
        let size = shell.update(request);
        let is_follower = request.replica.is_some();
        let user = (!is_follower && !request.owner.is_anonymous()).then(|| Arc::clone(&request.owner.name));
        let mut cache = self.cache.lock();
        let unused = cache.make_room(now_ms, is_follower, user.as_deref(), size);
        let kept = cache.insert(now_ms, id, is_follower, user, size, Arc::clone(&shell));
        drop(cache);
        for ended in unused {
            ended.close();
        }
        if let Some(evicted) = kept.map_err(CloseAtEnd)? {
            evicted.close();
        }
        Ok(shell)
    }

    fn resume(&self, now_ms: u64, request: &mut FetchRequest) -> Result<Arc<SessionShell>, ErrorCode> {
        let refuse = |error: SessionError| ErrorCode::from_code(error.code());
        let shell = self.cache.lock().touch(now_ms, request.session_id).map_err(refuse)?;
        if shell.owner != request.owner {
            return Err(refuse(SessionError::NotFound));
        }
        {
            let mut inner = shell.inner.lock();
            inner.session.begin(request.session_epoch, request.uses_topic_ids).map_err(refuse)?;
            inner.generation = inner.generation.wrapping_add(1);
        }
        shell.interest.wake();
        let size = shell.update(request);
        let ended = self.cache.lock().resize(shell.id, size);
        if let Some(ended) = ended {
            ended.close();
            return Err(refuse(SessionError::NotFound));
        }
        Ok(shell)
    }
}

/// What one look at the partitions found.
struct Pass {
    found: Vec<(u32, FetchResult)>,
    bytes: usize,
    /// Something that the client has to hear at once.
    is_urgent: bool,
    /// The quota for downloads has held records back.
    is_throttled: bool,
}

async fn run(
    manager: &ReplicaManager,
    request: &FetchRequest,
    shell: &SessionShell,
    is_full: bool,
) -> FetchAnswer {
    let deadline = Instant::now() + Duration::from_millis(request.wait_ms_max);
    let mut may_wait = request.wait_ms_max > 0;
    let generation = shell.inner.lock().generation;
    let (mut wait, mut turn) = (None, None);
    loop {
        let Some(pass) = look(manager, request, shell, (is_full, generation)) else { break };
        if !may_wait || pass.is_urgent || pass.bytes >= request.bytes_min {
            return answer(shell, pass, generation);
        }
        wait = wait.or_else(|| request.reader.wait_for(shell.inner.lock().session.weight()));
        let Some(wait) = &mut wait else {
            return FetchAnswer { is_early: true, ..answer(shell, pass, generation) };
        };
        let next_look = wait.next_look(if pass.bytes > 0 { pass.found.len() } else { 0 });
        let until = if pass.is_throttled { deadline.min(Instant::now() + THROTTLED_PAUSE) } else { deadline };
        let looked_at = pass.found.len();
        if !put_back(shell, pass) {
            continue; // It was not registered until now: what came before that has to be seen.
        }
        turn.take();
        may_wait = shell.interest.woken_between(next_look, until).await || until < deadline;
        if may_wait {
            turn = wait.turn_to_look_again(looked_at, deadline).await;
        }
    }
    FetchAnswer { error: ErrorCode::None, session_id: shell.id, partitions: Vec::new(), is_early: false }
}

/// Reads what active partitions have, as far as there is room. None: a later request of the session has arrived, which
/// answers instead.
fn look(
    manager: &ReplicaManager,
    request: &FetchRequest,
    shell: &SessionShell,
    (is_full, generation): (bool, Generation),
) -> Option<Pass> {
    let mut inner = shell.inner.lock();
    if inner.generation != generation {
        return None;
    }
    let mut marked = Vec::new();
    shell.interest.take_marked(&mut marked);
    for slot in marked {
        inner.session.mark_ready(slot);
    }
    // A user can write more than a follower copies, to tens of thousands of partitions. Others must not wait for all of these.
    if request.replica.is_some() && !is_full && inner.session.active_count() > UNORDERED_PARTITIONS_MAX {
        let Inner { session, partitions, .. } = &mut *inner;
        session.take_turns(|slot, asked| match partitions.get(&slot) {
            Some(partition) => Some(partition.last_writer.get()),
            // The follower adds a partition again each time that it has waited for its disk.
            None => Some(manager.find(&asked.key.topic, asked.key.index, None).ok()?.last_writer.get()),
        });
    }
    let mut pass = Pass { found: Vec::new(), bytes: 0, is_urgent: false, is_throttled: false };
    let mut without_room = Vec::new();
    let mut files_left = request.reader.files_left();
    let (mut began, mut used_bytes, mut is_held_back) = (None, 0, false);
    for count in 1..=inner.session.active_count() {
        let Some(slot) = inner.session.take_active() else { break };
        if count % LOOKS_PER_CLOCK_READ == 0
            && began.get_or_insert_with(Instant::now).elapsed() > PASS_MAX
            && pass.bytes > 0
        {
            files_left = 0;
        }
        let is_out_of_files = files_left == 0;
        if is_out_of_files || (used_bytes >= request.bytes_max && used_bytes > 0) {
            without_room.push(slot);
            if !is_full {
                continue; // A full answer names every partition, also without records.
            }
        }
        let bytes_so_far = if is_out_of_files { usize::MAX } else { used_bytes };
        let result = look_at(manager, request, shell, &mut inner, slot, bytes_so_far);
        files_left = files_left.saturating_sub(usize::from(result.slice.is_some()));
        // No append may ever come that would mark the partition again. Only the first records of an answer may be of any size.
        let has_not_fit = result.has_records && result.slice.is_none() && bytes_so_far > 0;
        if result.is_throttled || has_not_fit {
            without_room.push(slot);
        }
        is_held_back |= has_not_fit || result.is_cut_short();
        pass.is_throttled |= result.is_throttled && request.replica.is_none();
        let said = summary(&result);
        if inner.session.has_news(slot, &said) {
            pass.bytes += said.records_bytes;
            used_bytes += room_taken(request, &inner, slot, said.records_bytes);
            pass.is_urgent |= said.error_code != 0 || said.must_tell;
            pass.found.push((slot, result));
        }
    }
    // The reader is behind, and waiting would bring no more. An answer has whole batches only, so it may never reach `bytes_min`.
    pass.is_urgent |= (files_left == 0 || is_held_back) && pass.bytes > 0;
    inner.session.put_back(&without_room);
    Some(pass)
}

/// How much of an answer's room these records take.
///
/// The first batch can exceed the request's limits. For a follower, it then takes next to no room: otherwise, other users' small batches
/// would wait for one such answer for each partition with large ones. The limit on `bytes_max` keeps the sum below what a follower accepts.
fn room_taken(request: &FetchRequest, inner: &Inner, slot: u32, records_bytes: usize) -> usize {
    if request.replica.is_none() || request.bytes_max > BATCH_BYTES_MAX / 2 {
        return records_bytes;
    }
    let of_partition =
        inner.session.slot(slot).and_then(|asked| usize::try_from(asked.request.bytes_max).ok());
    // Not 0, because the next batch would be the first one again.
    if records_bytes > of_partition.unwrap_or(0).min(request.bytes_max) { 1 } else { records_bytes }
}

fn look_at(
    manager: &ReplicaManager,
    request: &FetchRequest,
    shell: &SessionShell,
    inner: &mut Inner,
    slot: u32,
    bytes_so_far: usize,
) -> FetchResult {
    let Some(asked) = inner.session.slot(slot) else {
        return FetchResult::refused(ErrorCode::UnknownServerError);
    };
    if let Some(Err(code)) = request.permits.as_ref().map(|permits| permits.0(&asked.key.topic)) {
        return FetchResult::refused(code);
    }
    let (index, asked_request) = (asked.key.index, asked.request);
    let partition = match inner.partitions.get(&slot) {
        Some(known) if !known.is_deleted() => Arc::clone(known),
        _ => match manager.find(&asked.key.topic, index, request.replica) {
            Ok(partition) => {
                if inner.is_registered && !inner.is_closed {
                    partition.add_interest(&shell.interest, slot);
                    inner.partitions.insert(slot, Arc::clone(&partition));
                }
                partition
            }
            Err(error) => return refused_here(manager, &asked.key.topic, index, error),
        },
    };
    let room = request.bytes_max.saturating_sub(bytes_so_far);
    let preferred_read_replica = if request.replica.is_none() && request.allow_follower {
        manager.preferred_read_replica(
            &partition,
            &request.rack,
            &request.listener,
            asked_request.fetch_offset,
        )
    } else {
        BrokerId::NONE
    };
    let fetch = FetchPartition {
        offset: asked_request.fetch_offset,
        bytes_max: usize::try_from(asked_request.bytes_max).unwrap_or(0).min(room),
        current_leader_epoch: asked_request.current_leader_epoch,
        last_fetched_epoch: asked_request.last_fetched_epoch,
        log_start_offset: asked_request.log_start_offset,
        isolation: request.isolation,
        replica: request.replica,
        is_eligible: request.replica.is_some_and(|replica| manager.is_eligible(replica, partition.id())),
        allow_follower: request.allow_follower,
        preferred_read_replica,
        at_least_one_batch: bytes_so_far == 0,
    };
    let by = Requester { user: &request.owner.name, quota: request.download_quota.as_ref() };
    let result = partition.reader().fetch_for(&fetch, by);
    let is_large = result.slice.as_ref().is_some_and(|slice| slice.length > request.bytes_max);
    if is_large && request.replica.is_some() && request.rack == NO_LARGE_BATCHES {
        return FetchResult::refused(ErrorCode::MessageTooLarge);
    }
    result
}

/// The refusal of a partition that has no replica here; where others have it, with its leader (KIP-951).
fn refused_here(manager: &ReplicaManager, topic: &TopicKey, index: i32, error: ErrorCode) -> FetchResult {
    let topic_id = match topic {
        _ if error != ErrorCode::NotLeaderOrFollower => None,
        TopicKey::Id(id) => Some(Uuid::from_u128(*id)),
        TopicKey::Name(name) => manager.topic_by_name(name).map(|topic| topic.id()),
    };
    let current_leader = topic_id.map(|topic_id| manager.leader_of(PartitionId { topic_id, index }));
    FetchResult { current_leader, ..FetchResult::refused(error) }
}

fn summary(result: &FetchResult) -> PartitionAnswer {
    PartitionAnswer {
        error_code: result.error.code(),
        high_watermark: result.high_watermark,
        log_start_offset: result.log_start_offset,
        records_bytes: result.slice.as_ref().map_or(0, |slice| slice.length),
        must_tell: result.diverging.is_some() || result.preferred_read_replica.is_known(),
    }
}

/// Forgets what was read, because the request waits on; what it found is looked at again then. Says whether the fetch will
/// be woken, that is, whether it had been registered before it looked.
fn put_back(shell: &SessionShell, pass: Pass) -> bool {
    let mut inner = shell.inner.lock();
    for (slot, _) in pass.found {
        inner.session.mark_ready(slot);
    }
    std::mem::replace(&mut inner.is_registered, true)
}

fn answer(shell: &SessionShell, pass: Pass, generation: Generation) -> FetchAnswer {
    let mut inner = shell.inner.lock();
    let mut partitions = Vec::with_capacity(pass.found.len());
    let is_current = inner.generation == generation;
    for (slot, result) in pass.found {
        if !is_current {
            inner.session.mark_ready(slot);
            continue;
        }
        inner.session.told(slot, &summary(&result));
        if let Some(asked) = inner.session.slot(slot) {
            partitions.push((asked.key.clone(), result));
        }
    }
    FetchAnswer { error: ErrorCode::None, session_id: shell.id, partitions, is_early: false }
}
