//! One replica's tier index: keeps it in step with the log, and applies retention. Everything here runs under the partition's lock.
//!
//! The index changes in memory first and is then written. If the disk is full, the next retention check writes it. Until then, no local
//! record is deleted because of it (T3).

use std::collections::BTreeMap;
use std::time::Instant;

use ottla_files::waits::SyncUnderLock;
use ottla_ids::{BrokerId, LeaderEpoch, Offset};
use ottla_link::Clock;
use ottla_log::{Log, LogError, TierFile};
use ottla_proto::tier::{Recovered, ReplicaNote};
use ottla_replica::PartitionMachine;
use ottla_tier::{Agreed, Folder, Listed, Slicing, Span, TierIndex, TierRules};

use crate::shared::PartitionId;

/// What a replica of a tiered topic knows about the store.
#[derive(Debug)]
pub(crate) struct ReplicaTier {
    pub(crate) rules: TierRules,
    pub(crate) index: TierIndex,
    /// False if neither file is there: tiered storage was turned on while this broker was down, or both are lost. Then the index claims
    /// that the log starts at 0, so that nobody deletes anything, until the leader or the store tells more.
    pub(crate) is_start_known: bool,
    pub(super) is_unsaved: bool,
    /// See [`Listed::whole_ms`].
    whole_ms: i64,
    progress: Progress,
}

/// What has been done in one leader epoch.
#[derive(Debug, Default)]
pub(super) struct Progress {
    leader_epoch: LeaderEpoch,
    /// Follower: the leader has confirmed that this log is a beginning of its own.
    pub(super) is_reconciled: bool,
    /// Follower: it has the leader's parts up to this offset.
    pub(super) adopted_offset: Offset,
    /// Leader: it has looked in the store for what its index lacks.
    pub(super) is_surveyed: bool,
    /// Leader: it has deleted the objects below this offset.
    pub(super) deleted_offset: Offset,
    /// Leader: its uploads of the open segment.
    pub(super) slicing: Slicing,
    /// Leader: up to where each follower has saved this index.
    pub(super) saved_offsets: BTreeMap<BrokerId, Offset>,
    /// Leader: it has changed parts that followers had taken over. They will not ask for those again.
    pub(super) has_refilled: bool,
    /// Leader in a read-only cluster: the last note that it has acted on, and the next.
    pub(super) followed: Option<Told>,
    pub(super) to_follow: Option<Told>,
}

/// What the other cluster says about a partition.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Told {
    pub(super) note: ReplicaNote,
    pub(super) recovered: Option<Recovered>,
    /// The other cluster keeps records for at least so many milliseconds, unless somebody deletes them.
    pub(super) kept_ms: i64,
    /// When this broker has read it. A listing from before that can lack objects.
    pub(super) at: Instant,
}

/// A replica of a tiered topic, for describe requests and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TierView {
    /// The first offset on disk.
    pub local_start_offset: Offset,
    /// The last offset in the store; -1 if there is none.
    pub tiered_offset: Offset,
    /// Bytes of the log that are in the store.
    pub tiered_bytes: u64,
    /// Closed segments that are not in the store yet.
    pub lag_segments: usize,
    /// Their bytes.
    pub lag_bytes: u64,
    /// The last offset that a recovery would find; -1 if there is none. Only the leader knows of slices.
    pub stored_offset: Offset,
    /// For how long, at most, stable records have been in no object; 0 if the topic has no upload interval.
    pub unstored_ms: i64,
}

/// The first offset of the whole log, in the store or on disk.
pub(crate) fn log_start(log: &Log, tier: Option<&ReplicaTier>) -> Offset {
    tier.map_or_else(|| log.log_start_offset(), |tier| Offset(tier.index.log_start_offset()))
}

pub(super) fn spans(log: &Log, now_ms: i64) -> Vec<Span> {
    let spans = log.segments().summaries(now_ms).map(|segment| Span {
        first_offset: segment.base_offset.0,
        end_offset: segment.end_offset.0,
        bytes: segment.size_bytes,
        newest_ms: segment.newest_ms,
    });
    spans.collect()
}

impl ReplicaTier {
    fn new(rules: TierRules, index: TierIndex, is_start_known: bool) -> Box<Self> {
        let whole_ms = Clock::steady_wall_ms();
        Box::new(Self {
            rules,
            index,
            is_start_known,
            is_unsaved: false,
            whole_ms,
            progress: Progress::default(),
        })
    }

    /// Reads the index of a log that was just opened. `None`: the topic does not use tiered storage.
    pub(crate) fn open(
        log: &mut Log,
        rules: Option<TierRules>,
        recovered: Option<&Recovered>,
    ) -> Option<Box<Self>> {
        let rules = rules?;
        let recovered = recovered.filter(|recovered| recovered.generation == rules.generation);
        // If this fails, the log refuses all further work.
        if let Some(end_offset) =
            recovered.map(|recovered| Offset(recovered.end_offset)).filter(|end| *end > log.end_offset())
            && let Err(error) = log.truncate_fully_and_start_at(end_offset)
        {
            tracing::error!(%error, "cannot start the log of a recovered partition");
        }
        let mut tier = Self::read(log, rules, recovered.unwrap_or(&Recovered::default()));
        if tier.index.covered_from(log.log_start_offset().0) < log.end_offset().0 {
            tier.whole_ms = Listed::whole_ms_at_start(tier.whole_ms, rules.upload_interval_ms);
        }
        Some(tier)
    }

    fn read(log: &mut Log, rules: TierRules, recovered: &Recovered) -> Box<Self> {
        let read = |file: TierFile| {
            let read = file.read(log.directory()).map_err(|error| error.to_string()).and_then(|bytes| {
                bytes
                    .map(|bytes| TierIndex::from_bytes(&bytes))
                    .transpose()
                    .map_err(|error| error.to_string())
            });
            read.unwrap_or_else(|error| {
                tracing::warn!(directory = %log.directory().display(), ?file, error, "cannot read a file of tiered storage");
                None
            })
        };
        let found = read(TierFile::Index).or_else(|| {
            let start = read(TierFile::Start)?;
            tracing::warn!(directory = %log.directory().display(), "the tier index is lost; getting it from the leader or the store");
            Some(start)
        });
        let Some(index) = found.filter(|index| index.generation() == rules.generation) else {
            let index = TierIndex::new(rules.generation, recovered.start_offset);
            return Self::new(rules, index, log.log_start_offset() == Offset(recovered.end_offset));
        };
        let mut tier = Self::new(rules, index, true);
        // A power failure may have taken the end of the log, and the checkpoint may be older than the index.
        let fitted = tier.truncate_to(log.end_offset(), log);
        if let Err(error) =
            fitted.and_then(|()| log.increment_log_start_offset(Offset(tier.index.log_start_offset())))
        {
            tracing::warn!(%error, "cannot fit the tier index to its log yet");
        }
        tier
    }

    /// How far the index is. Call this regularly, also on followers: the next leader must know how long its records have waited.
    pub(super) fn listed(&mut self, log: &Log, now_ms: i64) -> Listed {
        let end_offset = self.index.covered_from(log.log_start_offset().0);
        if end_offset >= log.end_offset().0 {
            self.whole_ms = self.whole_ms.max(now_ms);
        }
        Listed { end_offset, whole_ms: self.whole_ms }
    }

    /// How far all replicas have this leader's index on disk. `None`: that is not known.
    pub(super) fn agreed(
        &mut self,
        leader_epoch: LeaderEpoch,
        mut followers: impl Iterator<Item = BrokerId>,
    ) -> Option<Agreed> {
        let own = (self.is_start_known && !self.is_unsaved).then(|| self.index.covered_from(0))?;
        let progress = Some(self.progress(leader_epoch)).filter(|progress| !progress.has_refilled)?;
        let end_offset = followers
            .try_fold(own, |least, follower| Some(least.min(progress.saved_offsets.get(&follower)?.0)))?;
        Some(Agreed { leader_epoch: leader_epoch.0, end_offset })
    }

    pub(crate) fn folder(&self, partition: PartitionId) -> Folder {
        Folder { topic_id: partition.topic_id, generation: self.rules.generation, partition: partition.index }
    }

    /// What has been done in this leader epoch.
    pub(super) fn progress(&mut self, leader_epoch: LeaderEpoch) -> &mut Progress {
        if self.progress.leader_epoch != leader_epoch {
            self.progress = Progress { leader_epoch, ..Progress::default() };
        }
        &mut self.progress
    }

    /// The leader has answered a fetch without asking for a truncation.
    pub(crate) fn reconciled(&mut self, leader_epoch: LeaderEpoch) {
        self.progress(leader_epoch).is_reconciled = true;
        // The answer has the leader's log start.
        self.is_unsaved |= !std::mem::replace(&mut self.is_start_known, true);
    }

    /// Writes the index into the directory of a log.
    pub(crate) fn save(&mut self, log: &Log) -> Result<(), LogError> {
        // A file would turn the guess into a fact.
        if !self.is_start_known {
            return Ok(());
        }
        let _allowed = SyncUnderLock::TierIndex.allow();
        self.is_unsaved = true;
        let start = TierIndex::new(self.index.generation(), self.index.log_start_offset()).to_bytes();
        let save_start = |()| match TierFile::Start.read(log.directory()) {
            Ok(Some(saved)) if saved == start => Ok(()),
            _ => TierFile::Start.write(log.directory(), &start),
        };
        match TierFile::Index.write(log.directory(), &self.index.to_bytes()).and_then(save_start) {
            Err(error) if error.is_passing() => Ok(()),
            written => written.map(|()| self.is_unsaved = false),
        }
    }

    /// Moves the start of the whole log forward.
    pub(crate) fn start_at(&mut self, offset: Offset, log: &mut Log) -> Result<(), LogError> {
        if offset <= Offset(self.index.log_start_offset()) {
            return Ok(());
        }
        self.index.start_at(offset.min(log.end_offset()).0);
        self.is_start_known = true;
        self.save(log)?;
        log.forget_epochs_before(Offset(self.index.log_start_offset()))
    }

    /// Cuts the log, and the index with it. After an unclean election, the offset can be among the records in the store.
    pub(crate) fn truncate_log(&mut self, log: &mut Log, offset: Offset) -> Result<(), LogError> {
        if offset > log.log_start_offset() {
            log.truncate_to(offset)?;
        } else {
            let past = log.past_at(offset)?;
            log.start_after(&past, offset)?;
        }
        self.truncate_to(log.end_offset(), log)
    }

    /// Forgets the parts from an offset on. Call this before other records get their offsets.
    fn truncate_to(&mut self, offset: Offset, log: &Log) -> Result<(), LogError> {
        self.progress.adopted_offset = self.progress.adopted_offset.min(offset);
        if self.index.end_offset().unwrap_or(0).max(self.index.log_start_offset()) <= offset.0 {
            return Ok(());
        }
        self.index.truncate_to(offset.0);
        self.save(log)
    }

    /// Forgets all parts: the replica starts again, and its history may not be the leader's.
    pub(crate) fn clear(&mut self, log_start_offset: Offset, log: &Log) -> Result<(), LogError> {
        self.index = TierIndex::new(self.rules.generation, log_start_offset.0);
        (self.is_start_known, self.progress) = (true, Progress::default());
        self.save(log)
    }

    /// Takes over the topic's settings. True: they have turned tiered storage on or off, or begun a new generation.
    ///
    /// It touches no file, because all metadata would wait here for the disk work of thousands of replicas. The next upload or retention
    /// check does that. After a restart before then, it is as if the settings had changed while this broker was down.
    pub(crate) fn take_rules(
        tier: &mut Option<Box<Self>>,
        local_start: Offset,
        rules: Option<TierRules>,
    ) -> bool {
        match (tier.as_deref_mut(), rules) {
            (Some(tier), Some(rules)) if tier.rules.generation == rules.generation => {
                tier.rules = rules;
                false
            }
            (_, None) => tier.take().is_some(),
            (_, Some(rules)) => {
                let tier =
                    tier.insert(Self::new(rules, TierIndex::new(rules.generation, local_start.0), true));
                tier.is_unsaved = local_start > Offset::ZERO;
                true
            }
        }
    }

    /// Moves the local start as far as retention allows. For a leader, returns where the whole log is to start. Followers take that over.
    pub(crate) fn apply_retention(
        &mut self,
        log: &mut Log,
        machine: &PartitionMachine,
        now_ms: i64,
    ) -> Result<Option<Offset>, LogError> {
        let high_watermark = machine.high_watermark().0;
        let mut segments = spans(log, now_ms);
        if self.rules.must_roll(&segments, high_watermark, now_ms) {
            log.roll()?;
            segments = spans(log, now_ms);
        }
        if self.is_unsaved {
            self.save(log)?;
        }
        let offsets = (log.log_start_offset().0, high_watermark);
        let local_start = self.rules.local_start(&self.index, &segments, offsets, now_ms);
        log.increment_log_start_offset(Offset(if self.is_unsaved {
            self.index.log_start_offset()
        } else {
            local_start
        }))?;
        Ok(machine
            .is_leader()
            .then(|| Offset(self.rules.log_start(&self.index, &segments, high_watermark, now_ms))))
    }

    pub(crate) fn view(&mut self, log: &Log, machine: &PartitionMachine) -> TierView {
        let now_ms = Clock::steady_wall_ms();
        let (listed, slicing) = (self.listed(log, now_ms), self.progress(machine.leader_epoch()).slicing);
        let stable_offset = log.last_stable_offset(machine.high_watermark());
        let (index, uploaded, stored_end) =
            (&self.index, listed.end_offset, slicing.stored_end_offset(listed));
        let mut waiting = spans(log, now_ms);
        waiting.pop();
        waiting.retain(|segment| segment.end_offset > uploaded && segment.bytes > 0);
        TierView {
            local_start_offset: log.log_start_offset(),
            tiered_offset: index.end_offset().map_or(Offset::UNKNOWN, |end| Offset(end - 1)),
            tiered_bytes: index.parts().iter().map(ottla_tier::Part::bytes).sum(),
            lag_segments: waiting.len(),
            lag_bytes: waiting.iter().map(|segment| segment.bytes).sum(),
            stored_offset: if stored_end > index.log_start_offset() {
                Offset(stored_end - 1)
            } else {
                Offset::UNKNOWN
            },
            unstored_ms: self
                .rules
                .upload_interval_ms
                .map_or(0, |_| slicing.unstored_ms(listed, stable_offset.0, now_ms)),
        }
    }
}
