//! Reads and changes the properties of topics, brokers, groups and the cluster. The answer also says where each value comes from.

use std::collections::HashSet;
use std::time::Duration;

use ottla_api::authorization::Operation;
use ottla_api::operations::controller::outcome;
use ottla_api::operations::permissions;
use ottla_link::log_limit::{LogLimit, cut};
use ottla_metadata::config::{self, DescribedConfig};
use ottla_metadata::image::BrokerId;
use ottla_proto::admin as proto;
use ottla_proto::admin::ConfigScope;
use ottla_proto::admin::admin_client::AdminClient;
use ottla_proto::controller;
use ottla_proto::metadata::ResourceType;
use ottla_wire::error_code::ErrorCode;
use tonic::metadata::MetadataValue;

use super::cluster::grpc_endpoints;
use super::{AdminError, Kind, Node, Requester, permit};

/// How long another broker has to check a change of its properties.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// The header that marks such a check.
pub const FORWARDED: &str = "ottla-forwarded";

/// The properties of a resource; only those in `keys`, unless that is empty.
pub async fn describe(
    node: &Node,
    by: &Requester,
    scope: ConfigScope,
    name: &str,
    keys: &[String],
) -> Result<Vec<proto::Config>, AdminError> {
    node.ready().await?;
    permit(node.rights.access(by)?.config(Operation::DescribeConfigs, type_number(scope), name))?;
    let image = node.image.current();
    let unknown = |what: &str, hint: &str| {
        AdminError::new(
            Kind::NotFound,
            ErrorCode::UnknownTopicOrPartition,
            &format!("{what} \"{name}\" does not exist"),
            hint,
        )
    };
    let described = match scope {
        ConfigScope::Topic if image.topic_by_name(name).is_none() => {
            return Err(unknown("topic", "'ottla topic list' shows the existing topics"));
        }
        ConfigScope::Topic => config::describe_topic(&image, &node.properties, node.id, name),
        ConfigScope::Broker => {
            let id = BrokerId::named(name).filter(|id| image.broker(*id).is_some());
            let id =
                id.ok_or_else(|| unknown("broker", "'ottla broker list' shows the registered brokers"))?.0;
            // Another broker's property file is not known here: what it has from there shows as this node's default.
            let nothing = std::collections::BTreeMap::new();
            let properties = if id == node.id { &*node.properties } else { &nothing };
            config::describe_broker(&image, properties, id)
        }
        ConfigScope::Cluster => config::describe_cluster_default(&image),
        ConfigScope::Group => config::describe_group(&image, &node.properties, name),
        ConfigScope::ClientMetrics => config::describe_client_metrics(&image, name),
        ConfigScope::Unspecified => {
            return Err(AdminError::invalid("this scope has no settings", ""));
        }
    };
    let keys: HashSet<&str> = keys.iter().map(String::as_str).collect();
    let wanted = |config: &DescribedConfig| keys.is_empty() || keys.contains(&*config.name);
    Ok(described.into_iter().filter(wanted).map(shown).collect())
}

/// What has settings of its own; the cluster's defaults of brokers are a resource without a name.
pub async fn list_resources(node: &Node, by: &Requester) -> Result<Vec<proto::ConfigResource>, AdminError> {
    node.ready().await?;
    node.rights.check_cluster(by, Operation::DescribeConfigs)?;
    let image = node.image.current();
    let of = |kind: ResourceType, scope: ConfigScope| {
        let mut names: Vec<String> = image.config_resources(kind).map(str::to_owned).collect();
        names.sort_unstable();
        names.into_iter().map(move |name| {
            let scope =
                if scope == ConfigScope::Broker && name.is_empty() { ConfigScope::Cluster } else { scope };
            proto::ConfigResource { scope: scope.into(), name }
        })
    };
    Ok(of(ResourceType::Topic, ConfigScope::Topic)
        .chain(of(ResourceType::Broker, ConfigScope::Broker))
        .chain(of(ResourceType::Group, ConfigScope::Group))
        .chain(of(ResourceType::ClientMetrics, ConfigScope::ClientMetrics))
        .collect())
}

/// Sets and removes properties of one resource.
pub async fn alter(
    node: &Node,
    by: &Requester,
    request: proto::AlterConfigsRequest,
) -> Result<(), AdminError> {
    let values = request.set.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let (access, scope) = (node.rights.access(by)?, request.scope());
    permit(permissions::alter_configs(&access, type_number(scope), &request.name, values))?;
    let resource_name = resource_name(scope, &request.name)?;
    check_at_other_broker(node, &request).await?;
    let validate_only = request.validate_only;
    let alteration = alteration(resource_name, request);
    if let Some(own) = node.own_configs.get()
        && let Err(message) = own.check(alteration.clone(), false).await
    {
        return Err(AdminError::invalid(&message, "nothing was changed"));
    }
    let command = controller::AlterConfigs { validate_only, replace_all: false, resources: vec![alteration] };
    let reply = node.changes.submit(&by.principal, command).await?;
    let altered = reply.resources.into_iter().try_for_each(|one| outcome(one.error_code, one.message));
    altered
        .map_err(|error| AdminError::from(error).with_hint("'ottla config reference' lists all properties"))
}

fn alteration(resource_name: String, request: proto::AlterConfigsRequest) -> controller::ConfigAlteration {
    let resource_type = resource_type(request.scope()).into();
    let set = request.set.into_iter().map(|(name, value)| controller::ConfigChange {
        name,
        operation: controller::ConfigOperation::Set.into(),
        value: Some(value),
    });
    let unset = request.unset.into_iter().map(|name| controller::ConfigChange {
        name,
        operation: controller::ConfigOperation::Delete.into(),
        value: None,
    });
    controller::ConfigAlteration { resource_type, resource_name, changes: set.chain(unset).collect() }
}

/// Only a broker itself can check its key stores and log directories, so it gets the change as a dry run first. If it does not answer,
/// the change goes on: it may be the one that lets the broker start again.
async fn check_at_other_broker(node: &Node, request: &proto::AlterConfigsRequest) -> Result<(), AdminError> {
    static SKIPPED: LogLimit = LogLimit::of_events();
    let named = BrokerId::named(&request.name).filter(|_| request.scope() == ConfigScope::Broker);
    let Some(BrokerId(broker)) = named.filter(|id| id.0 != node.id) else { return Ok(()) };
    let Err(refusal) = forward_dry_run(node, broker, request).await else { return Ok(()) };
    // The broker's own check refuses with this code.
    let code = refusal.metadata().get("ottla-error-code").and_then(|code| code.to_str().ok());
    if code == Some(ErrorCode::InvalidRequest.name()) {
        return Err(AdminError::invalid(refusal.message(), "nothing was changed"));
    }
    if let Some(left_out) = SKIPPED.line(&broker) {
        let reason = cut(refusal.message());
        tracing::warn!(
            broker,
            reason = &*reason,
            left_out,
            "cannot ask a broker to check its new settings; skipping the check"
        );
    }
    Ok(())
}

async fn forward_dry_run(
    node: &Node,
    broker: i32,
    request: &proto::AlterConfigsRequest,
) -> Result<(), tonic::Status> {
    let endpoint = grpc_endpoints(&node.image.current()).remove(&broker);
    let channel = endpoint.and_then(|endpoint| node.controller.channel(&endpoint).ok());
    let mut client =
        AdminClient::new(channel.ok_or_else(|| tonic::Status::unavailable("its address is not known"))?);
    let mut dry_run =
        tonic::Request::new(proto::AlterConfigsRequest { validate_only: true, ..request.clone() });
    dry_run.metadata_mut().insert(FORWARDED, MetadataValue::from_static("1"));
    let answer = tokio::time::timeout(CHECK_TIMEOUT, client.alter_configs(dry_run)).await;
    answer.map_err(|_| tonic::Status::deadline_exceeded("it did not answer in time"))?.map(drop)
}

/// Answers the dry run that another node has forwarded. It is never passed on: after a change of addresses, it could go round in circles.
pub async fn check_forwarded(
    node: &Node,
    by: &Requester,
    request: proto::AlterConfigsRequest,
) -> Result<(), AdminError> {
    // The caller is that node, not its client. Its user may have no other right than ClusterAction.
    let access = node.rights.access(by)?;
    if !access.has_cluster(Operation::ClusterAction) {
        permit(access.cluster(Operation::AlterConfigs))?;
    }
    let is_own =
        request.scope() == ConfigScope::Broker && BrokerId::named(&request.name) == Some(BrokerId(node.id));
    let Some(own) = node.own_configs.get().filter(|_| is_own && request.validate_only) else {
        let message =
            format!("node {} only checks dry runs for its own broker, and only once that runs", node.id);
        return Err(AdminError::new(Kind::Unavailable, ErrorCode::BrokerNotAvailable, &message, ""));
    };
    let checked = own.check(alteration(request.name.clone(), request), false).await;
    checked.map_err(|message| AdminError::invalid(&message, "nothing was changed"))
}

fn resource_type(scope: ConfigScope) -> ResourceType {
    match scope {
        ConfigScope::Topic => ResourceType::Topic,
        ConfigScope::Broker | ConfigScope::Cluster => ResourceType::Broker,
        ConfigScope::Group => ResourceType::Group,
        ConfigScope::ClientMetrics => ResourceType::ClientMetrics,
        ConfigScope::Unspecified => ResourceType::Unspecified,
    }
}

/// Kafka's number of the type.
fn type_number(scope: ConfigScope) -> i8 {
    i8::try_from(i32::from(resource_type(scope))).unwrap_or_default()
}

fn resource_name(scope: ConfigScope, name: &str) -> Result<String, AdminError> {
    match scope {
        // To the controller no name means all brokers.
        ConfigScope::Broker if name.is_empty() => {
            Err(AdminError::invalid("no broker specified", "to change all brokers, use the cluster scope"))
        }
        ConfigScope::Cluster => Ok(String::new()),
        ConfigScope::Unspecified => {
            Err(AdminError::invalid("no scope specified", "specify a topic, broker or group"))
        }
        _ => Ok(name.to_owned()),
    }
}

/// A property, with words in place of Kafka's numbers.
pub fn shown(config: DescribedConfig) -> proto::Config {
    proto::Config {
        name: config.name,
        value: config.value,
        source: source_name(config.source).to_owned(),
        read_only: config.read_only,
        sensitive: config.sensitive,
        r#type: type_name(config.config_type).to_owned(),
        documentation: config.documentation.to_string(),
    }
}

/// What the `source` of a setting is called.
pub fn source_name(source: i8) -> &'static str {
    match source {
        1 => "topic",
        2 => "broker",
        3 => "cluster",
        4 => "static",
        7 => "client-metrics",
        8 => "group",
        _ => "default",
    }
}

/// What the `type` of a setting is called.
pub fn type_name(code: i8) -> &'static str {
    match code {
        1 => "boolean",
        2 => "string",
        3 => "int",
        4 => "short",
        5 => "long",
        6 => "double",
        7 => "list",
        8 => "class",
        9 => "password",
        _ => "unknown",
    }
}
