//! All schemas and settings. Only records change them, and the same records give the same state on every broker.
//!
//! A text is kept once for each id, and is not parsed here: reading the log must be quick, and must work for texts that another registry
//! has accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use ottla_schema::framing::SchemaMark;
use uuid::Uuid;

use crate::content::{Content, ENTRY_BYTES};
use crate::records::{Record, StoredSchema};
use crate::request::Wanted;
use crate::settings::{Config, Mode};
use crate::subject::{context_of, qualified, split};
use crate::{Reason, Refusal};

type Name = Arc<str>;
/// A subject and one of its versions.
type VersionKey = (Name, i32);
/// An id and the context in which it counts.
type SchemaKey = (i32, Name);

/// One schema with an id.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) id: i32,
    pub(crate) context: Name,
    pub(crate) guid: Uuid,
    pub(crate) content: Content,
    /// Its weight.
    pub(crate) content_bytes: usize,
    /// No other entry of this registry ever has this number, even after an import has used its id again.
    pub(crate) serial: u64,
}

impl Entry {
    fn key(&self) -> SchemaKey {
        (self.id, Arc::clone(&self.context))
    }

    /// The versions that it refers to.
    fn targets(&self) -> impl Iterator<Item = VersionKey> {
        self.content.references.iter().map(|one| (qualified(&self.context, &one.subject).into(), one.version))
    }

    /// Without its content. That counts for each version instead, because the log has it for each version.
    fn weight(&self) -> usize {
        self.context.len() + self.targets().map(|(name, _)| name.len()).sum::<usize>()
    }
}

/// One version of a subject.
#[derive(Debug)]
pub(crate) struct Version {
    pub(crate) subject: Name,
    pub(crate) number: i32,
    pub(crate) entry: Arc<Entry>,
    pub(crate) is_deleted: bool,
    /// Of its record, since 1970.
    pub(crate) timestamp_ms: i64,
}

#[derive(Debug, Default)]
pub(crate) struct Context {
    /// Never goes down, not even when the context is deleted: records with an old id can still be in a topic.
    pub(crate) highest_id: i32,
    pub(crate) exists: bool,
}

/// How much the registry holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Ids in all contexts.
    pub schemas: usize,
    /// Versions of all subjects, including soft-deleted ones.
    pub versions: usize,
    /// Estimated memory.
    pub bytes: usize,
    /// Records that gave an id to a second schema. That happens if two registries write to the topic.
    pub conflicts: usize,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Registry {
    versions: BTreeMap<VersionKey, Version>,
    /// Each with the versions that have it; never without one.
    schemas: BTreeMap<SchemaKey, (Arc<Entry>, BTreeSet<VersionKey>)>,
    by_guid: BTreeSet<(Uuid, Name, i32)>,
    /// A version, and a schema that refers to it.
    referrers: BTreeSet<(VersionKey, SchemaKey)>,
    pub(crate) contexts: BTreeMap<String, Context>,
    pub(crate) configs: BTreeMap<String, Box<Config>>,
    pub(crate) modes: BTreeMap<String, Mode>,
    next_serial: u64,
    conflicts: usize,
    bytes: usize,
}

impl Registry {
    /// Takes the next committed record. An error says why it cannot be read; then nothing has changed, and the next record can follow.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>, timestamp_ms: i64) -> serde_json::Result<()> {
        let Some((scope, record)) = Record::decode(key, value)? else { return Ok(()) };
        match record {
            Record::Version(number, Some(stored)) => self.put((scope.into(), number), *stored, timestamp_ms),
            Record::Version(number, None) => self.remove(&(scope.into(), number)),
            Record::Config(config) => {
                set(&mut self.configs, &mut self.bytes, scope, config, |one| one.weight());
            }
            Record::Mode(mode) => set(&mut self.modes, &mut self.bytes, scope, mode, |_| 0),
            Record::DeleteSubject(Some(up_to)) => {
                let name = Name::from(scope);
                for (_, version) in self.versions.range_mut((Arc::clone(&name), i32::MIN)..=(name, up_to)) {
                    version.is_deleted = true;
                }
            }
            Record::DeleteSubject(None) => {}
            Record::ClearSubject => {
                let deleted = self.versions_in(&scope).filter(|version| version.is_deleted);
                for key in deleted.map(|one| (Arc::clone(&one.subject), one.number)).collect::<Vec<_>>() {
                    self.remove(&key);
                }
            }
            Record::Context { exists } => self.context(&scope, 0).exists = exists,
            Record::HighestId(id) => _ = self.context(&scope, id),
        }
        Ok(())
    }

    /// The context of a scope, in which an id has been used.
    fn context(&mut self, scope: &str, used_id: i32) -> &mut Context {
        let context = self.contexts.entry(context_of(scope).to_owned()).or_insert_with_key(|name| {
            self.bytes += ENTRY_BYTES + name.len();
            Context::default()
        });
        context.highest_id = context.highest_id.max(used_id);
        context
    }

    fn put(&mut self, key: VersionKey, stored: StoredSchema, timestamp_ms: i64) {
        let StoredSchema { id, guid, content, is_deleted } = stored;
        self.conflicts +=
            usize::from(self.entry(context_of(&key.0), id).is_some_and(|first| first.guid != guid));
        if let Some(same) = self.versions.get_mut(&key).filter(|known| known.entry.id == id) {
            (same.is_deleted, same.timestamp_ms) = (is_deleted, timestamp_ms);
            return;
        }
        self.remove(&key);
        self.context(&key.0, id).exists = true;
        let context = Name::from(context_of(&key.0));
        // If two records give one id different texts, the first one wins: consumers may have used it.
        let (entry, uses) = self.schemas.entry((id, Arc::clone(&context))).or_insert_with(|| {
            self.next_serial += 1;
            let entry = Entry {
                id,
                context: Arc::clone(&context),
                guid,
                content_bytes: content.weight(),
                content,
                serial: self.next_serial,
            };
            self.by_guid.insert((guid, context, id));
            self.referrers.extend(entry.targets().map(|target| (target, entry.key())));
            self.bytes += entry.weight();
            (Arc::new(entry), BTreeSet::new())
        });
        uses.insert(key.clone());
        self.bytes += ENTRY_BYTES + key.0.len() + entry.content_bytes;
        let (subject, number) = key.clone();
        self.versions
            .insert(key, Version { subject, number, entry: Arc::clone(entry), is_deleted, timestamp_ms });
    }

    fn remove(&mut self, key: &VersionKey) {
        let Some(Version { entry, .. }) = self.versions.remove(key) else { return };
        self.bytes -= ENTRY_BYTES + key.0.len() + entry.content_bytes;
        let Some((_, uses)) = self.schemas.get_mut(&entry.key()) else { return };
        uses.remove(key);
        if uses.is_empty() {
            self.schemas.remove(&entry.key());
            self.by_guid.remove(&(entry.guid, Arc::clone(&entry.context), entry.id));
            for target in entry.targets() {
                self.referrers.remove(&(target, entry.key()));
            }
            self.bytes -= entry.weight();
        }
    }

    /// How much it holds.
    pub fn counts(&self) -> Counts {
        Counts {
            schemas: self.schemas.len(),
            versions: self.versions.len(),
            bytes: self.bytes,
            conflicts: self.conflicts,
        }
    }

    /// Whether a subject has the schema that a record names. Soft-deleted versions count.
    pub fn is_registered(&self, mark: SchemaMark, subject: &str) -> bool {
        let subject = self.unaliased(subject);
        let is_used = |entry| self.uses_in(entry, &subject).next().is_some();
        match mark {
            SchemaMark::Id(id) => self.entry(context_of(&subject), id).is_some_and(is_used),
            SchemaMark::Guid(guid) => {
                self.with_guid_in(context_of(&subject), Uuid::from_bytes(guid)).any(is_used)
            }
        }
    }

    pub(crate) fn entry(&self, context: &str, id: i32) -> Option<&Entry> {
        self.schemas.get(&(id, context.into())).map(|(entry, _)| &**entry)
    }

    /// The schemas of all contexts that have an id, beginning with the default context.
    pub(crate) fn with_id(&self, id: i32) -> impl Iterator<Item = &Entry> {
        let entries = self.schemas.range((id, Name::default())..).map(|(_, (entry, _))| &**entry);
        entries.take_while(move |entry| entry.id == id)
    }

    pub(crate) fn with_guid(&self, guid: Uuid) -> impl Iterator<Item = &Entry> {
        let keys =
            self.by_guid.range((guid, Name::default(), i32::MIN)..).take_while(move |key| key.0 == guid);
        keys.filter_map(|(_, context, id)| self.entry(context, *id))
    }

    pub(crate) fn with_guid_in<'a>(
        &'a self,
        context: &str,
        guid: Uuid,
    ) -> impl Iterator<Item = &'a Entry> + use<'a> {
        let keys = self.by_guid.range((guid, context.into(), i32::MIN)..=(guid, context.into(), i32::MAX));
        keys.filter_map(|(_, context, id)| self.entry(context, *id))
    }

    /// There can be several after an import.
    pub(crate) fn with_content(&self, context: &str, content: &Content) -> Vec<&Entry> {
        self.with_guid_in(context, content.guid()).filter(|entry| entry.content == *content).collect()
    }

    pub(crate) fn highest_id(&self, context: &str) -> i32 {
        self.contexts.get(context).map_or(0, |context| context.highest_id)
    }

    /// The versions that have a schema, by subject and number.
    pub(crate) fn uses<'a>(&'a self, entry: &Entry) -> impl Iterator<Item = &'a Version> + use<'a> {
        let keys = self.schemas.get(&entry.key()).into_iter().flat_map(|(_, uses)| uses);
        keys.filter_map(|key| self.versions.get(key))
    }

    pub(crate) fn uses_in<'a>(
        &'a self,
        entry: &Entry,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        let keys = self.schemas.get(&entry.key()).map(|(_, uses)| uses.range(all_of(subject)));
        keys.into_iter().flatten().filter_map(|key| self.versions.get(key))
    }

    /// The schemas that refer to a version, including soft-deleted ones, by id.
    pub(crate) fn referrers<'a>(&'a self, version: &Version) -> impl Iterator<Item = &'a Entry> + use<'a> {
        let key = (Arc::clone(&version.subject), version.number);
        let pairs = self.referrers.range((key.clone(), (i32::MIN, Name::default()))..);
        let entries =
            pairs.take_while(move |pair| pair.0 == key).filter_map(|pair| self.schemas.get(&pair.1));
        entries.map(|(entry, _)| &**entry)
    }

    /// Oldest first, including soft-deleted ones.
    pub(crate) fn versions<'a>(
        &'a self,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        self.versions.range(all_of(subject)).map(|(_, version)| version)
    }

    /// Newest first.
    pub(crate) fn newest<'a>(
        &'a self,
        subject: &str,
        with_deleted: bool,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        self.versions(subject).rev().filter(move |version| with_deleted || !version.is_deleted)
    }

    /// The versions of a subject, of a context, or of the default context if the scope is the global one.
    pub(crate) fn versions_in(&self, scope: &str) -> impl Iterator<Item = &Version> {
        let (context, name) = split(scope);
        let subjects = self.subjects(scope).take_while(move |subject| name.is_empty() || *subject == scope);
        subjects
            .filter(move |subject| context_of(subject) == context)
            .flat_map(|subject| self.versions(subject))
    }

    /// Sorted names that begin with a prefix.
    pub(crate) fn subjects(&self, prefix: &str) -> impl Iterator<Item = &str> {
        let from = |bound| self.versions.range((bound, Bound::Unbounded)).next().map(|((name, _), _)| name);
        let first = from(Bound::Included((Name::from(prefix), i32::MIN)));
        std::iter::successors(first, move |last| from(Bound::Excluded((Arc::clone(last), i32::MAX))))
            .map(|name| &**name)
            .take_while(move |name| name.starts_with(prefix))
    }

    /// One version, or the error that says whether the subject or the version is missing.
    pub(crate) fn version(
        &self,
        subject: &str,
        wanted: Wanted,
        with_deleted: bool,
    ) -> Result<&Version, Refusal> {
        let newest = |with_deleted| self.newest(subject, with_deleted).next();
        let latest =
            || newest(false).or_else(|| newest(with_deleted)).ok_or_else(|| Refusal::no_subject(subject));
        let Wanted::Number(number) = wanted else { return latest() };
        match self.versions.get(&(subject.into(), number)) {
            Some(version) if with_deleted || !version.is_deleted => Ok(version),
            _ => latest().and(Err(Reason::VersionNotFound.because(format!("Version {number} not found.")))),
        }
    }

    /// Asserts that the indexes and the count of bytes agree with the versions.
    #[cfg(test)]
    pub(crate) fn check(&self) {
        let entries = || self.schemas.values().map(|(entry, _)| entry);
        assert!(self.schemas.values().all(|(_, uses)| !uses.is_empty()));
        assert!(entries().all(|entry| entry.id <= self.highest_id(&entry.context)));
        assert!(entries().all(|entry| self.uses(entry).all(|version| Arc::ptr_eq(&version.entry, entry))));
        assert_eq!(self.schemas.values().map(|(_, uses)| uses.len()).sum::<usize>(), self.versions.len());
        assert_eq!(self.by_guid, entries().map(|one| (one.guid, one.context.clone(), one.id)).collect());
        assert_eq!(
            self.referrers,
            entries().flat_map(|one| one.targets().map(|to| (to, one.key()))).collect()
        );
        let scopes =
            self.contexts.keys().chain(self.configs.keys()).chain(self.modes.keys()).map(String::len);
        let names = scopes
            .chain(self.versions.values().map(|one| one.subject.len() + one.entry.content_bytes))
            .map(|bytes| ENTRY_BYTES + bytes);
        let values = entries().map(|one| one.weight()).chain(self.configs.values().map(|one| one.weight()));
        assert_eq!(self.bytes, names.chain(values).sum::<usize>());
    }
}

fn all_of(subject: &str) -> std::ops::RangeInclusive<VersionKey> {
    let name = Name::from(subject);
    (Arc::clone(&name), i32::MIN)..=(name, i32::MAX)
}

/// Sets or removes a setting, and counts its memory.
fn set<T>(
    map: &mut BTreeMap<String, T>,
    bytes: &mut usize,
    scope: String,
    value: Option<T>,
    weight: fn(&T) -> usize,
) {
    if let Some(old) = map.remove(&scope) {
        *bytes -= ENTRY_BYTES + scope.len() + weight(&old);
    }
    if let Some(value) = value {
        *bytes += ENTRY_BYTES + scope.len() + weight(&value);
        map.insert(scope, value);
    }
}
