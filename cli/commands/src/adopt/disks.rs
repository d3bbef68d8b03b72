//! Finds the partitions in the log directories.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::failure::Failure;
use crate::node_config::NodeConfig;
use ottla_log::TierFile;
use ottla_log::directory::{self, FoundDirectory, Kind};
use ottla_metadata::config::get_bool;
use ottla_metadata::kafka::{KafkaPartition, names_directory, where_is_the_directory};
use uuid::Uuid;

/// A partition's directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) path: PathBuf,
    pub(super) partition: i32,
    /// The topic's id. Kafka writes it down with the first record, if not before: without it the partition is empty.
    pub(super) id: Option<Uuid>,
    /// Of the log directory; nil: it has none.
    pub(super) directory_id: Uuid,
    /// The latest that records have.
    pub(super) leader_epoch: i32,
}

/// Everything in the log directories.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// Empty: the disks say nothing of a cluster.
    pub(super) cluster_id: String,
    /// By topic and partition. There is more than one of a topic that was deleted and made again, until Kafka has cleared up.
    places: BTreeMap<(String, i32), Vec<Place>>,
    /// The log directories with their ids.
    pub(super) directories: Vec<(PathBuf, Uuid)>,
    /// Copies that Kafka was making in another log directory.
    moving: Vec<FoundDirectory>,
    /// Log directories in which nobody has written anything: a disk that is not mounted looks like this.
    blank: Vec<PathBuf>,
}

impl Found {
    /// Whose the directories are was looked at before.
    pub(super) fn scan(config: &NodeConfig) -> anyhow::Result<Self> {
        let mut found = Self::default();
        for path in &config.log_dirs {
            let owner = if path.exists() { directory::read_owner(path)? } else { None };
            match owner {
                Some(owner) => {
                    found.cluster_id = owner.cluster_id;
                    found.add(path, owner.directory_id)?;
                }
                None => found.blank.push(path.clone()),
            }
        }
        if found.directories.is_empty() {
            let failure = Failure::new("no directory in log.dirs contains Apache Kafka data");
            return Err(failure
                .hint("set log.dirs to Kafka's log directories; to start a new, empty cluster, omit --adopt")
                .into());
        }
        // Kafka renames the old directory first and the copy second. A broker would delete both.
        let is_only_copy =
            |copy: &&FoundDirectory| !found.places.contains_key(&(copy.topic.clone(), copy.partition));
        if let Some(copy) = found.moving.iter().find(is_only_copy) {
            let text = format!("Kafka stopped while it was moving a replica to {}", copy.path.display());
            return Err(Failure::new(text)
                .hint("start Kafka, let it finish the move, and stop it again")
                .into());
        }
        found.refuse_tiered(config)?;
        Ok(found)
    }

    /// Disks with a tier index are from an Ottla cluster that has lost its metadata. The new cluster would have the same ID, so it would
    /// own the store without knowing what is in it, and replace the notes that `ottla tier recover` needs.
    fn refuse_tiered(&self, config: &NodeConfig) -> anyhow::Result<()> {
        if !get_bool(&config.properties, "remote.log.storage.system.enable") {
            return Ok(());
        }
        for place in self.rest() {
            if TierFile::Index.read(&place.path)?.is_some() {
                let text = format!(
                    "{} has records in tiered storage, which --adopt would lose",
                    place.path.display()
                );
                return Err(Failure::new(text)
                    .hint(
                        "restore the metadata, or start with empty disks and run 'ottla tier recover'. To keep only what is in \
                         log.dirs, set remote.log.storage.system.enable=false, and never give this cluster the same store again",
                    )
                    .into());
            }
        }
        Ok(())
    }

    /// Paths of the log directories in which nobody has written anything.
    pub(super) fn blank(&self) -> Vec<String> {
        self.blank.iter().map(|path| path.display().to_string()).collect()
    }

    pub(super) fn add(&mut self, path: &Path, directory_id: Uuid) -> anyhow::Result<()> {
        self.directories.push((path.to_owned(), directory_id));
        let all = directory::scan(path)?;
        self.moving.extend(all.iter().filter(|found| found.kind == Kind::Future).cloned());
        for found in all.into_iter().filter(|found| found.kind == Kind::Partition) {
            let id = directory::read_topic_id(&found.path)?;
            if id.is_none() && has_records(&found.path)? {
                let text = format!(
                    "{} does not contain a partition.metadata file with the topic id",
                    found.path.display()
                );
                return Err(Failure::new(text)
                    .hint(
                        "start Kafka 2.8 or later once to create the file, or move the directory to \
                           another location",
                    )
                    .into());
            }
            let leader_epoch = directory::latest_epoch(&found.path).map_or(0, i32::from);
            let place =
                Place { path: found.path, partition: found.partition, id, directory_id, leader_epoch };
            self.places.entry((found.topic, found.partition)).or_default().push(place);
        }
        Ok(())
    }

    /// Takes out where a partition of a topic lies; `None`: nowhere here.
    pub(super) fn take(&mut self, id: Uuid, topic: &str, partition: i32) -> anyhow::Result<Option<Place>> {
        let Some(places) = self.places.get_mut(&(topic.to_owned(), partition)) else { return Ok(None) };
        let is_it = |place: &Place| place.id == Some(id);
        if let Some(second) = places.iter().filter(|place| is_it(place)).nth(1) {
            return Err(twice(&second.path).into());
        }
        // One without an id has no records: it is this topic's if nothing else is.
        let at = places.iter().position(is_it).or_else(|| places.iter().position(|place| place.id.is_none()));
        Ok(at.map(|at| places.swap_remove(at)))
    }

    /// What no topic has taken.
    pub(super) fn rest(&self) -> impl Iterator<Item = &Place> {
        self.places.values().flatten()
    }

    /// Whether everything that Kafka had of a partition is here.
    pub(super) fn check(
        &self,
        topic: &str,
        partition: i32,
        known: &KafkaPartition,
        place: Option<&Place>,
        node_id: i32,
    ) -> Result<(), Failure> {
        if !known.replicas.contains(&node_id) {
            return Err(elsewhere(topic, partition));
        }
        if !known.is_complete_on(node_id) {
            let text =
                format!("partition {partition} of topic {topic} is missing records that another broker has");
            return Err(Failure::new(text).hint(
                "start Kafka, wait until kafka-topics.sh --describe --under-replicated-partitions \
                       prints nothing, and stop it again",
            ));
        }
        let directory = known.directory_on(node_id);
        let is_elsewhere = || self.directories.iter().all(|(_, id)| *id != directory);
        let is_missing = place.is_none()
            && if names_directory(directory) { is_elsewhere() } else { !self.blank.is_empty() };
        if is_missing {
            let text = format!(
                "partition {partition} of topic {topic} is in a directory that is not listed in log.dirs"
            );
            return Err(Failure::new(text).hint(where_is_the_directory(&self.blank())));
        }
        Ok(())
    }

    /// Topics by name, each with its partitions in order: what can be told without Kafka's metadata.
    pub(super) fn whole_topics(self) -> anyhow::Result<BTreeMap<String, Vec<Place>>> {
        let mut topics: BTreeMap<String, Vec<Place>> = BTreeMap::new();
        for ((topic, _), places) in self.places {
            let known = topics.entry(topic).or_default();
            for place in places {
                let is_twice = known.iter().any(|other| other.partition == place.partition);
                let is_other =
                    known.iter().any(|other| other.id.zip(place.id).is_some_and(|(other, id)| other != id));
                if is_twice || is_other {
                    return Err(twice(&place.path).into());
                }
                known.push(place);
            }
        }
        for (topic, places) in &topics {
            let missing = (0..).zip(places).find(|(expected, place)| *expected != place.partition);
            if let Some((missing, _)) = missing {
                return Err(elsewhere(topic, missing).into());
            }
        }
        Ok(topics)
    }
}

fn elsewhere(topic: &str, partition: i32) -> Failure {
    Failure::new(format!("partition {partition} of topic {topic} is not in log.dirs"))
        .hint("take over all nodes together, with Kafka's controller.quorum.voters (docs/migrating.md)")
}

fn twice(path: &Path) -> Failure {
    Failure::new(format!(
        "the partition in {} exists twice, or belongs to another topic with the same name",
        path.display()
    ))
    .hint("move one of the directories to another location")
}

/// Whether there is anything in a partition's segments.
fn has_records(path: &Path) -> std::io::Result<bool> {
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        if Path::new(&entry.file_name()).extension().is_some_and(|it| it == "log")
            && entry.metadata()?.len() > 0
        {
            return Ok(true);
        }
    }
    Ok(false)
}
