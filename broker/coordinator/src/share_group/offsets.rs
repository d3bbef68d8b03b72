//! The share-partitions that the share coordinator keeps for a group, and how that list changes.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use uuid::Uuid;

use super::command::{Initialization, ShareStateChange};
use super::state::{ShareGroup, ShareRecord, StatePartitions};
use crate::consumer_group::{Partitions, TopicView, TopicsView};
use crate::memory;

/// The topics that a group's members subscribe to.
pub(super) type Subscribed<'a> = BTreeMap<Uuid, &'a TopicView>;

/// The memory that the partitions of [`to_initialize`] need. This does not list them, so it is cheap.
pub(super) fn to_initialize_bytes(known: &StatePartitions, subscribed: &Subscribed<'_>) -> usize {
    subscribed
        .values()
        .map(|topic| {
            let of = [known.initializing.get(&topic.id), known.initialized.get(&topic.id)];
            let known_count = of.into_iter().flatten().map(|(_, numbers)| numbers.len()).sum();
            match usize::try_from(topic.partitions).unwrap_or(0).saturating_sub(known_count) {
                0 => 0,
                count => memory::of_all([&topic.name]) + memory::of_numbers(std::iter::once(count)),
            }
        })
        .sum()
}

/// Partitions that members subscribe to and that nobody has told the share coordinator of.
pub(super) fn to_initialize(known: &StatePartitions, subscribed: &Subscribed<'_>) -> Partitions {
    let mut missing = Partitions::new();
    for topic in subscribed.values() {
        let is_known = |number: &i32| {
            let of = [known.initializing.get(&topic.id), known.initialized.get(&topic.id)];
            of.into_iter().flatten().any(|(_, numbers)| numbers.contains(number))
        };
        let numbers: BTreeSet<i32> = (0..topic.partitions).filter(|number| !is_known(number)).collect();
        if !numbers.is_empty() {
            missing.insert(topic.id, numbers);
        }
    }
    missing
}

/// Where new partitions begin, and those whose initialisation is tried again. `None`: there are none.
pub(super) fn initialization(
    before: &ShareGroup,
    state_epoch: i32,
    new: Partitions,
    retries: &Partitions,
) -> Option<Initialization> {
    let known = &before.partitions;
    let is_read = |id: &Uuid| known.initialized.contains_key(id) || known.initializing.contains_key(id);
    let (mut from_first_record, mut by_reset): (Partitions, Partitions) =
        new.into_iter().partition(|(id, _)| is_read(id));
    for (id, numbers) in retries {
        // Only those behind all that the group has can have been added.
        let last = known.initialized.get(id).and_then(|(_, numbers)| numbers.last());
        for number in numbers {
            let was_added = last.is_some_and(|last| number > last);
            let begins = if was_added { &mut from_first_record } else { &mut by_reset };
            begins.entry(*id).or_default().insert(*number);
        }
    }
    let is_empty = from_first_record.is_empty() && by_reset.is_empty();
    (!is_empty).then_some(Initialization { state_epoch, by_reset, from_first_record })
}

/// With these being initialised.
pub(super) fn initializing(
    known: &StatePartitions,
    topics: &TopicsView,
    partitions: &Partitions,
) -> StatePartitions {
    let mut known = known.clone();
    for (id, numbers) in partitions {
        let Some(topic) = topics.by_id(*id) else { continue };
        known.deleting.remove(id);
        let entry = known.initializing.entry(*id).or_insert_with(|| (topic.name.clone(), BTreeSet::new()));
        entry.1.extend(numbers);
    }
    known
}

/// Without topics that are not there any more; None: all are.
pub(super) fn without_deleted_topics(
    known: &StatePartitions,
    topics: &TopicsView,
) -> Option<StatePartitions> {
    let is_there = |id: &Uuid| topics.by_id(*id).is_some();
    let all = known.initializing.keys().chain(known.initialized.keys()).chain(known.deleting.keys());
    if all.into_iter().all(is_there) {
        return None;
    }
    let mut left = known.clone();
    left.initializing.retain(|id, _| is_there(id));
    left.initialized.retain(|id, _| is_there(id));
    left.deleting.retain(|id, _| is_there(id));
    Some(left)
}

/// What members may be given: initialised partitions of topics that they subscribe to.
pub(super) fn readable(known: &StatePartitions, subscribed: &Subscribed<'_>) -> Partitions {
    known
        .initialized
        .iter()
        .filter(|(id, (_, numbers))| subscribed.contains_key(*id) && !numbers.is_empty())
        .map(|(id, (_, numbers))| (*id, numbers.clone()))
        .collect()
}

/// The records of a change.
pub(crate) fn change(
    group: &ShareGroup,
    topics: &TopicsView,
    change: &ShareStateChange,
) -> Result<Vec<ShareRecord>, ErrorCode> {
    let mut known = group.partitions.clone();
    match change {
        ShareStateChange::Initialized { partitions, .. } => {
            for (id, numbers) in partitions {
                let initializing = known.initializing.get_mut(id);
                let name = match (initializing, topics.by_id(*id)) {
                    (Some((name, waiting)), _) => {
                        waiting.retain(|number| !numbers.contains(number));
                        name.clone()
                    }
                    (None, Some(topic)) => topic.name.clone(),
                    // Deleted in the meantime.
                    (None, None) => continue,
                };
                known.deleting.remove(id);
                let entry = known.initialized.entry(*id).or_insert_with(|| (name, BTreeSet::new()));
                entry.1.extend(numbers);
            }
            known.initializing.retain(|_, (_, numbers)| !numbers.is_empty());
        }
        ShareStateChange::Forget(ids) => {
            for id in ids {
                let name = |known: &mut StatePartitions| -> Option<Text> {
                    let initialized = known.initialized.remove(id);
                    let initializing = known.initializing.remove(id);
                    initialized.or(initializing).map(|(name, _)| name)
                };
                if let Some(name) = name(&mut known) {
                    known.deleting.insert(*id, name);
                }
            }
        }
        ShareStateChange::Forgotten(ids) => {
            for id in ids {
                known.deleting.remove(id);
            }
        }
        ShareStateChange::NextEpoch { .. } => {
            let epoch = group.epoch.checked_add(1).ok_or(ErrorCode::UnknownServerError)?;
            return Ok(vec![ShareRecord::Group(Some((epoch, group.metadata_hash)))]);
        }
    }
    if known == group.partitions {
        return Ok(Vec::new());
    }
    Ok(vec![ShareRecord::Partitions(Some(known))])
}
