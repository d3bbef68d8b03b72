//! Limits how much memory the answers on the gRPC port take while their callers do not read them.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use futures_util::FutureExt;
use http_body_util::BodyExt;
use hyper::body::Frame;
use tonic::Status;
use tonic::service::Routes;

use ottla_security::asker::Asker;
use ottla_security::{GrpcCaller, Unread};

/// The services that nodes use among themselves. The cluster depends on these answers, so they are counted and never refused.
const FOR_NODES: [&str; 2] = ["/ottla.controller.", "/ottla.raft."];

/// When unread answers have used up the memory, those who have a large part in that get no larger answer, even if it is the first on its
/// connection, because a client can open hundreds of them. Smaller ones still pass, because an administrator can be the same client.
const SMALL_BYTES_MAX: usize = 1 << 20;

/// Marks an answer that counts already.
#[derive(Clone)]
struct Counted;

/// Counts the answers of these services until their callers have read them.
pub fn limit_unread(routes: Routes) -> Routes {
    routes.into_axum_router().layer(from_fn(limit)).into()
}

pub(super) async fn limit(request: Request, next: Next) -> Response {
    let caller = request.extensions().get::<GrpcCaller>();
    // Nodes read what they ask for.
    let of_client = |caller: &GrpcCaller| {
        (Arc::clone(&caller.unread), Asker::new(&caller.principal, caller.address.ip()))
    };
    let unread = caller.filter(|caller| !caller.is_node).map(of_client);
    let is_for_nodes = FOR_NODES.iter().any(|service| request.uri().path().starts_with(service));
    let response = next.run(request).await;
    let is_counted = response.body().is_end_stream() || response.extensions().get::<Counted>().is_some();
    let Some((unread, client)) = unread.filter(|_| !is_counted) else { return response };
    let (mut head, rest) = response.into_parts();
    head.extensions.insert(Counted);
    let mut answer = Answer { first: None, rest, unread, client, is_for_nodes, is_refused: false };
    // An answer that is complete becomes bytes now. Otherwise it would stay an object of unknown size until the caller reads.
    answer.first = answer.frame().now_or_never().flatten();
    if answer.is_refused {
        return no_memory().into_http();
    }
    Response::from_parts(head, Body::new(answer))
}

fn no_memory() -> Status {
    Status::resource_exhausted(
        "clients have not read their earlier responses, and there is no memory for more \
         (ottla.network.memory.bytes)",
    )
}

/// An answer that counts.
struct Answer {
    first: Option<Result<Frame<Bytes>, axum::Error>>,
    rest: Body,
    unread: Arc<Unread>,
    client: Asker,
    is_for_nodes: bool,
    is_refused: bool,
}

impl Answer {
    /// Counts a part of the answer. If there is no memory for it, the answer ends with an error.
    fn hold(&mut self, frame: Frame<Bytes>) -> Frame<Bytes> {
        let bytes = match frame.into_data() {
            Ok(bytes) => bytes,
            Err(trailers) => return trailers,
        };
        if self.is_for_nodes {
            return Frame::data(self.unread.count(&self.client, bytes));
        }
        let is_too_large = bytes.len() > SMALL_BYTES_MAX && self.unread.has_filled_node(&self.client);
        if !is_too_large && let Some(held) = self.unread.hold(&self.client, bytes) {
            return Frame::data(held);
        }
        (self.rest, self.is_refused) = (Body::empty(), true);
        let mut trailers = HeaderMap::new();
        // It can only fail with metadata, which this status does not have.
        drop(no_memory().add_header(&mut trailers));
        Frame::trailers(trailers)
    }
}

impl HttpBody for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(first));
        }
        let next = ready!(Pin::new(&mut self.rest).poll_frame(context));
        Poll::Ready(next.map(|next| next.map(|frame| self.hold(frame))))
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.rest.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use axum::Router;
    use axum::routing::post;
    use futures_util::stream;
    use ottla_security::{Memory, Principal};
    use tonic::codegen::Service;

    use super::*;

    const PART_BYTES: usize = 60;

    /// Answers with two parts that take a moment each, as services do that answer from a task of their own.
    async fn slow() -> Response {
        let part = |_| async {
            tokio::task::yield_now().await;
            Ok::<_, axum::Error>(vec![7; PART_BYTES])
        };
        let parts = futures_util::StreamExt::then(stream::iter(0..2), part);
        Response::new(Body::from_stream(parts))
    }

    async fn call(unread: &Arc<Unread>, path: &str) -> Body {
        let router = Router::new().fallback(post(slow));
        let mut routes = limit_unread(Routes::from(router));
        let caller = GrpcCaller {
            address: SocketAddr::from(([127, 0, 0, 1], 9)),
            principal: Principal::anonymous(),
            is_node: false,
            unread: Arc::clone(unread),
        };
        let mut request = Request::post(path).body(Body::empty()).unwrap();
        request.extensions_mut().insert(caller);
        Body::new(Service::call(&mut routes, request).await.unwrap().into_body())
    }

    /// The next part, which is not read; `None`: the answer has ended with a refusal.
    async fn part(answer: &mut Body) -> Option<Bytes> {
        let frame = answer.frame().await.unwrap().unwrap();
        let refusal = match frame.into_data() {
            Ok(bytes) => return Some(bytes),
            Err(frame) => frame.into_trailers().unwrap(),
        };
        assert_eq!(Status::from_header_map(&refusal).unwrap().code(), tonic::Code::ResourceExhausted);
        assert!(answer.frame().await.is_none());
        None
    }

    #[tokio::test]
    async fn a_new_connection_gets_no_large_answer_while_unread_ones_fill_the_memory() {
        let memory: &'static Memory = Box::leak(Box::default());
        memory.set_max(SMALL_BYTES_MAX);
        let first_answer = |bytes: usize| {
            let (rest, unread) = (Body::empty(), Arc::new(Unread::new(memory)));
            let mut answer = Answer {
                first: None,
                rest,
                unread,
                client: Asker::default(),
                is_for_nodes: false,
                is_refused: false,
            };
            answer.hold(Frame::data(vec![7; bytes].into())).into_data().ok()
        };
        let held = first_answer(SMALL_BYTES_MAX + 1).unwrap();
        assert!(first_answer(SMALL_BYTES_MAX + 1).is_none());
        assert!(first_answer(SMALL_BYTES_MAX).is_some());
        drop(held);
        assert!(first_answer(SMALL_BYTES_MAX + 1).is_some());
    }

    #[tokio::test]
    async fn parts_that_come_later_are_refused_too_but_not_to_nodes() {
        let memory: &'static Memory = Box::leak(Box::default());
        memory.set_max(2 * PART_BYTES);
        let unread = Arc::new(Unread::new(memory));
        let reflection = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
        let (mut one, mut other) = (call(&unread, reflection).await, call(&unread, reflection).await);
        let held = [part(&mut one).await.unwrap(), part(&mut other).await.unwrap()];
        assert_eq!(memory.held(), 2 * PART_BYTES);
        assert!(part(&mut one).await.is_none());
        assert!(part(&mut call(&unread, reflection).await).await.is_none());
        let mut metadata = call(&unread, "/ottla.controller.v1.Controller/FollowMetadata").await;
        assert!(part(&mut metadata).await.is_some() && part(&mut metadata).await.is_some());
        drop(held);
        assert!(part(&mut other).await.is_some());
    }
}
