//! `GET /brokers` and `GET /topics/…`: answers from this node's metadata, with the rights that Metadata and DescribeConfigs need.

use axum::http::Method;
use axum::response::Response;
use ottla_api::authorization::Operation;
use ottla_metadata::image::{PartitionImage, TopicImage};
use ottla_metadata::internal_topics::is_internal;
use serde_json::{Map, Value, json};

use super::records;
use crate::client::{Client, partition_of};
use crate::consumer::fetch::{Edge, Isolation, edge_of};
use crate::error::Result;
use crate::http::{self, Call};
use crate::routes::{no_path, partition_index, wrong_method};

pub(crate) async fn route(call: &Call, path: &[&str]) -> Result<Response> {
    let client = &call.client;
    match path {
        [] | ["brokers"] | ["topics", ..] if call.head.method != Method::GET => Err(wrong_method(call)),
        [] => Ok(http::ok(&json!({}))),
        ["brokers"] => {
            let brokers: Vec<_> =
                client.image().brokers().filter(|broker| !broker.fenced).map(|broker| broker.id.0).collect();
            Ok(http::ok(&json!({ "brokers": brokers })))
        }
        ["topics"] => {
            let (image, rights) = (client.image(), client.rights());
            call.list(|| {
                let all = image.topics().map(|topic| &*topic.name);
                let mut names: Vec<_> = all
                    .filter(|name| !is_internal(name) && rights.sees_topic(Operation::Describe, name))
                    .collect();
                names.sort_unstable();
                names
            })
            .await
        }
        ["topics", name, path @ ..] => {
            of_topic(call, &client.topic(Operation::Describe, name).await?, path).await
        }
        _ => Err(no_path()),
    }
}

async fn of_topic(call: &Call, topic: &TopicImage, path: &[&str]) -> Result<Response> {
    let client = &call.client;
    let partitions =
        || (0..).zip(&topic.partitions).map(|(index, one)| partition(index, one)).collect::<Value>();
    let (index, path) = match path {
        [] => {
            let (name, configs) = (&*topic.name, configs(client, &topic.name));
            let whole = || json!({ "name": name, "configs": configs, "partitions": partitions() });
            return call.list(whole).await;
        }
        ["partitions"] => return call.list(partitions).await,
        ["partitions", index, path @ ..] => (partition_index(index)?, path),
        _ => return Err(no_path()),
    };
    let (found, named) = (partition_of(topic, index)?, (topic.name.clone(), index));
    match path {
        [] => Ok(http::ok(&partition(index, found))),
        ["offsets"] => {
            let beginning = edge_of(client, &named, Edge::Beginning, Isolation::Uncommitted).await?;
            let end = edge_of(client, &named, Edge::End, Isolation::Uncommitted).await?;
            Ok(http::ok(&json!({ "beginning_offset": beginning, "end_offset": end })))
        }
        ["records"] => records::of_partition(call, named).await,
        _ => Err(no_path()),
    }
}

/// Empty for a client that may see the topic, but not its settings.
fn configs(client: &Client, topic: &str) -> Map<String, Value> {
    if !client.rights().sees_topic(Operation::DescribeConfigs, topic) {
        return Map::new();
    }
    let configs = client.context.describe_topic_configs(topic).into_iter();
    configs.filter(|config| !config.sensitive).map(|config| (config.name, config.value.into())).collect()
}

fn partition(index: i32, partition: &PartitionImage) -> Value {
    let replicas = partition.replicas.iter().map(|broker| {
        let (is_leader, is_in_sync) = (partition.leader == Some(*broker), partition.isr.contains(broker));
        json!({ "broker": broker.0, "leader": is_leader, "in_sync": is_in_sync })
    });
    let leader = partition.leader.map_or(-1, |leader| leader.0);
    json!({ "partition": index, "leader": leader, "replicas": replicas.collect::<Value>() })
}
