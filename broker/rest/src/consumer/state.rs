//! What an instance reads, how far it has come, and what it may commit by itself.
//!
//! A position moves when a response is *handed out*. Those records are *confirmed* when the client comes back for more, changes its
//! subscription, or deletes the instance. Auto-commit stores only confirmed offsets, so a client that crashes loses no records.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::image::TopicId;

use super::group::Generation;
use super::{Offsets, TopicPartition};
use crate::error::{Code, RestError, Result};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Subscription {
    #[default]
    None,
    Topics,
    Pattern(String),
    /// The client has chosen partitions itself, and the instance is not a member of its group.
    Assigned,
}

impl Subscription {
    pub(super) fn needs_group(&self) -> bool {
        matches!(self, Self::Topics | Self::Pattern(_))
    }
}

/// Where reading goes on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Next {
    /// At the group's offset, which we have yet to ask for.
    #[default]
    Committed,
    /// Where `auto.offset.reset` says.
    Reset,
    At(i64),
}

#[derive(Debug, Default)]
struct Position {
    next: Next,
    handed_out: Option<i64>,
    /// Not committed yet.
    confirmed: Option<i64>,
    topic_id: Option<TopicId>,
}

/// Changes with each seek and each assignment. What was read or looked up under an older revision moves no position.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Revision(u64);

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(super) subscription: Subscription,
    /// The topics that are named, or that match the pattern.
    pub(crate) topics: BTreeSet<String>,
    pub(super) generation: Generation,
    /// The instance has to join or leave its group, and reads nothing until it has.
    pub(super) must_rebalance: bool,
    /// It is doing so now, and cannot commit either.
    pub(super) is_rebalancing: bool,
    /// Why the group does not let it in.
    pub(super) failure: Option<RestError>,
    pub(super) revision: Revision,
    positions: BTreeMap<TopicPartition, Position>,
}

impl State {
    pub(super) fn is_settled(&self) -> bool {
        !self.must_rebalance && !self.is_rebalancing
    }

    pub(crate) fn partitions(&self) -> Vec<TopicPartition> {
        self.positions.keys().cloned().collect()
    }

    /// Partitions that the instance had before keep their positions.
    pub(super) fn assign(&mut self, partitions: Vec<TopicPartition>) {
        let mut before = std::mem::take(&mut self.positions);
        for partition in partitions {
            let position = before.remove(&partition).unwrap_or_default();
            self.positions.entry(partition).or_insert(position);
        }
        self.revision.0 += 1;
    }

    /// Takes the result of a rebalance. If the instance was out of the group, others may have read on in its partitions.
    pub(super) fn joined(&mut self, generation: Generation, mut partitions: Vec<TopicPartition>) {
        if generation.member_id != self.generation.member_id {
            self.positions.clear();
        }
        self.generation = generation;
        // The client may have changed its mind during the rebalance.
        partitions.retain(|(topic, _)| self.topics.contains(&**topic));
        self.assign(partitions);
    }

    /// Forgets positions in topics that were deleted, so that a new topic with the same name is not read from its middle.
    pub(super) fn note_topics(&mut self, id_of: impl Fn(&str) -> Option<TopicId>) {
        for ((topic, _), position) in &mut self.positions {
            let topic_id = id_of(topic);
            if position.topic_id.is_some() && position.topic_id != topic_id {
                *position = Position::default();
                self.revision.0 += 1;
            }
            position.topic_id = topic_id;
        }
    }

    pub(super) fn partitions_at(&self, next: Next) -> Vec<TopicPartition> {
        self.positions
            .iter()
            .filter(|(_, position)| position.next == next)
            .map(|(partition, _)| partition.clone())
            .collect()
    }

    /// Moves a position without handing anything out, unless something else has moved it meanwhile.
    pub(super) fn locate(&mut self, revision: Revision, partition: &TopicPartition, from: Next, to: Next) {
        if revision == self.revision
            && let Some(position) = self.positions.get_mut(partition)
            && position.next == from
        {
            position.next = to;
        }
    }

    pub(super) fn seek(&mut self, offsets: &Offsets) -> Result<()> {
        if let Some((topic, index)) =
            offsets.keys().find(|partition| !self.positions.contains_key(*partition))
        {
            return Err(Code::WRONG_STATE
                .because(format!("partition {index} of \"{topic}\" is not assigned to this consumer")));
        }
        for (partition, offset) in offsets {
            self.positions
                .insert(partition.clone(), Position { next: Next::At(*offset), ..Default::default() });
        }
        self.revision.0 += 1;
        Ok(())
    }

    pub(crate) fn handed_out(&mut self, revision: Revision, next: &Offsets) {
        for (partition, offset) in next {
            if revision == self.revision
                && let Some(position) = self.positions.get_mut(partition)
            {
                (position.next, position.handed_out) = (Next::At(*offset), Some(*offset));
            }
        }
    }

    /// Whether the client may still be working on records.
    pub(super) fn has_unconfirmed(&self) -> bool {
        self.positions.values().any(|position| position.handed_out.is_some())
    }

    pub(super) fn confirm(&mut self) {
        for position in self.positions.values_mut() {
            position.confirmed = position.handed_out.take().or(position.confirmed);
        }
    }

    /// Notes what the group has stored, so that auto-commit never follows it with something older.
    pub(super) fn committed(&mut self, partition: &TopicPartition, offset: i64) {
        if let Some(position) = self.positions.get_mut(partition) {
            position.confirmed.take_if(|confirmed| *confirmed <= offset);
            position.handed_out.take_if(|handed_out| *handed_out <= offset);
        }
    }

    pub(super) fn confirmed_offsets(&self) -> Offsets {
        self.offsets(|position| position.confirmed)
    }

    pub(super) fn next_offsets(&self) -> Offsets {
        self.offsets(|position| if let Next::At(offset) = position.next { Some(offset) } else { None })
    }

    fn offsets(&self, pick: impl Fn(&Position) -> Option<i64>) -> Offsets {
        self.positions
            .iter()
            .filter_map(|(partition, position)| Some((partition.clone(), pick(position)?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: i64) -> Offsets {
        Offsets::from([(("t".into(), 0), offset)])
    }

    fn join(state: &mut State, member_id: &str) {
        state.joined(
            Generation { member_id: member_id.into(), id: 1 },
            vec![("t".into(), 0), ("unasked".into(), 0)],
        );
    }

    fn after_five_records() -> State {
        let mut state = State { topics: ["t".to_owned()].into(), ..Default::default() };
        join(&mut state, "me");
        state.handed_out(state.revision, &at(5));
        state
    }

    #[test]
    fn auto_commit_stays_one_response_behind() {
        let mut state = after_five_records();
        assert!(state.confirmed_offsets().is_empty());
        state.confirm();
        state.handed_out(state.revision, &at(9));
        assert_eq!((state.confirmed_offsets(), state.next_offsets()), (at(5), at(9)));
        state.committed(&("t".into(), 0), 9);
        assert!(state.confirmed_offsets().is_empty() && !state.has_unconfirmed());
    }

    #[test]
    fn a_seek_wins_over_a_read_in_flight_and_is_not_committed() {
        let mut state = after_five_records();
        let before = state.revision;
        state.seek(&at(100)).unwrap();
        state.handed_out(before, &at(9));
        state.confirm();
        assert_eq!((state.confirmed_offsets(), state.next_offsets()), (Offsets::new(), at(100)));
        assert!(state.seek(&Offsets::from([(("unasked".into(), 0), 0)])).is_err());
    }

    #[test]
    fn positions_survive_a_rebalance_but_not_an_expulsion_or_their_topic() {
        let mut state = after_five_records();
        join(&mut state, "me");
        assert_eq!(state.next_offsets(), at(5));
        join(&mut state, "me again");
        assert!(state.next_offsets().is_empty());

        let mut state = after_five_records();
        for (id, expected) in [(1, at(5)), (2, Offsets::new())] {
            state.note_topics(|_| Some(TopicId(uuid::Uuid::from_u128(id))));
            assert_eq!(state.next_offsets(), expected);
        }
    }
}
