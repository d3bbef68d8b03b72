//! Chooses the leader when every complete replica has been down.
//!
//! When a process ends, its machine may lose what was not on disk yet, and a disk may be replaced or lack files. So the last
//! members of an ISR may no longer be complete. Each of them first reports what is in its log, and the most complete one leads.
//! Of two logs, the one with the later last epoch, or the longer one in the same epoch, has every committed record of the other,
//! as in Raft. A log whose records are all deleted has no epoch; only a longer one can have more.
//! Kafka elects the last member whatever it has lost, and the others truncate their logs to match.
//!
//! The controller waits for the members of the last ISR (`isr` and `returning`), and for every other replica whose broker is
//! alive. If none of the members is complete, records are already lost. Then it waits for all replicas, so that no more are lost.
//! An empty log never leads automatically if the partition has records: to continue without them, somebody must ask for an
//! unclean election. The same is true if no member is complete and one of them cannot open its log, which may still have every record.

use std::cmp::Ordering;

use crate::image::{BrokerId, LogReport, MetadataImage, PartitionImage};

/// The replica that has most.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MostComplete {
    pub(crate) leader: BrokerId,
    /// As far as anybody knows nothing is lost.
    pub(crate) is_whole: bool,
}

/// What a replica said in its broker's present registration.
pub(crate) fn report<'a>(
    image: &MetadataImage,
    partition: &'a PartitionImage,
    id: BrokerId,
) -> Option<&'a LogReport> {
    let epoch = image.broker(id)?.epoch;
    partition.log_reports.iter().find(|report| report.broker == id && report.broker_epoch == epoch)
}

fn is_member(partition: &PartitionImage, id: BrokerId) -> bool {
    partition.isr.contains(&id) || partition.returning.contains(&id)
}

/// Orders logs. If a member has deleted all its records, everything before its end was committed. So a log that ends earlier lacks
/// offsets that clients have seen, whatever its epoch is.
fn ranking(
    image: &MetadataImage,
    partition: &PartitionImage,
) -> impl Fn(&LogReport) -> (Ordering, bool, (i32, i64)) {
    let members = partition.replicas.iter().filter(|id| is_member(partition, **id));
    let emptied =
        members.filter_map(|id| report(image, partition, *id)).filter(|log| log.has_only_deleted_records());
    let committed_end = emptied.map(|log| log.log_end).max();
    move |log| {
        let reach = committed_end.map_or(Ordering::Greater, |end| log.log_end.cmp(&end));
        // Of equally long logs, the one that has deleted its records leads. Otherwise they would come back.
        (reach, reach.is_eq() && log.has_only_deleted_records(), log.rank())
    }
}

/// Chooses among what was reported; none: somebody is waited for, or nobody that is there may lead.
pub(crate) fn most_complete(
    image: &MetadataImage,
    partition: &PartitionImage,
    is_available: impl Fn(BrokerId) -> bool,
) -> Option<MostComplete> {
    if partition.returning.is_empty() {
        return None;
    }
    let (mut is_whole, mut is_anyone_missing) = (false, false);
    for id in partition.replicas.iter().copied() {
        let is_member = is_member(partition, id);
        match report(image, partition, id) {
            Some(report) if is_member && report.is_unreadable() => is_anyone_missing = true,
            Some(report) => is_whole |= is_member && report.is_whole,
            None if is_member || is_about_to_report(image, id) => return None,
            None => is_anyone_missing = true,
        }
    }
    if !is_whole && is_anyone_missing {
        return None;
    }
    let reports = || partition.replicas.iter().filter_map(|id| report(image, partition, *id));
    let is_settled = is_whole && partition.has_flushed_member;
    let candidates = || {
        reports().filter(|report| report.may_lead() && (!is_settled || is_member(partition, report.broker)))
    };
    let rank = ranking(image, partition);
    let most = candidates().map(&rank).max()?;
    let leader = candidates().find(|report| rank(report) == most && is_available(report.broker))?;
    Some(MostComplete { leader: leader.broker, is_whole })
}

/// For an election in which records may be lost: the best of those that are there.
pub(crate) fn best_available(
    image: &MetadataImage,
    partition: &PartitionImage,
    is_available: impl Fn(BrokerId) -> bool,
) -> Option<BrokerId> {
    let of_report = ranking(image, partition);
    let rank =
        |id: BrokerId| report(image, partition, id).filter(|report| !report.is_unreadable()).map(&of_report);
    let there = partition.replicas.iter().copied().filter(|id| is_available(*id));
    // Of equals the first.
    there.rev().max_by_key(|id| rank(*id))
}

/// Whether the logs of replicas that are there will be known in a moment.
pub(crate) fn is_report_due(image: &MetadataImage, partition: &PartitionImage) -> bool {
    !partition.returning.is_empty()
        && partition
            .replicas
            .iter()
            .any(|id| is_about_to_report(image, *id) && report(image, partition, *id).is_none())
}

fn is_about_to_report(image: &MetadataImage, id: BrokerId) -> bool {
    image.broker(id).is_some_and(|broker| !broker.fenced && broker.reports_logs())
}
