//! Decides which of a client's markers are next, and how many are in progress at a time.
//!
//! A marker takes microseconds in one partition and a flush on every replica in another. Those in progress are ahead of other clients'
//! records at the disks and in the followers' fetches, so their number follows the time that they take.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_security::asker::Asker;
use tokio::sync::mpsc;

/// Markers of one transaction that stay together. A turn has room for at least so many.
pub(super) const MARKERS_PER_JOB: usize = 32;
/// Markers in the first turn of a lane, before anything is known about their time.
const FIRST_TURN_MARKERS: usize = 128;
/// A turn takes no further job once it has so many. A broker refuses a request with too many items, however often it comes.
const TURN_MARKERS_MAX: usize = 1_024;
/// How much longer than a turn of the smallest size a turn may take.
const TURN_TIME: Duration = Duration::from_millis(200);
/// A transaction with so many partitions is large.
const LARGE_PARTITIONS: usize = 128;
/// Busy lanes of a user's single addresses for one leader. Each takes a connection and has its own markers in progress.
const OWN_LANES_OF_USER_MAX: usize = 128;
/// The user's further addresses share so many lanes of each kind.
const SHARED_LANES_OF_USER: u8 = 8;
/// A lane ends when it has had no markers for so long.
const IDLE_TIME_MAX: Duration = Duration::from_secs(60);

/// The logarithm of the number of partitions in a transaction. Many applications can be the same user at the same address, so sizes take
/// turns too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Size(u32);

impl Size {
    pub(super) fn of(partitions: usize) -> Self {
        Self(partitions.max(1).ilog2())
    }
}

/// The markers that share requests, and so wait for each other.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Lane {
    /// A client, or a user and the number of a lane that its addresses share. Not known after a load.
    owner: Option<(Asker, u8)>,
    /// The leader of the partitions.
    pub(super) broker: i32,
    is_large: bool,
}

impl Lane {
    /// One of the few lanes that the addresses of a user share.
    fn shared(self, user: Asker, address: Option<IpAddr>) -> Self {
        let sum = |octets: &[u8]| octets.iter().fold(0, |sum: u8, octet| sum.wrapping_add(*octet));
        let number = match address {
            Some(IpAddr::V4(address)) => sum(&address.octets()),
            Some(IpAddr::V6(address)) => sum(&address.octets()),
            None => 0,
        };
        Self { owner: Some((user, number % SHARED_LANES_OF_USER)), ..self }
    }
}

/// A lane is busy as long as one of its jobs has this.
pub(super) type Busy = Arc<()>;

/// Gives each client its own lanes, so that a stuck partition delays only those who write to it. If a user has many busy lanes, its
/// further addresses share a few.
#[derive(Default)]
pub(super) struct LaneChooser {
    /// The lanes of single addresses, by user and leader.
    own: HashMap<(Asker, i32), HashMap<Lane, Weak<()>>>,
}

impl LaneChooser {
    pub(super) fn choose(&mut self, owner: Option<&Asker>, broker: i32, size: Size) -> (Lane, Option<Busy>) {
        let is_large = size.0 >= LARGE_PARTITIONS.ilog2();
        let lane = Lane { owner: owner.map(|client| (client.clone(), 0)), broker, is_large };
        let Some(user) = owner.and_then(Asker::everywhere) else { return (lane, None) };
        let key = (user, broker);
        if self.own.len() == self.own.capacity() && !self.own.contains_key(&key) {
            self.own.retain(|_, lanes| lanes.values().any(|busy| busy.strong_count() > 0));
        }
        let lanes = self.own.entry(key.clone()).or_default();
        if let Some(busy) = lanes.get(&lane).and_then(Weak::upgrade) {
            return (lane, Some(busy));
        }
        if lanes.len() >= OWN_LANES_OF_USER_MAX {
            lanes.retain(|_, busy| busy.strong_count() > 0);
        }
        if lanes.len() >= OWN_LANES_OF_USER_MAX {
            return (lane.shared(key.0, owner.and_then(Asker::address)), None);
        }
        let busy = Busy::default();
        lanes.insert(lane.clone(), Arc::downgrade(&busy));
        (lane, Some(busy))
    }
}

/// How many markers the next turn of a lane can have.
pub(super) struct Window {
    markers: usize,
    /// The part of a turn's time that fewer markers would not save, such as the way to a distant replica.
    latency: Duration,
}

impl Default for Window {
    fn default() -> Self {
        Self { markers: FIRST_TURN_MARKERS, latency: Duration::ZERO }
    }
}

impl Window {
    pub(super) fn markers(&self) -> usize {
        self.markers
    }

    /// A turn with so many markers took so long.
    pub(super) fn note(&mut self, markers: usize, took: Duration) {
        self.latency = if self.markers == MARKERS_PER_JOB { took } else { self.latency.min(took) };
        if took > self.latency + TURN_TIME {
            self.markers = (self.markers / 4).max(MARKERS_PER_JOB);
        } else if markers >= self.markers && took <= self.latency + TURN_TIME / 2 {
            self.markers = (self.markers * 2).min(TURN_MARKERS_MAX);
        }
    }
}

/// What waits in one lane.
pub(super) struct Queue<T> {
    arriving: mpsc::UnboundedReceiver<(Size, T)>,
    /// None of them is empty.
    by_size: HashMap<Size, VecDeque<T>>,
    /// The sizes, in the order in which they come next.
    order: VecDeque<Size>,
}

impl<T> Queue<T> {
    pub(super) fn new(arriving: mpsc::UnboundedReceiver<(Size, T)>) -> Self {
        Self { arriving, by_size: HashMap::new(), order: VecDeque::new() }
    }

    pub(super) fn push(&mut self, (size, job): (Size, T)) {
        let jobs = self.by_size.entry(size).or_default();
        if jobs.is_empty() {
            self.order.push_back(size);
        }
        jobs.push_back(job);
    }

    /// The first job of the size that comes next.
    fn try_next(&mut self) -> Option<T> {
        while let Ok(arrived) = self.arriving.try_recv() {
            self.push(arrived);
        }
        let size = self.order.pop_front()?;
        let jobs = self.by_size.get_mut(&size)?;
        let job = jobs.pop_front();
        if jobs.is_empty() {
            self.by_size.remove(&size);
        } else {
            self.order.push_back(size);
        }
        job
    }

    /// Waits for a job. `None`: no more can come.
    async fn next(&mut self) -> Option<T> {
        if let Some(job) = self.try_next() {
            return Some(job);
        }
        if let Ok(arrived) = tokio::time::timeout(IDLE_TIME_MAX, self.arriving.recv()).await {
            return arrived.map(|(_, job)| job);
        }
        // A job that is sent just now either still arrives here, or goes back to its sender.
        self.arriving.close();
        self.arriving.recv().await.map(|(_, job)| job)
    }

    /// Waits for jobs, and takes them until they have `room` markers. Also returns how many they have. `None`: no more can come.
    pub(super) async fn next_turn(
        &mut self,
        room: usize,
        markers_of: fn(&T) -> usize,
    ) -> Option<(Vec<T>, usize)> {
        let mut next = Some(self.next().await?);
        let (mut jobs, mut markers) = (Vec::new(), 0);
        while let Some(job) = next {
            markers += markers_of(&job);
            jobs.push(job);
            next = if markers < room { self.try_next() } else { None };
        }
        Some((jobs, markers))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    /// The sizes of a busy lane's first turns.
    fn turns(latency_ms: u32, marker_us: u32) -> Vec<usize> {
        let mut window = Window::default();
        let turn = |_| {
            let markers = window.markers();
            let writing = Duration::from_micros(marker_us.into()) * u32::try_from(markers).unwrap();
            window.note(markers, Duration::from_millis(latency_ms.into()) + writing);
            markers
        };
        (0..8).map(turn).collect()
    }

    #[test]
    fn slow_markers_get_small_turns_but_distant_replicas_do_not() {
        assert_eq!(turns(2, 20), [128, 256, 512, 1_024, 1_024, 1_024, 1_024, 1_024]);
        assert_eq!(turns(2, 5_000), [128, 32, 64, 64, 64, 64, 64, 64]);
        assert_eq!(turns(500, 20), [128, 32, 64, 128, 256, 512, 1_024, 1_024]);
    }

    #[tokio::test]
    async fn large_transactions_go_into_several_requests() {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut jobs = Queue::new(receiver);
        for markers in [1, 32, 2, 3] {
            sender.send((Size::of(1), markers)).unwrap();
        }
        drop(sender);
        let mut requests = Vec::new();
        while let Some((turn, _)) = jobs.next_turn(32, |markers: &usize| *markers).await {
            requests.push(turn);
        }
        assert_eq!(requests, [[1, 32], [2, 3]]);
    }

    #[test]
    fn small_transactions_do_not_wait_behind_many_larger_ones() {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut jobs = Queue::new(receiver);
        for _ in 0..1_000 {
            sender.send((Size::of(100), "larger")).unwrap();
        }
        assert_eq!(jobs.try_next(), Some("larger"));
        sender.send((Size::of(3), "small")).unwrap();
        let order: Vec<_> = std::iter::from_fn(|| jobs.try_next()).collect();
        assert_eq!(order[..3], ["larger", "small", "larger"]);
        assert!(order.len() == 1_000 && jobs.by_size.is_empty());
    }

    fn choose(chooser: &mut LaneChooser, user: &str, host: u8) -> (Lane, Option<Busy>) {
        chooser.choose(Some(&Asker::from_broker(&format!("{user}@10.0.0.{host}"))), 1, Size::of(3))
    }

    #[test]
    fn users_at_one_address_have_their_own_lanes() {
        let mut chooser = LaneChooser::default();
        assert_ne!(choose(&mut chooser, "eve", 1).0, choose(&mut chooser, "bob", 1).0);
    }

    #[test]
    fn the_addresses_of_a_user_share_lanes_only_while_many_are_busy() {
        let mut chooser = LaneChooser::default();
        let busy: Vec<_> = (0..250).map(|host| choose(&mut chooser, "eve", host)).collect();
        let lanes: HashSet<_> = busy.iter().map(|(lane, _)| lane).collect();
        assert_eq!(lanes.len(), OWN_LANES_OF_USER_MAX + usize::from(SHARED_LANES_OF_USER));
        assert_eq!(choose(&mut chooser, "eve", 0).0, busy[0].0, "a busy client keeps its lane");
        drop(busy);
        let lanes: HashSet<_> = (0..250).map(|host| choose(&mut chooser, "eve", host).0).collect();
        assert_eq!(lanes.len(), 250);
    }
}
