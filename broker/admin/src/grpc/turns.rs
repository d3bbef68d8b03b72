//! Lets the calls of the admin plane take turns. A few bytes can ask for a description of the whole cluster, and the threads that write it
//! also serve Kafka clients.
//!
//! Calls of nodes do not wait: the cluster depends on them.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use ottla_security::GrpcCaller;
use ottla_security::turns::{Asker, Turns as ClientTurns};
use ottla_wire::error_code::ErrorCode;
use tokio::sync::Semaphore;
use tokio_util::sync::PollSemaphore;
use tonic::{Code, Status};

use super::{items, status};
use crate::operations::TURN;

/// Calls that are carried out at the same time.
const CALLS_MAX: usize = 32;
/// And those of one user at one address.
const CALLS_PER_CLIENT_MAX: usize = 16;
/// A call that does not get its turn within this time is refused.
const TURN_MAX: Duration = Duration::from_secs(5);
/// Bytes of a request: the most that tonic takes, and the five bytes in front.
const REQUEST_BYTES_MAX: usize = 4 * 1024 * 1024 + 5;
/// Brokers ask each other for these while a call of somebody else waits. If they took the same turns, two nodes could wait for each other.
const BETWEEN_BROKERS: [&str; 2] =
    ["/ottla.admin.v1.Admin/DescribeReplicas", "/ottla.admin.v1.Admin/DescribeTraffic"];
/// These tell what is wrong while changes wait for a controller.
const STATUS: [&str; 2] = ["/ottla.admin.v1.Admin/DescribeCluster", "/ottla.admin.v1.Admin/DescribeQuorum"];

/// See the module.
pub(super) struct Turns {
    calls: ClientTurns,
    between_brokers: ClientTurns,
    status: ClientTurns,
    /// Half of the cores. A call needs one only while it computes.
    cores: Arc<Semaphore>,
    patience: Duration,
}

impl Default for Turns {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            calls: ClientTurns::new(CALLS_MAX, CALLS_PER_CLIENT_MAX),
            between_brokers: ClientTurns::new(CALLS_MAX, CALLS_PER_CLIENT_MAX),
            status: ClientTurns::new(CALLS_MAX, CALLS_PER_CLIENT_MAX),
            cores: Arc::new(Semaphore::new((cores / 2).max(1))),
            patience: TURN_MAX,
        }
    }
}

/// Goes around each call.
pub(super) async fn take(State(turns): State<Arc<Turns>>, request: Request, next: Next) -> Response {
    let asker = match request.extensions().get::<GrpcCaller>() {
        Some(caller) if caller.is_node => return next.run(request).await,
        Some(caller) => Asker::new(&caller.principal, caller.address.ip()),
        // The handler refuses it.
        None => Asker::default(),
    };
    let kind = match request.uri().path() {
        path if BETWEEN_BROKERS.contains(&path) => &turns.between_brokers,
        path if STATUS.contains(&path) => &turns.status,
        _ => &turns.calls,
    };
    let (head, body) = request.into_parts();
    // A request that never arrives completely must not keep others waiting.
    let mut body = Limited::new(body, REQUEST_BYTES_MAX);
    let message = match (&mut body).collect().await {
        Ok(message) => message.to_bytes(),
        Err(error) => return refusal(error).into_http(),
    };
    let Ok(Ok(turn)) = tokio::time::timeout(turns.patience, kind.take(&asker)).await else {
        return busy().into_http();
    };
    // Until here, the message counts as unfinished (`clients.rs`).
    drop(body);
    let answering = Box::pin(async move {
        if items::count(&message) > items::ITEMS_MAX {
            let text =
                format!("a request can have at most {} items in its lists: split it", items::ITEMS_MAX);
            return Status::out_of_range(text).into_http();
        }
        next.run(Request::from_parts(head, Body::from(message))).await
    });
    TURN.scope(Arc::new(turn), Sharing { answering, cores: PollSemaphore::new(Arc::clone(&turns.cores)) })
        .await
}

fn refusal(error: axum::BoxError) -> Status {
    if error.is::<LengthLimitError>() {
        return Status::out_of_range(format!("a request can have at most {REQUEST_BYTES_MAX} bytes"));
    }
    Status::from_error(error)
}

fn busy() -> Status {
    status(
        Code::ResourceExhausted,
        ErrorCode::ThrottlingQuotaExceeded,
        "the node is busy: too many admin requests at the same time",
        "try again later, or use another node with --server",
    )
}

/// A call that computes only while it has one of the cores that there are for calls.
struct Sharing<Answering> {
    answering: Pin<Box<Answering>>,
    cores: PollSemaphore,
}

impl<Answering: Future> Future for Sharing<Answering> {
    type Output = Answering::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let core = ready!(self.cores.poll_acquire(context));
        let polled = self.answering.as_mut().poll(context);
        drop(core);
        polled
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use axum::Router;
    use axum::middleware::from_fn_with_state;
    use ottla_security::Principal;
    use tokio::sync::watch;
    use tonic::codegen::Service;

    use super::*;

    /// Calls that all last until the test ends them.
    struct Calls {
        router: Router,
        /// A permit for each call that has begun.
        begun: Arc<Semaphore>,
    }

    impl Calls {
        fn new(done: watch::Receiver<bool>) -> Self {
            let begun = Arc::new(Semaphore::new(0));
            let noted = Arc::clone(&begun);
            let answer = async move || {
                noted.add_permits(1);
                let mut done = done.clone();
                drop(done.wait_for(|done| *done).await);
            };
            let turns = Turns { patience: Duration::from_millis(200), ..Turns::default() };
            let router = Router::new().fallback(answer).layer(from_fn_with_state(Arc::new(turns), take));
            Self { router, begun }
        }

        fn call(&self, path: &str, is_node: bool, body: Body) -> impl Future<Output = Option<Code>> + use<> {
            self.call_from(1, path, is_node, body)
        }

        fn call_from(
            &self,
            host: u8,
            path: &str,
            is_node: bool,
            body: Body,
        ) -> impl Future<Output = Option<Code>> + use<> {
            let mut router = self.router.clone();
            let mut request = Request::post(path).body(body).unwrap();
            request.extensions_mut().insert(GrpcCaller {
                address: SocketAddr::from(([127, 0, 0, host], 9)),
                principal: Principal::anonymous(),
                is_node,
                unread: Arc::default(),
            });
            async move {
                let response = Service::call(&mut router, request).await.unwrap();
                Status::from_header_map(response.headers()).map(|status| status.code())
            }
        }
    }

    #[tokio::test]
    async fn only_so_many_calls_run_at_once_and_nodes_do_not_wait() {
        const PATH: &str = "/ottla.admin.v1.Admin/DescribeCluster";
        let (end, done) = watch::channel(false);
        let calls = Calls::new(done);
        // Requests that never arrive take no turn.
        for _ in 0..CALLS_MAX {
            let never = Body::from_stream(futures_util::stream::pending::<Result<Vec<u8>, axum::Error>>());
            tokio::spawn(calls.call(PATH, false, never));
        }
        let mut first = Vec::new();
        for host in [1, 2] {
            let call = || calls.call_from(host, PATH, false, Body::empty());
            first.extend((0..CALLS_PER_CLIENT_MAX).map(|_| tokio::spawn(call())));
            drop(calls.begun.acquire_many(u32::try_from(first.len()).unwrap()).await.unwrap());
            assert_eq!(call().await, Some(Code::ResourceExhausted), "a client has only its share");
        }
        let refused = calls.call_from(3, PATH, false, Body::empty()).await;
        assert_eq!(refused, Some(Code::ResourceExhausted));
        let others = [
            tokio::spawn(calls.call(PATH, true, Body::empty())),
            tokio::spawn(calls.call(BETWEEN_BROKERS[0], false, Body::empty())),
        ];
        drop(calls.begun.acquire_many(u32::try_from(CALLS_MAX + others.len()).unwrap()).await.unwrap());
        end.send(true).unwrap();
        for call in first.into_iter().chain(others) {
            assert_eq!(call.await.unwrap(), None);
        }
        assert_eq!(calls.call(PATH, false, Body::empty()).await, None);
    }

    #[tokio::test]
    async fn a_request_that_is_too_large_is_refused() {
        let calls = Calls::new(watch::channel(true).1);
        let large = Body::from(vec![0; REQUEST_BYTES_MAX + 1]);
        assert_eq!(calls.call("/", false, large).await, Some(Code::OutOfRange));
        assert_eq!(calls.call("/", false, Body::from(vec![0; REQUEST_BYTES_MAX])).await, None);
    }
}
