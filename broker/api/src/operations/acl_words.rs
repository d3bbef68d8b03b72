//! The words for the parts of an ACL, in the admin plane and in the audit log.

use ottla_metadata::acl::{AclOperation, AclResourceType, PatternType, Permission};

/// Types of resources.
pub const RESOURCES: [(&str, AclResourceType); 6] = [
    ("topic", AclResourceType::Topic),
    ("group", AclResourceType::Group),
    ("cluster", AclResourceType::Cluster),
    ("transactional-id", AclResourceType::TransactionalId),
    ("delegation-token", AclResourceType::DelegationToken),
    ("user", AclResourceType::User),
];
/// How a name is matched.
pub const PATTERNS: [(&str, PatternType); 2] =
    [("literal", PatternType::Literal), ("prefixed", PatternType::Prefixed)];
/// Operations.
pub const OPERATIONS: [(&str, AclOperation); 14] = [
    ("all", AclOperation::All),
    ("read", AclOperation::Read),
    ("write", AclOperation::Write),
    ("create", AclOperation::Create),
    ("delete", AclOperation::Delete),
    ("alter", AclOperation::Alter),
    ("describe", AclOperation::Describe),
    ("cluster-action", AclOperation::ClusterAction),
    ("describe-configs", AclOperation::DescribeConfigs),
    ("alter-configs", AclOperation::AlterConfigs),
    ("idempotent-write", AclOperation::IdempotentWrite),
    ("create-tokens", AclOperation::CreateTokens),
    ("describe-tokens", AclOperation::DescribeTokens),
    ("two-phase-commit", AclOperation::TwoPhaseCommit),
];
/// Permissions.
pub const PERMISSIONS: [(&str, Permission); 2] = [("deny", Permission::Deny), ("allow", Permission::Allow)];
