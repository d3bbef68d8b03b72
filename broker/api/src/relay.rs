//! Sends Kafka requests in the name of a client that uses HTTP. The broker that gets one runs the usual handler, so ACLs, quotas and
//! the rules of topics are checked in one place. `broker/handlers/src/between_brokers.rs` is the other end.

use std::time::Duration;

use ottla_coordinator_runtime::peers::{Peers, PeersError};
use ottla_partitions::replication::answer_memory::on_behalf_of;
use ottla_partitions::replication::peer::PeerError;
use ottla_security::turns::Asker;
use ottla_wire::between_brokers::Relay;
use ottla_wire::decode::Decoder;
use ottla_wire::encode::Encoder;
use ottla_wire::messages::{Message, Request};

use crate::context::BrokerContext;
use crate::identity::Identity;

/// What quotas, groups and logs call all clients that use HTTP.
pub const CLIENT_ID: &str = "ottla-http";
/// How long a broker may take to respond.
const TIMEOUT: Duration = Duration::from_secs(35);

/// The connections for [`BrokerContext::relay`].
pub fn connections() -> Peers {
    Peers::new(CLIENT_ID, TIMEOUT)
}

impl BrokerContext {
    /// Sends a request to a broker, which can be this one, at most once.
    ///
    /// Each call needs a connection for as long as it lasts. Clients share these connections, so a quota does not mute them: the caller
    /// has to make the client wait for `throttle_time_ms`. A large response waits until the client has room for it.
    pub async fn relay<R: Request>(
        &self,
        broker: i32,
        identity: &Identity,
        request: &R,
        version: i16,
    ) -> Result<R::Response, PeersError> {
        let mut encoder = Encoder::new();
        request
            .encode(&mut encoder, version)
            .map_err(|error| PeerError::Protocol { peer: broker.to_string(), what: error.to_string() })?;
        let body = encoder.finish().into_bytes();
        let relay =
            Relay { sender: identity.as_sender(), api_key: R::KEY.code(), api_version: version, body };
        let read = |decoder: &mut Decoder| {
            if R::KEY.response_header_version(version) > 0 {
                decoder.skip_tagged_fields()?;
            }
            R::Response::decode(decoder, version)
        };
        let asker = Asker::from(identity);
        on_behalf_of(asker.clone(), self.relays.ask_once(Some(&asker), &self.replicas, broker, &relay, read))
            .await
    }
}
