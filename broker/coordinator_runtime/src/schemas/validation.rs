//! Checks that each key or value of a batch names a schema that is registered under the right subject. It does not look at the payload.
//!
//! The records of a batch nearly always have the same schema, so the registry is asked only once for each different mark.

use ottla_metadata::config::{SchemaValidation, SubjectStrategy};
use ottla_schema::framing::{self, KEY_HEADER, SchemaMark, VALUE_HEADER};
use ottla_schema::{Budget, SchemaType};
use ottla_wire::records::inspect::{Field, Inspector};
use uuid::Uuid;

use super::SchemaService;

/// Questions to the registry for one batch. One Protobuf message has countless marks, because a varint can be padded.
const LOOKUPS_MAX: u64 = 10_000;
/// The same with [`Patience::None`]. A batch that needs more waits for a turn.
const QUICK_LOOKUPS_MAX: u64 = 64;
/// A lookup takes about as long as to check so many bytes of records.
const LOOKUP_WORK_BYTES: u64 = 4 << 10;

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
    /// Beginnings that were found valid, cut to the bytes that decide that. They are sorted, and none begins with another.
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

    /// Has `judge` look at the current record, unless an earlier one had the same mark. See [`Judge::check`].
    fn check(&mut self, judge: impl FnOnce(&Self) -> Result<usize, String>) -> Result<(), String> {
        if self.is_null {
            return Ok(());
        }
        let place = self.accepted.partition_point(|known| *known <= self.beginning);
        if !self.accepted[..place].last().is_some_and(|known| self.beginning.starts_with(known)) {
            let length = judge(self)?;
            self.accepted.insert(place, self.beginning[..length].to_vec());
        }
        Ok(())
    }
}

/// How often the registry was asked about one batch.
#[derive(Default)]
struct Lookups(u64);

impl Lookups {
    /// Counts one more, if the batch may have it.
    fn take(&mut self, patience: Patience) -> Result<(), String> {
        let max = if patience == Patience::None { QUICK_LOOKUPS_MAX } else { LOOKUPS_MAX };
        if self.0 >= max {
            return Err(format!("the batch names more than {max} different schemas; send smaller batches"));
        }
        self.0 += 1;
        Ok(())
    }
}

/// Asks the registry.
struct Judge<'a> {
    service: &'a SchemaService,
    topic: &'a str,
    patience: Patience,
    budget: Budget,
    lookups: Lookups,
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
            judge: Judge {
                service: self,
                topic,
                patience,
                budget: Budget::default(),
                lookups: Lookups::default(),
                is_unsure: false,
            },
            has_refused: false,
        }
    }
}

impl SchemaInspector<'_> {
    /// The time of its lookups, as the number of bytes that can be checked in that time.
    pub fn work_bytes(&self) -> u64 {
        self.judge.lookups.0 * LOOKUP_WORK_BYTES
    }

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
            part.check(|part| self.judge.check(part)).inspect_err(|_| self.has_refused = true)?;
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
        self.lookups
            .take(self.patience)
            .inspect_err(|_| self.is_unsure |= self.patience == Patience::None)?;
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a record for each id, of which only the negative ones are invalid. Returns the lookups and the refused records.
    fn check(ids: impl Iterator<Item = i32>, patience: Patience) -> (u64, usize) {
        let (mut part, mut lookups) = (Part::new("value", SubjectStrategy::Topic), Lookups::default());
        let refused = ids.enumerate().filter(|(index, id)| {
            let value = [&framing::prefix(*id)[..], &index.to_le_bytes()[..index % 3]].concat();
            part.see((Field::Value, VALUE_HEADER), Field::Value, Some(&value));
            let judge = |_: &Part| {
                lookups.take(patience)?;
                if *id < 0 { Err(String::new()) } else { Ok(framing::prefix(*id).len()) }
            };
            part.check(judge).is_err()
        });
        let refused = refused.count();
        (lookups.0, refused)
    }

    #[test]
    fn each_valid_mark_of_a_batch_is_looked_up_once() {
        let ids = || (0..5_000).map(|index| index * 7 % 500);
        assert_eq!(check(ids(), Patience::CaughtUp), (500, 0));
        assert_eq!(check(ids().chain([-1, 3, -1]), Patience::CaughtUp), (502, 2));
    }

    #[test]
    fn a_batch_gets_only_so_many_lookups() {
        assert_eq!(check((0..70).chain(0..64), Patience::None), (QUICK_LOOKUPS_MAX, 6));
        for patience in [Patience::Behind, Patience::CaughtUp] {
            assert_eq!(check(0..10_003, patience), (LOOKUPS_MAX, 3));
        }
    }
}
