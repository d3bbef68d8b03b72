//! Limits the memory that groups need for their members and offsets, transactional ids for their transactions, and share-partitions and
//! their states, on this broker.
//!
//! Each counts against one client, by default an address. One client can use half of the memory, so that it does not keep out all others.
//! That alone is not enough: the log does not say whose its entries are, so after a load the same client could take the other half. The
//! last quarter is therefore only for clients that have little compared with what is free.

use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;

use ottla_wire::text::Text;
use parking_lot::Mutex;

use ottla_link::log_limit::LogLimit;
use ottla_security::entrance::network;

/// This part of the memory is kept for clients that have little.
const RESERVE: usize = 4;
/// A client has little if it has less than this part of what is free. So each one that takes all it can leaves most to the next.
const LITTLE: usize = 16;
/// A broker warns when a client has less than this part of the limit left.
const LOW: usize = 1_024;

/// The memory of all groups here, or of all transactional ids. `C` tells clients apart.
#[derive(Debug)]
pub struct ClientMemory<C = IpAddr> {
    /// Names them and the limit in the log.
    of: &'static str,
    max_bytes: usize,
    needed: Mutex<Needed<C>>,
}

#[derive(Debug)]
struct Needed<C> {
    bytes: usize,
    by_client: HashMap<C, usize>,
}

/// What one needs, and the client that it counts against. Of one that was read from the log, that is not known.
#[derive(Debug, Clone)]
struct Need<C> {
    bytes: usize,
    client: Option<C>,
}

impl<C> Need<C> {
    const NONE: Self = Self { bytes: 0, client: None };
}

impl<C: Clone + Eq + Hash + Debug> ClientMemory<C> {
    /// Nothing is needed yet. `of` names the entries and the limit in the log.
    pub(crate) fn new(of: &'static str, max_bytes: usize) -> Arc<Self> {
        Arc::new(Self { of, max_bytes, needed: Mutex::new(Needed { bytes: 0, by_client: HashMap::new() }) })
    }

    /// What all need now, and what they may need, in bytes.
    pub fn needed_and_max(&self) -> (usize, usize) {
        (self.needed.lock().bytes, self.max_bytes)
    }

    /// What they may need more because of a client.
    fn left(&self, client: Option<&C>) -> usize {
        let left = {
            let needed = self.needed.lock();
            let own = client.and_then(|client| needed.by_client.get(client)).copied().unwrap_or(0);
            let free = self.max_bytes.saturating_sub(needed.bytes);
            let for_anybody = free.saturating_sub(self.max_bytes / RESERVE);
            let of_reserve = (free / LITTLE).saturating_sub(own);
            for_anybody.max(of_reserve).min((self.max_bytes / 2).saturating_sub(own))
        };
        if left <= self.max_bytes / LOW {
            static FULL: LogLimit = LogLimit::of_troubles();
            if let Some(left_out) = FULL.line(&(self.of, client)) {
                let (needed_bytes, max_bytes) = self.needed_and_max();
                let of = self.of;
                tracing::warn!(
                    ?client,
                    needed_bytes,
                    max_bytes,
                    left_out,
                    "there is almost no memory left for {of} of this client"
                );
            }
        }
        left
    }

    fn replace(&self, before: &Need<C>, after: &Need<C>) {
        let mut needed = self.needed.lock();
        needed.bytes = needed.bytes - before.bytes + after.bytes;
        if let Some(client) = &after.client {
            *needed.by_client.entry(client.clone()).or_default() += after.bytes;
        }
        if let Some(client) = &before.client
            && let Some(bytes) = needed.by_client.get_mut(client)
        {
            *bytes -= before.bytes;
            if *bytes == 0 {
                needed.by_client.remove(client);
            }
        }
    }
}

impl ClientMemory {
    /// Takes memory for a client, if it has any left.
    pub(crate) fn take(self: &Arc<Self>, address: Option<IpAddr>, bytes: usize) -> Option<Taken> {
        (self.left(address.as_ref()) > 0).then(|| {
            let need = Need { bytes, client: address };
            self.replace(&Need::NONE, &need);
            Taken { all: Arc::clone(self), need }
        })
    }
}

/// Memory that one thing needs. Dropping it gives the memory back.
#[derive(Debug)]
pub(crate) struct Taken {
    all: Arc<ClientMemory>,
    need: Need<IpAddr>,
}

impl Taken {
    /// Whether its client has the memory for it to need so many bytes.
    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        bytes <= self.need.bytes || bytes - self.need.bytes <= self.all.left(self.need.client.as_ref())
    }

    /// Takes note of what it needs now.
    pub(crate) fn note(&mut self, bytes: usize) {
        if bytes != self.need.bytes {
            let after = Need { bytes, client: self.need.client };
            self.all.replace(&self.need, &after);
            self.need = after;
        }
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        self.all.replace(&self.need, &Need::NONE);
    }
}

/// The part of one partition of a coordinator's topic. Dropping it gives the memory back.
#[derive(Debug)]
pub struct ShardMemory<C: Clone + Eq + Hash + Debug = IpAddr> {
    all: Arc<ClientMemory<C>>,
    needs: HashMap<Text, Need<C>>,
}

impl ShardMemory {
    /// The address that a client's groups count against. Kafka writes a slash in front of it.
    pub(crate) fn address_of(client_host: Option<&str>) -> Option<IpAddr> {
        client_host?.trim_start_matches('/').parse().ok().map(network)
    }
}

impl<C: Clone + Eq + Hash + Debug> ShardMemory<C> {
    pub(crate) fn new(all: &Arc<ClientMemory<C>>) -> Self {
        Self { all: Arc::clone(all), needs: HashMap::new() }
    }

    /// How many more bytes may be needed because of a client.
    pub(crate) fn left(&self, client: Option<C>) -> usize {
        self.all.left(client.as_ref())
    }

    /// The client that a group or transactional id counts against now.
    pub(crate) fn client(&self, name: &str) -> Option<C> {
        self.needs.get(name)?.client.clone()
    }

    /// Takes note of what groups or transactional ids need now. Those that have grown count against `client` from now on.
    pub(crate) fn note(&mut self, needs: Vec<(Text, usize)>, client: Option<C>) {
        for (name, bytes) in needs {
            let none = Need::NONE;
            let before = self.needs.get(&name).unwrap_or(&none);
            if bytes == before.bytes {
                continue;
            }
            let grown_by = client.as_ref().filter(|_| bytes > before.bytes);
            let after =
                Need { bytes, client: grown_by.or(before.client.as_ref()).filter(|_| bytes > 0).cloned() };
            self.all.replace(before, &after);
            if bytes == 0 {
                self.needs.remove(&name);
            } else {
                self.needs.insert(name, after);
            }
        }
    }

    /// This broker does not coordinate them any more.
    pub(crate) fn clear(&mut self) {
        for need in std::mem::take(&mut self.needs).into_values() {
            self.all.replace(&need, &Need::NONE);
        }
    }
}

impl<C: Clone + Eq + Hash + Debug> Drop for ShardMemory<C> {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needs(group: &str, bytes: usize) -> Vec<(Text, usize)> {
        vec![(Text::from(group), bytes)]
    }

    #[test]
    fn a_client_takes_no_more_until_it_gives_some_back() {
        let all = <ClientMemory>::new("tests", 1_000);
        let address = |host: &str| ShardMemory::address_of(Some(host));
        let (one, other) = (address("/10.0.0.1"), address("/10.0.0.2"));
        let taken = all.take(one, 500).unwrap();
        assert!(all.take(one, 1).is_none() && all.take(other, 1).is_some());
        drop(taken);
        assert!(all.take(one, 1).is_some());
    }

    #[test]
    fn one_address_can_use_half_and_all_get_it_back() {
        let all = <ClientMemory>::new("tests", 1_000);
        let address = |host: &str| ShardMemory::address_of(Some(host));
        let (one, other) = (address("/10.0.0.1"), address("/10.0.0.2"));
        assert!(one.is_some() && address("/fd00::1") == address("/fd00::2"));
        let (mut shard, mut second) = (ShardMemory::new(&all), ShardMemory::new(&all));
        shard.note(needs("a", 300), one);
        second.note(needs("b", 200), one);
        assert_eq!((shard.left(one), shard.left(other), shard.left(None)), (0, 250, 250));
        // A group that shrinks still counts against the same client, even if another client made it shrink.
        shard.note(needs("a", 100), other);
        assert_eq!((second.left(one), second.left(other)), (200, 450));
        shard.note(needs("a", 700), other);
        assert_eq!((second.left(one), second.left(other)), (0, 0));
        shard.note(needs("a", 0), None);
        drop(second);
        assert_eq!(all.needed_and_max(), (0, 1_000));
        assert!(all.needed.lock().by_client.is_empty());
    }

    #[test]
    fn a_client_that_takes_all_it_can_after_each_load_leaves_memory_for_others() {
        let all = ClientMemory::<&str>::new("tests", 1 << 30);
        let mut loaded_bytes = 0;
        for _ in 0..50 {
            let mut shard = ShardMemory::new(&all);
            shard.note(needs("loaded", loaded_bytes), None);
            let taken_bytes = shard.left(Some("eve"));
            shard.note(needs("new", taken_bytes), Some("eve"));
            loaded_bytes += taken_bytes;
            assert_eq!(shard.left(Some("eve")), 0);
            assert!(shard.left(Some("bob")) > 500_000);
        }
    }
}
