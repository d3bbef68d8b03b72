//! What all HTTP clients of a node share.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use ottla_api::BrokerContext;
use ottla_security::memory::Memory;
use ottla_security::turns::{Asker, Capacity, Taken, Turns};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::{Code, RestError, Result};
use crate::limits::{
    CLIENTS_KEPT, MEMORY_BYTES_MIN, RELAYS_MAX, RELAYS_PER_CLIENT_MAX, REQUESTS_MAX, REQUESTS_PER_CLIENT_MAX,
};
use crate::metrics::Metrics;
use crate::producer::sequences::Producer;
use crate::throttle::Throttle;

pub(crate) struct Node {
    pub(crate) requests: Places,
    pub(crate) relays: Places,
    /// For long computing, and for counting the memory of each client.
    pub(crate) turns: Turns,
    /// A permit for each KiB of large requests and responses.
    memory: Capacity,
    pub(crate) metrics: Metrics,
    users: Mutex<HashMap<String, Arc<User>>>,
}

/// What all requests of a principal share, from whichever address.
#[derive(Default)]
pub(crate) struct User {
    pub(crate) throttle: Throttle,
    pub(crate) idle_producers: Mutex<Vec<Producer>>,
}

impl Node {
    /// The state that belongs to a broker. The port and the console find it here, so a user has the same limits on both.
    pub(crate) fn of(context: &Arc<BrokerContext>) -> Arc<Self> {
        static NODES: Mutex<Vec<(Weak<BrokerContext>, Arc<Node>)>> = Mutex::new(Vec::new());
        let mut nodes = NODES.lock();
        nodes.retain(|(broker, _)| broker.strong_count() > 0);
        if let Some((_, node)) = nodes.iter().find(|(broker, _)| broker.as_ptr() == Arc::as_ptr(context)) {
            return Arc::clone(node);
        }
        let node = Arc::new(Self::new());
        nodes.push((Arc::downgrade(context), Arc::clone(&node)));
        node
    }

    fn new() -> Self {
        Self {
            requests: Places::new(REQUESTS_MAX, REQUESTS_PER_CLIENT_MAX),
            relays: Places::new(RELAYS_MAX, RELAYS_PER_CLIENT_MAX),
            turns: Turns::for_long_steps(),
            memory: Capacity::new(Memory::of_process().max().max(MEMORY_BYTES_MIN) >> 10),
            metrics: Metrics::default(),
            users: Mutex::default(),
        }
    }

    /// Counts bytes for a client and for its user. What Kafka clients hold does not matter here: one of them can keep their memory full
    /// with requests that it does not complete.
    pub(crate) fn take_memory(&self, client: &Asker, bytes: usize) -> Option<(OwnedSemaphorePermit, Taken)> {
        self.turns.count_for_client(client, bytes).zip(self.memory.try_take(client, bytes >> 10))
    }

    pub(crate) fn user(&self, principal: String) -> Arc<User> {
        let mut users = self.users.lock();
        if users.len() >= CLIENTS_KEPT && !users.contains_key(&principal) {
            users.retain(|_, user| Arc::strong_count(user) > 1 || user.throttle.is_pausing());
        }
        Arc::clone(users.entry(principal).or_default())
    }
}

/// A number of places, of which one client, and one user, can have only some.
pub(crate) struct Places {
    all: Capacity,
    per_client: usize,
    clients: Mutex<HashMap<Asker, Arc<Semaphore>>>,
}

/// A place is free again when this is dropped.
pub(crate) type Place = (OwnedSemaphorePermit, Taken);

impl Places {
    pub(crate) fn new(all: usize, per_client: usize) -> Self {
        Self { all: Capacity::new(all), per_client, clients: Mutex::default() }
    }

    fn of(&self, client: &Asker) -> Arc<Semaphore> {
        let mut clients = self.clients.lock();
        if clients.len() >= CLIENTS_KEPT && !clients.contains_key(client) {
            clients.retain(|_, places| Arc::strong_count(places) > 1);
        }
        Arc::clone(clients.entry(client.clone()).or_insert_with(|| Arc::new(Semaphore::new(self.per_client))))
    }

    /// Takes a place if one is free. `what` names the things that take places, for the error.
    pub(crate) fn take(&self, client: &Asker, what: &str) -> Result<Place> {
        let full = |who| Code::TOO_MANY.because(format!("this {who} has too many {what}"));
        let own = self.of(client).try_acquire_owned().map_err(|_| full("client"))?;
        Ok((own, self.all.try_take(client, 1).ok_or_else(|| full("node"))?))
    }

    pub(crate) async fn wait(&self, client: &Asker) -> Result<Place> {
        let own = self.of(client).acquire_owned().await.map_err(|_| RestError::stopping())?;
        Ok((own, self.all.take(client).await.map_err(|_| RestError::stopping())?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn eve(host: usize) -> Asker {
        let address = u32::try_from(host).unwrap().to_be_bytes();
        Asker::new(&ottla_security::Principal::user("eve"), address.into())
    }

    #[test]
    fn one_user_cannot_take_all_places_from_many_addresses() {
        let places = Places::new(8, 1);
        let held: Vec<_> = (0..8).filter_map(|host| places.take(&eve(host), "things").ok()).collect();
        assert_eq!(held.len(), 6);
        assert!(places.take(&Asker::named("bob"), "things").is_ok());
    }

    #[test]
    fn one_client_cannot_take_all_places_and_only_idle_clients_are_forgotten() {
        let places = Places::new(2, 1);
        let first = places.take(&eve(0), "things").unwrap();
        for client in 1..3 * CLIENTS_KEPT {
            drop(places.take(&eve(client), "things").unwrap());
        }
        assert!(places.clients.lock().len() <= CLIENTS_KEPT);
        assert_eq!(
            places.take(&eve(0), "things").unwrap_err().to_string(),
            "this client has too many things"
        );
        let _second = places.take(&eve(1), "things").unwrap();
        assert_eq!(places.take(&eve(2), "things").unwrap_err().to_string(), "this node has too many things");
        drop(first);
        assert!(places.take(&eve(2), "things").is_ok());
    }

    #[test]
    fn one_user_leaves_memory_to_others_whatever_it_holds_on_any_port() {
        let (node, memory) = (Node::new(), Memory::of_process());
        let _of_kafka_requests = memory.charge(memory.max());
        let held: Vec<_> = (0..100).filter_map(|host| node.take_memory(&eve(host), 16 << 20)).collect();
        assert_eq!(held.len() * (16 << 20), memory.max() / 4 * 3);
        assert!(node.take_memory(&Asker::named("bob"), 24 << 20).is_some());
    }
}
