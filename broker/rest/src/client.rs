//! A user at an address, and how it uses the cluster: topics that it may see, Kafka requests, memory, and time to compute.

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_api::BrokerContext;
use ottla_api::authorization::{Access, Operation};
use ottla_api::hang_ups::outlive_caller;
use ottla_api::identity::Identity;
use ottla_api::relay::CLIENT_ID;
use ottla_link::control_runtime::aside;
use ottla_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use ottla_security::memory::{Charge, Memory};
use ottla_security::turns::{Asker, Taken};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::Request;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::error::{Code, RestError, Result};
use crate::limits::{ABANDONED_MAX, PATIENCE, QUICK_BYTES_MAX, RETRY_PAUSE};
use crate::node::{Node, Place, User};
use crate::throttle::Quota;

/// How long we wait for a topic that may just have been created through another node.
const METADATA_LAG: Duration = Duration::from_millis(250);
/// How often a request in flight checks whether its broker is still in the cluster.
const FENCE_CHECK_PAUSE: Duration = Duration::from_secs(1);

thread_local! {
    /// All the time that [`Client::compute`] has counted on this thread. [`time_steps`] must not count it again.
    static COMPUTED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) context: Arc<BrokerContext>,
    pub(crate) node: Arc<Node>,
    pub(crate) user: Arc<User>,
    pub(crate) identity: Identity,
    pub(crate) asker: Asker,
}

/// Memory that counts for a client and for the process until this is dropped.
#[derive(Default)]
pub(crate) struct Held {
    bytes: usize,
    parts: Vec<((OwnedSemaphorePermit, Taken), Option<Charge>)>,
}

impl Client {
    pub(crate) fn new(context: &Arc<BrokerContext>, identity: Identity) -> Self {
        let node = Node::of(context);
        let user = node.user(identity.principal.to_string());
        Self { context: Arc::clone(context), node, user, asker: Asker::from(&identity), identity }
    }

    /// Lets a request begin.
    pub(crate) async fn admit(&self) -> Result<Place> {
        let place = self.node.requests.take(&self.asker, "requests in progress; try again later")?;
        self.user.throttle.wait(Quota::Requests, Instant::now() + PATIENCE).await?;
        Ok(place)
    }

    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        self.context.image.current()
    }

    pub(crate) fn rights(&self) -> Access {
        self.context.rights(&self.identity)
    }

    pub(crate) fn may(&self, operation: Operation, topic: &str) -> Result<()> {
        self.rights().topic(operation, topic).map_err(|_| {
            let user = &self.identity.principal;
            Code::FORBIDDEN
                .because(format!("{user} needs an ACL that allows {operation:?} on the topic \"{topic}\""))
        })
    }

    /// A topic on which the client may do something. Without that right, it does not learn whether the topic exists.
    pub(crate) async fn topic(&self, operation: Operation, name: &str) -> Result<TopicImage> {
        self.may(operation, name)?;
        let (mut changes, deadline) = (self.context.image.watch(), Instant::now() + METADATA_LAG);
        loop {
            if let Some(topic) = self.image().topic_by_name(name) {
                return Ok(topic.clone());
            }
            if !matches!(timeout_at(deadline, changes.changed()).await, Ok(Ok(()))) {
                return Err(no_topic(name));
            }
        }
    }

    /// Sends a Kafka request once, when the client has a place for it. The caller notes the throttle time.
    pub(crate) async fn ask<R: Request>(
        &self,
        broker: i32,
        request: &R,
        version: i16,
    ) -> Result<R::Response> {
        let busy = |_| Code::TOO_MANY.because("too many requests are waiting for brokers; try again later");
        let place = timeout(PATIENCE, self.node.relays.wait(&self.asker)).await.map_err(busy)??;
        let (client, request) = (self.clone(), request.clone());
        let exchange = async move { client.ask_now(broker, &request, version).await };
        finish_exchange(place, exchange).await.unwrap_or_else(|| Err(RestError::stopping()))
    }

    /// The same without a place, for callers whose number has a limit of its own.
    pub(crate) async fn ask_now<R: Request>(
        &self,
        broker: i32,
        request: &R,
        version: i16,
    ) -> Result<R::Response> {
        // A broker that hangs keeps its connections open long after others have taken over its partitions.
        let fenced = async {
            sleep(FENCE_CHECK_PAUSE).await;
            while self.image().broker(broker.into()).is_some_and(|broker| !broker.fenced) {
                sleep(FENCE_CHECK_PAUSE).await;
            }
        };
        tokio::select! {
            response = Box::pin(self.context.relay(broker, &self.identity, request, version)) => match response {
                Ok(response) => return Ok(response),
                Err(error) if error.is_unsent() => {
                    let unreachable = Code::NO_BROKER.because(format!("cannot reach broker {broker}"));
                    return Err(RestError { kafka: Some(ErrorCode::BrokerNotAvailable), ..unreachable });
                }
                // It names addresses that are not for clients.
                Err(error) => tracing::debug!(broker, %error, "cannot relay a request"),
            },
            () = fenced => {}
        }
        Err(Code::NO_BROKER.because(format!("broker {broker} did not respond")))
    }

    /// Notes a throttle time that is not about bytes.
    pub(crate) fn slow_down(&self, throttle_time_ms: i32) {
        self.user.throttle.note(Quota::Requests, throttle_time_ms);
    }

    /// Does work that can take long, when it is this client's turn. The time counts for its `request_percentage`.
    pub(crate) async fn compute<T>(&self, work: impl FnOnce() -> T) -> T {
        let _turn = self.node.turns.take(&self.asker).await;
        let began = Instant::now();
        let result = aside(work);
        let took = began.elapsed();
        COMPUTED.set(COMPUTED.get() + took);
        self.count_time(took);
        result
    }

    /// Does many small pieces of work, none of which is worth a turn. Their time counts for the `request_percentage` too.
    pub(crate) async fn counted<T>(&self, work: impl Future<Output = T>) -> T {
        let (result, took) = time_steps(work).await;
        self.count_time(took);
        result
    }

    fn count_time(&self, took: Duration) {
        self.slow_down(self.context.quotas.count_time(&self.identity.principal, CLIENT_ID, took));
    }

    /// Does work that is linear in `bytes`.
    pub(crate) async fn compute_linear<T>(&self, bytes: usize, work: impl FnOnce() -> T) -> T {
        if bytes <= QUICK_BYTES_MAX { work() } else { self.compute(work).await }
    }

    /// Whether it is worth fetching so many bytes, which are counted only when they have arrived.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        self.node.take_memory(&self.asker, bytes).is_some()
    }

    /// Makes `held` count `bytes` in all. A small difference is not counted, so small requests work when memory is short.
    pub(crate) fn hold(&self, held: &mut Held, bytes: usize) -> Result<()> {
        let more = bytes.saturating_sub(held.bytes);
        if more <= QUICK_BYTES_MAX {
            return Ok(());
        }
        let Some(permit) = self.node.take_memory(&self.asker, more) else {
            return Err(Code::TOO_MANY.because("too many large requests are in progress; try again later"));
        };
        held.parts.push((permit, Memory::of_process().charge(more)));
        held.bytes = bytes;
        Ok(())
    }
}

/// An exchange that is dropped halfway closes its connection, and the broker still does the work. So it goes on if its caller leaves, and
/// keeps its place. But not for long: readers give up on a broker that hangs, and need their places for the others.
async fn finish_exchange<T: Send + 'static>(
    place: Place,
    exchange: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let (_caller, has_left) = oneshot::channel::<()>();
    let abandoned = async move {
        let _ = has_left.await;
        sleep(ABANDONED_MAX).await;
    };
    let exchange = async move {
        tokio::select! {
            response = exchange => Some(response),
            () = abandoned => None,
        }
    };
    outlive_caller(place, Box::pin(exchange)).await.flatten()
}

/// Also returns how long the work has used a thread, without its waits.
async fn time_steps<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let (mut work, mut took) = (pin!(work), Duration::ZERO);
    let steps = std::future::poll_fn(|task| {
        let (began, computed) = (Instant::now(), COMPUTED.get());
        let step = work.as_mut().poll(task);
        took += began.elapsed().saturating_sub(COMPUTED.get().saturating_sub(computed));
        step
    });
    (steps.await, took)
}

pub(crate) fn no_topic(name: &str) -> RestError {
    Code::NO_TOPIC.because(format!("the topic \"{name}\" does not exist"))
}

pub(crate) fn partition_of(topic: &TopicImage, index: i32) -> Result<&PartitionImage> {
    let partition = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index));
    partition.map(Arc::as_ref).ok_or_else(|| {
        Code::NO_PARTITION.because(format!("the topic \"{}\" has no partition {index}", topic.name))
    })
}

/// Repeats something that does no harm twice, while leaders or coordinators move.
pub(crate) async fn retry<T, Attempt: Future<Output = Result<T>>>(
    attempt: impl Fn() -> Attempt,
) -> Result<T> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match attempt().await {
            Err(error) if error.is_retriable() && Instant::now() < deadline => sleep(RETRY_PAUSE).await,
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::node::Places;

    #[tokio::test]
    async fn an_exchange_keeps_its_place_for_a_while_after_its_caller_has_left() {
        let (places, eve) = (Places::new(8, 1), Asker::named("eve"));
        let (_broker_that_hangs, response) = oneshot::channel::<()>();
        let (place, began) = (places.take(&eve, "things").unwrap(), Instant::now());
        assert!(finish_exchange(place, response).now_or_never().is_none());
        assert!(places.take(&eve, "things").is_err());
        drop(timeout(PATIENCE, places.wait(&eve)).await.unwrap().unwrap());
        assert!(began.elapsed() >= ABANDONED_MAX);
    }

    #[tokio::test]
    async fn all_steps_count_unless_they_have_counted_already() {
        const STEP: Duration = Duration::from_millis(2);
        let work = async {
            for _ in 0..2 {
                let began = Instant::now();
                while began.elapsed() < STEP {}
                tokio::task::yield_now().await;
            }
        };
        assert!(time_steps(work).await.1 >= 2 * STEP);
        let counted_already = async { COMPUTED.set(COMPUTED.get() + PATIENCE) };
        assert_eq!(time_steps(counted_already).await.1, Duration::ZERO);
    }
}
