//! Checks what a client may do. Every handler asks [`Access`], which it gets from `context.access(&call)`.
//!
//! How to ask depends on the request:
//!
//! | the handler needs | write |
//! |---|---|
//! | one right for the whole request | `if let Err(code) = access.cluster(Operation::Alter) { return call.ready(&… error_code …) }` |
//! | a right for a command of a group | `groups.submit_if(&call.caller, access.group(Operation::Read, &group_id), command)`: the command knows how to refuse |
//! | a right for each item | `for (item, code) in access.take_refused(&mut items, \|access, item\| access.topic(…))` |
//! | topics by id | [`Access::topic_by_id`]: an unknown id is refused with UNKNOWN_TOPIC_ID |
//! | configs | [`Access::config`] with DescribeConfigs or AlterConfigs and the resource type of the request |
//! | a list of everything | `filter(\|topic\| access.sees_topic(Operation::Describe, name))`, [`Access::sees`]: leaves out what the client may not see |
//! | authorized operations | [`Access::topic_operations`] and similar; [`OPERATIONS_OMITTED`] if the client did not ask for them |
//! | a right that only brokers have | `access.cluster(Operation::ClusterAction)` |
//!
//! Each method returns Kafka's error code for its type of resource. Lists leave items out without logging; all other
//! refusals go to the log target `ottla::audit`, at a limited rate. Check the rights before you do or
//! create anything. Without metadata, only super users have rights. The ACLs are those at the time of
//! [`Context::access`](crate::context::BrokerContext), so call it once for each request. Without an authorizer, and for
//! super users, this looks nothing up and allocates nothing.
//!
//! `ottla_handlers::rights` lists the rights that each API needs, and a test goes through that list.

use std::sync::Arc;

use ottla_coordinator_runtime::share::copies_records;
use ottla_link::log_limit::{LogLimit, cut};
use ottla_metadata::acl::{
    AclOperation, AclResourceType, Action, Authorizer, AuthorizerOptions, CLUSTER_NAME,
};
use ottla_metadata::decide::supported_operations;
use ottla_metadata::image::MetadataImage;
use ottla_proto::metadata::ResourceType;
use ottla_wire::error_code::ErrorCode;
use uuid::Uuid;

pub use ottla_metadata::acl::{AclOperation as Operation, AclResourceType as Resource};

/// The field of authorized operations when they were not asked for.
pub const OPERATIONS_OMITTED: i32 = i32::MIN;

/// What a refusal says where there is room for words.
pub const REFUSED: &str = "Authorization failed.";

/// Setting of a group: where its dead letters go.
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// Setting of a group: whether its dead letters have the key and the value of the record.
const DEAD_LETTER_COPIES: &str = "errors.deadletterqueue.copy.record.enable";

/// A right, or the code for its absence.
pub type Permitted = Result<(), ErrorCode>;

/// The rights of the client that sent a request.
#[derive(Debug, Clone)]
pub struct Access {
    /// `None`: everything is allowed.
    bound: Option<Bound>,
}

/// A client to which ACLs apply.
#[derive(Debug, Clone)]
struct Bound {
    options: Arc<AuthorizerOptions>,
    image: Arc<MetadataImage>,
    /// `type:name`.
    principal: Arc<str>,
    host: Arc<str>,
    /// It has not got past a listener that asks who clients are: what is allowed to everybody is not for it.
    by_name: bool,
}

impl Access {
    /// The rights of a principal (`type:name`) at an address.
    pub fn new(
        options: &Arc<AuthorizerOptions>,
        image: Arc<MetadataImage>,
        principal: Arc<str>,
        host: Arc<str>,
    ) -> Self {
        if options.super_users.contains(&*principal) {
            return Self::everything();
        }
        let options = Arc::clone(options);
        Self { bound: Some(Bound { options, image, principal, host, by_name: false }) }
    }

    /// The same, of somebody who has not shown who it is where clients have to: only rules that name it allow it something.
    #[must_use]
    pub fn by_name(mut self) -> Self {
        if let Some(bound) = &mut self.bound {
            bound.by_name = true;
        }
        self
    }

    /// The rights of a client to which no ACL applies.
    pub fn everything() -> Self {
        Self { bound: None }
    }

    /// Whether rules have to be asked at all.
    pub fn is_bound(&self) -> bool {
        self.bound.is_some()
    }

    /// An operation on a topic.
    pub fn topic(&self, operation: Operation, name: &str) -> Permitted {
        self.check(operation, AclResourceType::Topic, name)
    }

    /// An operation on a topic that is named by id. An id that the ACLs' image does not know is refused as unknown: replicas and controllers
    /// may know the topic already, and nobody would have looked at its rules.
    pub fn topic_by_id(&self, operation: Operation, id: Uuid) -> Permitted {
        let Some(bound) = &self.bound else { return Ok(()) };
        match bound.image.topic_by_id(id.into()) {
            Some(topic) => self.topic(operation, &topic.name),
            None => Err(ErrorCode::UnknownTopicId),
        }
    }

    /// An operation on a group of any kind.
    pub fn group(&self, operation: Operation, id: &str) -> Permitted {
        self.check(operation, AclResourceType::Group, id)
    }

    /// An operation on the cluster.
    pub fn cluster(&self, operation: Operation) -> Permitted {
        self.check(operation, AclResourceType::Cluster, CLUSTER_NAME)
    }

    /// An operation on a transactional id.
    pub fn transactional_id(&self, operation: Operation, id: &str) -> Permitted {
        self.check(operation, AclResourceType::TransactionalId, id)
    }

    /// An operation with tokens of a user, `type:name`.
    pub fn user(&self, operation: Operation, user: &str) -> Permitted {
        self.check(operation, AclResourceType::User, user)
    }

    /// To create a topic: on the cluster, or on that topic.
    pub fn create_topic(&self, name: &str) -> Permitted {
        if self.is_allowed(Operation::Create, AclResourceType::Cluster, CLUSTER_NAME) {
            return Ok(());
        }
        self.topic(Operation::Create, name)
    }

    /// A producer id without a transaction: the right to it, or to write any topic (KIP-679).
    pub fn idempotent_write(&self) -> Permitted {
        let Some(bound) = &self.bound else { return Ok(()) };
        let (write, topic) = (Operation::Write, AclResourceType::Topic);
        if bound.is_loaded()
            && bound.authorizer().is_allowed_somewhere(&bound.principal, &bound.host, write, topic)
        {
            return Ok(());
        }
        self.cluster(Operation::IdempotentWrite)
    }

    /// To see (DescribeConfigs) or change (AlterConfigs) the configs of a resource, by the request's number of its type.
    pub fn config(&self, operation: Operation, resource_type: i8, name: &str) -> Permitted {
        match ResourceType::try_from(i32::from(resource_type)) {
            Ok(ResourceType::Topic) => self.topic(operation, name),
            Ok(ResourceType::Group) => self.group(operation, name),
            // Whatever else there is belongs to the cluster; what there is not is refused by the handler.
            _ => self.cluster(operation),
        }
    }

    /// What a new value of a group's setting needs beyond the right to change the setting. The broker reads and writes the dead letters of a
    /// group by its own rights. So who names their topic must have the right to write there. Who has the records copied shows them to
    /// everybody who reads that topic, whatever topics the group reads: that takes the right to alter the cluster.
    pub fn group_setting(&self, group_id: &str, setting: &str, value: &str) -> Permitted {
        // The controller stores values without spaces around them.
        let value = value.trim();
        match setting {
            DEAD_LETTER_TOPIC if !value.is_empty() => {
                self.topic(Operation::Write, value)?;
                if self.copies_records(group_id) { self.cluster(Operation::Alter) } else { Ok(()) }
            }
            DEAD_LETTER_COPIES if value.eq_ignore_ascii_case("true") => self.cluster(Operation::Alter),
            _ => Ok(()),
        }
    }

    fn copies_records(&self, group_id: &str) -> bool {
        self.bound.as_ref().is_some_and(|bound| copies_records(&bound.image, group_id))
    }

    /// Whether a list that was not asked for it by name shows a topic.
    pub fn sees_topic(&self, operation: Operation, name: &str) -> bool {
        self.is_allowed(operation, AclResourceType::Topic, name)
    }

    /// Whether a list that was not asked for it by name shows a group, a transactional id or what else there is.
    pub fn sees(&self, operation: Operation, resource: Resource, name: &str) -> bool {
        self.is_allowed(operation, resource, name)
    }

    /// As [`Self::cluster`], without a trace: where another right will do.
    pub fn has_cluster(&self, operation: Operation) -> bool {
        self.is_allowed(operation, AclResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether a list shows a delegation token of an owner, `type:name`, to somebody whose it is not.
    pub fn sees_token(&self, token_id: &str, owner: &str) -> bool {
        self.is_allowed(Operation::Describe, AclResourceType::DelegationToken, token_id)
            || self.is_allowed(Operation::DescribeTokens, AclResourceType::User, owner)
    }

    /// The field of a topic's authorized operations.
    pub fn topic_operations(&self, name: &str) -> i32 {
        self.operations(AclResourceType::Topic, name)
    }

    /// The field of a group's authorized operations.
    pub fn group_operations(&self, id: &str) -> i32 {
        self.operations(AclResourceType::Group, id)
    }

    /// The field of the cluster's authorized operations: none for those who may not even see it.
    pub fn cluster_operations(&self) -> i32 {
        if self.has_cluster(Operation::Describe) {
            self.operations(AclResourceType::Cluster, CLUSTER_NAME)
        } else {
            0
        }
    }

    /// Takes the items out of a request that are not permitted, with the code for each.
    pub fn take_refused<Item>(
        &self,
        items: &mut Vec<Item>,
        permitted: impl Fn(&Self, &Item) -> Permitted,
    ) -> Vec<(Item, ErrorCode)> {
        if self.bound.is_none() {
            return Vec::new();
        }
        let mut refused = Vec::new();
        let mut allowed = Vec::with_capacity(items.len());
        for item in std::mem::take(items) {
            match permitted(self, &item) {
                Ok(()) => allowed.push(item),
                Err(code) => refused.push((item, code)),
            }
        }
        *items = allowed;
        refused
    }

    fn check(&self, operation: Operation, resource_type: AclResourceType, name: &str) -> Permitted {
        let Some(bound) = &self.bound else { return Ok(()) };
        if self.is_allowed(operation, resource_type, name) {
            return Ok(());
        }
        // One request can name a hundred thousand partitions.
        static REFUSED: LogLimit = LogLimit::of_events();
        let refusal = (&bound.principal, &bound.host, operation.code(), resource_type.code(), name);
        if let Some(left_out) = REFUSED.line(&refusal) {
            let (principal, name) = (cut(&bound.principal), cut(name));
            tracing::info!(
                target: "ottla::audit",
                principal = &*principal,
                host = &*bound.host,
                ?operation,
                ?resource_type,
                name = &*name,
                left_out,
                "refused"
            );
        }
        Err(code_of(resource_type))
    }

    fn is_allowed(&self, operation: Operation, resource_type: AclResourceType, name: &str) -> bool {
        self.bound.as_ref().is_none_or(|bound| {
            let (principal, host) = (&*bound.principal, &*bound.host);
            bound.is_loaded()
                && bound.authorizer().is_allowed(Action {
                    principal,
                    host,
                    operation,
                    resource_type,
                    resource_name: name,
                })
        })
    }

    fn operations(&self, resource_type: AclResourceType, name: &str) -> i32 {
        let supported = supported_operations(resource_type);
        match &self.bound {
            None => supported.iter().fold(0, |bits, operation| bits | bit(*operation)),
            Some(bound) if !bound.is_loaded() => 0,
            Some(bound) => bound.authorizer().authorized_operations(
                &bound.principal,
                &bound.host,
                resource_type,
                name,
                supported,
            ),
        }
    }
}

impl Bound {
    fn authorizer(&self) -> Authorizer<'_> {
        let authorizer = Authorizer::new(&self.options, self.image.acls());
        if self.by_name { authorizer.by_name() } else { authorizer }
    }

    /// Whether there are rules at all: to a node that starts nothing is known of them, least of all what they deny.
    fn is_loaded(&self) -> bool {
        self.image.index().0 >= 0
    }
}

fn bit(operation: AclOperation) -> i32 {
    1 << operation.code()
}

/// What a client is told that has no right to a resource.
fn code_of(resource_type: AclResourceType) -> ErrorCode {
    match resource_type {
        AclResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
        AclResourceType::Group => ErrorCode::GroupAuthorizationFailed,
        AclResourceType::Cluster => ErrorCode::ClusterAuthorizationFailed,
        AclResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        AclResourceType::DelegationToken | AclResourceType::User => {
            ErrorCode::DelegationTokenAuthorizationFailed
        }
    }
}

#[cfg(test)]
#[path = "authorization_tests.rs"]
mod tests;
