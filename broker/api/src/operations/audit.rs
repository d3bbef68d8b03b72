//! What the audit log says of a change, whichever port it came through: one line for each item that the controller has changed. Items
//! that failed or were so already get none. Settings are named without their values, because a value can be a secret.
//!
//! Lines about topics, partitions and groups have a limit: one request can name thousands, and a right on a prefix is often enough. Each
//! kind has its own, so that a flood of one kind hides no other. All other changes always get their line.

use ottla_link::log_limit::{LogLimit, cut};
use ottla_metadata::acl::{AclOperation, AclResourceType, PatternType, Permission};
use ottla_proto::controller::command::Command;
use ottla_proto::controller::command_reply::Reply;
use ottla_proto::controller::{CommandReply, ConfigAlteration, CreatedTopic, ElectedLeader, QuotaAlteration};
use ottla_proto::metadata::{AclRecord, ResourceType};
use ottla_security::Principal;

use super::acl_words::{OPERATIONS, PATTERNS, PERMISSIONS, RESOURCES};

static CREATED_TOPICS: LogLimit = LogLimit::of_events();
static RECOVERED_TOPICS: LogLimit = LogLimit::of_events();
static DELETED_TOPICS: LogLimit = LogLimit::of_events();
static EXTENDED_TOPICS: LogLimit = LogLimit::of_events();
static TOPIC_CONFIGS: LogLimit = LogLimit::of_events();
static GROUP_CONFIGS: LogLimit = LogLimit::of_events();
static MOVES: LogLimit = LogLimit::of_events();
static ELECTIONS: LogLimit = LogLimit::of_events();

/// Returns the function that logs the changes of a caller. Pass it to `ControllerClient::submit_and_observe`. `plane`: `kafka` for
/// the Kafka protocol and the REST API, `admin` for the gRPC port and the console.
pub fn log(by: &Principal, plane: &'static str) -> impl FnOnce(&Command, &CommandReply) {
    move |command, reply| {
        for_each_line(command, reply, |deed, what, left_out| {
            tracing::info!(target: "ottla::audit", %by, plane, what, left_out, "{deed}");
        });
    }
}

/// Gives `write` what was done, to what, and how many changes of that kind had no line since the last one.
fn for_each_line(command: &Command, reply: &CommandReply, mut write: impl FnMut(&'static str, &str, u64)) {
    let has_failed = reply.failure.as_ref().is_some_and(|failure| failure.error_code != 0);
    if has_failed || reply.unchanged || is_dry_run(command) {
        return;
    }
    let Some(outcome) = &reply.reply else { return };
    for_each_change(command, outcome, &mut |deed, limit, what| {
        // With the index: a topic that is deleted twice in a few seconds is two changes.
        if let Some(left_out) = limit.map_or(Some(0), |limit| limit.line(&(reply.index, &what))) {
            write(deed, &what, left_out);
        }
    });
}

/// The reply to a command that was sent twice does not say that nothing has changed.
fn is_dry_run(command: &Command) -> bool {
    match command {
        Command::CreateTopics(command) => command.validate_only,
        Command::CreatePartitions(command) => command.validate_only,
        Command::AlterConfigs(command) => command.validate_only,
        Command::UpdateFeatures(command) => command.validate_only,
        Command::AlterClientQuotas(command) => command.validate_only,
        _ => false,
    }
}

/// Takes what was done, the limit of such lines, and to what it was done.
type Note<'a> = dyn FnMut(&'static str, Option<&LogLimit>, String) + 'a;

/// Where a reply does not name its items, they are in the order of the command.
fn for_each_change(command: &Command, reply: &Reply, note: &mut Note<'_>) {
    match (command, reply) {
        (_, Reply::CreateTopics(reply)) => topics(&reply.topics, "topic created", &CREATED_TOPICS, note),
        (Command::RestoreTopics(command), _) if command.topics.is_empty() => {
            note("recovery finished", None, String::new());
        }
        (_, Reply::RestoreTopics(reply)) => topics(&reply.topics, "topic recovered", &RECOVERED_TOPICS, note),
        (_, Reply::CreatePartitions(reply)) => {
            topics(&reply.topics, "partitions added", &EXTENDED_TOPICS, note);
        }
        (_, Reply::DeleteTopics(reply)) => {
            for topic in reply.topics.iter().filter(|topic| topic.error_code == 0) {
                note("topic deleted", Some(&DELETED_TOPICS), topic.name.clone());
            }
        }
        (_, Reply::AlterReassignments(reply)) => {
            partitions(&reply.partitions, "partition reassigned", &MOVES, note);
        }
        (_, Reply::ElectLeaders(reply)) => partitions(&reply.partitions, "leader elected", &ELECTIONS, note),
        (Command::AlterConfigs(command), Reply::AlterConfigs(reply)) => {
            let all = command.resources.iter().zip(&reply.resources);
            for (asked, _) in all.filter(|(_, done)| done.error_code == 0 && !done.unchanged) {
                let limit = match asked.resource_type() {
                    ResourceType::Topic => Some(&TOPIC_CONFIGS),
                    ResourceType::Group => Some(&GROUP_CONFIGS),
                    _ => None,
                };
                note("configs changed", limit, configs(asked));
            }
        }
        // Either all are changed or none.
        (Command::UpdateFeatures(command), Reply::UpdateFeatures(reply))
            if reply.features.iter().all(|done| done.error_code == 0) =>
        {
            for asked in &command.updates {
                note("feature changed", None, format!("{} to {}", cut(&asked.name), asked.level_max));
            }
        }
        (Command::CreateAcls(command), Reply::CreateAcls(reply)) => {
            let all = command.acls.iter().zip(&reply.acls);
            for (asked, _) in all.filter(|(_, done)| done.error_code == 0 && !done.unchanged) {
                note("ACL added", None, rule(asked));
            }
        }
        (_, Reply::DeleteAcls(reply)) => {
            for acl in reply.filters.iter().flat_map(|found| &found.acls) {
                note("ACL removed", None, rule(acl));
            }
        }
        (_, Reply::AlterScramCredentials(reply)) => {
            for done in reply.users.iter().filter(|done| done.error_code == 0 && !done.unchanged) {
                note("SCRAM credentials changed", None, cut(&done.user).into_owned());
            }
        }
        (Command::AlterClientQuotas(command), Reply::AlterClientQuotas(reply)) => {
            let all = command.entries.iter().zip(&reply.entries);
            for (asked, _) in all.filter(|(_, done)| done.error_code == 0 && !done.unchanged) {
                note("quota changed", None, quota(asked));
            }
        }
        (Command::UnregisterBroker(command), _) => {
            note("broker unregistered", None, command.broker_id.to_string());
        }
        (Command::UnregisterController(command), _) => {
            note("controller unregistered", None, command.node_id.to_string());
        }
        (Command::CreateDelegationToken(command), _) => {
            note("delegation token created", None, command.token_id.clone());
        }
        (Command::RenewDelegationToken(command), _) => {
            note("delegation token renewed", None, command.token_id.clone());
        }
        (Command::ExpireDelegationToken(command), _) => {
            note("delegation token expired", None, command.token_id.clone());
        }
        // Nodes send the other commands on their own account.
        _ => {}
    }
}

fn topics(outcomes: &[CreatedTopic], deed: &'static str, limit: &LogLimit, note: &mut Note<'_>) {
    for topic in outcomes.iter().filter(|topic| topic.error_code == 0) {
        note(deed, Some(limit), topic.name.clone());
    }
}

fn partitions(outcomes: &[ElectedLeader], deed: &'static str, limit: &LogLimit, note: &mut Note<'_>) {
    for done in outcomes.iter().filter(|done| done.error_code == 0) {
        note(deed, Some(limit), format!("{}-{}", done.topic, done.partition));
    }
}

fn configs(altered: &ConfigAlteration) -> String {
    let kind = altered.resource_type().as_str_name().trim_start_matches("RESOURCE_TYPE_").to_lowercase();
    let settings = altered.changes.iter().map(|change| cut(&change.name)).collect::<Vec<_>>().join(" ");
    if altered.resource_name.is_empty() {
        format!("all {kind}s: {settings}")
    } else {
        format!("{kind} {}: {settings}", cut(&altered.resource_name))
    }
}

fn quota(altered: &QuotaAlteration) -> String {
    let entity = altered
        .entity
        .iter()
        .map(|part| format!("{} {}", part.r#type, cut(part.name.as_deref().unwrap_or("(default)"))));
    let limits = altered.changes.iter().map(|change| match change.value {
        Some(value) => format!("{}={value}", change.key),
        None => format!("no {}", change.key),
    });
    format!("{}: {}", entity.collect::<Vec<_>>().join(" "), limits.collect::<Vec<_>>().join(" "))
}

fn rule(acl: &AclRecord) -> String {
    format!(
        "{} {} {} on {} {} {} from {}",
        word(&PERMISSIONS, acl.permission, Permission::code),
        cut(&acl.principal),
        word(&OPERATIONS, acl.operation, AclOperation::code),
        word(&PATTERNS, acl.pattern_type, PatternType::code),
        word(&RESOURCES, acl.resource_type, AclResourceType::code),
        cut(&acl.resource_name),
        cut(&acl.host),
    )
}

fn word<T: Copy>(words: &[(&'static str, T)], number: i32, code: impl Fn(T) -> i8) -> &'static str {
    words.iter().find(|(_, one)| i32::from(code(*one)) == number).map_or("unknown", |(word, _)| word)
}

#[cfg(test)]
mod tests {
    use ottla_proto::controller as proto;

    use super::*;

    fn lines(command: &Command, reply: Reply) -> Vec<String> {
        let (reply, mut lines) = (CommandReply { reply: Some(reply), ..Default::default() }, Vec::new());
        for_each_line(command, &reply, |deed, what, _| lines.push(format!("{deed}: {what}")));
        lines
    }

    #[test]
    fn what_failed_and_dry_runs_get_no_line() {
        let topic =
            |name: &str, error_code| CreatedTopic { name: name.to_owned(), error_code, ..Default::default() };
        let created = |validate_only| {
            let command = Command::CreateTopics(proto::CreateTopics { validate_only, topics: Vec::new() });
            let topics = vec![topic("new", 0), topic("old", 36)];
            lines(&command, Reply::CreateTopics(proto::CreateTopicsReply { topics }))
        };
        assert_eq!(created(true), [""; 0]);
        assert_eq!(created(false), ["topic created: new"]);
    }

    #[test]
    fn a_line_says_what_was_changed_and_no_values() {
        let acl = AclRecord {
            resource_type: AclResourceType::Topic.code().into(),
            resource_name: "orders".to_owned(),
            pattern_type: PatternType::Literal.code().into(),
            principal: "User:alice".to_owned(),
            host: "*".to_owned(),
            operation: AclOperation::Read.code().into(),
            permission: Permission::Allow.code().into(),
            ..Default::default()
        };
        let command = Command::CreateAcls(proto::CreateAcls { acls: vec![acl; 2] });
        let acls = [false, true].map(|unchanged| proto::CreatedAcl { unchanged, ..Default::default() });
        let added = lines(&command, Reply::CreateAcls(proto::CreateAclsReply { acls: acls.into() }));
        assert_eq!(added, ["ACL added: allow User:alice read on literal topic orders from *"]);
        let change = proto::ConfigChange {
            name: "password".to_owned(),
            value: Some("secret".to_owned()),
            ..Default::default()
        };
        let altered = ConfigAlteration {
            resource_type: ResourceType::Broker.into(),
            resource_name: "1".to_owned(),
            changes: vec![change],
        };
        assert_eq!(configs(&altered), "broker 1: password");
        let of_all = ConfigAlteration { resource_name: String::new(), ..altered };
        assert_eq!(configs(&of_all), "all brokers: password");
    }

    #[test]
    fn a_right_on_a_prefix_cannot_fill_the_audit_log() {
        let changed = |resource_type: ResourceType, count: usize| {
            let resource = |number| ConfigAlteration {
                resource_type: resource_type.into(),
                resource_name: format!("alice-{number}"),
                changes: Vec::new(),
            };
            let command =
                proto::AlterConfigs { resources: (0..count).map(resource).collect(), ..Default::default() };
            let reply = proto::AlterConfigsReply { resources: vec![proto::AlteredConfig::default(); count] };
            lines(&Command::AlterConfigs(command), Reply::AlterConfigs(reply)).len()
        };
        for resource_type in [ResourceType::Topic, ResourceType::Group] {
            let lines = changed(resource_type, 10_000);
            assert!((1..=1_000).contains(&lines), "{resource_type:?}: {lines}");
        }
        assert_eq!(changed(ResourceType::Broker, 1_000), 1_000, "changes to brokers are always logged");
        let topic = |number| proto::DeletedTopic { name: format!("alice-{number}"), ..Default::default() };
        let reply = proto::DeleteTopicsReply { topics: (0..10_000).map(topic).collect() };
        let deleted =
            lines(&Command::DeleteTopics(proto::DeleteTopics::default()), Reply::DeleteTopics(reply));
        assert!((1..=1_000).contains(&deleted.len()), "{}", deleted.len());
    }
}
