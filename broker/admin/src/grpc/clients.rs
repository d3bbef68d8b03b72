//! What callers of the gRPC port can make a node keep, unless they may act as nodes.
//!
//! gRPC keeps a request in memory until it has arrived completely, and a connection can carry many requests at once. So a client, which is
//! a user at one address, has a limited number of connections, and of bytes in requests. Nodes are not limited here, and neither is anybody
//! in a cluster without a secret and without rules.
//!
//! Strangers, who have not said who they are, can only send small requests. They cannot use gRPC reflection either: its answers are a
//! thousand times as long as its questions.

use std::net::IpAddr;
use std::sync::{Arc, Weak};

use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::middleware::map_request_with_state;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use ottla_api::authorization::Operation;
use ottla_security::entrance::network;
use ottla_security::turns::{Asker, Capacity, Taken, Turns};
use ottla_security::{GrpcCaller, NodeLogin, Principal, Unread};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::service::Routes;

use super::AdminService;
use super::callers::acts_as_node;

/// Bytes in a request of a stranger: enough for the names of some hundred topics.
const STRANGER_BYTES_MAX: usize = 64 * 1024;
/// KiB in the unfinished requests of all strangers, and again of all other clients. `Turns` limits those of each client.
const UNFINISHED_KIB_MAX: usize = 128 << 10;
/// Connections of one client.
const CLIENT_CONNECTIONS_MAX: usize = 64;
/// Connections of one user from all addresses. All strangers are one user.
const USER_CONNECTIONS_MAX: usize = 256;

/// Where the services describe themselves.
const REFLECTION: &str = "/grpc.reflection.";

/// Whether a caller may act as a node. Unlike the gate, this logs no refusal.
pub fn is_node(admin: &AdminService, nodes: &NodeLogin, caller: &GrpcCaller) -> bool {
    acts_as_node(admin, nodes, caller, |rights| rights.has_cluster(Operation::ClusterAction))
}

/// The open connections of clients. The [`Unread`] of a connection lives as long as it does.
#[derive(Default)]
pub struct ClientConnections(Vec<(Principal, IpAddr, Weak<Unread>)>);

impl ClientConnections {
    /// Counts a new connection; false: its client has too many.
    pub fn admit(&mut self, caller: &GrpcCaller) -> bool {
        self.0.retain(|(.., unread)| unread.strong_count() > 0);
        let address = network(caller.address.ip());
        let of_user = || self.0.iter().filter(|(user, ..)| *user == caller.principal);
        let has_room = of_user().count() < USER_CONNECTIONS_MAX
            && of_user().filter(|(_, other, _)| *other == address).count() < CLIENT_CONNECTIONS_MAX;
        if has_room {
            self.0.push((caller.principal.clone(), address, Arc::downgrade(&caller.unread)));
        }
        has_room
    }
}

/// Limits what clients can send to these services.
pub fn limit_clients(routes: Routes, admin: &AdminService, nodes: &NodeLogin) -> Routes {
    let (strangers, users) = (Unfinished::new(STRANGER_BYTES_MAX), Unfinished::new(usize::MAX));
    let clients = Clients { admin: admin.clone(), nodes: nodes.clone(), strangers, users };
    routes.into_axum_router().layer(map_request_with_state(Arc::new(clients), limit)).into()
}

struct Clients {
    admin: AdminService,
    nodes: NodeLogin,
    strangers: Arc<Unfinished>,
    users: Arc<Unfinished>,
}

async fn limit(State(clients): State<Arc<Clients>>, request: Request) -> Result<Request, Response> {
    let Clients { admin, nodes, strangers, users } = &*clients;
    let Some(caller) = request.extensions().get::<GrpcCaller>() else {
        return Err(Status::unauthenticated("the caller is unknown").into_http());
    };
    if is_node(admin, nodes, caller) {
        return Ok(request);
    }
    let rights = &admin.node.rights;
    let is_stranger = caller.principal.is_anonymous()
        && (rights.authorizer().is_some() || rights.doors().clients_are_asked());
    if is_stranger && request.uri().path().starts_with(REFLECTION) {
        let text = "clients that have not authenticated cannot use gRPC reflection";
        return Err(Status::permission_denied(text).into_http());
    }
    let client = Asker::new(&caller.principal, caller.address.ip()).by_network();
    Ok(request.map(|body| Arc::clone(if is_stranger { strangers } else { users }).limit(client, body)))
}

/// The requests of one kind of caller that have not arrived completely, or wait for their turn.
struct Unfinished {
    request_bytes_max: usize,
    /// A permit for each KiB.
    all: Capacity,
    by_client: Turns,
}

impl Unfinished {
    fn new(request_bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            request_bytes_max,
            all: Capacity::new(UNFINISHED_KIB_MAX),
            by_client: Turns::default(),
        })
    }

    /// The body of a request that has just begun. It counts until it is dropped.
    ///
    /// A task copies the parts as they arrive, even if the service does not read on. A part of one byte would otherwise keep a whole read
    /// buffer of its connection, and nothing would count that.
    fn limit(self: Arc<Self>, client: Asker, body: Body) -> Body {
        let (sender, mut counted) = mpsc::unbounded_channel();
        let reading = AbortOnDropHandle::new(tokio::spawn(async move {
            let (mut parts, mut bytes) = (body.into_data_stream(), 0);
            while let Some(part) = parts.next().await {
                let part = part.map_err(|error| Status::from_error(error.into_inner())).and_then(|part| {
                    bytes += part.len();
                    Ok((self.count(&client, part.len(), bytes)?, Bytes::copy_from_slice(&part)))
                });
                let is_last = part.is_err();
                if sender.send(part).is_err() || is_last {
                    return;
                }
            }
        }));
        let mut permits = Vec::new();
        Body::from_stream(stream::poll_fn(move |task| {
            let _until_dropped = &reading;
            counted.poll_recv(task).map_ok(|(permit, part)| {
                permits.push(permit);
                part
            })
        }))
    }

    /// Counts a part as at least 1 KiB. With it, its request has `request_bytes`.
    fn count(
        &self,
        client: &Asker,
        part_bytes: usize,
        request_bytes: usize,
    ) -> Result<(Taken, Taken), Status> {
        if request_bytes > self.request_bytes_max {
            return Err(Status::resource_exhausted(format!(
                "a request from a client that has not authenticated can have at most {} bytes",
                self.request_bytes_max
            )));
        }
        let kib = part_bytes.div_ceil(1024).max(1);
        let both = self.by_client.wait_with(client, part_bytes).zip(self.all.try_take(client, kib));
        both.ok_or_else(|| Status::resource_exhausted("too many large requests are in progress"))
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    /// The body, if it has arrived.
    async fn send(unfinished: &Arc<Unfinished>, host: u8, bytes: usize) -> Option<Body> {
        let client = Asker::stranger([10, 0, 0, host].into());
        let mut body = Arc::clone(unfinished).limit(client, Body::from(vec![0_u8; bytes]));
        (&mut body).collect().await.is_ok().then_some(body)
    }

    #[tokio::test]
    async fn requests_are_limited_one_by_one_for_each_client_and_for_all() {
        let strangers = Unfinished::new(STRANGER_BYTES_MAX);
        assert!(send(&strangers, 1, STRANGER_BYTES_MAX).await.is_some());
        assert!(send(&strangers, 1, STRANGER_BYTES_MAX + 1).await.is_none());
        let (users, mut held) = (Unfinished::new(usize::MAX), Vec::new());
        for host in 1..=4 {
            held.push(send(&users, host, 30 << 20).await.unwrap());
            assert!(send(&users, host, 3 << 20).await.is_none());
        }
        assert!(send(&users, 5, 9 << 20).await.is_none());
        drop(held);
        assert!(send(&users, 1, 30 << 20).await.is_some());
    }

    #[test]
    fn a_user_with_too_many_connections_does_not_keep_others_out() {
        let mut connections = ClientConnections::default();
        let mut open = |user: &str, host: u8| {
            let (address, principal) = (([10, 0, 0, host], 1).into(), Principal::user(user));
            let caller = GrpcCaller { address, principal, is_node: false, unread: Arc::default() };
            connections.admit(&caller).then_some(caller)
        };
        let mut held: Vec<_> = std::iter::from_fn(|| open("eve", 0)).collect();
        assert_eq!(held.len(), CLIENT_CONNECTIONS_MAX);
        held.extend((1..=255).filter_map(|host| open("eve", host)));
        assert_eq!(held.len(), USER_CONNECTIONS_MAX);
        assert!(open("bob", 0).is_some());
        drop(held);
        assert!(open("eve", 0).is_some());
    }

    #[tokio::test]
    async fn parts_count_and_keep_no_read_buffer_even_if_the_service_does_not_read() {
        let (users, buffer) = (Unfinished::new(usize::MAX), Bytes::from(vec![0; 16 << 10]));
        let parts = stream::iter([Ok::<_, std::io::Error>(buffer.slice(..1))]).chain(stream::pending());
        let body = Arc::clone(&users).limit(Asker::default(), Body::from_stream(parts));
        let is_free = || users.all.try_take(&Asker::default(), UNFINISHED_KIB_MAX).is_some();
        tokio::task::yield_now().await;
        assert!(buffer.is_unique() && !is_free());
        drop(body);
        tokio::task::yield_now().await;
        assert!(is_free());
        assert_eq!(Arc::strong_count(&users), 1, "the task has ended");
    }
}
