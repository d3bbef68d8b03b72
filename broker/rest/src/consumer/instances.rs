//! The consumer instances of a node. Each belongs to the principal that created it: for everybody else, it does not exist.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use ottla_api::BrokerContext;
use ottla_metadata::config::get_i64;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::member::{Member, follow_pattern};
use super::{Instance, Settings};
use crate::client::Client;
use crate::error::{Code, RestError, Result};
use crate::grace::with_grace;
use crate::limits::CONSUMERS_PER_USER_DIVISOR;
use crate::node::{Place, Places};

/// The principal, the group and the name.
type Key = [String; 3];

pub(crate) struct Instances {
    all: Mutex<HashMap<Key, Arc<Instance>>>,
    places: Places,
    idle_max: Duration,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// When an instance was last used.
pub(super) struct Visits {
    in_progress: usize,
    last_ended: Instant,
}

impl Default for Visits {
    fn default() -> Self {
        Self { in_progress: 0, last_ended: Instant::now() }
    }
}

/// Keeps an instance from expiring during a request.
pub(crate) struct Visit(pub(crate) Arc<Instance>);

impl Drop for Visit {
    fn drop(&mut self) {
        let mut visits = self.0.visits.lock();
        *visits = Visits { in_progress: visits.in_progress - 1, last_ended: Instant::now() };
    }
}

impl Instances {
    pub(crate) fn new(context: &BrokerContext, tasks: TaskTracker, stop: CancellationToken) -> Self {
        let property =
            |name| u32::try_from(get_i64(&context.options.properties, name).max(0)).unwrap_or(u32::MAX);
        let count_max = property("ottla.rest.consumers.max") as usize;
        Self {
            all: Mutex::default(),
            places: Places::new(count_max, count_max.div_ceil(CONSUMERS_PER_USER_DIVISOR)),
            idle_max: Duration::from_millis(property("ottla.rest.consumer.timeout.ms").into()),
            tasks,
            stop,
        }
    }

    pub(crate) fn create(
        self: &Arc<Self>,
        client: &Client,
        group: &str,
        name: &str,
        settings: Settings,
    ) -> Result<()> {
        let key = key(client, group, name);
        let mut all = self.all.lock();
        let Entry::Vacant(entry) = all.entry(key.clone()) else {
            return Err(Code::NAME_TAKEN.because(format!(
                "the consumer instance \"{name}\" already exists; delete it or choose another name"
            )));
        };
        // Only their addresses tell anonymous clients apart.
        let user = client.asker.everywhere().unwrap_or_else(|| client.asker.clone());
        let place =
            self.places.take(&user, "consumer instances; delete some, or raise ottla.rest.consumers.max")?;
        let instance = entry.insert(Arc::new(Instance::new(group, settings, self.stop.child_token())));
        self.tasks.spawn(Arc::clone(self).run(client.clone(), key, Arc::clone(instance), place));
        Ok(())
    }

    pub(crate) fn visit(&self, client: &Client, group: &str, name: &str) -> Result<Visit> {
        let found = self.all.lock().get(&key(client, group, name)).cloned();
        let instance =
            found.filter(|instance| !instance.closing.is_cancelled()).ok_or_else(|| no_instance(client))?;
        instance.visits.lock().in_progress += 1;
        Ok(Visit(instance))
    }

    /// The life of an instance.
    async fn run(self: Arc<Self>, client: Client, key: Key, instance: Arc<Instance>, place: Place) {
        let _closed = instance.closed.clone().drop_guard();
        client.node.metrics.consumers.inc();
        let mut member = Member::new(&client, &instance);
        tokio::select! {
            () = Box::pin(member.run()) => {}
            () = follow_pattern(&client, &instance) => {}
            () = self.expired(&instance) => instance.closing.cancel(),
            () = instance.closing.cancelled() => {}
        }
        self.all.lock().remove(&key);
        // If there is no time to leave, the group notices when the session ends.
        let _ = with_grace(&self.stop, member.leave()).await;
        client.node.metrics.consumers.dec();
        drop(place);
    }

    async fn expired(&self, instance: &Instance) {
        loop {
            let Visits { in_progress, last_ended } = *instance.visits.lock();
            if in_progress == 0 && last_ended.elapsed() >= self.idle_max {
                return;
            }
            sleep_until(if in_progress == 0 { last_ended } else { Instant::now() } + self.idle_max).await;
        }
    }
}

fn key(client: &Client, group: &str, name: &str) -> Key {
    [client.identity.principal.to_string(), group.to_owned(), name.to_owned()]
}

pub(super) fn no_instance(client: &Client) -> RestError {
    let node = client.context.options.node_id;
    Code::NO_INSTANCE
        .because(format!("node {node} has no such consumer instance; use its base_uri, or create it again"))
}
