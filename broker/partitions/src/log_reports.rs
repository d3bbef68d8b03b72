//! Chooses what the controller must learn about logs. For a partition without a leader, that is what this replica has, so that
//! the most complete replica can lead. For a partition that this broker leads, that is whether it has records.

use std::sync::Arc;

use ottla_metadata::image::{MetadataImage, PartitionImage};
use ottla_proto::controller::ReplicaLog;

use super::manager::ReplicaManager;
use super::partition::Partition;
use super::shared::PartitionId;

const EMPTIED: &str = "this partition has lost its records because none of them had been flushed to disk and it has no other \
                       replica; it continues with an empty log";

impl ReplicaManager {
    /// The image may ask for what is in a log.
    pub(super) fn tell_log_if_asked(
        &self,
        image: &MetadataImage,
        replica: &Arc<Partition>,
        partition: &PartitionImage,
    ) {
        let own = self.shared.options.broker_id.into();
        if partition.leader.is_some() && partition.isr.contains(&own) && !partition.returning.contains(&own) {
            let mut state = replica.lock();
            (state.is_short, state.was_never_flushed) = (false, false);
        }
        if self.is_asked(image, replica, partition) {
            self.shared.logs_to_tell.put(replica.id(), ());
        }
    }

    fn is_asked(&self, image: &MetadataImage, replica: &Partition, partition: &PartitionImage) -> bool {
        let own = self.shared.options.broker_id.into();
        if partition.leader == Some(own) {
            return !partition.has_records && replica.log_end() > 0;
        }
        let epoch = image.broker(own).map(|broker| broker.epoch);
        // A log that could not be opened for a while, because the disk was full, has more to tell when it is.
        let is_told = |report: &ottla_metadata::image::LogReport| {
            let has_news = |now: ReplicaLog| now.is_whole || report.is_unreadable() && now.log_end >= 0;
            report.broker == own
                && Some(report.broker_epoch) == epoch
                && (report.is_whole || !has_news(replica.report_log(partition)))
        };
        partition.compares_logs() && !partition.log_reports.iter().any(is_told)
    }

    /// What to report about a log, if the newest image still asks for it.
    pub fn log_report(&self, id: PartitionId) -> Option<ReplicaLog> {
        let image = self.image();
        let partition = image.partition(id.topic_id.into(), id.index)?;
        let replica = self.by_id(id)?;
        if !self.is_asked(&image, &replica, partition) {
            return None;
        }
        let report = replica.report_log(partition);
        let is_emptied = report.is_whole && report.log_end == 0 && partition.has_records;
        if let Some(warning) = warning(&report).or(is_emptied.then_some(EMPTIED)) {
            tracing::warn!(topic = %replica.topic(), partition = id.index, log_end = report.log_end, "{warning}");
        }
        Some(report)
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

impl Partition {
    fn log_end(&self) -> i64 {
        self.own_end(self.lock().log.as_deref())
    }

    /// The end of the log, or 0 while all its records are those of another cluster in tiered storage. An emptied disk has those too.
    fn own_end(&self, log: Option<&ottla_log::Log>) -> i64 {
        let Some(end) = log.map(ottla_log::Log::end_offset) else { return -1 };
        let has_only_theirs = self.is_read_only()
            || self.recovered.as_ref().is_some_and(|recovered| recovered.end_offset == end);
        if has_only_theirs { 0 } else { end }
    }

    fn report_log(&self, partition: &PartitionImage) -> ReplicaLog {
        let state = self.lock();
        let log = state.log.as_deref();
        let log_end = self.own_end(log);
        // Waiting helps when a disk is not mounted or another replica may return. Here the file is there, and there is nobody else.
        let is_all_that_is_left = log_end == 0 && state.was_never_flushed && partition.replicas.len() == 1;
        ReplicaLog {
            topic_id: bytes::Bytes::copy_from_slice(self.topic_id().as_bytes()),
            partition: self.index(),
            leader_epoch: partition.leader_epoch.0,
            last_epoch: log.and_then(|log| log.epoch_for_offset(log_end - 1)).unwrap_or(-1),
            log_end,
            // A new log is empty, and the partition may never have had a record.
            is_whole: is_all_that_is_left
                || !state.is_short && (log_end > 0 || log_end == 0 && !partition.has_records),
        }
    }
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
