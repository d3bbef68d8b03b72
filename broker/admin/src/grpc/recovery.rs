//! `ottla tier recover`: takes the place of a lost cluster, from its tiered storage alone. Every step can be repeated.
//!
//! The order matters. The store is claimed first, so that a cluster that still runs deletes nothing more. ACLs come before their topics.
//! And this cluster writes its own notes only after the last step, so that a second loss in between finds the complete old ones.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_api::authorization::Operation;
use ottla_link::{ImageHandle, Question};
use ottla_metadata::acl::AuthorizerOptions;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::internal_topics::{SCHEMAS, schemas_topic};
use ottla_metadata::tier::{self, Restoration};
use ottla_partitions::ReplicaManager;
use ottla_proto::admin::recover_tier_request::Step;
use ottla_proto::admin::{
    GroupPart, RecoverTierReply, RecoverTierRequest, RecoveredPartition, RecoveredTopic, UnreadableRecords,
};
use ottla_proto::controller::{
    AlterConfigs, ConfigAlteration, CreateAcls, CreateTopics, RestoreTopics, RestoredTopic,
};
use ottla_proto::metadata::ConfigRecord;
use ottla_proto::tier::{Catalog, CatalogTopic, GroupOffsets, Recovered, SchemaRecords};
use ottla_security::Principal;
use ottla_tier::{Extent, Notes, TopicFolder};
use ottla_tier_store::{NoteReader, Origin, StoreError, TierStore};
use ottla_wire::error_code::ErrorCode;
use prost::Message;
use tonic::{Code, Status};
use uuid::Uuid;

use super::status;
use crate::operations::{AdminError, Changes, Node, Requester, permit};

/// Topics whose objects are listed at the same time.
const TOPICS_AT_ONCE: usize = 16;
/// Partitions, ACLs, quotas or resources with settings in one command to the controller.
const ITEMS_MAX: usize = 1_000;
/// Bytes of the records that one command writes, roughly. The controller refuses eight times as many.
const COMMAND_BYTES_MAX: usize = 1 << 20;
/// Ranges of missing records that the reply names for one partition.
const MISSING_MAX: usize = 10;

fn cannot(message: &str, hint: &str) -> Status {
    status(Code::FailedPrecondition, ErrorCode::InvalidRequest, message, hint)
}

fn of_store(error: StoreError) -> Status {
    let message = format!("cannot use tiered storage: {error}");
    let hint = match error {
        StoreError::Format(_) | StoreError::Missing(_) => {
            "restore an earlier version of that object, and run the command again"
        }
        _ => "run the command again when the store works",
    };
    drop(error);
    status(Code::FailedPrecondition, ErrorCode::KafkaStorageError, &message, hint)
}

/// Each name with the reason, if the controller has refused their command for its size: repeating the recovery would not help then.
/// Any other error stops the recovery.
fn all_refused(names: Vec<String>, error: AdminError) -> Result<Vec<(String, String)>, AdminError> {
    if error.code != ErrorCode::PolicyViolation {
        return Err(error);
    }
    Ok(names.into_iter().map(|name| (name, error.message.clone())).collect())
}

/// Splits a list into commands, in order. `size` gives the items and the bytes of an entry. One that exceeds a limit goes alone.
fn portions<T>(all: impl IntoIterator<Item = T>, size: impl Fn(&T) -> (usize, usize)) -> Vec<Vec<T>> {
    let mut portions: Vec<Vec<T>> = Vec::new();
    let mut used = (0, 0);
    for one in all {
        let (items, bytes) = size(&one);
        used = (used.0 + items, used.1 + bytes);
        if let Some(last) = portions.last_mut().filter(|_| used.0 <= ITEMS_MAX && used.1 <= COMMAND_BYTES_MAX)
        {
            last.push(one);
        } else {
            used = (items, bytes);
            portions.push(vec![one]);
        }
    }
    portions
}

/// The settings of a resource stay together, because the controller checks them against each other. Each record repeats its name.
fn portions_of_settings(settings: &[ConfigRecord]) -> Vec<Vec<ConfigAlteration>> {
    let resources =
        tier::restored_settings(settings, ITEMS_MAX).into_iter().flat_map(|command| command.resources);
    portions(resources, |one| (1, one.encoded_len() + one.changes.len() * one.resource_name.len()))
}

/// The record of each setting repeats the name of its topic.
fn portions_of_topics(topics: Vec<RestoredTopic>) -> Vec<Vec<RestoredTopic>> {
    portions(topics, |one| {
        let names = one.topic.as_ref().map_or(0, |new| new.configs.len() * new.name.len());
        (one.recovered.len(), one.encoded_len() + names)
    })
}

/// The schemas or the offsets in one part of a note. All of them together could be larger than any reply.
async fn read_part(store: &TierStore, request: &RecoverTierRequest) -> Result<RecoverTierReply, StoreError> {
    let (notes, mut reply) = (NoteReader::new(store), RecoverTierReply::default());
    if request.step() == Step::ReadSchemas {
        reply.schemas = notes.part::<SchemaRecords>(&request.part).await?.records;
    } else {
        reply.groups = notes.part::<GroupOffsets>(&request.part).await?.groups;
    }
    Ok(reply)
}

/// Whether a name fits a pattern in which `*` stands for any text.
fn fits(pattern: &str, name: &str) -> bool {
    let mut pieces = pattern.split('*');
    let rest = name.strip_prefix(pieces.next().unwrap_or_default());
    let Some(last) = pieces.next_back() else { return rest == Some("") };
    let rest = rest.and_then(|rest| rest.strip_suffix(last));
    rest.and_then(|rest| pieces.try_fold(rest, |rest, piece| Some(rest.split_once(piece)?.1))).is_some()
}

/// A topic of the lost cluster, and what the store has of its partitions.
struct Found<'a> {
    topic: &'a CatalogTopic,
    extents: Vec<Extent>,
    /// Partitions that start later than the last note says.
    shortened: usize,
    reply: RecoveredTopic,
}

impl Found<'_> {
    fn into_reply(self, origin: &Origin) -> RecoveredTopic {
        let topic_id = self.topic.topic_id.clone();
        RecoveredTopic {
            owner_generation: origin.generation_of(&topic_id).unwrap_or(0),
            topic_id,
            ..self.reply
        }
    }
}

async fn find<'a>(
    store: &TierStore,
    image: &MetadataImage,
    notes: &Notes,
    topic: &'a CatalogTopic,
) -> Result<Option<Found<'a>>, StoreError> {
    let mut reply = RecoveredTopic { name: topic.name.clone(), ..RecoveredTopic::default() };
    let folder = TopicFolder {
        topic_id: Uuid::from_slice(&topic.topic_id).unwrap_or_default(),
        generation: topic.generation,
    };
    let (mut extents, mut shortened) = (Vec::new(), 0);
    match tier::restoration(image, topic) {
        Restoration::Deleted => return Ok(None),
        Restoration::Refused(why) => reply.error = why,
        Restoration::Done(partitions) => {
            reply.was_recovered = true;
            let extent = |done: &Recovered| Extent {
                start_offset: done.start_offset,
                end_offset: done.end_offset,
                ..Extent::default()
            };
            extents.extend(partitions.iter().map(extent));
        }
        Restoration::Possible => {
            let slices = store.slices(folder, Instant::now()).await?;
            let keeps_all = ["retention.ms", "retention.bytes"].into_iter().all(|name| {
                topic
                    .settings
                    .get(name)
                    .or(topic.inherited.get(name))
                    .is_some_and(|value| value.trim() == "-1")
            });
            let own = store.list_topic(&folder).await?;
            extents.extend((0..topic.partitions).map(|index| {
                let slices =
                    slices.get(&index).into_iter().flatten().map(|part| part.object).collect::<Vec<_>>();
                let own = own.get(&index).map(Vec::as_slice).unwrap_or_default();
                let note = notes.of(&folder.partition(index));
                let mut extent = Extent::of(own, &slices, &note, topic.recovered.get(&index));
                if keeps_all {
                    extent.keep_noted_start(&note);
                }
                extent
            }));
            let is_shortened = |(index, extent): &(i32, &Extent)| {
                extent.missing.is_empty()
                    && extent.start_offset > notes.of(&folder.partition(*index)).log_start_offset
            };
            shortened = (0..).zip(&extents).filter(is_shortened).count();
        }
    }
    let partition = |(partition, extent): (i32, &Extent)| {
        let missing = extent.missing.iter().take(MISSING_MAX);
        let missing = missing.map(|range| UnreadableRecords {
            first_offset: range.start,
            end_offset: range.end,
            ..Default::default()
        });
        RecoveredPartition {
            partition,
            start_offset: extent.start_offset,
            end_offset: extent.end_offset,
            missing: missing.collect(),
        }
    };
    reply.partitions = (0..).zip(&extents).map(partition).collect();
    Ok(Some(Found { topic, extents, shortened, reply }))
}

/// What the store cannot prove.
fn doubts(found: &[Found<'_>], noted_ms: Option<i64>) -> Vec<String> {
    if noted_ms.is_none() && !found.is_empty() {
        let doubt = "the store has no notes of brokers, so missing objects may go unnoticed, and trimmed records can come back";
        return vec![doubt.to_owned()];
    }
    let doubt = |found: &Found<'_>| {
        let (name, count) = (&found.topic.name, found.shortened);
        format!(
            "topic \"{name}\" starts later than last noted in {count} of its partitions: the oldest objects have expired \
             since, or they are missing"
        )
    };
    let discarded = found.iter().filter(|found| found.extents.iter().any(|extent| extent.has_discarded_end));
    let discarded = discarded.map(|found| {
        let name = &found.topic.name;
        format!("the store has more records of topic \"{name}\", but the lost cluster had discarded them, so they stay away")
    });
    found.iter().filter(|found| found.shortened > 0).map(doubt).chain(discarded).collect()
}

/// Carries out one step of the recovery.
pub(super) async fn recover(
    node: &Node,
    by: &Requester,
    request: RecoverTierRequest,
) -> Result<RecoverTierReply, Status> {
    node.ready().await?;
    let access = node.rights.access(by)?;
    let rights = [Operation::Alter, Operation::AlterConfigs, Operation::Create];
    permit(rights.into_iter().try_for_each(|right| access.cluster(right)))?;
    let recovery = Recovery {
        node_id: node.id,
        image: &node.image,
        properties: &node.properties,
        authorizer: node.rights.authorizer(),
        replicas: &node.replicas,
        changes: &node.changes,
    };
    recovery.recover(&by.principal, request).await
}

/// What a recovery uses of this node.
struct Recovery<'a> {
    node_id: i32,
    image: &'a ImageHandle,
    properties: &'a BTreeMap<String, String>,
    authorizer: Option<&'a AuthorizerOptions>,
    replicas: &'a OnceLock<Arc<ReplicaManager>>,
    changes: &'a Changes,
}

impl Recovery<'_> {
    /// What comes back from the store does not count against the caller's quota.
    async fn submit_unmetered<R: Send + 'static>(
        &self,
        by: &Principal,
        question: impl Into<Question<R>>,
    ) -> Result<R, AdminError> {
        self.changes.submit_unmetered(by, question).await
    }

    async fn recover(&self, by: &Principal, request: RecoverTierRequest) -> Result<RecoverTierReply, Status> {
        let store = self.store_to_recover(&request)?;
        if matches!(request.step(), Step::ReadSchemas | Step::ReadGroups) {
            return read_part(&store, &request).await.map_err(of_store);
        }
        let origin = self.origin(&store).await?;
        let (generation, catalog) = (origin.generation, &origin.catalog);
        let image = self.image.current();
        let owner =
            store.ownership().owner().await.map_err(of_store)?.filter(|owner| owner.generation >= generation);
        let owner =
            owner.ok_or_else(|| cannot("the store has changed meanwhile", "run the command again"))?;
        let is_owner = owner.cluster_id == image.cluster_id();
        let is_finished = is_owner && tier::owner_generation(&image) >= owner.generation;
        let mut reply = RecoverTierReply {
            url: store.url().to_owned(),
            cluster_id: catalog.cluster_id.clone(),
            ..Default::default()
        };
        if request.step() == Step::Finish {
            if !is_owner {
                return Err(cannot("another cluster has taken over the store meanwhile", ""));
            }
            self.changes
                .submit(by, RestoreTopics { owner_generation: owner.generation, ..Default::default() })
                .await?;
            return Ok(reply);
        }
        if !is_finished {
            reply.schema_parts = NoteReader::new(&store).schema_parts(&origin).await.map_err(of_store)?;
            let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
            (reply.acls, reply.quotas, reply.settings) =
                (count(catalog.acls.len()), count(catalog.quotas.len()), count(catalog.settings.len()));
        }
        if !is_owner {
            Self::check_new(&image, !reply.schema_parts.is_empty())?;
        }
        let is_wanted = |name: &str| {
            request.topics.is_empty() || request.topics.iter().any(|pattern| fits(pattern, name))
        };
        if let Some(pattern) = request
            .topics
            .iter()
            .find(|pattern| !catalog.topics.iter().any(|topic| fits(pattern, &topic.name)))
        {
            return Err(cannot(
                &format!("the store has no topic \"{pattern}\""),
                "'ottla tier recover --dry-run' lists its topics",
            ));
        }
        let restores = request.step() == Step::Restore;
        if restores && !is_owner {
            self.changes.check_change(by).await?;
            if store.ownership().claim(owner.generation + 1).await.map_err(of_store)?.cluster_id
                != image.cluster_id()
            {
                return Err(cannot("another cluster has taken over the store at the same time", ""));
            }
            tracing::warn!(target: "ottla::audit", %by, plane = "admin", what = catalog.cluster_id, "took over the tiered storage of another cluster");
        }
        let (notes, noted_ms) = store.notes().origin_notes(&origin).await.map_err(of_store)?;
        let wanted = catalog.topics.iter().filter(|topic| is_wanted(&topic.name));
        let finding = wanted.map(|topic| find(&store, &image, &notes, topic)).collect::<Vec<_>>();
        let found: Vec<_> =
            stream::iter(finding).buffered(TOPICS_AT_ONCE).try_collect().await.map_err(of_store)?;
        let mut found: Vec<Found<'_>> = found.into_iter().flatten().collect();
        reply.warnings = doubts(&found, noted_ms);
        if self.authorizer.is_none() && !catalog.acls.is_empty() {
            reply.warnings.push(
                "the lost cluster had ACLs, but this one has no authorizer, so they have no effect"
                    .to_owned(),
            );
        }
        if restores {
            if !is_finished {
                self.restore_rules(by, catalog, &mut reply).await?;
            }
            self.restore_topics(by, catalog, &mut found, &mut reply.warnings).await?;
        }
        let parts = NoteReader::new(&store).group_parts(&origin).await.map_err(of_store)?.into_iter();
        reply.group_parts =
            parts.map(|(owner_generation, name)| GroupPart { name, owner_generation }).collect();
        reply.noted_ms = noted_ms.unwrap_or(0);
        reply.other_topics = catalog.other_topics.iter().filter(|name| is_wanted(name)).cloned().collect();
        reply.topics = found.into_iter().map(|found| found.into_reply(&origin)).collect();
        Ok(reply)
    }

    /// This broker's store, if it suits the request.
    fn store_to_recover(&self, request: &RecoverTierRequest) -> Result<Arc<TierStore>, Status> {
        let store = self.replicas.get().and_then(|replicas| replicas.shared().options.tier.clone()).ok_or_else(|| {
            let hint = "set remote.log.storage.system.enable=true and the lost cluster's ottla.tier.url on all nodes, and ask a broker";
            cannot(&format!("node {} is no running broker with tiered storage", self.node_id), hint)
        })?;
        let url = store.url();
        if !request.url.is_empty() && request.url.trim_end_matches('/') != url.trim_end_matches('/') {
            return Err(cannot(
                &format!("this cluster uses the store {url}"),
                "set ottla.tier.url on all brokers to the store of the lost cluster",
            ));
        }
        if store.is_read_only() && matches!(request.step(), Step::Restore | Step::Finish) {
            return Err(cannot(
                "this cluster only reads the store (ottla.tier.read.only)",
                "recover into a new, empty cluster",
            ));
        }
        Ok(store)
    }

    /// The cluster that has left the store.
    async fn origin(&self, store: &TierStore) -> Result<Origin, Status> {
        let url = store.url();
        let origin = store.notes().origin(self.image.current().cluster_id()).await.map_err(of_store)?;
        let nothing = || {
            cannot(
                &format!("no other cluster has left anything in {url}"),
                "check that ottla.tier.url is the lost cluster's",
            )
        };
        origin.ok_or_else(nothing)
    }

    /// A cluster that has owned the store before would lose its own records in it. And two registries would give out the same ids.
    fn check_new(image: &MetadataImage, brings_schemas: bool) -> Result<(), Status> {
        let own = tier::tiered_topics(image).map(|(topic, _)| &*topic.name).next();
        let own =
            own.or_else(|| (brings_schemas && image.topic_by_name(SCHEMAS).is_some()).then_some(SCHEMAS));
        own.map_or(Ok(()), |name| {
            Err(cannot(
                &format!("this cluster already has the topic {name}"),
                "recover into a new, empty cluster",
            ))
        })
    }

    /// ACLs, quotas, settings, and the topic for the schemas.
    async fn restore_rules(
        &self,
        by: &Principal,
        catalog: &Catalog,
        reply: &mut RecoverTierReply,
    ) -> Result<(), Status> {
        for acls in portions(catalog.acls.iter().cloned(), |acl| (1, acl.encoded_len())) {
            let created = self.submit_unmetered(by, CreateAcls { acls }).await?;
            // Without it, somebody could get what it denies.
            if let Some(refused) = created.acls.iter().find(|acl| acl.error_code != 0) {
                return Err(cannot(&format!("cannot restore an ACL: {}", refused.message), ""));
            }
        }
        for quotas in portions(catalog.quotas.iter().cloned(), |quota| (1, quota.encoded_len())) {
            let altered = self.submit_unmetered(by, tier::restored_quotas(&quotas)).await?.entries;
            let refused = altered.iter().filter(|quota| quota.error_code != 0);
            reply.warnings.extend(refused.map(|quota| format!("cannot restore a quota: {}", quota.message)));
        }
        for resources in portions_of_settings(&catalog.settings) {
            let names: Vec<_> = resources.iter().map(|one| one.resource_name.clone()).collect();
            let command = AlterConfigs { resources, ..Default::default() };
            let refused: Vec<(String, String)> = match self.submit_unmetered(by, command).await {
                Ok(altered) => {
                    let refused = altered.resources.into_iter().filter(|one| one.error_code != 0);
                    refused.map(|one| (one.resource_name, one.message)).collect()
                }
                Err(error) => all_refused(names, error)?,
            };
            let name =
                |name: &str| if name.is_empty() { "the cluster".to_owned() } else { format!("\"{name}\"") };
            reply.warnings.extend(
                refused.iter().map(|(resource, why)| {
                    format!("cannot restore the settings of {}: {why}", name(resource))
                }),
            );
        }
        if !reply.schema_parts.is_empty() {
            let brokers = i32::try_from(self.image.current().brokers().count()).unwrap_or(i32::MAX);
            self.submit_unmetered(
                by,
                CreateTopics { validate_only: false, topics: vec![schemas_topic(brokers)] },
            )
            .await?;
        }
        Ok(())
    }

    async fn restore_topics(
        &self,
        by: &Principal,
        catalog: &Catalog,
        found: &mut [Found<'_>],
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let image = self.image.current();
        let mut all = Vec::new();
        for Found { topic, extents, .. } in
            found.iter().filter(|found| !found.reply.was_recovered && found.reply.error.is_empty())
        {
            let offsets = extents.iter().map(|extent| Recovered {
                start_offset: extent.start_offset,
                end_offset: extent.end_offset,
                leader_epoch: extent.leader_epoch,
                valid_ends: extent.valid_ends.clone(),
                ..Recovered::default()
            });
            let restored =
                tier::recovered_topic(&image, self.properties, self.node_id, topic, offsets.collect());
            let factor = restored.topic.as_ref().map_or(0, |new| new.replication_factor);
            if factor < topic.replication_factor {
                warnings.push(format!(
                    "topic \"{}\" had {} replicas and gets {factor}, because there are no more brokers",
                    topic.name, topic.replication_factor
                ));
            }
            all.push(restored);
        }
        let mut errors = BTreeMap::new();
        for topics in portions_of_topics(all) {
            let names: Vec<_> =
                topics.iter().filter_map(|one| Some(one.topic.as_ref()?.name.clone())).collect();
            let command =
                RestoreTopics { topics, next_producer_id: catalog.next_producer_id, owner_generation: 0 };
            let created = match self.submit_unmetered(by, command).await {
                Ok(created) => created.topics,
                Err(error) => {
                    errors.extend(all_refused(names, error)?);
                    continue;
                }
            };
            errors.extend(
                created
                    .into_iter()
                    .filter(|topic| topic.error_code != 0)
                    .map(|topic| (topic.name, topic.message)),
            );
        }
        for found in found {
            if let Some(error) = errors.remove(&found.topic.name) {
                (found.reply.error, found.reply.partitions) = (error, Vec::new());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::Kind;

    #[test]
    fn the_settings_of_groups_with_long_names_are_split_by_the_bytes_of_their_records() {
        let setting = |at: usize| ConfigRecord {
            resource_name: format!("{:x<8000}", at / 20),
            name: format!("setting.{}", at % 20),
            ..Default::default()
        };
        let portions = portions_of_settings(&(0..80 * 20).map(setting).collect::<Vec<_>>());
        assert!(portions.iter().all(|portion| portion.len() * 20 * 8_000 <= COMMAND_BYTES_MAX));
        assert_eq!(portions.iter().flatten().map(|one| one.changes.len()).collect::<Vec<_>>(), [20; 80]);
    }

    #[test]
    fn topics_are_split_by_the_bytes_of_their_settings() {
        let configs = vec![ottla_proto::controller::ConfigValue::default(); 40];
        let new = ottla_proto::controller::NewTopic { name: "t".repeat(249), configs, ..Default::default() };
        let portions =
            portions_of_topics(vec![RestoredTopic { topic: Some(new), ..Default::default() }; 1_000]);
        assert!(portions.iter().all(|portion| portion.len() * 40 * 249 <= COMMAND_BYTES_MAX));
        assert_eq!(portions.iter().flatten().count(), 1_000);
    }

    #[test]
    fn what_exceeds_a_limit_goes_alone_and_only_its_size_lets_the_recovery_go_on() {
        let sizes = [(1, 1), (1, COMMAND_BYTES_MAX + 1), (1, 1), (ITEMS_MAX - 1, 1), (1, 1)];
        assert_eq!(portions(sizes, |size| *size).iter().map(Vec::len).collect::<Vec<_>>(), [1, 1, 2, 1]);
        let refused = |code| {
            all_refused(vec!["g".to_owned()], AdminError::new(Kind::InvalidArgument, code, "why", "")).ok()
        };
        assert_eq!(refused(ErrorCode::PolicyViolation), Some(vec![("g".to_owned(), "why".to_owned())]));
        assert_eq!(refused(ErrorCode::RequestTimedOut), None);
    }

    #[test]
    fn a_star_stands_for_any_text() {
        let fitting = ["orders", "*", "or*", "*ers", "o*d*s", "orders*"];
        let others = ["order", "", "r*", "orders*s", "o*s*d"];
        assert!(
            fitting.iter().all(|pattern| fits(pattern, "orders"))
                && !others.iter().any(|pattern| fits(pattern, "orders"))
        );
    }
}
