//! Limits the memory that groups need for their members and offsets, transactional ids for their transactions, and share-partitions and
//! their states, on this broker.
//!
//! Each counts against one client. One client can use half of the memory and one user three quarters, so that they do not keep out all
//! others. That alone is not enough: the log does not say whose its entries are, so after a load the same user could take the rest. The
//! last quarter is therefore only for users that have little compared with what is free.
//!
//! The limits of all kinds together are more than a node should use, so they are also parts of one [`CoordinatorsMemory`].

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_wire::text::Text;
use parking_lot::Mutex;

use ottla_link::log_limit::LogLimit;
use ottla_security::asker::{Asker, Usage, user_share};

/// This part of the memory is kept for users that have little.
const RESERVE: usize = 4;
/// This part of the memory, at the end of a user's share, is kept for its addresses that have little.
const USER_RESERVE: usize = 16;
/// A client has little if it has less than this part of what is free. So each one that takes all it can leaves most to the next.
const LITTLE: usize = 16;
/// A broker warns when a client has less than this part of the limit left.
const LOW: usize = 1_024;
/// A table by name can always keep room for so many, so that a few names that come and go cause no allocations.
const ROOM_KEPT: usize = 64;

/// The memory of all kinds together (`ottla.coordinators.memory.bytes`).
///
/// Its last quarter is for users that have little of the kind that they ask for. So a user with many offsets can still join its groups
/// after somebody else has filled the rest. A broker can exceed the limit when it loads the entries of one that has failed, so a
/// user can have that little up to twice the limit.
#[derive(Debug)]
pub struct CoordinatorsMemory {
    max_bytes: usize,
    needed_bytes: AtomicUsize,
}

impl CoordinatorsMemory {
    /// Nothing is needed yet.
    pub fn new(max_bytes: usize) -> Arc<Self> {
        Arc::new(Self { max_bytes, needed_bytes: AtomicUsize::new(0) })
    }

    /// What all need now, and what they may need, in bytes.
    pub fn needed_and_max(&self) -> (usize, usize) {
        (self.needed_bytes.load(Ordering::Relaxed), self.max_bytes)
    }

    /// The memory for one kind. `of` names its entries and its limit in the log.
    pub(crate) fn part(self: &Arc<Self>, of: &'static str, max_bytes: usize) -> Arc<ClientMemory> {
        Arc::new(ClientMemory { of, max_bytes, needed: Mutex::default(), whole: Arc::clone(self) })
    }

    /// What a user may need more of a kind of which it has `own_bytes`.
    fn left(&self, own_bytes: usize) -> usize {
        let (needed_bytes, max_bytes) = self.needed_and_max();
        if needed_bytes / 2 >= max_bytes {
            return 0;
        }
        let reserve_bytes = max_bytes / RESERVE;
        room(max_bytes.saturating_sub(needed_bytes).max(reserve_bytes), reserve_bytes, own_bytes)
    }
}

/// The memory of all groups here, or of all transactional ids.
#[derive(Debug)]
pub struct ClientMemory {
    /// Names them and the limit in the log.
    of: &'static str,
    max_bytes: usize,
    needed: Mutex<Needed>,
    whole: Arc<CoordinatorsMemory>,
}

#[derive(Debug, Default)]
struct Needed {
    bytes: usize,
    usage: Usage,
}

/// What one needs, and the client that it counts against. Of one that was read from the log, that is not known.
#[derive(Debug, Clone)]
struct Need {
    bytes: usize,
    client: Option<Asker>,
}

impl Need {
    const NONE: Self = Self { bytes: 0, client: None };
}

impl ClientMemory {
    /// A kind that has only its own limit.
    #[cfg(test)]
    pub(crate) fn new(of: &'static str, max_bytes: usize) -> Arc<Self> {
        CoordinatorsMemory::new(usize::MAX).part(of, max_bytes)
    }

    /// What all need now, and what they may need, in bytes.
    pub fn needed_and_max(&self) -> (usize, usize) {
        (self.needed.lock().bytes, self.max_bytes)
    }

    /// What they may need more because of a client.
    fn left(&self, client: Option<&Asker>) -> usize {
        let (of_kind, of_whole) = {
            let needed = self.needed.lock();
            let usage = &needed.usage;
            let (own, of_user) =
                client.map_or((0, 0), |client| (usage.of_client(client), usage.of_user(client)));
            let of_node =
                room(self.max_bytes.saturating_sub(needed.bytes), self.max_bytes / RESERVE, of_user);
            let free_for_user = user_share(self.max_bytes).saturating_sub(of_user);
            let of_share = room(free_for_user, self.max_bytes / USER_RESERVE, own);
            (of_node.min(of_share).min((self.max_bytes / 2).saturating_sub(own)), self.whole.left(of_user))
        };
        if of_kind <= self.max_bytes / LOW {
            warn_of_little_left(self.of, client, self.needed_and_max());
        } else if of_whole <= self.whole.max_bytes / LOW {
            const ALL: &str = "groups and transactions (ottla.coordinators.memory.bytes)";
            warn_of_little_left(ALL, client, self.whole.needed_and_max());
        }
        of_kind.min(of_whole)
    }

    fn replace(&self, before: &Need, after: &Need) {
        let mut needed = self.needed.lock();
        needed.bytes = needed.bytes - before.bytes + after.bytes;
        // The addition wraps, so it also subtracts.
        self.whole.needed_bytes.fetch_add(after.bytes.wrapping_sub(before.bytes), Ordering::Relaxed);
        if let Some(client) = &after.client {
            needed.usage.add(client, after.bytes);
        }
        if let Some(client) = &before.client {
            needed.usage.subtract(client, before.bytes);
        }
    }

    /// Takes memory for a client, if it has any left.
    pub(crate) fn take(self: &Arc<Self>, client: Option<&Asker>, bytes: usize) -> Option<Taken> {
        (self.left(client) > 0).then(|| {
            let need = Need { bytes, client: client.cloned() };
            self.replace(&Need::NONE, &need);
            Taken { all: Arc::clone(self), need }
        })
    }
}

fn warn_of_little_left(of: &'static str, client: Option<&Asker>, (needed_bytes, max_bytes): (usize, usize)) {
    static FULL: LogLimit = LogLimit::of_troubles();
    if let Some(left_out) = FULL.line(&(of, client)) {
        tracing::warn!(
            client = client.map(tracing::field::display),
            needed_bytes,
            max_bytes,
            left_out,
            "there is almost no memory left for {of} of this client"
        );
    }
}

/// How much of `free` somebody gets who has `own`. The last `reserve` is only for those that have little.
fn room(free: usize, reserve: usize, own: usize) -> usize {
    free.saturating_sub(reserve).max((free / LITTLE).saturating_sub(own))
}

/// Memory that one thing needs. Dropping it gives the memory back.
#[derive(Debug)]
pub(crate) struct Taken {
    all: Arc<ClientMemory>,
    need: Need,
}

impl Taken {
    /// Whether its client has the memory for it to need so many bytes.
    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        bytes <= self.need.bytes || bytes - self.need.bytes <= self.all.left(self.need.client.as_ref())
    }

    /// Takes note of what it needs now.
    pub(crate) fn note(&mut self, bytes: usize) {
        if bytes != self.need.bytes {
            let after = Need { bytes, client: self.need.client.clone() };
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

/// Removes a group or a transactional id from a table, and shrinks the table if it is mostly empty. No limit counts the room that a
/// flood of names leaves behind.
pub(crate) fn forget<T>(table: &mut HashMap<Text, T>, name: &str) {
    table.remove(name);
    if table.capacity() > 4 * table.len() + ROOM_KEPT {
        table.shrink_to(2 * table.len());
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

    /// How many more bytes may be needed because of a client.
    pub(crate) fn left(&self, client: Option<&Asker>) -> usize {
        self.all.left(client)
    }

    /// The client that a group or transactional id counts against now.
    pub(crate) fn client(&self, name: &str) -> Option<Asker> {
        self.needs.get(name)?.client.clone()
    }

    /// Takes note of what groups or transactional ids need now. Those that have grown count against `client` from now on.
    pub(crate) fn note(&mut self, needs: Vec<(Text, usize)>, client: Option<&Asker>) {
        for (name, bytes) in needs {
            let none = Need::NONE;
            let before = self.needs.get(&name).unwrap_or(&none);
            if bytes == before.bytes {
                continue;
            }
            let grown_by = client.filter(|_| bytes > before.bytes);
            let after =
                Need { bytes, client: grown_by.or(before.client.as_ref()).filter(|_| bytes > 0).cloned() };
            self.all.replace(before, &after);
            if bytes == 0 {
                forget(&mut self.needs, &name);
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

impl Drop for ShardMemory {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use ottla_security::Principal;

    use super::*;

    fn address(host: &str) -> Asker {
        Asker::at_host(&Principal::anonymous(), host).by_network()
    }

    fn needs(group: &str, bytes: usize) -> Vec<(Text, usize)> {
        vec![(Text::from(group), bytes)]
    }

    #[test]
    fn a_client_takes_no_more_until_it_gives_some_back() {
        let all = ClientMemory::new("tests", 1_000);
        let clients = ["10.0.0.1", "10.0.0.2"].map(address);
        let [one, other] = clients.each_ref().map(Some);
        let taken = all.take(one, 500).unwrap();
        assert!(all.take(one, 1).is_none() && all.take(other, 1).is_some());
        drop(taken);
        assert!(all.take(one, 1).is_some());
    }

    #[test]
    fn one_address_can_use_half_and_all_get_it_back() {
        let all = ClientMemory::new("tests", 1_000);
        let clients = ["10.0.0.1", "10.0.0.2"].map(address);
        let [one, other] = clients.each_ref().map(Some);
        assert!(clients[0].address().is_some() && address("fd00::1") == address("fd00::2"));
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
        assert!(all.needed.lock().usage.is_empty());
    }

    #[test]
    fn a_client_that_takes_all_it_can_after_each_load_leaves_memory_for_others() {
        let all = ClientMemory::new("tests", 1 << 30);
        let mut loaded_bytes = 0;
        for _ in 0..50 {
            let mut shard = ShardMemory::new(&all);
            shard.note(needs("loaded", loaded_bytes), None);
            let taken_bytes = shard.left(Some(&Asker::named("eve")));
            shard.note(needs("new", taken_bytes), Some(&Asker::named("eve")));
            loaded_bytes += taken_bytes;
            assert_eq!(shard.left(Some(&Asker::named("eve"))), 0);
            assert!(shard.left(Some(&Asker::named("bob"))) > 500_000);
        }
    }

    #[test]
    fn a_user_with_many_addresses_gets_most_of_the_memory_and_leaves_a_quarter() {
        const MAX: usize = 1 << 30;
        let all = ClientMemory::new("tests", MAX);
        let (mut shard, eve) = (ShardMemory::new(&all), Principal::user("eve"));
        for host in 0..250 {
            let client = Asker::new(&eve, [10, 0, 0, host].into());
            let bytes = shard.left(Some(&client));
            assert!(bytes > 100_000 || host > 40, "the first addresses leave some to the next");
            shard.note(needs(&host.to_string(), bytes), Some(&client));
        }
        assert!((MAX / 10 * 7..=MAX / 4 * 3).contains(&all.needed_and_max().0));
        assert!(shard.left(Some(&Asker::named("bob"))) >= MAX / RESERVE / LITTLE);
    }

    #[test]
    fn a_user_that_fills_every_kind_stays_within_the_whole_and_leaves_room_in_each() {
        const MAX: usize = 1 << 30;
        let whole = CoordinatorsMemory::new(MAX);
        let mut kinds = [MAX, MAX / 2, MAX / 2, MAX / 2, MAX / 4]
            .map(|max_bytes| ShardMemory::new(&whole.part("tests", max_bytes)));
        let (bob, eve) = (Asker::named("bob"), Principal::user("eve"));
        kinds[0].note(needs("bob", MAX / 10), Some(&bob));
        for host in 0..250 {
            let client = Asker::new(&eve, [10, 0, 0, host].into());
            for kind in &mut kinds {
                kind.note(needs(&host.to_string(), kind.left(Some(&client))), Some(&client));
            }
        }
        assert!((MAX / 4 * 3..MAX / 8 * 7).contains(&whole.needed_and_max().0));
        // What Bob has of the first kind does not count against him in the others.
        assert!(kinds[1..].iter().all(|kind| kind.left(Some(&bob)) > 8 << 20));
        assert!(kinds[0].left(Some(&Asker::named("carol"))) > 8 << 20);
        drop(kinds);
        assert_eq!(whole.needed_and_max(), (0, MAX));
    }

    #[test]
    fn groups_can_be_joined_after_more_offsets_were_loaded_than_the_whole_allows() {
        let whole = CoordinatorsMemory::new(256 << 20);
        let mut offsets = ShardMemory::new(&whole.part("offsets", 1 << 30));
        offsets.note(needs("loaded", 400 << 20), None);
        let members = ShardMemory::new(&whole.part("members", 256 << 20));
        assert_eq!(members.left(Some(&Asker::named("bob"))), 4 << 20);
        offsets.note(needs("loaded", 512 << 20), None);
        assert_eq!(members.left(Some(&Asker::named("bob"))), 0);
    }

    #[test]
    fn a_flood_of_names_leaves_no_large_table_behind() {
        let mut shard = ShardMemory::new(&ClientMemory::new("tests", 1_000_000));
        for bytes in [1, 0] {
            (0..10_000).for_each(|group| shard.note(needs(&group.to_string(), bytes), None));
        }
        assert!(shard.needs.capacity() <= ROOM_KEPT, "{}", shard.needs.capacity());
    }
}
