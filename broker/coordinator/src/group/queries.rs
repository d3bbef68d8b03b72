//! The questions that change nothing. Each says whether it sees a group as it is committed or as it is now.

use std::collections::BTreeMap;

use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::GroupCoordinator;
use super::consumer::{self, group_not_found};
use super::describe::{self, GroupDescription, GroupFilter, GroupListing};
use super::describe_consumer::ConsumerGroupDescription;
use super::describe_share::ShareGroupDescription;
use super::describe_streams::StreamsGroupDescription;
use super::kind::GroupKind;
use super::offsets::{self, FetchedTopic};
use super::share::not_a_share_group;
use crate::Now;
use crate::consumer_group::{ConsumerHeartbeat, Refusal};
use crate::share_group::StatePartitions;

impl GroupCoordinator {
    /// Returns the offsets of a group: of the given partitions, or all that are committed. With `require_stable`, a partition with
    /// an open transaction is reported as unstable instead of with its earlier offset (KIP-447). This applies from the moment when
    /// the offset of the transaction is in the log, because its earlier owner was a member at that time.
    pub fn fetch_offsets(
        &self,
        group_id: &Text,
        topics: Option<&[(Text, Vec<i32>)]>,
        require_stable: bool,
    ) -> Result<Vec<FetchedTopic>, ErrorCode> {
        self.must_lead()?;
        Ok(offsets::fetch(group_id, self.durable.group(group_id), &self.shared, topics, require_stable))
    }

    /// Whether someone who fetches offsets as a member is one, by what is committed, as the offsets are. `member_id` none
    /// and `member_epoch` -1: it does not say that it is. Classic groups do not ask.
    pub fn may_fetch_offsets(
        &self,
        group_id: &str,
        member_id: Option<&Text>,
        member_epoch: i32,
    ) -> Result<(), ErrorCode> {
        self.durable
            .group(group_id)
            .map_or(Ok(()), |group| offsets::may_fetch(group, member_id, member_epoch))
    }

    /// A group as it is now.
    pub fn describe(&self, group_id: &str) -> Result<GroupDescription, ErrorCode> {
        self.must_lead()?;
        // Groups of other kinds are described by requests of their own only, and those as they are committed: one that is
        // on its way to be another kind is still what the log has.
        let live = self.live(group_id);
        let logged = self.durable.group(group_id).filter(|durable| durable.metadata.is_some());
        let former = logged
            .filter(|_| live.is_some_and(|kind| kind.as_classic().is_none()))
            .map(GroupKind::from_durable);
        let classic = former.as_ref().or(live).and_then(GroupKind::as_classic);
        Ok(classic.map_or_else(GroupDescription::not_found, GroupDescription::of))
    }

    /// A consumer group as it is committed; GROUP_ID_NOT_FOUND if there is none, or a classic one.
    pub fn describe_consumer_group(&self, group_id: &str) -> Result<ConsumerGroupDescription, ErrorCode> {
        self.must_lead()?;
        let found = self.durable.group(group_id).and_then(|group| group.consumer.as_ref());
        let group = found.ok_or(ErrorCode::GroupIdNotFound)?;
        Ok(ConsumerGroupDescription::of(group, &self.shared.topics, &self.shared.config.consumer))
    }

    /// A streams group as it is committed; GROUP_ID_NOT_FOUND if there is none, or one of another kind.
    pub fn describe_streams_group(&self, group_id: &str) -> Result<StreamsGroupDescription, ErrorCode> {
        self.must_lead()?;
        let found = self.durable.group(group_id).and_then(|group| group.streams.as_ref());
        let group = found.ok_or(ErrorCode::GroupIdNotFound)?;
        let live = self.groups.get(group_id).and_then(|group| group.kind.as_streams());
        Ok(StreamsGroupDescription::of(group, live, &self.shared.topics))
    }

    /// A share group as it is committed; GROUP_ID_NOT_FOUND if there is none, or one of another type.
    pub fn describe_share_group(&self, group_id: &Text) -> Result<ShareGroupDescription, Refusal> {
        self.must_lead().map_err(|error| Refusal::new(error, error.message()))?;
        let found = self.durable.group(group_id).ok_or_else(|| group_not_found(group_id))?;
        let group = found.share.as_ref().ok_or_else(|| not_a_share_group(group_id))?;
        Ok(ShareGroupDescription::of(group, &self.shared.topics))
    }

    /// Which share-partitions are kept for a share group now, and whether it has members; its epoch is their state epoch.
    pub fn share_partitions(&self, group_id: &Text) -> Result<(StatePartitions, bool, i32), Refusal> {
        self.must_lead().map_err(|error| Refusal::new(error, error.message()))?;
        let found = self.live(group_id).ok_or_else(|| group_not_found(group_id))?;
        let group = &found.as_share().ok_or_else(|| not_a_share_group(group_id))?.group;
        Ok((group.partitions.clone(), group.members().is_empty(), group.epoch))
    }

    /// Whether this is a share group now.
    pub fn is_share_group(&self, group_id: &str) -> bool {
        matches!(self.live(group_id), Some(GroupKind::Share(_)))
    }

    /// How many groups there are now, by type and state.
    pub fn counts(&self) -> BTreeMap<(&'static str, &'static str), usize> {
        let mut counts = BTreeMap::new();
        for group in self.groups.values().filter(|group| !group.is_deleted) {
            *counts.entry(describe::type_and_state(&group.kind)).or_default() += 1;
        }
        counts
    }

    /// The groups that pass the filter now, by id.
    pub fn list(&self, filter: &GroupFilter) -> Result<Vec<GroupListing>, ErrorCode> {
        self.must_lead()?;
        Ok(describe::list(self.groups.values().filter(|group| !group.is_deleted), filter))
    }

    /// Estimated memory for the members of a group now. Their description has about that size at most.
    pub fn members_bytes(&self, group_id: &str) -> usize {
        self.groups.get(group_id).map_or(0, |group| group.kind.memory_bytes())
    }

    /// Patterns that must be compared with the topics before a heartbeat: a new one, and all of the group from time to time. Give what they
    /// match with the heartbeat. Most heartbeats need none.
    pub fn patterns_to_match(&self, now: Now, command: &ConsumerHeartbeat) -> Vec<Text> {
        let group = self.groups.get(&command.group_id).and_then(|group| group.kind.as_consumer());
        consumer::patterns_to_match(group, now, &self.shared.config, self.shared.topics.version(), command)
    }

    fn must_lead(&self) -> Result<(), ErrorCode> {
        if self.leading { Ok(()) } else { Err(ErrorCode::NotCoordinator) }
    }
}
