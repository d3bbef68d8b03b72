//! Parsed schemas, and the limit on their memory.
//!
//! A parsed schema takes about 20 times as much memory as its text, and some take far more, so a request of a few bytes can need 100 MB.
//! Only the cache keeps them. A request borrows one while it computes, and only a few requests compute at a time.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use ottla_registry::{Refusal, Source};
use ottla_schema::{Budget, Schema};
use parking_lot::Mutex;

/// Estimated memory of all schemas in the cache.
const MEMORY_BYTES_MAX: usize = 80 << 20;
/// A small schema counts as so many bytes.
const MEMORY_BYTES_MIN: usize = 40 << 10;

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
pub struct ParsedSchema {
    schema: Arc<Schema>,
    /// The cache that has lent it, and its memory at that time.
    loan: Option<(Cache, usize)>,
    not_send: PhantomData<Rc<()>>,
}

impl From<Schema> for ParsedSchema {
    fn from(schema: Schema) -> Self {
        Self { schema: Arc::new(schema), loan: None, not_send: PhantomData }
    }
}

impl Drop for ParsedSchema {
    /// Counts the patterns that the request has compiled.
    fn drop(&mut self) {
        if let Some((cache, lent_bytes)) = &self.loan
            && let grown_bytes @ 1.. = self.schema.memory_bytes().saturating_sub(*lent_bytes)
        {
            cache.add(grown_bytes, None);
        }
    }
}

impl Deref for ParsedSchema {
    type Target = Schema;

    fn deref(&self) -> &Schema {
        &self.schema
    }
}

#[derive(Default)]
struct Entries {
    by_serial: HashMap<u64, Arc<Schema>>,
    memory_bytes: usize,
}

/// The schemas that were parsed last. Clones share them.
#[derive(Default, Clone)]
pub(super) struct Cache(Arc<Mutex<Entries>>);

impl Cache {
    pub(super) fn get(&self, serial: u64) -> Option<ParsedSchema> {
        let schema = Arc::clone(self.0.lock().by_serial.get(&serial)?);
        Some(self.lend(schema))
    }

    fn lend(&self, schema: Arc<Schema>) -> ParsedSchema {
        ParsedSchema { loan: Some((self.clone(), schema.memory_bytes())), schema, not_send: PhantomData }
    }

    /// Parses a schema and keeps it. This can take long.
    pub(super) fn parse(
        &self,
        serial: u64,
        source: &Source,
        budget: &mut Budget,
    ) -> Result<ParsedSchema, Refusal> {
        Ok(self.keep(serial, source.parse(budget)?))
    }

    fn keep(&self, serial: u64, schema: Schema) -> ParsedSchema {
        let schema = Arc::new(schema);
        let lent = self.lend(Arc::clone(&schema));
        self.add(schema.memory_bytes().max(MEMORY_BYTES_MIN), Some((serial, schema)));
        lent
    }

    /// Counts more memory, for a new entry or for one that has grown. If that does not fit, the cache is emptied first.
    fn add(&self, memory_bytes: usize, entry: Option<(u64, Arc<Schema>)>) {
        let mut entries = self.0.lock();
        let evicted =
            (entries.memory_bytes + memory_bytes > MEMORY_BYTES_MAX).then(|| std::mem::take(&mut *entries));
        entries.memory_bytes += memory_bytes;
        entries.by_serial.extend(entry);
        // Freeing takes a while, and producers wait for this lock.
        drop(entries);
        drop(evicted);
    }
}

#[cfg(test)]
mod tests {
    use ottla_schema::SchemaType;

    use super::*;

    #[test]
    fn short_texts_with_many_long_names_fill_the_cache() {
        let aliases: Vec<_> = (0..500).map(|number| format!("A{number}")).collect();
        let namespace = "a".repeat(8000);
        let text = format!(r#"{{"type":"fixed","size":1,"name":"{namespace}.F","aliases":{aliases:?}}}"#);
        let cache = Cache::default();
        for serial in 0..13 {
            cache.keep(serial, Schema::parse(SchemaType::Avro, &text, &[]).unwrap());
            assert!(cache.0.lock().memory_bytes <= MEMORY_BYTES_MAX);
        }
        assert!(cache.get(0).is_none() && cache.get(12).is_some());
    }

    #[test]
    fn patterns_that_a_request_compiles_are_counted() {
        let parse = |text| Schema::parse(SchemaType::Json, text, &[]).unwrap();
        let cache = Cache::default();
        let borrowed = cache.keep(1, parse(r#"{"patternProperties":{"a":true}}"#));
        let writer = parse(r#"{"properties":{"a":true}}"#);
        borrowed.problems_reading(&writer, ottla_schema::Policy::Strict, &mut Budget::default()).unwrap();
        drop(borrowed);
        assert!(cache.0.lock().memory_bytes > 2 * MEMORY_BYTES_MIN);
    }
}
