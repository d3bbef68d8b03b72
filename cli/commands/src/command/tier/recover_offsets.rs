//! Commits the offsets of a lost cluster's groups for `ottla tier recover`. A group that is refused does not stop the others.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use ottla_client::ClientError;
use ottla_client::cluster::Cluster;
use ottla_client::groups::Coordinator;
use ottla_proto::admin::RecoveredTopic;
use ottla_proto::tier::{CommittedOffset, Group};
use ottla_wire::error_code::ErrorCode;

use crate::failure::Failure;

/// Bytes of the records that one commit writes, roughly. They must fit into a batch, which can have 1 MB by default.
const COMMIT_BYTES_MAX: usize = 256 << 10;
/// Bytes of such a record without its texts, generously.
const RECORD_BYTES: usize = 64;

/// The topics that are recovered, and what has become of the groups that have offsets for them.
pub(super) struct Offsets<'a> {
    topics: HashMap<&'a str, &'a RecoveredTopic>,
    groups: HashSet<String>,
    /// By group: the first error, and the topics of all commits that have failed.
    refused: BTreeMap<String, (ClientError, BTreeSet<String>)>,
}

impl<'a> Offsets<'a> {
    pub(super) fn new(topics: &'a [RecoveredTopic]) -> Self {
        let recovered = topics.iter().filter(|topic| topic.error.is_empty());
        let topics = recovered.map(|topic| (topic.name.as_str(), topic)).collect();
        Self { topics, groups: HashSet::new(), refused: BTreeMap::new() }
    }

    /// Keeps the offsets for recovered partitions. None is beyond the end of its log, because new records will get those offsets.
    pub(super) fn select(&mut self, mut groups: Vec<Group>, owner_generation: u32) -> Vec<Group> {
        let end_offset = |committed: &CommittedOffset| {
            let topic = self.topics.get(committed.topic.as_str())?;
            let is_meant = topic.owner_generation == owner_generation
                && (committed.topic_id.is_empty() || committed.topic_id == topic.topic_id);
            let partition = topic.partitions.get(usize::try_from(committed.partition).ok()?)?;
            is_meant.then_some(partition.end_offset)
        };
        for group in &mut groups {
            group.offsets.retain_mut(|committed| {
                end_offset(committed).inspect(|end| committed.offset = committed.offset.min(*end)).is_some()
            });
        }
        groups.retain(|group| !group.offsets.is_empty());
        self.groups.extend(groups.iter().map(|group| group.name.clone()));
        groups
    }

    /// An offset that the group has committed in this cluster stays.
    pub(super) async fn commit(&mut self, cluster: &mut Cluster, group: &Group) {
        for offsets in commits(group) {
            // Each further attempt would wait for the whole timeout again.
            let is_hopeless = self.refused.get(&group.name).is_some_and(|(error, _)| error.is_retriable());
            if !is_hopeless {
                let Err(error) = commit_new(Coordinator::new(cluster, &group.name), offsets).await else {
                    continue;
                };
                self.refused.entry(group.name.clone()).or_insert((error, BTreeSet::new()));
            }
            if let Some((_, topics)) = self.refused.get_mut(&group.name) {
                topics.extend(offsets.iter().map(|one| one.topic.clone()));
            }
        }
    }

    /// How many groups lack nothing, and what the others lack.
    pub(super) fn outcome(self) -> (usize, Vec<Failure>) {
        let whole = self.groups.len() - self.refused.len();
        let failure = |(group, (error, topics)): (String, (ClientError, BTreeSet<String>))| {
            let remedy = match error {
                ClientError::Refused { code: ErrorCode::PolicyViolation, .. } => {
                    "raise ottla.offsets.memory.bytes or delete groups that you do not need"
                }
                ClientError::Refused { code: ErrorCode::UnknownMemberId, .. } => "stop the group's consumers",
                _ => "remove the cause",
            };
            let topics = Vec::from_iter(topics).join(", ");
            Failure::new(format!("cannot restore all offsets of group \"{group}\" for {topics}: {error}"))
                .hint(format!("{remedy}, and run the command again before the group reads these topics"))
        };
        (whole, self.refused.into_iter().map(failure).collect())
    }
}

/// Splits the offsets of a group into commits. The record of each offset repeats the name of the group.
fn commits(group: &Group) -> impl Iterator<Item = &[CommittedOffset]> {
    let mut bytes = 0;
    group.offsets.split_inclusive(move |one| {
        bytes += RECORD_BYTES + group.name.len() + one.topic.len() + one.metadata.len();
        let is_full = bytes >= COMMIT_BYTES_MAX;
        if is_full {
            bytes = 0;
        }
        is_full
    })
}

async fn commit_new(
    mut coordinator: Coordinator<'_>,
    offsets: &[CommittedOffset],
) -> Result<(), ClientError> {
    let partitions: Vec<_> =
        offsets.iter().map(|one| (Arc::from(one.topic.as_str()), one.partition)).collect();
    let known = coordinator.committed_among(&partitions).await?;
    let all = partitions.into_iter().zip(offsets.iter().map(|one| (one.offset, one.metadata.as_str())));
    let new: BTreeMap<_, _> = all.filter(|(partition, _)| !known.contains(partition)).collect();
    if new.is_empty() { Ok(()) } else { coordinator.commit_with_metadata(&new).await }
}

#[cfg(test)]
mod tests {
    use ottla_proto::admin::RecoveredPartition;

    use super::*;

    fn group(name: &str, offsets: &[(&str, &'static str, i32, i64)]) -> Group {
        let offset = |&(topic, id, partition, offset): &(&str, &'static str, i32, i64)| CommittedOffset {
            topic: topic.to_owned(),
            topic_id: id.into(),
            partition,
            offset,
            metadata: String::new(),
        };
        Group { name: name.to_owned(), offsets: offsets.iter().map(offset).collect() }
    }

    fn topics() -> [RecoveredTopic; 1] {
        let partitions = vec![RecoveredPartition { end_offset: 10, ..Default::default() }];
        [RecoveredTopic {
            name: "t".into(),
            topic_id: "id".into(),
            owner_generation: 2,
            partitions,
            ..Default::default()
        }]
    }

    #[test]
    fn only_offsets_of_recovered_partitions_come_back_and_none_beyond_the_end() {
        let topics = topics();
        let mut offsets = Offsets::new(&topics);
        let others = group("others", &[("t", "old", 0, 1), ("t", "id", 1, 1), ("u", "", 0, 1)]);
        let noted = vec![group("a", &[("t", "id", 0, 11)]), others, group("b", &[("t", "", 0, 3)])];
        assert_eq!(offsets.select(noted.clone(), 1), []);
        assert_eq!(
            offsets.select(noted, 2),
            [group("a", &[("t", "id", 0, 10)]), group("b", &[("t", "", 0, 3)])]
        );
    }

    #[test]
    fn a_refused_group_is_a_failure_and_does_not_count_as_recovered() {
        let topics = topics();
        let mut offsets = Offsets::new(&topics);
        offsets.select(["a", "a", "b"].map(|name| group(name, &[("t", "", 0, 3)])).into(), 2);
        let error = ClientError::refused("b", ErrorCode::PolicyViolation.code());
        offsets.refused.insert("b".to_owned(), (error, BTreeSet::from(["t".to_owned()])));
        let (whole, failures) = offsets.outcome();
        assert_eq!((whole, failures.len()), (1, 1));
        assert!(failures[0].to_string().contains("group \"b\" for t:"));
    }

    #[test]
    fn a_large_group_is_committed_in_small_requests() {
        let large = group(&"g".repeat(30_000), &[("t", "", 0, 0); 100]);
        let sizes: Vec<usize> = commits(&large).map(<[_]>::len).collect();
        assert!(sizes.iter().all(|size| size * 30_000 < 2 * COMMIT_BYTES_MAX));
        assert_eq!(sizes.iter().sum::<usize>(), 100);
    }
}
