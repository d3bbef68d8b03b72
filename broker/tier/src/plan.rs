//! Decides what a leader uploads next, and how far retention moves the start of the whole log and of its local copy.

use crate::index::TierIndex;

/// An age and a size. -1 means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// In milliseconds.
    pub ms: i64,
    /// In bytes.
    pub bytes: i64,
}

impl Limits {
    /// No limit at all.
    pub const NONE: Self = Self { ms: -1, bytes: -1 };

    fn is_too_old(self, span: &Span, now_ms: i64) -> bool {
        self.ms >= 0 && span.bytes > 0 && now_ms.saturating_sub(span.newest_ms) > self.ms
    }

    fn is_reached_by(self, bytes: u64) -> bool {
        u64::try_from(self.bytes).is_ok_and(|limit| bytes >= limit)
    }

    /// The offset after the oldest spans that are too old, or without which the rest is still large enough. At most `until`.
    fn passed(self, spans: impl Iterator<Item = Span> + Clone, until: i64, now_ms: i64) -> Option<i64> {
        let mut bytes_left: u64 = spans.clone().map(|span| span.bytes).sum();
        let passed = spans.take_while(|span| {
            bytes_left -= span.bytes;
            let is_passed =
                span.bytes == 0 || self.is_too_old(span, now_ms) || self.is_reached_by(bytes_left);
            span.end_offset <= until && is_passed
        });
        passed.last().map(|span| span.end_offset)
    }
}

/// A local segment. In a list of them, the last one is active.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// Its first offset.
    pub first_offset: i64,
    /// The first offset of the next one, or the end of the log.
    pub end_offset: i64,
    /// Its size.
    pub bytes: u64,
    /// The time from which its age counts, in milliseconds since 1970.
    pub newest_ms: i64,
}

/// The settings of a topic with tiered storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TierRules {
    /// See [`crate::Folder::generation`].
    pub generation: u32,
    /// `retention.*`: limits the whole log.
    pub retention: Limits,
    /// `local.retention.*`: limits the copy on disk.
    pub local_retention: Limits,
    /// `remote.copy.lag.*`: a segment waits until it is so old, or so many bytes follow it (KIP-1241). `None`: `remote.log.copy.disable`.
    pub copy_lag: Option<Limits>,
    /// `follower.fetch.last.tiered.offset.enable`: a new replica copies only what is not in the store (KIP-1023).
    pub new_replicas_skip_store: bool,
    /// `ottla.tier.upload.interval.ms`. `None`: only closed segments are uploaded.
    pub upload_interval_ms: Option<i64>,
}

/// The first offset of the active segment.
fn closed_end(segments: &[Span]) -> i64 {
    segments.last().map_or(0, |active| active.first_offset)
}

impl TierRules {
    /// The records to upload next: the rest of the first closed segment that is not in the store, if all of it is before the last stable
    /// offset (T1). `from` is the first local offset that may be missing in the store. Records before `merge_end_offset` do not wait.
    pub fn next_upload(
        &self,
        segments: &[Span],
        from: i64,
        (last_stable_offset, merge_end_offset): (i64, i64),
        now_ms: i64,
    ) -> Option<Span> {
        let lag = self.copy_lag?;
        let at = segments.iter().position(|segment| segment.end_offset > from && segment.bytes > 0)?;
        let (segment, later) = (segments[at], &segments[at + 1..]);
        let is_old_enough = lag.ms == 0 || (lag.ms > 0 && now_ms.saturating_sub(segment.newest_ms) >= lag.ms);
        let is_due = is_old_enough || lag.is_reached_by(later.iter().map(|later| later.bytes).sum());
        let is_final = !later.is_empty() && segment.end_offset <= last_stable_offset;
        let forced = segment.end_offset.min(merge_end_offset).min(last_stable_offset);
        let end_offset = if is_due && is_final { segment.end_offset } else { forced };
        (from < end_offset).then_some(Span { first_offset: from, end_offset, ..segment })
    }

    /// Where `retention.*` lets the whole log start. Each offset counts once, also while it is both in the store and on disk.
    pub fn log_start(&self, index: &TierIndex, segments: &[Span], high_watermark: i64, now_ms: i64) -> i64 {
        let stored = index.parts().iter().map(|part| Span {
            first_offset: part.first_offset,
            end_offset: part.end_offset,
            bytes: part.bytes().max(1),
            newest_ms: part.newest_ms,
        });
        let (start, stored_end) = (index.log_start_offset(), index.end_offset().unwrap_or(i64::MIN));
        let local = segments.iter().filter(|segment| segment.end_offset > stored_end.max(start));
        // An empty segment counts as expired, but says nothing about the age of records that the index has lost (T6).
        let has_gap = segments.first().is_some_and(|first| index.has_gap(first.first_offset));
        let local = local.filter(move |segment| segment.bytes > 0 || !has_gap);
        // Nobody knows how many bytes of a segment that is partly in the store are left. Too few delete nothing too early.
        let local = local.map(|segment| {
            let bytes = if segment.first_offset < stored_end { segment.bytes.min(1) } else { segment.bytes };
            Span { bytes, ..*segment }
        });
        let until = high_watermark.min(closed_end(segments));
        self.retention.passed(stored.chain(local), until, now_ms).map_or(start, |passed| passed.max(start))
    }

    /// Where `local.retention.*` lets the local log start: never beyond what the index lists (T3).
    pub fn local_start(
        &self,
        index: &TierIndex,
        segments: &[Span],
        (local_start_offset, high_watermark): (i64, i64),
        now_ms: i64,
    ) -> i64 {
        let until = index.covered_from(local_start_offset).min(high_watermark).min(closed_end(segments));
        let passed = self.local_retention.passed(segments.iter().copied(), until, now_ms);
        passed.unwrap_or(0).max(local_start_offset).max(index.log_start_offset())
    }

    /// Whether all of the active segment is too old for the disk. Only a closed segment can be uploaded and deleted.
    pub fn must_roll(&self, segments: &[Span], high_watermark: i64, now_ms: i64) -> bool {
        segments.last().is_some_and(|active| {
            let is_too_old = |limits: Limits| limits.is_too_old(active, now_ms);
            active.end_offset <= high_watermark
                && (is_too_old(self.local_retention) || is_too_old(self.retention))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::part;

    const RULES: TierRules = TierRules {
        generation: 0,
        retention: Limits::NONE,
        local_retention: Limits { ms: -1, bytes: 1 },
        copy_lag: Some(Limits { ms: 0, bytes: -1 }),
        new_replicas_skip_store: false,
        upload_interval_ms: None,
    };

    /// Like `part`: 100 bytes for each offset, and the end offset as the time.
    fn segments(bounds: &[i64]) -> Vec<Span> {
        let span = |pair: &[i64]| Span {
            first_offset: pair[0],
            end_offset: pair[1],
            bytes: pair[1].abs_diff(pair[0]) * 100,
            newest_ms: pair[1],
        };
        bounds.windows(2).map(span).collect()
    }

    fn index(bounds: &[i64]) -> TierIndex {
        let mut index = TierIndex::new(0, 0);
        for pair in bounds.windows(2) {
            index.put(part(pair[0], pair[1], 1), i64::MAX);
        }
        index
    }

    #[test]
    fn only_closed_segments_before_the_last_stable_offset_are_uploaded() {
        let next = |rules: TierRules, from, stable| {
            let next = rules.next_upload(&segments(&[0, 10, 20, 25]), from, (stable, 0), 100);
            next.map(|span| (span.first_offset, span.end_offset))
        };
        assert_eq!([next(RULES, 0, 25), next(RULES, 14, 25)], [Some((0, 10)), Some((14, 20))]);
        assert_eq!([next(RULES, 10, 19), next(RULES, 20, 25)], [None, None]);
        assert_eq!(next(TierRules { copy_lag: None, ..RULES }, 0, 25), None);
        let lag =
            |ms, bytes| next(TierRules { copy_lag: Some(Limits { ms, bytes }), ..RULES }, 0, 25).is_some();
        assert_eq!([lag(90, -1), lag(-1, 1500), lag(91, 1501), lag(-1, -1)], [true, true, false, false]);
    }

    #[test]
    fn a_merge_takes_stable_records_of_the_open_segment() {
        let next = |from, stable| {
            RULES.next_upload(&segments(&[0, 10, 25]), from, (stable, 18), 100).map(|span| span.end_offset)
        };
        assert_eq!(
            [next(0, 25), next(10, 25), next(10, 15), next(18, 25)],
            [Some(10), Some(18), Some(15), None]
        );
    }

    #[test]
    fn an_empty_log_with_an_incomplete_index_keeps_its_start() {
        assert_eq!(RULES.log_start(&index(&[]), &segments(&[30, 30]), 30, 0), 0);
    }

    #[test]
    fn local_records_stay_until_the_own_index_lists_them() {
        let local = segments(&[0, 10, 20, 30, 35]);
        let start = |index: &TierIndex| RULES.local_start(index, &local, (0, 35), 100);
        assert_eq!(
            [&[][..], &[0, 9], &[0, 15], &[0, 15, 35]].map(|bounds| start(&index(bounds))),
            [0, 0, 10, 30]
        );
        assert_eq!(start(&index(&[10, 30])), 0, "the first segment is not listed");
        let larger = TierRules { local_retention: Limits { ms: -1, bytes: 2000 }, ..RULES };
        assert_eq!(larger.local_start(&index(&[0, 30]), &local, (0, 35), 100), 10);
    }

    #[test]
    fn a_segment_counts_once_however_far_its_upload_is() {
        let rules = TierRules { retention: Limits { ms: -1, bytes: 2000 }, ..RULES };
        for uploaded in [&[][..], &[0, 10], &[0, 10, 20], &[0, 10, 20, 30]] {
            assert_eq!(rules.log_start(&index(uploaded), &segments(&[0, 10, 20, 30, 35]), 35, 0), 10);
        }
        assert_eq!(rules.log_start(&index(&[0, 10, 20, 30]), &segments(&[30, 35]), 35, 0), 10);
        assert!(rules.log_start(&index(&[0, 10, 25]), &segments(&[0, 10, 20, 30, 35]), 35, 0) <= 10);
    }

    #[test]
    fn old_records_expire_also_if_nothing_can_be_uploaded() {
        let rules = TierRules { retention: Limits { ms: 50, bytes: -1 }, ..RULES };
        let local = segments(&[10, 20, 30, 35]);
        let start =
            |high_watermark, now_ms| rules.log_start(&index(&[0, 10]), &local, high_watermark, now_ms);
        assert_eq!([start(35, 60), start(35, 75), start(35, 999), start(25, 999)], [0, 20, 30, 20]);
        let rolls = |high_watermark, now_ms| rules.must_roll(&local, high_watermark, now_ms);
        assert_eq!([rolls(35, 85), rolls(35, 86), rolls(34, 86)], [false, true, false]);
    }
}
