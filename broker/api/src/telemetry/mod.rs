//! Metrics that clients push (KIP-714): which clients should send which metrics and how often, and the received values for
//! `/metrics`.
//!
//! | module | contents |
//! |---|---|
//! | `subscriptions` | finds the clients that a subscription applies to |
//! | `received` | reads pushed metrics, with limits |
//!
//! Clients can send anything. So there are limits for how many clients we remember, how often they can send, and how much we keep
//! of one.

mod received;
mod subscriptions;

use std::collections::HashMap;
use std::fmt::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::image::MetadataImage;
use ottla_security::turns::Turns;
use ottla_wire::compression::{Codec, decompress};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::id::ShownId;
use parking_lot::Mutex;
use uuid::Uuid;

use received::Series;
pub use subscriptions::ClientAttributes;
use subscriptions::{Subscription, Subscriptions};

/// Clients that are remembered; who has been silent longest is forgotten first.
const CLIENTS_MAX: usize = 2_000;
/// Clients that the metrics page shows.
const CLIENTS_SHOWN_MAX: usize = 200;
/// A client that has missed so many pushes is taken to be gone.
const MISSED_PUSHES_MAX: u64 = 3;
/// Decompressed, a push may be this many times larger than `telemetry.max.bytes`. Decoded, a byte of it can take 44.
const DECOMPRESSION_FACTOR_MAX: usize = 2;
/// What clients may compress with, the best first: Zstandard, LZ4, gzip, Snappy.
pub const COMPRESSION_TYPES: [i8; 4] = [4, 3, 1, 2];

/// The last value of each series of a client. The page of metrics shares it, and is written without the lock that requests take.
type Values = Arc<HashMap<String, Series>>;

/// One client, by the id that it was given.
#[derive(Debug)]
struct Instance {
    /// What it calls itself, as the page of metrics writes it.
    client: Arc<str>,
    subscription: Subscription,
    last_get_ms: Option<u64>,
    last_push_ms: Option<u64>,
    /// It may ask again at once after an error that asking mends.
    may_hurry: bool,
    is_terminating: bool,
    series: Values,
}

impl Instance {
    fn last_seen_ms(&self) -> u64 {
        self.last_get_ms.max(self.last_push_ms).unwrap_or(0)
    }

    fn interval_ms(&self) -> u64 {
        u64::try_from(self.subscription.interval_ms).unwrap_or(0)
    }

    fn has_waited(&self, since_ms: Option<u64>, now_ms: u64) -> bool {
        since_ms.is_none_or(|since_ms| now_ms.saturating_sub(since_ms) >= self.interval_ms())
    }
}

/// What a client is told to push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Told {
    /// The client instance ID.
    pub instance: Uuid,
    /// Changes with the subscription.
    pub subscription_id: i32,
    /// How often the client is to send metrics.
    pub interval_ms: i32,
    /// Prefixes of names; one empty prefix: all.
    pub metrics: Vec<String>,
}

/// One push, without its bytes.
#[derive(Debug, Clone, Copy)]
pub struct Push {
    /// The client instance ID.
    pub instance: Uuid,
    /// The subscription that the client goes by.
    pub subscription_id: i32,
    /// The client stops, and these are its last metrics.
    pub is_terminating: bool,
    /// Of the metrics.
    pub compression_type: i8,
}

/// The clients that push their metrics to this broker.
#[derive(Debug)]
pub struct Telemetry {
    /// `telemetry.max.bytes`.
    bytes_max: usize,
    /// Only one push at a time is decoded, because it can take 100 MB of memory. Users take turns.
    pub turns: Turns,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    subscriptions: Arc<Subscriptions>,
    instances: HashMap<Uuid, Instance>,
}

impl Telemetry {
    /// No client is known yet. `bytes_max`: the largest push.
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, turns: Turns::default(), state: Mutex::default() }
    }

    /// Bytes of one push, at most.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// GetTelemetrySubscriptions: what this client is to push. Nil asks for an id.
    pub fn subscribe(
        &self,
        image: &MetadataImage,
        instance: Uuid,
        attributes: &ClientAttributes,
        now_ms: u64,
    ) -> Result<Told, ErrorCode> {
        let id = if instance.is_nil() { Uuid::new_v4() } else { instance };
        let subscription = self.subscription(image, id, attributes);
        let mut state = self.state.lock();
        let instance = state.instance(id, attributes, subscription);
        let last_ms = instance.last_get_ms.max(instance.last_push_ms);
        if !instance.may_hurry && !instance.has_waited(last_ms, now_ms) {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        instance.last_get_ms = Some(now_ms);
        instance.may_hurry = false;
        Ok(Told {
            instance: id,
            subscription_id: instance.subscription.id,
            interval_ms: instance.subscription.interval_ms,
            metrics: instance.subscription.metrics.clone(),
        })
    }

    /// PushTelemetry.
    pub fn push(
        &self,
        image: &MetadataImage,
        push: Push,
        attributes: &ClientAttributes,
        metrics: &Bytes,
        now_ms: u64,
    ) -> Result<(), ErrorCode> {
        if push.instance.is_nil() {
            return Err(ErrorCode::InvalidRequest);
        }
        let is_wanted = self.admit(image, push, attributes, metrics.len(), now_ms)?;
        if metrics.is_empty() || !is_wanted {
            return Ok(());
        }
        let limit = self.bytes_max.saturating_mul(DECOMPRESSION_FACTOR_MAX);
        let plain = match Codec::from_attributes(i16::from(push.compression_type)) {
            Ok(Codec::None) => metrics.clone(),
            Ok(codec) => decompress(codec, metrics, limit).map_err(|_| ErrorCode::InvalidRecord)?,
            Err(_) => return Err(ErrorCode::UnsupportedCompressionType),
        };
        let received = received::read(plain).map_err(|_| ErrorCode::InvalidRecord)?;
        let mut state = self.state.lock();
        if let Some(instance) = state.instances.get_mut(&push.instance) {
            received::merge(Arc::make_mut(&mut instance.series), received);
        }
        Ok(())
    }

    /// Returns whether a subscription asks for any metrics of the client. If not, they are not kept.
    fn admit(
        &self,
        image: &MetadataImage,
        push: Push,
        attributes: &ClientAttributes,
        length: usize,
        now_ms: u64,
    ) -> Result<bool, ErrorCode> {
        let subscription = self.subscription(image, push.instance, attributes);
        let mut state = self.state.lock();
        let instance = state.instance(push.instance, attributes, subscription);
        if instance.is_terminating {
            return Err(ErrorCode::InvalidRequest);
        }
        let is_answer = instance.last_get_ms.is_some() && instance.last_get_ms > instance.last_push_ms;
        let is_due = is_answer || instance.has_waited(instance.last_push_ms, now_ms);
        if is_due {
            instance.last_push_ms = Some(now_ms);
        } else if !push.is_terminating {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        if push.subscription_id != instance.subscription.id {
            instance.may_hurry = true;
            return Err(ErrorCode::UnknownSubscriptionId);
        }
        let is_known = push.compression_type == 0 || COMPRESSION_TYPES.contains(&push.compression_type);
        if !is_known {
            instance.may_hurry = true;
            return Err(ErrorCode::UnsupportedCompressionType);
        }
        if length > self.bytes_max {
            return Err(ErrorCode::TelemetryTooLarge);
        }
        instance.is_terminating = push.is_terminating;
        Ok(!instance.subscription.metrics.is_empty())
    }

    /// What the subscriptions now say for a client. To compare a client with them can take a while, so no lock is held.
    fn subscription(&self, image: &MetadataImage, id: Uuid, attributes: &ClientAttributes) -> Subscription {
        let subscriptions = {
            let mut state = self.state.lock();
            if let Some(new) = Subscriptions::changed(&state.subscriptions, image) {
                state.subscriptions = Arc::new(new);
            }
            Arc::clone(&state.subscriptions)
        };
        subscriptions.of(id, attributes)
    }

    /// The clients that the page shows, those first that were heard of last; of clients that are gone nothing.
    fn shown(&self, now_ms: u64) -> Vec<(Uuid, Arc<str>, Values)> {
        let is_here = |one: &Instance| {
            let silent_ms = now_ms.saturating_sub(one.last_seen_ms());
            !one.is_terminating && silent_ms <= one.interval_ms().saturating_mul(MISSED_PUSHES_MAX)
        };
        let state = self.state.lock();
        let shown = state.instances.iter().filter(|(_, one)| is_here(one) && !one.series.is_empty());
        let mut shown: Vec<_> = shown.collect();
        shown.sort_by_key(|(id, one)| (std::cmp::Reverse(one.last_seen_ms()), **id));
        shown.truncate(CLIENTS_SHOWN_MAX);
        shown.into_iter().map(|(id, one)| (*id, Arc::clone(&one.client), Arc::clone(&one.series))).collect()
    }

    /// What came, as Prometheus reads it.
    pub fn page(&self, now_ms: u64) -> String {
        let mut text = String::from(
            "# HELP ottla_client_metric Last value of each metric that clients push, with the client's own name for it.\n\
             # TYPE ottla_client_metric gauge\n",
        );
        for (id, client, values) in self.shown(now_ms) {
            let id = ShownId(id);
            for (labels, series) in &*values {
                // Writing to a text cannot fail.
                let _ = writeln!(
                    text,
                    "ottla_client_metric{{client_id=\"{client}\",client_instance_id=\"{id}\",{labels}}} {}",
                    received::number(series.value)
                );
            }
        }
        text + "# EOF\n"
    }
}

impl State {
    /// The client as it is known, with the subscription that holds for it now.
    fn instance(
        &mut self,
        id: Uuid,
        attributes: &ClientAttributes,
        subscription: Subscription,
    ) -> &mut Instance {
        if !self.instances.contains_key(&id) {
            self.make_room();
        }
        let client: Arc<str> = received::escaped(&attributes.client_id).into();
        let instance = self.instances.entry(id).or_insert_with(|| Instance {
            client: Arc::clone(&client),
            subscription: subscription.clone(),
            last_get_ms: None,
            last_push_ms: None,
            may_hurry: false,
            is_terminating: false,
            series: Values::default(),
        });
        instance.client = client;
        instance.subscription = subscription;
        instance
    }

    fn make_room(&mut self) {
        if self.instances.len() < CLIENTS_MAX {
            return;
        }
        let oldest = self.instances.iter().min_by_key(|(_, one)| one.last_seen_ms()).map(|(id, _)| *id);
        if let Some(oldest) = oldest {
            self.instances.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests;
