//! Limits the memory that groups need for their members, transactional ids for their transactions, and share-partitions, on this broker.
//!
//! Each counts against the address whose client last made it grow. One address can use half of the memory, so that a single client
//! does not keep out all others.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use ottla_wire::text::Text;
use parking_lot::Mutex;

use ottla_link::log_limit::LogLimit;
use ottla_security::entrance::network;

/// The memory of all groups here, or of all transactional ids.
#[derive(Debug)]
pub struct ClientMemory {
    /// Names them and the limit in the log.
    of: &'static str,
    max_bytes: usize,
    needed: Mutex<Needed>,
}

#[derive(Debug, Default)]
struct Needed {
    bytes: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// What one needs, and the address that it counts against. Of one that was read from the log, that is not known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Need {
    bytes: usize,
    address: Option<IpAddr>,
}

impl ClientMemory {
    /// Nothing is needed yet. `of` names the entries and the limit in the log.
    pub(crate) fn new(of: &'static str, max_bytes: usize) -> Arc<Self> {
        Arc::new(Self { of, max_bytes, needed: Mutex::default() })
    }

    /// What all need now, and what they may need, in bytes.
    pub fn needed_and_max(&self) -> (usize, usize) {
        (self.needed.lock().bytes, self.max_bytes)
    }

    /// What they may need more because of a client.
    fn left(&self, address: Option<IpAddr>) -> usize {
        let left = {
            let needed = self.needed.lock();
            let own = address.and_then(|address| needed.by_address.get(&address)).copied().unwrap_or(0);
            self.max_bytes.saturating_sub(needed.bytes).min((self.max_bytes / 2).saturating_sub(own))
        };
        if left == 0 {
            static FULL: LogLimit = LogLimit::of_troubles();
            if let Some(left_out) = FULL.line(&(self.of, address)) {
                let (needed_bytes, max_bytes) = self.needed_and_max();
                let of = self.of;
                tracing::warn!(
                    ?address,
                    needed_bytes,
                    max_bytes,
                    left_out,
                    "no memory left for {of} of this client"
                );
            }
        }
        left
    }

    /// Takes memory for a client, if it has any left.
    pub(crate) fn take(self: &Arc<Self>, address: Option<IpAddr>, bytes: usize) -> Option<Taken> {
        (self.left(address) > 0).then(|| {
            let need = Need { bytes, address };
            self.replace(Need::default(), need);
            Taken { all: Arc::clone(self), need }
        })
    }

    fn replace(&self, before: Need, after: Need) {
        let mut needed = self.needed.lock();
        needed.bytes = needed.bytes - before.bytes + after.bytes;
        if let Some(address) = after.address {
            *needed.by_address.entry(address).or_default() += after.bytes;
        }
        if let Some(address) = before.address
            && let Some(bytes) = needed.by_address.get_mut(&address)
        {
            *bytes -= before.bytes;
            if *bytes == 0 {
                needed.by_address.remove(&address);
            }
        }
    }
}

/// Memory that one thing needs. Dropping it gives the memory back.
#[derive(Debug)]
pub(crate) struct Taken {
    all: Arc<ClientMemory>,
    need: Need,
}

impl Drop for Taken {
    fn drop(&mut self) {
        self.all.replace(self.need, Need::default());
    }
}

/// The part of one partition of a coordinator's topic. Dropping it gives the memory back.
#[derive(Debug)]
pub struct ShardMemory {
    all: Arc<ClientMemory>,
    needs: HashMap<Text, Need>,
}

impl ShardMemory {
    pub(crate) fn new(all: &Arc<ClientMemory>) -> Self {
        Self { all: Arc::clone(all), needs: HashMap::new() }
    }

    /// The address that a client's groups count against. Kafka writes a slash in front of it.
    pub(crate) fn address_of(client_host: Option<&str>) -> Option<IpAddr> {
        client_host?.trim_start_matches('/').parse().ok().map(network)
    }

    /// How many more bytes may be needed because of a client.
    pub(crate) fn left(&self, address: Option<IpAddr>) -> usize {
        self.all.left(address)
    }

    /// The address that a group or transactional id counts against now.
    pub(crate) fn address(&self, name: &str) -> Option<IpAddr> {
        self.needs.get(name)?.address
    }

    /// Takes note of what groups or transactional ids need now. `address`: of the client whose request changed them.
    pub(crate) fn note(&mut self, needs: Vec<(Text, usize)>, address: Option<IpAddr>) {
        for (name, bytes) in needs {
            let before = self.needs.get(&name).copied().unwrap_or_default();
            if bytes == before.bytes {
                continue;
            }
            let grown_by = address.filter(|_| bytes > before.bytes);
            let after = Need { bytes, address: grown_by.or(before.address).filter(|_| bytes > 0) };
            self.all.replace(before, after);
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
            self.all.replace(need, Need::default());
        }
    }
}

impl Drop for ShardMemory {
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
        let all = ClientMemory::new("tests", 1_000);
        let address = |host: &str| ShardMemory::address_of(Some(host));
        let (one, other) = (address("/10.0.0.1"), address("/10.0.0.2"));
        let taken = all.take(one, 500).unwrap();
        assert!(all.take(one, 1).is_none() && all.take(other, 1).is_some());
        drop(taken);
        assert!(all.take(one, 1).is_some());
    }

    #[test]
    fn one_address_can_use_half_and_all_get_it_back() {
        let all = ClientMemory::new("tests", 1_000);
        let address = |host: &str| ShardMemory::address_of(Some(host));
        let (one, other) = (address("/10.0.0.1"), address("/10.0.0.2"));
        assert!(one.is_some() && address("/fd00::1") == address("/fd00::2"));
        let (mut shard, mut second) = (ShardMemory::new(&all), ShardMemory::new(&all));
        shard.note(needs("a", 300), one);
        second.note(needs("b", 200), one);
        assert_eq!((shard.left(one), shard.left(other), shard.left(None)), (0, 500, 500));
        // A group that shrinks still counts against the same client, even if another client made it shrink.
        shard.note(needs("a", 100), other);
        assert_eq!((second.left(one), second.left(other)), (200, 500));
        shard.note(needs("a", 700), other);
        assert_eq!((second.left(one), second.left(other)), (100, 0));
        shard.note(needs("a", 0), None);
        drop(second);
        assert_eq!(all.needed_and_max(), (0, 1_000));
        assert!(all.needed.lock().by_address.is_empty());
    }
}
