//! Describes the cluster: brokers, health, and the replicas and the traffic of this node. Removes brokers from it.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_api::authorization::Operation;
use ottla_api::operations::permissions;
use ottla_metadata::config;
use ottla_metadata::image::{BrokerId, MetadataImage};
use ottla_metadata::refused::RefusedEntry;
use ottla_partitions::Partition;
use ottla_proto::admin as proto;
use ottla_proto::admin::admin_client::AdminClient;
use ottla_proto::controller;
use ottla_wire::id::ShownId;
use tokio::sync::Mutex;

use super::error::given;
use super::{AdminError, Node, Requester, quorum};

/// Partitions of each kind of trouble that are named.
const TROUBLE_MAX: usize = 1_000;
/// A broker that does not tell of its replicas within this time is left out of the answer.
const REPLICAS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the active controller may take to describe the quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// The last overview of the cluster, with the partitions in trouble and without them.
#[derive(Default)]
pub struct Overview(Mutex<Option<(proto::DescribeClusterReply, proto::DescribeClusterReply)>>);

impl Overview {
    /// The cluster, with the partitions in trouble or without them. Counted once for each index of the metadata, however many ask.
    pub async fn get(&self, node: &Node, with_trouble: bool) -> proto::DescribeClusterReply {
        // One counts, and the others wait for it.
        let mut known = self.0.lock().await;
        let index = node.image.current().index().0;
        let counted = known.take().filter(|(whole, _)| whole.metadata_index == index);
        let (whole, map) = &*known.insert(counted.unwrap_or_else(|| {
            let whole = count_cluster(node);
            let mut map = whole.clone();
            for trouble in [&mut map.under_replicated, &mut map.offline, &mut map.under_min_isr] {
                trouble.clear();
            }
            (whole, map)
        }));
        proto::DescribeClusterReply {
            // These change without the metadata.
            controller_id: node.controller.leader_id(),
            unreadable: node.image.unreadable().unwrap_or_default(),
            ..if with_trouble { whole } else { map }.clone()
        }
    }

    /// Changes the number of topics in the last overview.
    #[cfg(test)]
    pub async fn set_topics(&self, topics: i32) {
        self.0.lock().await.as_mut().unwrap().0.topics = topics;
    }
}

/// Where the brokers are is for everybody, as in the Kafka protocol; how they are is not.
pub async fn describe(
    node: &Node,
    by: &Requester,
    overview: &Overview,
    ask_leaders: bool,
) -> Result<proto::DescribeClusterReply, AdminError> {
    node.ready().await?;
    let sees_trouble = node.rights.access(by)?.has_cluster(Operation::Describe);
    let mut reply = overview.get(node, sees_trouble).await;
    if sees_trouble && ask_leaders {
        let ((), troubles) = tokio::join!(add_unserved(node, &mut reply), quorum_troubles(node));
        reply.quorum_troubles = troubles;
    }
    Ok(reply)
}

/// The replicas and log directories of this node. No topics: all of them.
pub fn describe_replicas(
    node: &Node,
    by: &Requester,
    topics: &[String],
) -> Result<proto::DescribeReplicasReply, AdminError> {
    node.rights.check_cluster(by, Operation::Describe)?;
    Ok(own_replicas(node, topics))
}

/// The traffic of this node during the last minutes.
pub fn describe_traffic(node: &Node, by: &Requester) -> Result<Vec<proto::TrafficSample>, AdminError> {
    node.rights.check_cluster(by, Operation::Describe)?;
    Ok(node.traffic.samples())
}

/// Removes a broker from the metadata.
pub async fn unregister_broker(
    node: &Node,
    by: &Requester,
    broker_id: Option<i32>,
) -> Result<(), AdminError> {
    node.rights.check_cluster(by, permissions::UNREGISTER_BROKER)?;
    let command = controller::UnregisterBroker { broker_id: given(broker_id, "broker_id")? };
    node.changes.submit(&by.principal, command).await?;
    Ok(())
}

/// Only the active controller knows which voters answer.
async fn quorum_troubles(node: &Node) -> Vec<String> {
    match tokio::time::timeout(QUORUM_TIMEOUT, quorum::ask_leader(node)).await {
        Ok(Ok(described)) => quorum::troubles(&described),
        _ => vec!["no response from the active controller".to_owned()],
    }
}

/// Adds what brokers lead and do not serve yet: only they know.
async fn add_unserved(node: &Node, reply: &mut proto::DescribeClusterReply) {
    // No topic has an empty name: the answers hold no replicas.
    for (id, answer) in ask_brokers(node, &[String::new()]).await {
        match answer {
            Some(answer) => {
                reply.unserved.extend(answer.unserved);
                let trouble = Some(answer.tier_trouble).filter(|trouble| !trouble.is_empty());
                reply.tier_troubles.extend(trouble.map(|trouble| format!("broker {id}: {trouble}")));
            }
            None => reply.silent_brokers.push(id),
        }
    }
    reply.unserved.truncate(TROUBLE_MAX);
}

/// What every running broker reports about its own replicas, including this one. `None`: it did not answer in time.
pub(super) async fn ask_brokers(
    node: &Node,
    topics: &[String],
) -> Vec<(i32, Option<proto::DescribeReplicasReply>)> {
    let others = grpc_endpoints(&node.image.current()).into_iter().filter(|(id, _)| *id != node.id);
    let asked = others.map(|(id, endpoint)| async move {
        let ask = async {
            let mut client = AdminClient::new(node.controller.channel(&endpoint).ok()?);
            let request = proto::DescribeReplicasRequest { topics: topics.to_vec() };
            client.describe_replicas(request).await.ok().map(tonic::Response::into_inner)
        };
        (id, tokio::time::timeout(REPLICAS_TIMEOUT, ask).await.ok().flatten())
    });
    let mut answers = futures_util::future::join_all(asked).await;
    answers.push((node.id, Some(own_replicas(node, topics))));
    answers
}

/// Counts everything in the image.
fn count_cluster(node: &Node) -> proto::DescribeClusterReply {
    let image = node.image.current();
    let mut reply = proto::DescribeClusterReply {
        cluster_id: image.cluster_id().to_owned(),
        controller_id: node.controller.leader_id(),
        metadata_index: image.index().0,
        answering_node: node.id,
        topics: i32::try_from(image.topic_count()).unwrap_or(i32::MAX),
        unreadable: node.image.unreadable().unwrap_or_default(),
        refused_entries: image.refused().newest.iter().map(refused_entry).collect(),
        ..Default::default()
    };
    let (mut leaders, mut replicas) = (BTreeMap::new(), BTreeMap::new());
    let count = |counts: &mut BTreeMap<BrokerId, i32>, id: BrokerId| *counts.entry(id).or_default() += 1;
    for topic in image.topics() {
        let min_isr = config::min_insync_replicas(&image, &node.properties, &topic.name);
        let min_isr = usize::try_from(min_isr).unwrap_or(1);
        for (index, partition) in (0..).zip(&topic.partitions) {
            reply.partitions += 1;
            let name = || proto::PartitionRef { topic: topic.name.to_string(), partition: index };
            match partition.leader {
                Some(leader) => count(&mut leaders, leader),
                None if reply.offline.len() < TROUBLE_MAX => reply.offline.push(name()),
                None => {}
            }
            partition.replicas.iter().for_each(|id| count(&mut replicas, *id));
            if partition.isr.len() < partition.replicas.len() && reply.under_replicated.len() < TROUBLE_MAX {
                reply.under_replicated.push(name());
            }
            if partition.isr.len() < min_isr.min(partition.replicas.len())
                && reply.under_min_isr.len() < TROUBLE_MAX
            {
                reply.under_min_isr.push(name());
            }
        }
    }
    let keeps = |id: &i32| !config::cleans_up(&image, &node.properties, *id);
    reply.keeping_everything = image.brokers().map(|broker| broker.id.0).filter(keeps).collect();
    reply.brokers = image
        .brokers()
        .map(|broker| proto::Broker {
            id: broker.id.0,
            epoch: broker.epoch.0,
            fenced: broker.fenced,
            in_controlled_shutdown: broker.in_controlled_shutdown,
            cordoned: !broker.takes_replicas(),
            rack: broker.rack.clone().unwrap_or_default(),
            listeners: broker
                .endpoints
                .iter()
                .map(|endpoint| proto::Listener {
                    name: endpoint.name.clone(),
                    host: endpoint.host.clone(),
                    port: endpoint.port.into(),
                    security_protocol: endpoint.security_protocol.clone(),
                })
                .collect(),
            version: broker.version.clone(),
            grpc_endpoint: broker.grpc_endpoint.clone(),
            leaders: leaders.get(&broker.id).copied().unwrap_or(0),
            replicas: replicas.get(&broker.id).copied().unwrap_or(0),
        })
        .collect();
    reply
}

fn own_replicas(node: &Node, topics: &[String]) -> proto::DescribeReplicasReply {
    let mut reply = proto::DescribeReplicasReply { node_id: node.id, ..Default::default() };
    let Some(replicas) = node.replicas.get() else { return reply };
    let wanted: BTreeSet<&str> = topics.iter().map(String::as_str).collect();
    for partition in replicas.partitions() {
        if !wanted.is_empty() && !wanted.contains(&**partition.topic()) {
            continue;
        }
        let view = partition.view();
        reply.replicas.push(proto::Replica {
            topic: partition.topic().to_string(),
            partition: partition.index(),
            is_leader: partition.is_leader(),
            start_offset: view.log_start_offset.0,
            end_offset: view.log_end_offset.0,
            high_watermark: view.high_watermark.0,
            size_bytes: i64::try_from(view.size_bytes).unwrap_or(i64::MAX),
            tier: partition.tier_view().map(|tier| proto::TierState {
                local_start_offset: tier.local_start_offset.0,
                tiered_offset: tier.tiered_offset.0,
                tiered_bytes: tier.tiered_bytes,
                lag_bytes: tier.lag_bytes,
                stored_offset: tier.stored_offset.0,
                unstored_ms: tier.unstored_ms,
            }),
            log_directory: view.log_dir.path().display().to_string(),
        });
    }
    reply.tier_trouble = replicas.tier_trouble().unwrap_or_default();
    let unserved = replicas.unserved().into_iter().take(TROUBLE_MAX);
    let name = |partition: Arc<Partition>| proto::PartitionRef {
        topic: partition.topic().to_string(),
        partition: partition.index(),
    };
    reply.unserved = unserved.map(name).collect();
    let directories = replicas.directories();
    reply.log_directories = directories
        .configured()
        .map(|directory| {
            let space = rustix::fs::statvfs(directory.path()).ok().filter(|_| !directory.is_offline());
            let bytes =
                |blocks: u64, size: u64| i64::try_from(blocks.saturating_mul(size)).unwrap_or(i64::MAX);
            proto::LogDirectory {
                path: directory.path().display().to_string(),
                id: directories.id_of(directory).map(|id| ShownId(id).to_string()).unwrap_or_default(),
                total_bytes: space.as_ref().map_or(-1, |space| bytes(space.f_blocks, space.f_frsize)),
                free_bytes: space.as_ref().map_or(-1, |space| bytes(space.f_bavail, space.f_frsize)),
                offline: directory.is_offline(),
                cordoned: directory.is_cordoned(),
            }
        })
        .collect();
    reply
}

fn refused_entry(entry: &RefusedEntry) -> proto::RefusedEntry {
    proto::RefusedEntry { index: entry.index.0, reason: entry.reason.clone() }
}

/// gRPC addresses of the running brokers.
pub(super) fn grpc_endpoints(image: &MetadataImage) -> BTreeMap<i32, String> {
    image
        .brokers()
        .filter(|broker| !broker.fenced && !broker.grpc_endpoint.is_empty())
        .map(|broker| (broker.id.0, broker.grpc_endpoint.clone()))
        .collect()
}
