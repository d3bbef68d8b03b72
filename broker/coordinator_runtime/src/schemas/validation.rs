//! Checks that each key or value of a batch names a schema that is registered under the right subject. It does not look at the payload.
//!
//! The records of a batch nearly always have the same schema, so most of them cost one comparison with the record before.

use ottla_metadata::config::{SchemaValidation, SubjectStrategy};
use ottla_schema::framing::{self, KEY_HEADER, SchemaMark, VALUE_HEADER};
use ottla_schema::{Budget, SchemaType};
use ottla_wire::records::inspect::{Field, Inspector};
use uuid::Uuid;

use super::SchemaService;

/// Marks of one batch that are remembered as valid.
const ACCEPTED_MAX: usize = 16;

/// What an inspector can do about a schema that it does not find at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// Nothing: it must not block its thread.
    None,
    /// It can wait for locks and parse schemas, but this broker may not have the newest ones.
    Behind,
    /// The same, and this broker has caught up after the batch arrived.
    CaughtUp,
}

/// The keys or the values of a batch.
struct Part {
    /// `key` or `value`.
    name: &'static str,
    strategy: SubjectStrategy,
    is_null: bool,
    /// Of the current record: the beginning of the part, or of its last header, which wins.
    beginning: Vec<u8>,
    /// The next header value belongs to this part.
    is_header_next: bool,
    /// Beginnings that were found valid, cut to the bytes that decide that.
    accepted: Vec<Vec<u8>>,
}

impl Part {
    fn new(name: &'static str, strategy: SubjectStrategy) -> Self {
        Self {
            name,
            strategy,
            is_null: true,
            beginning: Vec::new(),
            is_header_next: false,
            accepted: Vec::new(),
        }
    }

    fn see(&mut self, (own, header): (Field, &str), field: Field, beginning: Option<&[u8]>) {
        match field {
            Field::HeaderKey => return self.is_header_next = beginning == Some(header.as_bytes()),
            Field::HeaderValue if self.is_header_next => {}
            _ if field == own => self.is_null = beginning.is_none(),
            _ => return,
        }
        // A guid counts only in a header.
        let beginning = beginning.filter(|bytes| field != own || bytes.first() == Some(&0));
        beginning.unwrap_or(&[]).clone_into(&mut self.beginning);
    }
}

/// Asks the registry.
struct Judge<'a> {
    service: &'a SchemaService,
    topic: &'a str,
    patience: Patience,
    budget: Budget,
    is_unsure: bool,
}

/// Inspects one batch.
pub struct SchemaInspector<'a> {
    key: Option<Part>,
    value: Option<Part>,
    judge: Judge<'a>,
    has_refused: bool,
}

impl SchemaService {
    /// An inspector for a batch of a topic. Unless its patience is [`Patience::None`], it blocks its thread.
    pub fn inspector<'a>(
        &'a self,
        topic: &'a str,
        demands: SchemaValidation,
        patience: Patience,
    ) -> SchemaInspector<'a> {
        SchemaInspector {
            key: demands.key.map(|strategy| Part::new("key", strategy)),
            value: demands.value.map(|strategy| Part::new("value", strategy)),
            judge: Judge { service: self, topic, patience, budget: Budget::default(), is_unsure: false },
            has_refused: false,
        }
    }
}

impl SchemaInspector<'_> {
    /// Whether its verdict is final. If not, it has refused a record that might pass with more patience.
    pub fn finish(self) -> bool {
        if self.has_refused && !self.judge.is_unsure {
            self.judge.service.counters.refused_batches.add(1);
        }
        !self.judge.is_unsure
    }
}

impl Inspector for SchemaInspector<'_> {
    fn field(&mut self, field: Field, beginning: Option<&[u8]>) {
        if let Some(key) = &mut self.key {
            key.see((Field::Key, KEY_HEADER), field, beginning);
        }
        if let Some(value) = &mut self.value {
            value.see((Field::Value, VALUE_HEADER), field, beginning);
        }
    }

    fn record(&mut self) -> Result<(), String> {
        for part in [&mut self.key, &mut self.value].into_iter().flatten() {
            if part.is_null || part.accepted.iter().any(|known| part.beginning.starts_with(known)) {
                continue;
            }
            let length = self.judge.check(part).inspect_err(|_| self.has_refused = true)?;
            if part.accepted.len() < ACCEPTED_MAX {
                part.accepted.push(part.beginning[..length].to_vec());
            }
        }
        Ok(())
    }
}

impl Judge<'_> {
    /// How many bytes of the beginning make the part valid.
    fn check(&mut self, part: &Part) -> Result<usize, String> {
        let name = part.name;
        let Some((mark, rest)) = framing::split(&part.beginning) else {
            return Err(format!("the {name} has no schema id, but the topic '{}' requires one", self.topic));
        };
        let subject = match part.strategy {
            SubjectStrategy::Topic => Some((format!("{}-{name}", self.topic), rest)),
            SubjectStrategy::Record => self.record_name(mark, rest),
            SubjectStrategy::TopicRecord => {
                self.record_name(mark, rest).map(|(record, rest)| (format!("{}-{record}", self.topic), rest))
            }
        };
        let copy = &self.service.copy;
        let copy =
            if self.patience == Patience::None { copy.try_read().ok() } else { Some(copy.blocking_read()) };
        let Some(registry) = copy.as_deref().and_then(|copy| copy.registry()) else {
            self.is_unsure = true;
            return Err("the schema registry is not available".to_owned());
        };
        let problem = match subject {
            Some((subject, rest)) if registry.is_registered(mark, &subject) => {
                return Ok(part.beginning.len() - rest.len());
            }
            Some((subject, _)) => {
                format!("is not registered under the subject '{}'", ottla_link::log_limit::cut(&subject))
            }
            None => "is not registered, or has no record name".to_owned(),
        };
        self.is_unsure |= self.patience != Patience::CaughtUp;
        Err(match mark {
            SchemaMark::Id(id) => format!("the {name} has the schema id {id}, which {problem}"),
            SchemaMark::Guid(guid) => {
                format!("the {name} has the schema guid {}, which {problem}", Uuid::from_bytes(guid))
            }
        })
    }

    /// The name of the record's type, and the bytes after those that say it.
    fn record_name<'b>(&mut self, mark: SchemaMark, rest: &'b [u8]) -> Option<(String, &'b [u8])> {
        let schema = if self.patience == Patience::None {
            let copy = self.service.copy.try_read().ok()?;
            copy.cached(&copy.registry()?.locate(mark, "").ok()?)
        } else {
            let found = self.service.copy.blocking_read().registry()?.locate(mark, "").ok()?;
            self.service.parsed(&found, &mut self.budget).ok()
        }?;
        let has_indexes = schema.schema_type() == SchemaType::Protobuf;
        let (indexes, rest) = if has_indexes { framing::message_indexes(rest)? } else { (Vec::new(), rest) };
        Some((schema.record_name(&indexes)?, rest))
    }
}
