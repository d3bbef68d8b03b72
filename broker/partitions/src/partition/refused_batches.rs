//! Batches of idempotent producers that were refused only for a moment, for example because the lease was late or this
//! broker was about to become the leader.
//!
//! A producer sends several batches without waiting for the responses. If the first one is refused and the next one arrives when the
//! broker accepts writes again, the next one has a gap in front of it. In response to OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka starts a new
//! epoch and sends all unacknowledged batches again, including those that are in the log already. So the next batch gets the same error as
//! the first one, until the first one has been sent again.
//!
//! The producer may hear of a refusal much later, because the response waits behind those to its earlier requests. It sends new batches
//! meanwhile. So time alone does not show that it has given up the first batch. Only a later batch that comes a second time does.

use std::collections::HashMap;

use ottla_link::simulation::{Rule, is_off};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::records::BatchHeader;

/// How long the next batches are refused however often they come. A producer that has given up the first batch needs the other error to
/// start over.
const KEPT_MS: u64 = 3_000;
/// How much longer each of them is refused once. By default, no client waits longer for a response.
const UNHEARD_MS: u64 = 60_000;
/// Producers that are remembered in one partition.
const PRODUCERS_MAX: usize = 1_000;

/// See the module. One for each partition.
#[derive(Debug, Default)]
pub(crate) struct RefusedBatches {
    by_producer: HashMap<i64, Refused>,
    /// Until when the first batch of any producer counts as refused.
    all_first_until_ms: Option<u64>,
}

/// The first batch that a producer has to send again.
#[derive(Debug)]
struct Refused {
    producer_epoch: i16,
    base_sequence: i32,
    /// The base sequence of the newest batch that has got its error.
    newest_sequence: i32,
    code: ErrorCode,
    until_ms: u64,
}

impl Refused {
    fn is_remembered(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms.saturating_add(UNHEARD_MS)
    }
}

impl RefusedBatches {
    /// Whether no batch was refused lately, as is usual.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_producer.is_empty() && self.all_first_until_ms.is_none()
    }

    /// For a replica that was created late, when nobody could note what the broker refused. An empty log takes any sequence as the first,
    /// so a producer's second batch would overtake its first.
    pub(crate) fn note_all_first_batches(&mut self, now_ms: u64) {
        self.all_first_until_ms = Some(now_ms.saturating_add(KEPT_MS));
    }

    /// Frees the memory of refusals that no longer have an effect.
    pub(super) fn expire(&mut self, now_ms: u64) {
        self.by_producer.retain(|_, refused| refused.is_remembered(now_ms));
        self.by_producer.shrink_to_fit();
        self.all_first_until_ms.take_if(|until_ms| now_ms >= *until_ms);
    }

    /// The error for a batch that follows a refused one.
    pub(super) fn error_for(&mut self, records: &[u8], now_ms: u64) -> Option<ErrorCode> {
        let header = of_producer(records)?;
        if header.base_sequence > 0 && self.all_first_until_ms.is_some_and(|until_ms| now_ms < until_ms) {
            return Some(ErrorCode::NotLeaderOrFollower);
        }
        let refused = self.by_producer.get_mut(&header.producer_id)?;
        let is_same = refused.producer_epoch == header.producer_epoch;
        let is_next = is_same && follows(header.base_sequence, refused.base_sequence);
        if !is_next || !refused.is_remembered(now_ms) || is_off(Rule::RefuseInOrder) {
            return None;
        }
        let is_new = follows(header.base_sequence, refused.newest_sequence);
        if is_new {
            refused.newest_sequence = header.base_sequence;
        }
        (is_new || now_ms < refused.until_ms).then_some(refused.code)
    }

    /// Notes whether a batch was appended, or the error that it was refused with.
    pub(crate) fn note(&mut self, records: &[u8], error: Option<ErrorCode>, now_ms: u64) {
        use ErrorCode::{KafkaStorageError, NotEnoughReplicas, NotLeaderOrFollower};
        let code =
            error.filter(|code| matches!(code, NotLeaderOrFollower | NotEnoughReplicas | KafkaStorageError));
        let Some(header) = of_producer(records) else { return };
        let known = self.by_producer.get(&header.producer_id);
        let Some(code) = code else {
            // A batch from before the refused one can be sent again too.
            if known.is_some_and(|known| !follows(known.base_sequence, header.base_sequence)) {
                self.by_producer.remove(&header.producer_id);
            }
            return;
        };
        let is_waiting = |known: &Refused| {
            known.producer_epoch == header.producer_epoch
                && now_ms < known.until_ms
                && follows(header.base_sequence, known.base_sequence)
        };
        if known.is_some_and(is_waiting) {
            return;
        }
        if self.by_producer.len() >= PRODUCERS_MAX {
            self.by_producer.retain(|_, refused| now_ms < refused.until_ms);
        }
        if self.by_producer.len() < PRODUCERS_MAX {
            let (producer_epoch, base_sequence) = (header.producer_epoch, header.base_sequence);
            let until_ms = now_ms.saturating_add(KEPT_MS);
            let refused =
                Refused { producer_epoch, base_sequence, newest_sequence: base_sequence, code, until_ms };
            self.by_producer.insert(header.producer_id, refused);
        }
    }
}

/// The header of an idempotent producer's batch.
fn of_producer(records: &[u8]) -> Option<BatchHeader> {
    BatchHeader::parse(records).ok().filter(|header| header.has_producer_id() && header.base_sequence >= 0)
}

/// Whether a sequence comes after another one. Sequences start again at 0 after the largest number.
fn follows(later: i32, earlier: i32) -> bool {
    (1..i32::MAX / 2).contains(&(later.wrapping_sub(earlier) & i32::MAX))
}

#[cfg(test)]
mod tests {
    use ottla_wire::records::{BatchBuilder, BatchOptions};

    use super::*;

    fn batch(producer_epoch: i16, base_sequence: i32) -> Vec<u8> {
        let options =
            BatchOptions { producer_id: 7, producer_epoch, base_sequence, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        builder.add(0, None, Some(b"value"), &[]).unwrap();
        builder.finish().unwrap().to_vec()
    }

    #[test]
    fn old_refusals_take_no_memory() {
        let mut refused = RefusedBatches::default();
        refused.note(&batch(0, 5), Some(ErrorCode::NotLeaderOrFollower), 0);
        refused.expire(KEPT_MS + UNHEARD_MS - 1);
        assert!(!refused.is_empty());
        refused.expire(KEPT_MS + UNHEARD_MS);
        assert_eq!(refused.by_producer.capacity(), 0);
    }

    #[test]
    fn a_producer_that_has_not_heard_of_the_refusal_gets_the_same_error() {
        const ERROR: Option<ErrorCode> = Some(ErrorCode::NotEnoughReplicas);
        let (mut refused, later_ms) = (RefusedBatches::default(), 3 * KEPT_MS);
        refused.note(&batch(0, 5), ERROR, 0);
        assert_eq!(refused.error_for(&batch(0, 6), 0), ERROR);
        refused.expire(later_ms);
        assert_eq!(refused.error_for(&batch(0, 7), later_ms), ERROR);
        assert_eq!(refused.error_for(&batch(0, 8), later_ms), ERROR);
        assert_eq!(refused.error_for(&batch(0, 7), later_ms), None, "it has heard, and skips the first");
        assert_eq!(refused.error_for(&batch(0, 9), KEPT_MS + UNHEARD_MS), None);
    }

    #[test]
    fn later_batches_wait_for_the_refused_one() {
        const ERROR: Option<ErrorCode> = Some(ErrorCode::NotLeaderOrFollower);
        let mut refused = RefusedBatches::default();
        assert_eq!(refused.error_for(&batch(0, 5), 0), None);
        refused.note(&batch(0, 5), ERROR, 0);
        refused.note(&batch(0, 6), ERROR, 0);
        assert_eq!(refused.error_for(&batch(0, 6), 100), ERROR);
        assert_eq!(refused.error_for(&batch(0, 5), 100), None, "the refused one itself");
        assert_eq!(refused.error_for(&batch(0, 4), 100), None, "one that was sent before");
        assert_eq!(refused.error_for(&batch(1, 6), 100), None, "the producer has started over");
        assert_eq!(refused.error_for(&batch(0, 6), KEPT_MS), None, "the producer has given it up");
        refused.note(&batch(0, 4), None, 100);
        assert_eq!(refused.error_for(&batch(0, 6), 100), ERROR);
        refused.note(&batch(0, 5), None, 100);
        assert_eq!(refused.error_for(&batch(0, 6), 100), None);
        // An invalid batch is not repaired by sending it again.
        refused.note(&batch(0, 6), Some(ErrorCode::InvalidRecord), 100);
        assert!(refused.by_producer.is_empty());
        assert!(follows(0, i32::MAX) && !follows(i32::MAX, 0));
    }
}
