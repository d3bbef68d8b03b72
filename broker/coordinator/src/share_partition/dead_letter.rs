//! Dead letters (KIP-1191): when a share group gives up on a record, the record is written to the group's dead-letter topic
//! before it is archived.
//!
//! | step | what the caller does |
//! |---|---|
//! | 1 | asks [`SharePartition::dead_letters`] after every successful write to the share coordinator |
//! | 2 | finds the topic with [`Rules::destination`] |
//! | 3 | writes a batch made by [`fill`], and asks [`Tries`] if that fails |
//! | 4 | calls [`SharePartition::archive`], whether the dead letters were written or not |
//!
//! The share coordinator stores the state "archiving" before the first dead letter is written. So no member gets a record whose
//! dead letter exists, and the next leader writes the dead letters that this one did not finish. It may write some of them twice.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_wire::records::{Batch, BatchBuilder, BatchOptions, BuildError};

use super::{Range, RecordState, Saved, SharePartition};

/// How often one batch of dead letters is tried.
const TRIES_MAX: u32 = 5;
/// Before the second try; it doubles with each one more.
const FIRST_PAUSE_MS: u64 = 1_000;
/// What a record takes at most beside its key, its value and its headers: lengths and deltas.
const RECORD_OVERHEAD_BYTES: usize = 128;

/// Why a record is given up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A member rejected it.
    Rejected,
    /// It was delivered `share.delivery.count.limit` times.
    DeliveredTooOften,
}

impl Cause {
    /// What the dead letter says, word for word as Kafka does: programs compare it.
    fn text(self) -> &'static str {
        match self {
            Self::Rejected => "Offset rejected by client.",
            Self::DeliveredTooOften => "Offset delivery count exceeded the threshold.",
        }
    }
}

/// Records that wait for their dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadLetters {
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// How often they were delivered.
    pub delivery_count: i16,
    /// Why they are given up.
    pub cause: Cause,
}

impl DeadLetters {
    /// How many there are.
    pub fn count(letters: &[Self]) -> u64 {
        letters.iter().map(|letter| letter.last.abs_diff(letter.first) + 1).sum()
    }
}

impl Range {
    /// What becomes of a record that nobody gets any more.
    pub(super) fn given_up(&mut self, cause: Cause, has_dead_letters: bool) -> RecordState {
        if !has_dead_letters {
            return RecordState::Archived;
        }
        self.is_rejected = cause == Cause::Rejected;
        RecordState::Archiving
    }
}

impl SharePartition {
    /// Records whose dead letters can be written now.
    pub fn dead_letters(&self) -> Vec<DeadLetters> {
        // What the share coordinator has not got yet could be delivered once more.
        let ready = |range: &Range| range.state == RecordState::Archiving && range.saved == Saved::Clean;
        let ranges = self.ranges.iter().filter(|(_, range)| ready(range));
        ranges
            .map(|(first, range)| DeadLetters {
                first: *first,
                last: range.last,
                delivery_count: range.count,
                cause: if range.is_rejected { Cause::Rejected } else { Cause::DeliveredTooOften },
            })
            .collect()
    }

    /// Offsets that wait for their dead letters.
    pub fn archiving(&self) -> i64 {
        self.lengths(|range| range.state == RecordState::Archiving)
    }

    /// These letters are written, or never will be.
    pub fn archive(&mut self, letters: &[DeadLetters]) {
        for letter in letters {
            self.split_at(letter.first);
            self.split_at(letter.last.saturating_add(1));
            for (_, range) in self.ranges.range_mut(letter.first..=letter.last) {
                if range.state == RecordState::Archiving {
                    range.state = RecordState::Archived;
                    range.is_rejected = false;
                    range.saved = Saved::Open;
                }
            }
        }
        self.advance();
    }
}

/// The topic that a group names, as far as it exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundTopic {
    /// Its partitions.
    pub partitions: i32,
    /// `errors.deadletterqueue.group.enable`
    pub takes_dead_letters: bool,
}

/// What decides where a group's dead letters go.
#[derive(Debug, Clone, Copy)]
pub struct Rules<'a> {
    /// `errors.deadletterqueue.topic.name` of the group.
    pub topic: &'a str,
    /// `errors.deadletterqueue.topic.name.prefix`
    pub prefix: &'a str,
    /// `errors.deadletterqueue.auto.create.topics.enable`
    pub may_create: bool,
    /// `None`: there is no such topic.
    pub found: Option<FoundTopic>,
}

/// Where dead letters go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Destination {
    /// To this partition.
    Partition(i32),
    /// Create the topic first.
    NewTopic,
}

/// Why there can be no dead letters until somebody changes a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Misconfigured {
    /// The name was removed after the records had been given up.
    #[error("the group no longer has a dead-letter topic")]
    NoTopic,
    /// Such names are the cluster's own.
    #[error("the name of a dead-letter topic must not begin with __")]
    OfCluster,
    /// See [`Rules::prefix`].
    #[error("the name does not begin with the prefix set in errors.deadletterqueue.topic.name.prefix")]
    Prefix,
    /// Nobody has allowed it.
    #[error("the topic does not have errors.deadletterqueue.group.enable=true")]
    NotAllowed,
    /// See [`Rules::may_create`].
    #[error("the topic does not exist, and errors.deadletterqueue.auto.create.topics.enable is false")]
    NotThere,
}

impl Rules<'_> {
    /// Where the dead letters of a partition go.
    pub fn destination(&self, partition: i32) -> Result<Destination, Misconfigured> {
        if self.topic.is_empty() {
            return Err(Misconfigured::NoTopic);
        }
        if self.topic.starts_with("__") {
            return Err(Misconfigured::OfCluster);
        }
        if !self.topic.starts_with(self.prefix) {
            return Err(Misconfigured::Prefix);
        }
        match self.found {
            Some(found) if !found.takes_dead_letters => Err(Misconfigured::NotAllowed),
            Some(found) => Ok(Destination::Partition(partition % found.partitions.max(1))),
            None if self.may_create => Ok(Destination::NewTopic),
            None => Err(Misconfigured::NotThere),
        }
    }
}

/// Counts failures in a row.
#[derive(Debug, Default)]
pub struct Tries {
    failed: u32,
}

impl Tries {
    /// Another try has failed: how long to wait before the next one. `None`: that was the last.
    pub fn failed(&mut self) -> Option<u64> {
        self.failed += 1;
        (self.failed < TRIES_MAX).then(|| FIRST_PAUSE_MS << (self.failed - 1))
    }
}

/// A record's key and value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Content {
    key: Option<Bytes>,
    value: Option<Bytes>,
}

impl Content {
    fn bytes(&self) -> usize {
        [&self.key, &self.value].into_iter().flatten().map(Bytes::len).sum()
    }
}

/// Keys and values that dead letters copy.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Contents {
    known: BTreeMap<i64, Content>,
    /// What comes from there on has not been read yet. `None`: there is no more to read.
    until: Option<i64>,
}

/// Only so many bytes of a batch are decompressed. The letters of later records say only where they come from.
const PLAIN_BYTES_MAX: u64 = 64 << 20;

impl Contents {
    /// Takes what letters need from the log, up to so many bytes. A record that is larger is left out: its letter says only where
    /// it comes from, as that of a record that is no longer there.
    pub fn of(letters: &[DeadLetters], batches: impl IntoIterator<Item = Batch>, bytes_max: usize) -> Self {
        let mut contents = Self::default();
        let mut left = bytes_max;
        let is_wanted = |offset: i64| {
            let at = letters.partition_point(|letter| letter.last < offset);
            letters.get(at).is_some_and(|letter| letter.first <= offset)
        };
        let last = letters.last().map_or(-1, |letter| letter.last);
        for batch in batches {
            // A batch that cannot be read gives nothing, as if it were empty.
            let records = batch.records_limited(PLAIN_BYTES_MAX).map(|records| records.with_headers_max(0));
            let records = records.into_iter().flatten().map_while(Result::ok);
            for record in records.take_while(|record| record.offset <= last) {
                let content = Content { key: record.key, value: record.value };
                let bytes = content.bytes();
                if !is_wanted(record.offset) || bytes > bytes_max {
                    continue;
                }
                if bytes > left {
                    contents.until = Some(record.offset);
                    return contents;
                }
                left -= bytes;
                contents.known.insert(record.offset, content);
            }
            contents.until = Some(batch.header.next_offset());
            if batch.header.last_offset() >= last {
                break;
            }
        }
        contents
    }
}

/// Where dead letters come from.
#[derive(Debug, Clone, Copy)]
pub struct Origin<'a> {
    /// The topic.
    pub topic: &'a str,
    /// The partition.
    pub partition: i32,
    /// The share group.
    pub group_id: &'a str,
}

/// Makes one batch of as many letters as fit into so many bytes, and of one at least. Says which they are.
pub fn fill(
    origin: Origin<'_>,
    letters: &[DeadLetters],
    contents: &Contents,
    bytes_max: usize,
    now_ms: i64,
) -> Result<(Bytes, Vec<DeadLetters>), BuildError> {
    let nothing = Content::default();
    let mut batch = BatchBuilder::new(BatchOptions::default());
    let mut filled: Vec<DeadLetters> = Vec::new();
    let partition = origin.partition.to_string();
    'letters: for letter in letters {
        let delivery_count = letter.delivery_count.to_string();
        for offset in letter.first..=letter.last {
            let number = offset.to_string();
            let texts: [(&str, &str); 6] = [
                ("__dlq.errors.topic", origin.topic),
                ("__dlq.errors.partition", &partition),
                ("__dlq.errors.offset", &number),
                ("__dlq.errors.group", origin.group_id),
                ("__dlq.errors.delivery.count", &delivery_count),
                ("__dlq.errors.message", letter.cause.text()),
            ];
            let headers = texts.map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())));
            let headers_bytes: usize = texts.iter().map(|(name, value)| name.len() + value.len()).sum();
            let bytes = batch.plain_bytes() + headers_bytes + RECORD_OVERHEAD_BYTES;
            let content = contents.known.get(&offset).unwrap_or(&nothing);
            let fits = bytes + content.bytes() <= bytes_max;
            let is_unread = contents.until.is_some_and(|until| offset >= until);
            if (is_unread || !fits) && !batch.is_empty() {
                break 'letters;
            }
            let content = if fits { content } else { &nothing };
            batch.add(now_ms, content.key.as_deref(), content.value.as_deref(), &headers)?;
            match filled.last_mut().filter(|last| last.first == letter.first) {
                Some(last) => last.last = offset,
                None => filled.push(DeadLetters { first: offset, last: offset, ..*letter }),
            }
        }
    }
    Ok((batch.finish()?, filled))
}
