//! `/v3/clusters/…`: describes the cluster, and lists, creates and deletes topics.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use ottla_api::authorization::Operation;
use ottla_metadata::image::TopicImage;
use ottla_metadata::internal_topics::is_internal;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::create_topics_request::{Assignment, Config, Topic};
use ottla_wire::messages::{CreateTopicsRequest, DeleteTopicsRequest};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use crate::client::no_topic;
use crate::error::{Code, RestError, Result};
use crate::http::{self, Call};
use crate::json::{List, unquoted};
use crate::limits::{CONFIGS_MAX, PARTITIONS_MAX};
use crate::routes::{Service, no_path, wrong_method};

// In these versions, the broker itself refuses a client that is above its quota.
const CREATE_TOPICS_VERSION: i16 = 7;
const DELETE_TOPICS_VERSION: i16 = 5;
const CONTROLLER_TIMEOUT_MS: i32 = 30_000;

#[derive(Deserialize)]
struct NewTopic {
    topic_name: String,
    partitions_count: Option<i32>,
    replication_factor: Option<i16>,
    replicas_assignments: Option<List<Replicas, PARTITIONS_MAX>>,
    configs: Option<List<NewConfig, CONFIGS_MAX>>,
    validate_only: Option<bool>,
}

#[derive(Deserialize)]
struct Replicas {
    partition_id: i32,
    broker_ids: Vec<i32>,
}

#[derive(Deserialize)]
struct NewConfig {
    name: String,
    value: Option<Box<RawValue>>,
}

#[derive(Serialize)]
struct Collection {
    kind: &'static str,
    metadata: Value,
    /// As text, which takes a tenth of the memory.
    data: Vec<Box<RawValue>>,
}

/// Describes resources. Generated clients insist on all links, including those to resources that this port does not serve.
struct Resources {
    clusters_url: String,
    cluster_id: String,
}

pub(crate) fn check_cluster(call: &Call, id: &str) -> Result<()> {
    if call.client.image().cluster_id() == id {
        return Ok(());
    }
    Err(Code::NOT_FOUND.because(format!("this is not the cluster \"{id}\"; GET /v3/clusters shows its ID")))
}

pub(crate) async fn route(service: &Service, call: &Call, path: &[&str]) -> Result<Response> {
    let (client, image) = (&call.client, call.client.image());
    let ["clusters", path @ ..] = path else { return Err(no_path()) };
    if let Some(id) = path.first() {
        check_cluster(call, id)?;
    }
    let origin = call.authority().map(|address| format!("{}://{address}", service.options.scheme()));
    let resources = Resources {
        clusters_url: origin.unwrap_or_default() + "/v3/clusters",
        cluster_id: image.cluster_id().to_owned(),
    };
    let cluster = || resources.cluster(client.context.options.node_id);
    match (call.head.method.as_str(), path) {
        ("GET", []) => Ok(http::ok(&collection("KafkaClusterList", &resources.clusters_url, [cluster()]))),
        ("GET", [_]) => Ok(http::ok(&cluster())),
        ("GET", [_, "topics"]) => {
            call.list(|| {
                let rights = client.rights();
                let mut topics: Vec<_> = image
                    .topics()
                    .filter(|topic| {
                        !is_internal(&topic.name) && rights.sees_topic(Operation::Describe, &topic.name)
                    })
                    .collect();
                topics.sort_unstable_by_key(|topic| &topic.name);
                collection(
                    "KafkaTopicList",
                    &resources.url("/topics"),
                    topics.into_iter().map(|topic| resources.existing_topic(topic)),
                )
            })
            .await
        }
        ("POST", [_, "topics"]) => create(call, &resources).await,
        ("GET", [_, "topics", name]) => {
            Ok(http::ok(&resources.existing_topic(&client.topic(Operation::Describe, name).await?)))
        }
        ("DELETE", [_, "topics", name]) => delete(call, name).await,
        (_, [] | [_] | [_, "topics"] | [_, "topics", _] | [_, "topics", _, "records"]) => {
            Err(wrong_method(call))
        }
        _ => Err(no_path()),
    }
}

async fn create(call: &Call, resources: &Resources) -> Result<Response> {
    let (client, new) = (&call.client, call.parse::<NewTopic>().await?);
    let (assignments, configs) =
        (new.replicas_assignments.unwrap_or_default().0, new.configs.unwrap_or_default().0);
    let topic = Topic {
        name: new.topic_name.into(),
        num_partitions: new.partitions_count.unwrap_or(-1),
        replication_factor: new.replication_factor.unwrap_or(-1),
        assignments: assignments
            .into_iter()
            .map(|one| Assignment { partition_index: one.partition_id, broker_ids: one.broker_ids })
            .collect(),
        configs: configs
            .into_iter()
            .map(|one| Config {
                name: one.name.into(),
                value: one.value.map(|value| unquoted(&value).into()),
            })
            .collect(),
    };
    let validate_only = new.validate_only.unwrap_or(false);
    let request =
        CreateTopicsRequest { topics: vec![topic], timeout_ms: CONTROLLER_TIMEOUT_MS, validate_only };
    let response = client.ask(client.context.options.node_id, &request, CREATE_TOPICS_VERSION).await?;
    let created = response.topics.first().ok_or(ErrorCode::UnknownServerError)?;
    if created.error_code != 0 {
        return Err(RestError::of_kafka(
            ErrorCode::from_code(created.error_code),
            created.error_message.as_deref(),
        ));
    }
    let topic =
        resources.topic(&created.name, created.num_partitions.into(), created.replication_factor.into());
    Ok((if validate_only { StatusCode::OK } else { StatusCode::CREATED }, http::ok(&topic)).into_response())
}

async fn delete(call: &Call, name: &str) -> Result<Response> {
    let client = &call.client;
    let request = DeleteTopicsRequest {
        topic_names: vec![name.into()],
        timeout_ms: CONTROLLER_TIMEOUT_MS,
        ..Default::default()
    };
    let response = client.ask(client.context.options.node_id, &request, DELETE_TOPICS_VERSION).await?;
    let deleted = response.responses.first().ok_or(ErrorCode::UnknownServerError)?;
    match ErrorCode::from_code(deleted.error_code) {
        ErrorCode::None => Ok(http::no_content()),
        ErrorCode::UnknownTopicOrPartition => Err(no_topic(name)),
        code => Err(RestError::of_kafka(code, deleted.error_message.as_deref())),
    }
}

fn collection(kind: &'static str, url: &str, items: impl IntoIterator<Item = Value>) -> Collection {
    let data = items.into_iter().filter_map(|item| to_raw_value(&item).ok()).collect();
    Collection { kind, metadata: json!({ "self": url, "next": null }), data }
}

impl Resources {
    fn url(&self, path: &str) -> String {
        format!("{}/{}{path}", self.clusters_url, self.cluster_id)
    }

    /// As in Metadata responses, the controller is the broker that answers.
    fn cluster(&self, node_id: i32) -> Value {
        let link = |path: &str| json!({ "related": self.url(path) });
        json!({
            "kind": "KafkaCluster",
            "metadata": { "self": self.url(""), "resource_name": format!("crn:///kafka={}", self.cluster_id) },
            "cluster_id": self.cluster_id,
            "controller": link(&format!("/brokers/{node_id}")),
            "acls": link("/acls"),
            "brokers": link("/brokers"),
            "broker_configs": link("/broker-configs"),
            "consumer_groups": link("/consumer-groups"),
            "topics": link("/topics"),
            "partition_reassignments": link("/topics/-/partitions/-/reassignment"),
        })
    }

    fn existing_topic(&self, topic: &TopicImage) -> Value {
        let replicas = topic.partitions.first().map_or(0, |partition| partition.replicas.len());
        self.topic(&topic.name, topic.partitions.len() as i64, replicas as i64)
    }

    fn topic(&self, name: &str, partitions_count: i64, replication_factor: i64) -> Value {
        let url = self.url(&format!("/topics/{name}"));
        let link = |path: &str| json!({ "related": format!("{url}{path}") });
        json!({
            "kind": "KafkaTopic",
            "metadata": { "self": url, "resource_name": format!("crn:///kafka={}/topic={name}", self.cluster_id) },
            "cluster_id": self.cluster_id,
            "topic_name": name,
            "is_internal": is_internal(name),
            "replication_factor": replication_factor,
            "partitions_count": partitions_count,
            "partitions": link("/partitions"),
            "configs": link("/configs"),
            "partition_reassignments": link("/partitions/-/reassignment"),
            "authorized_operations": [],
        })
    }
}
