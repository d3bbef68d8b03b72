//! `ottla topic …`.

mod alter;
mod create;
pub(crate) mod delete;
mod describe;
mod list;
mod offsets;
mod trim;

use clap::Subcommand;
use ottla_proto::admin::TopicResult;

use crate::admin::Admin;
use crate::failure::Failure;
use crate::profile::Session;

/// What can be done with topics.
#[derive(Debug, Subcommand)]
pub(crate) enum Topic {
    /// Create topics
    Create(create::Create),
    /// List topics
    List(list::List),
    /// Show partitions, replicas, offsets and settings
    Describe(describe::Describe),
    /// Add partitions or change settings
    Alter(alter::Alter),
    /// Delete topics and all their records
    Delete(delete::Delete),
    /// Delete the oldest records in a partition
    Trim(trim::Trim),
    /// Show the end offset of each partition, or with --time its first offset or the offset at a given time
    Offsets(offsets::Offsets),
}

impl Topic {
    pub(crate) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        if let Self::Delete(delete) = self {
            delete.confirm()?;
        }
        match self {
            Self::Trim(trim) => {
                trim.confirm()?;
                return trim.run(session).await;
            }
            Self::Offsets(offsets) => return offsets.run(session).await,
            _ => {}
        }
        let admin = Admin::connect(session).await?;
        match self {
            Self::Create(create) => create.run(session, admin).await,
            Self::List(list) => list.run(session, admin).await,
            Self::Describe(describe) => describe.run(session, admin).await,
            Self::Alter(alter) => alter.run(session, admin).await,
            Self::Delete(delete) => delete.run(session, admin).await,
            // Records are the brokers' matter: done above.
            Self::Trim(_) | Self::Offsets(_) => Ok(()),
        }
    }
}

/// Kafka's codes that the commands have words for.
mod code {
    pub(super) const UNKNOWN_TOPIC_OR_PARTITION: i32 = 3;
    pub(super) const INVALID_TOPIC: i32 = 17;
    pub(super) const TOPIC_ALREADY_EXISTS: i32 = 36;
    pub(super) const INVALID_PARTITIONS: i32 = 37;
    pub(super) const INVALID_REPLICATION_FACTOR: i32 = 38;
    pub(super) const INVALID_REPLICA_ASSIGNMENT: i32 = 39;
    pub(super) const INVALID_CONFIG: i32 = 40;
    pub(super) const NOT_CONTROLLER: i32 = 41;
    pub(super) const TOPIC_DELETION_DISABLED: i32 = 73;
}

/// The refusal of one topic in words; `what` is what could not be done to it, "create".
pub(crate) fn refusal(result: &TopicResult, what: &str) -> Failure {
    let name = &result.name;
    let reason = if result.message.is_empty() { result.error.as_str() } else { result.message.as_str() };
    let plain = format!("cannot {what} topic \"{name}\": {reason}");
    match result.error_code {
        code::TOPIC_ALREADY_EXISTS => Failure::new(format!("topic \"{name}\" already exists"))
            .hint("choose another name, or add --if-not-exists"),
        code::UNKNOWN_TOPIC_OR_PARTITION => no_such_topic(name),
        code::INVALID_TOPIC => Failure::new(plain)
            .hint("use 1 to 249 of the characters a-z A-Z 0-9 . _ -; '.' and '..' are not allowed"),
        code::INVALID_REPLICATION_FACTOR => Failure::new(plain).hint(
            "the replication factor cannot be higher than the number of brokers: run 'ottla broker \
                   list', or lower --replication-factor",
        ),
        code::INVALID_PARTITIONS => Failure::new(plain).hint("you can add partitions but not remove them"),
        code::INVALID_REPLICA_ASSIGNMENT => Failure::new(plain).hint(
            "in --assign (for example 1:2,2:1), use registered brokers, each at most once per \
                                      partition, and the same number of brokers for every partition",
        ),
        code::INVALID_CONFIG => Failure::new(plain).hint("'ottla config reference' lists all settings"),
        code::NOT_CONTROLLER => {
            Failure::new(plain).hint("the controllers are electing a leader: try again in a moment")
        }
        code::TOPIC_DELETION_DISABLED => {
            Failure::new(plain).hint("set delete.topic.enable=true on the brokers")
        }
        _ => Failure::new(format!("{plain} ({})", result.error)),
    }
}

/// The topic is not there.
pub(super) fn no_such_topic(name: &str) -> Failure {
    Failure::new(format!("topic \"{name}\" does not exist"))
        .hint("'ottla topic list' shows the existing topics")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(error_code: i32, error: &str, message: &str) -> TopicResult {
        TopicResult {
            name: "orders".into(),
            error_code,
            error: error.into(),
            message: message.into(),
            ..TopicResult::default()
        }
    }

    #[test]
    fn a_refusal_says_what_and_why_and_what_to_do() {
        let shown = refusal(&result(36, "TOPIC_ALREADY_EXISTS", "x"), "create");
        assert_eq!(
            shown,
            Failure::new("topic \"orders\" already exists")
                .hint("choose another name, or add --if-not-exists")
        );
        let shown = refusal(&result(44, "POLICY_VIOLATION", "too small"), "create").to_string();
        assert_eq!(shown, "cannot create topic \"orders\": too small (POLICY_VIOLATION)");
        let shown = refusal(&result(38, "INVALID_REPLICATION_FACTOR", ""), "create").to_string();
        assert_eq!(shown, "cannot create topic \"orders\": INVALID_REPLICATION_FACTOR");
    }
}
