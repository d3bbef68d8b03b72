//! Parsed schemas, and the limit on their memory.
//!
//! A parsed schema takes about 20 times as much memory as its text, so a request of a few bytes can need 80 MB. Only the cache keeps
//! them. A request borrows one while it computes, and only a few requests compute at a time.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use ottla_registry::{Refusal, Source};
use ottla_schema::{Budget, Schema};
use parking_lot::Mutex;

/// Bytes of the texts of all schemas in the cache.
const TEXT_BYTES_MAX: usize = 4 << 20;
/// A short text counts as so many bytes.
const TEXT_BYTES_MIN: usize = 2 << 10;

/// A schema that a request has borrowed. It is not `Send`, so the compiler refuses a request that keeps it while it waits:
///
/// ```compile_fail
/// async fn keep(schema: ottla_schema::Schema) {
///     let borrowed = ottla_coordinator_runtime::schemas::ParsedSchema::from(schema);
///     std::future::ready(()).await;
///     drop(borrowed);
/// }
/// fn start(schema: ottla_schema::Schema) -> impl Send {
///     keep(schema)
/// }
/// ```
pub struct ParsedSchema(Arc<Schema>, PhantomData<Rc<()>>);

impl From<Schema> for ParsedSchema {
    fn from(schema: Schema) -> Self {
        Self(Arc::new(schema), PhantomData)
    }
}

impl Deref for ParsedSchema {
    type Target = Schema;

    fn deref(&self) -> &Schema {
        &self.0
    }
}

#[derive(Default)]
struct Entries {
    by_serial: HashMap<u64, Arc<Schema>>,
    text_bytes: usize,
}

/// The schemas that were parsed last. Clones share them.
#[derive(Default, Clone)]
pub(super) struct Cache(Arc<Mutex<Entries>>);

impl Cache {
    pub(super) fn get(&self, serial: u64) -> Option<ParsedSchema> {
        self.0.lock().by_serial.get(&serial).map(|schema| ParsedSchema(Arc::clone(schema), PhantomData))
    }

    /// Parses a schema and keeps it. This can take long.
    pub(super) fn parse(
        &self,
        serial: u64,
        source: &Source,
        budget: &mut Budget,
    ) -> Result<ParsedSchema, Refusal> {
        let schema = ParsedSchema::from(source.parse(budget)?);
        let mut entries = self.0.lock();
        let evicted = (entries.text_bytes > TEXT_BYTES_MAX).then(|| std::mem::take(&mut *entries));
        entries.text_bytes += source.bytes().max(TEXT_BYTES_MIN);
        entries.by_serial.insert(serial, Arc::clone(&schema.0));
        // Freeing takes a while, and producers wait for this lock.
        drop(entries);
        drop(evicted);
        Ok(schema)
    }
}
