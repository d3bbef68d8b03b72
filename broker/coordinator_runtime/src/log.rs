//! Shared code of all coordinators that keep their state in a partition: reads the partition when its leadership begins, builds
//! batches from records, and chooses the error for clients when a batch is refused. `term.rs` decides whether the
//! coordinator can answer.
//!
//! A new leader reads its whole log, including records above the high watermark, because those can only be lost together with
//! this leadership. It answers only when all of that is committed. Otherwise an answer, such as a committed offset or a marker,
//! could turn out to be wrong. Followers fetch from a new leader immediately, so this takes one or two fetches. If they do not,
//! the high watermark waits until the ISR shrinks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_coordinator::group::{Applied, CoordinatorRecord};
use ottla_ids::Offset;
use ottla_link::control_runtime::on_disk;
use ottla_metadata::image::LeaderEpoch;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::records::{BatchBuilder, BatchHeader, BatchOptions, Batches, Record};
use tokio::time::Instant;

use ottla_link::Clock;
use ottla_link::simulation::{Rule, is_off};
use ottla_partitions::{AckState, AppendedRecords, Partition, Waiter};

/// Pause before a load that failed is tried again. It doubles up to the greatest: what cannot be read now may never be.
const LOAD_RETRY_PAUSE: Duration = Duration::from_millis(200);
const LOAD_RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Bytes read at a time while a partition is loaded, as Kafka's `offsets.load.buffer.size`,
/// `transaction.state.log.load.buffer.size` and `share.coordinator.load.buffer.size` have it by default.
const LOAD_BYTES: usize = 5 * 1024 * 1024;

/// Bytes of the type that every key begins with.
const KEY_TYPE_BYTES: usize = 2;

/// What a record was for the machine that it was read into.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// It is part of the state now.
    State,
    /// It is of a kind that is not kept.
    Unknown,
    /// It says nothing by itself: a marker, or a record without a key.
    Nothing,
}

/// What a load found.
#[derive(Debug, Default, Clone, Copy)]
struct Loaded {
    /// Records that are part of the state.
    records: u64,
    /// Records of other kinds, which were passed over.
    unknown: u64,
    /// The offset behind the last one.
    next_offset: Offset,
}

/// A machine that a partition's records are read into.
pub trait Machine: Send + 'static {
    /// As it is called in the node's log.
    const COORDINATOR: &'static str;

    /// Takes the next record. An error says why one of a kind that is kept cannot be understood: without it the state would be
    /// an older one, and the coordinator would tell that.
    fn take(&mut self, header: &BatchHeader, record: &Record) -> Result<Found, String>;
}

/// What an applied record was. A key that is too short for a type is nobody's.
pub fn found(key: &Bytes, applied: Result<Applied, impl std::fmt::Display>) -> Result<Found, String> {
    match applied {
        Ok(Applied::Changed) => Ok(Found::State),
        Ok(Applied::Skipped) => Ok(Found::Unknown),
        Err(_) if key.len() < KEY_TYPE_BYTES => Ok(Found::Unknown),
        Err(error) => Err(error.to_string()),
    }
}

/// Reads a partition from its first record to its last, in order; blocking reads of files.
fn load(partition: &Partition, machine: &mut impl Machine) -> Result<Loaded, ErrorCode> {
    let mut loaded = Loaded::default();
    while let Some(slice) = partition.reader().read_own(loaded.next_offset, LOAD_BYTES, true)? {
        let bytes = slice.to_bytes().map_err(|error| {
            tracing::error!(topic = %partition.topic(), partition = partition.index(), %error, "cannot read the coordinator's partition");
            ErrorCode::KafkaStorageError
        })?;
        let before = loaded.next_offset;
        for batch in Batches::new(bytes) {
            let batch = batch.map_err(|_| ErrorCode::CorruptMessage)?;
            for record in batch.records().map_err(|_| ErrorCode::CorruptMessage)? {
                let record = record.map_err(|_| ErrorCode::CorruptMessage)?;
                // A batch may begin before the offset that was asked for.
                if Offset(record.offset) < loaded.next_offset {
                    continue;
                }
                let found = machine.take(&batch.header, &record).map_err(|reason| {
                    let (topic, index, offset) = (partition.topic(), partition.index(), record.offset);
                    tracing::error!(%topic, partition = index, offset, reason, "cannot decode a coordinator record");
                    ErrorCode::CorruptMessage
                })?;
                match found {
                    Found::State => loaded.records += 1,
                    Found::Unknown => loaded.unknown += 1,
                    Found::Nothing => {}
                }
            }
            loaded.next_offset = loaded.next_offset.max(Offset(batch.header.next_offset()));
        }
        if loaded.next_offset == before {
            return Err(ErrorCode::CorruptMessage);
        }
    }
    Ok(loaded)
}

/// Loads a state machine with everything in its partition, when it could be read and is committed. This blocks, so it does not run
/// on the runtime's threads, and it holds no lock, so other clients immediately learn that the coordinator is loading. `None`: this
/// broker no longer leads.
pub async fn load_machine<M: Machine>(
    partition: &Arc<Partition>,
    leader_epoch: LeaderEpoch,
    empty: impl Fn() -> M,
    is_resigned: impl Fn() -> bool,
) -> Option<M> {
    let started = Instant::now();
    let _loading = partition.shared().loads.begin(partition.id());
    let (coordinator, index) = (M::COORDINATOR, partition.index());
    let mut pause = LOAD_RETRY_PAUSE;
    while !is_resigned() {
        let (mut machine, read) = (empty(), Arc::clone(partition));
        let read = move || load(&read, &mut machine).map(|loaded| (machine, loaded));
        match on_disk(read).await {
            Ok(Ok((machine, loaded))) => {
                let Loaded { records, unknown, next_offset } = loaded;
                let read = started.elapsed();
                let is_committed = committed_to(partition, leader_epoch, next_offset, is_resigned).await;
                let elapsed = started.elapsed();
                tracing::debug!(
                    coordinator,
                    partition = index,
                    leader_epoch = leader_epoch.0,
                    records,
                    unknown,
                    ?read,
                    ?elapsed,
                    is_committed,
                    "coordinator loaded"
                );
                if is_committed {
                    partition.shared().load_report.add(records);
                }
                return is_committed.then_some(machine);
            }
            Ok(Err(error)) => {
                tracing::warn!(coordinator, partition = index, %error, "cannot load the coordinator yet; trying again");
            }
            Err(error) => {
                tracing::error!(coordinator, partition = index, %error, "loading the coordinator failed; trying again");
            }
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LOAD_RETRY_PAUSE_MAX);
    }
    None
}

/// Waits until all that was loaded is committed; false: the leadership is over. What lies beyond the high watermark may be
/// lost if this leadership ends soon: an answer, or a marker, on the strength of it would be of a decision that nobody has
/// made. What every member of the ISR has is committed, also where the ISR is too small for another record.
async fn committed_to(
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    next_offset: Offset,
    is_resigned: impl Fn() -> bool,
) -> bool {
    let last_offset = next_offset - 1;
    let loaded = AppendedRecords {
        base_offset: last_offset,
        last_offset,
        log_append_time_ms: -1,
        log_start_offset: Offset::ZERO,
        leader_epoch,
        written_bytes: 0,
        work_bytes: 0,
        is_flush_due: false,
        is_committed: false,
    };
    while !is_resigned() {
        let waiter = Waiter::new(1);
        match partition.as_leader().await_ack(&loaded, &waiter) {
            AckState::Done | AckState::Failed(ErrorCode::NotEnoughReplicasAfterAppend) => return true,
            AckState::Pending if is_off(Rule::CommitAfterLoad) => return true,
            AckState::Pending => waiter.wait().await,
            AckState::Failed(_) => tokio::time::sleep(LOAD_RETRY_PAUSE).await,
        }
    }
    false
}

/// Where an append of a leadership stands. A lease that is long over does not end that: as long as nobody else leads, what
/// is in the log may be committed yet, and a machine that did not count it would not be what the log says.
pub fn fate(partition: &Partition, appended: &AppendedRecords) -> AckState {
    let standing = partition.as_leader().ack_result(appended);
    if standing != AckState::Failed(ErrorCode::NotLeaderOrFollower) {
        return standing;
    }
    let view = partition.view();
    let leads = view.is_leader && view.leader_epoch == appended.leader_epoch;
    if leads { AckState::Pending } else { standing }
}

/// One batch of a coordinator's records; of a producer's transaction, where one (id and epoch) is named.
pub fn encode(records: &[CoordinatorRecord], transaction: Option<(i64, i16)>) -> Result<Bytes, ErrorCode> {
    let mut options = BatchOptions::default();
    if let Some((producer_id, producer_epoch)) = transaction {
        options.producer_id = producer_id;
        options.producer_epoch = producer_epoch;
        options.transactional = true;
    }
    let mut builder = BatchBuilder::new(options);
    let now_ms = Clock::wall_ms();
    for record in records {
        builder
            .add(now_ms, Some(&record.key), record.value.as_deref(), &[])
            .map_err(|_| ErrorCode::RecordListTooLarge)?;
    }
    builder.finish().map_err(|_| ErrorCode::RecordListTooLarge)
}

/// The error that a coordinator's client gets after a failed append.
pub fn append_refusal(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidFetchSize => {
            ErrorCode::UnknownServerError
        }
        other => other,
    }
}

/// What a client is told that asks for the lists of all coordinators of a broker: there is no single one that it could look
/// for. It comes again.
pub fn of_many(error: ErrorCode) -> ErrorCode {
    if error == ErrorCode::NotCoordinator { ErrorCode::CoordinatorNotAvailable } else { error }
}

/// Waits for a commit; for ever where there is none to wait for.
pub async fn wait_for(waiter: Option<Arc<Waiter>>) {
    match waiter {
        Some(waiter) => waiter.wait().await,
        None => std::future::pending().await,
    }
}
