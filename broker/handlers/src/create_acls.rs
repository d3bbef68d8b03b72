//! CreateAcls 1-3: adds ACLs. Each succeeds or fails on its own; adding an existing ACL succeeds.

use std::sync::Arc;

use bytes::Bytes;
use ottla_api::context::BrokerContext;
use ottla_api::operations::permissions;
use ottla_link::log_limit::{LogLimit, cut};
use ottla_metadata::acl::Acl;
use ottla_proto::controller as proto;
use ottla_proto::metadata::AclRecord;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::create_acls_request::Creation;
use ottla_wire::messages::create_acls_response::Result as Created;
use ottla_wire::messages::{CreateAclsRequest, CreateAclsResponse};
use ottla_wire::text::Text;
use uuid::Uuid;

use super::forward::{REQUEST_TIMEOUT, code_of, message_of, submit};
use super::{Answer, Call};

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: CreateAclsRequest) -> Answer {
    let context = Arc::clone(context);
    let count = request.creations.len();
    if let Err(error) = permissions::alter_acls(&context.access(&call), context.authorizer.as_deref()) {
        let (code, message): (ErrorCode, String) = error.into();
        return call.ready(&refuse_all(count, code, &message));
    }
    let at = call.clone();
    call.exclusive(async move { create(&context, &at, request).await })
}

fn refuse_all(count: usize, code: ErrorCode, message: &str) -> CreateAclsResponse {
    let result = Created { error_code: code.code(), error_message: Some(Text::from(message)) };
    CreateAclsResponse { results: vec![result; count], ..Default::default() }
}

async fn create(context: &BrokerContext, call: &Call, request: CreateAclsRequest) -> CreateAclsResponse {
    let acls = request.creations.iter().map(record).collect();
    let command = proto::CreateAcls { acls };
    match submit(context, &call.principal, command, REQUEST_TIMEOUT).await {
        Ok(reply) => {
            for (asked, created) in request.creations.iter().zip(&reply.acls) {
                if created.error_code == 0 && !created.unchanged {
                    warn_of_mistake(asked);
                }
            }
            let result = |created: proto::CreatedAcl| Created {
                error_code: code_of(created.error_code).code(),
                error_message: message_of(created.error_code, created.message),
            };
            CreateAclsResponse { results: reply.acls.into_iter().map(result).collect(), ..Default::default() }
        }
        Err((code, message)) => refuse_all(request.creations.len(), code, &message),
    }
}

/// Kafka accepts ACLs that can never apply, so its tools must be able to add them. At least the log tells.
fn warn_of_mistake(asked: &Creation) {
    static NEVER: LogLimit = LogLimit::of_events();
    if let Some(mistake) = Acl::from_record(&record(asked)).and_then(|acl| acl.mistake())
        && let Some(left_out) = NEVER.line(&asked.principal)
    {
        tracing::warn!(
            reason = &*cut(&mistake.message),
            left_out,
            "a client added an ACL that never applies"
        );
    }
}

fn record(asked: &Creation) -> AclRecord {
    AclRecord {
        id: Bytes::copy_from_slice(Uuid::new_v4().as_bytes()),
        resource_type: asked.resource_type.into(),
        resource_name: asked.resource_name.to_string(),
        pattern_type: asked.resource_pattern_type.into(),
        principal: asked.principal.to_string(),
        host: asked.host.to_string(),
        operation: asked.operation.into(),
        permission: asked.permission_type.into(),
    }
}
