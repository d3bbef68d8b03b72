//! Commands for the active controller, each with the type of its reply.

use ottla_proto::controller as proto;
use ottla_proto::controller::command::Command;
use ottla_proto::controller::command_reply::Reply;
use ottla_wire::error_code::ErrorCode;

use crate::LinkError;

/// A command whose reply is an `R`. Every command of `controller.proto` converts into one.
pub struct Question<R> {
    command: Command,
    own_reply: fn(Reply) -> Option<R>,
}

/// The reply to a command that the controller has carried out. Single items of the command can still have errors.
#[derive(Debug, PartialEq, Eq)]
pub struct Decided<R> {
    /// What the controller has decided.
    pub reply: R,
    /// The reply is true once the metadata log is applied up to this index; 0 if nothing was written.
    pub index: i64,
    /// The command changed nothing.
    pub unchanged: bool,
}

/// Why a command has no reply.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SubmitError {
    /// No controller has answered. The command may have taken effect.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The controller has refused the whole command.
    #[error("{1}")]
    Refused(ErrorCode, String),
}

impl<R> Question<R> {
    /// For quotas.
    pub fn command(&self) -> &Command {
        &self.command
    }

    /// The command to send, and the function that reads its reply.
    pub(crate) fn split(
        self,
    ) -> (Command, impl FnOnce(proto::CommandReply) -> Result<Decided<R>, SubmitError>) {
        let own_reply = self.own_reply;
        let read = move |proto::CommandReply { failure, index, reply, unchanged }| {
            if let Some(failure) = failure.filter(|failure| failure.error_code != 0) {
                let code = i16::try_from(failure.error_code)
                    .map_or(ErrorCode::UnknownServerError, ErrorCode::from_code);
                return Err(SubmitError::Refused(code, failure.message));
            }
            let reply = reply.and_then(own_reply).ok_or_else(|| {
                let message = "unexpected response from the controller".to_owned();
                SubmitError::Refused(ErrorCode::UnknownServerError, message)
            })?;
            Ok(Decided { reply, index, unchanged })
        };
        (self.command, read)
    }
}

macro_rules! questions {
    ($($command:ident => $variant:ident($reply:ident),)*) => {$(
        impl From<proto::$command> for Question<proto::$reply> {
            fn from(command: proto::$command) -> Self {
                Self {
                    command: Command::$command(command),
                    own_reply: |reply| if let Reply::$variant(reply) = reply { Some(reply) } else { None },
                }
            }
        }
    )*};
}

questions! {
    CreateTopics => CreateTopics(CreateTopicsReply),
    DeleteTopics => DeleteTopics(DeleteTopicsReply),
    CreatePartitions => CreatePartitions(CreatePartitionsReply),
    AlterConfigs => AlterConfigs(AlterConfigsReply),
    AlterPartitions => AlterPartitions(AlterPartitionsReply),
    AllocateProducerIds => AllocateProducerIds(AllocateProducerIdsReply),
    UnregisterBroker => UnregisterBroker(UnregisterBrokerReply),
    ElectLeaders => ElectLeaders(ElectLeadersReply),
    AlterReassignments => AlterReassignments(AlterReassignmentsReply),
    UpdateFeatures => UpdateFeatures(UpdateFeaturesReply),
    AlterClientQuotas => AlterClientQuotas(AlterClientQuotasReply),
    CreateAcls => CreateAcls(CreateAclsReply),
    DeleteAcls => DeleteAcls(DeleteAclsReply),
    AlterScramCredentials => AlterScramCredentials(AlterScramCredentialsReply),
    CreateDelegationToken => DelegationToken(DelegationTokenReply),
    RenewDelegationToken => DelegationToken(DelegationTokenReply),
    ExpireDelegationToken => DelegationToken(DelegationTokenReply),
    AssignReplicasToDirectories => AssignReplicasToDirectories(AssignReplicasToDirectoriesReply),
    ReportLogs => ReportLogs(ReportLogsReply),
    ReportDeletedFolders => ReportDeletedFolders(ReportDeletedFoldersReply),
    RestoreTopics => RestoreTopics(CreateTopicsReply),
    UnregisterController => UnregisterController(UnregisterControllerReply),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(reply: proto::CommandReply) -> Result<Decided<proto::DeleteTopicsReply>, ErrorCode> {
        Question::from(proto::DeleteTopics::default()).split().1(reply).map_err(|error| match error {
            SubmitError::Refused(code, _) => code,
            SubmitError::Link(error) => panic!("{error}"),
        })
    }

    #[test]
    fn only_the_reply_to_the_same_command_reaches_the_caller() {
        let with = |reply| proto::CommandReply { reply, index: 7, ..Default::default() };
        let own = with(Some(Reply::DeleteTopics(Default::default())));
        assert_eq!(read(own.clone()), Ok(Decided { reply: Default::default(), index: 7, unchanged: false }));
        for other in [None, Some(Reply::CreateTopics(Default::default()))] {
            assert_eq!(read(with(other)), Err(ErrorCode::UnknownServerError));
        }
        let failure =
            proto::Failure { error_code: ErrorCode::PolicyViolation.code().into(), ..Default::default() };
        assert_eq!(
            read(proto::CommandReply { failure: Some(failure), ..own }),
            Err(ErrorCode::PolicyViolation)
        );
    }
}
