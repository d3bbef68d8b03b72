//! The state machine of one partition of `__share_group_state` (KIP-932). It stores the progress of share groups for the brokers
//! that lead the partitions.
//!
//! | step | what the caller does |
//! |---|---|
//! | load | reads the whole log into [`ShareStates::apply`] |
//! | request | calls [`ShareStates::decide`], appends the record, `apply`s it, and answers when the record is committed |
//! | query | calls [`ShareStates::summary`] |
//! | from time to time | calls [`ShareStates::maintain`] for records that make old ones unnecessary, and [`ShareStates::redundant_before`] |
//!
//! A request is decided and applied under one lock, as soon as its record is in the log. The record can only be lost if this
//! broker also loses the leadership. The log contains a snapshot of each share-partition and the updates since then. A new
//! snapshot follows after `share.coordinator.snapshot.update.records.per.snapshot` updates. The topic is not compacted:
//! everything before the oldest snapshot in use is deleted.

mod batches;
mod records;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use uuid::Uuid;

pub use batches::{StateBatch, merge};

use crate::{Applied, CoordinatorRecord, RecordError};
use records::Record;

/// Share-partitions of one partition of the topic. One more is refused with POLICY_VIOLATION.
pub const SHARE_PARTITIONS_MAX: usize = 1_000_000;
/// Batches of states of one share-partition. A write with more is refused with INVALID_REQUEST: a partition's leader has
/// no more than it may have locks.
pub const STATE_BATCHES_MAX: usize = 100_000;
/// Batches that a state can grow to. Its snapshot must fit into a record batch of 1 MiB, or the log could never be shortened.
const SNAPSHOT_BATCHES_MAX: usize = 50_000;
/// [`ShareStates::maintain`] stops at so many bytes of records.
const UPKEEP_BYTES_MAX: usize = 8 << 20;
/// No start offset is known yet: the leader of the partition finds it by `share.auto.offset.reset`.
pub const NO_START_OFFSET: i64 = -1;
/// In [`Command::Initialize`]: a new share-partition begins at the first record. If the log begins later, the leader starts there.
pub const FIRST_RECORD: i64 = -2;
/// An epoch that is not given.
const NO_EPOCH: i32 = -1;
/// A state without its batches and the group's id.
const STATE_BYTES: usize = 512;

/// A state can have so many batches even if no memory is left. That is enough for members that process their records in order. They
/// count from the start, or many states could grow beyond the limit.
const BATCHES_ALWAYS: usize = 16;

/// A share-partition: a partition as one share group has it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareKey {
    /// The group.
    pub group_id: Text,
    /// The topic.
    pub topic_id: Uuid,
    /// The partition.
    pub partition: i32,
}

impl ShareKey {
    /// What decides which partition of the topic holds it: `group:topicId:partition`, the id as Kafka prints it.
    pub fn coordinator_key(&self) -> String {
        format!("{}:{}:{}", self.group_id, printed(self.topic_id), self.partition)
    }

    /// The key of such a text. Groups may have colons in their names.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.rsplitn(3, ':');
        let partition = parts.next()?.parse().ok()?;
        let topic_id = parsed(parts.next()?)?;
        let group_id = parts.next().filter(|group| !group.is_empty())?;
        Some(Self { group_id: Text::from(group_id), topic_id, partition })
    }
}

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// An id as Kafka prints it: URL-safe Base64 without padding.
fn printed(id: Uuid) -> String {
    let (mut text, mut bits, mut held) = (String::with_capacity(22), 0_u32, 0_u32);
    for byte in id.as_bytes() {
        bits = (bits << 8) | u32::from(*byte);
        held += 8;
        while held >= 6 {
            held -= 6;
            text.push(char::from(ALPHABET[(bits >> held & 63) as usize]));
        }
    }
    text.push(char::from(ALPHABET[(bits << (6 - held) & 63) as usize]));
    text
}

fn parsed(text: &str) -> Option<Uuid> {
    if text.len() != 22 {
        return None;
    }
    let mut id = 0_u128;
    for (index, letter) in text.bytes().enumerate() {
        let value = ALPHABET.iter().position(|known| *known == letter)? as u128;
        // The last letter has two bits of the id.
        id = if index < 21 { id << 6 | value } else { id << 2 | value >> 4 };
    }
    Some(Uuid::from_u128(id))
}

/// What a share-partition is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareState {
    /// Grows with each snapshot.
    pub snapshot_epoch: i32,
    /// Grows with each initialisation: an older one's writes are refused.
    pub state_epoch: i32,
    /// Of the leader of the partition: an older one's writes are refused.
    pub leader_epoch: i32,
    /// The first offset that is not final; [`NO_START_OFFSET`]: not known yet.
    pub start_offset: i64,
    /// How many offsets behind it are final; -1: not known.
    pub delivery_complete_count: i32,
    /// What became of offsets from there on.
    pub batches: Vec<StateBatch>,
    /// When the snapshot was made, milliseconds since the Unix epoch.
    pub created_ms: i64,
    /// When it was last written.
    pub written_ms: i64,
    /// Updates since the snapshot.
    updates: usize,
    /// Offset of the snapshot in the log.
    snapshot_offset: i64,
}

/// What the machine goes by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareStateConfig {
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    pub updates_per_snapshot: usize,
    /// `share.coordinator.cold.partition.snapshot.interval.ms`: what was not written for so long gets a new snapshot, so
    /// that the log's head can go.
    pub cold_interval_ms: i64,
}

impl Default for ShareStateConfig {
    fn default() -> Self {
        Self { updates_per_snapshot: 500, cold_interval_ms: 300_000 }
    }
}

/// What is asked of a share-partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// A group has it from now on.
    Initialize {
        /// Not older than the one known.
        state_epoch: i32,
        /// An offset replaces whatever is known: an administrator sets it. [`NO_START_OFFSET`] and [`FIRST_RECORD`] only begin what is not
        /// there yet: a group that waits for long asks again, and members may read the partition when that arrives.
        start_offset: i64,
    },
    /// A leader takes it over.
    Read {
        /// The leader's; -1: none.
        leader_epoch: i32,
    },
    /// A leader tells what became of offsets.
    Write {
        /// As it was read; -1: whichever.
        state_epoch: i32,
        /// The leader's; -1: none.
        leader_epoch: i32,
        /// -1: as it was.
        start_offset: i64,
        /// -1: not known.
        delivery_complete_count: i32,
        /// Changes.
        batches: Vec<StateBatch>,
    },
    /// No group has it any more.
    Delete,
}

/// What a leader is told.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReadState {
    /// See [`ShareState`].
    pub state_epoch: i32,
    /// See [`ShareState`].
    pub leader_epoch: i32,
    /// See [`ShareState`].
    pub start_offset: i64,
    /// See [`ShareState`].
    pub delivery_complete_count: i32,
    /// See [`ShareState`].
    pub batches: Vec<StateBatch>,
}

/// Why not.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// The code on the wire.
    pub error: ErrorCode,
    /// For people.
    pub message: &'static str,
}

fn refuse<T>(error: ErrorCode, message: &'static str) -> Result<T, Refusal> {
    Err(Refusal { error, message })
}

/// What follows from a command: what to append, and the answer that is true once that is committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// None: nothing changes.
    pub record: Option<CoordinatorRecord>,
    /// Of a read.
    pub read: Option<ReadState>,
}

/// See the module.
#[derive(Debug, Default)]
pub struct ShareStates {
    config: ShareStateConfig,
    /// Estimated memory for the states of each group that has any.
    group_bytes: BTreeMap<Text, usize>,
    /// Bytes that new states may need. None: no limit.
    bytes_left: Option<usize>,
    states: BTreeMap<ShareKey, ShareState>,
    /// Offsets of the snapshots in use.
    snapshots: BTreeSet<(i64, ShareKey)>,
}

impl ShareStates {
    /// An empty one.
    pub fn new(config: ShareStateConfig) -> Self {
        Self { config, ..Self::default() }
    }

    /// A share-partition.
    pub fn get(&self, key: &ShareKey) -> Option<&ShareState> {
        self.states.get(key)
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.states.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    /// Decides; `is_partition`: there is such a partition. `now_ms`: milliseconds since the Unix epoch.
    pub fn decide(
        &self,
        now_ms: i64,
        key: &ShareKey,
        is_partition: bool,
        command: &Command,
    ) -> Result<Decision, Refusal> {
        if key.group_id.is_empty() {
            return refuse(ErrorCode::InvalidRequest, "The group id is empty.");
        }
        if key.topic_id.is_nil() {
            return refuse(ErrorCode::InvalidRequest, "The topic id is missing.");
        }
        if key.partition < 0 {
            return refuse(ErrorCode::InvalidRequest, "The partition is negative.");
        }
        let known = self.states.get(key);
        if *command == Command::Delete {
            let record = known.map(|_| encoded(records::tombstone(key))).transpose()?;
            return Ok(Decision { record, read: None });
        }
        if let (Some(known), Command::Read { leader_epoch } | Command::Write { leader_epoch, .. }) =
            (known, command)
            && *leader_epoch != NO_EPOCH
            && *leader_epoch < known.leader_epoch
        {
            return refuse(ErrorCode::FencedLeaderEpoch, "Another broker now leads the partition.");
        }
        if let (Some(_), Command::Initialize { start_offset: ..0, .. }) = (known, command) {
            return Ok(Decision { record: None, read: None });
        }
        if let (Some(known), Command::Write { state_epoch, .. } | Command::Initialize { state_epoch, .. }) =
            (known, command)
            && *state_epoch != NO_EPOCH
            && *state_epoch < known.state_epoch
        {
            return refuse(ErrorCode::FencedStateEpoch, "The share partition was initialised again.");
        }
        if !is_partition {
            return refuse(ErrorCode::UnknownTopicOrPartition, "The partition does not exist.");
        }
        match (command, known) {
            (Command::Initialize { state_epoch, start_offset }, known) => {
                self.initialize(now_ms, key, known, (*state_epoch, *start_offset))
            }
            (Command::Read { .. }, None) => refuse(
                ErrorCode::InvalidRequest,
                "A share partition must be initialised before it can be read.",
            ),
            (Command::Write { .. }, None) => refuse(
                ErrorCode::InvalidRequest,
                "A share partition must be initialised before it can be written.",
            ),
            (Command::Read { leader_epoch }, Some(known)) => self.read(now_ms, key, known, *leader_epoch),
            (Command::Write { .. }, Some(known)) => self.write(now_ms, key, known, command),
            (Command::Delete, _) => Ok(Decision { record: None, read: None }),
        }
    }

    fn initialize(
        &self,
        now_ms: i64,
        key: &ShareKey,
        known: Option<&ShareState>,
        (state_epoch, start_offset): (i32, i64),
    ) -> Result<Decision, Refusal> {
        if known.is_none() && self.states.len() >= SHARE_PARTITIONS_MAX {
            return refuse(ErrorCode::PolicyViolation, "There are too many share partitions.");
        }
        if known.is_none() && self.bytes_left.is_some_and(|left| memory_bytes(key, 0) > left) {
            return refuse(ErrorCode::PolicyViolation, "There is no memory left for share partitions.");
        }
        let start_offset = if start_offset == FIRST_RECORD { 0 } else { start_offset.max(NO_START_OFFSET) };
        let state = ShareState {
            snapshot_epoch: known.map_or(0, |known| known.snapshot_epoch.saturating_add(1)),
            state_epoch: if state_epoch == NO_EPOCH {
                known.map_or(0, |known| known.state_epoch)
            } else {
                state_epoch
            },
            leader_epoch: 0,
            start_offset,
            delivery_complete_count: if start_offset < 0 { -1 } else { 0 },
            batches: Vec::new(),
            created_ms: now_ms,
            written_ms: now_ms,
            updates: 0,
            snapshot_offset: 0,
        };
        Ok(Decision { record: Some(encoded(records::snapshot(key, &state))?), read: None })
    }

    fn read(
        &self,
        now_ms: i64,
        key: &ShareKey,
        known: &ShareState,
        leader_epoch: i32,
    ) -> Result<Decision, Refusal> {
        let read = ReadState {
            state_epoch: known.state_epoch,
            leader_epoch: known.leader_epoch.max(leader_epoch),
            start_offset: known.start_offset,
            delivery_complete_count: known.delivery_complete_count,
            batches: known.batches.clone(),
        };
        // From now on an older leader's writes are refused, also after a change of this coordinator.
        let record = (leader_epoch > known.leader_epoch).then(|| {
            let takes_over = Command::Write {
                state_epoch: known.state_epoch,
                leader_epoch,
                start_offset: known.start_offset,
                delivery_complete_count: known.delivery_complete_count,
                batches: Vec::new(),
            };
            self.written(now_ms, key, known, &takes_over)
        });
        Ok(Decision { record: record.transpose()?, read: Some(read) })
    }

    fn write(
        &self,
        now_ms: i64,
        key: &ShareKey,
        known: &ShareState,
        command: &Command,
    ) -> Result<Decision, Refusal> {
        let Command::Write { batches, start_offset, .. } = command else {
            return Ok(Decision { record: None, read: None });
        };
        if batches.len() > STATE_BATCHES_MAX || known.batches.len() > STATE_BATCHES_MAX {
            return refuse(ErrorCode::InvalidRequest, "There are too many state batches.");
        }
        if batches.iter().any(|batch| !batch.is_valid()) {
            return refuse(ErrorCode::InvalidRequest, "A state batch is not valid.");
        }
        // A batch can cut another one in two.
        let room = self.bytes_left.map_or(usize::MAX, |left| left / std::mem::size_of::<StateBatch>());
        let room = room.min(SNAPSHOT_BATCHES_MAX.saturating_sub(known.batches.len()));
        if 2 * batches.len() > room {
            let start = if *start_offset < 0 { known.start_offset } else { *start_offset };
            if merge(&known.batches, batches, start).len() > BATCHES_ALWAYS.max(known.batches.len() + room) {
                return refuse(
                    ErrorCode::CoordinatorNotAvailable,
                    "There is no memory left for state batches.",
                );
            }
        }
        Ok(Decision { record: Some(self.written(now_ms, key, known, command)?), read: None })
    }

    /// An update or, when there were enough of them, a snapshot.
    fn written(
        &self,
        now_ms: i64,
        key: &ShareKey,
        known: &ShareState,
        command: &Command,
    ) -> Result<CoordinatorRecord, Refusal> {
        let Command::Write { state_epoch, leader_epoch, start_offset, delivery_complete_count, batches } =
            command
        else {
            return refuse(ErrorCode::UnknownServerError, "The request does not write any state.");
        };
        let next = |given: i32, known: i32| if given == NO_EPOCH { known } else { given };
        let start = if *start_offset < 0 { known.start_offset } else { *start_offset };
        let mut state = ShareState {
            snapshot_epoch: known.snapshot_epoch,
            state_epoch: next(*state_epoch, known.state_epoch),
            leader_epoch: next(*leader_epoch, known.leader_epoch),
            start_offset: start,
            delivery_complete_count: *delivery_complete_count,
            batches: Vec::new(),
            created_ms: known.created_ms,
            written_ms: now_ms,
            updates: 0,
            snapshot_offset: 0,
        };
        // An update does not tell the state epoch.
        if known.updates >= self.config.updates_per_snapshot || state.state_epoch != known.state_epoch {
            state.snapshot_epoch = known.snapshot_epoch.saturating_add(1);
            state.created_ms = now_ms;
            state.batches = merge(&known.batches, batches, start);
            return encoded(records::snapshot(key, &state));
        }
        state.batches = merge(&[], batches, start);
        encoded(records::update(key, &state))
    }

    /// Each group, with the estimated memory for its states.
    pub fn weigh_all(&self) -> Vec<(Text, usize)> {
        self.group_bytes.iter().map(|(group_id, bytes)| (group_id.clone(), *bytes)).collect()
    }

    /// The same for the group that a record with this key is about.
    pub fn weigh(&self, key: &Bytes) -> Option<(Text, usize)> {
        let (Record::Snapshot(key, _) | Record::Update(key, _)) = records::decode(key, None).ok()? else {
            return None;
        };
        let (group_id, bytes) = self.group_bytes.get_key_value(&key.group_id).unwrap_or((&key.group_id, &0));
        Some((group_id.clone(), *bytes))
    }

    /// How many bytes new states may need beside what [`Self::weigh_all`] says. One that would need more is refused with
    /// POLICY_VIOLATION, and a write that adds too many batches with COORDINATOR_NOT_AVAILABLE.
    pub fn set_bytes_left(&mut self, bytes: usize) {
        self.bytes_left = Some(bytes);
    }

    fn bytes_of(&self, key: &ShareKey) -> usize {
        self.states.get(key).map_or(0, |state| memory_bytes(key, state.batches.len()))
    }

    /// The settings.
    pub fn config(&self) -> ShareStateConfig {
        self.config
    }

    /// What is known of a share-partition; one that nobody has initialised has no start offset.
    pub fn summary(&self, key: &ShareKey) -> ReadState {
        match self.states.get(key) {
            Some(known) => ReadState {
                state_epoch: known.state_epoch,
                leader_epoch: known.leader_epoch,
                start_offset: known.start_offset,
                delivery_complete_count: known.delivery_complete_count,
                batches: Vec::new(),
            },
            None => ReadState {
                start_offset: NO_START_OFFSET,
                delivery_complete_count: -1,
                ..ReadState::default()
            },
        }
    }

    /// A record of the log; the only mutator.
    pub fn apply(&mut self, offset: i64, key: &Bytes, value: Option<&Bytes>) -> Result<Applied, RecordError> {
        let record = records::decode(key, value)?;
        let (Record::Snapshot(key, _) | Record::Update(key, _)) = &record else {
            return Ok(Applied::Skipped);
        };
        let key = key.clone();
        let before = self.bytes_of(&key);
        let applied = self.apply_record(offset, record);
        let after = self.bytes_of(&key);
        let bytes = self.group_bytes.entry(key.group_id.clone()).or_default();
        *bytes = *bytes + after - before;
        if *bytes == 0 {
            self.group_bytes.remove(&key.group_id);
        }
        self.check(&key);
        Ok(applied)
    }

    /// Asserts what must hold for a share-partition that a record has touched.
    fn check(&self, key: &ShareKey) {
        if !crate::CHECKS {
            return;
        }
        assert_eq!(self.snapshots.len(), self.states.len(), "each state has one snapshot in use");
        assert_eq!(self.group_bytes.is_empty(), self.states.is_empty(), "memory is counted for states only");
        let Some(state) = self.states.get(key) else { return };
        assert!(
            self.snapshots.contains(&(state.snapshot_offset, key.clone())),
            "the log would delete the snapshot of {key:?}"
        );
        assert!(self.group_bytes.get(&key.group_id).is_some_and(|bytes| *bytes >= self.bytes_of(key)));
        // A snapshot is taken as it is, and another implementation may have written it.
        if state.updates > 0 {
            assert!(
                state
                    .batches
                    .iter()
                    .all(|batch| batch.is_valid() && batch.first_offset >= state.start_offset)
            );
            assert!(
                state.batches.is_sorted_by(|one, next| one.last_offset < next.first_offset),
                "batches of {key:?} overlap"
            );
        }
    }

    fn apply_record(&mut self, offset: i64, record: Record) -> Applied {
        match record {
            Record::Other => return Applied::Skipped,
            Record::Snapshot(key, Some(mut state)) => {
                state.snapshot_offset = offset;
                if let Some(former) = self.states.insert(key.clone(), state) {
                    self.snapshots.remove(&(former.snapshot_offset, key.clone()));
                }
                self.snapshots.insert((offset, key));
            }
            Record::Snapshot(key, None) => {
                if let Some(former) = self.states.remove(&key) {
                    self.snapshots.remove(&(former.snapshot_offset, key));
                }
            }
            Record::Update(key, Some(update)) => {
                // Without its snapshot it is of something that was deleted.
                let Some(known) = self.states.get_mut(&key) else { return Applied::Skipped };
                if update.start_offset >= 0 {
                    known.start_offset = update.start_offset;
                }
                if update.leader_epoch != NO_EPOCH {
                    known.leader_epoch = update.leader_epoch;
                }
                known.delivery_complete_count = update.delivery_complete_count;
                known.batches = merge(&known.batches, &update.batches, known.start_offset);
                known.written_ms = known.written_ms.max(update.written_ms);
                known.updates += 1;
            }
            Record::Update(_, None) => {}
        }
        Applied::Changed
    }

    /// Nothing before this offset of the log is of use; `end`: where the log ends.
    pub fn redundant_before(&self, end: i64) -> i64 {
        self.snapshots.first().map_or(end, |(offset, _)| *offset)
    }

    /// Records to append now and then, at most so many: tombstones of share-partitions that are gone with their topics, and
    /// new snapshots of those that hold up the log's head.
    pub fn maintain(
        &self,
        now_ms: i64,
        at_most: usize,
        is_partition: impl Fn(&ShareKey) -> bool,
    ) -> Vec<CoordinatorRecord> {
        let gone = self.states.keys().filter(|key| !is_partition(key)).map(records::tombstone);
        let is_cold = |key: &ShareKey, state: &ShareState| {
            let age_ms = now_ms.saturating_sub(state.created_ms);
            age_ms >= self.config.cold_interval_ms && is_partition(key)
        };
        let cold = self.snapshots.iter().filter_map(|(_, key)| {
            let state = self.states.get(key).filter(|state| is_cold(key, state))?;
            let fresh = ShareState {
                snapshot_epoch: state.snapshot_epoch.saturating_add(1),
                created_ms: now_ms,
                ..state.clone()
            };
            Some(records::snapshot(key, &fresh))
        });
        // Of one that was not encodable nothing would be in the log.
        let records = gone.chain(cold).filter_map(Result::ok).take(at_most);
        let mut bytes = 0;
        let fits = |record: &CoordinatorRecord| {
            let before = bytes;
            bytes += record.bytes();
            before < UPKEEP_BYTES_MAX
        };
        records.take_while(fits).collect()
    }
}

/// Estimated memory for a state with so many batches: its places in two maps, and its key.
fn memory_bytes(key: &ShareKey, batches: usize) -> usize {
    STATE_BYTES + 2 * key.group_id.len() + batches.max(BATCHES_ALWAYS) * std::mem::size_of::<StateBatch>()
}

fn encoded(
    record: Result<CoordinatorRecord, ottla_wire::encode::EncodeError>,
) -> Result<CoordinatorRecord, Refusal> {
    record.or(Err(Refusal {
        error: ErrorCode::InvalidRequest,
        message: "The state is too large for a record.",
    }))
}
