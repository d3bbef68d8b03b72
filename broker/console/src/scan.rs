//! Reads one partition for the console in limited steps, until it has enough messages, reaches the end, or has used up its
//! budget.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use ottla_api::context::BrokerContext;
use ottla_wire::compression::Codec;
use ottla_wire::encode::Records;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{FetchRequest, fetch_request};
use ottla_wire::records::{Aborted, Batches, Record};
use ottla_wire::text::Text;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::Console;
use crate::answer::ApiError;
use crate::decoding::Encoded;
use crate::filter::Filter;

/// A version of Fetch that names topics.
const FETCH_VERSION: i16 = 12;
/// Bytes of one fetch.
const FETCH_BYTES: i32 = 1 << 20;
/// Plain bytes of one batch: one that has more is named, not shown.
const BATCH_BYTES_MAX: u64 = 64 << 20;
/// Headers of a record that are read and counted. Two bytes of a batch make a header that takes 64 in memory.
const HEADERS_READ_MAX: usize = 100_000;
/// Everything of one request takes about this long at most.
const TIME_MAX: Duration = Duration::from_millis(2_500);
/// The pause before a scan asks again for records that the leader is still downloading from tiered storage.
const DOWNLOAD_PAUSE: Duration = Duration::from_millis(20);
/// If a scan ends after it has waited this long for the same records, the answer names them.
const STALL_MIN: Duration = Duration::from_secs(1);
/// Bytes that one request reads of all partitions, counted as they are after decompression.
const BYTES_MAX: usize = 64 << 20;
/// Decompressed bytes that a step can always take, as it takes a whole fetch without compression.
const STEP_BYTES: usize = 1 << 20;
/// After this long, a step ends between two batches, so that the node notices if the client has gone.
const STEP_TIME_MAX: Duration = Duration::from_millis(100);
/// Bytes of a record that has no key, value or headers.
const RECORD_BYTES_MIN: usize = 7;
/// Headers shown of a message.
const HEADERS_MAX: usize = 100;
/// Bytes shown of a header.
const HEADER_BYTES_MAX: usize = 1_024;

/// What a scan may use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    deadline: Instant,
    bytes: usize,
}

impl Budget {
    /// What each of so many scans of one request may use.
    pub(crate) fn share(scans: usize) -> Self {
        Self { deadline: Instant::now() + TIME_MAX, bytes: BYTES_MAX / scans.max(1) }
    }

    /// Half of what is left: for a step that may turn out too long.
    fn half(&self) -> Self {
        Self { bytes: self.bytes.div_ceil(2), ..*self }
    }

    fn is_spent(&self) -> bool {
        self.bytes == 0 || Instant::now() >= self.deadline
    }
}

/// One partition, and what is wanted of it.
pub(crate) struct Scan<'a> {
    pub(crate) console: &'a Console,
    pub(crate) context: &'a Arc<BrokerContext>,
    pub(crate) topic: &'a Text,
    pub(crate) partition: i32,
    /// Records of aborted transactions are left out.
    pub(crate) committed: bool,
    pub(crate) filter: &'a Filter,
    /// Bytes that are shown of a key, of a value, and of all headers of a message.
    pub(crate) shown_bytes: usize,
    /// Bytes of the largest key or value that is kept whole, to be decoded.
    pub(crate) encoded_bytes: usize,
    /// Whether any scan of the request has taken a step.
    pub(crate) has_begun: &'a AtomicBool,
}

/// What was found in a partition.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) partition: i32,
    /// First offset, and the one behind the last.
    pub(crate) start: i64,
    pub(crate) end: i64,
    /// Where to go on: forward the first offset not looked at, backward the one in front of which nothing was looked at.
    pub(crate) next: i64,
    pub(crate) messages: Vec<Message>,
    /// Records looked at.
    pub(crate) scanned: usize,
    /// It ended before there was enough: by its budget.
    pub(crate) is_exhausted: bool,
    /// The offset whose records it has waited for in vain.
    pub(crate) stalled_at: Option<i64>,
}

/// A record, or a batch that cannot be shown.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    is_transactional: bool,
    content: Result<Content, String>,
}

/// What is shown of a record. Batches and records can be large, so nothing else of them is kept.
#[derive(Debug)]
struct Content {
    key: Option<Cut>,
    value: Option<Cut>,
    headers: Vec<(Cut, Option<Cut>)>,
    /// With those that are not shown.
    headers_count: usize,
    encoded: Vec<Encoded>,
}

/// The beginning of some bytes.
#[derive(Debug)]
struct Cut {
    shown: Box<[u8]>,
    /// Of all bytes.
    length: usize,
}

impl Cut {
    fn of(bytes: &Bytes, bytes_max: usize) -> Self {
        Self { shown: bytes.get(..bytes_max).unwrap_or(bytes).into(), length: bytes.len() }
    }

    /// `{"text"}` or, where it is no UTF-8, `{"base64"}`, with the length and whether it was cut.
    fn to_json(&self) -> Value {
        let is_cut = self.shown.len() < self.length;
        let text = match std::str::from_utf8(&self.shown) {
            Ok(text) => Some(text),
            // The cut may go through a letter.
            Err(error) if is_cut && error.error_len().is_none() => {
                self.shown.get(..error.valid_up_to()).and_then(|whole| std::str::from_utf8(whole).ok())
            }
            Err(_) => None,
        };
        // In JSON, a control character takes six bytes.
        let is_text = |text: &&str| {
            let controls = text.bytes().filter(|byte| *byte < b' ' && !matches!(byte, b'\n' | b'\r' | b'\t'));
            controls.count() <= text.len() / 16
        };
        match text.filter(is_text) {
            Some(text) => json!({ "text": text, "bytes": self.length, "cut": is_cut }),
            None => json!({ "base64": BASE64.encode(&self.shown), "bytes": self.length, "cut": is_cut }),
        }
    }
}

impl Content {
    /// At most `bytes_max` bytes each of the key, the value and all headers together.
    fn of(record: &Record, bytes_max: usize, encoded_bytes: usize) -> Self {
        let cut = |field: &Option<Bytes>| field.as_ref().map(|field| Cut::of(field, bytes_max));
        let mut room = bytes_max.max(HEADER_BYTES_MAX);
        let mut headers = Vec::new();
        for header in record.headers.iter().take(HEADERS_MAX) {
            let of_header = |field: &Bytes| Cut::of(field, HEADER_BYTES_MAX);
            let shown = (of_header(&header.key), header.value.as_ref().map(of_header));
            let bytes = shown.0.shown.len() + shown.1.as_ref().map_or(0, |value| value.shown.len());
            let Some(left) = room.checked_sub(bytes) else { break };
            room = left;
            headers.push(shown);
        }
        let headers_count = record.headers.len();
        let encoded = Encoded::of(record, encoded_bytes);
        Self { key: cut(&record.key), value: cut(&record.value), headers, headers_count, encoded }
    }
}

impl Scan<'_> {
    /// Messages from `first` on.
    pub(crate) async fn forward(
        &self,
        first: i64,
        end: i64,
        limit: usize,
        mut budget: Budget,
    ) -> Result<Found, ApiError> {
        let mut sink = Sink { limit, ..Sink::default() };
        let next = self.between(first, end, &mut budget, &mut sink, true).await?;
        let is_exhausted = sink.kept.len() < limit && next < end;
        Ok(self.found((first, end), next, sink, is_exhausted))
    }

    /// The last messages in front of `end`: in steps back that double. A step whose end was not reached is taken again, as long as
    /// there is room for: else what is older would be shown and what is newer would not.
    pub(crate) async fn backward(
        &self,
        start: i64,
        end: i64,
        limit: usize,
        mut budget: Budget,
    ) -> Result<Found, ApiError> {
        let mut all = Sink { limit, ..Sink::default() };
        let mut upper = end.max(start);
        let factor = if self.filter.is_empty() { 1 } else { 16 };
        let mut step = i64::try_from(limit).unwrap_or(i64::MAX).saturating_mul(factor);
        let mut is_exhausted = false;
        while upper > start && all.kept.len() < limit {
            let lower = upper.saturating_sub(step).max(start);
            let mut sink = Sink { limit, ..Sink::default() };
            let mut half = budget.half();
            let given = half.bytes;
            let reached = self.between(lower, upper, &mut half, &mut sink, false).await?;
            let used = given - half.bytes;
            budget.bytes = budget.bytes.saturating_sub(used);
            all.scanned += sink.scanned;
            all.stalled_at = sink.stalled_at;
            if reached < upper {
                step = shorter(step, reached - lower, used, budget.half().bytes);
                is_exhausted = step == 0 || budget.is_spent();
                if is_exhausted {
                    break;
                }
                continue;
            }
            while let Some(message) = sink.kept.pop_back()
                && all.kept.len() < limit
            {
                all.kept.push_front(message);
            }
            upper = lower;
            step = step.saturating_mul(2);
        }
        let next = if all.kept.len() >= limit {
            all.kept.front().map_or(upper, |first| first.offset)
        } else {
            upper
        };
        Ok(self.found((start, end), next, all, is_exhausted))
    }

    fn found(&self, (start, end): (i64, i64), next: i64, sink: Sink, is_exhausted: bool) -> Found {
        let (messages, scanned, stalled_at) = (sink.kept.into(), sink.scanned, sink.stalled_at);
        Found { partition: self.partition, start, end, next, messages, scanned, is_exhausted, stalled_at }
    }

    /// Reads from `from` up to `to` into the sink; gives the first offset that was not looked at.
    async fn between(
        &self,
        from: i64,
        to: i64,
        budget: &mut Budget,
        sink: &mut Sink,
        stops_full: bool,
    ) -> Result<i64, ApiError> {
        let (mut next, mut waits_since) = (from, None);
        while next < to && !budget.is_spent() && !(stops_full && sink.is_full()) {
            let answer = self.fetch(next).await?;
            let throttle_ms = u64::try_from(answer.throttle_time_ms).unwrap_or(0);
            let data =
                answer.responses.into_iter().next().and_then(|topic| topic.partitions.into_iter().next());
            let Some(data) = data else {
                // A quota of fetches held it back.
                let pause = Duration::from_millis(throttle_ms.clamp(10, 500));
                tokio::time::sleep_until((Instant::now() + pause).min(budget.deadline)).await;
                continue;
            };
            if data.error_code != 0 {
                let code = ErrorCode::from_code(data.error_code);
                return Err(ApiError::of_code(
                    code,
                    format!("partition {}: {} ({})", self.partition, code.message(), code.name()),
                ));
            }
            let Some(Records::Bytes(bytes)) = data.records.filter(|records| !records.is_empty()) else {
                // `to` is within the log, so this is not its end: the leader does not have the records at hand yet.
                let since = *waits_since.get_or_insert_with(Instant::now);
                tokio::time::sleep_until((Instant::now() + DOWNLOAD_PAUSE).min(budget.deadline)).await;
                sink.stalled_at = (since.elapsed() >= STALL_MIN).then_some(next);
                continue;
            };
            (waits_since, sink.stalled_at) = (None, None);
            budget.bytes = budget.bytes.saturating_sub(bytes.len());
            let aborted = Aborted::new(data.aborted_transactions.unwrap_or_default());
            let step = Step {
                partition: self.partition,
                committed: self.committed,
                filter: self.filter,
                shown_bytes: self.shown_bytes,
                encoded_bytes: self.encoded_bytes,
                from: next,
                to,
                stops_full,
                budget: *budget,
            };
            let mut unpacked = 0;
            // Batches may be large and compressed, so this runs on a blocking thread, and few at a time: each can take 64 MB of memory.
            let work = || Some(step.begin(self.has_begun)?.take(bytes, aborted, sink, &mut unpacked));
            let reached = self.console.steps.compute(work).await.unwrap_or(next);
            budget.bytes = budget.bytes.saturating_sub(unpacked);
            if reached <= next {
                break;
            }
            next = reached;
            // If the client has gone, the HTTP server drops the request here.
            tokio::task::yield_now().await;
        }
        Ok(next.min(to.max(from)))
    }

    async fn fetch(&self, offset: i64) -> Result<ottla_wire::messages::FetchResponse, ApiError> {
        let image = self.context.image.current();
        let known = image.topic_by_name(self.topic).zip(usize::try_from(self.partition).ok());
        let known = known.and_then(|(topic, index)| topic.partitions.get(index));
        let leader = known.and_then(|partition| partition.leader);
        let leader = leader.ok_or_else(|| ApiError::plain(ErrorCode::LeaderNotAvailable))?;
        let partition = fetch_request::Partition {
            partition: self.partition,
            current_leader_epoch: -1,
            fetch_offset: offset,
            last_fetched_epoch: -1,
            log_start_offset: -1,
            partition_max_bytes: FETCH_BYTES,
            ..Default::default()
        };
        let topic = fetch_request::Topic {
            topic: self.topic.clone(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = FetchRequest {
            replica_id: -1,
            max_bytes: FETCH_BYTES,
            isolation_level: i8::from(self.committed),
            session_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        Ok(self.console.peers.call(self.context, leader.0, &request, FETCH_VERSION).await?)
    }
}

/// What is wanted of the batches of one fetch.
struct Step<'a> {
    partition: i32,
    committed: bool,
    filter: &'a Filter,
    shown_bytes: usize,
    encoded_bytes: usize,
    from: i64,
    to: i64,
    stops_full: bool,
    budget: Budget,
}

impl Step<'_> {
    /// The step has got its turn, and its own time counts from now. `None`: the time of the request has run out meanwhile. The first step
    /// of a request runs even then, so that a page makes progress on a busy node.
    fn begin(mut self, has_begun: &AtomicBool) -> Option<Self> {
        let now = Instant::now();
        if has_begun.swap(true, Ordering::Relaxed) && now >= self.budget.deadline {
            return None;
        }
        self.budget.deadline = self.budget.deadline.min(now + STEP_TIME_MAX);
        Some(self)
    }

    /// Takes the records between two offsets out of batches; gives the first offset that was not looked at. It looks at the budget
    /// before each batch but the first, since a small batch can be large after decompression. `unpacked` counts those bytes.
    fn take(&self, bytes: Bytes, mut aborted: Aborted, sink: &mut Sink, unpacked: &mut usize) -> i64 {
        let to = self.to;
        let unpacked_max = self.budget.bytes.max(STEP_BYTES);
        let mut next = self.from;
        for batch in Batches::new(bytes) {
            let Ok(batch) = batch else { break };
            if next > self.from && (*unpacked > unpacked_max || Instant::now() >= self.budget.deadline) {
                return next;
            }
            let header = batch.header;
            let is_compressed = !matches!(header.codec(), Ok(Codec::None));
            aborted.advance(header.last_offset());
            if header.is_control() {
                if let Ok(mut records) = batch.records_limited(BATCH_BYTES_MAX)
                    && let Some(Ok(marker)) = records.next()
                {
                    aborted.end(header.producer_id, &marker);
                }
                next = header.next_offset();
                continue;
            }
            let is_hidden = self.committed && header.is_transactional() && aborted.holds(header.producer_id);
            if !is_hidden {
                let is_transactional = header.is_transactional();
                let push = |sink: &mut Sink, offset, timestamp, content| {
                    sink.push(Message {
                        partition: self.partition,
                        offset,
                        timestamp,
                        is_transactional,
                        content,
                    });
                };
                match batch.records_limited(BATCH_BYTES_MAX) {
                    Ok(records) => {
                        for record in records.with_headers_max(HEADERS_READ_MAX) {
                            if is_compressed && let Ok(record) = &record {
                                *unpacked = unpacked.saturating_add(plain_bytes(record));
                            }
                            match record {
                                Ok(record) if record.offset < next => {}
                                Ok(record) if record.offset >= to => return to,
                                Ok(record) => {
                                    if self.stops_full && sink.is_full() {
                                        return record.offset;
                                    }
                                    sink.scanned += 1;
                                    if self.filter.fits(&record) {
                                        let content =
                                            Content::of(&record, self.shown_bytes, self.encoded_bytes);
                                        push(sink, record.offset, record.timestamp, Ok(content));
                                    }
                                }
                                Err(error) => {
                                    push(
                                        sink,
                                        header.base_offset.max(next),
                                        header.max_timestamp,
                                        Err(error.to_string()),
                                    );
                                    break;
                                }
                            }
                        }
                    }
                    Err(error) => {
                        push(
                            sink,
                            header.base_offset.max(next),
                            header.max_timestamp,
                            Err(error.to_string()),
                        );
                    }
                }
            }
            next = header.next_offset();
            if next >= to {
                return next;
            }
        }
        next
    }
}

/// What a record takes in a batch without compression, more or less.
fn plain_bytes(record: &Record) -> usize {
    let length = |field: &Option<Bytes>| field.as_ref().map_or(0, Bytes::len);
    if record.headers.len() == HEADERS_READ_MAX {
        // Nobody has counted the rest.
        return usize::try_from(BATCH_BYTES_MAX).unwrap_or(usize::MAX);
    }
    let headers = record.headers.iter().map(|header| header.key.len() + length(&header.value));
    RECORD_BYTES_MIN + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

/// How many offsets to step back instead of `step`, of which the first `read` took `used` bytes, with `room` for so many; 0: none.
fn shorter(step: i64, read: i64, used: usize, room: usize) -> i64 {
    if read <= 0 || step <= 1 {
        return 0;
    }
    let each = used / usize::try_from(read).unwrap_or(usize::MAX).max(1);
    let fit = i64::try_from(room / each.max(1)).unwrap_or(i64::MAX);
    fit.clamp(1, step / 2)
}

/// The last messages, up to a limit.
#[derive(Default)]
struct Sink {
    kept: VecDeque<Message>,
    limit: usize,
    scanned: usize,
    /// See [`Found::stalled_at`].
    stalled_at: Option<i64>,
}

impl Sink {
    fn is_full(&self) -> bool {
        self.kept.len() >= self.limit
    }

    fn push(&mut self, message: Message) {
        if self.is_full() {
            self.kept.pop_front();
        }
        self.kept.push_back(message);
    }
}

impl Message {
    /// Takes out the key and the value, where they name a schema.
    pub(crate) fn take_encoded(&mut self) -> Vec<Encoded> {
        self.content.as_mut().map(|content| std::mem::take(&mut content.encoded)).unwrap_or_default()
    }

    /// As the API shows it.
    pub(crate) fn shown(&self) -> Value {
        let mut shown = json!({
            "partition": self.partition,
            "offset": self.offset,
            "timestamp_ms": self.timestamp,
            "transactional": self.is_transactional,
        });
        let field = |field: &Option<Cut>| field.as_ref().map_or(Value::Null, Cut::to_json);
        match &self.content {
            Ok(content) => {
                let headers = content.headers.iter().map(|(key, value)| json!([key.to_json(), field(value)]));
                shown["key"] = field(&content.key);
                shown["value"] = field(&content.value);
                shown["headers"] = headers.collect();
                shown["headers_in_all"] = json!(content.headers_count);
            }
            Err(error) => shown["error"] = json!(error),
        }
        shown
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::records::{BatchBuilder, BatchOptions};

    use super::*;

    #[test]
    fn a_step_looks_at_its_budget_between_batches() {
        let value = vec![0; STEP_BYTES];
        let mut batches = Vec::<u8>::new();
        for base_offset in 0..3 {
            let options = BatchOptions { codec: Codec::Gzip, base_offset, ..BatchOptions::default() };
            let mut builder = BatchBuilder::new(options);
            builder.add(0, None, Some(value.as_slice()), &[]).unwrap();
            batches.extend_from_slice(&builder.finish().unwrap());
        }
        let batches = Bytes::from(batches);
        let filter = Filter::default();
        let take = |bytes: usize, time: Duration| {
            let step = Step {
                partition: 0,
                committed: false,
                filter: &filter,
                shown_bytes: 1,
                encoded_bytes: 1,
                from: 0,
                to: 9,
                stops_full: false,
                budget: Budget { deadline: Instant::now() + time, bytes },
            };
            let mut sink = Sink { limit: 9, ..Sink::default() };
            let mut unpacked = 0;
            let next = step.take(batches.clone(), Aborted::new(Vec::new()), &mut sink, &mut unpacked);
            (next, sink.scanned, unpacked / STEP_BYTES)
        };
        let long = Duration::from_secs(1_000);
        assert_eq!(take(BYTES_MAX, long), (3, 3, 3));
        assert_eq!(take(0, long), (1, 1, 1), "the bytes are used up");
        assert_eq!(take(BYTES_MAX, Duration::ZERO), (1, 1, 1), "the time is over");
    }

    #[test]
    fn only_the_first_step_of_a_request_begins_after_its_deadline() {
        let (filter, has_begun) = (Filter::default(), AtomicBool::new(false));
        let begin = |time: Duration| {
            let step = Step {
                partition: 0,
                committed: false,
                filter: &filter,
                shown_bytes: 1,
                encoded_bytes: 1,
                from: 0,
                to: 9,
                stops_full: false,
                budget: Budget { deadline: Instant::now() + time, bytes: 1 },
            };
            step.begin(&has_begun).map(|step| step.budget.deadline)
        };
        assert!(begin(Duration::ZERO).is_some());
        assert!(begin(Duration::ZERO).is_none());
        assert!(begin(Duration::from_secs(1_000)).unwrap() <= Instant::now() + STEP_TIME_MAX);
    }

    #[test]
    fn fields_are_text_or_base64_and_a_cut_leaves_letters_whole() {
        let show = |bytes: &'static [u8], most| Cut::of(&Bytes::from_static(bytes), most).to_json();
        assert_eq!(show(b"abc", 9), json!({ "text": "abc", "bytes": 3, "cut": false }));
        assert_eq!(show("aä".as_bytes(), 2), json!({ "text": "a", "bytes": 3, "cut": true }));
        assert_eq!(show(&[0xff, 0xfe], 9), json!({ "base64": "//4=", "bytes": 2, "cut": false }));
        assert_eq!(show(b"", 9), json!({ "text": "", "bytes": 0, "cut": false }));
        assert_eq!(show(&[1; 9], 9)["base64"], "AQEBAQEBAQEB", "as text it would be six times as long");
    }

    #[test]
    fn a_step_that_was_too_long_is_taken_as_far_as_there_is_room() {
        // Five of fifty records took 5 MB, and there are 2.5 MB.
        assert_eq!(shorter(50, 5, 5_000_000, 2_500_000), 2);
        assert_eq!(shorter(50, 5, 5_000_000, 100), 1);
        assert_eq!(shorter(50, 49, 10, 5_000_000), 25);
        assert_eq!(shorter(1, 0, 0, 5_000_000), 0);
        assert_eq!(shorter(50, 0, 10, 5_000_000), 0);
    }

    #[test]
    fn of_a_large_record_only_what_is_shown_is_kept() {
        use ottla_wire::records::RecordHeader;
        let large = Bytes::from(vec![b'x'; 5_000]);
        let header = RecordHeader { key: large.clone(), value: Some(large.clone()) };
        let record =
            Record { offset: 0, timestamp: 0, key: None, value: Some(large), headers: vec![header; 500] };
        let content = Content::of(&record, 4_096, 0);
        assert!(content.key.is_none());
        assert_eq!(content.value.map(|value| (value.shown.len(), value.length)), Some((4_096, 5_000)));
        assert_eq!((content.headers.len(), content.headers_count), (2, 500));
    }

    #[test]
    fn the_last_messages_are_kept() {
        let mut sink = Sink { limit: 2, ..Sink::default() };
        for offset in 0..5 {
            let content = Err(String::new());
            sink.push(Message { partition: 0, offset, timestamp: 0, is_transactional: false, content });
        }
        assert_eq!(sink.kept.iter().map(|message| message.offset).collect::<Vec<_>>(), [3, 4]);
    }
}
