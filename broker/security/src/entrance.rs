//! Counts the connections of all ports together, so that there is always a free file handle for a log. If there is no room for a
//! new connection, it closes another one that has not sent a valid request.
//!
//! | a connection that | can be closed |
//! |---|---|
//! | is new: it has not been let in yet | if its address has more than its share of new ones, if there are too many, or if there is no room |
//! | was let in and has sent a request | only if there is no room at all, and only from the address that has the most connections, for one that has few |
//!
//! New connections wait in four queues, and the longest gives way first. So a flood only pushes out connections of its own kind. If one
//! address has most connections, it gives way before the few new connections of the others do.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use ottla_link::Counter;
use ottla_link::log_limit::LogLimit;

use crate::asker::Asker;
use crate::regulars::Regulars;

/// Connections that have not asked anything yet, at most, of all addresses.
const NEW_MAX: usize = 10_000;
/// Of each number there may be, one address may have this part before others have to give way for it.
const SHARE: usize = 2;
/// If there is no room, an address with this many times the connections of a newcomer gives way for it.
const MANY: usize = 8;
/// This part of all connections is kept for other nodes of the cluster.
const NODES_SHARE: usize = 10;
/// Connections that were sent away hold their files until their tasks notice. A [`Door`] waits when this part of the limit is closing for it.
const CLOSING_SHARE: usize = 64;
/// The same in connections, at least and at most.
const CLOSING: (usize, usize) = (4, 128);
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

/// New connections of one kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Queue {
    /// A user has signed in from their addresses.
    is_regular: bool,
    stage: Stage,
}

/// Where it waits, and when it came.
type Place = (Queue, u64);

/// A permit of the door that has sent a connection away.
type Closing = Arc<OwnedSemaphorePermit>;

#[derive(Debug)]
struct Connection {
    address: IpAddr,
    port: Port,
    leave: CancellationToken,
}

#[derive(Debug, Default)]
struct State {
    /// Without those that were sent away.
    open: usize,
    /// Of these, the ones on ports for clients.
    clients: usize,
    /// Those that were sent away and still have their files, by when they came.
    closing: HashMap<u64, Closing>,
    came: u64,
    new: BTreeMap<Place, Connection>,
    lengths: BTreeMap<Queue, usize>,
    new_of: HashMap<IpAddr, BTreeSet<Place>>,
    /// Connections that have asked something, by address, the oldest first.
    settled: HashMap<IpAddr, BTreeMap<u64, Connection>>,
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

/// How the connections of one listener come in.
#[derive(Debug)]
pub struct Door {
    entrance: Arc<Entrance>,
    /// A permit for each newcomer for which another connection is still closing.
    closing: Arc<Semaphore>,
}

impl Door {
    /// Lets a connection in, if need be in the place of another. `None`: there is no room. `leave` is cancelled when it has to go.
    ///
    /// Accepting can be faster than closing. Then this waits, and the next clients wait in the kernel's queue, where they need no file.
    pub async fn enter(&self, address: IpAddr, port: Port, leave: CancellationToken) -> Option<Guest> {
        let closing = Arc::new(Arc::clone(&self.closing).acquire_owned().await.ok()?);
        self.entrance.enter(address, port, leave, &closing)
    }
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

    /// For a listener. Call it after [`Self::set_max`].
    pub fn door(self: &Arc<Self>) -> Door {
        let closing = (self.max.load(Ordering::Relaxed) / CLOSING_SHARE).clamp(CLOSING.0, CLOSING.1);
        Door { entrance: Arc::clone(self), closing: Arc::new(Semaphore::new(closing)) }
    }

    fn enter(
        self: &Arc<Self>,
        address: IpAddr,
        port: Port,
        leave: CancellationToken,
        closing: &Closing,
    ) -> Option<Guest> {
        let (asker, is_regular) = Regulars::of_process().recognize(address);
        let address = network(address);
        let max = self.max.load(Ordering::Relaxed);
        let new_max = NEW_MAX.min(max / 2).max(1);
        let mut state = self.state.lock();
        let own_first = state.new_of.get(&address).filter(|own| own.len() >= (new_max / SHARE).max(1));
        let one_too_many = match own_first {
            Some(own) => own.first().copied(),
            None => state.first_of_longest_queue().filter(|_| state.new.len() >= new_max),
        };
        if let Some(place) = one_too_many {
            self.send_new_away(&mut state, place, closing);
        }
        // Otherwise clients could take the places that are kept for nodes, one by one.
        let only_clients = port == Port::Clients && state.clients >= max - max / NODES_SHARE;
        let may_go = |connection: &Connection| !only_clients || connection.port == Port::Clients;
        if (only_clients || state.open >= max)
            && !self.make_room(&mut state, address, new_max, may_go, closing)
        {
            drop(state);
            return self.refuse(address, max);
        }
        state.open += 1;
        state.clients += usize::from(port == Port::Clients);
        state.came += 1;
        let (queue, number) = (Queue { is_regular, stage: Stage::Silent }, state.came);
        state.insert_new((queue, number), Connection { address, port, leave: leave.clone() });
        Some(Guest { entrance: Arc::clone(self), address, asker, number, queue: Some(queue), leave })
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
    fn make_room(
        &self,
        state: &mut State,
        address: IpAddr,
        new_max: usize,
        may_go: impl Fn(&Connection) -> bool,
        closing: &Closing,
    ) -> bool {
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
        let unprotected =
            || state.new.iter().find(|(_, new)| may_go(new) && !(are_few && has_few(&new.address)));
        let of_busiest =
            busiest.and_then(|own| own.iter().find(|place| state.new.get(place).is_some_and(&may_go)));
        let new = of_busiest.or_else(|| unprotected().map(|(place, _)| place));
        if let Some(place) = new.copied() {
            self.send_new_away(state, place, closing);
            return true;
        }
        // Who has many connections gives way to those who have few, and to nobody else.
        let Some((heaviest, _)) = heaviest.filter(|_| has_few(&address)) else { return false };
        let oldest = state.settled.get_mut(&heaviest).and_then(|own| {
            let (&number, _) = own.iter().find(|(_, connection)| may_go(connection))?;
            own.remove_entry(&number)
        });
        if let Some((number, connection)) = &oldest {
            self.send_away(state, *number, connection, closing);
        }
        oldest.is_some()
    }

    fn send_new_away(&self, state: &mut State, place: Place, closing: &Closing) {
        if let Some(new) = state.remove_new(place) {
            self.send_away(state, place.1, &new, closing);
        }
    }

    fn send_away(&self, state: &mut State, number: u64, connection: &Connection, closing: &Closing) {
        connection.leave.cancel();
        state.count_out(connection);
        state.closing.insert(number, Arc::clone(closing));
        self.sent_away.add(1);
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
    fn count_out(&mut self, connection: &Connection) {
        self.open -= 1;
        self.clients -= usize::from(connection.port == Port::Clients);
    }

    fn first_of_longest_queue(&self) -> Option<Place> {
        let (longest, _) = self.lengths.iter().rev().max_by_key(|(_, length)| **length)?;
        self.new.range((*longest, 0)..).next().map(|(place, _)| *place)
    }

    fn insert_new(&mut self, place: Place, new: Connection) {
        *self.lengths.entry(place.0).or_default() += 1;
        self.new_of.entry(new.address).or_default().insert(place);
        self.new.insert(place, new);
    }

    fn remove_new(&mut self, place: Place) -> Option<Connection> {
        let new = self.new.remove(&place)?;
        self.lengths.entry(place.0).and_modify(|length| *length -= 1);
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
    asker: Asker,
    number: u64,
    /// `None`: it has asked something.
    queue: Option<Queue>,
    leave: CancellationToken,
}

impl Guest {
    /// Cancelled when it has to go.
    pub fn leave(&self) -> &CancellationToken {
        &self.leave
    }

    /// Whose turns it uses until it has signed in. This gives it no rights.
    pub fn asker(&self) -> &Asker {
        &self.asker
    }

    /// The node has read something from it.
    pub fn speaks(&mut self) {
        let Some(silent) = self.queue.filter(|queue| queue.stage == Stage::Silent) else { return };
        let mut state = self.entrance.state.lock();
        // Who was sent away meanwhile is not there any more.
        if let Some(new) = state.remove_new((silent, self.number)) {
            let speaking = Queue { stage: Stage::Speaking, ..silent };
            state.insert_new((speaking, self.number), new);
            self.queue = Some(speaking);
        }
    }

    /// It has asked something, as who it is where that is asked.
    pub fn settle(&mut self) {
        let Some(queue) = self.queue else { return };
        let mut state = self.entrance.state.lock();
        if let Some(new) = state.remove_new((queue, self.number)) {
            state.settled.entry(self.address).or_default().insert(self.number, new);
            self.queue = None;
        }
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        let mut state = self.entrance.state.lock();
        let connection = match self.queue {
            Some(queue) => state.remove_new((queue, self.number)),
            None => state.settled.get_mut(&self.address).and_then(|own| own.remove(&self.number)),
        };
        if state.settled.get(&self.address).is_some_and(BTreeMap::is_empty) {
            state.settled.remove(&self.address);
        }
        state.closing.remove(&self.number);
        // Who was sent away made room then.
        if let Some(connection) = connection {
            state.count_out(&connection);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// By a door of its own, which never waits.
    fn enter(entrance: &Arc<Entrance>, address: IpAddr, port: Port) -> Option<Guest> {
        entrance.door().enter(address, port, CancellationToken::new()).now_or_never().unwrap()
    }

    fn address(number: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, number])
    }

    fn settled(entrance: &Arc<Entrance>, number: u8) -> Guest {
        let mut guest = enter(entrance, address(number), Port::Clients).unwrap();
        guest.speaks();
        guest.settle();
        guest
    }

    #[test]
    fn a_door_waits_for_those_it_has_sent_away_and_refuses_nobody_for_that() {
        let entrance = Entrance::new(4_000);
        let (flooded, other) = (entrance.door(), entrance.door());
        let enter = |door: &Door, number: u32| {
            door.enter(number.to_be_bytes().into(), Port::Nodes, CancellationToken::new()).now_or_never()
        };
        let mut guests: Vec<Guest> =
            (0..5_000).filter_map(|number| enter(&flooded, number)).flatten().collect();
        assert_eq!((guests.len(), entrance.counts().refused), (2_000 + 4_000 / CLOSING_SHARE, 0));
        assert!(enter(&other, 1).flatten().is_some() && enter(&flooded, 1).is_none());
        guests.retain(|guest| !guest.leave().is_cancelled());
        assert!(enter(&flooded, 1).flatten().is_some());
    }

    #[test]
    fn a_flood_from_many_addresses_only_pushes_out_its_own_kind() {
        let regular = IpAddr::from([0, 1, 0, 0]);
        Regulars::of_process().note(&crate::Principal::user("alice"), regular);
        for flood_speaks in [false, true] {
            let entrance = Entrance::new(1_000);
            let come = |address: IpAddr, speaks: bool| {
                let mut guest = enter(&entrance, address, Port::Clients).unwrap();
                if speaks {
                    guest.speaks();
                }
                guest
            };
            let others = [come(regular, false), come(regular, true), come(address(1), !flood_speaks)];
            let _flood: Vec<Guest> =
                (0..5_000_u32).map(|number| come(number.to_be_bytes().into(), flood_speaks)).collect();
            assert!(others.iter().all(|guest| !guest.leave().is_cancelled()), "{flood_speaks}");
            assert_eq!(entrance.counts().open, 500);
        }
    }

    #[test]
    fn silent_connections_give_way_the_oldest_first() {
        let entrance = Entrance::new(100);
        let silent: Vec<Guest> =
            (0..200).map(|_| enter(&entrance, address(1), Port::Clients).unwrap()).collect();
        let gone = silent.iter().filter(|guest| guest.leave().is_cancelled()).count();
        // One address has half of the places of new ones, which are half of all.
        assert_eq!((gone, entrance.counts().open), (175, 25));
        assert!(silent[..175].iter().all(|guest| guest.leave().is_cancelled()));
        let mut other = enter(&entrance, address(2), Port::Clients).unwrap();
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
        let mut speaking = enter(&entrance, address(1), Port::Clients).unwrap();
        speaking.speaks();
        let silent = enter(&entrance, address(1), Port::Clients).unwrap();
        let _next = enter(&entrance, address(1), Port::Clients).unwrap();
        assert_eq!((speaking.leave().is_cancelled(), silent.leave().is_cancelled()), (false, true));
    }

    #[test]
    fn one_address_cannot_keep_the_others_out_and_nodes_have_room_of_their_own() {
        let entrance = Entrance::new(100);
        let held: Vec<Guest> = (0..90).map(|_| settled(&entrance, 1)).collect();
        assert!(enter(&entrance, address(1), Port::Clients).is_none(), "it has most of them itself");
        let mut node = enter(&entrance, address(1), Port::Nodes).unwrap();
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
        let enter = |number| enter(&entrance, address(number), Port::Clients);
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
        assert!(enter(&entrance, address(200), Port::Clients).is_none());
    }

    #[test]
    fn clients_cannot_take_the_places_of_nodes_that_are_signing_in() {
        let entrance = Entrance::new(100);
        let _held: Vec<Guest> = (0..90).map(|number| settled(&entrance, number)).collect();
        let node = enter(&entrance, address(100), Port::Nodes).unwrap();
        assert!(enter(&entrance, address(101), Port::Clients).is_none() && !node.leave().is_cancelled());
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
