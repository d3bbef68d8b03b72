//! Compares what the indexes of a log say with its batches.

use ottla_ids::Offset;

use crate::headers::Headers;
use crate::log::Log;
use crate::time_search::TimeQuery;

/// `markers`: where transactions were aborted. Each has one record, right before its marker. Timestamps never go back.
pub(super) fn check_indexes(log: &Log, markers: impl Iterator<Item = Offset>, context: &str) {
    let (segments, start) = (log.segments(), log.log_start_offset());
    for segment in &segments.all()[segments.index_of(start)..] {
        let file = segment.file().unwrap();
        let mut headers = Headers::new(&file, 0);
        let (mut newest_ms, mut end) = (-1, start);
        while let Some((header, _)) = headers.advance(segment).unwrap() {
            if header.record_count > 0 {
                (newest_ms, end) = (header.max_timestamp, Offset(header.next_offset()));
            }
        }
        let base = segment.base_offset();
        assert_eq!(segment.max_timestamp, newest_ms, "{context}: the newest time of segment {base}");
        if end > start {
            let found = segments.find_time(TimeQuery::AtOrAfter(newest_ms)).unwrap();
            assert_eq!(found.map(|found| found.timestamp), Some(newest_ms), "{context}: a search by time");
        }
    }
    let aborted = segments.aborted_transactions(start, Offset::MAX).unwrap();
    let listed: Vec<_> = aborted.iter().map(|one| one.last_offset).filter(|marker| *marker > start).collect();
    let written: Vec<_> = markers.filter(|marker| *marker > start).collect();
    assert_eq!(listed, written, "{context}: aborted transactions");
}
