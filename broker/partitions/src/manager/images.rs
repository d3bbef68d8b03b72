//! Applies a new metadata image to the replicas of this broker: creates, changes, removes or sets them aside.
//!
//! Only one task does this, the one that follows the metadata log, and in the order of that log. If an image creates or deletes very many
//! replicas, it leaves most of the work on disk to `backlog`.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use ottla_ids::BrokerId;
use ottla_link::simulation::{Rule, is_off};
use ottla_metadata::image::{MetadataDelta, MetadataImage, TopicImage};
use ottla_metadata::{config, internal_topics};
use ottla_proto::metadata::ResourceType;
use ottla_replica::RemovedBrokers;
use ottla_replica::on_disk::Fate;
use ottla_tier_store::Owner;
use parking_lot::MutexGuard;
use uuid::Uuid;

use super::backlog::AT_ONCE_MAX;
use super::log_reports::LogReporter;
use super::{ReplicaManager, TopicReplicas};
use crate::directories::{CORDONED, Directories, Loaded, Renamed};
use crate::rules::Rules;
use crate::shared::PartitionId;

impl ReplicaManager {
    /// Takes over a new image: creates, changes and removes replicas. In the order of the metadata log, each delta once;
    /// without a delta (a snapshot) everything is compared. Blocks on the disk: call it from a blocking thread.
    pub fn apply_image(&self, new: &Arc<MetadataImage>, delta: Option<&MetadataDelta>) {
        let brokers_changed = self.image_applier().apply(new, delta);
        if brokers_changed {
            self.tick();
        }
    }

    /// Waits until nobody else changes the set of replicas.
    pub(super) fn image_applier(&self) -> ImageApplier<'_> {
        ImageApplier { manager: self, applied: self.applying.lock() }
    }
}

/// What earlier images have left for the next one.
#[derive(Debug, Default)]
pub(super) struct Applied {
    has_image: bool,
    removed_brokers: RemovedBrokers,
}

/// Creates and removes replicas and gives them their roles. It holds a lock, so there is only one at a time.
pub(super) struct ImageApplier<'a> {
    manager: &'a ReplicaManager,
    applied: MutexGuard<'a, Applied>,
}

impl ImageApplier<'_> {
    pub(super) fn unlock_fair(self) {
        MutexGuard::unlock_fair(self.applied);
    }

    /// Returns whether brokers have changed.
    fn apply(&mut self, new: &Arc<MetadataImage>, delta: Option<&MetadataDelta>) -> bool {
        let old = self.manager.image.swap(Arc::clone(new));
        let others = self.others_with_a_lease(&old, new);
        *self.manager.shared.others.lock() = others;
        self.tell_store_of_cluster(new);
        let changes = Changes::between(&old, new, delta.filter(|_| self.applied.has_image));
        let is_first = !std::mem::replace(&mut self.applied.has_image, true);
        let mut renamed = Renamed::default();
        if is_first {
            // Before anything is made: a stray may lie where a new replica of the same name is to be.
            self.sort_out_found(new, &mut renamed);
        }
        self.remove_topics(&changes.removed_topics, &mut renamed);
        // Before new replicas take these names: a crash must not bring an old one back in the place of a new one.
        self.manager.directories.finish_renaming(&self.manager.shared, &mut renamed);
        let mut topics: Vec<&TopicImage> =
            changes.changed_topics.iter().filter_map(|id| new.topic_by_id((*id).into())).collect();
        topics.sort_by_key(|topic| topic.partitions.len());
        // The first image has to claim the logs that were found, and nobody is served before it.
        let mut creations_left = if is_first { usize::MAX } else { AT_ONCE_MAX };
        for topic in topics {
            let earlier = old.topic_by_id(topic.id).filter(|_| changes.configs.is_none());
            self.apply_topic(new, topic, earlier, &mut creations_left, &mut renamed);
        }
        // These have moved to other brokers. Their partitions still exist, so only a later image can use their names.
        self.manager.directories.finish_renaming(&self.manager.shared, &mut renamed);
        if let Some(configs) = &changes.configs {
            self.apply_configs(new, configs);
            self.tell_cleanup((!is_first).then_some(&*old), new);
        }
        if is_first {
            self.manager.resume_moves();
            // If this image is late, a broker with one directory has already found that it has nothing to report.
            let own = self.manager.shared.options.broker_id;
            if new.partitions_of(own).any(|(_, _, partition)| !new.is_replica_online(partition, own)) {
                self.manager.shared.placement_changed.notify_one();
            }
        }
        changes.brokers_changed
    }

    /// Other brokers that may have a lease: those that are not fenced, and those that were removed without being fenced first.
    fn others_with_a_lease(&mut self, old: &MetadataImage, new: &MetadataImage) -> Arc<[BrokerId]> {
        let (now_ms, lease_ms) =
            (self.manager.shared.grant.clock().monotonic_ms(), self.manager.shared.grant.lease_ms());
        let removed = &mut self.applied.removed_brokers;
        for id in unfenced(old).filter(|id| new.broker(*id).is_none()) {
            removed.add(now_ms, id, lease_ms);
        }
        let own = self.manager.shared.options.broker_id;
        unfenced(new).chain(removed.with_a_lease(now_ms)).filter(|id| *id != own).collect()
    }

    /// `earlier` is the topic in the last image, unless it is new or its settings may have changed.
    fn apply_topic(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        earlier: Option<&TopicImage>,
        creations_left: &mut usize,
        renamed: &mut Renamed,
    ) {
        let id = topic.id.0;
        let known = self.manager.topic_by_id(id);
        let own = self.manager.shared.options.broker_id;
        let mut partitions =
            known.as_ref().map_or_else(Cow::default, |known| Cow::Borrowed(&known.partitions));
        let rules = LazyCell::new(|| self.rules(image, &topic.name, known.as_deref(), earlier.is_none()));
        let may_wait = !internal_topics::is_needed_by_cluster(&topic.name);
        // Deleted replicas may still have the names of its directories.
        let is_in_backlog = self.manager.backlog.lock().has(&topic.name);
        let (mut assigned, mut waiting) = (Vec::new(), BTreeSet::new());
        let mut earlier_partitions = earlier.into_iter().flat_map(|earlier| &earlier.partitions);
        for (index, partition) in (0i32..).zip(&topic.partitions) {
            // When a broker returns, each image changes a few partitions of many large topics.
            let is_same = earlier_partitions.next().is_some_and(|earlier| Arc::ptr_eq(earlier, partition));
            if is_same && known.as_ref().is_some_and(|known| !known.waiting.contains(&index)) {
                continue;
            }
            let is_here = partition.replicas.contains(&own);
            if !is_here {
                if partitions.contains_key(&index)
                    && let Some(moved) = partitions.to_mut().remove(&index)
                {
                    moved.remove().delete(&topic.name, moved.id(), renamed);
                }
                continue;
            }
            if let Some(replica) = partitions.get(&index) {
                assigned.push((Arc::clone(replica), partition));
                continue;
            }
            if may_wait {
                if is_in_backlog || *creations_left == 0 {
                    waiting.insert(index);
                    continue;
                }
                *creations_left -= 1;
            }
            let replica = self.manager.factory().create(image, id, &topic.name, index, &rules, partition);
            partitions.to_mut().insert(index, Arc::clone(&replica));
            assigned.push((replica, partition));
        }
        if !waiting.is_empty() {
            self.manager.backlog.lock().add(&topic.name, None);
            self.manager.backlog_grew.notify_one();
        }
        let partition_count = topic.partitions.len();
        let has_same_replicas = matches!(partitions, Cow::Borrowed(_))
            && known
                .as_ref()
                .is_some_and(|known| known.partition_count == partition_count && known.waiting == waiting);
        // Findable before it has a role: the role's effects (fetchers, proposals) look it up.
        if !has_same_replicas {
            let (name, partitions) = (Arc::clone(&topic.name), partitions.into_owned());
            let topic_replicas = Arc::new(TopicReplicas { id, name, partition_count, partitions, waiting });
            let mut topics = self.manager.topics.write();
            topics.by_name.insert(Arc::clone(&topic_replicas.name), id);
            topics.by_id.insert(id, topic_replicas);
        }
        for (replica, partition) in assigned {
            self.manager.factory().replace_damaged_later(&replica, &rules, partition);
            replica.assign_as(partition, &rules);
            LogReporter { image, replica: &replica, partition }.queue_if_asked();
        }
    }

    /// Creates up to `count_max` replicas of a topic that wait in the backlog, and returns how many.
    pub(super) fn create_waiting(&self, name: &str, count_max: usize) -> usize {
        let Some(known) = self.manager.topic_by_name(name).filter(|known| !known.waiting.is_empty()) else {
            return 0;
        };
        let (image, id) = (self.manager.image(), known.id);
        let rules = self.rules(&image, name, Some(&known), false);
        let create = |index: &i32| {
            let partition = image.partition(id.into(), *index)?;
            Some((
                self.manager.factory().create(&image, id, &known.name, *index, &rules, partition),
                partition,
            ))
        };
        let created: Vec<_> = known.waiting.iter().take(count_max).filter_map(create).collect();
        // Otherwise each turn would copy the list of all its replicas.
        drop(known);
        if let Some(topic) = self.manager.topics.write().by_id.get_mut(&id) {
            let topic = Arc::make_mut(topic);
            for (replica, _) in &created {
                topic.waiting.remove(&replica.index());
                topic.partitions.insert(replica.index(), Arc::clone(replica));
            }
        }
        for (replica, partition) in &created {
            replica.lock().refused.note_all_first_batches(self.manager.shared.grant.now().ms);
            replica.assign_as(partition, &rules);
            LogReporter { image: &image, replica, partition }.queue_if_asked();
        }
        // No new image makes the broker report their directories. With only one, it would look at all replicas after each turn for nothing.
        if self.manager.directories.all().len() > 1 {
            self.manager.shared.placement_changed.notify_one();
        }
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
            || {
                Arc::new(Rules::of(
                    image,
                    &self.manager.properties,
                    self.manager.shared.options.broker_id,
                    topic,
                ))
            },
            |partition| partition.rules(),
        )
    }

    fn apply_configs(&self, image: &MetadataImage, changed: &ChangedConfigs) {
        self.manager.shared.throttles.apply(
            image,
            &self.manager.properties,
            self.manager.shared.options.broker_id,
        );
        self.apply_tier_limits();
        self.manager.directories.apply_cordons(config::broker_value(
            image,
            &self.manager.properties,
            Some(self.manager.shared.options.broker_id.0),
            CORDONED,
        ));
        let topics: Vec<Arc<TopicReplicas>> = {
            let known = self.manager.topics.read();
            match changed {
                ChangedConfigs::All => known.by_id.values().cloned().collect(),
                ChangedConfigs::Topics(names) => {
                    let ids = names.iter().filter_map(|name| known.by_name.get(name.as_str()));
                    ids.filter_map(|id| known.by_id.get(id)).cloned().collect()
                }
            }
        };
        for topic in topics {
            let rules = Arc::new(Rules::of(
                image,
                &self.manager.properties,
                self.manager.shared.options.broker_id,
                &topic.name,
            ));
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

    fn tell_store_of_cluster(&self, image: &MetadataImage) {
        if let Some(store) = &self.manager.shared.options.tier {
            let generation = ottla_metadata::tier::owner_generation(image);
            store.ownership().set_cluster(Owner { generation, cluster_id: image.cluster_id().to_owned() });
            if ottla_metadata::tier::has_claimed_store(image) {
                store.ownership().set_claimed();
            }
        }
    }

    /// Gives the store the limits that can change while the broker runs.
    fn apply_tier_limits(&self) {
        let Some(store) = &self.manager.shared.options.tier else { return };
        let image = self.manager.image();
        let rate = |name| {
            crate::throttles::rate(
                &image,
                &self.manager.properties,
                self.manager.shared.options.broker_id,
                name,
            )
        };
        store.copy_throttle.set_rate(rate("remote.log.manager.copy.max.bytes.per.second"));
        store.fetch_throttle.set_rate(rate("remote.log.manager.fetch.max.bytes.per.second"));
        store.cache().set_downloads_max(
            usize::try_from(self.manager.current_number("remote.log.reader.threads")).unwrap_or(1),
        );
    }

    /// Says that nothing is deleted or compacted: at the start, `old` being none, and whenever that changes.
    fn tell_cleanup(&self, old: Option<&MetadataImage>, new: &MetadataImage) {
        let is_on = self.manager.cleans_up_in(new);
        if old.is_some_and(|old| self.manager.cleans_up_in(old) == is_on) {
            return;
        }
        if !is_on {
            tracing::warn!(
                "ottla.cleanup.enable is false: no old records are deleted or compacted, and the disks will \
                 fill up. Once the topics' settings are correct, confirm them: ottla config set --cluster \
                 ottla.cleanup.enable=true"
            );
        } else if old.is_some() {
            tracing::info!(
                "ottla.cleanup.enable is true: old records are deleted and compacted as configured for their \
                 topics"
            );
        }
    }

    fn remove_topics(&self, ids: &[Uuid], renamed: &mut Renamed) {
        let mut topics: Vec<_> = ids.iter().filter_map(|id| self.take_topic(*id)).collect();
        topics.sort_by_key(|topic| topic.partitions.len());
        for (count, partition) in topics.iter().flat_map(|topic| topic.partitions.values()).enumerate() {
            let (topic, id, removed) = (partition.topic(), partition.id(), partition.remove());
            if count >= AT_ONCE_MAX
                && !internal_topics::is_needed_by_cluster(topic)
                && self.manager.backlog.lock().has_room()
            {
                self.manager.backlog.lock().add(topic, Some((id, removed)));
                self.manager.backlog_grew.notify_one();
            } else {
                removed.delete(topic, id, renamed);
            }
        }
    }

    fn take_topic(&self, id: Uuid) -> Option<Arc<TopicReplicas>> {
        let mut topics = self.manager.topics.write();
        let topic = topics.by_id.remove(&id)?;
        if topics.by_name.get(&topic.name) == Some(&id) {
            topics.by_name.remove(&topic.name);
        }
        Some(topic)
    }

    /// With the first image: what it does not give this broker belongs to topics that were deleted, or moved, while this broker
    /// was down. It is never served, and, as with Kafka, never removed: who deleted the topic may have meant another cluster's.
    fn sort_out_found(&self, image: &MetadataImage, renamed: &mut Renamed) {
        let own = self.manager.shared.options.broker_id;
        let topic_of = |id: &PartitionId| {
            let partition = image.partition(id.topic_id.into(), id.index)?;
            let is_here = partition.replicas.contains(&own);
            image.topic_by_id(id.topic_id.into()).filter(|_| is_here).map(|topic| &*topic.name)
        };
        let others = self.manager.found.lock().sort_out(topic_of);
        for (id, loaded, fate) in others {
            if fate == Fate::Remove {
                let Loaded { topic, log, log_dir, .. } = loaded;
                tracing::warn!(topic, partition = id.index, directory = %log_dir.path().display(),
                    "the replica is in two log directories; removing this copy, because the other one has all its records");
                Directories::delete(&topic, id, log.map(|log| *log), &log_dir, renamed);
            } else if !is_off(Rule::SetStraysAside) {
                Directories::set_aside(id, &loaded, renamed);
            }
        }
    }
}

/// Brokers that are not fenced.
fn unfenced(image: &MetadataImage) -> impl Iterator<Item = BrokerId> + '_ {
    image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id)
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
