//! DescribeConfigs 1-4: returns every property of a topic, broker, group or client metrics subscription, with its value, where
//! the value comes from, and which other settings could override it.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_api::authorization::{Operation, REFUSED};
use ottla_api::context::BrokerContext;
use ottla_api::loggers;
use ottla_metadata::config::{self, ConfigSource, ConfigType, DescribedConfig};
use ottla_metadata::image::{BrokerId, MetadataImage};
use ottla_proto::metadata::ResourceType;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::describe_configs_response::{Config, Result as Described, Synonym};
use ottla_wire::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use ottla_wire::text::Text;

use super::config_changes::{BROKER_LOGGER, own_loggers};
use super::lists::together;
use super::{Answer, Call};

/// Properties in one answer at most. Groups and subscriptions have all of theirs without being there: a name of one byte is answered by
/// kilobytes.
const CONFIGS_MAX: usize = 400_000;
/// A property counts once more for so many bytes of its values. A topic with a short name can have very long lists of throttled replicas.
const VALUE_BYTES_PER_CONFIG: usize = 128;

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: DescribeConfigsRequest) -> Answer {
    let image = context.image.current();
    let access = context.access(&call);
    // An empty list asks for everything, as none does.
    let asked = request.resources.into_iter().map(|resource| {
        let keys = resource.configuration_keys.filter(|keys| !keys.is_empty());
        ((resource.resource_type, resource.resource_name), keys)
    });
    let asked = together(asked, |keys, more| match (keys.as_mut(), more) {
        (Some(keys), Some(mut more)) => keys.append(&mut more),
        _ => *keys = None,
    });
    let mut room = CONFIGS_MAX;
    let results = asked
        .into_iter()
        .map(|((resource_type, resource_name), keys)| {
            let permitted = access.config(Operation::DescribeConfigs, resource_type, &resource_name);
            let described = permitted.map_err(|code| (code, REFUSED.to_owned())).and_then(|()| {
                if room == 0 {
                    let message = format!(
                        "a response can contain at most {CONFIGS_MAX} properties: request fewer \
                                 resources at once"
                    );
                    return Err((ErrorCode::PolicyViolation, message));
                }
                describe(context, &image, resource_type, &resource_name)
            });
            let mut answer = Described { resource_type, resource_name, ..Default::default() };
            match described {
                Ok(configs) => {
                    // What the filter leaves out was work too.
                    room = room.saturating_sub(configs.iter().map(weight).sum());
                    let wanted: Option<BTreeSet<&str>> =
                        keys.as_ref().map(|keys| keys.iter().map(|key| &**key).collect());
                    answer.configs = configs
                        .into_iter()
                        .filter(|config| wanted.as_ref().is_none_or(|wanted| wanted.contains(&*config.name)))
                        .map(|config| {
                            to_answer(config, request.include_synonyms, request.include_documentation)
                        })
                        .collect();
                }
                Err((code, message)) => {
                    answer.error_code = code.code();
                    answer.error_message = Some(Text::from(message));
                }
            }
            answer
        })
        .collect();
    call.ready(&DescribeConfigsResponse { results, ..Default::default() })
}

/// How much of [`CONFIGS_MAX`] a property takes.
fn weight(config: &DescribedConfig) -> usize {
    let values = config.synonyms.iter().map(|(_, value, _)| value).chain([&config.value]);
    1 + values.flatten().map(String::len).sum::<usize>() / VALUE_BYTES_PER_CONFIG
}

fn describe(
    context: &BrokerContext,
    image: &MetadataImage,
    resource_type: i8,
    name: &str,
) -> Result<Vec<DescribedConfig>, (ErrorCode, String)> {
    if resource_type == BROKER_LOGGER {
        own_loggers(context, name)?;
        return Ok(loggers());
    }
    let properties = &context.options.properties;
    match ResourceType::try_from(i32::from(resource_type)) {
        Ok(ResourceType::Topic) => {
            ottla_metadata::topic_name::validate(name)
                .map_err(|error| (ErrorCode::InvalidTopicException, error.to_string()))?;
            if image.topic_by_name(name).is_none() {
                return Err((ErrorCode::UnknownTopicOrPartition, format!("topic '{name}' does not exist")));
            }
            Ok(context.describe_topic_configs(name))
        }
        Ok(ResourceType::Broker) if name.is_empty() => Ok(config::describe_cluster_default(image)),
        Ok(ResourceType::Broker) => {
            let own = context.options.node_id;
            match BrokerId::named(name) {
                Some(id) if id.0 == own => Ok(config::describe_broker_as_kafka(image, properties, own)),
                Some(id) => Err((
                    ErrorCode::InvalidRequest,
                    format!("Unexpected broker id, expected {own} or empty string, but received {id}"),
                )),
                None => Err((
                    ErrorCode::InvalidRequest,
                    format!("Broker id must be an integer, but it is: {name}"),
                )),
            }
        }
        Ok(ResourceType::ClientMetrics) if !name.is_empty() => {
            Ok(config::describe_client_metrics(image, name))
        }
        Ok(ResourceType::Group) if !name.is_empty() => Ok(config::describe_group(image, properties, name)),
        _ => Err((
            ErrorCode::InvalidRequest,
            format!("the resource '{name}' of type {resource_type} has no settings"),
        )),
    }
}

fn loggers() -> Vec<DescribedConfig> {
    let levels = loggers::current().map(loggers::Loggers::levels).unwrap_or_default();
    let described = levels.into_iter().map(|(name, level)| DescribedConfig {
        name,
        value: Some(level.to_owned()),
        read_only: false,
        source: ConfigSource::DynamicBrokerLoggerConfig.code(),
        sensitive: false,
        config_type: ConfigType::String.code(),
        documentation: "Lowest severity that this logger writes.",
        synonyms: Vec::new(),
    });
    described.collect()
}

fn to_answer(config: DescribedConfig, with_synonyms: bool, with_documentation: bool) -> Config {
    Config {
        name: config.name.into(),
        value: config.value.map(Text::from),
        read_only: config.read_only,
        config_source: config.source,
        is_sensitive: config.sensitive,
        synonyms: if with_synonyms {
            config
                .synonyms
                .into_iter()
                .map(|(name, value, source)| Synonym {
                    name: Text::from(name),
                    value: value.map(Text::from),
                    source,
                })
                .collect()
        } else {
            Vec::new()
        },
        config_type: config.config_type,
        documentation: with_documentation.then(|| Text::from(config.documentation)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_values_fill_a_response_sooner() {
        let config = |bytes| DescribedConfig {
            name: String::new(),
            value: Some("1".repeat(bytes)),
            read_only: false,
            source: 1,
            sensitive: false,
            config_type: 1,
            documentation: "",
            synonyms: vec![(String::new(), Some("1".repeat(bytes)), 1)],
        };
        assert_eq!(weight(&config(20)), 1);
        assert!(CONFIGS_MAX / weight(&config(60_000)) * 120_000 < 64 << 20);
    }
}
