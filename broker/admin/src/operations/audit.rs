//! What the audit log says of a change that came through the admin plane: what was done, and to what. It names settings without their
//! values, because a value can be a secret.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use ottla_link::log_limit::cut;
use ottla_metadata::acl::{AclOperation, AclResourceType, PatternType, Permission};
use ottla_proto::controller::command::Command;
use ottla_proto::controller::{AclFilter, ConfigAlteration, QuotaAlteration};
use ottla_proto::metadata::{AclRecord, ResourceType};

use super::acls::{OPERATIONS, PATTERNS, PERMISSIONS, RESOURCES};

/// Names that a line lists; it counts the others.
const NAMED_MAX: usize = 10;

/// What a command does, and to what.
pub(super) fn deed(command: &Command) -> (&'static str, String) {
    match command {
        Command::CreateTopics(command) => {
            ("topics created", named(command.topics.iter().map(|topic| topic.name.clone())))
        }
        Command::RestoreTopics(command) if command.topics.is_empty() => ("recovery finished", String::new()),
        Command::RestoreTopics(command) => (
            "topics recovered",
            named(command.topics.iter().filter_map(|one| Some(one.topic.as_ref()?.name.clone()))),
        ),
        Command::DeleteTopics(command) => {
            ("topics deleted", named(command.topics.iter().map(|topic| topic.name.clone())))
        }
        Command::CreatePartitions(command) => {
            ("partitions added", named(command.topics.iter().map(|topic| topic.name.clone())))
        }
        Command::AlterConfigs(command) => ("configs changed", named(command.resources.iter().map(configs))),
        Command::AlterReassignments(command) => {
            let partitions = command.partitions.iter();
            (
                "partitions moved",
                named(partitions.map(|moved| format!("{}-{}", moved.topic, moved.partition))),
            )
        }
        Command::ElectLeaders(command) if command.partitions.is_empty() => {
            ("leaders elected", "all partitions".to_owned())
        }
        Command::ElectLeaders(command) => {
            let partitions = command.partitions.iter();
            ("leaders elected", named(partitions.map(|led| format!("{}-{}", led.topic, led.partition))))
        }
        Command::UpdateFeatures(command) => {
            let updates = command.updates.iter();
            (
                "feature changed",
                named(updates.map(|update| format!("{} to {}", update.name, update.level_max))),
            )
        }
        Command::UnregisterBroker(command) => ("broker unregistered", command.broker_id.to_string()),
        Command::UnregisterController(command) => ("controller unregistered", command.node_id.to_string()),
        Command::CreateAcls(command) => ("ACLs added", named(command.acls.iter().map(rule))),
        Command::DeleteAcls(command) => ("ACLs removed", named(command.filters.iter().map(filter))),
        Command::AlterScramCredentials(command) => {
            let removed = command.deletions.iter().map(|one| one.user.clone());
            let set = command.upsertions.iter().map(|one| one.user.clone());
            ("SCRAM credentials changed", named(removed.chain(set).collect::<BTreeSet<_>>().into_iter()))
        }
        Command::AlterClientQuotas(command) => ("quota changed", named(command.entries.iter().map(quota))),
        Command::CreateDelegationToken(command) => ("delegation token created", command.token_id.clone()),
        Command::RenewDelegationToken(command) => ("delegation token renewed", command.token_id.clone()),
        Command::ExpireDelegationToken(command) => ("delegation token expired", command.token_id.clone()),
        // Brokers ask for these among themselves.
        Command::AlterPartitions(_)
        | Command::AllocateProducerIds(_)
        | Command::AssignReplicasToDirectories(_)
        | Command::ReportLogs(_)
        | Command::ReportDeletedFolders(_)
        | Command::RegisterController(_) => ("metadata changed", String::new()),
    }
}

fn named(names: impl Iterator<Item = String>) -> String {
    let names: Vec<String> = names.collect();
    let mut all = names.iter().take(NAMED_MAX).map(|name| cut(name)).collect::<Vec<_>>().join(", ");
    if let Some(more) = names.len().checked_sub(NAMED_MAX).filter(|more| *more > 0) {
        // Writing to a string cannot fail.
        let _ = write!(all, " and {more} more");
    }
    all
}

fn configs(altered: &ConfigAlteration) -> String {
    let kind = ResourceType::try_from(altered.resource_type).map_or("", |kind| kind.as_str_name());
    let kind = kind.trim_start_matches("RESOURCE_TYPE_").to_lowercase();
    let settings = altered.changes.iter().map(|change| change.name.as_str()).collect::<Vec<_>>().join(" ");
    if altered.resource_name.is_empty() {
        format!("all {kind}s: {settings}")
    } else {
        format!("{kind} {}: {settings}", altered.resource_name)
    }
}

fn quota(altered: &QuotaAlteration) -> String {
    let entity = altered
        .entity
        .iter()
        .map(|part| format!("{} {}", part.r#type, part.name.as_deref().unwrap_or("(default)")));
    let limits = altered.changes.iter().map(|change| match change.value {
        Some(value) => format!("{}={value}", change.key),
        None => format!("no {}", change.key),
    });
    format!("{}: {}", entity.collect::<Vec<_>>().join(" "), limits.collect::<Vec<_>>().join(" "))
}

fn rule(acl: &AclRecord) -> String {
    let filter = AclFilter {
        resource_type: acl.resource_type,
        resource_name: Some(acl.resource_name.clone()),
        pattern_type: acl.pattern_type,
        principal: Some(acl.principal.clone()),
        host: Some(acl.host.clone()),
        operation: acl.operation,
        permission: acl.permission,
    };
    self::filter(&filter)
}

fn filter(filter: &AclFilter) -> String {
    let any = |text: &Option<String>| text.clone().unwrap_or_else(|| "any".to_owned());
    format!(
        "{} {} {} on {} {} {} from {}",
        word(&PERMISSIONS, filter.permission, Permission::code),
        any(&filter.principal),
        word(&OPERATIONS, filter.operation, AclOperation::code),
        word(&PATTERNS, filter.pattern_type, PatternType::code),
        word(&RESOURCES, filter.resource_type, AclResourceType::code),
        any(&filter.resource_name),
        any(&filter.host),
    )
}

fn word<T: Copy>(words: &[(&'static str, T)], number: i32, code: impl Fn(T) -> i8) -> &'static str {
    words.iter().find(|(_, one)| i32::from(code(*one)) == number).map_or("any", |(word, _)| word)
}

#[cfg(test)]
mod tests {
    use ottla_proto::controller::{ConfigChange, CreateAcls, CreateTopics, NewTopic};

    use super::*;

    #[test]
    fn a_line_says_what_was_changed_and_no_values() {
        let topic = |number: usize| NewTopic { name: format!("t{number}"), ..Default::default() };
        let created = CreateTopics { validate_only: false, topics: (0..12).map(topic).collect() };
        let line = deed(&Command::CreateTopics(created));
        assert_eq!(line, ("topics created", "t0, t1, t2, t3, t4, t5, t6, t7, t8, t9 and 2 more".to_owned()));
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
        let (_, rules) = deed(&Command::CreateAcls(CreateAcls { acls: vec![acl] }));
        assert_eq!(rules, "allow User:alice read on literal topic orders from *");
        let change = ConfigChange {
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
}
