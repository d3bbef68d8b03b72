//! Decides what happens to the replicas that a broker finds on its disks (I36).
//!
//! The name of a directory is the name of a topic. But people delete topics and create them again with the same name, copy
//! directories, and reconnect disks after weeks. So the topic id in a directory decides whose records it contains. If no replica
//! needs the records, the directory is renamed and not deleted, because only people can tell whether the records matter.

use ottla_ids::{LeaderEpoch, Offset};

/// How far a log reaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogEnd {
    /// Leader epoch of the last record; -1: there is none.
    pub last_epoch: LeaderEpoch,
    /// Next offset.
    pub end_offset: Offset,
}

impl LogEnd {
    /// A later leader epoch is further, whatever the offsets. A log without a record may be new, or its records were deleted: there only
    /// the offsets tell.
    fn is_behind(self, other: Self) -> bool {
        if !self.last_epoch.is_known() || !other.last_epoch.is_known() {
            return self.end_offset < other.end_offset;
        }
        (self.last_epoch, self.end_offset) < (other.last_epoch, other.end_offset)
    }
}

/// A directory with the topic id and the partition of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Found<'a> {
    /// The topic in the directory's name.
    pub topic: &'a str,
    /// None: the log cannot be read.
    pub end: Option<LogEnd>,
}

/// What becomes of a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It is the replica.
    Serve,
    /// It gets a name that nothing in the program reads.
    SetAside,
    /// It has nothing that the replica has not.
    Remove,
}

/// Decides about all directories with the topic id and the partition number of one replica, in their order. `topic` is the name of
/// the topic if the metadata assign this replica to the broker. `has_all` tells whether one directory has every record of another.
///
/// There can be several when a move between log directories was interrupted, when a disk returns after its replica was created
/// again on another one, or when somebody has copied a directory.
pub fn fates(found: &[Found<'_>], topic: Option<&str>, has_all: impl Fn(usize, usize) -> bool) -> Vec<Fate> {
    let has_its_name = |at: &usize| Some(found[*at].topic) == topic;
    let is_behind = |one: usize, other: usize| match (found[one].end, found[other].end) {
        (Some(one), Some(other)) => one.is_behind(other),
        (one, other) => one.is_none() && other.is_some(),
    };
    let named = (0..found.len()).filter(has_its_name);
    let served = named.reduce(|best, at| if is_behind(best, at) { at } else { best });
    let fate = |at: usize| match served {
        Some(served) if served == at => Fate::Serve,
        Some(served) if has_its_name(&at) && has_all(served, at) => Fate::Remove,
        _ => Fate::SetAside,
    };
    (0..found.len()).map(fate).collect()
}

/// What becomes of a directory that lies where a new replica is to be made. None: nothing may be made there, for these are records of
/// this very replica, and a start will find them.
pub fn make_way(has_its_topic_id: bool, has_records: bool) -> Option<Fate> {
    match (has_its_topic_id, has_records) {
        // What a crash has left of a replica that was being made.
        (_, false) => Some(Fate::Remove),
        (false, true) => Some(Fate::SetAside),
        (true, true) => None,
    }
}

/// Whether an image can tell which replicas a broker has. A controller that has just started may know less than the broker's disk does:
/// to a half-told history the logs of later topics belong to nobody. `registered_at` is the index of the broker's registration, -1 until
/// it is known.
pub fn can_judge(image_index: i64, registered_at: i64) -> bool {
    registered_at >= 0 && image_index >= registered_at
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(topic: &str, end: Option<(i32, i64)>) -> Found<'_> {
        Found {
            topic,
            end: end.map(|(last_epoch, end_offset)| LogEnd {
                last_epoch: LeaderEpoch(last_epoch),
                end_offset: Offset(end_offset),
            }),
        }
    }

    #[test]
    fn a_replica_that_the_broker_should_not_have_is_set_aside() {
        let one = [found("orders", Some((3, 100)))];
        assert_eq!(fates(&one, Some("orders"), |_, _| true), [Fate::Serve]);
        assert_eq!(fates(&one, None, |_, _| true), [Fate::SetAside]);
    }

    #[test]
    fn of_two_directories_the_later_leader_epoch_counts_and_not_the_length() {
        let came_back = found("orders", Some((3, 5_000)));
        let in_service = found("orders", Some((7, 2_000)));
        let nothing_new = |_, _| false;
        assert_eq!(
            fates(&[came_back, in_service], Some("orders"), nothing_new),
            [Fate::SetAside, Fate::Serve]
        );
        // After a move that was interrupted both are the same.
        assert_eq!(
            fates(&[in_service, in_service], Some("orders"), |_, _| true),
            [Fate::Serve, Fate::Remove]
        );
        // Somebody has deleted all records after the move, and nothing was written since.
        let (emptied, new) = (found("orders", Some((-1, 2_100))), found("orders", Some((-1, 0))));
        assert_eq!(
            fates(&[in_service, emptied, new], Some("orders"), nothing_new),
            [Fate::SetAside, Fate::Serve, Fate::SetAside]
        );
        let unreadable = found("orders", None);
        assert_eq!(
            fates(&[unreadable, in_service], Some("orders"), nothing_new),
            [Fate::SetAside, Fate::Serve]
        );
    }

    #[test]
    fn a_copy_under_another_name_is_never_the_replica() {
        let copy = found("backup-orders", Some((7, 9_000)));
        let replica = found("orders", Some((7, 2_000)));
        assert_eq!(fates(&[copy, replica], Some("orders"), |_, _| true), [Fate::SetAside, Fate::Serve]);
        assert_eq!(fates(&[copy], Some("orders"), |_, _| true), [Fate::SetAside]);
    }

    #[test]
    fn nothing_is_made_in_the_place_of_records_of_the_same_replica() {
        assert_eq!(make_way(true, true), None);
        assert_eq!(make_way(false, true), Some(Fate::SetAside));
        assert_eq!([make_way(true, false), make_way(false, false)], [Some(Fate::Remove); 2]);
    }

    #[test]
    fn an_image_without_the_registration_says_nothing_of_replicas() {
        assert!(!can_judge(9, -1) && !can_judge(9, 10) && can_judge(10, 10));
    }
}
