//! Share sessions (KIP-932): a member of a share group tells a broker once which partitions it reads, and later only what has
//! changed.
//!
//! A session belongs to one member of one group, and each request raises its epoch. When the connection breaks, the session ends
//! and other members get its records.
//!
//! A broker keeps at most `group.share.max.share.sessions`. When there are so many, a new one takes the place of one of the client that has
//! the most, so that no client can use them all. If the new session's client already has as many as the others, the session is refused
//! with SHARE_SESSION_LIMIT_REACHED. The partitions of all sessions are shared out in the same way.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use uuid::Uuid;

/// A request with this epoch begins a session.
pub const INITIAL_EPOCH: i32 = 0;
/// A request with this epoch ends a session.
pub const FINAL_EPOCH: i32 = -1;
/// Partitions of one session. One more is refused with INVALID_REQUEST.
pub const SESSION_PARTITIONS_MAX: usize = 10_000;
/// Partitions of all sessions of a broker. Each needs 20 bytes, and a client can name partitions that do not exist.
const ALL_PARTITIONS_MAX: usize = 2_000_000;

/// A partition.
pub type Partition = (Uuid, i32);

/// Whose session it is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionKey {
    /// The group.
    pub group_id: Text,
    /// The member.
    pub member_id: Text,
}

/// A session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareSession {
    /// Which request comes next.
    epoch: i32,
    /// In the order in which they are looked at next.
    partitions: Vec<Partition>,
    /// It ends with this connection.
    connection: u64,
    /// The client that began it.
    owner: Arc<str>,
    /// That client's user.
    user: Arc<str>,
    /// Later sessions have greater numbers.
    number: u64,
}

impl ShareSession {
    /// What the member reads.
    pub fn partitions(&self) -> &[Partition] {
        &self.partitions
    }
}

/// A ShareFetch, as far as sessions go.
#[derive(Debug, Clone, Copy)]
pub struct SessionFetch<'a> {
    /// Its epoch.
    pub epoch: i32,
    /// What it names.
    pub partitions: &'a [Partition],
    /// What it drops.
    pub forgotten: &'a [Partition],
    /// It says what became of records.
    pub acknowledges: bool,
    /// Where it came in.
    pub connection: u64,
    /// Names the client that sends it. Sessions are shared out among users, and those of a user among its clients.
    pub owner: &'a str,
    /// Names that client's user.
    pub user: &'a str,
}

/// What comes of a ShareFetch that the sessions accept.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionFetched {
    /// The partitions to check, in this order.
    pub partitions: Vec<Partition>,
    /// The sessions that had to make room.
    pub ended: Vec<SessionKey>,
}

impl From<Vec<Partition>> for SessionFetched {
    fn from(partitions: Vec<Partition>) -> Self {
        Self { partitions, ended: Vec::new() }
    }
}

/// All share sessions of a broker.
#[derive(Debug)]
pub struct ShareSessions {
    sessions_max: usize,
    /// When a session ends, the broker looks at all records that its group has in flight, and a group's sessions can all end at once.
    of_group_max: usize,
    partitions_max: usize,
    sessions: BTreeMap<SessionKey, ShareSession>,
    /// Sessions begun so far.
    begun: u64,
}

impl ShareSessions {
    /// None yet. `group_size_max`: the members of a group. Each has one session, and may have left another one behind.
    pub fn new(sessions_max: usize, group_size_max: usize) -> Self {
        Self {
            sessions_max,
            of_group_max: group_size_max.saturating_mul(2),
            partitions_max: ALL_PARTITIONS_MAX,
            sessions: BTreeMap::new(),
            begun: 0,
        }
    }

    /// Sessions, and their partitions.
    pub fn counts(&self) -> (usize, usize) {
        (self.sessions.len(), self.sessions.values().map(|session| session.partitions.len()).sum())
    }

    /// Starts, continues or looks up a session, and returns the partitions to check. With [`FINAL_EPOCH`] there are none, and the
    /// session exists until it is removed.
    pub fn fetch(&mut self, key: &SessionKey, fetch: SessionFetch<'_>) -> Result<SessionFetched, ErrorCode> {
        match fetch.epoch {
            FINAL_EPOCH => self
                .sessions
                .get(key)
                .map(|_| SessionFetched::default())
                .ok_or(ErrorCode::ShareSessionNotFound),
            INITIAL_EPOCH => self.begin(key, fetch),
            _ => self.go_on(key, fetch),
        }
    }

    fn go_on(&mut self, key: &SessionKey, fetch: SessionFetch<'_>) -> Result<SessionFetched, ErrorCode> {
        let session = self.sessions.get(key).ok_or(ErrorCode::ShareSessionNotFound)?;
        if session.epoch != fetch.epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        let mut partitions = session.partitions.clone();
        update(&mut partitions, fetch)?;
        if !partitions.is_empty() {
            partitions.rotate_left(1);
        }
        let session = ShareSession {
            epoch: next(fetch.epoch),
            partitions,
            connection: fetch.connection,
            owner: Arc::clone(&session.owner),
            user: Arc::clone(&session.user),
            number: session.number,
        };
        self.put(key.clone(), session)
    }

    fn begin(&mut self, key: &SessionKey, fetch: SessionFetch<'_>) -> Result<SessionFetched, ErrorCode> {
        if fetch.acknowledges {
            return Err(ErrorCode::InvalidRequest);
        }
        let mut partitions = Vec::new();
        update(&mut partitions, fetch)?;
        if !self.sessions.contains_key(key) && self.of_group(&key.group_id).count() >= self.of_group_max {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        self.begun += 1;
        let session = ShareSession {
            epoch: next(INITIAL_EPOCH),
            partitions,
            connection: fetch.connection,
            owner: fetch.owner.into(),
            user: fetch.user.into(),
            number: self.begun,
        };
        self.put(
            SessionKey { group_id: key.group_id.detached(), member_id: key.member_id.detached() },
            session,
        )
    }

    /// Adds or replaces a session, and ends those that must make room for it. A session that is there keeps its copy of the key.
    fn put(&mut self, key: SessionKey, mut session: ShareSession) -> Result<SessionFetched, ErrorCode> {
        let mut ended = Vec::new();
        let before = self.sessions.get(&key).map(|before| before.partitions.len());
        if before.is_none() {
            self.make_room(&key, &session, self.sessions_max, |_| 1, &mut ended)?;
        }
        if session.partitions.len() > before.unwrap_or(0) {
            self.make_room(&key, &session, self.partitions_max, |one| one.partitions.len(), &mut ended)?;
        }
        for key in &ended {
            self.sessions.remove(key);
        }
        let partitions = session.partitions.clone();
        session.partitions.shrink_to_fit();
        self.sessions.insert(key, session);
        Ok(SessionFetched { partitions, ended })
    }

    /// Adds sessions to `ended` until the others and `new` weigh at most `most`. Each is the heaviest and newest session of the client that
    /// has the most, of the user that has the most, or else of the sender's own user. It fails if the sender would have as much then.
    fn make_room(
        &self,
        key: &SessionKey,
        new: &ShareSession,
        most: usize,
        weight: fn(&ShareSession) -> usize,
        ended: &mut Vec<SessionKey>,
    ) -> Result<(), ErrorCode> {
        let mut others: Vec<_> =
            self.sessions.iter().filter(|(other, _)| *other != key && !ended.contains(other)).collect();
        let wanted = weight(new);
        while others.iter().map(|(_, session)| weight(session)).sum::<usize>() + wanted > most {
            let users = others.iter().map(|(_, session)| (&*session.user, weight(session)));
            let other_user = greediest(users, Some((&new.user, wanted)));
            let user = other_user.unwrap_or(&new.user);
            let of_user = || others.iter().enumerate().filter(|(_, (_, session))| *session.user == *user);
            let owners = of_user().map(|(_, (_, session))| (&*session.owner, weight(session)));
            let owner = greediest(owners, other_user.is_none().then_some((&*new.owner, wanted)));
            let of_it = of_user().filter(|(_, (_, session))| Some(&*session.owner) == owner);
            let found = of_it.max_by_key(|(_, (_, session))| (weight(session), session.number));
            let (at, _) = found.ok_or(ErrorCode::ShareSessionLimitReached)?;
            ended.push(others.swap_remove(at).0.clone());
        }
        Ok(())
    }

    /// A ShareAcknowledge: it cannot begin a session.
    pub fn acknowledge(&mut self, key: &SessionKey, epoch: i32) -> Result<(), ErrorCode> {
        if epoch == INITIAL_EPOCH {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        let session = self.sessions.get_mut(key).ok_or(ErrorCode::ShareSessionNotFound)?;
        if epoch == FINAL_EPOCH {
            return Ok(());
        }
        if session.epoch != epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        session.epoch = next(epoch);
        Ok(())
    }

    /// Ends a session.
    pub fn remove(&mut self, key: &SessionKey) -> Option<ShareSession> {
        self.sessions.remove(key)
    }

    /// Ends the sessions of a connection.
    pub fn remove_connection(&mut self, connection: u64) -> Vec<SessionKey> {
        let of_it = |(_, session): &(&SessionKey, &ShareSession)| session.connection == connection;
        let keys: Vec<SessionKey> = self.sessions.iter().filter(of_it).map(|(key, _)| key.clone()).collect();
        for key in &keys {
            self.sessions.remove(key);
        }
        keys
    }

    /// The session's own copy of its member id.
    pub fn member_id(&self, key: &SessionKey) -> Option<Text> {
        self.sessions.get_key_value(key).map(|(key, _)| key.member_id.clone())
    }

    /// Whether the group has a session here.
    pub fn has_group(&self, group_id: &Text) -> bool {
        self.of_group(group_id).next().is_some()
    }

    fn of_group(&self, group_id: &Text) -> impl Iterator<Item = &SessionKey> {
        let from = SessionKey { group_id: group_id.clone(), member_id: Text::default() };
        self.sessions.range(from..).map(|(key, _)| key).take_while(move |key| key.group_id == *group_id)
    }
}

/// The epoch behind an epoch: after the last comes the first that neither begins nor ends.
fn next(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

fn update(partitions: &mut Vec<Partition>, fetch: SessionFetch<'_>) -> Result<(), ErrorCode> {
    if fetch.partitions.len() > SESSION_PARTITIONS_MAX {
        return Err(ErrorCode::InvalidRequest);
    }
    let mut known: std::collections::BTreeSet<Partition> = partitions.iter().copied().collect();
    let new = fetch.partitions.iter().filter(|partition| known.insert(**partition));
    let new: Vec<Partition> = new.copied().collect();
    let forgotten: std::collections::BTreeSet<Partition> = fetch.forgotten.iter().copied().collect();
    if known.difference(&forgotten).count() > SESSION_PARTITIONS_MAX {
        return Err(ErrorCode::InvalidRequest);
    }
    partitions.extend(new);
    partitions.retain(|partition| !forgotten.contains(partition));
    Ok(())
}

/// The name whose weights add up to the most. `None`: `rival` would have as much with the weight that it wants.
fn greediest<'a>(
    names: impl Iterator<Item = (&'a str, usize)>,
    rival: Option<(&str, usize)>,
) -> Option<&'a str> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (name, weight) in names {
        *counts.entry(name).or_default() += weight;
    }
    let bar = rival.map_or(0, |(rival, wanted)| counts.get(rival).copied().unwrap_or(0) + wanted);
    counts.into_iter().filter(|(_, count)| *count > bar).max_by_key(|(_, count)| *count).map(|(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(member: &str) -> SessionKey {
        SessionKey { group_id: Text::from("g"), member_id: Text::from(member) }
    }

    fn partition(index: i32) -> Partition {
        (Uuid::from_u128(1), index)
    }

    fn fetch(epoch: i32, partitions: &[Partition]) -> SessionFetch<'_> {
        SessionFetch {
            epoch,
            partitions,
            forgotten: &[],
            acknowledges: false,
            connection: 1,
            owner: "a",
            user: "a",
        }
    }

    #[test]
    fn a_session_keeps_partitions_and_counts_its_requests() {
        let mut sessions = ShareSessions::new(1, 200);
        let two = [partition(0), partition(1)];
        assert_eq!(sessions.fetch(&key("a"), fetch(1, &two)), Err(ErrorCode::ShareSessionNotFound));
        assert_eq!(sessions.fetch(&key("a"), fetch(-1, &[])), Err(ErrorCode::ShareSessionNotFound));
        let acknowledges = SessionFetch { acknowledges: true, ..fetch(0, &two) };
        assert_eq!(sessions.fetch(&key("a"), acknowledges), Err(ErrorCode::InvalidRequest));
        assert_eq!(sessions.fetch(&key("a"), fetch(0, &two)), Ok(two.to_vec().into()));
        assert_eq!(sessions.fetch(&key("b"), fetch(0, &two)), Err(ErrorCode::ShareSessionLimitReached));
        assert_eq!(sessions.fetch(&key("a"), fetch(2, &[])), Err(ErrorCode::InvalidShareSessionEpoch));
        assert_eq!(sessions.fetch(&key("a"), fetch(1, &[])), Ok(vec![partition(1), partition(0)].into()));
        assert_eq!(sessions.acknowledge(&key("a"), 0), Err(ErrorCode::InvalidShareSessionEpoch));
        assert_eq!(sessions.acknowledge(&key("b"), 1), Err(ErrorCode::ShareSessionNotFound));
        assert_eq!(sessions.acknowledge(&key("a"), 1), Err(ErrorCode::InvalidShareSessionEpoch));
        assert_eq!(sessions.acknowledge(&key("a"), 2), Ok(()));
        let drops = SessionFetch { forgotten: &two[..1], ..fetch(3, &[]) };
        assert_eq!(sessions.fetch(&key("a"), drops), Ok(vec![partition(1)].into()));
        assert_eq!(sessions.acknowledge(&key("a"), FINAL_EPOCH), Ok(()));
        assert_eq!((sessions.counts(), sessions.has_group(&Text::from("g"))), ((1, 1), true));
        assert!(sessions.remove(&key("a")).is_some());
        assert!(!sessions.has_group(&Text::from("g")));
    }

    #[test]
    fn all_fetches_of_a_session_share_one_member_id() {
        let mut sessions = ShareSessions::new(1, 200);
        let mut begin = || {
            sessions.fetch(&key("a"), fetch(0, &[])).unwrap();
            sessions.member_id(&key("a")).unwrap()
        };
        let (first, second) = (begin(), begin());
        assert_eq!(first.as_ptr(), second.as_ptr());
    }

    #[test]
    fn epochs_begin_anew_behind_the_last_one() {
        assert_eq!((next(0), next(7), next(i32::MAX)), (1, 8, 1));
    }

    #[test]
    fn no_client_has_all_sessions() {
        let mut sessions = ShareSessions::new(4, 200);
        let mut begin = |member: &str, owner| {
            sessions
                .fetch(&key(member), SessionFetch { owner, user: owner, ..fetch(0, &[]) })
                .map(|mut begun| begun.ended.pop())
        };
        for member in ["1", "2", "3", "4"] {
            assert_eq!(begin(member, "greedy"), Ok(None));
        }
        assert_eq!(begin("5", "greedy"), Err(ErrorCode::ShareSessionLimitReached));
        assert_eq!(begin("6", "other"), Ok(Some(key("4"))));
        assert_eq!(begin("7", "other"), Ok(Some(key("3"))));
        assert_eq!(begin("8", "other"), Err(ErrorCode::ShareSessionLimitReached), "each has two");
        assert_eq!(begin("9", "third"), Ok(Some(key("7"))));
        assert_eq!(begin("10", "third"), Err(ErrorCode::ShareSessionLimitReached));
    }

    #[test]
    fn a_user_gets_no_more_sessions_from_more_addresses() {
        let mut sessions = ShareSessions::new(4, 200);
        let mut begin = |member: &str, user, owner| {
            sessions
                .fetch(&key(member), SessionFetch { owner, user, ..fetch(0, &[]) })
                .map(|mut begun| begun.ended.pop())
        };
        for (member, owner) in [("1", "a"), ("2", "a"), ("3", "b"), ("4", "c")] {
            assert_eq!(begin(member, "eve", owner), Ok(None));
        }
        assert_eq!(begin("5", "eve", "d"), Ok(Some(key("2"))), "its addresses share among themselves");
        assert!(begin("6", "bob", "z").is_ok() && begin("7", "bob", "z").is_ok());
        assert_eq!(begin("8", "eve", "e"), Err(ErrorCode::ShareSessionLimitReached));
    }

    #[test]
    fn a_connection_takes_its_sessions_along() {
        let mut sessions = ShareSessions::new(9, 200);
        sessions.fetch(&key("a"), fetch(0, &[])).unwrap();
        sessions.fetch(&key("b"), SessionFetch { connection: 2, ..fetch(0, &[]) }).unwrap();
        assert_eq!(sessions.remove_connection(1), [key("a")]);
        assert_eq!(sessions.counts(), (1, 0));
    }

    #[test]
    fn no_user_has_all_partitions_of_sessions() {
        let mut sessions = ShareSessions { partitions_max: 100, ..ShareSessions::new(99, 200) };
        let all: Vec<Partition> = (0..30).map(partition).collect();
        let mut ask = |member: &str, user, epoch, count: usize| {
            let asked = SessionFetch { owner: user, user, ..fetch(epoch, &all[..count]) };
            sessions.fetch(&key(member), asked).map(|fetched| fetched.ended)
        };
        for member in ["1", "2", "3", "4", "5"] {
            assert_eq!(ask(member, "eve", 0, 20), Ok(vec![]));
        }
        assert_eq!(ask("6", "eve", 0, 1), Err(ErrorCode::ShareSessionLimitReached));
        assert_eq!(ask("1", "", 1, 21), Err(ErrorCode::ShareSessionLimitReached));
        assert_eq!(ask("1", "", 1, 20), Ok(vec![]));
        assert_eq!(ask("7", "bob", 0, 30), Ok(vec![key("5"), key("4")]));
        assert_eq!(sessions.counts(), (4, 90));
    }

    #[test]
    fn a_group_has_twice_as_many_sessions_as_it_can_have_members() {
        let mut sessions = ShareSessions::new(9, 1);
        let mut begin = |key: SessionKey| sessions.fetch(&key, fetch(0, &[])).map(drop);
        assert_eq!(["a", "b", "a"].map(key).map(&mut begin), [Ok(()); 3]);
        assert_eq!(begin(key("c")), Err(ErrorCode::ShareSessionLimitReached));
        assert_eq!(begin(SessionKey { group_id: "f".into(), ..key("c") }), Ok(()));
    }
}
