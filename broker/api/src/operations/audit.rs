//! What the audit log says of a change, whichever port it came through: one line for each item that the controller has changed. Items
//! that failed or were so already get none. Settings are named without their values, because a value can be a secret.
//!
//! Lines about topics and groups have a limit, because a right on a prefix is enough to change thousands. All users share it, so a
//! command whose items exceed it gets a summary: nobody can hide a command behind a flood. Changes that need a right on the cluster
//! always get their line.
//!
//! Refusals, failed logins, changes of schemas and recoveries are logged where they happen: search for `ottla::audit`.

use std::collections::BTreeMap;

use ottla_link::log_limit::{LogLimit, cut};
use ottla_metadata::acl::{AclOperation, AclResourceType, PatternType, Permission};
use ottla_metadata::config::{self, ConfigKind};
use ottla_proto::controller::change_quorum_request::Change;
use ottla_proto::controller::command::Command;
use ottla_proto::controller::command_reply::Reply;
use ottla_proto::controller::{CommandReply, ConfigAlteration, CreatedTopic, ElectedLeader, QuotaAlteration};
use ottla_proto::metadata::{AclRecord, ResourceType};
use ottla_security::Principal;
use ottla_wire::id::ShownId;

use super::acl_words::{OPERATIONS, PATTERNS, PERMISSIONS, RESOURCES};

static CREATED_TOPICS: LogLimit = LogLimit::of_events();
static DELETED_TOPICS: LogLimit = LogLimit::of_events();
static EXTENDED_TOPICS: LogLimit = LogLimit::of_events();
static TOPIC_CONFIGS: LogLimit = LogLimit::of_events();
static GROUP_CONFIGS: LogLimit = LogLimit::of_events();

/// Items that a summary names.
const SUMMARY_NAMES_MAX: usize = 10;
/// Settings that a line names. Clients can make up any number of known ones, with the prefix of a listener.
const SETTINGS_MAX: usize = 100;

/// The message of the line for the items of a command that exceeded a limit.
const SUMMARY: &str = "summary of changes";
/// The message of the line for a change whose answer was lost.
const UNCERTAIN: &str = "change may have been made";

/// Who makes a change, and where. It writes the lines.
pub struct Author {
    by: String,
    plane: &'static str,
}

impl Author {
    /// A client of the Kafka protocol or the REST API.
    pub fn kafka(by: &Principal) -> Self {
        Self { by: by.to_string(), plane: "kafka" }
    }

    /// A caller of the gRPC port or the console.
    pub fn admin(by: &Principal) -> Self {
        Self { by: by.to_string(), plane: "admin" }
    }

    /// Logs a command. `is_answer_lost`: an attempt may have taken effect without a reply.
    pub(super) fn log_command(&self, command: &Command, reply: Option<&CommandReply>, is_answer_lost: bool) {
        for_each_line(&self.by, command, reply, is_answer_lost, |deed, what, left_out| {
            self.write(deed, what, left_out);
        });
    }

    /// Logs a change of the quorum that was made, or that may have been.
    pub(super) fn log_quorum(&self, change: &Change, is_certain: bool) {
        let (deed, node_id) = match change {
            Change::Add(add) => ("voter added", add.node_id),
            Change::Remove(remove) => ("voter removed", remove.node_id),
            Change::Transfer(transfer) => ("quorum leadership transferred", transfer.node_id),
        };
        let node = if node_id < 0 { "any node".to_owned() } else { format!("node {node_id}") };
        if is_certain {
            self.write(deed, &node, 0);
        } else {
            self.write(UNCERTAIN, &Summary::of(deed, [node]).text(), 0);
        }
    }

    /// Runs `change`, which sets these valid log levels, and logs it.
    pub fn log_levels<E>(
        &self,
        levels: &[(&str, Option<&str>)],
        change: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        // A request can repeat a logger. The last level counts.
        let levels: BTreeMap<_, _> = levels.iter().copied().collect();
        let shown =
            levels.iter().map(|(name, level)| format!("{name}={}", level.map_or("(default)", str::trim)));
        let what = shown.collect::<Vec<_>>().join(" ");
        let write = || self.write("log levels changed", &what, 0);
        // The change can turn the audit log itself off or on.
        if tracing::enabled!(target: "ottla::audit", tracing::Level::INFO) {
            write();
            change()
        } else {
            change().inspect(|()| write())
        }
    }

    fn write(&self, deed: &str, what: &str, left_out: u64) {
        tracing::info!(target: "ottla::audit", by = %self.by, plane = self.plane, what, left_out, "{deed}");
    }
}

/// Many items in one line: how many there are, and the first names.
#[derive(Default)]
struct Summary {
    deed: &'static str,
    count: usize,
    names: Vec<String>,
}

impl Summary {
    fn of(deed: &'static str, names: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let mut summary = Self { deed, ..Self::default() };
        for name in names {
            summary.add(name.as_ref());
        }
        summary
    }

    fn add(&mut self, name: &str) {
        self.count += 1;
        if self.names.len() < SUMMARY_NAMES_MAX {
            self.names.push(cut(name).into_owned());
        }
    }

    fn text(&self) -> String {
        format!("{} ({}): {}", self.deed, self.count, self.names.join(", "))
    }
}

/// Gives `write` what was done, to what, and how many changes of that kind had no line of their own since the last one.
fn for_each_line(
    by: &str,
    command: &Command,
    reply: Option<&CommandReply>,
    is_answer_lost: bool,
    mut write: impl FnMut(&'static str, &str, u64),
) {
    if is_dry_run(command) {
        return;
    }
    let (mut has_changes, mut over_limit) = (false, Summary::default());
    if let Some(CommandReply { failure, index, reply: Some(outcome), unchanged: false }) = reply
        && failure.as_ref().is_none_or(|failure| failure.error_code == 0)
    {
        for_each_change(command, outcome, &mut |deed, limit, what| {
            has_changes = true;
            // With the index: a topic that is deleted twice in a few seconds is two changes.
            if let Some(left_out) = limit.map_or(Some(0), |limit| limit.line(&(by, index, &what))) {
                write(deed, &what, left_out);
            } else {
                over_limit.deed = deed;
                over_limit.add(&what);
            }
        });
    }
    if over_limit.count > 0 {
        write(SUMMARY, &over_limit.text(), 0);
    }
    // A new controller does not know a long reply of the old one. It decides again, and finds nothing left to do.
    if is_answer_lost
        && !has_changes
        && let Some(asked) = asked_for(command)
    {
        write(UNCERTAIN, &asked.text(), 0);
    }
}

/// What a command asks for. `None`: nodes send it on their own account.
fn asked_for(command: &Command) -> Option<Summary> {
    Some(match command {
        Command::CreateTopics(asked) => {
            Summary::of("topic created", asked.topics.iter().map(|one| &one.name))
        }
        Command::RestoreTopics(asked) if asked.topics.is_empty() => Summary::of("recovery finished", [""]),
        Command::RestoreTopics(asked) => Summary::of(
            "topic recovered",
            asked.topics.iter().filter_map(|one| Some(&one.topic.as_ref()?.name)),
        ),
        Command::CreatePartitions(asked) => {
            Summary::of("partitions added", asked.topics.iter().map(|one| &one.name))
        }
        Command::DeleteTopics(asked) => {
            let names = asked.topics.iter().map(|one| match uuid::Uuid::from_slice(&one.topic_id) {
                Ok(id) if one.name.is_empty() => ShownId(id).to_string(),
                _ => one.name.clone(),
            });
            Summary::of("topic deleted", names)
        }
        Command::AlterReassignments(asked) => {
            let names = asked.partitions.iter().map(|one| format!("{}-{}", one.topic, one.partition));
            Summary::of("partition reassigned", names)
        }
        Command::ElectLeaders(asked) if asked.partitions.is_empty() => {
            Summary::of("leader elected", ["all partitions"])
        }
        Command::ElectLeaders(asked) => {
            let names = asked.partitions.iter().map(|one| format!("{}-{}", one.topic, one.partition));
            Summary::of("leader elected", names)
        }
        Command::AlterConfigs(asked) => Summary::of("configs changed", asked.resources.iter().map(configs)),
        Command::UpdateFeatures(asked) => {
            Summary::of("feature changed", asked.updates.iter().map(|one| &one.name))
        }
        Command::CreateAcls(asked) => Summary::of("ACL added", asked.acls.iter().map(rule)),
        Command::DeleteAcls(asked) => {
            let filters = asked.filters.iter().map(|one| {
                let principal = one.principal.as_deref().unwrap_or("(any)");
                format!("{principal} on {}", one.resource_name.as_deref().unwrap_or("(any)"))
            });
            Summary::of("ACL removed", filters)
        }
        Command::AlterScramCredentials(asked) => {
            let deleted = asked.deletions.iter().map(|one| &one.user);
            Summary::of(
                "SCRAM credentials changed",
                deleted.chain(asked.upsertions.iter().map(|one| &one.user)),
            )
        }
        Command::AlterClientQuotas(asked) => Summary::of("quota changed", asked.entries.iter().map(quota)),
        Command::UnregisterBroker(asked) => Summary::of("broker unregistered", [asked.broker_id.to_string()]),
        Command::UnregisterController(asked) => {
            Summary::of("controller unregistered", [asked.node_id.to_string()])
        }
        Command::CreateDelegationToken(asked) => Summary::of("delegation token created", [&asked.token_id]),
        Command::RenewDelegationToken(asked) => Summary::of("delegation token renewed", [&asked.token_id]),
        Command::ExpireDelegationToken(asked) => Summary::of("delegation token expired", [&asked.token_id]),
        _ => return None,
    })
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
        (_, Reply::CreateTopics(reply)) => {
            topics(&reply.topics, "topic created", Some(&CREATED_TOPICS), note);
        }
        (Command::RestoreTopics(command), _) if command.topics.is_empty() => {
            note("recovery finished", None, String::new());
        }
        (_, Reply::RestoreTopics(reply)) => topics(&reply.topics, "topic recovered", None, note),
        (_, Reply::CreatePartitions(reply)) => {
            topics(&reply.topics, "partitions added", Some(&EXTENDED_TOPICS), note);
        }
        (_, Reply::DeleteTopics(reply)) => {
            for topic in reply.topics.iter().filter(|topic| topic.error_code == 0) {
                note("topic deleted", Some(&DELETED_TOPICS), topic.name.clone());
            }
        }
        (_, Reply::AlterReassignments(reply)) => {
            partitions(&reply.partitions, "partition reassigned", note);
        }
        (_, Reply::ElectLeaders(reply)) => partitions(&reply.partitions, "leader elected", note),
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

fn topics(outcomes: &[CreatedTopic], deed: &'static str, limit: Option<&LogLimit>, note: &mut Note<'_>) {
    for topic in outcomes.iter().filter(|topic| topic.error_code == 0) {
        note(deed, limit, topic.name.clone());
    }
}

fn partitions(outcomes: &[ElectedLeader], deed: &'static str, note: &mut Note<'_>) {
    for done in outcomes.iter().filter(|done| done.error_code == 0) {
        note(deed, None, format!("{}-{}", done.topic, done.partition));
    }
}

fn configs(altered: &ConfigAlteration) -> String {
    let kind = altered.resource_type().as_str_name().trim_start_matches("RESOURCE_TYPE_").to_lowercase();
    // A client can remove thousands of settings that do not exist.
    let of = ConfigKind::from_resource_type(altered.resource_type());
    let known = altered
        .changes
        .iter()
        .filter(|change| of.and_then(|of| config::definition(of, &change.name)).is_some());
    let mut settings: Vec<_> = known.take(SETTINGS_MAX).map(|change| cut(&change.name)).collect();
    let others = altered.changes.len() - settings.len();
    if others > 0 {
        settings.push(format!("({others} not named)").into());
    }
    let settings = settings.join(" ");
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
        for_each_line("User:alice", command, Some(&reply), false, |deed, what, _| {
            lines.push(format!("{deed}: {what}"));
        });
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
            name: "ssl.key.password".to_owned(),
            value: Some("secret".to_owned()),
            ..Default::default()
        };
        let altered = ConfigAlteration {
            resource_type: ResourceType::Broker.into(),
            resource_name: "1".to_owned(),
            changes: vec![change],
        };
        assert_eq!(configs(&altered), "broker 1: ssl.key.password");
        let of_all = ConfigAlteration { resource_name: String::new(), ..altered };
        assert_eq!(configs(&of_all), "all brokers: ssl.key.password");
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
        let delete = Command::DeleteTopics(proto::DeleteTopics::default());
        let next = lines(&delete, Reply::DeleteTopics(proto::DeleteTopicsReply { topics: vec![topic(-1)] }));
        assert_eq!(next, ["summary of changes: topic deleted (1): alice--1"], "a flood hides no command");
        let summary = deleted.last().unwrap();
        assert!(summary.contains("(9900): alice-100, ") && summary.ends_with("alice-109"), "{summary}");
    }

    #[test]
    fn made_up_settings_are_only_counted() {
        let names = (0..16_000).map(|number| format!("made.up.{number}")).chain(["retention.ms".to_owned()]);
        let altered = ConfigAlteration {
            resource_type: ResourceType::Topic.into(),
            resource_name: "orders".to_owned(),
            changes: names.map(|name| proto::ConfigChange { name, ..Default::default() }).collect(),
        };
        assert_eq!(configs(&altered), "topic orders: retention.ms (16000 not named)");
    }

    #[test]
    fn a_command_whose_answer_was_lost_gets_a_line() {
        let topics = vec![proto::TopicName { name: "orders".to_owned(), ..Default::default() }];
        let command = Command::DeleteTopics(proto::DeleteTopics { topics });
        let topics = vec![proto::DeletedTopic { error_code: 3, ..Default::default() }];
        let reply = Some(Reply::DeleteTopics(proto::DeleteTopicsReply { topics }));
        let gone = CommandReply { reply, ..Default::default() };
        for (reply, is_answer_lost) in [(None, true), (Some(&gone), true), (Some(&gone), false)] {
            let mut line = None;
            for_each_line("User:alice", &command, reply, is_answer_lost, |deed, what, _| {
                line = Some(format!("{deed}: {what}"));
            });
            let expected = is_answer_lost.then_some("change may have been made: topic deleted (1): orders");
            assert_eq!(line.as_deref(), expected);
        }
    }
}
