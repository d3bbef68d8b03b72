//! `GET /topics/{name}/messages`: returns records of one partition or of all, by offset, by time, the oldest or the newest, with
//! filters.
//!
//! `from` is one of `newest`, `oldest`, `offset` (with `offset`), `before` (the last records before `offset`), `time` (with
//! `time`, in ms since 1970). Without `partition`, it reads all partitions and merges them by timestamp.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use axum::Extension;
use axum::extract::{Path, State};
use futures_util::StreamExt;
use futures_util::stream;
use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_api::quotas::QuotaKind;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use serde_json::{Value, json};

use crate::answer::{Answer, ApiError, Json};
use crate::filter::Filter;
use crate::login::Caller;
use crate::offsets::{EARLIEST, LATEST, Offsets, Partitions};
use crate::parameters::Parameters;
use crate::scan::{Budget, Found, Message, Scan};
use crate::topics::unknown_topic;
use crate::{Console, decoding};

/// What the console is called in quotas.
const CLIENT_ID: &str = "ottla-console";
/// Messages of an answer.
const LIMIT_MAX: i64 = 500;
const LIMIT: i64 = 50;
/// Bytes shown of each key and value.
const SHOWN_BYTES_MAX: i64 = 1 << 20;
const SHOWN_BYTES: i64 = 1_024;
/// Bytes shown of the keys of an answer, of its values, and of its headers. With many messages, each is cut shorter.
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// Partitions that are read at once where none is named. A topic with more asks for one.
const PARTITIONS_MAX: usize = 64;
/// Partitions that are asked at the same time.
const AT_ONCE: usize = 8;

/// Where reading begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum From {
    Newest,
    Oldest,
    At(i64),
    Before(i64),
    Time(i64),
}

struct Wanted {
    from: From,
    partition: Option<i32>,
    limit: usize,
    shown_bytes: usize,
    committed: bool,
    filter: Filter,
}

impl Wanted {
    fn read(parameters: &Parameters) -> Result<Self, ApiError> {
        let number = |name, least, most| parameters.number(name, least, most);
        let given = |name: &str| ApiError::invalid(format!("\"{name}\" is missing"));
        let offset = || number("offset", 0, i64::MAX)?.ok_or_else(|| given("offset"));
        let from = match parameters.word("from", &["newest", "oldest", "offset", "before", "time"])? {
            "oldest" => From::Oldest,
            "offset" => From::At(offset()?),
            "before" => From::Before(offset()?),
            "time" => From::Time(number("time", 0, i64::MAX)?.ok_or_else(|| given("time"))?),
            _ => From::Newest,
        };
        let partition = number("partition", 0, i64::from(i32::MAX))?.and_then(|one| i32::try_from(one).ok());
        if partition.is_none() && matches!(from, From::At(_) | From::Before(_)) {
            return Err(ApiError::invalid(
                "\"partition\" is missing: an offset is meaningful only within one partition",
            ));
        }
        let size = |name, default, most| {
            let found = number(name, 1, most)?.unwrap_or(default);
            Ok::<_, ApiError>(usize::try_from(found).unwrap_or(1))
        };
        let limit = size("limit", LIMIT, LIMIT_MAX)?;
        Ok(Self {
            from,
            partition,
            limit,
            shown_bytes: size("bytes", SHOWN_BYTES, SHOWN_BYTES_MAX)?.min(ANSWER_BYTES_MAX / limit),
            committed: parameters.word("isolation", &["committed", "uncommitted"])? == "committed",
            filter: Filter::read(parameters)?,
        })
    }

    /// Whether the newest come first.
    fn is_backward(&self) -> bool {
        matches!(self.from, From::Newest | From::Before(_))
    }
}

/// The handler.
pub(crate) async fn read(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Answer {
    let wanted = Wanted::read(&parameters)?;
    caller.access(&console.node).topic(Operation::Read, &name).map_err(ApiError::plain)?;
    let context = console.context()?;
    let count = |bytes| context.quotas.count_bytes(QuotaKind::Fetch, &caller.principal, CLIENT_ID, bytes);
    let wait_ms = count(0);
    if wait_ms > 0 {
        let wait_s = wait_ms / 1_000 + 1;
        let message = format!("your consumer_byte_rate quota is used up: try again in {wait_s} s");
        return Err(ApiError::of_code(ErrorCode::ThrottlingQuotaExceeded, message));
    }
    let topic = Text::from(name.as_str());
    let partitions = chosen(context, &name, wanted.partition)?;
    let all = Partitions::from([(topic.clone(), partitions.clone())]);
    let times = async {
        match wanted.from {
            From::Time(time) => Some(console.offsets_at(context, &all, time).await),
            _ => None,
        }
    };
    let (starts, written, ends, times) = tokio::join!(
        console.offsets_at(context, &all, EARLIEST),
        console.offsets_at(context, &all, LATEST),
        console.offsets_for(context, &all, LATEST, wanted.committed),
        times,
    );
    let share = Budget::share(partitions.len());
    let has_begun = &AtomicBool::new(false);
    let scans = partitions.iter().map(|partition| {
        let key = (topic.clone(), *partition);
        let bounds = starts.get(&key).zip(ends.get(&key)).map(|(start, end)| (*start, *end));
        let first = times.as_ref().and_then(|times| times.get(&key).copied());
        let (console, wanted, topic) = (&console, &wanted, &topic);
        async move {
            let (start, end) = bounds.ok_or_else(|| no_leader(context, topic, *partition))?;
            let scan = Scan {
                console,
                context,
                topic,
                partition: *partition,
                committed: wanted.committed,
                filter: &wanted.filter,
                shown_bytes: wanted.shown_bytes,
                encoded_bytes: ANSWER_BYTES_MAX / wanted.limit,
                has_begun,
            };
            let first = match wanted.from {
                From::At(offset) => offset.max(start),
                From::Time(_) => match first {
                    Some(offset) if offset >= 0 => offset,
                    // No record at or after that time.
                    Some(_) => end,
                    None => return Err(failed_search(*partition)),
                },
                _ => start,
            };
            let found = match wanted.from {
                From::Newest => scan.backward(start, end, wanted.limit, share).await,
                From::Before(offset) => scan.backward(start, end.min(offset), wanted.limit, share).await,
                _ => scan.forward(first, end, wanted.limit, share).await,
            };
            // The offsets of the partition are those of its log, wherever the read began.
            found.map(|found| Found { start, end, ..found })
        }
    });
    // Collected first: a closure that borrows cannot be moved into the stream.
    let scans: Vec<_> = scans.collect();
    let mut results = stream::iter(scans).buffer_unordered(AT_ONCE);
    let mut merged = Merged::new(&wanted, partitions.len(), &written);
    while let Some(result) = results.next().await {
        merged.add(result)?;
    }
    let answer = merged.into_answer(&console, context, &caller, &name).await;
    if context.quotas.is_limited(QuotaKind::Fetch, &caller.principal, CLIENT_ID) {
        count(answer.0["messages"].to_string().len() as u64);
    }
    Ok(answer)
}

fn failed_search(partition: i32) -> ApiError {
    let why = format!(
        "cannot search partition {partition} by time: its leader is not responding, or cannot read its disk or tiered storage"
    );
    ApiError::of_code(ErrorCode::RequestTimedOut, why)
}

fn no_leader(context: &BrokerContext, topic: &str, partition: i32) -> ApiError {
    let image = context.image.current();
    let index = usize::try_from(partition).ok();
    let known = image.topic_by_name(topic).and_then(|topic| topic.partitions.get(index?));
    let why = match known.and_then(|partition| partition.leader) {
        Some(leader) => {
            format!("broker {}, the leader of partition {partition}, is not responding", leader.0)
        }
        None => format!("partition {partition} has no leader"),
    };
    ApiError::of_code(ErrorCode::LeaderNotAvailable, why)
}

/// The partitions to read.
fn chosen(context: &BrokerContext, name: &str, partition: Option<i32>) -> Result<Vec<i32>, ApiError> {
    let image = context.image.current();
    let topic = image.topic_by_name(name).ok_or_else(|| unknown_topic(name))?;
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    match partition {
        Some(one) if one < count => Ok(vec![one]),
        Some(one) => Err(ApiError::not_found(
            ErrorCode::UnknownTopicOrPartition,
            format!("topic \"{name}\" has no partition {one}"),
        )),
        None if topic.partitions.len() > PARTITIONS_MAX => Err(ApiError::invalid(format!(
            "topic \"{name}\" has more than {PARTITIONS_MAX} partitions: choose one with \"partition\""
        ))),
        None => Ok((0..count).collect()),
    }
}

/// The messages of all partitions, merged. Only those that the answer will have are kept.
struct Merged<'a> {
    wanted: &'a Wanted,
    partitions: usize,
    written: HashMap<i32, i64>,
    messages: Vec<Message>,
    positions: Vec<Value>,
    failures: Vec<String>,
    scanned: usize,
    is_exhausted: bool,
}

impl<'a> Merged<'a> {
    fn new(wanted: &'a Wanted, partitions: usize, written: &Offsets) -> Self {
        Self {
            wanted,
            partitions,
            written: written.iter().map(|((_, partition), offset)| (*partition, *offset)).collect(),
            messages: Vec::new(),
            positions: Vec::new(),
            failures: Vec::new(),
            scanned: 0,
            is_exhausted: false,
        }
    }

    /// Adds what was found in a partition. If the partition failed, the answer says so; if it is the only one, the whole answer is an
    /// error.
    fn add(&mut self, result: Result<Found, ApiError>) -> Result<(), ApiError> {
        let found = match result {
            Ok(found) => found,
            Err(error) if self.partitions == 1 => return Err(error),
            Err(error) => {
                self.failures.push(error.message().to_owned());
                return Ok(());
            }
        };
        self.scanned += found.scanned;
        self.is_exhausted |= found.is_exhausted;
        self.failures.extend(found.stalled_at.map(|offset| {
            format!(
                "partition {}: offset {offset} did not arrive in time; tiered storage may be slow or down, so try again",
                found.partition
            )
        }));
        self.positions.push(json!({
            "partition": found.partition,
            "start": found.start,
            "end": found.end,
            "next": found.next,
            // Beyond the end: what belongs to a transaction that is still open, and what was written after it began.
            "held_back": self.written.get(&found.partition).map_or(0, |to| (to - found.end).max(0)),
        }));
        self.messages.extend(found.messages);
        let is_single = self.partitions == 1;
        match (self.wanted.is_backward(), is_single) {
            (true, true) => self.messages.sort_by_key(|message| Reverse(message.offset)),
            (true, false) => self
                .messages
                .sort_by_key(|message| Reverse((message.timestamp, message.offset, message.partition))),
            (false, true) => self.messages.sort_by_key(|message| message.offset),
            (false, false) => {
                self.messages.sort_by_key(|message| (message.timestamp, message.partition, message.offset));
            }
        }
        self.messages.truncate(self.wanted.limit);
        Ok(())
    }

    async fn into_answer(
        mut self,
        console: &Console,
        context: &BrokerContext,
        caller: &Caller,
        topic: &str,
    ) -> Json {
        let mut messages: Vec<Value> = self.messages.iter().map(Message::shown).collect();
        // Everybody whom the registry lets in may read a schema by its id.
        if console.login.identity(caller).is_ok() {
            let encoded: Vec<_> = self.messages.iter_mut().map(Message::take_encoded).collect();
            decoding::decode(console, context, topic, &encoded, self.wanted.shown_bytes, &mut messages).await;
        }
        self.positions.sort_by_key(|position| position["partition"].as_i64());
        Json(json!({
            "messages": messages,
            "positions": self.positions,
            "scanned": self.scanned,
            "exhausted": self.is_exhausted,
            "failures": self.failures,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(query: &str) -> Result<Wanted, ApiError> {
        Wanted::read(&Parameters::parse(Some(query)).unwrap())
    }

    #[test]
    fn where_reading_begins_is_one_of_five() {
        assert_eq!(wanted("").unwrap().from, From::Newest);
        assert_eq!(wanted("from=offset&offset=7&partition=1").unwrap().from, From::At(7));
        assert_eq!(wanted("from=before&offset=7&partition=1").unwrap().from, From::Before(7));
        assert_eq!(wanted("from=time&time=9").unwrap().from, From::Time(9));
        for wrong in [
            "from=offset&partition=0",
            "from=offset&offset=3",
            "from=offset&offset=-1&partition=0",
            "from=offset&offset=9223372036854775808&partition=0",
            "from=time",
            "from=nowhere",
            "limit=0",
            "limit=501",
            "bytes=1048577",
            "partition=-1",
            "partition=4294967296",
            "isolation=none",
        ] {
            assert!(wanted(wrong).is_err(), "{wrong}");
        }
    }
}
