//! Names in Kafka's property files that have no effect in Ottla. The node accepts them and logs one warning that says what to use
//! instead.

use super::{ConfigKind, definition};

/// How a name is recognised.
enum Pattern {
    Is(&'static str),
    Begins(&'static str),
    Ends(&'static str),
}

use Pattern::{Begins, Ends, Is};

impl Pattern {
    fn matches(&self, name: &str) -> bool {
        match self {
            Is(whole) => name == *whole,
            Begins(start) => name.starts_with(start),
            Ends(end) => name.ends_with(end),
        }
    }
}

const METRICS: &str = "Prometheus reads the metrics from /metrics at ottla.http.listener";
const TLS: &str = "Ottla cannot load Java classes; it has its own TLS";
const PLUGINS: &str = "Ottla cannot load Java classes; the built-in implementation is used";
const QUORUM: &str = "Ottla does not use ZooKeeper; list the controllers in controller.quorum.voters";
const FORMAT: &str = "records always have format version 2";
const TIMESTAMPS: &str = "use message.timestamp.before.max.ms and message.timestamp.after.max.ms instead";
const IDS: &str = "Ottla does not generate node ids; set node.id";
const SHUTDOWN: &str =
    "controlled shutdown does not need retries, because brokers request it in their heartbeats";
const QUOTAS: &str = "set default quotas with 'ottla quota set' instead";
const PROVIDERS: &str =
    "set values from other sources through environment variables (OTTLA_…); ${…} is not replaced";
const REMOTE: &str = "tiered storage is built in and needs no plug-in; set ottla.tier.url";
const CLUSTER: &str = "this is a feature of the cluster; see 'ottla feature list'";

const TOPOLOGIES: &str =
    "Ottla cannot load Java classes; descriptions of the topologies of streams groups are not stored";

const KERBEROS: &str = "Kerberos is not supported";

/// The first that matches counts.
const REPLACED: &[(Pattern, &str)] = &[
    (Begins("zookeeper."), QUORUM),
    (Is("control.plane.listener.name"), "controllers use the listener in controller.listener.names"),
    (Is("inter.broker.protocol.version"), CLUSTER),
    (Is("group.coordinator.new.enable"), CLUSTER),
    (Is("group.share.enable"), CLUSTER),
    (Is("eligible.leader.replicas.enable"), CLUSTER),
    (Is("log.message.format.version"), FORMAT),
    (Is("message.format.version"), FORMAT),
    (Is("log.message.downconversion.enable"), FORMAT),
    (Is("message.downconversion.enable"), FORMAT),
    (Is("log.message.timestamp.difference.max.ms"), TIMESTAMPS),
    (Is("message.timestamp.difference.max.ms"), TIMESTAMPS),
    (Is("broker.id.generation.enable"), IDS),
    (Is("reserved.broker.max.id"), IDS),
    (Is("controlled.shutdown.max.retries"), SHUTDOWN),
    (Is("controlled.shutdown.retry.backoff.ms"), SHUTDOWN),
    (
        Is("leader.imbalance.per.broker.percentage"),
        "Ottla has no threshold: every partition returns to its preferred leader",
    ),
    (Is("offsets.commit.required.acks"), "committed offsets are always written with acks=all"),
    (Is("quota.producer.default"), QUOTAS),
    (Is("quota.consumer.default"), QUOTAS),
    (Is("delegation.token.master.key"), "use delegation.token.secret.key instead"),
    (Begins("password.encoder."), "Ottla does not store secrets in the metadata"),
    (Is("auto.include.jmx.reporter"), METRICS),
    (Is("metric.reporters"), METRICS),
    (Begins("kafka.metrics."), METRICS),
    (Begins("metrics.jmx."), METRICS),
    (Begins("confluent."), "this is a property of another vendor's server"),
    (Begins("config.providers."), PROVIDERS),
    (Is("config.providers"), PROVIDERS),
    (Begins("rsm.config."), REMOTE),
    (Begins("rlmm.config."), REMOTE),
    (Begins("remote.log.storage.manager."), REMOTE),
    (Begins("remote.log.metadata.manager."), REMOTE),
    (Is("security.providers"), TLS),
    (Ends("ssl.engine.factory.class"), TLS),
    (Ends("ssl.keymanager.algorithm"), TLS),
    (Ends("ssl.trustmanager.algorithm"), TLS),
    (Ends("ssl.provider"), TLS),
    (Ends("ssl.secure.random.implementation"), TLS),
    (Begins("sasl.kerberos."), KERBEROS),
    (Is("group.streams.topology.description.plugin.class"), TOPOLOGIES),
    (Ends(".class.name"), PLUGINS),
    (Ends("principal.builder.class"), PLUGINS),
    (Ends(".callback.handler.class"), PLUGINS),
    (Ends(".callback.class"), PLUGINS),
    (Ends("sasl.login.class"), PLUGINS),
    (Ends(".jwt.retriever.class"), PLUGINS),
    (Ends(".jwt.validator.class"), PLUGINS),
];

/// Its value says whether there is an authoriser at all, so that it is not a name without meaning.
const AUTHORIZER: &str = "authorizer.class.name";

/// What takes the place of a property that has no effect here: one that only a server on a JVM, or with ZooKeeper, knows, or
/// that tunes what is built otherwise. `None`: the name is not one of those. With a listener's name in front it is the same property.
pub fn replacement_note(name: &str) -> Option<&'static str> {
    let of_listener = name.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.'));
    if of_listener.is_some_and(|(_, base)| base.starts_with("gssapi.")) {
        return Some(KERBEROS);
    }
    let of_a_listener = name.starts_with("listener.name.").then(|| definition(ConfigKind::Broker, name));
    let name = of_a_listener.flatten().map_or(name, |found| found.name);
    if name == AUTHORIZER {
        return None;
    }
    let replaced = REPLACED.iter().find(|(pattern, _)| pattern.matches(name)).map(|(_, note)| *note);
    replaced.or_else(|| super::without_effect::reason(name))
}
