//! ACLs, SCRAM users and quotas in the admin plane, and the rights of its callers.
//!
//! A caller is a node if it has the cluster secret. Otherwise SASL or its certificate tells who it is. A caller with none of
//! these is `User:ANONYMOUS` at its address. The same ACLs apply as for a client of a Kafka listener; `Doors` decides what an
//! anonymous caller can do.

use bytes::Bytes;
use ottla_api::handlers::authorization::{Access, Operation, Permitted, REFUSED};
use ottla_metadata::acl::{Acl, AclOperation, AclResourceType, PatternType, Permission};
use ottla_metadata::credentials::ScramMechanism;
use ottla_metadata::decide::{acl_filter, describe_client_quotas, describe_scram_users};
use ottla_metadata::quotas;
use ottla_proto::admin as proto;
use ottla_proto::controller;
use ottla_proto::metadata as records;
use ottla_proto::transport::Gate;
use ottla_security::{GrpcCaller, NodeLogin, Principal};
use ottla_wire::error_code::ErrorCode;
use tonic::{Code, Request, Status};
use uuid::Uuid;

use super::{AdminService, grpc_code, status, too_much};

/// The number of a filter's field that means any.
const ANY: i32 = 1;
/// The number of a pattern filter that means every rule that holds for the name.
const MATCH: i32 = 2;

pub(super) const RESOURCES: [(&str, AclResourceType); 6] = [
    ("topic", AclResourceType::Topic),
    ("group", AclResourceType::Group),
    ("cluster", AclResourceType::Cluster),
    ("transactional-id", AclResourceType::TransactionalId),
    ("delegation-token", AclResourceType::DelegationToken),
    ("user", AclResourceType::User),
];
pub(super) const PATTERNS: [(&str, PatternType); 2] =
    [("literal", PatternType::Literal), ("prefixed", PatternType::Prefixed)];
pub(super) const OPERATIONS: [(&str, AclOperation); 14] = [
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
pub(super) const PERMISSIONS: [(&str, Permission); 2] =
    [("deny", Permission::Deny), ("allow", Permission::Allow)];

/// What a word stands for. The refusal names the words that there are.
fn meaning<T: Copy>(words: &[(&str, T)], what: &str, word: &str) -> Result<T, Status> {
    let found = words.iter().find(|(known, _)| known.eq_ignore_ascii_case(word));
    found.map(|(_, value)| *value).ok_or_else(|| {
        let known: Vec<_> = words.iter().map(|(word, _)| *word).collect();
        let hint = format!("use one of: {}", known.join(", "));
        status(
            Code::InvalidArgument,
            ErrorCode::InvalidRequest,
            &format!("'{word}' is not a valid {what}"),
            &hint,
        )
    })
}

fn word<T: PartialEq>(words: &[(&'static str, T)], value: &T) -> String {
    words.iter().find(|(_, known)| known == value).map(|(word, _)| (*word).to_owned()).unwrap_or_default()
}

fn mechanism(name: &str) -> Result<ScramMechanism, Status> {
    let words = [("SCRAM-SHA-256", ScramMechanism::Sha256), ("SCRAM-SHA-512", ScramMechanism::Sha512)];
    meaning(&words, "mechanism", name)
}

/// A refusal for want of a right.
pub(super) fn permit(permitted: Permitted) -> Result<(), Status> {
    permitted.map_err(|code| {
        let hint = "a super user can add an ACL with 'ottla acl add'";
        status(Code::PermissionDenied, code, REFUSED, hint)
    })
}

/// The outcome of a part of a command.
fn outcome(error_code: i32, message: &str) -> Result<(), Status> {
    if error_code == 0 {
        return Ok(());
    }
    let code = i16::try_from(error_code).map_or(ErrorCode::UnknownServerError, ErrorCode::from_code);
    Err(status(grpc_code(code), code, message, ""))
}

impl AdminService {
    /// Who calls, as the connection or the console says. Without that a request is refused: an identity that is made up here could pass
    /// by a rule that denies something to an address.
    pub(super) fn known<T>(request: &Request<T>) -> Result<&GrpcCaller, Status> {
        let caller = request.extensions().get::<GrpcCaller>();
        caller.ok_or_else(|| Status::unauthenticated("the request does not identify the caller"))
    }

    /// Who calls.
    pub(super) fn caller<T>(request: &Request<T>) -> Result<Principal, Status> {
        Self::known(request).map(|caller| caller.principal.clone())
    }

    /// The rights of the caller.
    pub(super) fn access<T>(&self, request: &Request<T>) -> Result<Access, Status> {
        let caller = Self::known(request)?;
        self.check_named(&caller.principal)?;
        Ok(self.rights(caller))
    }

    /// Without an authorizer, every client can do everything. So we refuse one that connected before clients had to show certificates.
    pub(super) fn check_named(&self, caller: &Principal) -> Result<(), Status> {
        let doors = &self.doors;
        let has_closed = || doors.is_loaded() && doors.grpc_was_open() && !doors.grpc_is_open();
        if self.authorizer.is_some() || !caller.is_anonymous() || !has_closed() || !doors.clients_are_asked()
        {
            return Ok(());
        }
        Err(status(
            Code::Unauthenticated,
            ErrorCode::ClusterAuthorizationFailed,
            "clients must show a certificate",
            "use --tls-cert FILE --tls-key FILE",
        ))
    }

    /// The rights of a caller of the gRPC or the HTTP port.
    pub fn rights(&self, caller: &GrpcCaller) -> Access {
        let Some(options) = &self.authorizer else { return Access::everything() };
        if caller.is_node {
            return Access::everything();
        }
        let (principal, host) = (&caller.principal, caller.address.ip().to_canonical().to_string());
        let access = Access::new(options, self.image.current(), principal.to_string().into(), host.into());
        if principal.is_anonymous() && self.doors.clients_are_asked() { access.by_name() } else { access }
    }

    fn check_authorizer(&self) -> Result<(), Status> {
        if self.authorizer.is_some() {
            return Ok(());
        }
        Err(status(
            Code::FailedPrecondition,
            ErrorCode::SecurityDisabled,
            "no authorizer is configured, so everyone can do everything",
            "set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer on every node",
        ))
    }

    pub(super) fn acls(&self, filter: proto::AclFilter) -> Result<Vec<proto::Acl>, Status> {
        self.check_authorizer()?;
        let filter = acl_filter(&wire_filter(filter)?)
            .map_err(|refusal| status(grpc_code(refusal.code), refusal.code, &refusal.message, ""))?;
        let image = self.image.current();
        let mut acls: Vec<&Acl> = image.acls().filtered(&filter).map(|(_, acl)| acl).collect();
        acls.sort_unstable();
        Ok(acls.into_iter().map(shown).collect())
    }

    pub(super) async fn add_acls(&self, by: &Principal, acls: Vec<proto::Acl>) -> Result<(), Status> {
        self.check_authorizer()?;
        let acls = acls.into_iter().map(record).collect::<Result<Vec<_>, _>>()?;
        // An ACL that denies something is in force, or refused.
        if let Some(mistake) = acls.iter().filter_map(Acl::from_record).find_map(|acl| acl.mistake()) {
            return Err(status(
                Code::InvalidArgument,
                ErrorCode::InvalidRequest,
                &format!("the ACL would never apply: {}", mistake.message),
                &mistake.hint,
            ));
        }
        let reply = self.submit(by, controller::CreateAcls { acls }).await?;
        reply.acls.iter().try_for_each(|created| outcome(created.error_code, &created.message))
    }

    pub(super) async fn remove_acls(
        &self,
        by: &Principal,
        filter: proto::AclFilter,
    ) -> Result<Vec<proto::Acl>, Status> {
        self.check_authorizer()?;
        if filter.is_everything() {
            let hint = "specify a resource, a principal, a host, an operation or a permission";
            return Err(too_much("the filter would remove all ACLs", hint));
        }
        let filters = vec![wire_filter(filter)?];
        let reply = self.submit(by, controller::DeleteAcls { filters }).await?;
        let mut gone = Vec::new();
        for found in reply.filters {
            outcome(found.error_code, &found.message)?;
            gone.extend(found.acls.iter().filter_map(Acl::from_record).map(|acl| shown(&acl)));
        }
        Ok(gone)
    }

    pub(super) fn users(&self, with_keys: bool) -> Vec<proto::User> {
        let image = self.image.current();
        let described = |name: &str, mechanism: ScramMechanism, iterations: i32| {
            let mut described = proto::UserMechanism {
                mechanism: mechanism.name().to_owned(),
                iterations,
                ..Default::default()
            };
            if let Some(known) = image.scram_credential(name, mechanism).filter(|_| with_keys) {
                described.salt = known.salt.clone();
                described.stored_key = known.stored_key.clone();
                described.server_key = known.server_key.clone();
            }
            described
        };
        let user = |user: ottla_metadata::decide::DescribedScramUser| {
            let mechanisms = user.credentials.into_iter();
            let mechanisms = mechanisms
                .map(|(mechanism, iterations)| described(&user.user, mechanism, iterations))
                .collect();
            proto::User { name: user.user, mechanisms }
        };
        describe_scram_users(&image, &[]).into_iter().map(user).collect()
    }

    pub(super) async fn change_user(
        &self,
        by: &Principal,
        request: proto::AlterUserRequest,
    ) -> Result<(), Status> {
        let name = request.name;
        let upsertion = |given: proto::UserCredential| {
            Ok(controller::ScramUpsertion {
                user: name.clone(),
                mechanism: mechanism(&given.mechanism)?.code().into(),
                salt: given.salt,
                stored_key: given.stored_key,
                server_key: given.server_key,
                iterations: given.iterations,
            })
        };
        let deletion = |given: &String| {
            let mechanism = mechanism(given)?.code().into();
            Ok(records::RemoveScramCredentialRecord { user: name.clone(), mechanism })
        };
        let command = controller::AlterScramCredentials {
            deletions: request.remove.iter().map(deletion).collect::<Result<_, Status>>()?,
            upsertions: request.set.into_iter().map(upsertion).collect::<Result<_, Status>>()?,
        };
        let reply = self.submit(by, command).await?;
        reply.users.iter().try_for_each(|altered| outcome(altered.error_code, &altered.message))
    }

    pub(super) fn quotas(&self) -> Result<Vec<proto::Quota>, Status> {
        let all = describe_client_quotas(&self.image.current(), &[], false)
            .map_err(|refusal| Status::internal(refusal.message))?;
        let quota = |(entity, limits): ottla_metadata::decide::DescribedQuota| proto::Quota {
            entity: entity
                .parts()
                .into_iter()
                .map(|part| proto::QuotaPart { r#type: part.r#type, name: part.name })
                .collect(),
            limits: limits.into_iter().collect(),
        };
        Ok(all.into_iter().map(quota).collect())
    }

    pub(super) async fn change_quota(
        &self,
        by: &Principal,
        request: proto::AlterQuotaRequest,
    ) -> Result<(), Status> {
        let user = request
            .entity
            .iter()
            .find(|part| part.r#type == quotas::USER)
            .and_then(|part| part.name.as_deref());
        // Quotas name users without the type that ACLs have.
        if let Some(name) =
            user.and_then(|user| user.strip_prefix("User:")).filter(|_| !request.set.is_empty())
        {
            return Err(status(
                Code::InvalidArgument,
                ErrorCode::InvalidRequest,
                &format!("the quota would never apply: there is no user 'User:{name}'"),
                &format!("use the name {name}, without the type"),
            ));
        }
        let part = |part: proto::QuotaPart| records::QuotaEntityPart { r#type: part.r#type, name: part.name };
        let set =
            request.set.into_iter().map(|(key, value)| controller::QuotaChange { key, value: Some(value) });
        let unset = request.unset.into_iter().map(|key| controller::QuotaChange { key, value: None });
        let entry = controller::QuotaAlteration {
            entity: request.entity.into_iter().map(part).collect(),
            changes: set.chain(unset).collect(),
        };
        let command =
            controller::AlterClientQuotas { validate_only: request.validate_only, entries: vec![entry] };
        let reply = self.submit(by, command).await?;
        reply.entries.iter().try_for_each(|altered| outcome(altered.error_code, &altered.message))
    }

    /// To see what is not for everybody.
    pub(super) fn check_describe<T>(&self, request: &Request<T>) -> Result<(), Status> {
        permit(self.access(request)?.cluster(Operation::Describe))
    }
}

fn shown(acl: &Acl) -> proto::Acl {
    proto::Acl {
        resource_type: word(&RESOURCES, &acl.resource_type),
        resource_name: acl.resource_name.clone(),
        pattern: word(&PATTERNS, &acl.pattern_type),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: word(&OPERATIONS, &acl.operation),
        permission: word(&PERMISSIONS, &acl.permission),
        mistake: acl.mistake().map(|mistake| mistake.message).unwrap_or_default(),
    }
}

fn record(acl: proto::Acl) -> Result<records::AclRecord, Status> {
    Ok(records::AclRecord {
        id: Bytes::copy_from_slice(Uuid::new_v4().as_bytes()),
        resource_type: meaning(&RESOURCES, "resource type", &acl.resource_type)?.code().into(),
        resource_name: acl.resource_name,
        pattern_type: meaning(&PATTERNS, "pattern", &acl.pattern)?.code().into(),
        principal: acl.principal,
        host: acl.host,
        operation: meaning(&OPERATIONS, "operation", &acl.operation)?.code().into(),
        permission: meaning(&PERMISSIONS, "permission", &acl.permission)?.code().into(),
    })
}

fn wire_filter(filter: proto::AclFilter) -> Result<controller::AclFilter, Status> {
    fn number<T: Copy>(
        words: &[(&str, T)],
        what: &str,
        word: Option<&String>,
        code: impl Fn(T) -> i8,
    ) -> Result<i32, Status> {
        word.map_or(Ok(ANY), |word| Ok(i32::from(code(meaning(words, what, word)?))))
    }
    let pattern_type = match filter.pattern.as_deref() {
        Some("match") => MATCH,
        _ => number(&PATTERNS, "pattern", filter.pattern.as_ref(), PatternType::code)?,
    };
    let kind = filter.resource_type.as_ref();
    Ok(controller::AclFilter {
        resource_type: number(&RESOURCES, "resource type", kind, AclResourceType::code)?,
        resource_name: filter.resource_name,
        pattern_type,
        principal: filter.principal,
        host: filter.host,
        operation: number(&OPERATIONS, "operation", filter.operation.as_ref(), AclOperation::code)?,
        permission: number(&PERMISSIONS, "permission", filter.permission.as_ref(), Permission::code)?,
    })
}

/// Decides who can do what nodes do. If the cluster secret is required, that is only who has it: commands of nodes are carried out
/// without further checks, so the right ClusterAction would be as much as that of a super user.
///
/// Without a required secret, callers with the right ClusterAction pass. The ACLs come from this node's image, which a starting node does
/// not have yet; super users need none. Without an authorizer, everybody passes. A caller that we know nothing about does not pass.
pub fn node_gate(admin: &AdminService, nodes: &NodeLogin) -> Gate {
    let (admin, nodes) = (admin.clone(), nodes.clone());
    Gate::new(move |extensions| {
        let Some(caller) = extensions.get::<GrpcCaller>() else { return false };
        acts_as_node(&admin, &nodes, caller, |rights| rights.cluster(Operation::ClusterAction).is_ok())
    })
}

pub(super) fn acts_as_node(
    admin: &AdminService,
    nodes: &NodeLogin,
    caller: &GrpcCaller,
    has_right: fn(&Access) -> bool,
) -> bool {
    if caller.is_node {
        return true;
    }
    // Where callers have to sign in, one by the name of ANONYMOUS is a user as any other.
    if nodes.is_being_introduced() && admin.doors.grpc_was_open() && caller.principal.is_anonymous() {
        return true;
    }
    // Without an authorizer, everybody has every right.
    !nodes.is_required() && has_right(&admin.rights(caller))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_word_stands_for_what_it_shows() {
        assert!(
            AclOperation::ALL
                .iter()
                .all(|one| meaning(&OPERATIONS, "x", &word(&OPERATIONS, one)).unwrap() == *one)
        );
        assert!(
            AclResourceType::ALL
                .iter()
                .all(|one| meaning(&RESOURCES, "x", &word(&RESOURCES, one)).unwrap() == *one)
        );
        let refused = meaning(&PATTERNS, "pattern", "regex").unwrap_err();
        assert_eq!(refused.message(), "'regex' is not a valid pattern");
    }

    #[test]
    fn what_a_filter_leaves_out_does_not_matter() {
        let filter = wire_filter(proto::AclFilter::default()).unwrap();
        assert_eq!(
            (filter.resource_type, filter.pattern_type, filter.operation, filter.permission),
            (1, 1, 1, 1)
        );
        let filter = proto::AclFilter { pattern: Some("match".to_owned()), ..Default::default() };
        assert_eq!(wire_filter(filter).unwrap().pattern_type, 2);
        let filter = proto::AclFilter { operation: Some("fly".to_owned()), ..Default::default() };
        assert!(wire_filter(filter).is_err());
    }
}
