//! `/consumers/{group}/…`: creates consumer instances, and tells them what to read and what to commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use ottla_api::authorization::Operation;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::records::{self, DEFAULT_TIMEOUT};
use crate::client::{Client, partition_of, retry};
use crate::consumer::fetch::{Edge, Isolation, ReadOptions, edges_of};
use crate::consumer::{Commits, Instance, Settings, Subscription, TopicPartition, matching_topics};
use crate::error::{Code, RestError, Result};
use crate::format::Format;
use crate::http::{self, Call};
use crate::json::{List, unquoted};
use crate::limits::{NAME_BYTES_MAX, PARTITIONS_MAX, PATTERN_BYTES_MAX, READ_BYTES_MAX, TOPICS_MAX};
use crate::routes::{Service, no_path, wrong_method};

const ESCAPED_IN_PATHS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

#[derive(Deserialize)]
struct NewInstance {
    name: Option<String>,
    /// What older clients call the name.
    id: Option<String>,
    format: Setting,
    #[serde(rename = "auto.offset.reset")]
    reset: Setting,
    #[serde(rename = "auto.commit.enable", alias = "enable.auto.commit")]
    auto_commit: Setting,
    #[serde(rename = "isolation.level")]
    isolation: Setting,
    #[serde(rename = "fetch.min.bytes")]
    bytes_min: Setting,
    #[serde(rename = "consumer.request.timeout.ms")]
    timeout_ms: Setting,
}

type Setting = Option<Box<RawValue>>;

#[derive(Deserialize)]
struct NewSubscription {
    topics: Option<List<String, TOPICS_MAX>>,
    topic_pattern: Option<String>,
}

#[derive(Deserialize)]
struct PartitionList {
    partitions: List<Entry, PARTITIONS_MAX>,
}

#[derive(Deserialize)]
// A misspelled list must not be taken for a request to commit everything.
#[serde(deny_unknown_fields)]
struct OffsetList {
    offsets: Option<List<Entry, PARTITIONS_MAX>>,
}

#[derive(Deserialize)]
struct Entry {
    topic: String,
    partition: i32,
    offset: Option<i64>,
    metadata: Option<String>,
}

pub(crate) async fn route(service: &Service, call: &Call, group: &str, path: &[&str]) -> Result<Response> {
    let (client, method) = (&call.client, call.head.method.as_str());
    let (name, path) = match (method, path) {
        ("POST", []) => return create(service, call, group).await,
        (_, []) => return Err(wrong_method(call)),
        (_, ["instances", name, path @ ..]) => (name, path),
        _ => return Err(no_path()),
    };
    let visit = service.instances.visit(client, group, name)?;
    let instance = &visit.0;
    if method != "DELETE" {
        may_join(client, group)?;
    }
    match (method, path) {
        ("GET", ["records"]) => return records::of_instance(call, Arc::clone(instance)).await,
        ("GET", ["subscription"]) => {
            return call.list(|| json!({ "topics": instance.state.lock().topics })).await;
        }
        ("GET", ["assignments"]) => return call.list(|| assignments(instance)).await,
        ("GET", ["offsets"]) => return committed(call, instance).await,
        ("POST", ["offsets"]) => return commit(call, instance).await,
        ("DELETE", []) => instance.delete().await,
        ("POST", ["subscription"]) => subscribe(call, instance).await?,
        ("DELETE", ["subscription"]) => {
            instance.subscribe(client, Subscription::None, BTreeSet::new()).await?;
        }
        ("POST", ["assignments"]) => {
            instance.assign(client, partitions(call, Operation::Read).await?).await?;
        }
        ("POST", ["positions"]) => seek(call, instance).await?,
        ("POST", ["positions", "beginning"]) => seek_edge(call, instance, Edge::Beginning).await?,
        ("POST", ["positions", "end"]) => seek_edge(call, instance, Edge::End).await?,
        (
            _,
            []
            | ["records" | "subscription" | "assignments" | "offsets" | "positions"]
            | ["positions", "beginning" | "end"],
        ) => return Err(wrong_method(call)),
        _ => return Err(no_path()),
    }
    Ok(http::no_content())
}

fn may_join(client: &Client, group: &str) -> Result<()> {
    client.rights().group(Operation::Read, group).map_err(|_| {
        let user = &client.identity.principal;
        Code::FORBIDDEN.because(format!("{user} needs an ACL that allows Read on the group \"{group}\""))
    })
}

async fn create(service: &Service, call: &Call, group: &str) -> Result<Response> {
    may_join(&call.client, group)?;
    let (name, settings) = call.parse::<NewInstance>().await?.check()?;
    service.instances.create(&call.client, group, &name, settings)?;
    let [group, instance] = [group, &name].map(|name| utf8_percent_encode(name, ESCAPED_IN_PATHS));
    let (scheme, address) = (service.options.scheme(), own_address(call, service.options.port));
    let base_uri = format!("{scheme}://{address}/consumers/{group}/instances/{instance}");
    Ok(http::ok(&json!({ "instance_id": name, "base_uri": base_uri })))
}

/// An address that leads to this node. The one that the client has used is best, because it survives port mappings, unless it may be
/// that of a load balancer.
fn own_address(call: &Call, port: u16) -> String {
    let options = &call.client.context.options;
    let listeners = &options.advertised_listeners;
    let is_own = |host: &str| {
        ["localhost", "127.0.0.1", "::1"].contains(&host)
            || listeners.iter().any(|listener| listener.host.eq_ignore_ascii_case(host))
    };
    if let Some(used) = call.authority()
        && (is_own(used.host().trim_matches(['[', ']'])) || call.client.image().brokers().count() == 1)
    {
        return used.to_string();
    }
    let for_clients = listeners.iter().min_by_key(|listener| listener.name == options.inter_broker_listener);
    let host = for_clients.map_or("localhost", |listener| listener.host.trim_matches(['[', ']']));
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

impl NewInstance {
    fn check(self) -> Result<(String, Settings)> {
        let name = self.name.or(self.id).unwrap_or_else(|| format!("rest-consumer-{}", uuid::Uuid::new_v4()));
        if name.len() > NAME_BYTES_MAX || ["", ".", ".."].contains(&name.as_str()) {
            return Err(Code::INVALID_SETTING.because(format!(
                "the name must be 1 to {NAME_BYTES_MAX} bytes long and cannot be . or .."
            )));
        }
        let format = setting(self.format, &format!("format must be {}", Format::NAMES), Format::from_name)?;
        let reset =
            setting(self.reset, "auto.offset.reset must be earliest, latest or none", |text| match text {
                "earliest" | "smallest" => Some(Some(Edge::Beginning)),
                "latest" | "largest" => Some(Some(Edge::End)),
                "none" => Some(None),
                _ => None,
            })?;
        let isolation =
            setting(self.isolation, "isolation.level must be read_committed or read_uncommitted", |text| {
                match text {
                    "read_committed" => Some(Isolation::Committed),
                    "read_uncommitted" => Some(Isolation::Uncommitted),
                    _ => None,
                }
            })?;
        let auto_commit =
            setting(self.auto_commit, "auto.commit.enable must be true or false", |text| text.parse().ok())?;
        let bytes_min =
            setting(self.bytes_min, "fetch.min.bytes must be a whole number", |text| text.parse().ok())?;
        let timeout_ms = setting(self.timeout_ms, "consumer.request.timeout.ms must be 0 or more", |text| {
            text.parse().ok()
        })?;
        let read = ReadOptions {
            format: format.unwrap_or(Format::Binary),
            isolation: isolation.unwrap_or(Isolation::Uncommitted),
            bytes_min: bytes_min.unwrap_or(1).max(1),
            bytes_max: READ_BYTES_MAX,
        };
        let timeout = timeout_ms.map_or(DEFAULT_TIMEOUT, Duration::from_millis);
        Ok((
            name,
            Settings {
                read,
                reset: reset.unwrap_or(Some(Edge::End)),
                auto_commit: auto_commit.unwrap_or(true),
                timeout,
            },
        ))
    }
}

fn setting<T>(given: Setting, rule: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>> {
    given
        .map(|json| {
            parse(&unquoted(&json).to_ascii_lowercase()).ok_or_else(|| Code::INVALID_SETTING.because(rule))
        })
        .transpose()
}

async fn subscribe(call: &Call, instance: &Instance) -> Result<()> {
    let (client, NewSubscription { topics, topic_pattern }) = (&call.client, call.parse().await?);
    let (subscription, topics) = match (topics.map(|topics| topics.0), topic_pattern) {
        (None, None) => return Err(Code::INVALID.because("send either topics or topic_pattern")),
        (Some(topics), Some(_)) if !topics.is_empty() => {
            return Err(Code::WRONG_STATE.because("send either topics or topic_pattern, not both"));
        }
        (_, Some(pattern)) if pattern.len() > PATTERN_BYTES_MAX => {
            return Err(
                Code::INVALID.because(format!("topic_pattern must not exceed {PATTERN_BYTES_MAX} bytes"))
            );
        }
        (_, Some(pattern)) => {
            let topics = matching_topics(client, &pattern).await?;
            (Subscription::Pattern(pattern), topics)
        }
        (Some(topics), None) if topics.is_empty() => (Subscription::None, BTreeSet::new()),
        (Some(topics), None) => {
            for topic in &topics {
                if topic.is_empty() || topic.len() > NAME_BYTES_MAX {
                    return Err(Code::INVALID.because("a topic name is empty or too long"));
                }
                client.may(Operation::Read, topic)?;
            }
            (Subscription::Topics, topics.into_iter().collect())
        }
    };
    instance.subscribe(client, subscription, topics).await
}

fn assignments(instance: &Instance) -> Value {
    let partitions = instance.state.lock().partitions();
    let entries = partitions.iter().map(|(topic, index)| json!({ "topic": &**topic, "partition": index }));
    json!({ "partitions": entries.collect::<Value>() })
}

/// Checks that the partitions exist. Of several entries for one partition, the last counts.
async fn existing(
    client: &Client,
    operation: Operation,
    mut entries: Vec<Entry>,
) -> Result<BTreeMap<TopicPartition, Entry>> {
    entries.sort_by(|one, other| one.topic.cmp(&other.topic));
    let mut partitions = Vec::new();
    for of_topic in entries.chunk_by(|one, other| one.topic == other.topic) {
        let Some(first) = of_topic.first() else { continue };
        let topic = client.topic(operation, &first.topic).await?;
        for entry in of_topic {
            partition_of(&topic, entry.partition)?;
            partitions.push((Arc::clone(&topic.name), entry.partition));
        }
    }
    Ok(partitions.into_iter().zip(entries).collect())
}

async fn partitions(call: &Call, operation: Operation) -> Result<Vec<TopicPartition>> {
    let list: PartitionList = call.parse().await?;
    Ok(existing(&call.client, operation, list.partitions.0).await?.into_keys().collect())
}

fn invalid_offset() -> RestError {
    Code::INVALID.because("send \"offsets\", each with a topic, a partition, and an offset of 0 or more")
}

async fn seek(call: &Call, instance: &Instance) -> Result<()> {
    let entries = call.parse::<OffsetList>().await?.offsets.ok_or_else(invalid_offset)?;
    let mut offsets = BTreeMap::new();
    for (partition, entry) in existing(&call.client, Operation::Read, entries.0).await? {
        offsets.insert(partition, entry.offset.filter(|offset| *offset >= 0).ok_or_else(invalid_offset)?);
    }
    instance.settled().await?;
    instance.seek(&call.client, &offsets)
}

async fn seek_edge(call: &Call, instance: &Instance, edge: Edge) -> Result<()> {
    let mut partitions = partitions(call, Operation::Read).await?;
    instance.settled().await?;
    if partitions.is_empty() {
        partitions = instance.state.lock().partitions();
    }
    let offsets = edges_of(&call.client, &partitions, edge, instance.settings.read.isolation).await?;
    instance.seek(&call.client, &offsets)
}

async fn commit(call: &Call, instance: &Instance) -> Result<Response> {
    let mut named = None;
    if let Some(entries) = call.parse::<Option<OffsetList>>().await?.and_then(|list| list.offsets) {
        let offsets = named.insert(BTreeMap::new());
        for (partition, entry) in existing(&call.client, Operation::Read, entries.0).await? {
            // Clients name the last record that they have read. Groups store the next one.
            let next = entry.offset.and_then(|offset| offset.checked_add(1)).filter(|next| *next >= 0);
            offsets.insert(partition, (next.ok_or_else(invalid_offset)?, entry.metadata.unwrap_or_default()));
        }
    }
    instance.commit(&call.client, named).await?;
    Ok(http::ok(&json!([])))
}

async fn committed(call: &Call, instance: &Instance) -> Result<Response> {
    let partitions = partitions(call, Operation::Describe).await?;
    let found = retry(|| instance.group.committed(&call.client, &partitions)).await?;
    call.list_of(json_bytes_max(&found), || {
        let entries = found.into_iter().map(|((topic, index), (offset, metadata))| {
            json!({ "topic": &*topic, "partition": index, "offset": offset, "metadata": metadata })
        });
        json!({ "offsets": entries.collect::<Value>() })
    })
    .await
}

/// The most that these offsets can take as JSON, which is more than they take now.
fn json_bytes_max(offsets: &Commits) -> usize {
    /// The keys, numbers and punctuation of an entry.
    const ENTRY_BYTES: usize = 100;
    /// A control character becomes `\u0001`.
    const ESCAPE_BYTES: usize = 6;
    offsets
        .iter()
        .map(|((topic, _), (_, metadata))| ENTRY_BYTES + topic.len() + ESCAPE_BYTES * metadata.len())
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_count_as_much_as_their_json_can_take() {
        let metadata = "\u{1}".repeat(4_096);
        let entry = json!({ "topic": "t", "partition": i32::MAX, "offset": i64::MAX, "metadata": metadata });
        let offsets = Commits::from([(("t".into(), i32::MAX), (i64::MAX, metadata))]);
        assert!(json_bytes_max(&offsets) >= json!({ "offsets": [entry] }).to_string().len());
    }

    fn check(text: &str) -> Result<(String, Settings)> {
        crate::json::parse::<NewInstance>(text.as_bytes())?.check()
    }

    #[test]
    fn settings_come_with_quotes_or_without() {
        let (_, settings) =
            check(r#"{"format": "JSON", "auto.commit.enable": false, "fetch.min.bytes": "7"}"#).unwrap();
        assert_eq!(
            (settings.read.format, settings.auto_commit, settings.read.bytes_min),
            (Format::Json, false, 7)
        );
        for wrong in [r#"{"name": ""}"#, r#"{"format": 1}"#, r#"{"auto.commit.enable": "no"}"#] {
            assert_eq!(check(wrong).unwrap_err().code, Code::INVALID_SETTING);
        }
    }
}
