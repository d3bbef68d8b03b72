//! What a cluster notes about itself in the store: `cluster/<owner generation>/<note>`. Unlike records, a note is replaced as a whole.

use std::collections::HashSet;
use std::fmt;

use bytes::Bytes;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use ottla_proto::tier::{Catalog, ReplicaNotes};
use ottla_tier::Notes;
use ottla_tier::exchange::Message;

use crate::bucket::{Bucket, StoreError};
use crate::counters::Operation;
use crate::note_parts::NoteReader;
use crate::owner::Ownership;

/// A note, and who writes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Note {
    /// The [`Catalog`], by the first broker.
    Catalog,
    /// The `SchemaRecords`, by the leader of `_schemas`.
    Schemas,
    /// The [`ReplicaNotes`] of a broker, by itself.
    Replicas(i32),
    /// The `GroupOffsets` in a partition of `__consumer_offsets`, by its leader.
    Groups(i32),
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Catalog => f.write_str("catalog"),
            Self::Schemas => f.write_str("schemas"),
            Self::Replicas(broker) => write!(f, "replicas/{broker}"),
            Self::Groups(partition) => write!(f, "groups/{partition}"),
        }
    }
}

pub(crate) fn path_of(generation: u32, name: impl fmt::Display) -> Path {
    Path::from(format!("cluster/{generation:010}/{name}"))
}

/// The catalog that another cluster has left.
#[derive(Debug, Clone)]
pub struct Origin {
    /// In which that cluster owned the store.
    pub generation: u32,
    /// Its metadata, with the topics of earlier clusters that nobody has recovered yet.
    pub catalog: Catalog,
    /// For each generation, the ids of the topics that its notes are about.
    pub(crate) topic_ids: Vec<(u32, HashSet<Bytes>)>,
}

impl Origin {
    /// The generation whose notes are about a topic.
    pub fn generation_of(&self, topic_id: &[u8]) -> Option<u32> {
        self.topic_ids.iter().find(|(_, ids)| ids.contains(topic_id)).map(|(generation, _)| *generation)
    }
}

/// The notes of all clusters that have owned the store.
pub struct ClusterNotes<'a> {
    pub(crate) bucket: &'a Bucket,
    pub(crate) ownership: &'a Ownership,
}

impl ClusterNotes<'_> {
    /// Replaces a note with what [`ottla_tier::seal`] has made of it.
    pub async fn put(&self, note: Note, sealed: Bytes) -> Result<(), StoreError> {
        let path = path_of(self.ownership.notes_generation().await?, note);
        self.ownership
            .change(Operation::Put, async {
                Ok(self.bucket.client.put(&path, sealed.into()).await.map(drop)?)
            })
            .await
    }

    /// Gives all notes of one kind to `take`. Returns when the newest was written.
    async fn read_notes<T: Message + Default>(
        &self,
        folder: Path,
        mut take: impl FnMut(T),
    ) -> Result<Option<i64>, StoreError> {
        let reader = NoteReader::of_bucket(self.bucket);
        let mut newest_ms = None;
        for path in reader.list_notes(folder).await? {
            if let Some((note, written_ms)) = reader.whole(&path).await? {
                take(note);
                newest_ms = newest_ms.max(Some(written_ms));
            }
        }
        Ok(newest_ms)
    }

    /// The newest catalog that is not this cluster's own.
    pub async fn origin(&self, own_cluster_id: &str) -> Result<Option<Origin>, StoreError> {
        let highest = self.ownership.owner().await?.map_or(0, |owner| owner.generation);
        let (mut origin, mut seen_ids, mut seen_names) = (None::<Origin>, HashSet::new(), HashSet::new());
        for generation in (1..=highest).rev() {
            let found = catalog(self.bucket, generation).await?;
            let Some(mut catalog) = found.filter(|catalog| catalog.cluster_id != own_cluster_id) else {
                continue;
            };
            let mut topics = std::mem::take(&mut catalog.topics);
            topics.retain(|topic| {
                seen_ids.insert(topic.topic_id.clone()) && seen_names.insert(topic.name.clone())
            });
            seen_ids.extend(catalog.taken_topic_ids.iter().cloned());
            let origin = origin.get_or_insert(Origin { generation, catalog, topic_ids: Vec::new() });
            if !topics.is_empty() {
                origin
                    .topic_ids
                    .push((generation, topics.iter().map(|topic| topic.topic_id.clone()).collect()));
            }
            origin.catalog.topics.extend(topics);
        }
        Ok(origin)
    }

    /// What brokers have noted about the partitions of an origin, and when the last one did.
    pub async fn origin_notes(&self, origin: &Origin) -> Result<(Notes, Option<i64>), StoreError> {
        let (mut notes, mut newest_ms) = (Notes::default(), None);
        for (generation, ids) in &origin.topic_ids {
            let take = |read: ReplicaNotes| {
                let wanted = read.replicas.into_iter().filter(|note| ids.contains(&note.topic_id));
                wanted.for_each(|note| notes.add(note));
            };
            newest_ms = newest_ms.max(self.read_notes(path_of(*generation, "replicas"), take).await?);
        }
        Ok((notes, newest_ms))
    }

    /// What the brokers of a generation have noted about their replicas.
    pub async fn replica_notes(&self, generation: u32) -> Result<Notes, StoreError> {
        let mut notes = Notes::default();
        let take = |read: ReplicaNotes| read.replicas.into_iter().for_each(|note| notes.add(note));
        self.read_notes(path_of(generation, "replicas"), take).await?;
        Ok(notes)
    }
}

pub(crate) async fn catalog(bucket: &Bucket, generation: u32) -> Result<Option<Catalog>, StoreError> {
    let note = NoteReader::of_bucket(bucket).whole(&path_of(generation, Note::Catalog)).await?;
    Ok(note.map(|(catalog, _)| catalog))
}
