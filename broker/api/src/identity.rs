//! A client that has come in through an HTTP port or the admin plane, and that has the same rights as over the Kafka protocol.

use std::net::IpAddr;
use std::sync::Arc;

use ottla_security::Principal;
use ottla_security::turns::Asker;
use ottla_wire::between_brokers::Sender;

use crate::authorization::Access;
use crate::context::BrokerContext;

/// Who a client is. Create one only for a client that a Kafka listener would let in too, or check its rights yourself.
#[derive(Debug, Clone)]
pub struct Identity {
    /// For ACLs and quotas.
    pub principal: Arc<Principal>,
    /// Its IP address.
    pub host: Arc<str>,
}

impl Identity {
    /// A user at an address.
    pub fn new(principal: Principal, address: IpAddr) -> Self {
        Self { principal: Arc::new(principal), host: address.to_canonical().to_string().into() }
    }

    /// The client in whose name another broker asks.
    pub fn of(sender: &Sender) -> Option<Self> {
        Some(Self::new(Principal::parse(&sender.principal)?, sender.host.parse().ok()?))
    }

    pub(crate) fn as_sender(&self) -> Sender {
        Sender { principal: self.principal.to_string().into(), host: (&*self.host).into() }
    }
}

impl From<&Identity> for Asker {
    fn from(identity: &Identity) -> Self {
        Self::at_host(&identity.principal, &identity.host)
    }
}

impl BrokerContext {
    /// The rights of a client, according to the current ACLs.
    pub fn rights(&self, identity: &Identity) -> Access {
        self.access_of(&identity.principal.to_string().into(), &identity.host)
    }
}
