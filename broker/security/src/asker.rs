//! Who asks: a user, and one of its addresses. Limits and queues are shared out among users first, and then among a user's addresses.
//!
//! A whole company can be one user, so a user can have most of each limit. Those who have not signed in can be anybody, so each of their
//! addresses counts as a user of its own.

use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;

use crate::entrance::network;
use crate::principal::{ANONYMOUS, Principal};

/// The part of a node's limit that one user can have: three quarters. If all applications share a user, they lose little.
pub fn user_share(all: usize) -> usize {
    all - all / 4
}

/// A client: a user at one address. The default is nobody in particular.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Asker {
    /// `None`: it has not signed in.
    user: Option<Arc<str>>,
    address: Option<IpAddr>,
}

impl Asker {
    /// A user at an address.
    pub fn new(user: &Principal, address: IpAddr) -> Self {
        Self { user: signed_in(user), address: Some(address.to_canonical()) }
    }

    /// The same, for an address as requests and ACLs have it.
    pub fn at_host(user: &Principal, host: &str) -> Self {
        Self { user: signed_in(user), address: host.parse().ok().as_ref().map(IpAddr::to_canonical) }
    }

    /// A client that has not logged in yet. All IPv6 addresses of one network are the same.
    pub fn stranger(address: IpAddr) -> Self {
        Self { user: None, address: Some(network(address)) }
    }

    /// Something without an address that takes turns as a user does, such as a topic.
    pub fn named(name: impl Into<Arc<str>>) -> Self {
        Self { user: Some(name.into()), address: None }
    }

    /// Reads what another broker has written with `to_string`.
    pub fn from_broker(text: &str) -> Self {
        let (user, host) = text.rsplit_once('@').unwrap_or((text, ""));
        Self::at_host(&Principal::user(user), host)
    }

    /// The name of its user. `None`: it has not signed in.
    pub fn user(&self) -> Option<&Arc<str>> {
        self.user.as_ref()
    }

    /// `None`: it stands for all addresses, or has none.
    pub fn address(&self) -> Option<IpAddr> {
        self.address
    }

    /// The same client, but all IPv6 addresses of one network count as one. A single host can have all of them, so this is for limits
    /// where each new address would get memory or writes at once. It is not for turns: the network can also have hundreds of machines.
    #[must_use]
    pub fn by_network(self) -> Self {
        Self { address: self.address.map(network), ..self }
    }

    /// The same address, which takes its turns among those of this user.
    pub(crate) fn among(self, user: Arc<str>) -> Self {
        Self { user: Some(user), ..self }
    }

    /// Its user at all addresses. `None`: it has not signed in, so it can be anybody.
    pub fn everywhere(&self) -> Option<Self> {
        self.user.clone().map(Self::named)
    }
}

fn signed_in(user: &Principal) -> Option<Arc<str>> {
    (!user.is_anonymous()).then(|| Arc::clone(&user.name))
}

impl fmt::Display for Asker {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}@", self.user.as_deref().unwrap_or(ANONYMOUS))?;
        self.address.map_or(Ok(()), |address| write!(formatter, "{address}"))
    }
}

/// How much of something each client and each user has. It forgets those that have nothing.
#[derive(Debug, Default)]
pub struct Usage {
    by_client: HashMap<Asker, usize>,
    by_user: HashMap<Arc<str>, usize>,
}

impl Usage {
    /// The client has so much more.
    pub fn add(&mut self, client: &Asker, amount: usize) {
        add(&mut self.by_client, client, amount);
        if let Some(user) = client.user() {
            add(&mut self.by_user, user, amount);
        }
    }

    /// The client has given back what was added for it.
    pub fn subtract(&mut self, client: &Asker, amount: usize) {
        subtract(&mut self.by_client, client, amount);
        if let Some(user) = client.user() {
            subtract(&mut self.by_user, user, amount);
        }
    }

    /// What the client has.
    pub fn of_client(&self, client: &Asker) -> usize {
        self.by_client.get(client).copied().unwrap_or(0)
    }

    /// What its user has at all addresses. If it has not signed in, that is only its own.
    pub fn of_user(&self, client: &Asker) -> usize {
        match client.user() {
            Some(user) => self.by_user.get(user).copied().unwrap_or(0),
            None => self.of_client(client),
        }
    }

    /// A user who has signed in and has more than this.
    pub(super) fn user_above(&self, amount: usize) -> Option<&Arc<str>> {
        self.by_user.iter().find_map(|(user, own)| (*own > amount).then_some(user))
    }

    /// Whether nobody has anything.
    pub fn is_empty(&self) -> bool {
        self.by_client.is_empty() && self.by_user.is_empty()
    }
}

pub(super) fn add<Key: Clone + Eq + Hash>(amounts: &mut HashMap<Key, usize>, key: &Key, amount: usize) {
    if let Some(own) = amounts.get_mut(key) {
        *own += amount;
    } else if amount > 0 {
        amounts.insert(key.clone(), amount);
    }
}

pub(super) fn subtract<Key: Eq + Hash>(amounts: &mut HashMap<Key, usize>, key: &Key, amount: usize) {
    match amounts.get_mut(key) {
        Some(own) if *own > amount => *own -= amount,
        _ => drop(amounts.remove(key)),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn asker(user: &str, host: u8) -> Asker {
        Asker::new(&Principal::user(user), [10, 0, 0, host].into())
    }

    #[test]
    fn another_broker_reads_the_same_client() {
        let of_network = |host| Asker::at_host(&Principal::user("a@b"), host);
        assert_ne!(of_network("fd00::1"), of_network("fd00::2"));
        assert_eq!(of_network("fd00::1").by_network(), of_network("fd00::2").by_network());
        assert_eq!(of_network("::ffff:10.0.0.1"), of_network("10.0.0.1"));
        for client in [of_network("fd00::1"), asker(ANONYMOUS, 1), Asker::named("eve"), Asker::default()] {
            assert_eq!(Asker::from_broker(&client.to_string()), client);
        }
    }

    #[test]
    fn only_the_addresses_of_a_user_who_has_signed_in_count_together() {
        for (user, of_user) in [("eve", 3), (ANONYMOUS, 1)] {
            let (mut usage, one, other) = (Usage::default(), asker(user, 1), asker(user, 2));
            usage.add(&one, 1);
            usage.add(&other, 2);
            assert_eq!((usage.of_client(&one), usage.of_user(&one)), (1, of_user));
            usage.subtract(&one, 1);
            usage.subtract(&other, 2);
            assert!(usage.is_empty());
        }
    }
}
