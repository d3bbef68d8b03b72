//! Reads the metadata log of Apache Kafka (KRaft), for a cluster that takes over Kafka's disks.
//!
//! | file | contents |
//! |---|---|
//! | `mod.rs` | turns records into the state that they describe |
//! | `reader.rs` | reads the batches of a snapshot and of the log after it |
//! | `nodes.rs` | follows the registrations of Kafka's brokers |
//! | `beginning.rs` | converts that state into our records, and reports what does not exist here |
//! | `agreement.rs` | decides what a cluster of several nodes begins with |
//! | `obstacles.rs` | says why the disks of a node cannot be taken over |
//!
//! The value of a record contains the frame version, the type and the version as unsigned varints. The fields in
//! `broker/wire/schema/records/metadata.schema` follow, always in the flexible format.
//!
//! **Everything or nothing.** A record with an unknown type or version ends the reading, because nobody knows what it changes.
//! Time and memory are linear in the number of bytes.

mod agreement;
mod beginning;
mod nodes;
mod obstacles;
mod reader;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_proto::metadata as proto;
use ottla_wire::decode::{DecodeError, Decoder};
use ottla_wire::persisted::{
    AccessControlEntryRecord, ClearElrRecord, ClientQuotaRecord, ConfigRecord, DelegationTokenRecord,
    FeatureLevelRecord, PartitionChangeRecord, PartitionRecord, Persisted, ProducerIdsRecord,
    RemoveAccessControlEntryRecord, RemoveDelegationTokenRecord, RemoveTopicRecord,
    RemoveUserScramCredentialRecord, TopicRecord, UserScramCredentialRecord,
};
use uuid::Uuid;

use crate::acl::Acl;
use crate::credentials::{DelegationToken, ScramCredential, ScramMechanism};
use crate::image::{ConfigResource, MetadataImage};
use crate::quotas::QuotaEntity;
pub use agreement::{Verdict, admit, decide, needed_nodes, newest};
pub use beginning::{Taken, setting};
use nodes::Nodes;
pub use obstacles::{listed, where_is_the_directory, wrong_setup};
pub use reader::{KafkaLog, KafkaLogError, KafkaLogReader};

/// The only form of the frame around a record.
const FRAME_VERSION: u32 = 1;

/// Of a transaction (KIP-868): what lies between the first two counts when the second is there.
const BEGIN_TRANSACTION: u32 = 23;
const END_TRANSACTION: u32 = 24;
const ABORT_TRANSACTION: u32 = 25;

/// Records that a new cluster does not need, whatever their version.
const WITHOUT_MEANING: [u32; 4] = [
    7,  // FenceBroker
    20, // NoOp
    27, // RegisterController
    29, // UnregisterController
];

/// In a change of a partition: the leader stays.
const SAME_LEADER: i32 = -2;
/// The state of a leader that was elected uncleanly. In a change, a negative state stays as it is.
const RECOVERING: i8 = 1;

/// Whether an id is that of a log directory. The first few are not: they mean unassigned, lost and being moved.
pub fn names_directory(id: Uuid) -> bool {
    id.as_u128() > 2
}

/// Why a record cannot be taken in.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KafkaRecordError {
    /// Of a newer Kafka.
    #[error("a record of type {kind}, version {version}, which this version of Ottla does not recognize")]
    Unknown {
        /// Its type.
        kind: u32,
        /// Its version.
        version: u32,
    },
    /// A known record with a number that is not known.
    #[error("{0}, which this version of Ottla does not recognize")]
    UnknownNumber(String),
    /// It is not what Kafka writes.
    #[error("{0}")]
    Damaged(String),
}

impl From<DecodeError> for KafkaRecordError {
    fn from(error: DecodeError) -> Self {
        Self::Damaged(format!("a record cannot be decoded: {error}"))
    }
}

impl KafkaRecordError {
    /// Whether a newer version of this software may understand it.
    pub fn is_newer(&self) -> bool {
        !matches!(self, Self::Damaged(_))
    }
}

/// A partition as Kafka knew it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KafkaPartition {
    /// Brokers that have a replica.
    pub replicas: Vec<i32>,
    /// The directory of each replica, in their order; empty or nil: not known.
    pub directories: Vec<Uuid>,
    /// In-sync replicas.
    pub isr: Vec<i32>,
    /// Replicas that are complete although they left the ISR.
    pub eligible_leader_replicas: Vec<i32>,
    /// Replicas that a reassignment adds.
    pub adding_replicas: Vec<i32>,
    /// Replicas that a reassignment removes.
    pub removing_replicas: Vec<i32>,
    /// Its leader was elected uncleanly and has not recovered yet.
    pub is_recovering: bool,
    /// Clients have seen it: it never falls.
    pub leader_epoch: i32,
    /// Rises with every change.
    pub partition_epoch: i32,
}

impl KafkaPartition {
    /// Whether a broker's replica has every committed record.
    pub fn is_complete_on(&self, broker: i32) -> bool {
        self.replicas == [broker]
            || self.isr.contains(&broker)
            || (self.isr.is_empty() && self.eligible_leader_replicas.contains(&broker))
    }

    /// The directory of a broker's replica; nil: not known.
    pub fn directory_on(&self, broker: i32) -> Uuid {
        let at = self.replicas.iter().position(|replica| *replica == broker);
        at.and_then(|at| self.directories.get(at)).copied().unwrap_or_default()
    }

    fn change(&mut self, change: PartitionChangeRecord) {
        if let Some(replicas) = change.replicas {
            // Where new replicas lie is said with them, or not known.
            if replicas != self.replicas {
                self.directories = Vec::new();
            }
            self.replicas = replicas;
        }
        if let Some(isr) = change.isr {
            self.isr = isr;
        }
        if let Some(eligible) = change.eligible_leader_replicas {
            self.eligible_leader_replicas = eligible;
        }
        if let Some(directories) = change.directories {
            self.directories = directories;
        }
        if let Some(adding) = change.adding_replicas {
            self.adding_replicas = adding;
        }
        if let Some(removing) = change.removing_replicas {
            self.removing_replicas = removing;
        }
        if change.leader_recovery_state >= 0 {
            self.is_recovering = change.leader_recovery_state == RECOVERING;
        }
        if change.leader != SAME_LEADER {
            self.leader_epoch = self.leader_epoch.saturating_add(1);
        }
        self.partition_epoch = self.partition_epoch.saturating_add(1);
    }
}

/// A topic as Kafka knew it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KafkaTopic {
    /// Its name.
    pub name: String,
    /// By number.
    pub partitions: BTreeMap<i32, KafkaPartition>,
}

/// Everything that committed records say.
#[derive(Debug, Clone, Default)]
pub struct KafkaMetadata {
    topics: BTreeMap<Uuid, KafkaTopic>,
    /// All but the topics: settings, rules, users, tokens, quotas, features, producer ids.
    image: MetadataImage,
    nodes: Nodes,
    /// Records of a transaction that has begun.
    transaction: Option<Vec<Bytes>>,
}

impl KafkaMetadata {
    /// Topics by id.
    pub fn topics(&self) -> &BTreeMap<Uuid, KafkaTopic> {
        &self.topics
    }

    /// The ids of the registered brokers.
    pub fn brokers(&self) -> Vec<i32> {
        self.nodes.brokers.keys().copied().collect()
    }

    /// Whether a migration from ZooKeeper has begun and is not finished.
    pub fn uses_zookeeper(&self) -> bool {
        self.nodes.uses_zookeeper
    }

    /// Takes in the value of the next record that is no control record.
    pub(crate) fn apply(&mut self, value: &Bytes) -> Result<(), KafkaRecordError> {
        let (kind, ..) = frame(value)?;
        match kind {
            BEGIN_TRANSACTION => self.transaction = Some(Vec::new()),
            ABORT_TRANSACTION => self.transaction = None,
            END_TRANSACTION => {
                for value in self.transaction.take().unwrap_or_default() {
                    self.apply_committed(&value)?;
                }
            }
            _ => match &mut self.transaction {
                Some(waiting) => waiting.push(value.clone()),
                None => self.apply_committed(value)?,
            },
        }
        Ok(())
    }

    fn apply_committed(&mut self, value: &Bytes) -> Result<(), KafkaRecordError> {
        let (kind, version, _) = frame(value)?;
        let body = Body { kind, version, value };
        match i16::try_from(kind).unwrap_or(-1) {
            TopicRecord::TYPE => {
                let record: TopicRecord = body.decode()?;
                let topic = KafkaTopic { name: record.name.to_string(), partitions: BTreeMap::new() };
                self.topics.insert(record.topic_id, topic);
            }
            RemoveTopicRecord::TYPE => {
                let record: RemoveTopicRecord = body.decode()?;
                if let Some(topic) = self.topics.remove(&record.topic_id) {
                    self.image.configs.remove(&ConfigResource::new(proto::ResourceType::Topic, topic.name));
                }
            }
            PartitionRecord::TYPE => {
                let record: PartitionRecord = body.decode()?;
                let topic = self.topic(record.topic_id)?;
                let partition = KafkaPartition {
                    replicas: record.replicas,
                    directories: record.directories,
                    isr: record.isr,
                    eligible_leader_replicas: record.eligible_leader_replicas.unwrap_or_default(),
                    adding_replicas: record.adding_replicas,
                    removing_replicas: record.removing_replicas,
                    is_recovering: record.leader_recovery_state == RECOVERING,
                    leader_epoch: record.leader_epoch,
                    partition_epoch: record.partition_epoch,
                };
                topic.partitions.insert(record.partition_id, partition);
            }
            PartitionChangeRecord::TYPE => {
                let record: PartitionChangeRecord = body.decode()?;
                let topic = self.topic(record.topic_id)?;
                let partition = topic.partitions.get_mut(&record.partition_id).ok_or_else(|| {
                    KafkaRecordError::Damaged("a change to a partition that does not exist".to_owned())
                })?;
                partition.change(record);
            }
            ClearElrRecord::TYPE => {
                let record: ClearElrRecord = body.decode()?;
                // Without a name, it means all topics.
                let name = &*record.topic_name;
                let topics = self.topics.values_mut().filter(|topic| name.is_empty() || topic.name == name);
                for partition in topics.flat_map(|topic| topic.partitions.values_mut()) {
                    if !std::mem::take(&mut partition.eligible_leader_replicas).is_empty() {
                        partition.partition_epoch = partition.partition_epoch.saturating_add(1);
                    }
                }
            }
            ConfigRecord::TYPE => {
                let record: ConfigRecord = body.decode()?;
                let resource = ConfigResource {
                    kind: record.resource_type.into(),
                    name: record.resource_name.to_string(),
                };
                self.image.configs.set(&resource, &record.name, record.value.as_deref());
            }
            FeatureLevelRecord::TYPE => {
                let record: FeatureLevelRecord = body.decode()?;
                let features = Arc::make_mut(&mut self.image.features);
                match record.feature_level {
                    0 => features.remove(&*record.name),
                    level => features.insert(record.name.to_string(), level),
                };
            }
            ProducerIdsRecord::TYPE => {
                let record: ProducerIdsRecord = body.decode()?;
                self.image.next_producer_id = self.image.next_producer_id.max(record.next_producer_id);
            }
            _ if self.nodes.apply(&body)? => {}
            _ => self.apply_access(&body)?,
        }
        Ok(())
    }

    fn apply_access(&mut self, body: &Body<'_>) -> Result<(), KafkaRecordError> {
        match i16::try_from(body.kind).unwrap_or(-1) {
            ClientQuotaRecord::TYPE => {
                let record: ClientQuotaRecord = body.decode()?;
                let parts = record.entity.iter().map(|part| proto::QuotaEntityPart {
                    r#type: part.entity_type.to_string(),
                    name: part.entity_name.as_ref().map(ToString::to_string),
                });
                let entity = QuotaEntity::from_parts(&parts.collect::<Vec<_>>())
                    .map_err(|error| KafkaRecordError::UnknownNumber(format!("a quota ({error})")))?;
                let value = (!record.remove && !record.value.is_nan()).then_some(record.value);
                Arc::make_mut(&mut self.image.quotas).set(&entity, &record.key, value);
            }
            AccessControlEntryRecord::TYPE => {
                let record: AccessControlEntryRecord = body.decode()?;
                let rule = proto::AclRecord {
                    id: Bytes::new(),
                    resource_type: record.resource_type.into(),
                    resource_name: record.resource_name.to_string(),
                    pattern_type: record.pattern_type.into(),
                    principal: record.principal.to_string(),
                    host: record.host.to_string(),
                    operation: record.operation.into(),
                    permission: record.permission_type.into(),
                };
                // Without it something might be allowed that it denies.
                let rule = Acl::from_record(&rule).ok_or_else(|| {
                    let (resource, operation) = (record.resource_type, record.operation);
                    let text = format!("an ACL for resources of type {resource} and operation {operation}");
                    KafkaRecordError::UnknownNumber(text)
                })?;
                // If the ACL already exists, nothing changes.
                Arc::make_mut(&mut self.image.acls).insert(record.id, rule);
            }
            RemoveAccessControlEntryRecord::TYPE => {
                let record: RemoveAccessControlEntryRecord = body.decode()?;
                Arc::make_mut(&mut self.image.acls).remove(record.id);
            }
            UserScramCredentialRecord::TYPE => {
                let record: UserScramCredentialRecord = body.decode()?;
                // Copies: a slice would keep the whole batch in memory.
                let credential = ScramCredential {
                    salt: Bytes::copy_from_slice(&record.salt),
                    stored_key: Bytes::copy_from_slice(&record.stored_key),
                    server_key: Bytes::copy_from_slice(&record.server_key),
                    iterations: record.iterations,
                };
                let key = (record.name.to_string(), mechanism(record.mechanism)?);
                Arc::make_mut(&mut self.image.scram).insert(key, credential);
            }
            RemoveUserScramCredentialRecord::TYPE => {
                let record: RemoveUserScramCredentialRecord = body.decode()?;
                let key = (record.name.to_string(), mechanism(record.mechanism)?);
                Arc::make_mut(&mut self.image.scram).remove(&key);
            }
            DelegationTokenRecord::TYPE => {
                let record: DelegationTokenRecord = body.decode()?;
                let token = token(&record)?;
                Arc::make_mut(&mut self.image.tokens).insert(token.id.clone(), Arc::new(token));
            }
            RemoveDelegationTokenRecord::TYPE => {
                let record: RemoveDelegationTokenRecord = body.decode()?;
                Arc::make_mut(&mut self.image.tokens).remove(&*record.token_id);
            }
            _ if WITHOUT_MEANING.contains(&body.kind) => {}
            _ => return Err(KafkaRecordError::Unknown { kind: body.kind, version: body.version }),
        }
        Ok(())
    }

    fn topic(&mut self, id: Uuid) -> Result<&mut KafkaTopic, KafkaRecordError> {
        let missing =
            || KafkaRecordError::Damaged(format!("a partition of topic {id}, which does not exist"));
        self.topics.get_mut(&id).ok_or_else(missing)
    }
}

/// The fields of a record, not read yet.
struct Body<'a> {
    kind: u32,
    version: u32,
    value: &'a Bytes,
}

impl Body<'_> {
    fn decode<R: Persisted>(&self) -> Result<R, KafkaRecordError> {
        let unknown = KafkaRecordError::Unknown { kind: self.kind, version: self.version };
        let version = i16::try_from(self.version)
            .ok()
            .filter(|version| R::VERSIONS.contains(version))
            .ok_or(unknown)?;
        let (.., mut decoder) = frame(self.value)?;
        let record = R::decode(&mut decoder, version)?;
        decoder.finish()?;
        Ok(record)
    }
}

/// Type and version of a record, and a decoder of its fields.
fn frame(value: &Bytes) -> Result<(u32, u32, Decoder), KafkaRecordError> {
    let mut decoder = Decoder::new(value.clone());
    let frame_version = decoder.unsigned_varint()?;
    if frame_version != FRAME_VERSION {
        return Err(KafkaRecordError::UnknownNumber(format!("a record with frame version {frame_version}")));
    }
    let (kind, version) = (decoder.unsigned_varint()?, decoder.unsigned_varint()?);
    Ok((kind, version, decoder))
}

fn mechanism(code: i8) -> Result<ScramMechanism, KafkaRecordError> {
    ScramMechanism::from_code(code.into())
        .ok_or_else(|| KafkaRecordError::UnknownNumber(format!("the SCRAM mechanism {code}")))
}

fn token(record: &DelegationTokenRecord) -> Result<DelegationToken, KafkaRecordError> {
    let principal = |text: &str| -> Result<_, KafkaRecordError> {
        let (kind, name) = text
            .split_once(':')
            .ok_or_else(|| KafkaRecordError::Damaged("a token without an owner".to_owned()))?;
        Ok(crate::credentials::Principal { kind: kind.to_owned(), name: name.to_owned() })
    };
    Ok(DelegationToken {
        id: record.token_id.to_string(),
        owner: principal(&record.owner)?,
        // Before KIP-373 nobody asked for somebody else.
        requester: if record.requester.is_empty() {
            principal(&record.owner)?
        } else {
            principal(&record.requester)?
        },
        renewers: record.renewers.iter().map(|renewer| principal(renewer)).collect::<Result<_, _>>()?,
        issue_ms: record.issue_timestamp,
        expiry_ms: record.expiration_timestamp,
        max_ms: record.max_timestamp,
    })
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_agreement;
