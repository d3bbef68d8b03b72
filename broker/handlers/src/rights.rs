//! The rights that each API needs. `docs/authorization.md` is generated from this table, and a test tries each API with and
//! without each right.
//!
//! The rules are those of Apache Kafka (`KafkaApis`).

use std::fmt::Write;

use ottla_metadata::acl::{AclOperation, AclResourceType};
use ottla_wire::api::ApiKey;
use ottla_wire::error_code::ErrorCode;

use crate::SERVED;

/// What becomes of a request, or of a part of it, without the right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Without {
    /// It is refused with this code.
    Code(ErrorCode),
    /// It is left out of the answer without a word.
    LeftOut,
}

/// One right that an API asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Right {
    /// The API.
    pub api: ApiKey,
    /// To do what.
    pub operation: AclOperation,
    /// With what.
    pub resource: AclResourceType,
    /// Which resource of that kind, or when.
    pub which: &'static str,
    /// What happens without it.
    pub without: Without,
}

use AclOperation::{
    Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe, DescribeConfigs,
    DescribeTokens, IdempotentWrite, Read, Write as WriteOf,
};
use AclResourceType::{Cluster, DelegationToken, Group, Topic, TransactionalId, User};

const fn right(
    api: ApiKey,
    operation: AclOperation,
    resource: AclResourceType,
    which: &'static str,
) -> Right {
    let code = match resource {
        Topic => ErrorCode::TopicAuthorizationFailed,
        Group => ErrorCode::GroupAuthorizationFailed,
        Cluster => ErrorCode::ClusterAuthorizationFailed,
        TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        DelegationToken | User => ErrorCode::DelegationTokenAuthorizationFailed,
    };
    Right { api, operation, resource, which, without: Without::Code(code) }
}

const fn seen(api: ApiKey, operation: AclOperation, resource: AclResourceType, which: &'static str) -> Right {
    Right { api, operation, resource, which, without: Without::LeftOut }
}

const WHOLE: &str = "every request";
const EACH_TOPIC: &str = "each topic";
const EACH_GROUP: &str = "each group";
const THE_GROUP: &str = "the group";
const THE_ID: &str = "the transactional id";

/// Every right, by API; also of APIs that are not served yet, which the page leaves out.
pub const RIGHTS: &[Right] = &[
    right(ApiKey::Produce, WriteOf, Topic, EACH_TOPIC),
    right(ApiKey::Produce, WriteOf, TransactionalId, "with a transactional id"),
    Right {
        api: ApiKey::Produce,
        operation: ClusterAction,
        resource: Cluster,
        which: "a coordinator's topic, with the client id `__admin_client`",
        without: Without::Code(ErrorCode::InvalidTopicException),
    },
    right(ApiKey::Fetch, Read, Topic, EACH_TOPIC),
    // Of a follower Kafka says so topic by topic.
    Right {
        api: ApiKey::Fetch,
        operation: ClusterAction,
        resource: Cluster,
        which: "from a broker",
        without: Without::Code(ErrorCode::TopicAuthorizationFailed),
    },
    right(ApiKey::ListOffsets, Describe, Topic, EACH_TOPIC),
    right(ApiKey::Metadata, Describe, Topic, "each topic that the request names"),
    seen(ApiKey::Metadata, Describe, Topic, "each topic, if the request names none"),
    right(
        ApiKey::Metadata,
        Create,
        Topic,
        "a topic that is created automatically (or Create on the cluster)",
    ),
    right(ApiKey::OffsetCommit, Read, Group, THE_GROUP),
    right(ApiKey::OffsetCommit, Read, Topic, EACH_TOPIC),
    right(ApiKey::OffsetFetch, Describe, Group, EACH_GROUP),
    right(ApiKey::OffsetFetch, Describe, Topic, "each topic that the request names"),
    seen(ApiKey::OffsetFetch, Describe, Topic, "each topic, if the request names none"),
    right(ApiKey::FindCoordinator, Describe, Group, EACH_GROUP),
    right(ApiKey::FindCoordinator, Describe, TransactionalId, "each transactional id"),
    right(ApiKey::JoinGroup, Read, Group, THE_GROUP),
    right(ApiKey::Heartbeat, Read, Group, THE_GROUP),
    right(ApiKey::LeaveGroup, Read, Group, THE_GROUP),
    right(ApiKey::SyncGroup, Read, Group, THE_GROUP),
    right(ApiKey::DescribeGroups, Describe, Group, EACH_GROUP),
    seen(ApiKey::ListGroups, Describe, Group, "each group (or Describe on the cluster for all)"),
    right(ApiKey::CreateTopics, Create, Topic, "each topic (or Create on the cluster)"),
    seen(ApiKey::CreateTopics, DescribeConfigs, Topic, "the settings in the response"),
    right(ApiKey::DeleteTopics, Delete, Topic, EACH_TOPIC),
    right(ApiKey::DeleteRecords, Delete, Topic, EACH_TOPIC),
    right(ApiKey::InitProducerId, WriteOf, TransactionalId, "with a transactional id"),
    right(
        ApiKey::InitProducerId,
        IdempotentWrite,
        Cluster,
        "without a transactional id (or Write on any topic)",
    ),
    right(ApiKey::AddPartitionsToTxn, WriteOf, TransactionalId, THE_ID),
    right(ApiKey::AddPartitionsToTxn, WriteOf, Topic, EACH_TOPIC),
    right(ApiKey::AddPartitionsToTxn, ClusterAction, Cluster, "requests from a broker (version 4 and later)"),
    right(ApiKey::AddOffsetsToTxn, WriteOf, TransactionalId, THE_ID),
    right(ApiKey::AddOffsetsToTxn, Read, Group, THE_GROUP),
    right(ApiKey::EndTxn, WriteOf, TransactionalId, THE_ID),
    right(ApiKey::WriteTxnMarkers, ClusterAction, Cluster, "every request (or Alter on the cluster)"),
    right(ApiKey::TxnOffsetCommit, WriteOf, TransactionalId, THE_ID),
    right(ApiKey::TxnOffsetCommit, Read, Group, THE_GROUP),
    right(ApiKey::TxnOffsetCommit, Read, Topic, EACH_TOPIC),
    right(ApiKey::OffsetForLeaderEpoch, Describe, Topic, "each topic (or ClusterAction on the cluster)"),
    right(ApiKey::DescribeConfigs, DescribeConfigs, Topic, EACH_TOPIC),
    right(ApiKey::DescribeConfigs, DescribeConfigs, Group, EACH_GROUP),
    right(ApiKey::DescribeConfigs, DescribeConfigs, Cluster, "brokers, their loggers, client metrics"),
    right(ApiKey::AlterConfigs, AlterConfigs, Topic, EACH_TOPIC),
    right(ApiKey::AlterConfigs, AlterConfigs, Group, EACH_GROUP),
    right(ApiKey::AlterConfigs, AlterConfigs, Cluster, "brokers, their loggers, client metrics"),
    right(ApiKey::IncrementalAlterConfigs, AlterConfigs, Topic, EACH_TOPIC),
    right(ApiKey::IncrementalAlterConfigs, AlterConfigs, Group, EACH_GROUP),
    right(ApiKey::IncrementalAlterConfigs, AlterConfigs, Cluster, "brokers, their loggers, client metrics"),
    right(ApiKey::AlterReplicaLogDirs, Alter, Cluster, WHOLE),
    right(ApiKey::DescribeLogDirs, Describe, Cluster, WHOLE),
    right(ApiKey::CreatePartitions, Alter, Topic, EACH_TOPIC),
    right(ApiKey::DeleteGroups, Delete, Group, EACH_GROUP),
    right(ApiKey::ElectLeaders, Alter, Cluster, WHOLE),
    right(ApiKey::AlterPartitionReassignments, Alter, Cluster, WHOLE),
    right(ApiKey::ListPartitionReassignments, Describe, Cluster, WHOLE),
    right(ApiKey::OffsetDelete, Delete, Group, THE_GROUP),
    right(ApiKey::OffsetDelete, Read, Topic, EACH_TOPIC),
    right(ApiKey::DescribeQuorum, Describe, Cluster, WHOLE),
    right(ApiKey::UpdateFeatures, Alter, Cluster, WHOLE),
    right(ApiKey::UnregisterBroker, Alter, Cluster, WHOLE),
    right(ApiKey::UnregisterController, Alter, Cluster, WHOLE),
    right(ApiKey::ListConfigResources, DescribeConfigs, Cluster, WHOLE),
    right(ApiKey::ConsumerGroupHeartbeat, Read, Group, THE_GROUP),
    right(
        ApiKey::ConsumerGroupHeartbeat,
        Describe,
        Topic,
        "each topic that the member subscribes to by name",
    ),
    right(ApiKey::ConsumerGroupDescribe, Describe, Group, EACH_GROUP),
    right(ApiKey::ConsumerGroupDescribe, Describe, Topic, "each topic that is assigned to members"),
    right(ApiKey::DescribeProducers, Read, Topic, EACH_TOPIC),
    right(ApiKey::DescribeTransactions, Describe, TransactionalId, "each transactional id"),
    seen(ApiKey::DescribeTransactions, Describe, Topic, "each topic in a transaction"),
    seen(ApiKey::ListTransactions, Describe, TransactionalId, "each transactional id"),
    right(ApiKey::DescribeTopicPartitions, Describe, Topic, "each topic that the request names"),
    seen(ApiKey::DescribeTopicPartitions, Describe, Topic, "each topic, if the request names none"),
    right(ApiKey::DescribeAcls, Describe, Cluster, WHOLE),
    right(ApiKey::CreateAcls, Alter, Cluster, WHOLE),
    right(ApiKey::DeleteAcls, Alter, Cluster, WHOLE),
    right(ApiKey::CreateDelegationToken, CreateTokens, User, "a token for another user"),
    seen(
        ApiKey::DescribeDelegationToken,
        Describe,
        DelegationToken,
        "each token that belongs to another user (or DescribeTokens on its owner)",
    ),
    seen(
        ApiKey::DescribeDelegationToken,
        DescribeTokens,
        User,
        "the owner of a token (or Describe on the token)",
    ),
    right(ApiKey::ShareGroupHeartbeat, Read, Group, THE_GROUP),
    right(ApiKey::ShareGroupHeartbeat, Describe, Topic, "each topic that the member subscribes to"),
    right(ApiKey::ShareGroupDescribe, Describe, Group, EACH_GROUP),
    right(ApiKey::ShareGroupDescribe, Describe, Topic, "each topic that is assigned to members"),
    right(ApiKey::ShareFetch, Read, Group, THE_GROUP),
    right(ApiKey::ShareFetch, Read, Topic, EACH_TOPIC),
    right(ApiKey::ShareAcknowledge, Read, Group, THE_GROUP),
    right(ApiKey::ShareAcknowledge, Read, Topic, EACH_TOPIC),
    right(ApiKey::AddRaftVoter, Alter, Cluster, WHOLE),
    right(ApiKey::RemoveRaftVoter, Alter, Cluster, WHOLE),
    right(ApiKey::InitializeShareGroupState, ClusterAction, Cluster, WHOLE),
    right(ApiKey::ReadShareGroupState, ClusterAction, Cluster, WHOLE),
    right(ApiKey::WriteShareGroupState, ClusterAction, Cluster, WHOLE),
    right(ApiKey::DeleteShareGroupState, ClusterAction, Cluster, WHOLE),
    right(ApiKey::ReadShareGroupStateSummary, ClusterAction, Cluster, WHOLE),
    right(ApiKey::StreamsGroupHeartbeat, Read, Group, THE_GROUP),
    right(ApiKey::StreamsGroupHeartbeat, Describe, Topic, "each topic in the topology"),
    right(ApiKey::StreamsGroupDescribe, Describe, Group, EACH_GROUP),
    right(ApiKey::StreamsGroupDescribe, Describe, Topic, "each topic in the topology"),
    right(ApiKey::StreamsGroupTopologyDescriptionUpdate, Read, Group, THE_GROUP),
    right(ApiKey::DescribeShareGroupOffsets, Describe, Group, EACH_GROUP),
    right(ApiKey::DescribeShareGroupOffsets, Describe, Topic, EACH_TOPIC),
    right(ApiKey::AlterShareGroupOffsets, Read, Group, THE_GROUP),
    right(ApiKey::AlterShareGroupOffsets, Read, Topic, EACH_TOPIC),
    right(ApiKey::DeleteShareGroupOffsets, Delete, Group, THE_GROUP),
    right(ApiKey::DeleteShareGroupOffsets, Read, Topic, EACH_TOPIC),
    right(ApiKey::DescribeClientQuotas, DescribeConfigs, Cluster, WHOLE),
    right(ApiKey::AlterClientQuotas, AlterConfigs, Cluster, WHOLE),
    right(ApiKey::DescribeUserScramCredentials, Describe, Cluster, WHOLE),
    right(ApiKey::AlterUserScramCredentials, Alter, Cluster, WHOLE),
];

/// APIs that ask for no right, and why.
pub const WITHOUT_RIGHTS: &[(ApiKey, &str)] = &[
    (ApiKey::ApiVersions, "clients must know the supported versions before they sign in"),
    (ApiKey::SaslHandshake, "the client has not signed in yet"),
    (ApiKey::SaslAuthenticate, "the client has not signed in yet"),
    (
        ApiKey::DescribeCluster,
        "everyone can see the brokers' addresses; the response also lists the user's permissions",
    ),
    (ApiKey::GetTelemetrySubscriptions, "the request affects only the client itself"),
    (ApiKey::PushTelemetry, "the request affects only the client itself"),
    (ApiKey::RenewDelegationToken, "only the owner and the renewers of a token may do this"),
    (ApiKey::ExpireDelegationToken, "only the owner and the renewers of a token may do this"),
];

/// APIs that are served and that neither table names: there must be none.
pub fn unnamed() -> Vec<ApiKey> {
    let is_named = |api: &ApiKey| {
        RIGHTS.iter().any(|right| right.api == *api) || WITHOUT_RIGHTS.iter().any(|(named, _)| named == api)
    };
    SERVED.iter().copied().filter(|api| !is_named(api)).collect()
}

/// `docs/authorization.md`.
pub fn markdown() -> String {
    let mut text = HEAD.to_owned();
    for api in SERVED {
        for right in RIGHTS.iter().filter(|right| right.api == *api) {
            let without = match right.without {
                Without::Code(code) => format!("{} ({})", code.name(), code.code()),
                Without::LeftOut => "omitted from the response".to_owned(),
            };
            let Right { operation, resource, which, .. } = right;
            // Writing to a text cannot fail.
            let _ = writeln!(text, "| {} | {operation:?} | {resource:?} | {which} | {without} |", api.name());
        }
    }
    text.push_str("\nThese APIs do not require any permission:\n\n| API | Why |\n|---|---|\n");
    for (api, why) in WITHOUT_RIGHTS {
        let _ = writeln!(text, "| {} | {why} |", api.name());
    }
    text
}

const HEAD: &str = "# Control access with ACLs

Use access control lists (ACLs) to control what each user can do. Enable them in every node's property file, and name at least one super
user, who can do anything:

    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
    super.users=User:admin

From then on, other users can only do what an ACL allows:

    ottla acl add --principal User:alice --topic orders --operation read,write
    ottla acl add --principal User:alice --group shop- --prefixed --operation read
    ottla acl add --principal User:bob --host 10.0.0.0/8 --topic orders --operation read
    ottla acl list

* An ACL applies to a user, a host, an operation and a resource. The resource can be a single name, all names with the same prefix
  (`--prefixed`), or all resources of a type (`*`).
* The host is the address that the user connects from, regardless of the port. It can be `*` (any address), a single address such as
  `10.0.0.7`, or a range such as `10.0.0.0/8` or `fd00::/8`. IPv6 ranges, even `::/0`, never match IPv4 clients. To deny all clients, use
  `*`. If clients connect through a proxy or load balancer, they may all appear to have its address.
* Address ranges need `metadata.version` 32. Older versions accepted ACLs with address ranges but never applied them. Such ACLs take effect
  after the upgrade, so check the output of `ottla acl list` first.
* If one ACL allows an operation and another denies it, the operation is denied.
* `ottla acl add` rejects ACLs that can never apply, such as an ACL for `user:bob` instead of `User:bob`, for the host `localhost`, or for
  the topic `orders*`. Kafka's tools can still add such ACLs, just as they can in Kafka. If they do, the node logs a warning, and
  `ottla acl list` points out these ACLs.
* Grant AlterConfigs on the cluster only to administrators. It allows users to change how brokers work, including the certificates that
  brokers trust.
* Read, Write, Delete and Alter also grant Describe. AlterConfigs also grants DescribeConfigs.
* To set a group's `errors.deadletterqueue.topic.name`, you also need the Write permission on that topic. To have dead letters contain the key
  and value of the records (`errors.deadletterqueue.copy.record.enable=true`), or to change the topic of a group whose dead letters do, you
  need the Alter permission on the cluster, because users who can read the dead-letter topic then see records of every topic that the
  group reads.
* The `ottla::audit` log target records denied operations and every change to an ACL.
* `kafka-acls.sh` works too. The `ottla` command needs the same permissions as Kafka's tools.

## Permissions for each API

If a client gets an authorization error, use this table to find the permission it is missing.
(`OTTLA_WRITE_DOCS=1 cargo test -p ottla-handlers rights` generates this page.)

| API | Operation | Resource | Needed for | Without the permission |
|---|---|---|---|---|
";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_api_is_in_one_of_the_tables() {
        assert_eq!(unnamed(), []);
        for (api, _) in WITHOUT_RIGHTS {
            assert!(RIGHTS.iter().all(|right| right.api != *api), "{api:?} is in both");
        }
    }

    #[test]
    fn the_page_is_fresh() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/authorization.md");
        if std::env::var_os("OTTLA_WRITE_DOCS").is_some() {
            std::fs::write(path, markdown()).unwrap();
        }
        let there = std::fs::read_to_string(path).unwrap_or_default();
        assert!(there == markdown(), "OTTLA_WRITE_DOCS=1 cargo test -p ottla-handlers rights");
    }
}
