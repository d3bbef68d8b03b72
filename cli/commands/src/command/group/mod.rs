//! `ottla group …`: classic, consumer, share and streams groups, their offsets and their lag. It uses the Kafka protocol, so it
//! also works with Apache Kafka.

mod delete;
mod describe;
mod list;
mod places;
mod reset;

use clap::Subcommand;
use ottla_client::ClientError;
use ottla_client::cluster::Cluster;
use ottla_wire::error_code::ErrorCode;

use crate::bootstrap::bootstrap;
use crate::failure::Failure;
use crate::profile::Session;

/// What can be done with groups.
#[derive(Debug, Subcommand)]
pub(crate) enum Group {
    /// List groups with their state and type
    List(list::List),
    /// Show members, assigned partitions and lag
    Describe(describe::Describe),
    /// Change the committed offsets of a group that has no members; without --execute, only show a preview
    Reset(reset::Reset),
    /// Delete groups and their committed offsets; the groups must have no members
    Delete(delete::Delete),
    /// Delete a group's committed offsets for a topic
    DeleteOffsets(delete::DeleteOffsets),
}

impl Group {
    pub(crate) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        match self {
            Self::Delete(delete) => delete.confirm()?,
            Self::DeleteOffsets(delete) => delete.confirm()?,
            Self::List(_) | Self::Describe(_) | Self::Reset(_) => {}
        }
        let mut cluster = Cluster::new(bootstrap(session).await?, session.timeout);
        match self {
            Self::List(list) => list.run(session, &mut cluster).await,
            Self::Describe(describe) => describe.run(session, &mut cluster).await,
            Self::Reset(reset) => reset.run(session, &mut cluster).await,
            Self::Delete(delete) => delete.run(session, &mut cluster).await,
            Self::DeleteOffsets(delete) => delete.run(session, &mut cluster).await,
        }
    }
}

fn no_such_group(group: &str) -> Failure {
    Failure::new(format!("group \"{group}\" does not exist"))
        .hint("'ottla group list' shows the existing groups")
}

/// A coordinator's refusal in words; `what` is what could not be done to it, "delete".
fn refusal(group: &str, what: &str, error: ClientError) -> Failure {
    let ClientError::Refused { code, .. } = &error else { return error.into() };
    let plain = |why: &str| Failure::new(format!("cannot {what} group \"{group}\": {why}"));
    match code {
        ErrorCode::GroupIdNotFound => no_such_group(group),
        ErrorCode::NonEmptyGroup | ErrorCode::UnknownMemberId | ErrorCode::RebalanceInProgress => {
            plain("it still has members").hint("stop its consumers; 'ottla group describe' lists them")
        }
        ErrorCode::GroupSubscribedToTopic => plain("it is still subscribed to the topic")
            .hint("stop its consumers; 'ottla group describe' lists them"),
        ErrorCode::GroupAuthorizationFailed | ErrorCode::TopicAuthorizationFailed => {
            plain(code.message()).hint("'ottla acl list' shows each user's permissions")
        }
        _ => plain(&error.to_string()),
    }
}
