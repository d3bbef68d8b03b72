//! Keeps the notes in the store up to date, from which another cluster can take this one's place. A note is written only if it has
//! changed, so an idle cluster sends next to no requests.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_ids::{LeaderEpoch, Offset};
use ottla_link::log_limit::LogLimit;
use ottla_log::Log;
use ottla_metadata::internal_topics::{CONSUMER_OFFSETS, SCHEMAS};
use ottla_proto::tier::{ReplicaNote, ReplicaNotes, SchemaRecord, SchemaRecords};
use ottla_replica::PartitionMachine;
use ottla_tier::History;
use ottla_tier::exchange::Message;
use ottla_tier::note_parts::{PART_BYTES, Parts, split};
use ottla_tier_store::{Note, NoteWriter, StoreError, TierStore};
use ottla_wire::records::Batches;

use super::replica::ReplicaTier;
use super::{DEFAULT_INTERVAL, is_first_broker, on_disk, rounds, upload_interval};
use crate::manager::ReplicaManager;
use crate::partition::Partition;
use crate::shared::PartitionId;

/// Metadata and schemas change rarely, and a recovery needs them to read the records. So they do not wait for a whole interval.
const METADATA_INTERVAL: Duration = Duration::from_secs(60);
/// A note that has not changed is written again after this time, in case a late request of an earlier leader has replaced it.
const REWRITE_INTERVAL: Duration = Duration::from_secs(86_400);
/// Bytes of `_schemas` that are read at once, and that one batch can have after decompression.
const SCHEMA_READ_BYTES: usize = 1 << 20;
const SCHEMA_BATCH_BYTES_MAX: u64 = 32 << 20;

/// The committed offsets in a partition of `__consumer_offsets`, as parts of a `GroupOffsets`. `None`: this broker does not serve it now.
pub type ReadOffsets = Arc<dyn Fn(i32) -> Option<Parts> + Send + Sync>;

/// What this broker has written of a note.
struct Written {
    writer: NoteWriter,
    since: Instant,
    compared_at: Option<Instant>,
}

impl Written {
    fn start_over(&mut self) {
        self.writer.start_over();
        (self.since, self.compared_at) = (Instant::now(), None);
    }
}

pub(super) async fn run(manager: &Arc<ReplicaManager>, store: &TierStore, offsets: &ReadOffsets) {
    let (mut rounds, mut written) = (rounds(manager), HashMap::<Note, Written>::new());
    let (mut leaders, mut leaders_at) = (None, Instant::now());
    loop {
        rounds.tick().await;
        let (own, interval) = (own_notes(manager), interval(manager));
        // An old note would let a recovery mix the records of before and after an unclean election (T14).
        if interval > METADATA_INTERVAL && leaders_at.elapsed() >= METADATA_INTERVAL {
            let asked = Arc::clone(manager);
            let now = on_disk(move || digest_of_leaders(&replica_notes(&asked))).await;
            if std::mem::replace(&mut leaders, now) != now {
                let replicas = Note::Replicas(manager.shared().options.broker_id.0);
                written.entry(replicas).and_modify(Written::start_over);
            }
            leaders_at = Instant::now();
        }
        // Another broker may write it now.
        written.retain(|note, _| own.contains(note));
        for note in own {
            let pause = if matches!(note, Note::Catalog | Note::Schemas) {
                interval.min(METADATA_INTERVAL)
            } else {
                interval
            };
            let now = Instant::now();
            let new = || Written { writer: NoteWriter::new(note), since: now, compared_at: None };
            let last = written.entry(note).or_insert_with(new);
            if last.since.elapsed() >= REWRITE_INTERVAL {
                last.start_over();
            }
            if last.compared_at.is_some_and(|at| at.elapsed() < pause) {
                continue;
            }
            let (asked, offsets) = (Arc::clone(manager), Arc::clone(offsets));
            let Some(parts) = on_disk(move || content(&asked, &offsets, note)).await.flatten() else {
                continue;
            };
            match last.writer.write(store, parts).await {
                // The store logs these. The next round tries again.
                Err(StoreError::Store(_) | StoreError::NotOwner(_)) => break,
                Err(error) => {
                    static FAILED: LogLimit = LogLimit::of_troubles();
                    if let Some(left_out) = FAILED.line(&note) {
                        tracing::error!(%note, %error, left_out, "cannot write a note to tiered storage; a recovery would use an old one");
                    }
                }
                Ok(false) => continue,
                Ok(true) => {}
            }
            last.compared_at = Some(now);
        }
    }
}

/// The notes that this broker is responsible for.
fn own_notes(manager: &ReplicaManager) -> Vec<Note> {
    if !manager.shared().grant.now().has_lease() {
        return Vec::new();
    }
    let led = |topic| {
        let replicas = manager
            .topic_by_name(topic)
            .into_iter()
            .flat_map(|topic| topic.partitions.values().cloned().collect::<Vec<_>>());
        replicas.filter(|replica| replica.is_leader()).map(|replica| replica.index())
    };
    let mut notes = Vec::from_iter(is_first_broker(manager).then_some(Note::Catalog));
    notes.extend(led(SCHEMAS).filter(|index| *index == 0).map(|_| Note::Schemas));
    notes.push(Note::Replicas(manager.shared().options.broker_id.0));
    notes.extend(led(CONSUMER_OFFSETS).map(Note::Groups));
    notes
}

/// The shortest upload interval of the cluster: groups can read any topic.
fn interval(manager: &ReplicaManager) -> Duration {
    let image = manager.image();
    // No topic has the empty name, so that one gets the broker's default.
    let names = ottla_metadata::tier::tiered_topics(&image).map(|(topic, _)| &*topic.name).chain([""]);
    names.filter_map(|name| upload_interval(manager, &image, name)).fold(DEFAULT_INTERVAL, Duration::min)
}

/// `None`: it is not known at the moment.
fn content(manager: &ReplicaManager, offsets: &ReadOffsets, note: Note) -> Option<Parts> {
    match note {
        Note::Catalog => {
            let own = manager.shared().options.broker_id;
            Some(split(
                &ottla_metadata::tier::catalog(&manager.image(), &manager.properties, own.0),
                PART_BYTES,
            ))
        }
        Note::Schemas => schemas(manager.by_name(SCHEMAS, 0)?, PART_BYTES),
        Note::Replicas(_) => Some(split(&replica_notes(manager), PART_BYTES)),
        Note::Groups(partition) => offsets(partition),
    }
}

/// Followers are noted too. So when leadership moves, some broker's note still has the partition.
pub(super) fn replica_notes(manager: &ReplicaManager) -> ReplicaNotes {
    let note = |partition: &Arc<Partition>| {
        partition.rules().tier()?;
        let state = &mut *partition.lock();
        state.tier.as_deref_mut()?.note(partition.id(), state.log.as_deref()?, &state.machine)
    };
    let mut replicas: Vec<ReplicaNote> = manager.partitions().iter().filter_map(note).collect();
    replicas.sort_unstable_by(|one, other| {
        (&one.topic_id, one.partition).cmp(&(&other.topic_id, other.partition))
    });
    ReplicaNotes { replicas }
}

/// Changes when other leaders count, but not when records are written or expire.
fn digest_of_leaders(notes: &ReplicaNotes) -> u64 {
    let mut hasher = DefaultHasher::new();
    for lineage in notes.replicas.iter().filter_map(|note| note.lineage.as_ref()) {
        (lineage.epoch_starts.keys().next_back(), lineage.settled_epoch).hash(&mut hasher);
    }
    hasher.finish()
}

/// The records that are committed now, so that a client who keeps writing cannot keep the note from ending.
pub(super) fn schemas(partition: Arc<Partition>, part_bytes: usize) -> Option<Parts> {
    // This fails as long as an earlier leader may have committed more.
    let end = partition.reader().list_offset(
        crate::OffsetQuery::Latest,
        Some(crate::Isolation::ReadUncommitted),
        LeaderEpoch::UNKNOWN,
    );
    let mut rest = Some(Offset::ZERO..end.ok()?.offset);
    Some(Box::new(std::iter::from_fn(move || {
        let mut offsets = rest.take()?;
        let part = schema_part(&partition, &mut offsets, part_bytes);
        rest = Some(offsets).filter(|offsets| !offsets.is_empty());
        Some(part)
    })))
}

/// Encodes the first records of `offsets`, and takes them out of it.
fn schema_part(partition: &Partition, offsets: &mut Range<Offset>, part_bytes: usize) -> Option<Vec<u8>> {
    let mut part = Vec::new();
    while !offsets.is_empty() {
        let Some(slice) = partition.reader().read_own(offsets.start, SCHEMA_READ_BYTES, false).ok()? else {
            break;
        };
        for batch in Batches::new(slice.to_bytes().ok()?) {
            let batch = batch.ok()?;
            // The registry skips what it cannot read, too.
            let read =
                batch.records_limited(SCHEMA_BATCH_BYTES_MAX).ok().filter(|_| !batch.header.is_control());
            for record in read.into_iter().flat_map(|read| read.with_headers_max(0)).map_while(Result::ok) {
                let Some(key) = record.key.filter(|_| Offset(record.offset) >= offsets.start) else {
                    continue;
                };
                if part.len() >= part_bytes {
                    offsets.start = Offset(record.offset);
                    return Some(part);
                }
                let records = vec![SchemaRecord { key, value: record.value, timestamp_ms: record.timestamp }];
                SchemaRecords { records }.encode(&mut part).ok()?;
            }
            offsets.start = Offset(batch.header.next_offset());
        }
    }
    offsets.start = offsets.end;
    Some(part)
}

impl ReplicaTier {
    /// `None`: this replica does not know where its log starts.
    fn note(&mut self, id: PartitionId, log: &Log, machine: &PartitionMachine) -> Option<ReplicaNote> {
        if !self.is_start_known {
            return None;
        }
        let listed = self.listed(log, ottla_link::Clock::steady_wall_ms());
        let progress = self.progress(machine.leader_epoch());
        let stored_end_offset = progress.slicing.stored_end_offset(listed);
        // A follower that has not heard from its leader may still have records that the leader has not.
        let leader_epoch = if machine.is_leader() || progress.is_reconciled {
            machine.leader_epoch()
        } else {
            log.latest_epoch().unwrap_or(LeaderEpoch(0))
        };
        let epochs: Vec<_> =
            log.epoch_starts().into_iter().map(|(epoch, start)| (epoch.0, start.0)).collect();
        let history = History {
            epochs: &epochs,
            leader_epoch: leader_epoch.0,
            // A follower's log can end before its leader's epoch begins.
            end_offset: if machine.is_leader() { log.end_offset().0 } else { i64::MAX },
            stored_end_offset: (!self.index.has_gap(log.log_start_offset().0)).then_some(stored_end_offset),
        };
        Some(ReplicaNote {
            topic_id: Bytes::copy_from_slice(id.topic_id.as_bytes()),
            generation: self.rules.generation,
            partition: id.index,
            leader_epoch: leader_epoch.0,
            log_start_offset: self.index.log_start_offset(),
            low_watermark: if machine.is_leader() { machine.low_watermark().0.max(0) } else { 0 },
            listed_end_offset: self.index.covered_from(0),
            stored_end_offset,
            lineage: history.lineage(&self.index),
        })
    }
}
