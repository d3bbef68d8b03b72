//! Applies a new metadata image to the replicas of this broker: creates, changes, removes or sets them aside.
//!
//! Only one task does this, the one that follows the metadata log, and in the order of that log. If an image creates or deletes very many
//! replicas, it leaves most of the work on disk to `backlog`.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use ottla_log::Log;
use ottla_metadata::image::{MetadataDelta, MetadataImage, PartitionImage, TopicImage};
use ottla_metadata::{config, internal_topics};
use ottla_proto::metadata::ResourceType;
use ottla_replica::on_disk::Fate;
use uuid::Uuid;

use super::backlog::AT_ONCE_MAX;
use super::directories::{CORDONED, Damaged, Directories, Loaded, Renamed};
use super::loading::open_cut;
use super::manager::{ReplicaManager, TopicReplicas};
use super::partition::{Partition, Removed};
use super::rules::Rules;
use super::shared::PartitionId;
use super::unmade::Attempt;

impl ReplicaManager {
    /// Takes over a new image: creates, changes and removes replicas. In the order of the metadata log, each delta once;
    /// without a delta (a snapshot) everything is compared. Blocks on the disk: call it from a blocking thread.
    pub fn apply_image(&self, new: &Arc<MetadataImage>, delta: Option<&MetadataDelta>) {
        let mut has_applied = self.applying.lock();
        let old = self.image.swap(Arc::clone(new));
        *self.shared.others.lock() = self.others_with_a_lease(&old, new);
        self.tell_store_of_cluster(new);
        let changes = Changes::between(&old, new, delta.filter(|_| *has_applied));
        let is_first = !std::mem::replace(&mut *has_applied, true);
        let mut renamed = Renamed::default();
        if is_first {
            // Before anything is made: a stray may lie where a new replica of the same name is to be.
            self.sort_out_found(new, &mut renamed);
        }
        self.remove_topics(&changes.removed_topics, &mut renamed);
        // Before new replicas take these names: a crash must not bring an old one back in the place of a new one.
        self.directories.finish_renaming(&self.shared, &mut renamed);
        let mut topics: Vec<&TopicImage> =
            changes.changed_topics.iter().filter_map(|id| new.topic_by_id((*id).into())).collect();
        topics.sort_by_key(|topic| topic.partitions.len());
        // The first image has to claim the logs that were found, and nobody is served before it.
        let mut creations_left = if is_first { usize::MAX } else { AT_ONCE_MAX };
        for topic in topics {
            self.apply_topic(new, topic, changes.configs.is_some(), &mut creations_left, &mut renamed);
        }
        // These have moved to other brokers. Their partitions still exist, so only a later image can use their names.
        self.directories.finish_renaming(&self.shared, &mut renamed);
        if let Some(configs) = &changes.configs {
            self.apply_configs(new, configs);
            self.tell_cleanup(has_applied.then_some(&*old), new);
        }
        if is_first {
            self.resume_moves();
        }
        drop(has_applied);
        if changes.brokers_changed {
            self.tick();
        }
    }

    /// Other brokers that may have a lease: those that are not fenced, and those that were removed without being fenced first.
    fn others_with_a_lease(&self, old: &MetadataImage, new: &MetadataImage) -> Arc<[i32]> {
        let (now_ms, lease_ms) = (self.shared.grant.clock().monotonic_ms(), self.shared.grant.lease_ms());
        let mut removed = self.removed_brokers.lock();
        for id in unfenced(old).filter(|id| new.broker((*id).into()).is_none()) {
            removed.add(now_ms, id, lease_ms);
        }
        let own = self.shared.options.broker_id;
        unfenced(new).chain(removed.with_a_lease(now_ms)).filter(|id| *id != own).collect()
    }

    fn apply_topic(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        configs_changed: bool,
        creations_left: &mut usize,
        renamed: &mut Renamed,
    ) {
        let id = topic.id.0;
        let known = self.topic_by_id(id);
        let own = self.shared.options.broker_id;
        let mut partitions = known.as_ref().map_or_else(HashMap::new, |known| known.partitions.clone());
        let rules = LazyCell::new(|| self.rules(image, &topic.name, known.as_deref(), configs_changed));
        let may_wait = !internal_topics::is_needed_by_cluster(&topic.name);
        // Deleted replicas may still have the names of its directories.
        let is_in_backlog = self.backlog.lock().has(&topic.name);
        let (mut assigned, mut waiting) = (Vec::new(), BTreeSet::new());
        for (index, partition) in (0i32..).zip(&topic.partitions) {
            let is_here = partition.replicas.iter().any(|replica| replica.0 == own);
            if !is_here {
                if let Some(moved) = partitions.remove(&index) {
                    Self::delete(&topic.name, moved.id(), moved.remove(), renamed);
                }
                continue;
            }
            if may_wait && !partitions.contains_key(&index) {
                if is_in_backlog || *creations_left == 0 {
                    waiting.insert(index);
                    continue;
                }
                *creations_left -= 1;
            }
            let replica = partitions
                .entry(index)
                .or_insert_with(|| self.create(id, &topic.name, index, &rules, partition));
            assigned.push((Arc::clone(replica), partition));
        }
        if !waiting.is_empty() {
            self.backlog.lock().add(&topic.name, None);
            self.backlog_grew.notify_one();
        }
        let topic_replicas = Arc::new(TopicReplicas {
            id,
            name: Arc::clone(&topic.name),
            partition_count: topic.partitions.len(),
            partitions,
            waiting,
        });
        // Findable before it has a role: the role's effects (fetchers, proposals) look it up.
        {
            let mut topics = self.topics.write();
            topics.by_name.insert(Arc::clone(&topic_replicas.name), id);
            topics.by_id.insert(id, topic_replicas);
        }
        for (replica, partition) in assigned {
            self.replace_damaged_later(&replica, &rules, partition);
            replica.assign_as(partition, &rules);
            self.tell_log_if_asked(image, &replica, partition);
        }
    }

    /// Creates up to `count_max` replicas of a topic that wait in the backlog, and returns how many. The caller holds `applying`.
    pub(super) fn create_waiting(&self, name: &str, count_max: usize) -> usize {
        let Some(known) = self.topic_by_name(name).filter(|known| !known.waiting.is_empty()) else {
            return 0;
        };
        let (image, id) = (self.image(), known.id);
        let rules = self.rules(&image, name, Some(&known), false);
        let create = |index: &i32| {
            let partition = image.partition(id.into(), *index)?;
            Some((self.create(id, &known.name, *index, &rules, partition), partition))
        };
        let created: Vec<_> = known.waiting.iter().take(count_max).filter_map(create).collect();
        // Otherwise each turn would copy the list of all its replicas.
        drop(known);
        if let Some(topic) = self.topics.write().by_id.get_mut(&id) {
            let topic = Arc::make_mut(topic);
            for (replica, _) in &created {
                topic.waiting.remove(&replica.index());
                topic.partitions.insert(replica.index(), Arc::clone(replica));
            }
        }
        for (replica, partition) in &created {
            replica.lock().refused.note_all_first_batches(self.shared.grant.now().ms);
            replica.assign_as(partition, &rules);
            self.tell_log_if_asked(&image, replica, partition);
        }
        // No new image makes the broker report their directories.
        self.shared.placement_changed.notify_one();
        created.len()
    }

    fn rules(
        &self,
        image: &MetadataImage,
        topic: &str,
        known: Option<&TopicReplicas>,
        is_new: bool,
    ) -> Arc<Rules> {
        let existing = known.and_then(|known| known.partitions.values().next()).filter(|_| !is_new);
        existing.map_or_else(
            || Arc::new(Rules::of(image, &self.properties, self.shared.options.broker_id, topic)),
            |partition| partition.rules(),
        )
    }

    fn create(
        &self,
        topic_id: Uuid,
        topic: &Arc<str>,
        index: i32,
        rules: &Arc<Rules>,
        partition: &PartitionImage,
    ) -> Arc<Partition> {
        let id = PartitionId { topic_id, index };
        let loaded = self.found.lock().take(&id);
        // Whatever was not found as it was. Of a log that is opened later it is known then.
        let is_short = loaded.as_ref().is_some_and(|loaded| loaded.is_short && !loaded.is_to_retry);
        let was_never_flushed = loaded.as_ref().is_some_and(|loaded| loaded.was_never_flushed);
        if let Some(Loaded { is_to_retry: true, checkpointed, .. }) = &loaded {
            let end_offset = checkpointed.high_watermark.max(checkpointed.recovery_point);
            self.unmade.lock().insert(id, Attempt::to_open(end_offset));
        }
        let mut waits_for_others = None;
        let (log, log_dir, checkpointed) = match loaded {
            Some(Loaded { damaged: Some(damaged), log_dir, checkpointed, .. }) => {
                let log = self.replace_damaged(&damaged, topic, index, rules, partition);
                waits_for_others = (!self.is_another_in_sync(partition)).then_some(damaged);
                // A log that was cut there has the committed records from its leader again.
                let kept = if log.is_none() { Some(checkpointed) } else { None };
                (log.map(Box::new), log_dir, kept)
            }
            Some(loaded) => (loaded.log, loaded.log_dir, Some(loaded.checkpointed)),
            None if self
                .directories
                .is_missing(partition.directory(self.shared.options.broker_id.into())) =>
            {
                tracing::error!(
                    topic = &**topic,
                    partition = index,
                    "this replica's log directory is not available; the partition is offline on this broker"
                );
                (None, Directories::without_directory(), None)
            }
            None => {
                let created = self.make_log(topic, id, rules);
                if created.is_to_retry {
                    self.unmade.lock().insert(id, Attempt::to_make());
                }
                (created.log.map(Box::new), created.log_dir, None)
            }
        };
        tracing::debug!(topic = &**topic, partition = index, replicas = ?partition.replicas, "this broker has a replica of the partition");
        let replica = Partition::new(
            Arc::clone(&self.shared),
            Arc::clone(topic),
            id,
            Arc::clone(rules),
            log,
            log_dir,
            (checkpointed, ottla_metadata::tier::recovered(&self.image(), topic_id.into(), index)),
        );
        let mut state = replica.lock();
        (state.is_short, state.was_never_flushed) = (is_short, was_never_flushed);
        state.damaged = waits_for_others;
        drop(state);
        Arc::new(replica)
    }

    fn is_another_in_sync(&self, partition: &PartitionImage) -> bool {
        partition.isr.iter().any(|replica| replica.0 != self.shared.options.broker_id)
    }

    /// Brings back a damaged replica that was the only one in sync when the broker started, as soon as another one is in sync.
    fn replace_damaged_later(&self, replica: &Partition, rules: &Rules, partition: &PartitionImage) {
        if !self.is_another_in_sync(partition) {
            return;
        }
        let Some(damaged) = replica.lock().damaged.take() else { return };
        if let Some(log) = self.replace_damaged(&damaged, replica.topic(), replica.index(), rules, partition)
        {
            replica.take_log(Box::new(log), replica.log_dir());
        }
    }

    /// A log of which records are damaged that were on disk once (I29). If another replica is in sync, the log is cut and gets
    /// them from there. If there is none, they may be the only copy: the partition is offline, and its files are as they were.
    fn replace_damaged(
        &self,
        damaged: &Damaged,
        topic: &str,
        index: i32,
        rules: &Rules,
        partition: &PartitionImage,
    ) -> Option<Log> {
        if !self.is_another_in_sync(partition) {
            tracing::error!(
                topic,
                partition = index,
                reason = damaged.reason,
                "records on disk are damaged, and no other replica is in sync: this replica is \
                 offline until one is. `ottla log dump` shows where. Restore the files or, to discard everything after \
                 the damage, stop the node, remove recovery-point-offset-checkpoint in the log directory, \
                 and start it again"
            );
            return None;
        }
        tracing::error!(
            topic,
            partition = index,
            reason = damaged.reason,
            "records on disk are damaged: truncating the log there and copying them from the leader"
        );
        match open_cut(damaged, rules, &damaged.path) {
            Ok(log) => Some(log),
            Err(error) => {
                tracing::error!(topic, partition = index, %error, "cannot open a damaged log; its partition is offline");
                None
            }
        }
    }

    fn apply_configs(&self, image: &MetadataImage, changed: &ChangedConfigs) {
        self.shared.throttles.apply(image, &self.properties, self.shared.options.broker_id);
        self.apply_tier_limits();
        self.directories.apply_cordons(config::broker_value(
            image,
            &self.properties,
            Some(self.shared.options.broker_id),
            CORDONED,
        ));
        let topics: Vec<Arc<TopicReplicas>> = {
            let known = self.topics.read();
            match changed {
                ChangedConfigs::All => known.by_id.values().cloned().collect(),
                ChangedConfigs::Topics(names) => {
                    let ids = names.iter().filter_map(|name| known.by_name.get(name.as_str()));
                    ids.filter_map(|id| known.by_id.get(id)).cloned().collect()
                }
            }
        };
        for topic in topics {
            let rules =
                Arc::new(Rules::of(image, &self.properties, self.shared.options.broker_id, &topic.name));
            // The partitions share their rules, which can have long lists. So we compare them once.
            let mut compared = (Arc::clone(&rules), true);
            for partition in topic.partitions.values() {
                let old = partition.rules();
                if !Arc::ptr_eq(&old, &compared.0) {
                    let is_same = *old == *rules;
                    compared = (old, is_same);
                }
                if !compared.1 {
                    partition.set_rules(&rules);
                }
            }
        }
    }

    fn remove_topics(&self, ids: &[Uuid], renamed: &mut Renamed) {
        let mut topics: Vec<_> = ids.iter().filter_map(|id| self.take_topic(*id)).collect();
        topics.sort_by_key(|topic| topic.partitions.len());
        for (count, partition) in topics.iter().flat_map(|topic| topic.partitions.values()).enumerate() {
            let (topic, id, removed) = (partition.topic(), partition.id(), partition.remove());
            if count >= AT_ONCE_MAX
                && !internal_topics::is_needed_by_cluster(topic)
                && self.backlog.lock().has_room()
            {
                self.backlog.lock().add(topic, Some((id, removed)));
                self.backlog_grew.notify_one();
            } else {
                Self::delete(topic, id, removed, renamed);
            }
        }
    }

    fn take_topic(&self, id: Uuid) -> Option<Arc<TopicReplicas>> {
        let mut topics = self.topics.write();
        let topic = topics.by_id.remove(&id)?;
        if topics.by_name.get(&topic.name) == Some(&id) {
            topics.by_name.remove(&topic.name);
        }
        Some(topic)
    }

    /// The replica goes: its directory is renamed at once and removed after `log.segment.delete.delay.ms`.
    pub(super) fn delete(topic: &str, id: PartitionId, removed: Removed, renamed: &mut Renamed) {
        let Removed { log, log_dir, leaving } = removed;
        let log = log.map(|log| *log);
        Directories::delete(topic, id, log, &log_dir, renamed);
        if let Some((log, log_dir)) = leaving {
            Directories::delete(topic, id, Some(*log), &log_dir, renamed);
        }
    }

    /// With the first image: what it does not give this broker belongs to topics that were deleted, or moved, while this broker
    /// was down. It is never served, and, as with Kafka, never removed: who deleted the topic may have meant another cluster's.
    fn sort_out_found(&self, image: &MetadataImage, renamed: &mut Renamed) {
        let own = self.shared.options.broker_id;
        let topic_of = |id: &PartitionId| {
            let partition = image.partition(id.topic_id.into(), id.index)?;
            let is_here = partition.replicas.iter().any(|replica| replica.0 == own);
            image.topic_by_id(id.topic_id.into()).filter(|_| is_here).map(|topic| &*topic.name)
        };
        let others = self.found.lock().sort_out(topic_of);
        for (id, loaded, fate) in others {
            if fate == Fate::Remove {
                let Loaded { topic, log, log_dir, .. } = loaded;
                tracing::warn!(topic, partition = id.index, directory = %log_dir.path().display(),
                    "the replica is in two directories because a move was interrupted; removing the redundant copy");
                Directories::delete(&topic, id, log.map(|log| *log), &log_dir, renamed);
            } else {
                Directories::set_aside(id, &loaded, renamed);
            }
        }
    }
}

/// Brokers that are not fenced.
fn unfenced(image: &MetadataImage) -> impl Iterator<Item = i32> + '_ {
    image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id.0)
}

/// What an image changes for replicas.
struct Changes {
    removed_topics: Vec<Uuid>,
    changed_topics: Vec<Uuid>,
    configs: Option<ChangedConfigs>,
    brokers_changed: bool,
}

/// Whose rules may be others now. One topic's config does not make a broker look at all others.
enum ChangedConfigs {
    All,
    Topics(Vec<String>),
}

impl ChangedConfigs {
    fn of(delta: &MetadataDelta) -> Option<Self> {
        let of_kind =
            |kind: ResourceType| delta.configs.iter().filter(move |one| one.kind == i32::from(kind));
        // Both hold properties of brokers, which are the defaults of topics. No rule depends on the settings of a group.
        if of_kind(ResourceType::Broker).chain(of_kind(ResourceType::Beginning)).next().is_some() {
            return Some(Self::All);
        }
        let names: Vec<String> = of_kind(ResourceType::Topic).map(|one| one.name.clone()).collect();
        (!names.is_empty()).then_some(Self::Topics(names))
    }
}

impl Changes {
    fn between(old: &MetadataImage, new: &MetadataImage, delta: Option<&MetadataDelta>) -> Self {
        if let Some(delta) = delta {
            let (changed_topics, removed_topics) =
                delta.topics.iter().map(|id| id.0).partition(|id| new.topic_by_id((*id).into()).is_some());
            return Self {
                removed_topics,
                changed_topics,
                configs: ChangedConfigs::of(delta),
                brokers_changed: !delta.brokers.is_empty(),
            };
        }
        let now: HashSet<Uuid> = new.topics().map(|topic| topic.id.0).collect();
        let removed_topics = old.topics().map(|topic| topic.id.0).filter(|id| !now.contains(id)).collect();
        Self {
            removed_topics,
            changed_topics: now.into_iter().collect(),
            configs: Some(ChangedConfigs::All),
            brokers_changed: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::image::ConfigResource;

    use super::*;

    #[test]
    fn only_properties_of_brokers_change_the_rules_of_all_topics() {
        let changed = |kinds: &[ResourceType]| {
            let configs = kinds.iter().map(|kind| ConfigResource::new(*kind, "1")).collect();
            ChangedConfigs::of(&MetadataDelta { configs, ..Default::default() })
        };
        assert!(changed(&[ResourceType::Group, ResourceType::ClientMetrics, ResourceType::Tier]).is_none());
        let of_topic = changed(&[ResourceType::Group, ResourceType::Topic]);
        assert!(matches!(of_topic, Some(ChangedConfigs::Topics(names)) if names == ["1"]));
        for kind in [ResourceType::Broker, ResourceType::Beginning] {
            assert!(matches!(changed(&[ResourceType::Topic, kind]), Some(ChangedConfigs::All)));
        }
    }
}
