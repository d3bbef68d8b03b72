//! The log directories of a broker (KIP-112, KIP-858, KIP-1066): which one each replica is in, which ones have failed, which ones
//! accept no new replicas, and which ones are on a full disk.

use std::collections::{BTreeMap, BTreeSet};

use ottla_proto::controller as proto;
use ottla_proto::metadata as records;
use ottla_proto::metadata::MetadataRecord;
use ottla_proto::metadata::metadata_record::Record;
use ottla_wire::error_code::ErrorCode;
use uuid::Uuid;

use super::{Decision, Refusal, Situation, record};
use crate::config;
use crate::election::{Election, PartitionChange, may_lead};
use crate::image::{
    BrokerEpoch, BrokerId, BrokerRegistration, INTERRUPTED_DIRECTORY, MetadataImage, PartitionEpoch,
    PartitionImage, TopicId,
};

/// AssignReplicasToDirs: the broker says where replicas of its lie.
pub(super) fn assign(
    situation: Situation<'_>,
    command: &proto::AssignReplicasToDirectories,
) -> Result<Decision<proto::AssignReplicasToDirectoriesReply>, Refusal> {
    let id = BrokerId(command.broker_id);
    let broker = situation.image.broker(id).filter(|broker| broker.epoch.0 == command.broker_epoch);
    let Some(broker) = broker else {
        return Err(Refusal::new(
            ErrorCode::StaleBrokerEpoch,
            format!("broker {id} is not registered with epoch {}", command.broker_epoch),
        ));
    };
    let mut changed: BTreeMap<(TopicId, i32), PartitionImage> = BTreeMap::new();
    let assignments = command
        .assignments
        .iter()
        .map(|asked| {
            let code = assign_one(situation, broker, asked, &mut changed).err().unwrap_or(ErrorCode::None);
            proto::AssignedDirectory { error_code: i32::from(code.code()) }
        })
        .collect();
    let records = changed
        .into_iter()
        .map(|((topic, index), new)| record(Record::Partition(new.to_record(topic, index))))
        .collect();
    Ok(Decision { records, reply: proto::AssignReplicasToDirectoriesReply { assignments } })
}

fn assign_one(
    situation: Situation<'_>,
    broker: &BrokerRegistration,
    asked: &proto::DirectoryAssignment,
    changed: &mut BTreeMap<(TopicId, i32), PartitionImage>,
) -> Result<(), ErrorCode> {
    let directory = Uuid::from_slice(&asked.directory).map_err(|_| ErrorCode::InvalidRequest)?;
    let topic_id = Uuid::from_slice(&asked.topic_id).map(TopicId).map_err(|_| ErrorCode::UnknownTopicId)?;
    let topic = situation.image.topic_by_id(topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    let key = (topic_id, asked.partition);
    let committed = situation.image.partition(topic_id, asked.partition);
    let old = committed.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let known = changed.get(&key).unwrap_or(old);
    let at = known.replicas.iter().position(|replica| *replica == broker.id);
    let at = at.ok_or(ErrorCode::NotLeaderOrFollower)?;
    if known.directory(broker.id) == directory {
        return Ok(());
    }
    let mut new = known.clone();
    new.directories.resize(new.replicas.len(), Uuid::nil());
    new.directories[at] = directory;
    new.partition_epoch = PartitionEpoch(old.partition_epoch.0 + 1);
    let gone: &[BrokerId] = if broker.has_directory(directory) { &[] } else { &[broker.id] };
    if !gone.is_empty() || new.leader.is_none() {
        // It lies where nothing can be read: it is out of the ISR in the same record. Or it is back, and may be the one that the
        // partition has waited for.
        let min_isr = config::min_insync_replicas(situation.image, situation.properties, &topic.name);
        let elected = if directory == INTERRUPTED_DIRECTORY && new.isr.contains(&broker.id) {
            // A fault that may pass is no reason to give up records.
            PartitionChange::new(situation.image, &new, min_isr).without(gone).finish()
        } else {
            without(situation, &topic.name, &new, gone, min_isr)
        };
        new = elected.unwrap_or(new);
        new.partition_epoch = PartitionEpoch(old.partition_epoch.0 + 1);
    }
    changed.insert(key, new);
    Ok(())
}

/// The partition without brokers whose replicas cannot be used; a leader is elected where there is none.
fn without(
    situation: Situation<'_>,
    topic: &str,
    partition: &PartitionImage,
    gone: &[BrokerId],
    min_isr: i32,
) -> Option<PartitionImage> {
    let unclean = config::unclean_leader_election_enable(situation.image, situation.properties, topic);
    let election = if unclean { Election::Unclean } else { Election::Clean };
    PartitionChange::new(situation.image, partition, min_isr).election(election).without(gone).finish()
}

/// Log directories of a broker have failed: their replicas go offline, leave their ISR and lead nothing. If a broker has only one
/// directory and has not reported yet where its replicas are, all of them are in it.
pub fn fail_directories(
    situation: Situation<'_>,
    id: BrokerId,
    epoch: BrokerEpoch,
    failed: &[Uuid],
) -> Vec<MetadataRecord> {
    let Some(broker) = situation.image.broker(id).filter(|broker| broker.epoch == epoch) else {
        return Vec::new();
    };
    let failed: BTreeSet<Uuid> =
        broker.log_directories.iter().copied().filter(|directory| failed.contains(directory)).collect();
    if failed.is_empty() {
        return Vec::new();
    }
    let left: Vec<Uuid> =
        broker.log_directories.iter().copied().filter(|directory| !failed.contains(directory)).collect();
    let was_only = left.is_empty();
    let mut new = vec![change(broker, |change| change.log_directories = Some(list(&left)))];
    new.extend(leave_isrs(situation, id, |partition| was_only || failed.contains(&partition.directory(id))));
    new
}

/// Takes a broker out of the ISR and the leadership of the partitions for which `leaves` returns true.
fn leave_isrs(
    situation: Situation<'_>,
    id: BrokerId,
    leaves: impl Fn(&PartitionImage) -> bool,
) -> Vec<MetadataRecord> {
    let mut new = Vec::new();
    for (topic, index, partition) in situation.image.partitions_of(id) {
        if !(partition.leader == Some(id) || partition.isr.contains(&id)) || !leaves(partition) {
            continue;
        }
        let min_isr = config::min_insync_replicas(situation.image, situation.properties, &topic.name);
        if let Some(changed) = without(situation, &topic.name, partition, &[id], min_isr) {
            new.push(record(Record::Partition(changed.to_record(topic.id, index))));
        }
    }
    new
}

/// A broker says which of its directories take no new replica.
pub fn cordon_directories(
    situation: Situation<'_>,
    id: BrokerId,
    epoch: BrokerEpoch,
    cordoned: &[Uuid],
) -> Vec<MetadataRecord> {
    match situation.image.broker(id) {
        Some(broker) if broker.epoch == epoch && broker.cordoned_directories != cordoned => {
            vec![change(broker, |change| change.cordoned_directories = Some(list(cordoned)))]
        }
        _ => Vec::new(),
    }
}

/// A broker reports which of its directories are on full disks. Replicas there leave the ISR and the leadership to others, because
/// nobody could write to the partition otherwise. A replica that is the only one in sync stays: it can still be read.
pub fn note_full_directories(
    situation: Situation<'_>,
    id: BrokerId,
    epoch: BrokerEpoch,
    full: &[Uuid],
) -> Vec<MetadataRecord> {
    let known = situation.image.broker(id).filter(|broker| broker.epoch == epoch);
    let Some(broker) = known.filter(|broker| broker.full_directories != full) else { return Vec::new() };
    let mut new = vec![change(broker, |change| change.full_directories = Some(list(full)))];
    let broker = BrokerRegistration { full_directories: full.to_vec(), ..broker.clone() };
    new.extend(leave_isrs(situation, id, |partition| {
        broker.is_full(partition.directory(id))
            && others_can_take_over(situation.image, partition, &partition.isr, id)
    }));
    new
}

/// Whether another member of an ISR can lead the partition and has room.
pub(super) fn others_can_take_over(
    image: &MetadataImage,
    partition: &PartitionImage,
    isr: &[BrokerId],
    id: BrokerId,
) -> bool {
    isr.iter().any(|other| {
        *other != id
            && may_lead(image, *other)
            && image.is_replica_online(partition, *other)
            && !image.is_replica_full(partition, *other)
    })
}

fn list(ids: &[Uuid]) -> records::DirectoryList {
    let directories = ids.iter().map(|id| bytes::Bytes::copy_from_slice(id.as_bytes())).collect();
    records::DirectoryList { directories }
}

fn change(broker: &BrokerRegistration, to: impl FnOnce(&mut records::BrokerChangeRecord)) -> MetadataRecord {
    let mut change = records::BrokerChangeRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch.0,
        ..Default::default()
    };
    to(&mut change);
    record(Record::BrokerChange(change))
}
