//! The records of one request for one partition, and what each response of the leader means for them.

use std::collections::VecDeque;

use bytes::Bytes;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::produce_response::PartitionResponse;
use ottla_wire::records::{BatchBuilder, BatchOptions};

use super::{NewRecord, Outcome, Produced};
use crate::error::{Code, RestError};
use crate::limits::BATCH_BYTES_MAX;

pub(super) struct Queue {
    /// The producer, and the sequence number of the first waiting record.
    options: BatchOptions,
    now_ms: i64,
    /// With their places in the request.
    waiting: VecDeque<(usize, NewRecord)>,
    finished: Vec<(usize, Outcome)>,
    /// How many of the waiting records are in the current batch.
    batch_records: usize,
    /// A leader refuses a whole batch for one bad record. Halving the batch finds that record.
    batch_records_max: usize,
    /// Whether the log may have the current batch. Then only the very same batch may be sent with its sequence number.
    is_in_doubt: bool,
    /// Whether the leader's idea of the sequence number may differ from ours.
    is_sequence_lost: bool,
    last_error: Option<RestError>,
}

impl Queue {
    pub(super) fn new(options: BatchOptions, now_ms: i64) -> Self {
        Self {
            options,
            now_ms,
            waiting: VecDeque::new(),
            finished: Vec::new(),
            batch_records: 0,
            batch_records_max: usize::MAX,
            is_in_doubt: false,
            is_sequence_lost: false,
            last_error: None,
        }
    }

    pub(super) fn push(&mut self, place: usize, record: NewRecord) {
        self.waiting.push_back((place, record));
    }

    pub(super) fn is_done(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn is_retrying(&self) -> bool {
        !self.is_done() && self.last_error.is_some()
    }

    /// Decides which records go next, and returns about their size. After an error that is retried, these are the same as before.
    pub(super) fn choose_batch(&mut self) -> usize {
        let mut bytes = 0;
        self.batch_records = 0;
        for (_, record) in self.waiting.iter().take(self.batch_records_max) {
            if bytes > 0 && bytes + record.bytes() > BATCH_BYTES_MAX {
                break;
            }
            bytes += record.bytes();
            self.batch_records += 1;
        }
        bytes
    }

    /// `None` for a record of gigabytes, which the leader then refuses.
    pub(super) fn batch(&self) -> Option<Bytes> {
        let mut builder = BatchBuilder::new(self.options);
        for (_, record) in self.waiting.iter().take(self.batch_records) {
            let headers: Vec<_> =
                record.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_deref())).collect();
            builder
                .add(
                    record.timestamp_ms.unwrap_or(self.now_ms),
                    record.key.as_deref(),
                    record.value.as_deref(),
                    &headers,
                )
                .ok()?;
        }
        builder.finish().ok()
    }

    pub(super) fn answered(&mut self, answer: &PartitionResponse) {
        if answer.error_code != 0 {
            let of_record =
                answer.record_errors.first().and_then(|error| error.batch_index_error_message.as_deref());
            let message = of_record.or(answer.error_message.as_deref());
            return self.failed(RestError::of_kafka(ErrorCode::from_code(answer.error_code), message));
        }
        let append_time_ms = Some(answer.log_append_time_ms).filter(|time_ms| *time_ms >= 0);
        for ((place, record), offset) in self.waiting.drain(..self.batch_records).zip(answer.base_offset..) {
            let timestamp_ms = append_time_ms.or(record.timestamp_ms).unwrap_or(self.now_ms);
            self.finished.push((place, Ok((Produced { partition: answer.index, offset }, timestamp_ms))));
            self.options.base_sequence = self.options.base_sequence.checked_add(1).unwrap_or(0);
        }
        self.batch_records_max = self.batch_records_max.saturating_mul(2);
        (self.batch_records, self.is_in_doubt, self.last_error) = (0, false, None);
    }

    pub(super) fn failed(&mut self, error: RestError) {
        use ErrorCode as Kafka;
        self.last_error = None;
        match error.kafka {
            Some(
                Kafka::MessageTooLarge
                | Kafka::RecordListTooLarge
                | Kafka::InvalidRecord
                | Kafka::InvalidTimestamp,
            ) if !self.is_in_doubt => {
                self.batch_records_max = self.batch_records.div_ceil(2);
                if self.batch_records == 1 {
                    self.finished.extend(self.waiting.pop_front().map(|(place, _)| (place, Err(error))));
                }
            }
            Some(
                Kafka::OutOfOrderSequenceNumber | Kafka::InvalidProducerEpoch | Kafka::UnknownProducerId,
            ) => {
                self.is_sequence_lost = true;
                self.give_up(&RestError { code: Code::TRY_AGAIN, ..error });
            }
            // These come before anything is appended. NOT_LEADER_OR_FOLLOWER can also come afterwards.
            Some(
                Kafka::BrokerNotAvailable
                | Kafka::LeaderNotAvailable
                | Kafka::NotEnoughReplicas
                | Kafka::UnknownTopicId
                | Kafka::UnknownTopicOrPartition,
            ) => self.last_error = Some(error),
            _ if error.status() >= 500 => {
                self.is_in_doubt = true;
                self.last_error = Some(error);
            }
            _ => {
                self.is_sequence_lost |= error.kafka.is_some();
                self.give_up(&error);
            }
        }
    }

    /// Fails all records that still wait.
    pub(super) fn give_up(&mut self, error: &RestError) {
        if std::mem::take(&mut self.is_in_doubt) {
            // Other records with this sequence number would be acknowledged as a duplicate, and never written.
            self.is_sequence_lost = true;
            let unknown = unknown(error);
            self.finished.extend(
                self.waiting.drain(..self.batch_records).map(|(place, _)| (place, Err(unknown.clone()))),
            );
        }
        self.finished.extend(self.waiting.drain(..).map(|(place, _)| (place, Err(error.clone()))));
    }

    /// The producer's next sequence number, if it can go on, and the outcome for each place.
    pub(super) fn finish(mut self) -> (Option<i32>, Vec<(usize, Outcome)>) {
        if !self.is_done() {
            let error = self.last_error.take().unwrap_or_else(|| {
                Code::TRY_AGAIN.because("the request timed out before this record was sent")
            });
            self.give_up(&error);
        }
        ((!self.is_sequence_lost).then_some(self.options.base_sequence), self.finished)
    }
}

pub(super) fn unknown(cause: &RestError) -> RestError {
    Code::TRY_AGAIN
        .because(format!("the outcome is unknown, so sending the record again may write it twice: {cause}"))
}

#[cfg(test)]
mod tests {
    use ottla_wire::records::Batch;

    use super::*;

    fn queue(values: &[&str], base_sequence: i32) -> Queue {
        let mut queue = Queue::new(
            BatchOptions { producer_id: 1, producer_epoch: 0, base_sequence, ..Default::default() },
            5,
        );
        for (place, value) in values.iter().enumerate() {
            queue.push(
                place,
                NewRecord { value: Some(Bytes::copy_from_slice(value.as_bytes())), ..Default::default() },
            );
        }
        queue
    }

    fn send(queue: &mut Queue, code: ErrorCode) -> Bytes {
        queue.choose_batch();
        let batch = queue.batch().unwrap();
        let base_offset = queue.options.base_sequence.into();
        queue.answered(&PartitionResponse { error_code: code.code(), base_offset, ..Default::default() });
        batch
    }

    #[test]
    fn a_retry_is_the_same_batch_and_sequence_numbers_wrap() {
        let mut queue = queue(&["a", "b"], i32::MAX);
        assert_eq!(send(&mut queue, ErrorCode::NotLeaderOrFollower), send(&mut queue, ErrorCode::None));
        assert_eq!(queue.finish().0, Some(1));
    }

    #[test]
    fn a_bad_record_fails_alone() {
        let mut queue = queue(&["a", "b", "bad", "c", "d"], 0);
        while !queue.is_done() {
            queue.choose_batch();
            let mut records = Batch::parse(&queue.batch().unwrap()).unwrap().records().unwrap();
            let is_bad = records.any(|record| record.unwrap().value.unwrap() == "bad");
            send(&mut queue, if is_bad { ErrorCode::InvalidRecord } else { ErrorCode::None });
        }
        let offsets: Vec<_> =
            queue.finish().1.into_iter().map(|(_, outcome)| Some(outcome.ok()?.0.offset)).collect();
        assert_eq!(offsets, [Some(0), Some(1), None, Some(2), Some(3)]);
    }

    #[test]
    fn only_records_that_may_be_in_the_log_say_so_and_their_producer_retires() {
        for (codes, is_unknown) in [
            ([ErrorCode::NotEnoughReplicas, ErrorCode::NotEnoughReplicas], false),
            ([ErrorCode::RequestTimedOut, ErrorCode::NotEnoughReplicas], true),
            ([ErrorCode::NotLeaderOrFollower, ErrorCode::InvalidRecord], true),
        ] {
            let mut queue = queue(&["a", &"x".repeat(BATCH_BYTES_MAX)], 0);
            for code in codes {
                send(&mut queue, code);
            }
            let (sequence, outcomes) = queue.finish();
            let said: Vec<_> = outcomes
                .into_iter()
                .map(|(_, outcome)| outcome.unwrap_err().message.contains("is unknown"))
                .collect();
            assert_eq!((sequence.is_none(), said), (is_unknown, vec![is_unknown, false]));
        }
    }
}
