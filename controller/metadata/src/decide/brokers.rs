//! Registers, fences, unfences, shuts down and removes brokers.

use ottla_proto::controller as proto;
use ottla_proto::metadata as records;
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{LastStop, MetadataRecord, ResourceType};
use ottla_wire::error_code::ErrorCode;
use uuid::Uuid;

use super::{Refusal, Situation, record};
use crate::config;
use crate::election::{Election, PartitionChange};
use crate::features::{FeatureRange, misfit};
use crate::image::{BrokerEpoch, BrokerId, BrokerRegistration, MetadataImage};

/// What becomes of a registration.
#[derive(Debug, Clone, PartialEq)]
pub enum RegistrationDecision {
    /// These records register it; its epoch is the index of their entry.
    Register(Vec<MetadataRecord>),
    /// The same process asks again (its answer was lost): it has this epoch.
    Already(BrokerEpoch),
}

/// Registers a broker. `is_held`: another process's lease of the same id runs.
pub fn register(
    situation: Situation<'_>,
    request: &proto::RegisterBrokerRequest,
    is_held: bool,
) -> Result<RegistrationDecision, Refusal> {
    let cluster_id = situation.image.cluster_id();
    if !request.cluster_id.is_empty() && request.cluster_id != cluster_id {
        return Err(Refusal::new(
            ErrorCode::InconsistentClusterId,
            format!(
                "the broker's disk belongs to cluster {}, but this is cluster {cluster_id}",
                request.cluster_id
            ),
        ));
    }
    let Some(registration) = &request.registration else {
        return Err(Refusal::new(ErrorCode::InvalidRequest, "the registration is missing"));
    };
    let id = BrokerId(registration.broker_id);
    let Ok(incarnation) = Uuid::from_slice(&registration.incarnation_id) else {
        return Err(Refusal::new(ErrorCode::InvalidRequest, "the incarnation id is not 16 bytes long"));
    };
    if id.0 < 0 || registration.endpoints.is_empty() {
        return Err(Refusal::new(
            ErrorCode::InvalidRegistration,
            "a broker must have a listener and an id of at least 0",
        ));
    }
    if registration.endpoints.iter().any(|endpoint| u16::try_from(endpoint.port).is_err()) {
        return Err(Refusal::new(ErrorCode::InvalidRegistration, "the port of a listener is above 65535"));
    }
    let ranges: Vec<FeatureRange> = registration.features.iter().map(FeatureRange::from).collect();
    if let Some(why) = misfit(situation.image, &ranges) {
        return Err(Refusal::new(
            ErrorCode::UnsupportedVersion,
            format!(
                "the broker's software is not compatible: {why}. Run the same version as the other nodes"
            ),
        ));
    }
    let old = situation.image.broker(id);
    if let Some(old) = old {
        if old.incarnation == incarnation {
            return Ok(RegistrationDecision::Already(old.epoch));
        }
        if is_held {
            let at =
                old.endpoints.first().map(|at| format!(", at {}:{}", at.host, at.port)).unwrap_or_default();
            return Err(Refusal::new(
                ErrorCode::DuplicateBrokerRegistration,
                format!(
                    "another process is running as broker {id}{at}, and its lease has not expired: give each \
                     node its own node.id"
                ),
            ));
        }
    }
    // Who registers has lost its place: a new process must catch up before it is in sync again. The marker of a clean
    // shutdown names the registration that ended; any other means that the end of its log may be lost.
    let was_clean = old.is_some_and(|old| old.epoch.0 == request.previous_broker_epoch);
    let mut new = Vec::new();
    if let Some(old) = old.filter(|old| !old.fenced) {
        new.push(change(old.id, old.epoch, Some(true), None));
    }
    let mut registration = registration.clone();
    // Older software does not say what its logs hold: it is believed what it was.
    let shows_logs = registration.last_stop() != LastStop::Unspecified;
    if shows_logs {
        registration.set_last_stop(if was_clean { LastStop::Clean } else { LastStop::Unclean });
    }
    move_away(situation, id, Leaving::Returned { was_clean, shows_logs }, &mut new);
    new.push(record(Record::RegisterBroker(registration)));
    Ok(RegistrationDecision::Register(new))
}

fn change(
    id: BrokerId,
    epoch: BrokerEpoch,
    fenced: Option<bool>,
    in_controlled_shutdown: Option<bool>,
) -> MetadataRecord {
    let change = records::BrokerChangeRecord {
        broker_id: id.0,
        broker_epoch: epoch.0,
        fenced,
        in_controlled_shutdown,
        ..Default::default()
    };
    record(Record::BrokerChange(change))
}

/// Takes note of what a broker's software can, where its registration says something else or nothing.
pub fn note_features(
    situation: Situation<'_>,
    id: BrokerId,
    epoch: BrokerEpoch,
    features: &[FeatureRange],
) -> Vec<MetadataRecord> {
    let is_news = |broker: &BrokerRegistration| broker.epoch == epoch && broker.features != features;
    if !situation.image.broker(id).is_some_and(is_news) {
        return Vec::new();
    }
    vec![record(Record::BrokerChange(records::BrokerChangeRecord {
        broker_id: id.0,
        broker_epoch: epoch.0,
        features: features.iter().map(records::FeatureRange::from).collect(),
        ..Default::default()
    }))]
}

/// Fences a broker: it leaves every ISR but those that it is the last of, and leads nothing.
pub fn fence(situation: Situation<'_>, id: BrokerId, epoch: BrokerEpoch) -> Vec<MetadataRecord> {
    let is_current = |broker: &BrokerRegistration| broker.epoch == epoch && !broker.fenced;
    if !situation.image.broker(id).is_some_and(is_current) {
        return Vec::new();
    }
    let mut new = vec![change(id, epoch, Some(true), None)];
    move_away(situation, id, Leaving::Fenced, &mut new);
    new
}

/// A broker may serve.
pub fn unfence(situation: Situation<'_>, id: BrokerId, epoch: BrokerEpoch) -> Vec<MetadataRecord> {
    let is_current = |broker: &BrokerRegistration| broker.epoch == epoch && broker.fenced;
    if !situation.image.broker(id).is_some_and(is_current) {
        return Vec::new();
    }
    vec![change(id, epoch, Some(false), None)]
}

/// A broker wants to stop: leadership moves away, where somebody else can lead.
pub fn set_controlled_shutdown(
    situation: Situation<'_>,
    id: BrokerId,
    epoch: BrokerEpoch,
) -> Vec<MetadataRecord> {
    let is_current = |broker: &BrokerRegistration| broker.epoch == epoch && !broker.in_controlled_shutdown;
    if !situation.image.broker(id).is_some_and(is_current) {
        return Vec::new();
    }
    let mut new = vec![change(id, epoch, None, Some(true))];
    move_away(situation, id, Leaving::Stopping, &mut new);
    new
}

/// Removes a broker. If it is alive, the same entry fences it. Its replicas stay assigned. Its settings are deleted, so that a new
/// broker with the same id starts without them.
pub(super) fn unregister(
    situation: Situation<'_>,
    command: proto::UnregisterBroker,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let id = BrokerId(command.broker_id);
    let broker = situation.image.broker(id).ok_or_else(|| {
        Refusal::new(ErrorCode::BrokerIdNotRegistered, format!("broker {id} is not registered"))
    })?;
    let mut new = if broker.fenced { Vec::new() } else { fence(situation, id, broker.epoch) };
    let record_ = records::UnregisterBrokerRecord { broker_id: id.0, broker_epoch: broker.epoch.0 };
    new.push(record(Record::UnregisterBroker(record_)));
    new.extend(without_settings(situation.image, id));
    Ok(new)
}

/// Topics' lists of replicas whose replication is throttled: `partition:broker`.
const THROTTLED: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Takes back all that is set on a broker, and what names it in settings of topics.
fn without_settings(image: &MetadataImage, id: BrokerId) -> Vec<MetadataRecord> {
    let set = |kind: ResourceType, resource: &str, name: &str, value: Option<String>| {
        record(Record::Config(records::ConfigRecord {
            resource_type: kind.into(),
            resource_name: resource.to_owned(),
            name: name.to_owned(),
            value,
        }))
    };
    let broker = id.to_string();
    let own = image.config(ResourceType::Broker, &broker).into_iter().flatten();
    let mut new: Vec<_> = own.map(|(name, _)| set(ResourceType::Broker, &broker, name, None)).collect();
    let ending = format!(":{broker}");
    for topic in image.config_resources(ResourceType::Topic) {
        for name in THROTTLED {
            let Some(value) = image.config(ResourceType::Topic, topic).and_then(|set| set.get(name)) else {
                continue;
            };
            let left: Vec<&str> = value.split(',').filter(|item| !item.trim().ends_with(&ending)).collect();
            let left = left.join(",");
            if left != *value {
                let left = Some(left).filter(|left| !left.is_empty());
                new.push(set(ResourceType::Topic, topic, name, left));
            }
        }
    }
    new
}

/// Why a broker leaves its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Leaving {
    /// It wants to stop, and keeps the partitions that nobody else could lead.
    Stopping,
    /// Its lease is over.
    Fenced,
    /// Another process is there in its place.
    Returned {
        /// The one before ended in order.
        was_clean: bool,
        /// It will say what its logs hold.
        shows_logs: bool,
    },
}

/// Takes a broker out of its partitions' ISRs and leadership.
fn move_away(situation: Situation<'_>, id: BrokerId, leaving: Leaving, new: &mut Vec<MetadataRecord>) {
    let gone = [id];
    let is_gone = leaving != Leaving::Stopping;
    for (topic, index, partition) in situation.image.partitions_of(id) {
        let is_told_of = match leaving {
            Leaving::Returned { was_clean, shows_logs } => {
                partition.eligible_leader_replicas.contains(&id) && (!was_clean || shows_logs)
                    || partition.log_reports.iter().any(|report| report.broker == id)
            }
            Leaving::Fenced | Leaving::Stopping => partition.returning.contains(&id),
        };
        if partition.leader != Some(id) && !partition.isr.contains(&id) && !is_told_of {
            continue;
        }
        let min_isr = config::min_insync_replicas(situation.image, situation.properties, &topic.name);
        let unclean =
            config::unclean_leader_election_enable(situation.image, situation.properties, &topic.name);
        let election = if unclean && is_gone { Election::Unclean } else { Election::Clean };
        let mut change =
            PartitionChange::new(situation.image, partition, min_isr).election(election).without(&gone);
        if let Leaving::Returned { was_clean, shows_logs } = leaving {
            if !was_clean {
                change = change.after_unclean_shutdown(id);
            }
            if shows_logs {
                change = change.returned(id);
            }
        }
        let Some(changed) = change.finish() else { continue };
        if !is_gone && changed.leader.is_none() {
            continue;
        }
        new.push(record(Record::Partition(changed.to_record(topic.id, index))));
    }
}
