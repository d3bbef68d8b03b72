//! The rights that administrative operations need, whichever port they come through. [`Access`] itself has those for topics.

use ottla_metadata::acl::AuthorizerOptions;
use ottla_proto::metadata::ResourceType;
use ottla_wire::error_code::ErrorCode;

use super::OperationError;
use crate::authorization::{Access, Operation, Permitted};

// The operations that need one right on the cluster. Pass them to `Access::cluster`.

/// To list users.
pub const DESCRIBE_USERS: Operation = Operation::Describe;
/// To set and delete passwords.
pub const ALTER_USERS: Operation = Operation::Alter;
/// To list quotas.
pub const DESCRIBE_QUOTAS: Operation = Operation::DescribeConfigs;
/// To set and remove quotas.
pub const ALTER_QUOTAS: Operation = Operation::AlterConfigs;
/// To add and remove ACLs. Use [`alter_acls`] to check it.
pub const ALTER_ACLS: Operation = Operation::Alter;
/// To move partitions, or to cancel a move.
pub const ALTER_REASSIGNMENTS: Operation = Operation::Alter;
/// To elect the leaders of partitions.
pub const ELECT_LEADERS: Operation = Operation::Alter;
/// To change the level of a feature.
pub const UPDATE_FEATURES: Operation = Operation::Alter;
/// To remove a broker from the cluster.
pub const UNREGISTER_BROKER: Operation = Operation::Alter;
/// To change the voters or the leader of the metadata quorum.
pub const CHANGE_QUORUM: Operation = Operation::Alter;

/// To list ACLs.
pub fn describe_acls(access: &Access, authorizer: Option<&AuthorizerOptions>) -> Result<(), OperationError> {
    access.cluster(Operation::Describe).map_err(OperationError::Denied)?;
    authorizer.map(drop).ok_or(OperationError::NoAuthorizer)
}

/// To add or remove ACLs.
pub fn alter_acls(access: &Access, authorizer: Option<&AuthorizerOptions>) -> Result<(), OperationError> {
    access.cluster(ALTER_ACLS).map_err(OperationError::Denied)?;
    authorizer.map(drop).ok_or(OperationError::NoAuthorizer)
}

/// To change the settings of a resource, by Kafka's number of its type. `values` has the names and values of the settings that get one.
pub fn alter_configs<'a>(
    access: &Access,
    resource_type: i8,
    name: &str,
    mut values: impl Iterator<Item = (&'a str, &'a str)>,
) -> Permitted {
    access.config(Operation::AlterConfigs, resource_type, name)?;
    if i32::from(resource_type) != i32::from(ResourceType::Group) {
        return Ok(());
    }
    values.try_for_each(|(setting, value)| access.group_setting(name, setting, value))
}

/// To delete any topic through this node. `is_enabled`: its `delete.topic.enable`. The active controller checks its own.
pub fn delete_topics(is_enabled: bool) -> Result<(), (ErrorCode, &'static str)> {
    if is_enabled {
        return Ok(());
    }
    Err((ErrorCode::TopicDeletionDisabled, "topic deletion is disabled (delete.topic.enable=false)"))
}
