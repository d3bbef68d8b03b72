//! Who asks for an operation, and what they may do.
//!
//! A caller is a node if it has the cluster secret. Otherwise its login or its certificate tells who it is. A caller with none of
//! these is `User:ANONYMOUS` at its address. The same ACLs apply as for a client of a Kafka listener; `Doors` decides what an
//! anonymous caller can do.

use std::net::IpAddr;
use std::sync::Arc;

use ottla_api::authorization::{Access, Operation};
use ottla_link::ImageHandle;
use ottla_metadata::acl::AuthorizerOptions;
use ottla_security::{Doors, Principal};
use ottla_wire::error_code::ErrorCode;

use super::error::{AdminError, Kind, permit};

/// Who asks for an operation, as its port has found out.
pub struct Requester {
    /// The user.
    pub principal: Principal,
    /// ACLs can name it.
    pub address: IpAddr,
    /// It has shown the cluster secret.
    pub is_node: bool,
}

/// Finds the rights of callers of the gRPC port and the console.
#[derive(Clone)]
pub struct Rights {
    authorizer: Option<Arc<AuthorizerOptions>>,
    doors: Doors,
    image: ImageHandle,
}

impl Rights {
    pub fn new(authorizer: Option<AuthorizerOptions>, doors: Doors, image: ImageHandle) -> Self {
        Self { authorizer: authorizer.map(Arc::new), doors, image }
    }

    /// `None`: everybody may do everything.
    pub fn authorizer(&self) -> Option<&AuthorizerOptions> {
        self.authorizer.as_deref()
    }

    /// Which ports accept callers who have not shown who they are.
    pub fn doors(&self) -> &Doors {
        &self.doors
    }

    /// What the current ACLs allow a caller. Operations use [`Self::access`].
    pub fn of(&self, caller: &Requester) -> Access {
        let Some(options) = &self.authorizer else { return Access::everything() };
        if caller.is_node {
            return Access::everything();
        }
        let (principal, host) = (&caller.principal, caller.address.to_canonical().to_string());
        let access = Access::new(options, self.image.current(), principal.to_string().into(), host.into());
        if principal.is_anonymous() && self.doors.clients_are_asked() { access.by_name() } else { access }
    }

    /// The rights of a caller, unless it had to show who it is and did not.
    pub fn access(&self, caller: &Requester) -> Result<Access, AdminError> {
        self.check_named(&caller.principal)?;
        Ok(self.of(caller))
    }

    /// Checks a right on the cluster.
    pub fn check_cluster(&self, caller: &Requester, operation: Operation) -> Result<(), AdminError> {
        permit(self.access(caller)?.cluster(operation))
    }

    /// Without an authorizer, every client can do everything. So we refuse one that connected before clients had to show certificates.
    pub(super) fn check_named(&self, caller: &Principal) -> Result<(), AdminError> {
        let doors = &self.doors;
        let has_closed = || doors.is_loaded() && doors.grpc_was_open() && !doors.grpc_is_open();
        if self.authorizer.is_some() || !caller.is_anonymous() || !has_closed() || !doors.clients_are_asked()
        {
            return Ok(());
        }
        Err(AdminError::new(
            Kind::Unauthenticated,
            ErrorCode::ClusterAuthorizationFailed,
            "clients must show a certificate",
            "use --tls-cert FILE --tls-key FILE",
        ))
    }
}
