//! Topics on a broker's disks that are created and deleted: what a start finds, what an image changes, and what a crash in the
//! middle leaves. It uses the decisions of `ottla_replica::on_disk` in the order of `broker/partitions/src/manager/images.rs`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::image::{BrokerId, MetadataImage, TopicId};
use ottla_replica::on_disk::{Fate, Found, LogEnd, can_judge, fates, make_way};

use crate::cluster::random::Random;
use crate::fault::Fault;
use crate::metadata::TOPIC;

/// `log.dirs`.
const LOG_DIRS: usize = 2;

/// What a directory is called.
type Name = (String, i32);
/// A replica, by topic and partition.
pub type Key = (TopicId, i32);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Record {
    epoch: i32,
    number: u64,
    /// Whose it is. For the checks; no decision looks at it.
    topic: TopicId,
}

/// A replica's directory.
#[derive(Debug, Clone, Default)]
struct Directory {
    /// None: the process ended before it had written that down.
    topic: Option<TopicId>,
    start: i64,
    records: Vec<Record>,
}

impl Directory {
    fn end(&self) -> LogEnd {
        let length = i64::try_from(self.records.len()).unwrap_or(i64::MAX);
        let last_epoch = self.records.last().map_or(-1, |record| record.epoch);
        LogEnd { last_epoch, end_offset: self.start + length }
    }

    fn epoch_at(&self, offset: i64) -> Option<i32> {
        let at = usize::try_from(offset - self.start).ok()?;
        self.records.get(at).map(|record| record.epoch)
    }

    fn has_all_of(&self, other: &Self) -> bool {
        let last = other.end().end_offset - 1;
        other.records.is_empty()
            || self.epoch_at(last).is_some() && self.epoch_at(last) == other.epoch_at(last)
    }

    /// A log begins where its checkpoint says, whatever is in it.
    fn begin_at(&mut self, start: i64) {
        let passed = usize::try_from(start - self.start).unwrap_or(0).min(self.records.len());
        self.records.drain(..passed);
        self.start = self.start.max(start);
    }
}

/// Where an open replica lies.
#[derive(Debug, Clone)]
struct Place {
    name: Name,
    log_dir: usize,
}

/// Why applying an image did not come to its end.
#[derive(Debug)]
pub enum End {
    /// The process was killed.
    Killed,
    /// The broker cannot go on.
    Failed(String),
}

/// See the module.
#[derive(Debug, Default)]
pub struct Shelf {
    log_dirs: [BTreeMap<Name, Directory>; LOG_DIRS],
    /// First offsets, by name.
    checkpoints: [BTreeMap<Name, i64>; LOG_DIRS],
    /// None: the process has not seen an image.
    open: Option<BTreeMap<Key, Place>>,
    /// Names that checkpoints may have of replicas that are gone.
    stale: BTreeSet<Name>,
    /// Replicas that have another place now: their old one.
    leaving: Vec<(Key, Place)>,
    /// What was written to each replica and must be there: index of the image, and number.
    written: BTreeMap<Key, Vec<(i64, u64)>>,
    index: i64,
    next: u64,
    /// The process ends after so many changes of the disk.
    pub ends_after: Option<u64>,
}

/// Replicas that an image gives a broker of topics that come and go: name and leader epoch.
fn given(image: &MetadataImage, broker: i32) -> BTreeMap<Key, (Name, i32)> {
    let mut given = BTreeMap::new();
    for topic in image.topics().filter(|topic| &*topic.name != TOPIC) {
        for (index, partition) in (0..).zip(&topic.partitions) {
            if partition.replicas.contains(&BrokerId(broker)) {
                let name = (topic.name.to_string(), index);
                given.insert((topic.id, index), (name, partition.leader_epoch.0));
            }
        }
    }
    given
}

/// All replicas that an image gives to brokers.
pub fn all_given(image: &MetadataImage, brokers: i32) -> BTreeSet<(i32, Key)> {
    let of = |broker| given(image, broker).into_keys().map(move |key| (broker, key));
    (1..=brokers).flat_map(of).collect()
}

impl Shelf {
    /// The process ends.
    pub fn stop(&mut self) {
        self.open = None;
        self.stale.clear();
        self.leaving.clear();
        self.ends_after = None;
    }

    /// Something on the disk is about to change.
    fn change(&mut self) -> Result<(), End> {
        match &mut self.ends_after {
            Some(0) => Err(End::Killed),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// A new image.
    pub fn apply(
        &mut self,
        broker: i32,
        registered_at: i64,
        image: &MetadataImage,
        fault: Fault,
    ) -> Result<(), End> {
        let index = image.index().0;
        if !can_judge(index, registered_at) && fault != Fault::BelievesOldImages {
            return Ok(());
        }
        // Another controller may be behind the one that was followed before.
        if self.open.is_some() && index <= self.index {
            return Ok(());
        }
        self.index = index;
        let given = given(image, broker);
        if self.open.is_none() {
            self.load();
            self.sort_out(&given, fault)?;
        }
        let open = self.open.iter().flat_map(BTreeMap::keys);
        let gone: Vec<Key> = open.filter(|key| !given.contains_key(key)).copied().collect();
        for key in gone {
            self.remove(key)?;
        }
        for (key, (name, _)) in given {
            if !self.open.as_ref().is_some_and(|open| open.contains_key(&key)) {
                self.create(key, name, fault)?;
            }
        }
        Ok(())
    }

    /// Opens all logs, as the checkpoints say.
    fn load(&mut self) {
        for (directories, starts) in self.log_dirs.iter_mut().zip(&self.checkpoints) {
            for (name, directory) in directories.iter_mut() {
                directory.begin_at(starts.get(name).copied().unwrap_or(0));
            }
            self.stale.extend(starts.keys().filter(|name| !directories.contains_key(*name)).cloned());
        }
    }

    fn sort_out(&mut self, given: &BTreeMap<Key, (Name, i32)>, fault: Fault) -> Result<(), End> {
        let mut copies: BTreeMap<Key, Vec<Place>> = BTreeMap::new();
        for (log_dir, directories) in self.log_dirs.iter().enumerate() {
            for (name, directory) in directories {
                let by_name = || given.iter().find(|(_, (other, _))| other == name).map(|(key, _)| *key);
                let by_id = directory.topic.map(|topic| (topic, name.1));
                let key = if fault == Fault::ServesByName { by_name().or(by_id) } else { by_id };
                // Without an id it is nobody's, and in the way at most.
                if let Some(key) = key {
                    copies.entry(key).or_default().push(Place { name: name.clone(), log_dir });
                }
            }
        }
        let mut open = BTreeMap::new();
        for (key, places) in copies {
            let topic = given.get(&key).map(|(name, _)| name.0.as_str());
            let decided = self.decide(&places, topic, fault);
            for (place, fate) in places.into_iter().zip(decided) {
                match fate {
                    Fate::Serve => {
                        open.insert(key, place);
                    }
                    Fate::SetAside if fault == Fault::LeavesStrays => {}
                    Fate::SetAside | Fate::Remove => {
                        self.change()?;
                        self.log_dirs[place.log_dir].remove(&place.name);
                        self.stale.insert(place.name);
                    }
                }
            }
        }
        self.open = Some(open);
        Ok(())
    }

    fn decide(&self, places: &[Place], topic: Option<&str>, fault: Fault) -> Vec<Fate> {
        if fault == Fault::ServesAnyCopy && topic.is_some() {
            return (0..places.len()).map(|at| if at == 0 { Fate::Serve } else { Fate::Remove }).collect();
        }
        let directories: Vec<&Directory> =
            places.iter().map(|place| &self.log_dirs[place.log_dir][&place.name]).collect();
        let found = places.iter().zip(&directories);
        let found: Vec<Found<'_>> = found
            .map(|(place, directory)| Found { topic: &place.name.0, end: Some(directory.end()) })
            .collect();
        fates(&found, topic, |one, other| directories[one].has_all_of(directories[other]))
    }

    fn create(&mut self, key: Key, name: Name, fault: Fault) -> Result<(), End> {
        if fault != Fault::KeepsOldCheckpoints && self.stale.contains(&name) {
            self.checkpoint();
            self.stale.clear();
        }
        let places = self.open.iter().flat_map(BTreeMap::values);
        let [first, second] = places.fold([0, 0], |mut count, place| {
            count[place.log_dir] += 1;
            count
        });
        let log_dir = usize::from(first > second);
        if let Some(other) = self.log_dirs[log_dir].get(&name) {
            if fault == Fault::MakesNoWay {
                return Err(End::Failed(format!("cannot create {}-{}: File exists", name.0, name.1)));
            }
            if make_way(other.topic == Some(key.0), !other.records.is_empty()).is_none() {
                return Ok(());
            }
            self.change()?;
            self.log_dirs[log_dir].remove(&name);
        }
        self.change()?;
        self.log_dirs[log_dir].insert(name.clone(), Directory::default());
        self.change()?;
        let new = Directory { topic: Some(key.0), ..Directory::default() };
        self.log_dirs[log_dir].insert(name.clone(), new);
        self.open.get_or_insert_default().insert(key, Place { name, log_dir });
        Ok(())
    }

    fn remove(&mut self, key: Key) -> Result<(), End> {
        let place = self.open.as_mut().and_then(|open| open.remove(&key));
        let leaving = std::mem::take(&mut self.leaving).into_iter();
        let (left, others): (Vec<_>, Vec<_>) = leaving.partition(|(other, _)| *other == key);
        self.leaving = others;
        for place in place.into_iter().chain(left.into_iter().map(|(_, place)| place)) {
            self.clear(key, place)?;
        }
        Ok(())
    }

    /// Takes a replica's directory away, if it is that replica's.
    fn clear(&mut self, key: Key, place: Place) -> Result<(), End> {
        let directories = &mut self.log_dirs[place.log_dir];
        if directories.get(&place.name).is_some_and(|directory| directory.topic == Some(key.0)) {
            self.change()?;
            self.log_dirs[place.log_dir].remove(&place.name);
            self.stale.insert(place.name);
        }
        Ok(())
    }

    /// Writes the checkpoints.
    pub fn checkpoint(&mut self) {
        let Some(open) = &self.open else { return };
        self.checkpoints = [BTreeMap::new(), BTreeMap::new()];
        for place in open.values() {
            let start = self.log_dirs[place.log_dir].get(&place.name).map_or(0, |directory| directory.start);
            self.checkpoints[place.log_dir].insert(place.name.clone(), start);
        }
    }

    /// Every replica gets a record, and sometimes loses its old ones.
    pub fn write(&mut self, image: &MetadataImage, broker: i32, random: &mut Random) {
        let given = given(image, broker);
        for (key, place) in self.open.iter().flatten() {
            let Some(directory) = self.log_dirs[place.log_dir].get_mut(&place.name) else { continue };
            let written = self.written.entry(*key).or_default();
            if random.chance(100) {
                directory.begin_at(directory.end().end_offset);
                written.clear();
            }
            self.next += 1;
            let epoch = given.get(key).map_or(0, |(_, epoch)| *epoch).max(directory.end().last_epoch);
            directory.records.push(Record { epoch, number: self.next, topic: key.0 });
            written.push((self.index, self.next));
        }
    }

    /// A replica moves to the other log directory: the copy is in its place, the old one is still there.
    pub fn begin_move(&mut self, random: &mut Random) {
        let keys: Vec<Key> = self.open.iter().flat_map(BTreeMap::keys).copied().collect();
        let Some(key) = random.pick(&keys).copied() else { return };
        let Some(place) = self.open.as_mut().and_then(|open| open.get_mut(&key)) else { return };
        let to = 1 - place.log_dir;
        if self.log_dirs[to].contains_key(&place.name) {
            return;
        }
        let Some(copy) = self.log_dirs[place.log_dir].get(&place.name).cloned() else { return };
        self.log_dirs[to].insert(place.name.clone(), copy);
        self.leaving.push((key, place.clone()));
        place.log_dir = to;
    }

    /// The old directories of moved replicas go.
    pub fn end_moves(&mut self) {
        if !self.leaving.is_empty() {
            self.checkpoint();
        }
        for (_, place) in std::mem::take(&mut self.leaving) {
            self.log_dirs[place.log_dir].remove(&place.name);
        }
    }

    /// A directory that has a replica's name although the broker does not have that replica.
    pub fn stray(&self) -> Option<String> {
        let open = self.open.as_ref()?;
        let is_known = |log_dir: usize, name: &Name| {
            let places = open.values().chain(self.leaving.iter().map(|(_, place)| place));
            places.into_iter().any(|place| place.log_dir == log_dir && place.name == *name)
        };
        let all = self.log_dirs.iter().enumerate();
        let mut all = all.flat_map(|(log_dir, directories)| directories.iter().map(move |it| (log_dir, it)));
        let stray = all.find(|(log_dir, (name, it))| it.topic.is_some() && !is_known(*log_dir, name));
        stray.map(|(log_dir, (name, _))| format!("{}-{} is left in log directory {log_dir}", name.0, name.1))
    }

    /// Whether a replica is served with everything that was written to it since an image.
    pub fn check(&self, key: Key, since: i64) -> Result<(), String> {
        // The broker may not know yet that it has it, or has it again.
        let Some(open) = self.open.as_ref().filter(|_| self.index >= since) else { return Ok(()) };
        let Some(place) = open.get(&key) else { return Err("it is not served".to_owned()) };
        let directory = self.log_dirs[place.log_dir].get(&place.name);
        let directory = directory.ok_or_else(|| format!("its directory is missing: {place:?}"))?;
        if let Some(foreign) = directory.records.iter().find(|record| record.topic != key.0) {
            return Err(format!("it has {foreign:?} of an earlier topic of its name"));
        }
        let is_there = |number: u64| directory.records.binary_search_by_key(&number, |it| it.number).is_ok();
        let mut written = self.written.get(&key).into_iter().flatten();
        match written.find(|(index, number)| *index >= since && !is_there(*number)) {
            Some((index, number)) => Err(format!("record {number}, written at image {index}, is missing")),
            None => Ok(()),
        }
    }
}
