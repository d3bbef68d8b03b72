//! What a partition knows about its producers: the last batches of idempotent producers (KIP-98), open transactions, and
//! the last stable offset.

use std::collections::{BTreeMap, HashMap, VecDeque};

use ottla_ids::Offset;
use ottla_wire::records::BatchHeader;

use crate::error::LogError;
use crate::remembered::{Remembered, SharedLimit};
use crate::transaction_index::Aborted;

/// Batches of a producer that a retry is recognised by; a producer has at most so many in flight.
pub const BATCHES_KEPT: usize = 5;

/// Producers without an open transaction that all logs remember, and that one log does. Each takes 130 to 250 bytes.
static PRODUCERS: SharedLimit = SharedLimit::new(2_000_000, 100_000);

/// A batch as a retry would repeat it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KnownBatch {
    /// Sequence of its first record.
    pub first_sequence: i32,
    /// Sequence of its last record.
    pub last_sequence: i32,
    /// Offset of its last record.
    pub last_offset: Offset,
    /// Its last offset less its first.
    pub offset_delta: i32,
}

impl KnownBatch {
    /// Offset of its first record.
    pub fn first_offset(&self) -> Offset {
        self.last_offset - i64::from(self.offset_delta)
    }
}

/// One producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Producer {
    /// Its current epoch.
    pub epoch: i16,
    /// The last ones, oldest first.
    pub batches: VecDeque<KnownBatch>,
    /// Of the last marker; -1: none yet.
    pub coordinator_epoch: i32,
    /// Where its open transaction began.
    pub transaction_start: Option<Offset>,
    /// Timestamp of the last batch that it wrote. Clients choose it, so it does not say who is silent.
    pub timestamp: i64,
    /// When [`ProducerState::expire`] first found that it had not written since the check before. [`i64::MAX`]: it has.
    pub silent_since_ms: i64,
    /// Offset of the last record that it wrote, or of its last marker. -1: unknown since the last start.
    pub last_offset: Offset,
}

impl Producer {
    /// Before its first batch is noted.
    fn new(header: &BatchHeader) -> Self {
        Self {
            epoch: header.producer_epoch,
            batches: VecDeque::new(),
            coordinator_epoch: -1,
            transaction_start: None,
            timestamp: header.max_timestamp,
            silent_since_ms: i64::MAX,
            last_offset: Offset(header.last_offset()),
        }
    }
}

/// What a batch is to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// To be appended.
    New,
    /// There already.
    Duplicate(KnownBatch),
}

/// All producers of a partition.
#[derive(Debug, Clone)]
pub struct ProducerState {
    /// In boxes, because more than half of the table can be empty.
    producers: HashMap<i64, Box<Producer>>,
    /// Those without an open transaction.
    remembered: Remembered,
    /// Open transactions by their first offset.
    open: BTreeMap<Offset, i64>,
    /// Ended transactions whose marker is not committed yet: first offset to the marker's.
    unreplicated: BTreeMap<Offset, Offset>,
    /// It has forgotten producers that its snapshot and the batches after it may still have.
    has_forgotten: bool,
}

impl Default for ProducerState {
    fn default() -> Self {
        Self::within(&PRODUCERS)
    }
}

/// The sequence behind another; it wraps to 0.
fn next_sequence(sequence: i32) -> i32 {
    if sequence == i32::MAX { 0 } else { sequence + 1 }
}

impl ProducerState {
    fn within(limit: &'static SharedLimit) -> Self {
        Self {
            producers: HashMap::new(),
            remembered: Remembered::new(limit),
            open: BTreeMap::new(),
            unreplicated: BTreeMap::new(),
            has_forgotten: false,
        }
    }

    /// Judges a client's batch before it is appended.
    pub fn check(&self, header: &BatchHeader) -> Result<Verdict, LogError> {
        if !header.has_producer_id() || header.is_control() {
            return Ok(Verdict::New);
        }
        let producer_id = header.producer_id;
        // State may have been lost by retention: any sequence begins anew.
        let Some(producer) = self.producers.get(&producer_id) else { return Ok(Verdict::New) };
        if header.producer_epoch < producer.epoch {
            return Err(LogError::ProducerFenced {
                producer_id,
                current: producer.epoch,
                found: header.producer_epoch,
            });
        }
        // The epoch of such a record would be the producer's from now on, and the marker that ends the transaction would be taken
        // for a late one: nobody could read behind it. Producer ids are easy to guess.
        let is_outside = producer.transaction_start.is_some() && !header.is_transactional();
        let outside = || Err(LogError::OutsideOfTransaction { producer_id });
        if header.base_sequence < 0 {
            // A coordinator's own: one writer, without retries.
            return if is_outside { outside() } else { Ok(Verdict::New) };
        }
        let out_of_order =
            |last| Err(LogError::OutOfOrderSequence { producer_id, last, found: header.base_sequence });
        if header.producer_epoch > producer.epoch {
            if is_outside {
                return outside();
            }
            return if header.base_sequence == 0 { Ok(Verdict::New) } else { out_of_order(-1) };
        }
        let (first, last) = (header.base_sequence, header.last_sequence());
        let same = |batch: &&KnownBatch| batch.first_sequence == first && batch.last_sequence == last;
        if let Some(known) = producer.batches.iter().find(same) {
            let is_of_open = producer.transaction_start.is_some_and(|start| known.first_offset() >= start);
            return match (header.is_transactional(), is_of_open) {
                // Its transaction is over, and whoever sent it too: this is another record with a sequence that was used.
                // Acknowledged as a repetition it would never be written; refused, it has its producer abort.
                (true, false) => out_of_order(producer.batches.back().map_or(-1, |last| last.last_sequence)),
                (false, true) => outside(),
                _ => Ok(Verdict::Duplicate(*known)),
            };
        }
        match producer.batches.back() {
            Some(known) if next_sequence(known.last_sequence) != first => out_of_order(known.last_sequence),
            // Only a marker so far, which may have raised the epoch (KIP-890): sequences begin anew.
            None if first != 0 => out_of_order(-1),
            _ if is_outside => outside(),
            _ => Ok(Verdict::New),
        }
    }

    /// Judges an end-of-transaction marker before it is appended. `raises_epoch`: the end of each transaction has an epoch
    /// of its own (transactions version 2), so that one that is not newer is late.
    pub fn check_marker(
        &self,
        producer_id: i64,
        producer_epoch: i16,
        coordinator_epoch: i32,
        raises_epoch: bool,
    ) -> Result<(), LogError> {
        let Some(producer) = self.producers.get(&producer_id) else { return Ok(()) };
        let is_late =
            if raises_epoch { producer_epoch <= producer.epoch } else { producer_epoch < producer.epoch };
        if is_late {
            return Err(LogError::ProducerFenced {
                producer_id,
                current: producer.epoch,
                found: producer_epoch,
            });
        }
        if coordinator_epoch < producer.coordinator_epoch {
            return Err(LogError::CoordinatorFenced {
                producer_id,
                current: producer.coordinator_epoch,
                found: coordinator_epoch,
            });
        }
        Ok(())
    }

    /// One producer.
    pub fn producer(&self, id: i64) -> Option<&Producer> {
        self.producers.get(&id).map(Box::as_ref)
    }

    /// Notes a batch that is in the log.
    pub fn append(&mut self, header: &BatchHeader) {
        if !header.has_producer_id() || header.is_control() {
            return;
        }
        let known_before = self.producers.len();
        let producer =
            self.producers.entry(header.producer_id).or_insert_with(|| Box::new(Producer::new(header)));
        if producer.epoch != header.producer_epoch {
            producer.epoch = header.producer_epoch;
            producer.batches.clear();
        }
        if header.base_sequence >= 0 {
            if producer.batches.len() == BATCHES_KEPT {
                producer.batches.pop_front();
            }
            // Otherwise there would be room for 4 batches at first, and then for 8.
            producer.batches.reserve_exact(1);
            producer.batches.push_back(KnownBatch {
                first_sequence: header.base_sequence,
                last_sequence: header.last_sequence(),
                last_offset: Offset(header.last_offset()),
                offset_delta: header.last_offset_delta,
            });
        }
        producer.timestamp = header.max_timestamp;
        producer.silent_since_ms = i64::MAX;
        producer.last_offset = Offset(header.last_offset());
        if header.is_transactional() && producer.transaction_start.is_none() {
            producer.transaction_start = Some(Offset(header.base_offset));
            self.open.insert(Offset(header.base_offset), header.producer_id);
        }
        if self.producers.len() > known_before {
            self.forget_surplus();
        }
    }

    fn count(&mut self) {
        self.remembered.set(self.producers.len().saturating_sub(self.open.len()));
    }

    /// Forgets producers if the log has more than its share of what all logs may remember.
    pub(crate) fn forget_surplus(&mut self) {
        self.count();
        if let Some(share) = self.remembered.exceeded_share() {
            self.limit_to(share);
        }
    }

    /// If there are more producers without an open transaction, forgets those that have been silent the longest. It forgets a
    /// quarter of them at once, so that clients cannot cause a search with every batch.
    fn limit_to(&mut self, producers_max: usize) {
        let idle = self.producers.len().saturating_sub(self.open.len());
        // The search also passes all open transactions, so with many of them it has to be rarer.
        if idle <= producers_max + self.open.len() / 8 {
            return;
        }
        let idle = self.producers.values().filter(|producer| producer.transaction_start.is_none());
        let mut offsets: Vec<Offset> = idle.map(|producer| producer.last_offset).collect();
        let surplus = offsets.len().saturating_sub(producers_max - producers_max / 4);
        if let Some(last) = surplus.checked_sub(1) {
            self.has_forgotten = true;
            let forgotten_until = *offsets.select_nth_unstable(last).1;
            self.producers.retain(|_, producer| {
                producer.transaction_start.is_some() || producer.last_offset > forgotten_until
            });
            self.producers.shrink_to_fit();
        }
        self.count();
    }

    /// Notes an end-of-transaction marker; gives the transaction if it was aborted.
    pub fn end_transaction(
        &mut self,
        header: &BatchHeader,
        commit: bool,
        coordinator_epoch: i32,
    ) -> Option<Aborted> {
        let offset = Offset(header.last_offset());
        let producer =
            self.producers.entry(header.producer_id).or_insert_with(|| Box::new(Producer::new(header)));
        if header.producer_epoch > producer.epoch {
            producer.epoch = header.producer_epoch;
            producer.batches.clear();
        }
        producer.coordinator_epoch = coordinator_epoch;
        producer.timestamp = header.max_timestamp;
        producer.silent_since_ms = i64::MAX;
        producer.last_offset = offset;
        let first_offset = producer.transaction_start.take();
        if let Some(first_offset) = first_offset {
            self.open.remove(&first_offset);
        }
        // A transaction without records adds a producer too.
        self.forget_surplus();
        let first_offset = first_offset?;
        self.unreplicated.insert(first_offset, offset);
        // As Kafka has it: where the next transaction that is still open begins, or else behind the marker.
        let last_stable_offset = self.open.keys().next().copied().unwrap_or(offset.next());
        (!commit).then_some(Aborted {
            producer_id: header.producer_id,
            first_offset,
            last_offset: offset,
            last_stable_offset,
        })
    }

    /// The first offset that belongs to a transaction that is open, or whose end is not committed.
    pub fn first_unstable_offset(&self) -> Option<Offset> {
        let open = self.open.keys().next();
        let unreplicated = self.unreplicated.keys().next();
        open.into_iter().chain(unreplicated).min().copied()
    }

    /// Markers below the high watermark are committed.
    pub fn set_high_watermark(&mut self, high_watermark: Offset) {
        self.unreplicated.retain(|_, last| *last >= high_watermark);
    }

    /// Forgets producers that have been silent for so long and have no open transaction. To be called regularly. What was read at a
    /// start counts as written then: nobody knows how long ago it was.
    pub fn expire(&mut self, now_ms: i64, silence_ms_max: i64) {
        let before = self.producers.len();
        self.producers.retain(|_, producer| {
            // If the clock was set back, the time begins anew.
            producer.silent_since_ms = producer.silent_since_ms.min(now_ms);
            producer.transaction_start.is_some() || now_ms - producer.silent_since_ms <= silence_ms_max
        });
        self.has_forgotten |= self.producers.len() < before;
        self.producers.shrink_to_fit();
        self.count();
    }

    /// Whether reading the log again would bring back producers.
    pub(crate) fn has_forgotten(&self) -> bool {
        self.has_forgotten
    }

    /// Keeps no more memory than what is known takes.
    pub(crate) fn rest(&mut self) {
        self.forget_surplus();
        for producer in self.producers.values_mut() {
            producer.batches.shrink_to_fit();
        }
        self.producers.shrink_to_fit();
    }

    /// Whether the logs of this process remember so many producers that even one without appends may have to forget some.
    pub fn is_limit_tight() -> bool {
        PRODUCERS.is_tight()
    }

    /// All producers.
    pub fn producers(&self) -> impl Iterator<Item = (i64, &Producer)> {
        self.producers.iter().map(|(id, producer)| (*id, &**producer))
    }

    /// Adds a producer that a snapshot has. Called again for the same producer, it adds later batches.
    pub fn restore(&mut self, id: i64, mut producer: Producer) {
        if let Some(start) = producer.transaction_start {
            self.open.insert(start, id);
        }
        if let Some(mut known) = self.producers.remove(&id).filter(|known| known.epoch == producer.epoch) {
            known.batches.reserve_exact(producer.batches.len());
            known.batches.append(&mut producer.batches);
            let surplus = known.batches.len().saturating_sub(BATCHES_KEPT);
            known.batches.drain(..surplus);
            producer.batches = known.batches;
        }
        self.producers.insert(id, Box::new(producer));
        self.count();
    }

    /// How many producers it knows.
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// Whether nothing is known.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(producer_id: i64, epoch: i16, sequence: i32, count: i32, offset: i64) -> BatchHeader {
        let mut builder = ottla_wire::records::BatchBuilder::new(ottla_wire::records::BatchOptions {
            base_offset: offset,
            producer_id,
            producer_epoch: epoch,
            base_sequence: sequence,
            ..Default::default()
        });
        for _ in 0..count {
            builder.add(5, None, Some(b"v"), &[]).unwrap();
        }
        BatchHeader::parse(&builder.finish().unwrap()).unwrap()
    }

    #[test]
    fn a_producer_that_is_not_known_begins_at_any_sequence() {
        let mut state = ProducerState::default();
        let header = batch(1, 3, 70, 10, 0);
        assert_eq!(state.check(&header).unwrap(), Verdict::New);
        state.append(&header);
        assert_eq!(state.check(&batch(1, 3, 80, 1, 10)).unwrap(), Verdict::New);
        assert!(state.check(&batch(1, 3, 82, 1, 10)).is_err());
    }

    #[test]
    fn sequences_go_on_duplicates_are_known_and_gaps_are_refused() {
        let mut state = ProducerState::default();
        for n in 0..7 {
            let header = batch(1, 0, n * 10, 10, i64::from(n) * 10);
            assert_eq!(state.check(&header).unwrap(), Verdict::New);
            state.append(&header);
        }
        let Verdict::Duplicate(known) = state.check(&batch(1, 0, 30, 10, 99)).unwrap() else {
            panic!("not known")
        };
        assert_eq!(known.first_offset(), Offset(30));
        assert!(matches!(
            state.check(&batch(1, 0, 10, 10, 99)),
            Err(LogError::OutOfOrderSequence { last: 69, .. })
        ));
        assert!(matches!(state.check(&batch(1, 0, 80, 1, 99)), Err(LogError::OutOfOrderSequence { .. })));
        assert!(matches!(state.check(&batch(1, 1, 5, 1, 99)), Err(LogError::OutOfOrderSequence { .. })));
        assert_eq!(state.check(&batch(1, 1, 0, 1, 99)).unwrap(), Verdict::New);
        state.append(&batch(1, 1, 0, 1, 70));
        assert!(matches!(
            state.check(&batch(1, 0, 70, 1, 99)),
            Err(LogError::ProducerFenced { current: 1, .. })
        ));
    }

    /// A client that makes up producer ids must not make the log forget the producers that are still writing.
    #[test]
    fn of_too_many_producers_those_are_forgotten_that_were_silent_the_longest() {
        let mut state = ProducerState::default();
        state.append(&transactional(0, 0));
        state.append(&batch(2, 0, 0, 1, 1));
        for offset in 2..2_000 {
            let sequence = i32::try_from(offset).unwrap();
            if offset % 50 == 0 {
                state.append(&batch(3, 0, sequence / 50, 1, offset));
            } else {
                state.append(&batch(offset + 100, 0, 0, 1, offset));
            }
            state.limit_to(100);
            assert!(state.len() <= 101, "{} at {offset}", state.len());
        }
        assert!(state.len() > 70, "{}", state.len());
        assert!(state.producer(1).is_some(), "its transaction is open");
        assert!(state.producer(2).is_none(), "it has been silent");
        assert_eq!(
            state.check(&batch(3, 0, 39, 1, 1_950)).unwrap(),
            Verdict::Duplicate(state.producers[&3].batches[4])
        );
    }

    #[test]
    fn a_flood_of_producer_ids_in_many_logs_costs_other_logs_nothing() {
        static LIMIT: SharedLimit = SharedLimit::new(2_000, 1_000);
        let mut usual = ProducerState::within(&LIMIT);
        for id in 0..50 {
            usual.append(&batch(id, 0, 0, 1, id));
        }
        let mut flooded = vec![ProducerState::within(&LIMIT); 20];
        let known = |logs: &[ProducerState]| logs.iter().map(ProducerState::len).sum::<usize>();
        for id in 0..500 {
            for state in &mut flooded {
                state.append(&if id == 0 { transactional(0, 0) } else { batch(id + 1, 0, 0, 1, id) });
            }
            assert!(known(&flooded) < 2_100, "{} after {id}", known(&flooded));
        }
        // A log that got its producers while there was room gives them up without an append.
        flooded.truncate(1);
        for id in 500..1_300 {
            flooded[0].append(&batch(id + 1, 0, 0, 1, id));
        }
        let copies = vec![flooded[0].clone(); 19];
        flooded.extend(copies);
        flooded.iter_mut().for_each(ProducerState::forget_surplus);
        assert!(known(&flooded) < 2_100, "{}", known(&flooded));
        assert!(flooded.iter().all(|state| state.producer(1).is_some()), "its transaction is open");
        assert!(flooded[0].producers.capacity() < 250, "the table has shrunk");
        usual.forget_surplus();
        assert_eq!(usual.len(), 50);
    }

    #[test]
    fn producers_that_only_have_a_marker_are_limited_too() {
        static LIMIT: SharedLimit = SharedLimit::new(1_000, 100);
        let mut state = ProducerState::within(&LIMIT);
        for id in 0..300 {
            state.end_transaction(&batch(id, 0, -1, 1, id), true, 0);
            assert!(state.len() <= 100 && state.producer(id).is_some());
        }
    }

    fn transactional(sequence: i32, offset: i64) -> BatchHeader {
        let mut builder = ottla_wire::records::BatchBuilder::new(ottla_wire::records::BatchOptions {
            base_offset: offset,
            producer_id: 1,
            producer_epoch: 0,
            base_sequence: sequence,
            transactional: true,
            ..Default::default()
        });
        builder.add(5, None, Some(b"v"), &[]).unwrap();
        BatchHeader::parse(&builder.finish().unwrap()).unwrap()
    }

    /// A client that takes records of an aborted transaction for unsent gives their sequences to the next ones.
    #[test]
    fn what_has_the_sequence_of_an_ended_transaction_is_no_repetition() {
        for commit in [true, false] {
            let mut state = ProducerState::default();
            for sequence in 0..2 {
                assert_eq!(state.check(&transactional(sequence, sequence.into())).unwrap(), Verdict::New);
                state.append(&transactional(sequence, sequence.into()));
                assert!(matches!(state.check(&transactional(sequence, 9)), Ok(Verdict::Duplicate(_))));
            }
            state.end_transaction(&batch(1, 0, -1, 1, 2), commit, 7);
            let refused = |state: &ProducerState, sequence| {
                let told = state.check(&transactional(sequence, 9));
                matches!(told, Err(LogError::OutOfOrderSequence { .. }))
            };
            assert!(refused(&state, 0) && refused(&state, 1), "before the next transaction has a record");
            assert_eq!(state.check(&transactional(2, 3)).unwrap(), Verdict::New);
            state.append(&transactional(2, 3));
            assert!(refused(&state, 0) && refused(&state, 1), "behind its first record");
            assert!(matches!(state.check(&transactional(2, 9)), Ok(Verdict::Duplicate(_))));
            assert!(matches!(state.check(&batch(1, 0, 2, 1, 9)), Err(LogError::OutsideOfTransaction { .. })));
            // Whatever the epoch is: it would void the marker.
            assert!(matches!(state.check(&batch(1, 1, 0, 1, 9)), Err(LogError::OutsideOfTransaction { .. })));
            assert!(matches!(
                state.check(&batch(1, 0, -1, 1, 9)),
                Err(LogError::OutsideOfTransaction { .. })
            ));
        }
    }

    #[test]
    fn markers_of_older_producers_and_coordinators_are_refused() {
        let mut state = ProducerState::default();
        assert!(state.check_marker(1, 0, -1, true).is_ok(), "nothing is known of the producer");
        state.append(&batch(1, 3, 0, 1, 0));
        assert!(matches!(
            state.check_marker(1, 2, 0, false),
            Err(LogError::ProducerFenced { current: 3, .. })
        ));
        assert!(state.check_marker(1, 3, 0, false).is_ok());
        assert!(matches!(state.check_marker(1, 3, 0, true), Err(LogError::ProducerFenced { .. })));
        assert!(state.check_marker(1, 4, 0, true).is_ok());
        state.end_transaction(&batch(1, 4, -1, 1, 1), true, 7);
        assert!(matches!(
            state.check_marker(1, 5, 6, true),
            Err(LogError::CoordinatorFenced { current: 7, found: 6, .. })
        ));
        // The marker has raised the epoch: sequences begin anew.
        assert!(matches!(
            state.check(&batch(1, 4, 1, 1, 2)),
            Err(LogError::OutOfOrderSequence { last: -1, .. })
        ));
        assert_eq!(state.check(&batch(1, 4, 0, 1, 2)).unwrap(), Verdict::New);
    }

    #[test]
    fn a_coordinators_records_have_no_sequences() {
        let mut state = ProducerState::default();
        for offset in 0..2 {
            let header = batch(1, 0, -1, 1, offset);
            assert_eq!(state.check(&header).unwrap(), Verdict::New);
            state.append(&header);
        }
        assert!(state.producer(1).unwrap().batches.is_empty());
    }

    #[test]
    fn sequences_wrap_behind_the_largest_integer() {
        let mut state = ProducerState::default();
        state.append(&batch(1, 0, i32::MAX - 1, 2, 0));
        assert_eq!(state.check(&batch(1, 0, 0, 1, 2)).unwrap(), Verdict::New);
    }
}
