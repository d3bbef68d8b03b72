//! Shared code of AlterConfigs and IncrementalAlterConfigs: does the checks that only this broker can do, asks the controller,
//! and builds the answer.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use ottla_api::authorization::{Access, Permitted, REFUSED};
use ottla_api::context::BrokerContext;
use ottla_api::loggers;
use ottla_api::operations::permissions;
use ottla_api::quotas::{changes, tell_later};
use ottla_metadata::image::{BrokerId, MetadataImage};
use ottla_proto::controller as proto;
use ottla_proto::metadata::ResourceType;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::Message;
use ottla_wire::text::Text;

use super::forward::{Requester, check_resources, code_of, submit_in_turn};
use super::{Answer, Call};

/// The requests name no timeout; this is the broker's `request.timeout.ms`.
const PATIENCE: Duration = Duration::from_secs(30);

/// Numbers of the operations that are looked at before the controller sees them.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// What is said of a resource that a request names more than once.
const REPEATED: &str = "the resource appears in the request more than once";

const OVER_QUOTA: &str = "you have exceeded your controller_mutation_rate quota: try again later";

/// Kafka's number of a broker's loggers.
pub(super) const BROKER_LOGGER: i8 = 8;

/// One change of one resource.
pub(super) struct Change {
    pub(super) name: Text,
    /// Kafka's number: set, delete, append, subtract.
    pub(super) operation: i8,
    pub(super) value: Option<Text>,
}

impl Change {
    /// The legacy request knows nothing but setting.
    pub(super) fn set(name: Text, value: Option<Text>) -> Self {
        Self { name, operation: SET, value }
    }
}

/// All changes of one resource.
pub(super) struct Alteration {
    /// Kafka's number.
    pub(super) resource_type: i8,
    pub(super) resource_name: Text,
    pub(super) changes: Vec<Change>,
}

/// How changes are meant.
#[derive(Clone, Copy)]
pub(super) struct Mode {
    /// Nothing is changed.
    pub(super) validate_only: bool,
    /// What is not named is removed.
    pub(super) replace_all: bool,
}

/// What became of a resource; an error comes with its text.
pub(super) type Outcome = Result<(), (ErrorCode, String)>;

/// What the answer says of a resource.
pub(super) struct Altered {
    pub(super) error_code: i16,
    pub(super) error_message: Option<Text>,
    pub(super) resource_type: i8,
    pub(super) resource_name: Text,
}

/// Alters resources and answers; the connection's next request waits, and sees what was changed.
pub(super) fn alter_and_answer<Response: Message>(
    context: &Arc<BrokerContext>,
    call: Call,
    alterations: Vec<Alteration>,
    mode: Mode,
    to_response: impl FnOnce(&mut dyn Iterator<Item = Altered>) -> Response + Send + 'static,
) -> Answer {
    let mut throttle_time_ms = 0;
    let (api_key, version) = (call.api_key, call.version);
    let mut rights: Vec<Permitted> = Vec::new();
    let admitted = check_resources(alterations.iter().map(|one| one.changes.len())).and_then(|()| {
        let access = context.access(&call);
        rights = alterations.iter().map(|alteration| check_rights(&access, alteration)).collect();
        let charged =
            charge(context, &call, count_changes(&context.image.current(), &alterations, &rights), mode);
        throttle_time_ms = charged.unwrap_or_else(|wait_ms| wait_ms);
        charged.map_err(|_| (ErrorCode::ThrottlingQuotaExceeded, Text::from_static(OVER_QUOTA)))
    });
    if let Err((code, message)) = admitted {
        let mut rights = rights.into_iter();
        let mut refused = alterations.into_iter().map(|alteration| {
            let denied = rights.next().and_then(Result::err);
            Altered {
                error_code: denied.unwrap_or(code).code(),
                error_message: Some(if denied.is_some() {
                    Text::from_static(REFUSED)
                } else {
                    message.clone()
                }),
                resource_type: alteration.resource_type,
                resource_name: alteration.resource_name,
            }
        });
        return tell_later(call.ready(&to_response(&mut refused)), api_key, version, throttle_time_ms);
    }
    let (context, requester) = (Arc::clone(context), Requester::from(&call));
    let answer = call.exclusive(async move {
        let outcomes = alter(&context, &requester, &rights, &alterations, mode).await;
        let mut altered = alterations.into_iter().zip(outcomes).map(|(alteration, outcome)| {
            let (code, message) = outcome.err().unzip();
            Altered {
                error_code: code.map_or(0, ErrorCode::code),
                error_message: message.map(Text::from),
                resource_type: alteration.resource_type,
                resource_name: alteration.resource_name,
            }
        });
        to_response(&mut altered)
    });
    tell_later(answer, api_key, version, throttle_time_ms)
}

/// Counts the changes against the client's quota; gives how long the client is to be quiet, in milliseconds. `Err`: they must be refused.
fn charge(context: &BrokerContext, call: &Call, changes: u32, mode: Mode) -> Result<i32, i32> {
    if mode.validate_only || changes == 0 {
        return Ok(0);
    }
    context.quotas.count_settings(&call.principal, call.client_name(), changes)
}

/// What counts against the quota. As with topics, what the client may not change does not.
fn count_changes(image: &MetadataImage, alterations: &[Alteration], rights: &[Permitted]) -> u32 {
    let count = |alteration: &Alteration| {
        let settings = alteration
            .changes
            .iter()
            .map(|change| (&*change.name, i32::from(change.operation), change.value.as_deref()));
        changes::of_settings(image, (alteration.resource_type.into(), &alteration.resource_name), settings)
    };
    let permitted = alterations.iter().zip(rights).filter(|(_, right)| right.is_ok()).map(|(one, _)| one);
    let stored = permitted.filter(|alteration| alteration.resource_type != BROKER_LOGGER);
    stored.map(count).fold(0, u32::saturating_add)
}

/// The type and name of a resource, which identify it.
fn key(alteration: &Alteration) -> (i8, &Text) {
    (alteration.resource_type, &alteration.resource_name)
}

/// Resources that a request names more than once. None of their changes is made, as in Kafka. The controller refuses them too, but it only sees
/// what is left of the request after the checks of this broker.
fn repeated(alterations: &[Alteration]) -> BTreeSet<(i8, &Text)> {
    ottla_metadata::decide::repeated(alterations.iter().map(key))
}

/// Whether the client may make these changes.
fn check_rights(access: &Access, alteration: &Alteration) -> Permitted {
    let (kind, name) = key(alteration);
    let values =
        alteration.changes.iter().filter_map(|change| Some((&*change.name, change.value.as_deref()?)));
    permissions::alter_configs(access, kind, name, values)
}

/// Alters resources; one outcome for each, in their order.
async fn alter(
    context: &Arc<BrokerContext>,
    requester: &Requester,
    rights: &[Permitted],
    alterations: &[Alteration],
    mode: Mode,
) -> Vec<Outcome> {
    let mut outcomes = Vec::with_capacity(alterations.len());
    let repeated = repeated(alterations);
    for (alteration, right) in alterations.iter().zip(rights) {
        outcomes.push(match *right {
            Ok(()) if repeated.contains(&key(alteration)) => {
                Err((ErrorCode::InvalidRequest, REPEATED.to_owned()))
            }
            Ok(()) => check_own(context, alteration, mode).await,
            Err(code) => Err((code, REFUSED.to_owned())),
        });
    }
    let mut admitted: Vec<usize> =
        (0..alterations.len()).filter(|at| outcomes.get(*at).is_some_and(Outcome::is_ok)).collect();
    // Levels of loggers are this process's own: the controller knows nothing of them.
    admitted.retain(|at| {
        let is_logger = alterations[*at].resource_type == BROKER_LOGGER;
        if is_logger {
            outcomes[*at] = alter_loggers(context, requester, &alterations[*at], mode);
        }
        !is_logger
    });
    if admitted.is_empty() {
        return outcomes;
    }
    let command = proto::AlterConfigs {
        validate_only: mode.validate_only,
        replace_all: mode.replace_all,
        resources: admitted.iter().filter_map(|at| alterations.get(*at)).map(to_command).collect(),
    };
    let altered = submit_in_turn(context, requester, command, PATIENCE).await.map(|reply| reply.resources);
    match altered {
        // The controller answers in the order asked.
        Ok(altered) => {
            for (at, altered) in admitted.into_iter().zip(altered) {
                if altered.error_code != 0 {
                    outcomes[at] = Err((code_of(altered.error_code), altered.message));
                }
            }
        }
        Err(refusal) => {
            for at in admitted {
                outcomes[at] = Err(refusal.clone());
            }
        }
    }
    outcomes
}

fn alter_loggers(
    context: &BrokerContext,
    requester: &Requester,
    alteration: &Alteration,
    mode: Mode,
) -> Outcome {
    let invalid = |message: String| (ErrorCode::InvalidRequest, message);
    own_loggers(context, &alteration.resource_name)?;
    if mode.replace_all {
        return Err(invalid(
            "log levels can only be changed individually: use IncrementalAlterConfigs".into(),
        ));
    }
    let mut levels = Vec::new();
    for change in &alteration.changes {
        let level = match change.operation {
            SET => Some(change.value.as_deref().ok_or_else(|| invalid("no level specified".into()))?),
            DELETE if *change.name == *loggers::ROOT => {
                return Err(invalid("Removing the log level of the root logger is not allowed".into()));
            }
            DELETE => None,
            other => return Err(invalid(format!("operation {other} does not apply to loggers"))),
        };
        let check = loggers::Loggers::check(&change.name, level);
        check.map_err(|error| (ErrorCode::InvalidConfig, error.to_string()))?;
        levels.push((&*change.name, level));
    }
    if mode.validate_only || levels.is_empty() {
        return Ok(());
    }
    let Some(loggers) = loggers::current() else {
        return Err(invalid("this process cannot change its log levels".into()));
    };
    let changed = requester.author().log_levels(&levels, || loggers.change(&levels));
    changed.map_err(|error| (ErrorCode::InvalidConfig, error.to_string()))
}

/// Loggers are asked of the broker whose they are.
pub(super) fn own_loggers(context: &BrokerContext, name: &str) -> Outcome {
    let own = context.options.node_id;
    if BrokerId::named(name) == Some(BrokerId(own)) {
        return Ok(());
    }
    Err(unexpected_broker(own, format_args!("'{name}'")))
}

/// A request that another broker should have got.
fn unexpected_broker(own: i32, received: impl Display) -> (ErrorCode, String) {
    (ErrorCode::InvalidRequest, format!("Unexpected broker id, expected {own}, but received {received}"))
}

/// A broker's properties are changed at that broker, which alone can say whether it could go on with them.
async fn check_own(context: &BrokerContext, alteration: &Alteration, mode: Mode) -> Outcome {
    let own = context.options.node_id;
    let is_broker = i32::from(alteration.resource_type) == i32::from(ResourceType::Broker);
    let named = BrokerId::named(&alteration.resource_name).filter(|_| is_broker);
    if let Some(other) = named.filter(|id| id.0 != own) {
        return Err(unexpected_broker(own, other));
    }
    let checked = context.own_configs.check(to_command(alteration), mode.replace_all).await;
    checked.map_err(|message| (ErrorCode::InvalidRequest, message))
}

fn to_command(alteration: &Alteration) -> proto::ConfigAlteration {
    proto::ConfigAlteration {
        // An unknown number is refused by the controller.
        resource_type: ResourceType::try_from(i32::from(alteration.resource_type))
            .unwrap_or(ResourceType::Unspecified)
            .into(),
        resource_name: alteration.resource_name.to_string(),
        changes: alteration
            .changes
            .iter()
            .map(|change| proto::ConfigChange {
                name: change.name.to_string(),
                operation: i32::from(change.operation),
                value: change.value.as_ref().map(ToString::to_string),
            })
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first could be refused here for its value, and the controller would find nothing wrong with the second alone.
    #[test]
    fn a_resource_that_is_named_twice_is_found_before_anything_is_checked() {
        let alteration = |resource_type, name: &'static str| Alteration {
            resource_type,
            resource_name: Text::from_static(name),
            changes: Vec::new(),
        };
        let asked = [alteration(32, "g"), alteration(32, "h"), alteration(2, "h"), alteration(32, "g")];
        assert_eq!(repeated(&asked), BTreeSet::from([(32, &Text::from_static("g"))]));
    }

    #[test]
    fn what_a_client_may_not_change_does_not_count_against_its_quota() {
        let asked = ["own", "foreign"].map(|name| Alteration {
            resource_type: 2,
            resource_name: Text::from_static(name),
            changes: vec![Change::set(Text::from("retention.ms"), Some(Text::from("1")))],
        });
        let count = |second| count_changes(&MetadataImage::default(), &asked, &[Ok(()), second]);
        assert_eq!((count(Ok(())), count(Err(ErrorCode::TopicAuthorizationFailed))), (2, 1));
    }
}
