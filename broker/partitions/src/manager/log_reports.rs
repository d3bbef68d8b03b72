//! Chooses what the controller must learn about logs. For a partition without a leader, that is what this replica has, so that
//! the most complete replica can lead. For a partition that this broker leads, that is whether it has records.

use ottla_ids::{LeaderEpoch, Offset};
use ottla_metadata::image::{MetadataImage, PartitionImage};
use ottla_proto::controller::ReplicaLog;

use super::ReplicaManager;
use crate::partition::Partition;
use crate::shared::PartitionId;

const EMPTIED: &str = "this partition has lost its records because none of them had been flushed to disk and it has no other \
                       replica; it continues with an empty log";

impl ReplicaManager {
    /// What to report about a log, if the newest image still asks for it.
    pub fn log_report(&self, id: PartitionId) -> Option<ReplicaLog> {
        let image = self.image();
        let partition = image.partition(id.topic_id.into(), id.index)?;
        let replica = self.by_id(id)?;
        let reporter = LogReporter { image: &image, replica: &replica, partition };
        if !reporter.is_asked() {
            return None;
        }
        let report = reporter.read_log();
        let is_emptied = report.is_whole && report.log_end == 0 && partition.has_records;
        if let Some(warning) = warning(&report).or(is_emptied.then_some(EMPTIED)) {
            tracing::warn!(topic = %replica.topic(), partition = id.index, log_end = report.log_end, "{warning}");
        }
        Some(report)
    }
}

/// Compares a replica's log with what an image knows about it.
pub(super) struct LogReporter<'a> {
    pub(super) image: &'a MetadataImage,
    pub(super) replica: &'a Partition,
    pub(super) partition: &'a PartitionImage,
}

impl LogReporter<'_> {
    /// The image may ask for what is in a log.
    pub(super) fn queue_if_asked(&self) {
        let Self { replica, partition, .. } = self;
        let own = replica.shared.options.broker_id;
        if partition.leader.is_some() && partition.isr.contains(&own) && !partition.returning.contains(&own) {
            let mut state = replica.lock();
            (state.is_short, state.was_never_flushed) = (false, false);
        }
        if self.is_asked() {
            replica.shared.logs_to_tell.put(replica.id(), ());
        }
    }

    fn is_asked(&self) -> bool {
        let Self { image, replica, partition } = self;
        let own = replica.shared.options.broker_id;
        if partition.leader == Some(own) {
            return !partition.has_records && self.log_end() > Offset::ZERO;
        }
        let epoch = image.broker(own).map(|broker| broker.epoch);
        // A log that could not be opened for a while, because the disk was full, has more to tell when it is.
        let is_told = |report: &ottla_metadata::image::LogReport| {
            let has_news = |now: ReplicaLog| now.is_whole || report.is_unreadable() && now.log_end >= 0;
            report.broker == own
                && Some(report.broker_epoch) == epoch
                && (report.is_whole || !has_news(self.read_log()))
        };
        partition.compares_logs() && !partition.log_reports.iter().any(is_told)
    }

    fn log_end(&self) -> Offset {
        self.own_end(self.replica.lock().log.as_deref())
    }

    /// The end of the log, or 0 while all its records are those of another cluster in tiered storage. An emptied disk has those too.
    fn own_end(&self, log: Option<&ottla_log::Log>) -> Offset {
        let Some(end) = log.map(ottla_log::Log::end_offset) else { return Offset::UNKNOWN };
        let has_only_theirs = self.replica.is_read_only()
            || self.replica.recovered.as_ref().is_some_and(|recovered| Offset(recovered.end_offset) == end);
        if has_only_theirs { Offset::ZERO } else { end }
    }

    fn read_log(&self) -> ReplicaLog {
        let partition = self.partition;
        let state = self.replica.lock();
        let log = state.log.as_deref();
        let log_end = self.own_end(log);
        // Waiting helps when a disk is not mounted or another replica may return. Here the file is there, and there is nobody else.
        let is_all_that_is_left = log_end == Offset::ZERO
            && state.was_never_flushed
            && partition.replicas.len() == 1
            && !partition.has_lost_only_copy();
        ReplicaLog {
            topic_id: bytes::Bytes::copy_from_slice(self.replica.topic_id().as_bytes()),
            partition: self.replica.index(),
            leader_epoch: partition.leader_epoch.0,
            last_epoch: log
                .and_then(|log| log.epoch_for_offset(log_end - 1))
                .unwrap_or(LeaderEpoch::UNKNOWN)
                .0,
            log_end: log_end.0,
            // A new log is empty, and the partition may never have had a record.
            is_whole: is_all_that_is_left
                || !state.is_short
                    && (log_end > Offset::ZERO || log_end == Offset::ZERO && !partition.has_records),
        }
    }
}

/// What the operator has to know about a log that keeps its replica from leading.
fn warning(report: &ReplicaLog) -> Option<&'static str> {
    if report.log_end < 0 {
        return Some(
            "this replica cannot lead because its log cannot be opened; its records may be intact. \
             Fix the problem reported in an earlier error, such as file permissions or a full disk",
        );
    }
    (!report.is_whole).then_some(
        "this replica has lost records: it cannot lead until it has caught up. If no \
         other replica has them, 'ottla partition elect --unclean' continues without them",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unclean_election_is_only_advised_when_records_are_known_to_be_lost() {
        let advises = |log_end, is_whole| {
            warning(&ReplicaLog { log_end, is_whole, ..Default::default() })
                .map(|text| text.contains("unclean"))
        };
        assert_eq!(
            [advises(5, true), advises(-1, false), advises(0, false)],
            [None, Some(false), Some(true)]
        );
    }
}
