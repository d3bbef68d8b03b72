//! Decides which download runs next, so that one user cannot make the others wait. Users take turns, and so do the topics of each user.

use std::collections::{HashMap, HashSet, VecDeque};

use ottla_tier::{Folder, TopicFolder};

use crate::cache::Download;

/// Downloads of one user that wait for their turn; one lane can have half of them.
const QUEUED_MAX: usize = 1_000;
/// A lane can always have so many, even beyond that limit. Otherwise, other topics could keep it from getting its turns.
const QUEUED_PER_LANE_MIN: usize = 4;

/// Large downloads run one at a time, which limits the memory (T8). They have lanes of their own, so that the others can pass them.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct LaneId {
    topic: TopicFolder,
    is_large: bool,
}

impl LaneId {
    fn of(download: &Download) -> Self {
        let Folder { topic_id, generation, .. } = download.folder;
        Self { topic: TopicFolder { topic_id, generation }, is_large: download.is_large() }
    }
}

#[derive(Default)]
struct Lane {
    /// Never empty.
    downloads: VecDeque<Download>,
    /// Partitions whose readers found no room, the first one first.
    turned_away: VecDeque<Folder>,
    /// The same partitions, so that each is listed once.
    listed: HashSet<Folder>,
}

/// The downloads of all users.
#[derive(Default)]
pub(crate) struct Queues {
    /// None is empty.
    by_user: HashMap<u64, Queue>,
    /// Begins with the user who has waited longest for a turn.
    turns: VecDeque<u64>,
}

impl Queues {
    pub(crate) fn has_room(&self, user: u64, download: &Download) -> bool {
        self.by_user.get(&user).is_none_or(|queue| queue.has_room(download))
    }

    /// Returns whether there was room. If not, [`Self::pop`] names the partition later.
    pub(crate) fn push(&mut self, user: u64, download: Download) -> bool {
        let first = || {
            self.turns.push_back(user);
            Queue::default()
        };
        self.by_user.entry(user).or_insert_with(first).push(download)
    }

    /// Takes a download of the next user who has one that can run.
    pub(crate) fn pop(&mut self, running: &[Download], woken: &mut HashSet<Folder>) -> Option<Download> {
        let take = |(at, user)| Some((at, self.by_user.get_mut(user)?.pop(running, woken)?));
        let (at, download) = self.turns.iter().enumerate().find_map(take)?;
        let user = self.turns.remove(at)?;
        if self.by_user.get(&user).is_some_and(|queue| queue.queued > 0) {
            self.turns.push_back(user);
        } else {
            self.by_user.remove(&user);
        }
        Some(download)
    }
}

/// The downloads of one user.
#[derive(Default)]
struct Queue {
    lanes: HashMap<LaneId, Lane>,
    /// Begins with the lane that has waited longest for a turn.
    turns: VecDeque<LaneId>,
    queued: usize,
}

impl Queue {
    fn has_room(&self, download: &Download) -> bool {
        let own = self.lanes.get(&LaneId::of(download)).map_or(0, |lane| lane.downloads.len());
        own < QUEUED_PER_LANE_MIN || (self.queued < QUEUED_MAX && own < QUEUED_MAX / 2)
    }

    fn push(&mut self, download: Download) -> bool {
        let (id, has_room) = (LaneId::of(&download), self.has_room(&download));
        let lane = self.lanes.entry(id).or_default();
        if !has_room {
            if lane.listed.insert(download.folder) {
                lane.turned_away.push_back(download.folder);
            }
            return false;
        }
        if lane.downloads.is_empty() {
            self.turns.push_back(id);
        }
        lane.downloads.push_back(download);
        self.queued += 1;
        true
    }

    /// Takes a download from the lane with the fewest running ones. Adds the partitions whose readers should ask again to `woken`.
    fn pop(&mut self, running: &[Download], woken: &mut HashSet<Folder>) -> Option<Download> {
        let has_large = running.iter().any(Download::is_large);
        let possible = || self.turns.iter().enumerate().filter(|(_, id)| !(has_large && id.is_large));
        let rivals = |id: &LaneId| running.iter().filter(|other| LaneId::of(other) == *id).count();
        // With many lanes, the first search ends early.
        let idle = possible().find(|(_, id)| rivals(id) == 0);
        let (at, _) = idle.or_else(|| possible().min_by_key(|(_, id)| rivals(id)))?;
        let id = self.turns.remove(at)?;
        let lane = self.lanes.get_mut(&id)?;
        let download = lane.downloads.pop_front()?;
        self.queued -= 1;
        if lane.downloads.is_empty() {
            woken.extend(lane.turned_away.drain(..));
            self.lanes.remove(&id);
            return Some(download);
        }
        if let Some(folder) = lane.turned_away.pop_front() {
            lane.listed.remove(&folder);
            woken.insert(folder);
        }
        self.turns.push_back(id);
        Some(download)
    }
}

#[cfg(test)]
mod tests {
    use ottla_tier::{Chunk, Part};

    use super::*;

    const SMALL: u32 = 9;
    const LARGE: u32 = 90 << 20;

    fn download(topic: u128, partition: i32, length: u32) -> Download {
        Download {
            folder: Folder { topic_id: uuid::Uuid::from_u128(topic), generation: 0, partition },
            part: Part::default(),
            chunk: Some(Chunk { length, ..Chunk::default() }),
        }
    }

    fn queue_of(downloads: &[(u128, u32)]) -> Queue {
        let mut queue = Queue::default();
        for (topic, length) in downloads {
            assert!(queue.push(download(*topic, 0, *length)));
        }
        queue
    }

    fn next(queue: &mut Queue, running: &[Download]) -> Option<(u128, u32)> {
        let next = queue.pop(running, &mut HashSet::new())?;
        Some((next.folder.topic_id.as_u128(), next.chunk?.length))
    }

    #[test]
    fn topics_take_turns_and_only_one_large_batch_is_downloaded_at_a_time() {
        let mut queue = queue_of(&[(1, LARGE), (1, SMALL), (2, SMALL)]);
        let running = [download(3, 0, LARGE), download(1, 0, SMALL)];
        assert_eq!(next(&mut queue, &running), Some((2, SMALL)));
        assert_eq!(next(&mut queue, &running), Some((1, SMALL)));
        assert_eq!(next(&mut queue, &running), None);
        assert_eq!(next(&mut queue, &[]), Some((1, LARGE)));
    }

    #[test]
    fn a_user_gets_its_turn_however_many_topics_another_one_reads() {
        let mut queues = Queues::default();
        assert!((10..300).all(|topic| queues.push(1, download(topic, 0, SMALL))));
        assert!(
            queues.push(2, download(1, 0, LARGE)) && (0..2).all(|at| queues.push(3, download(2, at, SMALL)))
        );
        let mut next = |running| Some(queues.pop(running, &mut HashSet::new())?.folder.topic_id.as_u128());
        let large = [download(3, 0, LARGE)];
        assert_eq!([(); 5].map(|()| next(&large).unwrap()), [10, 2, 11, 2, 12]);
        assert_eq!(next(&[]), Some(1));
        while next(&[]).is_some() {}
        assert!(queues.by_user.is_empty() && queues.turns.is_empty());
    }

    #[test]
    fn a_topic_gets_its_turn_however_many_downloads_others_have_queued() {
        for length in [SMALL, LARGE] {
            let mut queue = queue_of(&[(1, length), (2, length)].repeat(QUEUED_MAX / 2));
            assert!(!queue.push(download(1, 0, length)) && queue.push(download(3, 0, length)));
            let topics = [(); 4].map(|()| next(&mut queue, &[]).unwrap().0);
            assert_eq!(topics, [1, 2, 3, 1]);
        }
    }

    #[test]
    fn readers_without_room_are_woken_by_the_turns_of_their_own_topic() {
        let mut queue = queue_of(&[(1, LARGE), (2, LARGE)].repeat(QUEUED_MAX / 2));
        let admitted = (0..20).filter(|partition| queue.push(download(3, *partition, SMALL))).count();
        assert_eq!(admitted, QUEUED_PER_LANE_MIN);
        let (running, mut woken) = ([download(1, 0, LARGE)], HashSet::new());
        queue.pop(&running, &mut woken).unwrap();
        assert_eq!(woken, HashSet::from([download(3, 4, SMALL).folder]));
        while queue.pop(&running, &mut woken).is_some() {}
        assert_eq!((woken.len(), queue.queued, queue.lanes.len()), (20 - admitted, QUEUED_MAX, 2));
    }
}
