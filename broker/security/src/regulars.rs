//! Remembers the addresses from which users have signed in. A flood of handshakes can come from any number of addresses, and a node knows
//! nothing else about a new connection. So all unknown addresses share the turns of one user, and the others get those of their users.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;

use crate::Principal;
use crate::asker::Asker;
use crate::entrance::network;

/// A further address of a user replaces its oldest, so one user cannot push out those of others.
const ADDRESSES_PER_USER_MAX: usize = 4_096;
/// With more addresses than this, the node forgets all of them and learns them again.
const ADDRESSES_MAX: usize = 65_536;

/// See the module.
#[derive(Debug, Default)]
pub struct Regulars(Mutex<Addresses>);

#[derive(Debug, Default)]
struct Addresses {
    /// The first user that has signed in from each.
    users: HashMap<IpAddr, Arc<str>>,
    /// The oldest first.
    by_user: HashMap<Arc<str>, VecDeque<IpAddr>>,
}

impl Regulars {
    /// Those of all ports.
    pub fn of_process() -> &'static Self {
        static REGULARS: LazyLock<Regulars> = LazyLock::new(Regulars::default);
        &REGULARS
    }

    /// A client has shown who it is. ANONYMOUS does not count.
    pub fn note(&self, user: &Principal, address: IpAddr) {
        let (mut known, address) = (self.0.lock(), network(address));
        if user.is_anonymous() || known.users.contains_key(&address) {
            return;
        }
        if known.users.len() >= ADDRESSES_MAX {
            *known = Addresses::default();
        }
        let Addresses { users, by_user } = &mut *known;
        users.insert(address, Arc::clone(&user.name));
        let own = by_user.entry(Arc::clone(&user.name)).or_default();
        own.push_back(address);
        if own.len() > ADDRESSES_PER_USER_MAX
            && let Some(oldest) = own.pop_front()
        {
            users.remove(&oldest);
        }
    }

    /// Whose turns a new connection uses until it has signed in. This gives it no rights.
    pub fn asker(&self, address: IpAddr) -> Asker {
        self.recognize(address).0
    }

    /// The same, and whether a user has signed in from the address.
    pub(crate) fn recognize(&self, address: IpAddr) -> (Asker, bool) {
        let user = self.0.lock().users.get(&network(address)).cloned();
        let is_regular = user.is_some();
        // No user has an empty name.
        (Asker::stranger(address).among(user.unwrap_or_default()), is_regular)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::turns::Turns;

    fn address(number: u32) -> IpAddr {
        Ipv4Addr::from_bits(number).into()
    }

    #[tokio::test]
    async fn a_known_address_waits_for_neither_strangers_nor_the_addresses_of_another_user() {
        let (regulars, turns, done) = (Regulars::default(), Turns::default(), Mutex::new(0));
        regulars.note(&Principal::user("alice"), address(0));
        (1..10_000).for_each(|number| regulars.note(&Principal::user("eve"), address(number)));
        assert_eq!(regulars.0.lock().users.len(), 1 + ADDRESSES_PER_USER_MAX);
        let handshake = async |number: u32| {
            let step = async {
                *done.lock() += 1;
                *done.lock()
            };
            turns.step_by_step(&regulars.asker(address(number)), step).await
        };
        let flood = futures_util::future::join_all((9_500..10_500).map(handshake));
        let (_, place) = tokio::join!(biased; tokio::task::unconstrained(flood), handshake(0));
        assert!(place < 20, "{place}");
    }
}
