//! The stored states of ranges of offsets, and how later states replace earlier ones.

use std::borrow::Cow;

/// Offsets of one state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateBatch {
    /// The first offset.
    pub first_offset: i64,
    /// The last offset.
    pub last_offset: i64,
    /// See [`crate::share_partition::RecordState`].
    pub delivery_state: i8,
    /// How often the records were delivered.
    pub delivery_count: i16,
}

impl StateBatch {
    /// Whether it is a range.
    pub(super) fn is_valid(&self) -> bool {
        0 <= self.first_offset && self.first_offset <= self.last_offset && self.last_offset < i64::MAX
    }
}

/// Later batches over earlier ones, without what lies before the start offset; neighbours of one state are one batch.
/// Batches that are no ranges are left out. Each small write goes through all batches of its state, also when the log is loaded, so this
/// is a single pass.
pub fn merge(earlier: &[StateBatch], later: &[StateBatch], start_offset: i64) -> Vec<StateBatch> {
    let (earlier, later) = (in_order(earlier), in_order(later));
    let mut joined: Vec<StateBatch> = Vec::with_capacity(earlier.len() + later.len());
    // Offsets before this one are decided.
    let mut from = start_offset;
    let mut add = |batch: &StateBatch, last_offset: i64| {
        let batch = StateBatch { first_offset: batch.first_offset.max(from), last_offset, ..*batch };
        if batch.first_offset <= last_offset {
            from = last_offset + 1;
            join(&mut joined, batch);
        }
    };
    let mut earlier = earlier.iter().peekable();
    for batch in later.iter() {
        while let Some(before) = earlier.next_if(|before| before.last_offset < batch.first_offset) {
            add(before, before.last_offset);
        }
        if let Some(cut) = earlier.peek() {
            add(cut, batch.first_offset - 1);
        }
        add(batch, batch.last_offset);
    }
    earlier.for_each(|behind| add(behind, behind.last_offset));
    // A state counts with its batches, and thousands can have become one.
    joined.shrink_to_fit();
    joined
}

/// Adds a batch, in one with the last one if they belong together.
fn join(joined: &mut Vec<StateBatch>, batch: StateBatch) {
    match joined.last_mut() {
        Some(last)
            if last.last_offset + 1 == batch.first_offset
                && last.delivery_state == batch.delivery_state
                && last.delivery_count == batch.delivery_count =>
        {
            last.last_offset = batch.last_offset;
        }
        _ => joined.push(batch),
    }
}

/// The valid batches by rising offset, without overlaps. Only those of another implementation are not like that already.
fn in_order(batches: &[StateBatch]) -> Cow<'_, [StateBatch]> {
    if batches.iter().all(StateBatch::is_valid)
        && batches.is_sorted_by(|one, next| one.last_offset < next.first_offset)
    {
        return Cow::Borrowed(batches);
    }
    let mut merged = std::collections::BTreeMap::new();
    batches.iter().filter(|batch| batch.is_valid()).for_each(|batch| put(&mut merged, *batch));
    merged.into_values().collect()
}

/// Puts a batch in the place of whatever is there.
fn put(merged: &mut std::collections::BTreeMap<i64, StateBatch>, batch: StateBatch) {
    let (first, last) = (batch.first_offset, batch.last_offset);
    if let Some((_, before)) = merged.range_mut(..first).next_back()
        && before.last_offset >= first
    {
        let behind = StateBatch { first_offset: last + 1, ..*before };
        let reaches_over = before.last_offset > last;
        before.last_offset = first - 1;
        if reaches_over {
            merged.insert(last + 1, behind);
        }
    }
    let covered: Vec<i64> = merged.range(first..=last).map(|(first, _)| *first).collect();
    for at in covered {
        if let Some(over) = merged.remove(&at)
            && over.last_offset > last
        {
            merged.insert(last + 1, StateBatch { first_offset: last + 1, ..over });
        }
    }
    merged.insert(first, batch);
}
