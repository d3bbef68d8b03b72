//! All properties of Kafka 4.4 and Ottla: type, default, range, and precedence.
//!
//! The tables next to this file (`broker.tsv`, `topic.tsv`, `group.tsv`, `client_metrics.tsv`) are the only place where a
//! property is defined. A default of `null` means no value; `""` is an empty value.

mod agreed;
mod describe;
mod node;
mod replaced;
mod schema_validation;
mod sources;
mod tiering;
mod topic_config;
mod validate;
mod without_effect;

use std::collections::BTreeMap;
use std::sync::LazyLock;

pub(crate) use agreed::first_values;
pub use agreed::overruled;
pub use describe::{
    DescribedConfig, describe_broker, describe_broker_as_kafka, describe_client_metrics,
    describe_cluster_default, describe_group, describe_topic, is_dynamic_only, list_config_resources,
};
pub use node::{assignors, get_bool, get_f64, get_i32, get_i64, get_list, get_string, node_value};
use ottla_proto::metadata::ResourceType;
pub use replaced::replacement_note;
pub use schema_validation::{SchemaValidation, SubjectStrategy};
pub use sources::{
    CLEANUP_ENABLE, ConfigSource, broker_value, cleans_up, group_value, min_insync_replicas, topic_value,
    unclean_leader_election_enable,
};
pub use tiering::{TierLimits, UPLOAD_INTERVAL};
pub use topic_config::{CleanupPolicy, TopicConfig, TopicTier};
pub use validate::{Rule, check_thread_count, validate, validate_group, validate_group_set, validate_topic};

/// What a property belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ConfigKind {
    /// A node: brokers and controllers.
    Broker,
    /// A topic.
    Topic,
    /// A consumer, share or streams group.
    Group,
    /// A subscription to the metrics of clients (KIP-714).
    ClientMetrics,
}

impl ConfigKind {
    /// The kind of a resource in the metadata log.
    pub fn from_resource_type(resource_type: ResourceType) -> Option<Self> {
        match resource_type {
            ResourceType::Topic => Some(Self::Topic),
            ResourceType::Broker => Some(Self::Broker),
            ResourceType::Group => Some(Self::Group),
            ResourceType::ClientMetrics => Some(Self::ClientMetrics),
            ResourceType::Unspecified | ResourceType::Beginning | ResourceType::Tier => None,
        }
    }
}

/// Type of a value. The numbers are those of DescribeConfigs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(i8)]
pub enum ConfigType {
    /// `true` or `false`.
    Boolean = 1,
    /// Text.
    String = 2,
    /// 32 bits.
    Int = 3,
    /// 16 bits.
    Short = 4,
    /// 64 bits.
    Long = 5,
    /// A decimal fraction.
    Double = 6,
    /// Texts, parted by commas.
    List = 7,
    /// A Java class; of no effect here.
    Class = 8,
    /// Text that is never shown.
    Password = 9,
}

impl ConfigType {
    /// The number in DescribeConfigs.
    pub fn code(self) -> i8 {
        self as i8
    }

    fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "boolean" => Self::Boolean,
            "string" => Self::String,
            "int" => Self::Int,
            "short" => Self::Short,
            "long" => Self::Long,
            "double" => Self::Double,
            "list" => Self::List,
            "class" => Self::Class,
            "password" => Self::Password,
            _ => return None,
        })
    }
}

/// When a property can change, and for which brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum UpdateMode {
    /// In the property file, at a start.
    ReadOnly,
    /// While a broker runs, for each by itself.
    PerBroker,
    /// While brokers run, for one or for all.
    ClusterWide,
}

impl UpdateMode {
    fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "read-only" => Self::ReadOnly,
            "per-broker" => Self::PerBroker,
            "cluster-wide" => Self::ClusterWide,
            _ => return None,
        })
    }
}

/// A property.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfigDefinition {
    /// Its name.
    pub name: &'static str,
    /// Whose it is.
    pub kind: ConfigKind,
    /// Type of the value.
    pub config_type: ConfigType,
    /// Value when nobody says otherwise.
    pub default: Option<&'static str>,
    /// The range as Kafka prints it; empty: anything of the type.
    pub valid: &'static str,
    /// The range as it is checked.
    pub rule: Rule,
    /// Whether it can change while a broker runs.
    pub mode: UpdateMode,
    /// One line.
    pub documentation: &'static str,
    /// The value is never shown.
    pub sensitive: bool,
    /// Shown only where it is set: not meant for users.
    pub internal: bool,
}

impl ConfigDefinition {
    /// Whether it decides how clients log in. Kafka changes such a property at run time only for listeners that are added at run time. On a
    /// listener that is in use, it could keep everyone out, so that nobody could change it back. The properties for Kerberos have no effect.
    pub fn decides_on_logins(&self) -> bool {
        self.name.starts_with("sasl.") && !self.name.starts_with("sasl.kerberos.")
    }
}

type Table = BTreeMap<&'static str, ConfigDefinition>;

static BROKER: LazyLock<Table> = LazyLock::new(|| load(ConfigKind::Broker, include_str!("broker.tsv")));
static TOPIC: LazyLock<Table> = LazyLock::new(|| load(ConfigKind::Topic, include_str!("topic.tsv")));
static GROUP: LazyLock<Table> = LazyLock::new(|| load(ConfigKind::Group, include_str!("group.tsv")));
static CLIENT_METRICS: LazyLock<Table> =
    LazyLock::new(|| load(ConfigKind::ClientMetrics, include_str!("client_metrics.tsv")));

/// Lines that cannot be read are left out; a test counts them.
fn load(kind: ConfigKind, text: &'static str) -> Table {
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| read(kind, line))
        .map(|definition| (definition.name, definition))
        .collect()
}

fn read(kind: ConfigKind, line: &'static str) -> Option<ConfigDefinition> {
    let mut fields = line.split('\t');
    let name = fields.next()?;
    let config_type = ConfigType::from_name(fields.next()?)?;
    let default = match fields.next()? {
        "null" => None,
        "\"\"" => Some(""),
        value => Some(value),
    };
    let valid = fields.next()?;
    let importance = fields.next()?;
    Some(ConfigDefinition {
        name,
        kind,
        config_type,
        default,
        valid,
        rule: Rule::read(valid)?,
        mode: UpdateMode::from_name(fields.next()?)?,
        documentation: fields.next()?,
        sensitive: config_type == ConfigType::Password,
        internal: importance.ends_with("internal"),
    })
}

fn table(kind: ConfigKind) -> &'static Table {
    match kind {
        ConfigKind::Broker => &BROKER,
        ConfigKind::Topic => &TOPIC,
        ConfigKind::Group => &GROUP,
        ConfigKind::ClientMetrics => &CLIENT_METRICS,
    }
}

/// All properties of a kind, by name.
pub fn definitions(kind: ConfigKind) -> impl Iterator<Item = &'static ConfigDefinition> {
    table(kind).values()
}

/// A property. `listener.name.<listener>.` and, for SASL, `listener.name.<listener>.<mechanism>.` before a property of a
/// listener give that property.
pub fn definition(kind: ConfigKind, name: &str) -> Option<&'static ConfigDefinition> {
    table(kind).get(name).or_else(|| match kind {
        ConfigKind::Broker => listener_definition(name),
        _ => None,
    })
}

/// Properties outside `ssl.` and `sasl.` that a listener may have for itself.
const LISTENER_PROPERTIES: [&str; 6] = [
    "connections.max.reauth.ms",
    "max.connection.creation.rate",
    "max.connections",
    "num.network.threads",
    "ottla.oauthbearer.unsigned.tokens.enable",
    "principal.builder.class",
];

/// SASL mechanisms as the names of properties spell them.
const MECHANISMS: [&str; 5] = ["gssapi", "oauthbearer", "plain", "scram-sha-256", "scram-sha-512"];

/// Properties that every mechanism of a listener may have for itself; those of one mechanism alone begin with its name.
const MECHANISM_PROPERTIES: [&str; 5] = [
    "connections.max.reauth.ms",
    "sasl.jaas.config",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
    "sasl.server.callback.handler.class",
];

/// A property with a listener's name in front. A name that nobody would read is not known: a listener is spelled in lower case, and a
/// mechanism has only what is its own.
fn listener_definition(name: &str) -> Option<&'static ConfigDefinition> {
    let (listener, base) = name.strip_prefix("listener.name.")?.split_once('.')?;
    if listener.is_empty() || listener.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return None;
    }
    if let Some(found) = BROKER.get(base) {
        let of_a_listener = found.name.starts_with("ssl.")
            || found.name.starts_with("sasl.")
            || LISTENER_PROPERTIES.contains(&found.name);
        return of_a_listener.then_some(found);
    }
    let (mechanism, base) = base.split_once('.')?;
    let found = BROKER.get(base).filter(|_| MECHANISMS.contains(&mechanism))?;
    let of_the_mechanism = MECHANISM_PROPERTIES.contains(&found.name)
        || (mechanism == "gssapi" && found.name.starts_with("sasl.kerberos."))
        || (mechanism == "oauthbearer"
            && (found.name.starts_with("sasl.oauthbearer.") || found.name.starts_with("sasl.login.")));
    of_the_mechanism.then_some(found)
}

/// No suggestion is made for a longer name: the work grows with its length.
const SUGGESTION_LENGTH_MAX: usize = 128;

/// The property whose name is most like a wrong one, when any is.
pub fn nearest(kind: ConfigKind, name: &str) -> Option<&'static str> {
    if name.is_empty() || name.len() > SUGGESTION_LENGTH_MAX {
        return None;
    }
    let name = name.to_ascii_lowercase().replace(['_', '-'], ".");
    // A third of the letters may be wrong; more is another name.
    let distance_max = (name.len() / 3).clamp(1, 6);
    definitions(kind)
        .filter(|definition| !definition.internal)
        .filter_map(|definition| Some((distance(&name, definition.name, distance_max)?, definition.name)))
        .min()
        .map(|(_, name)| name)
}

/// Unknown names of one request for which the nearest one is looked for: each is compared with all names.
const SUGGESTIONS_MAX: usize = 10;

/// Says that no property has this name, and which one was probably meant. `unknown_names`: how many the request has had.
pub(crate) fn unknown_name(kind: ConfigKind, name: &str, unknown_names: &mut usize) -> String {
    *unknown_names += 1;
    let near = if *unknown_names <= SUGGESTIONS_MAX { nearest(kind, name) } else { None };
    let hint = near.map(|near| format!("; did you mean {near}?")).unwrap_or_default();
    format!("Unknown config name: {name}{hint}")
}

/// The property that somebody has misspelt: at most two letters are wrong. Stricter than [`nearest`], for names that may mean something
/// else.
pub fn misspelt(kind: ConfigKind, name: &str) -> Option<&'static str> {
    const WRONG_MAX: usize = 2;
    let name = name.to_ascii_lowercase();
    nearest(kind, &name).filter(|near| distance(&name, near, WRONG_MAX).is_some())
}

/// Edits that make one text of the other (Levenshtein), by bytes; `None`: more than `max`, which is seen early. A request may have any
/// number of names that nobody knows.
fn distance(from: &str, to: &str, max: usize) -> Option<usize> {
    if from.len().abs_diff(to.len()) > max {
        return None;
    }
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for (i, a) in from.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, b) in to.bytes().enumerate() {
            let substituted = diagonal + usize::from(a != b);
            diagonal = row[j + 1];
            row[j + 1] = substituted.min(diagonal + 1).min(row[j] + 1);
        }
        // It never falls again.
        if row.iter().all(|edits| *edits > max) {
            return None;
        }
    }
    Some(row[to.len()]).filter(|edits| *edits <= max)
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_values;
