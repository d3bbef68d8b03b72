//! Metrics of the whole broker, read during the scrape: connections (Kafka's `socket-server-metrics`), fetch sessions
//! (`FetchSessionCache`), groups (`group-coordinator-metrics`), and the levels of features (`MetadataLoader`).

use std::fmt::{Debug, Error, Formatter};
use std::sync::{Arc, Weak};

use ottla_security::{Entrance, Memory};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};

use super::replicas::Replicas;
use super::scrape::{counter, counters, gauge, gauges, whole};
use super::tier::Tier;
use crate::context::BrokerContext;

/// Adds what is read during the scrape to the metrics of a broker.
pub fn watch(context: &Arc<BrokerContext>) {
    context.metrics.register(|registry| {
        registry.register_collector(Box::new(Replicas::new(Arc::clone(&context.replicas))));
        registry.register_collector(Box::new(Tier(Arc::clone(&context.replicas))));
        registry.register_collector(Box::new(Node(Arc::downgrade(context))));
    });
}

/// Holds no broker alive.
struct Node(Weak<BrokerContext>);

impl Debug for Node {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Node")
    }
}

#[derive(Clone, Debug, EncodeLabelSet)]
struct ListenerLabel {
    listener: String,
}

#[derive(Clone, Debug, EncodeLabelSet)]
struct GroupLabel {
    r#type: &'static str,
    state: &'static str,
}

#[derive(Clone, Debug, EncodeLabelSet)]
struct FeatureLabel {
    feature: String,
}

impl Collector for Node {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let Some(context) = self.0.upgrade() else { return Ok(()) };
        connections(&mut encoder, &context)?;
        let (sessions, partitions, evictions) = context.sessions.counts();
        gauge(&mut encoder, "fetch_sessions", "Incremental fetch sessions", whole(sessions))?;
        gauge(&mut encoder, "fetch_session_partitions", "Partitions in fetch sessions", whole(partitions))?;
        counter(
            &mut encoder,
            "fetch_session_evictions",
            "Fetch sessions that were closed to make room for others",
            evictions,
        )?;
        groups(&mut encoder, &context)?;
        gauge(
            &mut encoder,
            "current_controller_id",
            "Node that leads the metadata quorum, as far as this node knows; -1 if unknown",
            i64::from(context.controller.leader_id()),
        )?;
        gauge(
            &mut encoder,
            "cleanup_enabled",
            "1 if this node deletes and compacts old records (ottla.cleanup.enable); 0 if it keeps them all",
            i64::from(context.replicas.cleans_up()),
        )?;
        let image = context.image.current();
        gauges(
            &mut encoder,
            "feature_level",
            "Current level of each cluster feature",
            image
                .features()
                .map(|(feature, level)| (FeatureLabel { feature: feature.to_owned() }, i64::from(level))),
        )
    }
}

fn connections(encoder: &mut DescriptorEncoder<'_>, context: &BrokerContext) -> Result<(), Error> {
    let Some(limits) = context.connections.get() else { return Ok(()) };
    let open = limits.open_by_listener();
    gauges(
        encoder,
        "listener_connections",
        "Open client connections, by listener",
        open.iter().map(|(name, count)| (ListenerLabel { listener: name.to_string() }, whole(*count))),
    )?;
    let (admitted, refused) = limits.counts();
    counters(
        encoder,
        "failed_authentications",
        "Clients that failed to authenticate or to complete the TLS handshake, by listener",
        context
            .security
            .listeners()
            .iter()
            .map(|listener| (ListenerLabel { listener: listener.name().to_owned() }, listener.failures())),
    )?;
    counter(encoder, "connections_accepted", "Client connections accepted", admitted)?;
    counter(
        encoder,
        "connections_refused",
        "Client connections refused because of a limit or quota",
        refused,
    )?;
    let entrance = Entrance::of_process().counts();
    gauge(encoder, "open_connections", "Open connections on all ports", whole(entrance.open))?;
    gauge(
        encoder,
        "open_connections_max",
        "Limit on open connections across all ports",
        whole(entrance.max),
    )?;
    counter(
        encoder,
        "connections_without_room",
        "Connections refused on any port because there were too many",
        entrance.refused,
    )?;
    counter(
        encoder,
        "connections_sent_away",
        "Connections closed on any port to make room for others, most of them before sending a request",
        entrance.sent_away,
    )?;
    let memory = Memory::of_process();
    gauge(
        encoder,
        "network_memory_bytes",
        "Memory used by large requests that are arriving or waiting, and by responses that clients have not read yet",
        whole(memory.held()),
    )?;
    counter(
        encoder,
        "connections_stalled",
        "Client connections closed because they held memory without making progress",
        memory.stalled.get(),
    )
}

/// Groups that this broker coordinates; those of a coordinator that loads are not known yet.
fn groups(encoder: &mut DescriptorEncoder<'_>, context: &BrokerContext) -> Result<(), Error> {
    gauges(
        encoder,
        "groups",
        "Groups that this node coordinates, by type and state",
        context
            .groups
            .counts()
            .into_iter()
            .map(|((r#type, state), count)| (GroupLabel { r#type, state }, whole(count))),
    )?;
    gauge(
        encoder,
        "committed_offsets",
        "Committed offsets of the groups that this node coordinates",
        whole(context.groups.committed_offsets()),
    )?;
    let (needed, max) = context.coordinators_memory.needed_and_max();
    gauge(
        encoder,
        "coordinators_memory_bytes",
        "Memory for groups, offsets, transactional IDs and share partitions together, as estimated by the node",
        whole(needed),
    )?;
    gauge(
        encoder,
        "coordinators_memory_bytes_max",
        "Limit on the memory for all of these together (ottla.coordinators.memory.bytes)",
        whole(max),
    )?;
    let (needed, max) = context.groups.memory().needed_and_max();
    gauge(
        encoder,
        "group_memory_bytes",
        "Memory for the members of the groups that this node coordinates, as estimated by the node",
        whole(needed),
    )?;
    gauge(
        encoder,
        "group_memory_bytes_max",
        "Limit on the memory for the members of groups (ottla.group.memory.bytes)",
        whole(max),
    )?;
    let (used, max) = context.groups.offsets_memory().needed_and_max();
    gauge(
        encoder,
        "committed_offsets_memory_bytes",
        "Memory for the committed offsets of the groups that this node coordinates, as estimated by the node",
        whole(used),
    )?;
    gauge(
        encoder,
        "committed_offsets_memory_bytes_max",
        "Limit on the memory for committed offsets (ottla.offsets.memory.bytes)",
        whole(max),
    )
}
