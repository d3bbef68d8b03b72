//! Removes members: those that leave, static members that leave for a while, and members that are silent or too slow.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::text::Text;

use super::command::ConsumerHeartbeat;
use super::heartbeat::{Decision, fenced_instance, left, unknown_instance};
use super::state::{ConsumerGroup, ConsumerRecord, CurrentAssignment, LEAVE_STATIC_EPOCH, MemberMetadata};
use super::update::{Context, member_tombstones};
use super::view::UNKNOWN_HASH;
use crate::refusal::Refusal;

/// The time of the last assignment in an empty group: the next member that joins need not wait for the interval between two
/// assignments.
pub(crate) const NEVER_ASSIGNED_MS: i64 = 0;

/// A heartbeat that leaves.
pub(crate) fn decide(group: &ConsumerGroup, command: &ConsumerHeartbeat) -> Result<Decision, Refusal> {
    if let Some(instance) = &command.instance_id {
        match group.static_member(instance) {
            None => return Err(unknown_instance(instance)),
            Some(holder) if *holder != command.member_id => return Err(fenced_instance(instance)),
            Some(_) => {}
        }
    }
    let Some((member_id, member)) = group.members().get_key_value(&command.member_id) else {
        return Err(Refusal::unknown_member(&command.member_id));
    };
    if command.member_epoch == LEAVE_STATIC_EPOCH {
        // It keeps its partitions, except those that it had to give up, and its session continues.
        let current = CurrentAssignment {
            epoch: LEAVE_STATIC_EPOCH,
            revoking: Default::default(),
            ..member.current.clone()
        };
        let records = vec![ConsumerRecord::Current(member_id.clone(), Some(current))];
        return Ok(Decision {
            records,
            reply: left(command),
            member_id: Some(member_id.clone()),
            gone: None,
        });
    }
    // The records of going for good depend on who else is there: see `remove` and the downgrade of groups.
    Ok(Decision { records: Vec::new(), reply: left(command), member_id: None, gone: Some(member_id.clone()) })
}

/// The records that remove members. The others share the partitions again. It takes no longer in a large group: see
/// [`UNKNOWN_HASH`].
pub(crate) fn remove(
    group: &ConsumerGroup,
    context: &Context<'_>,
    gone: &BTreeSet<Text>,
) -> Vec<ConsumerRecord> {
    let mut records: Vec<ConsumerRecord> = gone.iter().flat_map(member_tombstones).collect();
    let left: Vec<&MemberMetadata> =
        gone.iter().filter_map(|member_id| group.members().get(member_id)).map(|m| &m.metadata).collect();
    if left.is_empty() {
        return Vec::new();
    }
    // How many of those who go name a topic or a pattern: many may go at once, and each may name many.
    let topics_lost = counted(left.iter().flat_map(|metadata| &metadata.topics));
    let patterns_lost = counted(left.iter().filter_map(|metadata| metadata.pattern()));
    let mut keeps_hash = !context.look_at_topics
        && topics_lost.into_iter().all(|(name, lost)| {
            group.topic_counts().get(name) != Some(&lost) || context.topics.by_name(name).is_none()
        });
    for (pattern, lost) in patterns_lost {
        if group.regex_counts().get(pattern) == Some(&lost) && group.regexes().contains_key(pattern) {
            records.push(ConsumerRecord::Regex(pattern.clone(), None));
            keeps_hash = false;
        }
    }
    let is_empty = left.len() == group.members().len();
    let hash = match (is_empty, keeps_hash) {
        (true, _) => 0,
        (false, true) => group.metadata_hash,
        (false, false) => UNKNOWN_HASH,
    };
    let epoch = group.epoch.saturating_add(1);
    records.push(ConsumerRecord::Group(Some((epoch, hash))));
    if is_empty {
        // There is nobody left to assign anything to.
        records.push(ConsumerRecord::TargetEpoch(Some((epoch, NEVER_ASSIGNED_MS))));
    }
    records
}

/// Counts how often each name occurs.
fn counted<'a>(names: impl Iterator<Item = &'a Text>) -> BTreeMap<&'a Text, usize> {
    let mut counts = BTreeMap::new();
    names.for_each(|name| *counts.entry(name).or_default() += 1);
    counts
}

/// The records that take a whole group out of the log.
pub(crate) fn delete(group: &ConsumerGroup) -> Vec<ConsumerRecord> {
    let members: BTreeSet<&Text> = group.members().keys().chain(group.targets().keys()).collect();
    let mut records: Vec<ConsumerRecord> = members.into_iter().flat_map(member_tombstones).collect();
    records.extend(group.regexes().keys().map(|pattern| ConsumerRecord::Regex(pattern.clone(), None)));
    records.push(ConsumerRecord::TargetEpoch(None));
    records.push(ConsumerRecord::Group(None));
    records
}
