//! What identifies the client of a connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use ottla_coordinator_runtime::share::ShareConnection;
use ottla_security::Principal;
use ottla_wire::text::Text;

use crate::metrics::Handled;

/// The client at the other end of one connection.
#[derive(Debug)]
pub struct Client {
    /// Its address as groups and logs show it.
    pub host: Arc<str>,
    /// The port that it connected from.
    pub port: u16,
    /// The listener that it is connected to.
    pub listener: Arc<str>,
    /// Since when it is connected.
    pub connected_at: Instant,
    /// Who it has shown to be; before that, nobody.
    pub principal: Arc<Principal>,
    /// It has not shown yet who it is, and has to: only ApiVersions is answered.
    pub is_signing_in: bool,
    /// It has fetched as a follower, or asked a share coordinator: brokers are not held to quotas of clients.
    pub is_broker: bool,
    /// It is a broker that asks on behalf of its clients, for example to write markers.
    pub asks_for_others: bool,
    /// It has sent a Produce request on this connection.
    pub has_produced: bool,
    /// The least that its last request counts as if it has to wait, until the connection has taken note of it.
    pub held_bytes: usize,
    /// From ApiVersions 3 on: what it calls itself.
    pub software: Option<(Text, Text)>,
    /// The last request that was dispatched, until the connection has taken note of it.
    pub handled: Option<Handled>,
    /// From its first ShareFetch on: its share sessions end with it.
    pub share: Option<ShareConnection>,
}

impl Client {
    /// A client that has not sent anything yet.
    pub fn new(peer: SocketAddr, listener: Arc<str>) -> Self {
        let host = peer.ip().to_canonical().to_string().into();
        Self {
            host,
            port: peer.port(),
            listener,
            connected_at: Instant::now(),
            principal: Arc::new(Principal::anonymous()),
            is_signing_in: false,
            is_broker: false,
            asks_for_others: false,
            has_produced: false,
            held_bytes: 0,
            software: None,
            handled: None,
            share: None,
        }
    }
}
