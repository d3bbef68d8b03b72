//! A cluster that only reads the store of another one (`ottla.tier.read.only`).
//!
//! Its first broker creates and deletes topics as the other cluster's catalog says. Each partition has one replica with an empty log.
//! When the other cluster's notes about the partition change, the leader lists its objects, and moves the empty log behind them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ottla_ids::Offset;
use ottla_link::log_limit::LogLimit;
use ottla_link::{Clock, ControllerClient, SubmitError};
use ottla_metadata::image::MetadataImage;
use ottla_metadata::tier::{read_only_topic, tiered_topics};
use ottla_proto::controller::{
    CreatePartitions, CreatedTopic, DeleteTopics, NewPartitions, RestoreTopics, TopicName,
};
use ottla_proto::tier::{Catalog, CatalogTopic, Recovered};
use ottla_replica::Input;
use ottla_tier::{Extent, Folder, Part, TierIndex, valid_end_offset};
use ottla_tier_store::{StoreError, TierStore};

use super::leader::{TierLeader, with_valid_offsets};
use super::replica::Told;
use super::{is_first_broker, on_disk, rounds};
use crate::manager::ReplicaManager;
use crate::partition::State;
use crate::waiter::Wakes;

pub(super) async fn run(manager: &Arc<ReplicaManager>, store: &TierStore, controller: &ControllerClient) {
    let mut rounds = rounds(manager);
    loop {
        rounds.tick().await;
        match round(manager, store, controller).await {
            // The store logs an outage.
            Ok(()) | Err(StoreError::Store(_)) => {}
            Err(error) => warn("", &error.to_string()),
        }
    }
}

fn warn(topic: &str, error: &str) {
    static FAILED: LogLimit = LogLimit::of_troubles();
    if let Some(left_out) = FAILED.line(&topic) {
        tracing::warn!(topic, error, left_out, "cannot follow the cluster that owns tiered storage");
    }
}

async fn round(
    manager: &Arc<ReplicaManager>,
    store: &TierStore,
    controller: &ControllerClient,
) -> Result<(), StoreError> {
    let image = manager.image();
    let Some(origin) = store.notes().origin(image.cluster_id()).await? else {
        warn("", "the store has no catalog yet; check ottla.tier.url");
        return Ok(());
    };
    if is_first_broker(manager)
        && let Err(error) = follow_topics(&image, &origin.catalog, controller).await
    {
        warn("", &error.to_string());
    }
    let (notes, _) = store.notes().origin_notes(&origin).await?;
    let (manager, missed, at) = (Arc::clone(manager), store.cache().take_missed(), Instant::now());
    on_disk(move || {
        let topics: HashMap<&[u8], &CatalogTopic> =
            origin.catalog.topics.iter().map(|topic| (&*topic.topic_id, topic)).collect();
        for partition in manager.partitions() {
            let Some(topic) = topics.get(&partition.topic_id().as_bytes()[..]) else { continue };
            let state = &mut *partition.lock();
            let Some(tier) = state.tier.as_deref_mut() else { continue };
            let folder = tier.folder(partition.id());
            let told = Told {
                note: notes.of(&folder),
                recovered: topic.recovered.get(&folder.partition).cloned(),
                kept_ms: kept_ms(topic),
                at,
            };
            let progress = tier.progress(state.machine.leader_epoch());
            if missed.contains(&folder)
                || progress.followed.as_ref().is_none_or(|followed| followed.note != told.note)
            {
                progress.to_follow = Some(told);
            }
        }
    })
    .await;
    Ok(())
}

fn kept_ms(topic: &CatalogTopic) -> i64 {
    let value =
        |name: &str| topic.settings.get(name).or(topic.inherited.get(name))?.trim().parse::<i64>().ok();
    match (value("retention.ms"), value("retention.bytes")) {
        (Some(..0), Some(..0)) => i64::MAX,
        (Some(retention_ms), Some(..0)) => retention_ms,
        _ => 0,
    }
}

/// Deletes first, because a new topic can have the name of an old one.
async fn follow_topics(
    image: &MetadataImage,
    catalog: &Catalog,
    controller: &ControllerClient,
) -> Result<(), SubmitError> {
    let mut theirs: HashMap<&[u8], &CatalogTopic> =
        catalog.topics.iter().map(|topic| (&*topic.topic_id, topic)).collect();
    let (mut gone, mut grown) = (Vec::new(), Vec::new());
    for (own, generation) in tiered_topics(image) {
        match theirs.remove(&own.id.0.as_bytes()[..]).filter(|topic| topic.generation == generation) {
            None => gone.push(TopicName {
                topic_id: Bytes::copy_from_slice(own.id.0.as_bytes()),
                ..Default::default()
            }),
            Some(topic)
                if usize::try_from(topic.partitions).is_ok_and(|count| count > own.partitions.len()) =>
            {
                grown.push(NewPartitions {
                    name: topic.name.clone(),
                    count: topic.partitions,
                    ..Default::default()
                });
            }
            Some(_) => {}
        }
    }
    let patience = ControllerClient::PATIENCE;
    let warn_of = |topics: Vec<CreatedTopic>| {
        topics
            .iter()
            .filter(|topic| topic.error_code != 0)
            .for_each(|topic| warn(&topic.name, &topic.message));
    };
    for topics in gone.chunks(ottla_metadata::decide::RESOURCES_MAX) {
        controller.submit(DeleteTopics { topics: topics.to_vec() }, patience).await?;
    }
    for topics in grown.chunks(ottla_metadata::decide::RESOURCES_MAX) {
        let command = CreatePartitions { validate_only: false, topics: topics.to_vec() };
        warn_of(controller.submit(command, patience).await?.reply.topics);
    }
    for topic in theirs.into_values() {
        let command = RestoreTopics { topics: vec![read_only_topic(topic)], ..Default::default() };
        warn_of(controller.submit(command, patience).await?.reply.topics);
    }
    Ok(())
}

/// What a look into the store has found.
#[derive(Debug)]
pub(super) struct Followed {
    told: Told,
    extent: Extent,
    parts: Vec<Part>,
}

pub(super) async fn follow(
    store: &TierStore,
    folder: &Folder,
    index: &TierIndex,
    told: Told,
) -> Result<Followed, StoreError> {
    // In this order, a slice that is swept in between is in an object that is listed.
    let slices = store.slices(folder.topic(), told.at).await?;
    let mut parts = slices.get(&folder.partition).cloned().unwrap_or_default();
    let mut found = store.list(folder, i64::MAX).await?;
    let own: Vec<_> = found.iter().map(|(name, _)| *name).collect();
    let mut extent = Extent::of(
        &own,
        &parts.iter().map(|part| part.object).collect::<Vec<_>>(),
        &told.note,
        told.recovered.as_ref(),
    );
    let valid =
        Recovered { valid_ends: extent.valid_ends.clone(), ..told.recovered.clone().unwrap_or_default() };
    // Objects that are gone before their time stay in the list, so that the log start stays (T6). Readers make this look again.
    let is_young = |part: &Part| Clock::wall_ms().saturating_sub(part.newest_ms) < told.kept_ms;
    let absent = index.with_only(|part| {
        (told.note.log_start_offset + 1..=extent.start_offset).contains(&part.end_offset) && is_young(part)
    });
    if let Some(first) = absent.parts().first() {
        extent.start_offset = first.first_offset.max(told.note.log_start_offset);
    }
    // The other cluster may have deleted an object that is listed here, because it had the same records twice.
    let existing: HashSet<_> = own.into_iter().collect();
    let index = index.with_only(|part| {
        let is_valid = part.end_offset <= valid_end_offset(&part.object, Some(&valid));
        part.shared.is_none() && existing.contains(&part.object) && is_valid
    });
    found.retain(|(name, _)| {
        let offsets = name.first_offset..valid_end_offset(name, Some(&valid));
        !offsets.is_empty() && !index.lists_own_objects_for(offsets)
    });
    parts.extend(store.describe(folder, found).await?);
    parts.extend(index.parts().iter().chain(absent.parts()));
    Ok(Followed { parts: with_valid_offsets(parts, Some(&valid)), extent, told })
}

impl TierLeader<'_> {
    pub(super) fn take_followed(
        &self,
        state: &mut State,
        Followed { told, extent, parts }: Followed,
        wakes: &mut Wakes,
    ) {
        let leader_epoch = state.machine.leader_epoch();
        let (Some(log), Some(tier)) = (state.log.as_deref_mut(), state.tier.as_deref_mut()) else { return };
        let mut move_log = || {
            if extent.end_offset > log.end_offset().0 {
                let mut past = log.past_at(log.end_offset())?;
                past.epochs = vec![(leader_epoch, Offset(extent.end_offset))];
                log.start_after(&past, Offset(extent.end_offset))?;
            }
            tier.index =
                TierIndex::new(tier.rules.generation, extent.start_offset.max(tier.index.log_start_offset()));
            tier.index.fill(parts.clone(), log.end_offset().0);
            tier.is_start_known = true;
            tier.save(log)
        };
        if let Err(error) = move_log() {
            return self.partition.broken(state, &error, wakes);
        }
        let (log_start, log_end) = (tier.index.log_start_offset(), log.end_offset());
        let progress = tier.progress(leader_epoch);
        progress.to_follow.take_if(|next| *next == told);
        progress.followed = Some(told);
        for input in [
            Input::Appended { log_end },
            Input::Synced { synced_end: log_end },
            Input::LogStartMoved { log_start: Offset(log_start) },
        ] {
            self.partition.step(state, input, wakes);
        }
        state.waiting.wake_fetches(wakes);
    }
}
