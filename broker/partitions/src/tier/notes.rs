//! Keeps the notes in the store up to date, from which another cluster can take this one's place. A note is written only if it has
//! changed, so an idle cluster sends next to no requests.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_link::log_limit::LogLimit;
use ottla_metadata::internal_topics::{CONSUMER_OFFSETS, SCHEMAS};
use ottla_proto::tier::{ReplicaNote, ReplicaNotes, SchemaRecord, SchemaRecords};
use ottla_tier::{FormatError, History, seal, seal_encoded};
use ottla_tier_store::{Note, StoreError, TierStore};
use ottla_wire::records::{Batches, checksum};

use super::{DEFAULT_INTERVAL, is_first_broker, on_disk, rounds, upload_interval};
use crate::manager::ReplicaManager;
use crate::partition::Partition;

/// Metadata and schemas change rarely, and a recovery needs them to read the records. So they do not wait for a whole interval.
const METADATA_INTERVAL: Duration = Duration::from_secs(60);
/// A note that has not changed is written again after this time, in case a late request of an earlier leader has replaced it.
const REWRITE_INTERVAL: Duration = Duration::from_secs(86_400);
/// Bytes of `_schemas` that are read at once, and that one batch can have after decompression.
const SCHEMA_READ_BYTES: usize = 1 << 20;
const SCHEMA_BATCH_BYTES_MAX: u64 = 32 << 20;
/// A note cannot be larger, so reading more is useless.
const SCHEMA_BYTES_MAX: usize = 64 << 20;

/// The committed offsets in a partition of `__consumer_offsets`, as the bytes of a `GroupOffsets`. `None`: this broker cannot tell now. Blocks.
pub type ReadOffsets = Arc<dyn Fn(i32) -> Option<Result<Vec<u8>, FormatError>> + Send + Sync>;

/// What this broker has last written of a note.
struct Written {
    /// Length and checksum.
    digest: (usize, u32),
    at: Instant,
    compared_at: Instant,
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
                written.retain(|note, _| !matches!(note, Note::Replicas(_)));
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
            if written.get(&note).is_some_and(|last| last.compared_at.elapsed() < pause) {
                continue;
            }
            let (now, asked, offsets) = (Instant::now(), Arc::clone(manager), Arc::clone(offsets));
            let Some(content) = on_disk(move || content(&asked, &offsets, note)).await.flatten() else {
                continue;
            };
            let digest = content.as_ref().map_or((0, 0), |bytes| (bytes.len(), checksum(bytes)));
            let same = written
                .get_mut(&note)
                .filter(|last| last.digest == digest && last.at.elapsed() < REWRITE_INTERVAL);
            if let Some(last) = same {
                last.compared_at = now;
                continue;
            }
            match async { store.put_note(note, content?).await }.await {
                // The store logs these. The next round tries again.
                Err(StoreError::Store(_) | StoreError::NotOwner(_)) => break,
                Err(error) => {
                    static FAILED: LogLimit = LogLimit::of_troubles();
                    if let Some(left_out) = FAILED.line(&note) {
                        tracing::error!(%note, %error, left_out, "cannot write a note to tiered storage; a recovery would use an old one");
                    }
                }
                Ok(()) => {}
            }
            written.insert(note, Written { digest, at: now, compared_at: now });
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
    notes.push(Note::Replicas(manager.shared().options.broker_id));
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
fn content(
    manager: &ReplicaManager,
    offsets: &ReadOffsets,
    note: Note,
) -> Option<Result<Bytes, FormatError>> {
    Some(match note {
        Note::Catalog => {
            let own = manager.shared().options.broker_id;
            seal(&ottla_metadata::tier::catalog(&manager.image(), &manager.properties, own), 0)
        }
        Note::Schemas => seal(&schemas(&*manager.by_name(SCHEMAS, 0)?)?, 0),
        Note::Replicas(_) => seal(&replica_notes(manager), 0),
        Note::Groups(partition) => offsets(partition)?.and_then(|encoded| seal_encoded(encoded, 0)),
    })
}

/// Followers are noted too. So when leadership moves, some broker's note still has the partition.
pub(super) fn replica_notes(manager: &ReplicaManager) -> ReplicaNotes {
    let mut replicas: Vec<ReplicaNote> =
        manager.partitions().iter().filter_map(|partition| partition.tier_note()).collect();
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

fn schemas(partition: &Partition) -> Option<SchemaRecords> {
    // This fails as long as an earlier leader may have committed more.
    partition.list_offset(crate::OffsetQuery::Latest, Some(crate::Isolation::ReadUncommitted), -1).ok()?;
    let (mut records, mut offset, mut bytes) = (Vec::new(), 0, 0);
    while let Some(slice) =
        partition.read_own(offset, SCHEMA_READ_BYTES, false).ok()?.filter(|_| bytes <= SCHEMA_BYTES_MAX)
    {
        for batch in Batches::new(slice.to_bytes().ok()?) {
            let batch = batch.ok()?;
            offset = batch.header.next_offset();
            // The registry skips what it cannot read, too.
            let read =
                batch.records_limited(SCHEMA_BATCH_BYTES_MAX).ok().filter(|_| !batch.header.is_control());
            for record in read.into_iter().flat_map(|read| read.with_headers_max(0)).map_while(Result::ok) {
                let Some(key) = record.key.filter(|_| bytes <= SCHEMA_BYTES_MAX) else { continue };
                bytes += size_of::<SchemaRecord>() + key.len() + record.value.as_ref().map_or(0, Bytes::len);
                records.push(SchemaRecord { key, value: record.value, timestamp_ms: record.timestamp });
            }
        }
    }
    if bytes > SCHEMA_BYTES_MAX {
        static TOO_LARGE: LogLimit = LogLimit::of_troubles();
        if let Some(left_out) = TOO_LARGE.line(&()) {
            tracing::error!(
                left_out,
                "_schemas has more than 64 MiB, so tiered storage gets no new schemas; back them up with 'ottla apply --export'"
            );
        }
        return None;
    }
    Some(SchemaRecords { records })
}

impl Partition {
    fn tier_note(&self) -> Option<ReplicaNote> {
        self.rules().tier()?;
        let state = &mut *self.lock();
        let (log, tier) =
            (state.log.as_deref()?, state.tier.as_deref_mut().filter(|tier| tier.is_start_known)?);
        let listed = tier.listed(log, ottla_link::Clock::steady_wall_ms());
        let progress = tier.progress(state.machine.leader_epoch());
        let stored_end_offset = progress.slicing.stored_end_offset(listed);
        // A follower that has not heard from its leader may still have records that the leader has not.
        let leader_epoch = if state.machine.is_leader() || progress.is_reconciled {
            state.machine.leader_epoch()
        } else {
            log.latest_epoch().unwrap_or(0)
        };
        let history = History {
            epochs: &log.epoch_starts(),
            leader_epoch,
            // A follower's log can end before its leader's epoch begins.
            end_offset: if state.machine.is_leader() { log.end_offset() } else { i64::MAX },
            stored_end_offset: (!tier.index.has_gap(log.log_start_offset())).then_some(stored_end_offset),
        };
        Some(ReplicaNote {
            topic_id: Bytes::copy_from_slice(self.topic_id().as_bytes()),
            generation: tier.rules.generation,
            partition: self.index(),
            leader_epoch,
            log_start_offset: tier.index.log_start_offset(),
            low_watermark: if state.machine.is_leader() { state.machine.low_watermark().max(0) } else { 0 },
            listed_end_offset: tier.index.covered_from(0),
            stored_end_offset,
            lineage: history.lineage(&tier.index),
        })
    }
}
