//! Answers requests to the schema registry, from whichever port they come.
//!
//! A read first catches up with the leader of `_schemas`, so a client reads its own writes on every broker. A schema that we find by
//! its id never changes and needs no such wait. If the leader stays out of reach, we answer with what this broker has, so that producers
//! and consumers can continue. But we never say that something does not exist without having caught up.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_coordinator_runtime::schemas::REQUEST_TIMEOUT;
use ottla_link::log_limit::{LogLimit, cut};
use ottla_registry::{Call, Environment, Reason, Refusal, Registered, Registry, Request, Right};
use ottla_schema::SchemaType;
use ottla_security::turns::{Asker, Turns};
use ottla_wire::between_brokers::ChangeSchemas;
use tokio::time::{Instant, sleep, timeout};

use crate::authorization::Operation;
use crate::context::BrokerContext;
use crate::hang_ups::outlive_caller;
use crate::identity::Identity;
use crate::quotas::QuotaKind;
use crate::relay::CLIENT_ID;

/// Pause before a change is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// A client that a quota would delay for longer gets an error instead.
const THROTTLE_MAX: Duration = Duration::from_secs(2);
/// See [`rest_if_slow`].
const SLOW_DECISION: Duration = Duration::from_millis(100);

/// Each user has one expensive read and one change under way at most, so that it cannot make others wait for long. A client that waits
/// for its quota holds up only its own requests.
#[derive(Debug, Default)]
pub struct RegistryQueues {
    reads: Turns,
    changes: Turns,
    /// For changes on the leader, whichever broker has received them. With the same turns, two brokers that each take the other for the
    /// leader would wait for each other.
    decisions: Turns,
}

/// One request of one client.
struct Asking<'a> {
    context: &'a BrokerContext,
    identity: &'a Identity,
    call: &'a Call,
    request: Request,
}

impl BrokerContext {
    /// The body of the response to a request.
    pub async fn ask_registry(&self, identity: &Identity, call: Call) -> Result<Bytes, Refusal> {
        self.ask_registry_with((), identity, call).await
    }

    /// The same, for a caller that has `permits` for the body. They last as long as a change is at the leader, even if the caller leaves.
    pub async fn ask_registry_with(
        &self,
        permits: impl Clone + Send + Sync + 'static,
        identity: &Identity,
        call: Call,
    ) -> Result<Bytes, Refusal> {
        let counters = &self.schemas.counters;
        counters.requests.add(1);
        let asking = Asking { context: self, identity, request: Request::parse(&call)?, call: &call };
        let mut last_refusal = None;
        let answer = timeout(REQUEST_TIMEOUT, asking.answer(&permits, &mut last_refusal)).await;
        let answer =
            answer.unwrap_or_else(|_| Err(last_refusal.unwrap_or_else(|| self.schemas.unavailable())));
        match &answer {
            Err(refusal) if refusal.is(Reason::Forbidden) => asking.audit_refusal(refusal),
            Err(refusal) if refusal.status() >= 500 => counters.failed_requests.add(1),
            _ => {}
        }
        answer
    }

    /// Registers a schema without references, or finds it.
    pub async fn register_schema(
        &self,
        identity: &Identity,
        subject: &str,
        schema_type: SchemaType,
        text: &str,
    ) -> Result<Registered, Refusal> {
        Registered::read(&self.ask_registry(identity, Call::register(subject, schema_type, text)).await?)
    }

    /// A version of a subject, or the latest one.
    pub async fn schema_version(
        &self,
        identity: &Identity,
        subject: &str,
        version: Option<i32>,
    ) -> Result<Registered, Refusal> {
        Registered::read(&self.ask_registry(identity, Call::version(subject, version)).await?)
    }

    /// Makes a change that another broker has passed on. The client's rights are checked again.
    pub async fn change_registry(&self, identity: &Identity, call: Call) -> Result<Bytes, Refusal> {
        let asking = Asking { context: self, identity, request: Request::parse(&call)?, call: &call };
        let changed = timeout(REQUEST_TIMEOUT, asking.change_here()).await;
        changed.map_err(|_| {
            Reason::TimedOut.because("The change was not committed in time; it may still take effect")
        })?
    }
}

impl Asking<'_> {
    /// `last_refusal`: why the last attempt at a change has failed, for a client that runs out of time.
    async fn answer(
        &self,
        permits: &(impl Clone + Send + Sync + 'static),
        last_refusal: &mut Option<Refusal>,
    ) -> Result<Bytes, Refusal> {
        if let Some(answer) = self.read().await? {
            return Ok(answer);
        }
        let (queues, asker) = (&self.context.registry_queues.changes, Asker::from(self.identity));
        let first = queues.first_in_queue(&asker).await;
        let count = |bytes| {
            self.context.quotas.count_bytes(QuotaKind::Produce, &self.identity.principal, CLIENT_ID, bytes)
        };
        keep_to_quota(count(0)).await?;
        count(self.call.body.len() as u64);
        let turn = Arc::new((queues.first_of_user(&asker).await, first, permits.clone()));
        let is_passing = |refusal: &Refusal| {
            refusal.is(Reason::NoLeader) || (refusal.is(Reason::LeaderLost) && self.request.is_repeatable())
        };
        let answer = loop {
            match self.change(Arc::clone(&turn)).await {
                Err(refusal) if is_passing(&refusal) => *last_refusal = Some(refusal),
                answer => break answer?,
            }
            sleep(RETRY_PAUSE).await;
        };
        drop(turn);
        // Lookups by id do not catch up. After a permanent delete, they should not find the schema here.
        self.context.schemas.try_to_catch_up().await;
        Ok(answer)
    }

    /// `None`: the request is a change.
    async fn read(&self) -> Result<Option<Bytes>, Refusal> {
        let schemas = &self.context.schemas;
        if self.request.is_about_server() {
            return self.within(|environment| Registry::default().answer(&self.request, environment));
        }
        let is_settled = schemas.look(|registry| registry.is_settled(&self.request)).await == Some(true);
        let mut has_caught_up = !is_settled && schemas.try_to_catch_up().await;
        loop {
            match self.read_copy().await {
                Some(Err(refusal)) if has_caught_up || matches!(refusal.status(), 403 | 429) => {
                    return Err(refusal);
                }
                Some(Ok(answer)) => return Ok(answer),
                _ => schemas.catch_up().await,
            }
            has_caught_up = true;
        }
    }

    async fn read_copy(&self) -> Option<Result<Option<Bytes>, Refusal>> {
        let answer =
            |registry: &Registry| self.within(|environment| registry.answer(&self.request, environment));
        let quickly = |registry: &Registry| registry.is_quick(&self.request).then(|| answer(registry));
        if let Some(answer) = self.context.schemas.look(quickly).await? {
            return Some(answer);
        }
        let (queues, asker) = (&self.context.registry_queues.reads, Asker::from(self.identity));
        let _first = queues.first_in_queue(&asker).await;
        let count = |took| self.context.quotas.count_time(&self.identity.principal, CLIENT_ID, took);
        if let Err(refusal) = keep_to_quota(count(Duration::ZERO)).await {
            return Some(Err(refusal));
        }
        let _first_of_user = queues.first_of_user(&asker).await;
        let timed = |registry: &Registry| {
            let began = Instant::now();
            let answer = answer(registry);
            count(began.elapsed());
            answer
        };
        self.context.schemas.compute(timed).await
    }

    /// The leader goes on with a change whose client has left, so a change that is passed on keeps `turn` until the leader answers.
    async fn change(&self, turn: impl Send + 'static) -> Result<Bytes, Refusal> {
        let schemas = &self.context.schemas;
        if !schemas.has_topic() {
            schemas.catch_up().await;
            // A request that is refused anyway creates nothing.
            let decide =
                |registry: &Registry| self.within(|environment| registry.decide(&self.request, environment));
            schemas.compute(decide).await.transpose()?;
            schemas.create_topic().await?;
        }
        if schemas.leads() {
            return self.change_here().await;
        }
        let Call { method, target, body } = self.call;
        let sender = self.identity.as_sender();
        let change =
            ChangeSchemas { sender, method: method.into(), target: target.into(), body: body.clone() };
        let forwarder = Arc::clone(schemas);
        let answer = outlive_caller(turn, async move { forwarder.forward(&change).await }).await;
        answer.unwrap_or_else(|| Err(schemas.unavailable()))
    }

    async fn change_here(&self) -> Result<Bytes, Refusal> {
        let (queues, asker) = (&self.context.registry_queues.decisions, Asker::from(self.identity));
        let first = queues.first_in_queue(&asker).await;
        let count = |took| self.context.quotas.count_time(&self.identity.principal, CLIENT_ID, took);
        keep_to_quota(count(Duration::ZERO)).await?;
        let turn = Arc::new((first, queues.first_of_user(&asker).await));
        let decide = |registry: &Registry| {
            let began = Instant::now();
            let decision = self.within(|environment| registry.decide(&self.request, environment));
            count(began.elapsed());
            rest_if_slow(Arc::clone(&turn), began.elapsed());
            decision
        };
        self.context.schemas.change(decide, || self.audit_change()).await
    }

    /// Asks the registry with the rights that the client has now.
    fn within<T>(&self, ask: impl FnOnce(Environment<'_>) -> T) -> T {
        let access = self.context.rights(self.identity);
        let allows = |right: Right<'_>| match right {
            Right::Describe(topic) => access.sees_topic(Operation::Describe, topic),
            Right::Write(topic) => access.sees_topic(Operation::Write, topic),
            Right::AlterConfigs(topic) => access.sees_topic(Operation::AlterConfigs, topic),
            Right::AlterClusterConfigs => access.has_cluster(Operation::AlterConfigs),
        };
        let (image, memory_bytes_max) = (self.context.image.current(), self.context.schemas.memory_bytes_max);
        ask(Environment { allows: &allows, cluster_id: image.cluster_id(), memory_bytes_max })
    }

    fn audit_change(&self) {
        let (principal, host) = (self.identity.principal.to_string(), &*self.identity.host);
        let (method, path) = (&self.call.method, cut(&self.call.target));
        tracing::info!(target: "ottla::audit", principal = &*cut(&principal), host, method, path = &*path, "schema registry changed");
    }

    fn audit_refusal(&self, refusal: &Refusal) {
        static REFUSED: LogLimit = LogLimit::of_events();
        let (principal, host) = (self.identity.principal.to_string(), &*self.identity.host);
        if let Some(left_out) = REFUSED.line(&(&principal, host, &refusal.message)) {
            let (path, reason) = (cut(&self.call.target), cut(&refusal.message));
            tracing::info!(target: "ottla::audit", principal = &*cut(&principal), host, path = &*path, reason = &*reason, left_out, "refused");
        }
    }
}

/// Makes a client wait for what it has used earlier. After the work, it could simply hang up.
async fn keep_to_quota(throttle_time_ms: i32) -> Result<(), Refusal> {
    let pause = Duration::from_millis(throttle_time_ms.unsigned_abs().into());
    if pause > THROTTLE_MAX {
        return Err(Reason::TooManyRequests
            .because(format!("You have exceeded your quota: try again in {} s", pause.as_secs())));
    }
    if !pause.is_zero() {
        sleep(pause).await;
    }
    Ok(())
}

/// Keeps a user's turn for as long again as its decision took, if that was slow. Another user's change has several steps that each wait
/// for the decision in progress. This way it waits for one slow decision, and not for one at each step.
fn rest_if_slow(turn: impl Send + 'static, took: Duration) {
    if took >= SLOW_DECISION {
        tokio::spawn(async move {
            sleep(took).await;
            drop(turn);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_user_rests_as_long_as_its_slow_decision_took() {
        let (turns, asker) = (Turns::default(), Asker::named("eve"));
        rest_if_slow(turns.take(&asker).await, SLOW_DECISION / 2);
        let turn = futures_util::FutureExt::now_or_never(turns.take(&asker)).unwrap();
        let began = Instant::now();
        rest_if_slow(turn, SLOW_DECISION);
        drop(turns.take(&asker).await);
        assert!(began.elapsed() >= SLOW_DECISION);
    }
}
