//! Share sessions (KIP-932): a member of a share group tells a broker once which partitions it reads, and later only what has
//! changed.
//!
//! A session belongs to one member of one group, and each request raises its epoch. When the connection breaks, the session ends
//! and other members get its records.
//!
//! A broker keeps at most `group.share.max.share.sessions`. When there are so many, a new one takes the place of one of the client that has
//! the most, so that no client can use them all. If the new session's client already has as many as the others, the session is refused
//! with SHARE_SESSION_LIMIT_REACHED.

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
    /// The session that had to make room.
    pub ended: Option<SessionKey>,
}

impl From<Vec<Partition>> for SessionFetched {
    fn from(partitions: Vec<Partition>) -> Self {
        Self { partitions, ended: None }
    }
}

/// All share sessions of a broker.
#[derive(Debug)]
pub struct ShareSessions {
    sessions_max: usize,
    sessions: BTreeMap<SessionKey, ShareSession>,
    /// Sessions begun so far.
    begun: u64,
}

impl ShareSessions {
    /// None yet.
    pub fn new(sessions_max: usize) -> Self {
        Self { sessions_max, sessions: BTreeMap::new(), begun: 0 }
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
            epoch => {
                let session = self.sessions.get_mut(key).ok_or(ErrorCode::ShareSessionNotFound)?;
                if session.epoch != epoch {
                    return Err(ErrorCode::InvalidShareSessionEpoch);
                }
                update(&mut session.partitions, fetch)?;
                session.epoch = next(epoch);
                session.connection = fetch.connection;
                if !session.partitions.is_empty() {
                    session.partitions.rotate_left(1);
                }
                Ok(session.partitions.clone().into())
            }
        }
    }

    fn begin(&mut self, key: &SessionKey, fetch: SessionFetch<'_>) -> Result<SessionFetched, ErrorCode> {
        if fetch.acknowledges {
            return Err(ErrorCode::InvalidRequest);
        }
        let mut partitions = Vec::new();
        update(&mut partitions, fetch)?;
        let mut ended = None;
        if !self.sessions.contains_key(key) && self.sessions.len() >= self.sessions_max {
            let makes_room =
                self.newest_of_the_greediest(fetch).ok_or(ErrorCode::ShareSessionLimitReached)?;
            self.sessions.remove(&makes_room);
            ended = Some(makes_room);
        }
        self.begun += 1;
        let session = ShareSession {
            epoch: next(INITIAL_EPOCH),
            partitions: partitions.clone(),
            connection: fetch.connection,
            owner: fetch.owner.into(),
            user: fetch.user.into(),
            number: self.begun,
        };
        let key = SessionKey { group_id: key.group_id.detached(), member_id: key.member_id.detached() };
        self.sessions.insert(key, session);
        Ok(SessionFetched { partitions, ended })
    }

    /// The newest session of the client that has the most, of the user that has the most, or else of the sender's own user. `None`: the
    /// sender would have as many then.
    fn newest_of_the_greediest(&self, fetch: SessionFetch<'_>) -> Option<SessionKey> {
        let other_user = greediest(self.sessions.values().map(|session| &*session.user), Some(fetch.user));
        let user = other_user.unwrap_or(fetch.user);
        let of_user = || self.sessions.iter().filter(|(_, session)| *session.user == *user);
        let rival = other_user.is_none().then_some(fetch.owner);
        let owner = greediest(of_user().map(|(_, session)| &*session.owner), rival)?;
        let of_it = of_user().filter(|(_, session)| *session.owner == *owner);
        of_it.max_by_key(|(_, session)| session.number).map(|(key, _)| key.clone())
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
        let from = SessionKey { group_id: group_id.clone(), member_id: Text::default() };
        self.sessions.range(from..).next().is_some_and(|(key, _)| key.group_id == *group_id)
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
    if known.len() > SESSION_PARTITIONS_MAX {
        return Err(ErrorCode::InvalidRequest);
    }
    partitions.extend(new);
    partitions.retain(|partition| !forgotten.contains(partition));
    Ok(())
}

/// The name that occurs most often. `None`: `rival` would have as many if it took one from that.
fn greediest<'a>(names: impl Iterator<Item = &'a str>, rival: Option<&str>) -> Option<&'a str> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for name in names {
        *counts.entry(name).or_default() += 1;
    }
    let bar = rival.map_or(0, |rival| counts.get(rival).copied().unwrap_or(0) + 1);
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
        let mut sessions = ShareSessions::new(1);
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
        let mut sessions = ShareSessions::new(1);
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
        let mut sessions = ShareSessions::new(4);
        let mut begin = |member: &str, owner| {
            sessions
                .fetch(&key(member), SessionFetch { owner, user: owner, ..fetch(0, &[]) })
                .map(|begun| begun.ended)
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
        let mut sessions = ShareSessions::new(4);
        let mut begin = |member: &str, user, owner| {
            sessions
                .fetch(&key(member), SessionFetch { owner, user, ..fetch(0, &[]) })
                .map(|begun| begun.ended)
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
        let mut sessions = ShareSessions::new(9);
        sessions.fetch(&key("a"), fetch(0, &[])).unwrap();
        sessions.fetch(&key("b"), SessionFetch { connection: 2, ..fetch(0, &[]) }).unwrap();
        assert_eq!(sessions.remove_connection(1), [key("a")]);
        assert_eq!(sessions.counts(), (1, 0));
    }
}
