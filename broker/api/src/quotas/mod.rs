//! Quotas limit how fast clients can write, read, send requests, change metadata and connect (KIP-13, KIP-55, KIP-124, KIP-599,
//! KIP-612).
//!
//! A client that exceeds its limit still gets its answer immediately. The answer says how long to wait, and the broker does not
//! read from the client during that time (KIP-219).
//!
//! | module | contents |
//! |---|---|
//! | [`rate`] | measures rates (pure) |
//! | [`limits`] | finds the limit for a client |
//! | `changes` | counts what a command changes in the metadata |
//! | `downloads` | counts what is downloaded from tiered storage for a client |
//! | `measures` | limits the number of measures |
//! | `request` | counts the time that a handler needed |
//! | `throttle` | writes the throttle time into an encoded answer |
//! | `written` | counts what the coordinators write for a client |
//!
//! [`Quotas`] compares what clients have used recently with their limits.

pub mod changes;
mod downloads;
pub mod limits;
mod measures;
pub mod rate;
mod request;
mod throttle;
mod written;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use ottla_metadata::image::{MetadataDelta, MetadataImage};
use parking_lot::Mutex;

pub use limits::{QuotaKind, QuotaLimits, Sharers};
use measures::Measures;
use ottla_security::Principal;
use rate::{Rate, TokenBucket, Windows};
pub use request::RequestCharge;
pub use throttle::{tell, tell_later};
pub use written::WriteCharge;
use written::Writers;

/// What is remembered of a debt, as a multiple of the burst: one request far above the limit keeps those who share it quiet for no
/// longer than that, by default a minute.
const DEBT_MAX: f64 = 6.0;
/// With a larger debt, a client's records are refused. It is smaller than [`DEBT_MAX`], so that every request counts.
const OVERDRAFT_MAX: f64 = 3.0;
/// Changes in old versions of requests are refused too if the client would have to wait longer than this for the earlier ones.
const MUTATION_DEBT_MS_MAX: i32 = 60_000;
/// With a larger debt, a client can still make so many changes to settings per second: it may want to configure the large topic that it
/// has just created.
const SETTINGS_IN_DEBT_PER_SECOND: f64 = 1.0;
/// What is remembered of a debt of time or connections, whose pauses are short.
const SHORT_DEBT_MAX: f64 = 1.0;

/// The windows of a node's quotas.
#[derive(Debug, Clone, Copy, Default)]
pub struct QuotaWindows {
    /// `quota.window.num` and `quota.window.size.seconds`.
    pub client: Windows,
    /// `controller.quota.window.num` and `controller.quota.window.size.seconds`.
    pub controller: Windows,
}

/// A user has a number of measures for each kind of quota.
type OfClients<M> = Mutex<Measures<(QuotaKind, Sharers), (QuotaKind, Arc<str>), M>>;

/// Measures what clients do and says how long they must be quiet.
pub struct Quotas {
    limits: ArcSwap<QuotaLimits>,
    windows: QuotaWindows,
    rates: OfClients<Rate>,
    downloads: OfClients<Rate>,
    buckets: OfClients<TokenBucket>,
    addresses: Mutex<Measures<IpAddr, (), Rate>>,
    /// What the coordinators have written.
    written: Mutex<Measures<Writers, Arc<str>, Rate>>,
    started: Instant,
}

impl Quotas {
    /// Without limits.
    pub fn new(windows: QuotaWindows) -> Arc<Self> {
        Arc::new(Self {
            limits: ArcSwap::default(),
            windows,
            rates: Mutex::default(),
            downloads: Mutex::default(),
            buckets: Mutex::default(),
            addresses: Mutex::new(Measures::without_users()),
            written: Mutex::default(),
            started: Instant::now(),
        })
    }

    /// Replaces the limits. The measurements stay, except for clients that no longer have a limit. If they get one again, they
    /// start from zero.
    pub fn publish(&self, limits: QuotaLimits) {
        let limits = Arc::new(limits);
        self.limits.store(Arc::clone(&limits));
        self.rates.lock().retain(|(kind, sharers)| limits.is_limit_of(*kind, sharers));
        self.downloads.lock().retain(|(kind, sharers)| limits.is_limit_of(*kind, sharers));
        self.buckets.lock().retain(|(kind, sharers)| limits.is_limit_of(*kind, sharers));
        self.written.lock().retain(|writers| match writers {
            Writers::OfQuota(sharers) => limits.is_limit_of(QuotaKind::Produce, sharers),
            Writers::Client(_) => true,
        });
        self.addresses.lock().retain(|address| limits.address_limit(*address).is_some());
    }

    /// Takes the limits of the next image. `delta` is what changed; `None`: everything may have.
    pub fn apply_image(&self, image: &MetadataImage, delta: Option<&MetadataDelta>) {
        if delta.is_none_or(|delta| delta.quotas) {
            self.publish(QuotaLimits::of_image(image));
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Counts bytes that a client has sent, or was sent; gives the time in milliseconds that it must be quiet, mostly 0.
    pub fn count_bytes(&self, kind: QuotaKind, principal: &Principal, client_id: &str, bytes: u64) -> i32 {
        self.with_rate(kind, principal, client_id, |rate, limit, now_ms, windows| {
            rate.charge(bytes as f64, limit, now_ms, windows, DEBT_MAX)
        })
    }

    /// As [`Self::count_bytes`], for a Produce request. `Err`: it was not counted, because the client's debt is too large for so many
    /// milliseconds. This happens only with `may_refuse`.
    pub fn count_produced(
        &self,
        principal: &Principal,
        client_id: &str,
        bytes: u64,
        may_refuse: bool,
    ) -> Result<i32, i32> {
        let mut is_refused = false;
        let wait_ms =
            self.with_rate(QuotaKind::Produce, principal, client_id, |rate, limit, now_ms, windows| {
                let overdrawn_ms = rate.overdrawn_ms(limit, now_ms, windows, OVERDRAFT_MAX);
                is_refused = may_refuse && overdrawn_ms > 0;
                if is_refused {
                    overdrawn_ms
                } else {
                    rate.charge(bytes as f64, limit, now_ms, windows, DEBT_MAX)
                }
            });
        if is_refused { Err(wait_ms) } else { Ok(wait_ms) }
    }

    /// As [`Self::count_bytes`], before they are sent: with a time they are not counted, and must not be sent.
    pub fn try_count_bytes(
        &self,
        kind: QuotaKind,
        principal: &Principal,
        client_id: &str,
        bytes: u64,
    ) -> i32 {
        self.with_rate(kind, principal, client_id, |rate, limit, now_ms, windows| {
            rate.try_charge(bytes as f64, limit, now_ms, windows)
        })
    }

    /// Whether a client has a limit of a kind.
    pub fn is_limited(&self, kind: QuotaKind, principal: &Principal, client_id: &str) -> bool {
        self.limits.load().limit(kind, &principal.name, client_id).is_some()
    }

    /// The most bytes that one answer may carry to a client, so that it does not have to wait for longer than the windows.
    pub fn burst_bytes(&self, kind: QuotaKind, principal: &Principal, client_id: &str) -> usize {
        match self.limits.load().limit(kind, &principal.name, client_id) {
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "casts of floats saturate"
            )]
            Some((limit, _)) => self.windows.client.burst(limit) as usize,
            None => usize::MAX,
        }
    }

    /// Counts the time that a request took; the pause is at most a window long (KIP-124).
    pub fn count_time(&self, principal: &Principal, client_id: &str, took: Duration) -> i32 {
        let percent_seconds = took.as_secs_f64() * 100.0;
        let throttle_time_ms =
            self.with_rate(QuotaKind::Request, principal, client_id, |rate, limit, now_ms, windows| {
                rate.charge(percent_seconds, limit, now_ms, windows, SHORT_DEBT_MAX)
            });
        throttle_time_ms.min(i32::try_from(self.windows.client.length_ms).unwrap_or(i32::MAX))
    }

    /// Charges the measure of a client who has a limit: it is given with the limit, the time and the windows.
    fn with_rate(
        &self,
        kind: QuotaKind,
        principal: &Principal,
        client_id: &str,
        charge: impl FnOnce(&mut Rate, f64, u64, Windows) -> i32,
    ) -> i32 {
        let limits = self.limits.load();
        let Some((limit, sharers)) = limits.limit(kind, &principal.name, client_id) else { return 0 };
        let (now_ms, windows) = (self.now_ms(), self.windows.client);
        let mut rates = self.rates.lock();
        let is_idle = |rate: &Rate| now_ms.saturating_sub(rate.last_ms()) >= windows.memory_ms();
        let rate = rates.entry((kind, sharers), || (kind, Arc::clone(&principal.name)), now_ms, is_idle);
        charge(rate, limit, now_ms, windows)
    }

    /// Begins counting what a request changes; see `changes`.
    pub fn mutations(self: &Arc<Self>, principal: &Principal, client_id: &str, strict: bool) -> Mutations {
        let limits = self.limits.load();
        let limit = limits.limit(QuotaKind::ControllerMutation, &principal.name, client_id);
        Mutations {
            quotas: Arc::clone(self),
            user: Arc::clone(&principal.name),
            limit,
            strict,
            throttle_time_ms: 0,
        }
    }

    /// Counts changes to settings through the Kafka protocol, and returns how long the client must be quiet, in milliseconds. `Err`: they
    /// must be refused. Kafka's clients do not try these requests again, so that happens only to one that keeps going despite a large debt.
    pub fn count_settings(
        self: &Arc<Self>,
        principal: &Principal,
        client_id: &str,
        changes: u32,
    ) -> Result<i32, i32> {
        let mut mutations = self.mutations(principal, client_id, false);
        let is_few = |rate: &mut Rate, _: f64, now_ms: u64, windows: Windows| {
            rate.try_charge(f64::from(changes), SETTINGS_IN_DEBT_PER_SECOND, now_ms, windows)
        };
        let is_admitted = mutations.try_take(changes)
            || self.with_rate(QuotaKind::ControllerMutation, principal, client_id, is_few) == 0
                && mutations.take_up_to(changes, i32::MAX);
        if is_admitted { Ok(mutations.throttle_time_ms()) } else { Err(mutations.throttle_time_ms()) }
    }

    /// Counts a new connection of an address; `false`: it is one too many.
    pub fn admits_connection(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let Some(limit) = self.limits.load().address_limit(address) else { return true };
        let (now_ms, windows) = (self.now_ms(), self.windows.client);
        let mut addresses = self.addresses.lock();
        let is_idle = |rate: &Rate| now_ms.saturating_sub(rate.last_ms()) >= windows.memory_ms();
        let rate = addresses.entry(address, || (), now_ms, is_idle);
        // One that is not served does not make the next wait longer.
        rate.try_charge(1.0, limit, now_ms, windows) == 0
    }
}

/// The changes of one request to the metadata (KIP-599).
pub struct Mutations {
    quotas: Arc<Quotas>,
    user: Arc<str>,
    limit: Option<(f64, Sharers)>,
    /// The client's version of the request knows THROTTLING_QUOTA_EXCEEDED; an older one is slowed down first.
    strict: bool,
    throttle_time_ms: i32,
}

impl Mutations {
    /// Counts changes that belong together; `false`: they must be refused with THROTTLING_QUOTA_EXCEEDED.
    pub fn try_take(&mut self, changes: u32) -> bool {
        self.take_up_to(changes, if self.strict { 0 } else { MUTATION_DEBT_MS_MAX })
    }

    fn take_up_to(&mut self, changes: u32, debt_ms_max: i32) -> bool {
        let Some((limit, sharers)) = &self.limit else { return true };
        let (now_ms, windows) = (self.quotas.now_ms(), self.quotas.windows.controller);
        let mut buckets = self.quotas.buckets.lock();
        let is_idle = |bucket: &TokenBucket| now_ms.saturating_sub(bucket.last_ms()) >= windows.memory_ms();
        let kind = QuotaKind::ControllerMutation;
        let key = (kind, sharers.clone());
        let bucket = buckets.entry(key, || (kind, Arc::clone(&self.user)), now_ms, is_idle);
        self.throttle_time_ms = bucket.throttle_time_ms(*limit, now_ms, windows);
        if self.throttle_time_ms > debt_ms_max {
            return false;
        }
        bucket.take(f64::from(changes), *limit, now_ms, windows);
        if !self.strict {
            self.throttle_time_ms = bucket.throttle_time_ms(*limit, now_ms, windows);
        }
        true
    }

    /// What the answer says and the connection keeps, in milliseconds.
    pub fn throttle_time_ms(&self) -> i32 {
        self.throttle_time_ms
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::image::LogIndex;
    use ottla_proto::metadata as records;
    use ottla_proto::metadata::metadata_record::Record;

    use super::*;

    fn limited(entity: &[(&str, Option<&str>)], key: &str, limit: f64) -> Arc<Quotas> {
        let quotas = Quotas::new(QuotaWindows::default());
        let mut limits = QuotaLimits::default();
        limits.set(entity, key, limit);
        quotas.publish(limits);
        quotas
    }

    #[test]
    fn a_user_shares_its_limit_and_others_have_none() {
        let quotas = limited(&[("user", Some("u"))], "producer_byte_rate", 10_000.0);
        let (u, v) = (Principal::user("u"), Principal::user("v"));
        assert_eq!(quotas.count_bytes(QuotaKind::Produce, &u, "a", 60_000), 0);
        assert!(quotas.count_bytes(QuotaKind::Produce, &u, "b", 60_000) > 0);
        assert_eq!(quotas.count_bytes(QuotaKind::Produce, &v, "b", 600_000), 0);
        assert_eq!(quotas.count_bytes(QuotaKind::Fetch, &u, "b", 600_000), 0);
        assert_eq!(quotas.burst_bytes(QuotaKind::Produce, &u, "a"), 100_000);
        assert_eq!(quotas.burst_bytes(QuotaKind::Fetch, &u, "a"), usize::MAX);
        // A limit that is raised lets go at once.
        let mut limits = QuotaLimits::default();
        limits.set(&[("user", Some("u"))], "producer_byte_rate", 1e9);
        quotas.publish(limits);
        assert_eq!(quotas.count_bytes(QuotaKind::Produce, &u, "b", 1), 0);
    }

    #[test]
    fn what_is_not_sent_is_not_counted() {
        let quotas = limited(&[("client-id", Some("c"))], "consumer_byte_rate", 10_000.0);
        let u = Principal::user("u");
        let ask = |bytes| quotas.try_count_bytes(QuotaKind::Fetch, &u, "c", bytes);
        assert_eq!(ask(60_000), 0);
        assert!((0..100).all(|_| ask(60_000) > 0));
        assert_eq!(ask(39_000), 0);
    }

    #[test]
    fn a_limit_that_is_taken_away_takes_its_debts_along() {
        let quotas = limited(&[("user", None)], "producer_byte_rate", 10.0);
        let u = Principal::user("u");
        let produce = || quotas.count_bytes(QuotaKind::Produce, &u, "c", 100_000);
        assert!(produce() > 0);
        let limits = |entity: &[(&str, Option<&str>)], limit| {
            let mut limits = QuotaLimits::default();
            limits.set(entity, "producer_byte_rate", limit);
            quotas.publish(limits);
        };
        // The same user's by another name: what was counted stays.
        limits(&[("user", Some("u"))], 10_000.0);
        assert!(produce() > 0);
        limits(&[("user", Some("v"))], 10_000.0);
        assert_eq!(produce(), 0);
        limits(&[("user", Some("u"))], 10_000.0);
        assert_eq!(produce(), 0);
    }

    #[test]
    fn time_is_limited_and_the_pause_short() {
        let quotas = limited(&[("client-id", Some("c"))], "request_percentage", 1.0);
        let u = Principal::user("u");
        assert_eq!(quotas.count_time(&u, "c", Duration::from_millis(50)), 0);
        assert_eq!(quotas.count_time(&u, "c", Duration::from_secs(60)), 1_000);
        assert_eq!(quotas.count_time(&u, "d", Duration::from_secs(60)), 0);
    }

    #[test]
    fn new_clients_are_refused_and_old_ones_slowed_down() {
        let quotas = limited(&[("client-id", Some("c"))], "controller_mutation_rate", 1.0);
        let u = Principal::user("u");
        let mut first = quotas.mutations(&u, "c", true);
        assert!(first.try_take(30) && first.throttle_time_ms() == 0);
        let mut second = quotas.mutations(&u, "c", true);
        assert!(!second.try_take(1) && second.throttle_time_ms() > 0);
        let mut old = quotas.mutations(&u, "c", false);
        assert!(old.try_take(1) && old.throttle_time_ms() > 0);
        assert!(quotas.mutations(&u, "other", true).try_take(1_000));
    }

    #[test]
    fn a_client_that_never_waits_is_refused_in_the_end() {
        let u = Principal::user("u");
        let quotas = limited(&[("user", Some("u"))], "producer_byte_rate", 100_000.0);
        let taken = (0..100).filter(|_| quotas.count_produced(&u, "c", 900_000, true).is_ok()).count();
        assert_eq!(taken, 5, "the burst, three more, and the request that has exceeded them");
        assert!(quotas.count_produced(&u, "c", 1, true).is_err_and(|wait_ms| wait_ms > 0));
        assert!(quotas.count_produced(&u, "c", 1, false).is_ok());
        let quotas = limited(&[("user", Some("u"))], "controller_mutation_rate", 1.0);
        assert_eq!((0..100).filter(|_| quotas.mutations(&u, "c", false).try_take(20)).count(), 4);
    }

    #[test]
    fn a_client_with_a_large_debt_can_change_only_a_few_settings() {
        let quotas = limited(&[("user", Some("u"))], "controller_mutation_rate", 10.0);
        let u = Principal::user("u");
        assert!(quotas.mutations(&u, "c", true).try_take(30_000));
        let admitted = (0..1_000).filter(|_| quotas.count_settings(&u, "c", 1).is_ok()).count();
        assert!((9..100).contains(&admitted), "{admitted}");
        assert!(quotas.count_settings(&u, "c", 100).is_err_and(|wait_ms| wait_ms > MUTATION_DEBT_MS_MAX));
        assert_eq!(quotas.count_settings(&Principal::user("v"), "c", 100), Ok(0));
    }

    #[test]
    fn connections_above_the_rate_are_not_admitted() {
        let quotas = limited(&[("ip", Some("127.0.0.2"))], "connection_creation_rate", 1.0);
        let (one, other) = (IpAddr::from([127, 0, 0, 2]), IpAddr::from([127, 0, 0, 1]));
        let admitted = (0..25).filter(|_| quotas.admits_connection(one)).count();
        assert!((9..=11).contains(&admitted), "{admitted}");
        assert!((0..25).all(|_| quotas.admits_connection(other)));
    }

    #[test]
    fn a_limit_counts_when_its_image_comes_and_ends_with_it() {
        let quotas = Quotas::new(QuotaWindows::default());
        let mut image = MetadataImage::default();
        let mut apply = |index, value| {
            let entity =
                records::QuotaEntityPart { r#type: "user".to_owned(), name: Some("alice".to_owned()) };
            let key = "producer_byte_rate".to_owned();
            let record = records::ClientQuotaRecord { entity: vec![entity], key, value };
            let records = [records::MetadataRecord { record: Some(Record::ClientQuota(record)) }];
            let (next, delta) = image.apply(LogIndex(index), &records).unwrap();
            quotas.apply_image(&next, Some(&delta));
            image = next;
            quotas.is_limited(QuotaKind::Produce, &Principal::user("alice"), "c")
        };
        assert!(apply(0, Some(10.0)));
        assert!(!apply(1, None));
    }

    #[test]
    fn the_client_ids_of_one_user_do_not_put_another_into_debt() {
        let quotas = limited(&[("client-id", None)], "producer_byte_rate", 10_000.0);
        let (eve, bob) = (Principal::user("eve"), Principal::user("bob"));
        let produce =
            |user, client_id: &str, bytes| quotas.count_bytes(QuotaKind::Produce, user, client_id, bytes);
        for number in 0..100_000 {
            produce(&eve, &number.to_string(), 1);
        }
        assert!(produce(&eve, "one more", 1_000_000) > 0);
        assert_eq!(produce(&bob, "new", 1), 0);
    }
}
