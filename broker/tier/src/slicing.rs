//! Decides when a leader uploads the records of its open segment (`ottla.tier.upload.interval.ms`).
//!
//! Once in each interval, a broker makes a *cut* through all partitions of a topic that it leads. What is stable and not in the store yet
//! becomes a slice of a shared object. If it is large, or the partition has many slices already, the leader *merges* instead: it uploads
//! everything after its tier index as an object of the partition's own, from its disk.

/// The most bytes that one partition adds to the shared objects of one cut. A request for more pays for itself.
pub const SLICE_BYTES_MAX: usize = 64 << 20;
/// A partition merges after so many cuts. That limits how many shared objects a recovery reads, and how long records are stored twice.
const CUTS_BEFORE_MERGE: u32 = 48;
/// A replica that starts does not know how long its newest records have waited. It lets them wait at most this much longer.
const WAIT_AFTER_START_MS: i64 = 300_000;

/// What one leader has done in its epoch. The next one starts again at the end of the tier index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Slicing {
    /// The last cut: its time, and the last stable offset then.
    cut: Option<(i64, i64)>,
    /// The time of the last earlier cut whose records are all in the store.
    safe_ms: Option<i64>,
    sliced_end_offset: i64,
    /// Since the tier index last grew.
    cuts: u32,
    merge_end_offset: i64,
}

/// How far a replica's own tier index is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listed {
    /// The first offset on disk that the index does not list.
    pub end_offset: i64,
    /// When it last listed the whole log, in milliseconds since 1970.
    pub whole_ms: i64,
}

impl Listed {
    /// What [`Self::whole_ms`] is for a log that was just opened.
    pub fn whole_ms_at_start(now_ms: i64, interval_ms: Option<i64>) -> i64 {
        now_ms - interval_ms.map_or(0, |interval_ms| (interval_ms - WAIT_AFTER_START_MS).max(0))
    }
}

impl Slicing {
    /// The first offset that is in no object at all.
    pub fn stored_end_offset(&self, listed: Listed) -> i64 {
        self.sliced_end_offset.max(listed.end_offset)
    }

    /// Up to where the leader uploads an object of the partition's own, even if the segment is open.
    pub fn merge_end_offset(&self) -> i64 {
        self.merge_end_offset
    }

    /// Whether this partition calls for a cut of its topic.
    pub fn is_due(&self, listed: Listed, stable_offset: i64, now_ms: i64, interval_ms: i64) -> bool {
        let since_ms = self.cut.map_or(listed.whole_ms, |(cut_ms, _)| cut_ms.max(listed.whole_ms));
        listed.end_offset < stable_offset && now_ms.saturating_sub(since_ms) >= interval_ms
    }

    /// Notes a cut whose slices are in the store. They end at `sliced_end_offset`; the rest before `stable_offset` was too large.
    pub fn note_cut(&mut self, listed: Listed, sliced_end_offset: i64, (cut_ms, stable_offset): (i64, i64)) {
        self.safe_ms = self.safe_ms(listed);
        self.cut = Some((cut_ms, stable_offset));
        self.sliced_end_offset = self.sliced_end_offset.max(sliced_end_offset);
        self.cuts += u32::from(listed.end_offset < stable_offset);
        if self.cuts >= CUTS_BEFORE_MERGE || self.stored_end_offset(listed) < stable_offset {
            self.merge_end_offset = stable_offset;
        }
    }

    /// The tier index has grown.
    pub fn note_upload(&mut self) {
        self.cuts = 0;
    }

    fn safe_ms(&self, listed: Listed) -> Option<i64> {
        let complete = self.cut.filter(|(_, offset)| *offset <= self.stored_end_offset(listed));
        complete.map(|(cut_ms, _)| cut_ms).or(self.safe_ms)
    }

    /// For how long, at most, stable records have been in no object. A lost cluster would lose them.
    pub fn unstored_ms(&self, listed: Listed, stable_offset: i64, now_ms: i64) -> i64 {
        if self.stored_end_offset(listed) >= stable_offset {
            return 0;
        }
        now_ms.saturating_sub(self.safe_ms(listed).unwrap_or(i64::MIN).max(listed.whole_ms)).max(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTED: Listed = Listed { end_offset: 10, whole_ms: 1_000 };

    #[test]
    fn records_wait_for_one_interval_and_many_slices_are_merged() {
        let mut slicing = Slicing::default();
        let is_due = |slicing: &Slicing, stable, now_ms| slicing.is_due(LISTED, stable, now_ms, 100);
        assert_eq!(
            [(11, 1_099), (11, 1_100), (10, 9_999)].map(|(stable, now)| is_due(&slicing, stable, now)),
            [false, true, false]
        );
        for cut in 1..=i64::from(CUTS_BEFORE_MERGE) {
            let now_ms = 1_000 + cut * 100;
            assert!(
                !is_due(&slicing, 11, now_ms - 1) && is_due(&slicing, 11, now_ms),
                "an idle partition merges too"
            );
            assert_eq!(slicing.merge_end_offset(), 0);
            slicing.note_cut(LISTED, 11, (now_ms, 11));
        }
        assert_eq!((slicing.merge_end_offset(), slicing.stored_end_offset(LISTED)), (11, 11));
    }

    #[test]
    fn what_is_too_large_for_a_slice_counts_as_unstored_until_it_is_merged() {
        let mut slicing = Slicing::default();
        slicing.note_cut(LISTED, 20, (2_000, 20));
        assert_eq!([20, 21].map(|stable| slicing.unstored_ms(LISTED, stable, 2_500)), [0, 500]);
        slicing.note_cut(LISTED, 20, (3_000, 90));
        assert_eq!((slicing.merge_end_offset(), slicing.unstored_ms(LISTED, 99, 3_500)), (90, 1_500));
        assert_eq!(slicing.unstored_ms(Listed { end_offset: 90, ..LISTED }, 99, 3_500), 500);
    }

    #[test]
    fn a_restart_does_not_begin_a_long_interval_again() {
        let whole_ms = |interval_ms| Listed::whole_ms_at_start(0, interval_ms);
        assert_eq!([Some(3_600_000), Some(1_000), None].map(whole_ms), [-3_300_000, 0, 0]);
    }
}
