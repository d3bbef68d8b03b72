//! Connections to the brokers, including this one. The console uses them for data that only brokers have: offsets, records,
//! groups.
//!
//! The brokers see these as connections of a broker and allow everything. So check the caller's rights before you use them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_admin::operations::TURN;
use ottla_metadata::image::BrokerId;
use ottla_wire::messages::Request;
use parking_lot::Mutex;

use ottla_api::context::BrokerContext;
use ottla_api::hang_ups::outlive_caller;
use ottla_partitions::replication::answer_memory::on_behalf_of;
use ottla_partitions::replication::peer::{Peer, PeerError};
use ottla_security::turns::Asker;

/// Idle connections that are kept for each broker.
const IDLE_MAX: usize = 4;
/// A broker that does not answer within this time is left out.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);

tokio::task_local! {
    /// Whose request this task serves.
    pub(crate) static CALLER: Asker;
}

/// Whose turns this task takes. Work outside a request has no caller, and all of it counts as one client.
pub(crate) fn caller() -> Asker {
    CALLER.try_with(Asker::clone).unwrap_or_default()
}

/// By broker.
type Idle = HashMap<i32, Vec<Peer>>;

/// The connections that are not in use.
#[derive(Debug, Default, Clone)]
pub(crate) struct Peers {
    idle: Arc<Mutex<Idle>>,
}

/// Why a broker was not asked or did not answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AskError {
    /// It is not registered, or not on the listener of brokers.
    #[error("broker {0} cannot be reached")]
    Unreachable(i32),
    #[error(transparent)]
    Peer(#[from] PeerError),
}

impl Peers {
    /// Asks a broker. A large answer waits until the caller has room for it.
    ///
    /// If the caller leaves, the exchange goes on and keeps its turn. Otherwise each hang-up would cost a connection.
    pub(crate) async fn call<R: Request>(
        &self,
        context: &Arc<BrokerContext>,
        broker: i32,
        request: &R,
        version: i16,
    ) -> Result<R::Response, AskError> {
        let caller = caller();
        let (peers, context, request) = (self.clone(), Arc::clone(context), request.clone());
        let exchange = Box::pin(async move { peers.ask(&context, broker, &request, version).await });
        let answer = outlive_caller(TURN.try_with(Arc::clone).ok(), on_behalf_of(caller, exchange)).await;
        answer.unwrap_or(Err(AskError::Unreachable(broker)))
    }

    /// A connection that was idle may have been closed: then a new one is tried.
    async fn ask<R: Request>(
        &self,
        context: &Arc<BrokerContext>,
        broker: i32,
        request: &R,
        version: i16,
    ) -> Result<R::Response, AskError> {
        let endpoint =
            context.replicas.broker_endpoint(BrokerId(broker)).ok_or(AskError::Unreachable(broker))?;
        if let Some(mut peer) = self.take(broker, &endpoint)
            && let Ok(answer) = peer.call(request, version).await
        {
            self.give_back(broker, peer);
            return Ok(answer);
        }
        let client_id = format!("broker-{}-console", context.options.node_id);
        let security = &context.replicas.shared().options.peer_security;
        let (host, port) = endpoint;
        let mut peer = Peer::connect(&host, port, &client_id, TIMEOUT, security).await?;
        let answer = peer.call(request, version).await?;
        self.give_back(broker, peer);
        Ok(answer)
    }

    fn take(&self, broker: i32, endpoint: &(String, u16)) -> Option<Peer> {
        let mut idle = self.idle.lock();
        let peers = idle.get_mut(&broker)?;
        peers.retain(|peer| peer.is_to(Some(endpoint)));
        peers.pop()
    }

    fn give_back(&self, broker: i32, peer: Peer) {
        let mut idle = self.idle.lock();
        let peers = idle.entry(broker).or_default();
        if peers.len() < IDLE_MAX {
            peers.push(peer);
        }
    }
}
