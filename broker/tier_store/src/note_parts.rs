//! Writes and reads a note in parts ([`ottla_tier::note_parts`]), which are in the folder `<note>.parts`.
//!
//! The parts are written first, and then the list that replaces the note. So a writer that stops anywhere leaves a whole note. Old parts
//! stay for [`GRACE`]. A part is named after its content, and is uploaded only if the store lacks it.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{TryStreamExt, future};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use ottla_tier::exchange::Message;
use ottla_tier::note_parts::{self, Parts};
use ottla_tier::{FormatError, TRAILER_BYTES, seal_encoded};

use crate::bucket::{Bucket, StoreError};
use crate::counters::Operation;
use crate::notes::{Note, Origin, path_of};
use crate::store::TierStore;
use crate::threads::on_disk;

/// How often a reader begins again because the note was replaced while it read the parts.
const READ_RETRIES_MAX: usize = 3;
/// How long a part stays after a writer has seen that the note does not list it. It is longer than a request can take, because nothing
/// stops the late list of an earlier writer. And a reader may still have the old list.
const GRACE: Duration = Duration::from_secs(600);

fn path_of_part(note: &Path, name: u64) -> Path {
    Path::from(format!("{note}.parts/part-{name:016x}"))
}

fn unreadable(path: &Path, error: &FormatError) -> StoreError {
    FormatError::Damaged(format!("cannot read {path}: {error}")).into()
}

async fn stored_parts(bucket: &Bucket, note: &Path) -> Result<HashSet<Path>, StoreError> {
    let found =
        bucket.client.list(Some(&Path::from(format!("{note}.parts")))).map_ok(|object| object.location);
    bucket.request(Operation::List, async { Ok(found.try_collect().await?) }).await
}

/// Keeps one note up to date. A new writer uploads all of it.
#[derive(Debug)]
pub struct NoteWriter {
    note: Note,
    /// Its key is secret, so that no client can make two parts get the same name.
    names: RandomState,
    /// The name of the content that this writer has stored, if that has only one part.
    only_part: Option<u64>,
    /// `false`: the note's folder was empty, and this writer has put nothing there since.
    may_have_parts: bool,
    /// Since when this writer has seen each of these parts without a list that names it.
    unlisted: HashMap<Path, Instant>,
}

/// What comes next of a note.
enum Next {
    /// A sealed part, and its name.
    Part(Bytes, u64),
    End,
    Unknown,
}

impl NoteWriter {
    /// A writer that knows nothing of what the store has.
    pub fn new(note: Note) -> Self {
        let (names, unlisted) = (RandomState::new(), HashMap::new());
        Self { note, names, only_part: None, may_have_parts: true, unlisted }
    }

    /// Makes the next write upload all of the note again. Unlike a new writer, this one still knows how old the unlisted parts are.
    pub fn start_over(&mut self) {
        *self = Self { unlisted: std::mem::take(&mut self.unlisted), ..Self::new(self.note) };
    }

    /// Replaces the note if it has changed, and deletes old parts. `false`: the old note stays for now, so try again soon.
    pub async fn write(&mut self, store: &TierStore, parts: Parts) -> Result<bool, StoreError> {
        let (Next::Part(first, name), parts) = self.next(parts).await? else { return Ok(false) };
        let written = match self.next(parts).await? {
            (Next::Unknown, _) => return Ok(false),
            (Next::End, _) => self.write_only_part(store, first, name).await.map(|()| true),
            (second, parts) => self.write_parts(store, vec![second, Next::Part(first, name)], parts).await,
        };
        // Also after a write that has failed, or their parts would pile up.
        if self.may_have_parts {
            // The store logs a failure, and the next write tries again. It must not hold up the other notes.
            drop(self.delete_old_parts(store).await);
        }
        written
    }

    async fn delete_old_parts(&mut self, store: &TierStore) -> Result<(), StoreError> {
        let note = path_of(store.ownership.notes_generation().await?, self.note);
        let mut parts = stored_parts(&store.bucket, &note).await?;
        self.may_have_parts = !parts.is_empty();
        // The list in the store counts, whoever has written it.
        if self.may_have_parts
            && let Some((object, _)) = NoteReader::new(store).object(&note).await?
            && let Some(names) = note_parts::listed(&object)?
        {
            // If this writer has stored a single part, a late list has replaced it.
            self.only_part = None;
            for name in names {
                parts.remove(&path_of_part(&note, name));
            }
        }
        let now = Instant::now();
        self.unlisted.retain(|part, _| parts.contains(part));
        let is_old = |part: &Path| now - *self.unlisted.entry(part.clone()).or_insert(now) >= GRACE;
        let old = parts.into_iter().filter(is_old).collect();
        store.delete(old).await.map(drop)
    }

    async fn next(&self, mut parts: Parts) -> Result<(Next, Parts), StoreError> {
        let names = self.names.clone();
        on_disk(move || {
            let next = match parts.next() {
                Some(Some(part)) => {
                    let name = names.hash_one(&part);
                    Next::Part(seal_encoded(part, 0)?, name)
                }
                Some(None) => Next::Unknown,
                None => Next::End,
            };
            Ok((next, parts))
        })
        .await
    }

    async fn write_only_part(&mut self, store: &TierStore, part: Bytes, name: u64) -> Result<(), StoreError> {
        if self.only_part == Some(name) {
            return Ok(());
        }
        // A request that fails may still have replaced the note.
        self.only_part = None;
        store.notes().put(self.note, part).await?;
        self.only_part = Some(name);
        Ok(())
    }

    /// `taken`: the parts before `parts`, the last one first.
    async fn write_parts(
        &mut self,
        store: &TierStore,
        mut taken: Vec<Next>,
        mut parts: Parts,
    ) -> Result<bool, StoreError> {
        (self.only_part, self.may_have_parts) = (None, true);
        let note = path_of(store.ownership.notes_generation().await?, self.note);
        let (stored, mut names) = (stored_parts(&store.bucket, &note).await?, Vec::new());
        loop {
            let next;
            (next, parts) = match taken.pop() {
                Some(next) => (next, parts),
                None => self.next(parts).await?,
            };
            let (part, name) = match next {
                Next::Part(part, name) => (part, name),
                Next::End => break,
                Next::Unknown => return Ok(false),
            };
            let path = path_of_part(&note, name);
            // The list may arrive even if its request fails.
            self.unlisted.remove(&path);
            if !stored.contains(&path) {
                let put = async { Ok(store.bucket.client.put(&path, part.into()).await.map(drop)?) };
                store.ownership.change(Operation::Put, put).await?;
            }
            names.push(name);
        }
        let own: HashSet<Path> = names.iter().map(|name| path_of_part(&note, *name)).collect();
        let stored = stored_parts(&store.bucket, &note).await?;
        if !own.is_subset(&stored) {
            // Another broker has taken over the note meanwhile, and has deleted them.
            return Ok(false);
        }
        // Also if nothing has changed: a late request of an earlier writer may have replaced the list.
        store.notes().put(self.note, note_parts::seal_list(names)?).await?;
        Ok(true)
    }
}

/// Reads notes, whether they have one part or more.
#[derive(Clone, Copy)]
pub struct NoteReader<'a> {
    bucket: &'a Bucket,
}

impl<'a> NoteReader<'a> {
    /// For the notes in this store.
    pub fn new(store: &'a TierStore) -> Self {
        Self::of_bucket(&store.bucket)
    }

    pub(crate) fn of_bucket(bucket: &'a Bucket) -> Self {
        Self { bucket }
    }

    /// The notes of one kind.
    pub(crate) async fn list_notes(self, folder: Path) -> Result<Vec<Path>, StoreError> {
        let is_note = |path: &Path| path.filename().is_some_and(|name| name.parse::<i32>().is_ok());
        let found = self.bucket.client.list(Some(&folder)).map_ok(|object| object.location);
        let found = found.try_filter(|path| future::ready(is_note(path)));
        self.bucket.request(Operation::List, async { Ok(found.try_collect().await?) }).await
    }

    /// The names of the parts with the schemas of an origin, in order. There are none if it had no schemas.
    pub async fn schema_parts(self, origin: &Origin) -> Result<Vec<String>, StoreError> {
        self.parts_of(&path_of(origin.generation, Note::Schemas)).await
    }

    /// The names of the parts with the committed offsets for the topics of an origin, each with its generation.
    pub async fn group_parts(self, origin: &Origin) -> Result<Vec<(u32, String)>, StoreError> {
        let mut parts = Vec::new();
        for (generation, _) in &origin.topic_ids {
            for partition in self.group_notes(*generation).await? {
                let note = path_of(*generation, Note::Groups(partition));
                parts.extend(self.parts_of(&note).await?.into_iter().map(|name| (*generation, name)));
            }
        }
        Ok(parts)
    }

    /// The partitions of `__consumer_offsets` that have a note, or parts of one.
    async fn group_notes(self, generation: u32) -> Result<BTreeSet<i32>, StoreError> {
        let folder = path_of(generation, "groups");
        let partition = |path: &Path| {
            let name = path.prefix_match(&folder)?.next()?;
            name.as_ref().trim_end_matches(".parts").parse::<i32>().ok()
        };
        let found = self.bucket.client.list(Some(&folder)).map_ok(|object| partition(&object.location));
        let found: Vec<_> =
            self.bucket.request(Operation::List, async { Ok(found.try_collect().await?) }).await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Reads one of those parts.
    pub async fn part<T: Message + Default>(self, name: &str) -> Result<T, StoreError> {
        // The name comes from a client, who must not get at records this way.
        let kind = name.strip_prefix("cluster/").and_then(|rest| rest.split('/').nth(1));
        let path =
            Path::parse(name).ok().filter(|_| matches!(kind, Some("schemas" | "schemas.parts" | "groups")));
        let mut part = T::default();
        self.merge(&mut part, &[path.ok_or_else(|| StoreError::Missing(name.to_owned()))?]).await?;
        Ok(part)
    }

    /// All of a note, and when it was written in milliseconds since 1970.
    pub(crate) async fn whole<T: Message + Default>(
        self,
        path: &Path,
    ) -> Result<Option<(T, i64)>, StoreError> {
        let mut retries = 0;
        loop {
            let Some((object, written_ms)) = self.object(path).await? else { return Ok(None) };
            let mut note = T::default();
            let read = match note_parts::listed(&object).map_err(|error| unreadable(path, &error))? {
                None => note_parts::merge(&mut note, &object).map_err(|error| unreadable(path, &error)),
                Some(names) => {
                    let parts: Vec<Path> = names.into_iter().map(|name| path_of_part(path, name)).collect();
                    self.merge(&mut note, &parts).await
                }
            };
            match read {
                Err(StoreError::Missing(_)) if retries < READ_RETRIES_MAX => retries += 1,
                Err(StoreError::Missing(part)) => {
                    return Err(unreadable(
                        path,
                        &FormatError::Damaged(format!("the store has no object {part}")),
                    ));
                }
                read => return read.map(|()| Some((note, written_ms))),
            }
        }
    }

    async fn object(self, path: &Path) -> Result<Option<(Bytes, i64)>, StoreError> {
        match self.bucket.get_whole(path).await {
            Err(StoreError::Missing(_)) => Ok(None),
            read => read.map(Some),
        }
    }

    async fn parts_of(self, note: &Path) -> Result<Vec<String>, StoreError> {
        let Some((object, _)) = self.object(note).await? else {
            // Parts show that there was something to note. The reader of the note then learns that it is missing.
            let has_parts = !stored_parts(self.bucket, note).await?.is_empty();
            return Ok(Vec::from_iter(has_parts.then(|| note.to_string())));
        };
        Ok(match note_parts::listed(&object) {
            Ok(Some(names)) => names.into_iter().map(|name| path_of_part(note, name).to_string()).collect(),
            Ok(None) if object.len() == TRAILER_BYTES => Vec::new(),
            // The reader of a damaged note notices it then, and can go on with the others.
            Ok(None) | Err(_) => vec![note.to_string()],
        })
    }

    async fn merge(self, note: &mut impl Message, parts: &[Path]) -> Result<(), StoreError> {
        for path in parts {
            let (part, _) = self.bucket.get_whole(path).await?;
            note_parts::merge(note, &part).map_err(|error| unreadable(path, &error))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_proto::tier::{Catalog, SchemaRecord, SchemaRecords};
    use ottla_tier::note_parts::{PART_BYTES, split};
    use ottla_tier::{FOOTER_BYTES_MAX, seal};

    use super::*;
    use crate::{Owner, TierOptions};

    fn open() -> (tempfile::TempDir, Arc<TierStore>) {
        let directory = tempfile::tempdir().unwrap();
        let url = format!("file://{}", directory.path().display());
        let properties = [("remote.log.storage.system.enable", "true"), ("ottla.tier.url", &url)];
        let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let store =
            TierStore::open(TierOptions::of(&properties, directory.path()).unwrap().unwrap()).unwrap();
        store.ownership.set_cluster(Owner { generation: 1, cluster_id: "first".to_owned() });
        (directory, store)
    }

    fn schemas(keys: &str) -> SchemaRecords {
        let record = |key: u8| SchemaRecord { key: vec![key].into(), ..SchemaRecord::default() };
        SchemaRecords { records: keys.bytes().map(record).collect() }
    }

    /// What a recovery gets, and how many parts the store has.
    async fn stored(store: &TierStore) -> (SchemaRecords, usize) {
        let (reader, path, mut records) = (NoteReader::new(store), path_of(1, Note::Schemas), Vec::new());
        for name in reader.parts_of(&path).await.unwrap() {
            records.extend(reader.part::<SchemaRecords>(&name).await.unwrap().records);
        }
        (SchemaRecords { records }, stored_parts(&store.bucket, &path).await.unwrap().len())
    }

    /// Writes the note again after the grace period.
    async fn write_later(writer: &mut NoteWriter, store: &TierStore, parts: Parts) -> bool {
        writer.unlisted.values_mut().for_each(|since| *since = since.checked_sub(GRACE).unwrap());
        writer.write(store, parts).await.unwrap()
    }

    #[tokio::test]
    async fn the_late_list_of_an_earlier_writer_keeps_its_parts() {
        let ((_directory, store), mut writer) = (open(), NoteWriter::new(Note::Schemas));
        NoteWriter::new(Note::Schemas).write(&store, split(&schemas("abc"), 1)).await.unwrap();
        let (late, _) = store.bucket.get_whole(&path_of(1, Note::Schemas)).await.unwrap();
        writer.write(&store, split(&schemas("d"), 1)).await.unwrap();
        assert_eq!(stored(&store).await, (schemas("d"), 3));
        store.notes().put(Note::Schemas, late).await.unwrap();
        write_later(&mut writer, &store, split(&schemas("d"), 1)).await;
        assert_eq!(stored(&store).await, (schemas("abc"), 3));
        writer.write(&store, split(&schemas("d"), 1)).await.unwrap();
        assert_eq!(stored(&store).await, (schemas("d"), 3));
        writer.start_over();
        write_later(&mut writer, &store, split(&schemas("d"), 1)).await;
        assert_eq!(stored(&store).await, (schemas("d"), 0));
    }

    #[tokio::test]
    async fn the_parts_of_writes_that_never_end_do_not_pile_up() {
        let ((_directory, store), mut writer) = (open(), NoteWriter::new(Note::Schemas));
        writer.write(&store, split(&schemas("ab"), 1)).await.unwrap();
        for keys in ["cd", "ef", "gh"] {
            assert!(
                !write_later(&mut writer, &store, Box::new(split(&schemas(keys), 1).chain([None]))).await
            );
            assert_eq!(stored(&store).await, (schemas("ab"), 4));
        }
    }

    #[tokio::test]
    async fn parts_without_their_list_are_a_missing_note() {
        let (directory, store) = open();
        let origin =
            Origin { generation: 1, catalog: Catalog::default(), topic_ids: vec![(1, HashSet::new())] };
        let reader = NoteReader::new(&store);
        assert!(reader.schema_parts(&origin).await.unwrap().is_empty());
        for note in [Note::Schemas, Note::Groups(7)] {
            NoteWriter::new(note).write(&store, split(&schemas("ab"), 1)).await.unwrap();
            std::fs::remove_file(directory.path().join(path_of(1, note).as_ref())).unwrap();
        }
        let names = [Note::Schemas, Note::Groups(7)].map(|note| path_of(1, note).to_string());
        assert_eq!(reader.schema_parts(&origin).await.unwrap(), names[..1]);
        assert_eq!(reader.group_parts(&origin).await.unwrap(), [(1, names[1].clone())]);
        for name in names {
            assert!(matches!(reader.part::<SchemaRecords>(&name).await, Err(StoreError::Missing(_))));
        }
    }

    #[tokio::test]
    async fn a_note_can_be_larger_than_any_sealed_message() {
        let (_directory, store) = open();
        let other_topics = (0..65).map(|number| format!("{number}{}", "x".repeat(1 << 20))).collect();
        let catalog = Catalog { cluster_id: "first".to_owned(), other_topics, ..Catalog::default() };
        assert!(catalog.encoded_len() > FOOTER_BYTES_MAX);
        assert!(NoteWriter::new(Note::Catalog).write(&store, split(&catalog, PART_BYTES)).await.unwrap());
        assert!(store.notes().origin("second").await.unwrap().unwrap().catalog == catalog);
    }

    #[tokio::test]
    async fn a_half_written_note_does_not_count_and_old_parts_are_deleted() {
        let ((_directory, store), mut writer) = (open(), NoteWriter::new(Note::Schemas));
        store.notes().put(Note::Schemas, seal(&schemas("old"), 0).unwrap()).await.unwrap();
        for (keys, before) in [("abc", "old"), ("defg", "abc")] {
            let half = split(&schemas("xyz"), 1).chain([None]);
            assert!(!writer.write(&store, Box::new(half)).await.unwrap());
            assert_eq!(stored(&store).await.0, schemas(before));
            assert!(writer.write(&store, split(&schemas(keys), 1)).await.unwrap());
            assert!(write_later(&mut writer, &store, split(&schemas(keys), 1)).await);
            assert_eq!(stored(&store).await, (schemas(keys), keys.len()));
        }
        let mut writer = NoteWriter::new(Note::Schemas);
        assert!(writer.write(&store, split(&schemas("h"), 1)).await.unwrap());
        assert!(write_later(&mut writer, &store, split(&schemas("h"), 1)).await);
        assert_eq!(stored(&store).await, (schemas("h"), 0));
    }

    #[tokio::test]
    async fn only_the_parts_of_a_note_that_have_changed_are_uploaded() {
        let ((_directory, store), mut writer) = (open(), NoteWriter::new(Note::Schemas));
        store.ownership.notes_generation().await.unwrap();
        let puts = || store.counters.requests(Operation::Put).succeeded.get();
        for (keys, expected) in [("a", 1), ("a", 0), ("abc", 4), ("abcd", 2), ("a", 1)] {
            let before = puts();
            assert!(writer.write(&store, split(&schemas(keys), 1)).await.unwrap());
            assert_eq!(puts() - before, expected, "{keys}");
        }
    }

    #[tokio::test]
    async fn a_note_that_lacks_a_part_is_an_error_until_it_is_written_again() {
        let ((directory, store), mut writer) = (open(), NoteWriter::new(Note::Schemas));
        let (reader, path) = (NoteReader::new(&store), path_of(1, Note::Schemas));
        writer.write(&store, split(&schemas("abc"), 1)).await.unwrap();
        std::fs::remove_file(directory.path().join(&reader.parts_of(&path).await.unwrap()[1])).unwrap();
        assert!(matches!(reader.whole::<SchemaRecords>(&path).await, Err(StoreError::Format(_))));
        writer.write(&store, split(&schemas("abc"), 1)).await.unwrap();
        assert_eq!(reader.whole(&path).await.unwrap().map(|(note, _)| note), Some(schemas("abc")));
        for name in ["owner/0000000001", "cluster/0000000001/groups/../../../owner/0000000001"] {
            assert!(matches!(reader.part::<SchemaRecords>(name).await, Err(StoreError::Missing(_))));
        }
    }
}
