//! Limits what the broker writes for a client beyond what it has sent: the coordinators' records, and batches that grow because their topic
//! has another codec.
//!
//! With a `producer_byte_rate`, what exceeds the size of the request counts for that quota, so the client's producers have less. Its
//! requests to the coordinators wait only if these writes alone are above the rate: a busy producer must not hold up commits and heartbeats.
//! Without that quota, only what is far more than the request counts, against a fixed rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ottla_coordinator_runtime::caller::{Account, Caller};
use ottla_security::Principal;
use ottla_security::asker::Asker;
use ottla_wire::api::ApiKey;
use ottla_wire::text::Text;

use super::rate::Rate;
use super::{DEBT_MAX, OVERDRAFT_MAX, QuotaKind, Quotas, SHORT_DEBT_MAX, Sharers, tell};
use crate::{Answer, Call, Response};

/// Without a quota, so many times the size of a request does not count. An ordinary commit writes up to ten times its size.
const FREE_FACTOR: usize = 32;
/// Bytes per second beyond that, for a user at one address.
const RATE_WITHOUT_QUOTA: f64 = 8.0 * 1024.0 * 1024.0;
/// The same for a user at all its addresses.
const RATE_OF_USER_WITHOUT_QUOTA: f64 = 4.0 * RATE_WITHOUT_QUOTA;
/// A client waits for its user's rate for so long after it has added to it, in milliseconds. Its next write counts again, so a shorter time
/// would let many addresses write more.
const SHARES_DEBT_MS: u64 = 60_000;
/// Bytes per second that the coordinators write for a client however low its quota is. Users who only consume often have a tiny one.
const RATE_MIN: f64 = 1024.0 * 1024.0;
/// The longest pause, in milliseconds. The same connection carries a member's heartbeats.
const PAUSE_MS_MAX: i32 = 1_000;

/// Who shares a rate.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Writers {
    OfQuota(Sharers),
    /// A client, or a user at all its addresses.
    Client(Asker),
}

/// What is written because of one request, also after its answer.
pub struct WriteCharge {
    quotas: Arc<Quotas>,
    principal: Arc<Principal>,
    /// `None`: nothing counts for a `producer_byte_rate`.
    client_id: Option<Text>,
    owner: Asker,
    writers: Writers,
    /// Bytes per second.
    limit: f64,
    /// What can still be written before it counts.
    free_bytes: AtomicUsize,
}

impl std::fmt::Debug for WriteCharge {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("WriteCharge").field(&self.writers).finish()
    }
}

impl WriteCharge {
    /// The caller for a request. Those of other APIs make no coordinator write, and cost nothing here.
    pub fn caller(quotas: &Arc<Quotas>, call: &Call) -> Caller {
        match call.api_key {
            ApiKey::OffsetCommit
            | ApiKey::OffsetDelete
            | ApiKey::JoinGroup
            | ApiKey::SyncGroup
            | ApiKey::LeaveGroup
            | ApiKey::DeleteGroups
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::StreamsGroupHeartbeat
            | ApiKey::ShareGroupHeartbeat
            | ApiKey::ShareFetch
            | ApiKey::AlterShareGroupOffsets
            | ApiKey::DeleteShareGroupOffsets
            | ApiKey::InitProducerId
            | ApiKey::AddPartitionsToTxn
            | ApiKey::AddOffsetsToTxn
            | ApiKey::TxnOffsetCommit
            | ApiKey::EndTxn => Caller::new(Self::of_request(quotas, call)),
            _ => Caller::default(),
        }
    }

    fn new(
        quotas: &Arc<Quotas>,
        principal: &Arc<Principal>,
        client_id: &str,
        owner: Asker,
        request_bytes: usize,
    ) -> Self {
        let owner = owner.by_network();
        let (writers, limit, free_bytes) =
            match quotas.limits.load().limit(QuotaKind::Produce, &principal.name, client_id) {
                Some((limit, sharers)) => (Writers::OfQuota(sharers), limit.max(RATE_MIN), request_bytes),
                None => (Writers::Client(owner.clone()), RATE_WITHOUT_QUOTA, FREE_FACTOR * request_bytes),
            };
        // A copy, because a share-partition keeps this for longer than the request.
        let client_id = matches!(writers, Writers::OfQuota(_)).then(|| Text::from(client_id));
        let (quotas, principal) = (Arc::clone(quotas), Arc::clone(principal));
        Self { quotas, principal, client_id, owner, writers, limit, free_bytes: AtomicUsize::new(free_bytes) }
    }

    /// For any request. If the batches of a Produce request can grow, count them with [`Self::count_batch`].
    pub fn of_request(quotas: &Arc<Quotas>, call: &Call) -> Self {
        Self::new(quotas, &call.principal, call.client_name(), call.into(), call.request_bytes)
    }

    /// For a client that another broker has named. Its client ID is not known here.
    pub fn of_owner(quotas: &Arc<Quotas>, owner: Asker) -> Self {
        let principal = owner.user().cloned().map_or_else(Principal::anonymous, Principal::user);
        Self::new(quotas, &Arc::new(principal), "", owner, 0)
    }

    /// Whose rates its writes count against, each with its limit. Its own comes first.
    fn rates(&self) -> impl Iterator<Item = (Writers, f64)> {
        let user = if let Writers::Client(client) = &self.writers { client.everywhere() } else { None };
        let of_user = user.map(|user| (Writers::Client(user), RATE_OF_USER_WITHOUT_QUOTA));
        [(self.writers.clone(), self.limit)].into_iter().chain(of_user)
    }

    /// Counts a batch with its size in the log. Returns how long the `producer_byte_rate` has the client be quiet, in milliseconds.
    pub fn count_batch(&self, bytes: usize) -> i32 {
        self.charge(bytes, DEBT_MAX)
    }

    /// Waits until the client is no longer overdrawn.
    pub async fn wait_for_room(&self) {
        while let wait_ms @ 1.. = self.debt_ms(OVERDRAFT_MAX) {
            tokio::time::sleep(Duration::from_millis(wait_ms.min(PAUSE_MS_MAX).unsigned_abs().into())).await;
        }
    }

    /// Counts bytes that are written, also for the `producer_byte_rate`, whose debt they raise to `debt_max` at most. Returns the pause
    /// that this quota asks for.
    fn charge(&self, bytes: usize, debt_max: f64) -> i32 {
        let bytes = self.count_against_rate(bytes);
        let Some(client_id) = self.client_id.as_ref().filter(|_| bytes > 0) else { return 0 };
        self.quotas.with_rate(
            QuotaKind::Produce,
            &self.principal,
            client_id,
            |rate, limit, now_ms, windows| rate.charge(bytes as f64, limit, now_ms, windows, debt_max),
        )
    }

    /// Returns how many of the bytes were not free.
    fn count_against_rate(&self, bytes: usize) -> usize {
        let spend = |free: usize| Some(free.saturating_sub(bytes));
        let free_bytes =
            self.free_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, spend).unwrap_or(0);
        let bytes = bytes.saturating_sub(free_bytes);
        if bytes > 0 {
            let (now_ms, windows) = (self.quotas.now_ms(), self.quotas.windows.client);
            let is_idle = |rate: &Rate| now_ms.saturating_sub(rate.last_ms()) >= windows.memory_ms();
            let mut written = self.quotas.written.lock();
            for (writers, limit) in self.rates() {
                let rate = written.entry(writers, || Arc::clone(&self.principal.name), now_ms, is_idle);
                rate.charge(bytes as f64, limit, now_ms, windows, DEBT_MAX);
            }
        }
        bytes
    }

    /// Has the answer tell the client to be quiet, if it is above its rate by then.
    pub fn apply(caller: &Caller, key: ApiKey, version: i16, answer: Answer) -> Answer {
        let Some(account) = caller.account().cloned() else { return answer };
        let told = move |response: Response| match account.pause_ms() {
            0 => response,
            pause_ms => tell(response, key, version, pause_ms),
        };
        match answer {
            Answer::Waiting(answer) => Answer::Waiting(Box::pin(async move { told(answer.await) })),
            Answer::Exclusive(answer) => Answer::Exclusive(Box::pin(async move { told(answer.await) })),
            // These have written nothing.
            other => other,
        }
    }

    /// How long it takes until the debt is at most so many times the burst, in milliseconds.
    fn debt_ms(&self, debt_max: f64) -> i32 {
        let (now_ms, windows) = (self.quotas.now_ms(), self.quotas.windows.client);
        let mut written = self.quotas.written.lock();
        let mut debt_ms = 0;
        for (writers, limit) in self.rates() {
            // A client that writes only its free bytes does not pay for its user's other machines.
            let Some(rate) = written.get_mut(&writers, &self.principal.name) else { break };
            debt_ms = debt_ms.max(rate.overdrawn_ms(limit, now_ms, windows, debt_max));
            if now_ms.saturating_sub(rate.last_ms()) >= SHARES_DEBT_MS {
                break;
            }
        }
        debt_ms
    }
}

impl Account for WriteCharge {
    fn owner(&self) -> &Asker {
        &self.owner
    }

    fn count(&self, bytes: usize) {
        // Only a short debt: with a larger one, the client's records would be refused for as long as it commits.
        self.charge(bytes, SHORT_DEBT_MAX);
    }

    fn pause_ms(&self) -> i32 {
        self.debt_ms(0.0).min(PAUSE_MS_MAX)
    }

    fn is_overdrawn(&self) -> bool {
        self.debt_ms(OVERDRAFT_MAX) > 0
    }

    /// Without the client ID, which can be long. So it counts against the same rate, but takes nothing from the client's producers.
    fn for_later(&self) -> Option<Caller> {
        Some(Caller::new(Self {
            quotas: Arc::clone(&self.quotas),
            principal: Arc::clone(&self.principal),
            client_id: None,
            owner: self.owner.clone(),
            writers: self.writers.clone(),
            limit: self.limit,
            free_bytes: AtomicUsize::new(0),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quotas::{QuotaLimits, QuotaWindows};

    fn request(quotas: &Arc<Quotas>, user: &str, bytes: usize) -> WriteCharge {
        let user = Arc::new(Principal::user(user));
        WriteCharge::new(quotas, &user, "c", Asker::at_host(&user, "10.0.0.1"), bytes)
    }

    #[test]
    fn without_a_quota_only_writes_far_larger_than_their_requests_are_limited() {
        let quotas = Quotas::new(QuotaWindows::default());
        for _ in 0..1_000 {
            request(&quotas, "bob", 100_000).count(1_000_000);
            request(&quotas, "eve", 10_000).count(1_000_000);
        }
        let (bob, eve) = (request(&quotas, "bob", 1), request(&quotas, "eve", 1));
        assert_eq!((bob.pause_ms(), bob.is_overdrawn()), (0, false));
        assert_eq!((eve.pause_ms(), eve.is_overdrawn()), (PAUSE_MS_MAX, true));
    }

    #[test]
    fn what_a_client_causes_later_counts_against_its_rate_but_not_for_its_producers() {
        let quotas = Quotas::new(QuotaWindows::default());
        let mut limits = QuotaLimits::default();
        limits.set(&[("user", None)], "producer_byte_rate", 10_000.0);
        quotas.publish(limits);
        let later = request(&quotas, "eve", 100).for_later().unwrap();
        later.account().unwrap().count(100_000_000);
        assert!(request(&quotas, "eve", 1).is_overdrawn() && !request(&quotas, "bob", 1).is_overdrawn());
        assert_eq!(quotas.count_bytes(QuotaKind::Produce, &Principal::user("eve"), "c", 1), 0);
    }

    #[test]
    fn what_batches_add_to_their_request_counts_in_full_for_the_producer_quota() {
        let quotas = Quotas::new(QuotaWindows::default());
        let mut limits = QuotaLimits::default();
        limits.set(&[("user", None)], "producer_byte_rate", 10_000.0);
        quotas.publish(limits);
        let batches = request(&quotas, "u", 200_000);
        assert_eq!(batches.count_batch(200_000), 0);
        assert!(batches.count_batch(5_000_000) > 0);
        assert!(quotas.count_produced(&Principal::user("u"), "c", 1, true).is_err());
    }

    #[test]
    fn writes_count_for_the_producer_quota_but_producers_do_not_hold_up_commits() {
        let quotas = Quotas::new(QuotaWindows::default());
        let mut limits = QuotaLimits::default();
        limits.set(&[("user", None)], "producer_byte_rate", 10_000.0);
        quotas.publish(limits);
        let produce = |bytes| quotas.count_bytes(QuotaKind::Produce, &Principal::user("u"), "c", bytes);
        let commit = request(&quotas, "u", 200_000);
        commit.count(200_000);
        assert_eq!(produce(1), 0);
        commit.count(200_000);
        assert!(produce(1) > 0);
        commit.count(5_000_000);
        assert!(
            quotas.count_produced(&Principal::user("u"), "c", 1, true).is_ok(),
            "slowed down, but not refused"
        );
        assert!(produce(100_000_000) > 0);
        assert_eq!((commit.pause_ms(), commit.is_overdrawn()), (0, false));
        commit.count(100_000_000);
        assert!(commit.is_overdrawn());
    }

    #[test]
    fn the_addresses_of_a_user_have_a_rate_together() {
        let quotas = Quotas::new(QuotaWindows::default());
        let at = |user: &str, host| {
            WriteCharge::of_owner(&quotas, Asker::new(&Principal::user(user), [10, 0, 0, host].into()))
        };
        for host in 0..250 {
            at("eve", host).count(10_000_000);
            at("ANONYMOUS", host).count(10_000_000);
        }
        assert_eq!(["eve", "ANONYMOUS", "bob"].map(|user| at(user, 0).is_overdrawn()), [true, false, false]);
        assert_eq!(at("eve", 250).pause_ms(), 0, "this machine has added nothing");
    }
}
