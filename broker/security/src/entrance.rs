//! Counts the connections of all ports together, so that there is always a free file handle for a log. If there is no room for a
//! new connection, it closes another one that has not sent a valid request.
//!
//! | a connection that | can be closed |
//! |---|---|
//! | has sent nothing | if its address has more than its share of such connections, or if there is no room; the oldest first |
//! | has not completed its first request or its authentication | in the same cases, after all connections that have sent nothing |
//! | has sent a request | only if there is no room at all, and only from the address that has the most connections, for one that has few |
//!
//! If one address has most connections, it gives way before the few new connections of the others do.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio_util::sync::CancellationToken;

use ottla_link::Counter;
use ottla_link::log_limit::LogLimit;

use crate::regulars::Regulars;

/// Connections that have not asked anything yet, at most, of all addresses.
const NEW_MAX: usize = 10_000;
/// Of each number there may be, one address may have this part before others have to give way for it.
const SHARE: usize = 2;
/// If there is no room, an address with this many times the connections of a newcomer gives way for it.
const MANY: usize = 8;
/// This part of all connections is kept for other nodes of the cluster.
const NODES_SHARE: usize = 10;
/// Connections that were sent away hold their files until their tasks notice. With this part of the limit, nobody else is let in.
/// Addresses from which nobody has signed in are refused at half of that, so that a flood leaves room for the others.
const LEAVING_SHARE: usize = 4;
/// But so many may always be leaving.
const LEAVING_FREE: usize = 256;
/// Room there is where the system does not limit open files.
const UNLIMITED: usize = 1_000_000;

/// Who comes in by a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// Clients.
    Clients,
    /// Nodes of the cluster, among others.
    Nodes,
}

/// How far a connection is that has not asked anything yet. The first to go comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Stage {
    Silent,
    Speaking,
}

/// When it came, and how far it is.
type Place = (Stage, u64);

#[derive(Debug)]
struct New {
    address: IpAddr,
    leave: CancellationToken,
}

#[derive(Debug, Default)]
struct State {
    /// Without those that were sent away.
    open: usize,
    /// With them.
    files: usize,
    came: u64,
    new: BTreeMap<Place, New>,
    new_of: HashMap<IpAddr, BTreeSet<Place>>,
    /// Connections that have asked something, by address, the oldest first.
    settled: HashMap<IpAddr, BTreeMap<u64, CancellationToken>>,
}

/// See the module.
#[derive(Debug)]
pub struct Entrance {
    /// Connections of all ports at most.
    max: AtomicUsize,
    state: Mutex<State>,
    refused: Counter,
    sent_away: Counter,
}

/// How many connections there are, were refused, and were sent away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntranceCounts {
    /// Open now.
    pub open: usize,
    /// Most that can be open at the same time.
    pub max: usize,
    /// Closed at once because there was no room, since the start.
    pub refused: u64,
    /// Closed to make room for others, since the start.
    pub sent_away: u64,
}

/// Half of the files that the process may open: the others are for logs.
fn half_of_files() -> usize {
    let files = getrlimit(Resource::Nofile).current;
    files.and_then(|files| usize::try_from(files).ok()).unwrap_or(UNLIMITED).min(UNLIMITED) / 2
}

/// What counts as one address: a host with IPv6 has as many as it likes, all with the same first half.
pub fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

impl Entrance {
    fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            max: AtomicUsize::new(max),
            state: Mutex::default(),
            refused: Counter::default(),
            sent_away: Counter::default(),
        })
    }

    /// The one of this process: files are the process's, whatever runs in it.
    pub fn of_process() -> &'static Arc<Self> {
        static ENTRANCE: LazyLock<Arc<Entrance>> = LazyLock::new(|| Entrance::new(half_of_files()));
        &ENTRANCE
    }

    /// `ottla.connections.max`; 0: half of the files that the process may open.
    pub fn set_max(&self, max: usize) {
        self.max.store(if max == 0 { half_of_files() } else { max }, Ordering::Relaxed);
    }

    /// Lets a connection in, if need be in the place of another. `None`: there is no room.
    /// `leave` is cancelled when it has to go.
    pub fn enter(self: &Arc<Self>, address: IpAddr, port: Port, leave: CancellationToken) -> Option<Guest> {
        let address = network(address);
        let max = self.max.load(Ordering::Relaxed);
        let new_max = NEW_MAX.min(max / 2).max(1);
        let room = if port == Port::Nodes { max } else { max - max / NODES_SHARE };
        let leaving_max = max / LEAVING_SHARE / if Regulars::of_process().knows(address) { 1 } else { 2 };
        let mut state = self.state.lock();
        if state.files - state.open >= leaving_max.max(LEAVING_FREE) {
            drop(state);
            return self.refuse(address, max);
        }
        let own_first = state.new_of.get(&address).filter(|own| own.len() >= (new_max / SHARE).max(1));
        if let Some(place) = own_first.and_then(|own| own.first().copied()) {
            self.send_away(&mut state, place);
        } else if let Some(place) = state.new.keys().next().copied().filter(|_| state.new.len() >= new_max) {
            self.send_away(&mut state, place);
        }
        if state.open >= room && !self.make_room(&mut state, address, new_max) {
            drop(state);
            return self.refuse(address, max);
        }
        state.open += 1;
        state.files += 1;
        state.came += 1;
        let number = state.came;
        let place = (Stage::Silent, number);
        state.new.insert(place, New { address, leave: leave.clone() });
        state.new_of.entry(address).or_default().insert(place);
        Some(Guest { entrance: Arc::clone(self), address, number, stage: Some(Stage::Silent), leave })
    }

    fn refuse(&self, address: IpAddr, max: usize) -> Option<Guest> {
        self.refused.add(1);
        static REFUSED: LogLimit = LogLimit::of_events();
        if let Some(left_out) = REFUSED.line(&()) {
            tracing::warn!(max, %address, left_out, "refused a connection because there are too many (ottla.connections.max)");
        }
        None
    }

    /// Sends somebody away for another; `false`: nobody has to go.
    fn make_room(&self, state: &mut State, address: IpAddr, new_max: usize) -> bool {
        let heaviest =
            state.settled.iter().max_by_key(|(_, of)| of.len()).map(|(address, of)| (*address, of.len()));
        let has_few = |address: &IpAddr| {
            let own = state.settled.get(address).map_or(0, BTreeMap::len);
            heaviest.is_some_and(|(_, count)| count >= MANY * (own + 1))
        };
        // A few logins from addresses with few connections are left alone. Otherwise one address could take all the room, and then
        // break every login of the others by trying to connect once more.
        let busiest = state.new_of.values().max_by_key(|own| own.len()).filter(|own| own.len() > MANY);
        let are_few = state.new.len() * MANY < new_max;
        let unprotected = || state.new.iter().find(|(_, new)| !(are_few && has_few(&new.address)));
        let new = busiest.and_then(BTreeSet::first).or_else(|| unprotected().map(|(place, _)| place));
        if let Some(place) = new.copied() {
            self.send_away(state, place);
            return true;
        }
        // Who has many connections gives way to those who have few, and to nobody else.
        let Some((heaviest, _)) = heaviest.filter(|_| has_few(&address)) else { return false };
        let oldest = state.settled.get_mut(&heaviest).and_then(BTreeMap::pop_first);
        if let Some((_, leave)) = &oldest {
            leave.cancel();
            state.open -= 1;
            self.sent_away.add(1);
        }
        oldest.is_some()
    }

    fn send_away(&self, state: &mut State, place: Place) {
        if let Some(new) = state.remove_new(place) {
            new.leave.cancel();
            state.open -= 1;
            self.sent_away.add(1);
        }
    }

    /// The numbers for the metrics.
    pub fn counts(&self) -> EntranceCounts {
        EntranceCounts {
            open: self.state.lock().open,
            max: self.max.load(Ordering::Relaxed),
            refused: self.refused.get(),
            sent_away: self.sent_away.get(),
        }
    }
}

impl State {
    fn remove_new(&mut self, place: Place) -> Option<New> {
        let new = self.new.remove(&place)?;
        if let Some(own) = self.new_of.get_mut(&new.address) {
            own.remove(&place);
            if own.is_empty() {
                self.new_of.remove(&new.address);
            }
        }
        Some(new)
    }
}

/// A connection that was let in; dropping it makes room.
#[derive(Debug)]
pub struct Guest {
    entrance: Arc<Entrance>,
    address: IpAddr,
    number: u64,
    /// `None`: it has asked something.
    stage: Option<Stage>,
    leave: CancellationToken,
}

impl Guest {
    /// Cancelled when it has to go.
    pub fn leave(&self) -> &CancellationToken {
        &self.leave
    }

    /// It has sent something.
    pub fn speaks(&mut self) {
        if self.stage != Some(Stage::Silent) {
            return;
        }
        let mut state = self.entrance.state.lock();
        // Who was sent away meanwhile is not there any more.
        if let Some(new) = state.remove_new((Stage::Silent, self.number)) {
            let place = (Stage::Speaking, self.number);
            state.new.insert(place, new);
            state.new_of.entry(self.address).or_default().insert(place);
            self.stage = Some(Stage::Speaking);
        }
    }

    /// It has asked something, as who it is where that is asked.
    pub fn settle(&mut self) {
        let Some(stage) = self.stage else { return };
        let mut state = self.entrance.state.lock();
        if let Some(new) = state.remove_new((stage, self.number)) {
            state.settled.entry(self.address).or_default().insert(self.number, new.leave);
            self.stage = None;
        }
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        let mut state = self.entrance.state.lock();
        let was_there = match self.stage {
            Some(stage) => state.remove_new((stage, self.number)).is_some(),
            None => {
                let own = state.settled.get_mut(&self.address);
                let (was_there, is_last) =
                    own.map_or((false, false), |own| (own.remove(&self.number).is_some(), own.is_empty()));
                if is_last {
                    state.settled.remove(&self.address);
                }
                was_there
            }
        };
        state.files -= 1;
        // Who was sent away made room then.
        if was_there {
            state.open -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, number])
    }

    fn settled(entrance: &Arc<Entrance>, number: u8) -> Guest {
        let mut guest = entrance.enter(address(number), Port::Clients, CancellationToken::new()).unwrap();
        guest.speaks();
        guest.settle();
        guest
    }

    #[test]
    fn connections_that_are_slow_to_leave_cannot_use_up_the_files() {
        let entrance = Entrance::new(4_000);
        let enter = |number: u32| {
            entrance.enter(IpAddr::from(number.to_be_bytes()), Port::Nodes, CancellationToken::new())
        };
        let mut guests: Vec<Guest> = (0..5_000).filter_map(enter).collect();
        assert_eq!(guests.len(), 2_000 + 500);
        Regulars::of_process().note(&crate::Principal::user("alice"), [0, 1, 0, 0].into());
        assert!(enter(1 << 16).is_some() && enter(1).is_none());
        guests.retain(|guest| !guest.leave().is_cancelled());
        assert!(enter(1).is_some());
    }

    #[test]
    fn silent_connections_give_way_the_oldest_first() {
        let entrance = Entrance::new(100);
        let silent: Vec<Guest> = (0..200)
            .map(|_| entrance.enter(address(1), Port::Clients, CancellationToken::new()).unwrap())
            .collect();
        let gone = silent.iter().filter(|guest| guest.leave().is_cancelled()).count();
        // One address has half of the places of new ones, which are half of all.
        assert_eq!((gone, entrance.counts().open), (175, 25));
        assert!(silent[..175].iter().all(|guest| guest.leave().is_cancelled()));
        let mut other = entrance.enter(address(2), Port::Clients, CancellationToken::new()).unwrap();
        other.speaks();
        assert!(!other.leave().is_cancelled());
        drop(silent);
        assert_eq!(entrance.counts().open, 1);
        drop(other);
        let counts = entrance.counts();
        assert_eq!((counts.open, counts.refused, counts.sent_away), (0, 0, 175));
        assert!(entrance.state.lock().new_of.is_empty());
    }

    #[test]
    fn who_speaks_stays_longer_than_who_is_silent() {
        let entrance = Entrance::new(8);
        let mut speaking = entrance.enter(address(1), Port::Clients, CancellationToken::new()).unwrap();
        speaking.speaks();
        let silent = entrance.enter(address(1), Port::Clients, CancellationToken::new()).unwrap();
        let _next = entrance.enter(address(1), Port::Clients, CancellationToken::new()).unwrap();
        assert_eq!((speaking.leave().is_cancelled(), silent.leave().is_cancelled()), (false, true));
    }

    #[test]
    fn one_address_cannot_keep_the_others_out_and_nodes_have_room_of_their_own() {
        let entrance = Entrance::new(100);
        let held: Vec<Guest> = (0..90).map(|_| settled(&entrance, 1)).collect();
        assert!(
            entrance.enter(address(1), Port::Clients, CancellationToken::new()).is_none(),
            "it has most of them itself"
        );
        let mut node = entrance.enter(address(1), Port::Nodes, CancellationToken::new()).unwrap();
        node.settle();
        let other = settled(&entrance, 2);
        assert!(held[0].leave().is_cancelled() && !held[1].leave().is_cancelled());
        assert!(!other.leave().is_cancelled());
        drop((held, node, other));
        assert_eq!(entrance.counts().open, 0);
        assert!(entrance.state.lock().settled.is_empty());
    }

    #[test]
    fn an_address_that_has_taken_all_the_room_cannot_break_the_logins_of_others() {
        let entrance = Entrance::new(1_000);
        let enter = |number| entrance.enter(address(number), Port::Clients, CancellationToken::new());
        let _held: Vec<Guest> = (0..900).map(|_| settled(&entrance, 1)).collect();
        let mut login = enter(2).unwrap();
        assert!(enter(1).is_none());
        login.speaks();
        assert!(enter(1).is_none());
        // Nor from a second address, whether its connections ask something or not.
        let _asking: Vec<Guest> = (0..50).map(|_| settled(&entrance, 3)).collect();
        let _silent: Vec<Guest> = (0..500).filter_map(|_| enter(4)).collect();
        assert!(!login.leave().is_cancelled());
    }

    #[test]
    fn several_addresses_cannot_keep_the_others_out_either() {
        let entrance = Entrance::new(100);
        let held: Vec<Guest> = (0..90).map(|number| settled(&entrance, number % 3)).collect();
        let others: Vec<Guest> = (10..20).map(|number| settled(&entrance, number)).collect();
        assert_eq!(held.iter().filter(|guest| guest.leave().is_cancelled()).count(), 10);
        assert!(others.iter().all(|guest| !guest.leave().is_cancelled()));
        let of_one_host = ["2001:db8::1", "2001:db8::2:3:4:5"].map(|text| network(text.parse().unwrap()));
        assert_eq!(of_one_host[0], of_one_host[1]);
        assert_eq!(network("::ffff:10.0.0.1".parse().unwrap()), address(1));
    }

    #[test]
    fn many_addresses_with_few_connections_each_keep_them() {
        let entrance = Entrance::new(100);
        let _held: Vec<Guest> = (0..90).map(|number| settled(&entrance, number)).collect();
        assert!(entrance.enter(address(200), Port::Clients, CancellationToken::new()).is_none());
    }

    #[test]
    fn a_part_of_the_files_is_left_for_logs() {
        let entrance = Entrance::new(5);
        entrance.set_max(0);
        let files =
            getrlimit(Resource::Nofile).current.map_or(UNLIMITED, |files| usize::try_from(files).unwrap());
        assert!(entrance.counts().max <= files / 2);
    }
}
