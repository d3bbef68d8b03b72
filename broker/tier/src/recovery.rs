//! Finds out from the store alone what a partition had (T11): from the names of its objects, and from the notes of its brokers.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use ottla_proto::tier::{Recovered, ReplicaNote};
use uuid::Uuid;

use crate::lineage;
use crate::name::{Folder, ObjectName};

/// The newest that any broker has noted about each partition.
#[derive(Debug, Default)]
pub struct Notes(HashMap<Folder, ReplicaNote>);

impl Notes {
    /// Adds the note of one replica. A broker that is down, or gone for good, has left old ones.
    pub fn add(&mut self, note: ReplicaNote) {
        let Ok(topic_id) = Uuid::from_slice(&note.topic_id) else { return };
        let known = self
            .0
            .entry(Folder { topic_id, generation: note.generation, partition: note.partition })
            .or_default();
        known.low_watermark = known.low_watermark.max(note.low_watermark);
        if note.leader_epoch > known.leader_epoch {
            *known = ReplicaNote { low_watermark: known.low_watermark, ..note };
        } else if note.leader_epoch == known.leader_epoch {
            known.log_start_offset = known.log_start_offset.max(note.log_start_offset);
            known.listed_end_offset = known.listed_end_offset.max(note.listed_end_offset);
            known.stored_end_offset = known.stored_end_offset.max(note.stored_end_offset);
            if lineage::progress(note.lineage.as_ref()) > lineage::progress(known.lineage.as_ref()) {
                known.lineage = note.lineage;
            }
        }
    }

    /// All offsets are 0 if nobody has noted anything.
    pub fn of(&self, folder: &Folder) -> ReplicaNote {
        self.0.get(folder).cloned().unwrap_or_default()
    }
}

/// The offset up to which an object belongs to the log. A cluster that was replaced may have gone on uploading for a minute (T12), and
/// an unclean election may have discarded records (T14).
pub fn valid_end_offset(object: &ObjectName, recovered: Option<&Recovered>) -> i64 {
    let recoveries = recovered
        .into_iter()
        .flat_map(|last| last.earlier.iter().chain([(&last.leader_epoch, &last.end_offset)]));
    let later = recoveries.filter(|(leader_epoch, _)| object.leader_epoch < **leader_epoch);
    let own = recovered.and_then(|last| last.valid_ends.get(&object.leader_epoch));
    later.map(|(_, end_offset)| end_offset).chain(own).copied().fold(object.end_offset, i64::min)
}

/// What the store has of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extent {
    /// Where its log starts.
    pub start_offset: i64,
    /// The offset after its last record.
    pub end_offset: i64,
    /// The highest leader epoch that the store knows of.
    pub leader_epoch: i32,
    /// Records that should be in the store and are not. The last range can begin at the end.
    pub missing: Vec<Range<i64>>,
    /// By leader epoch: the objects of that leader do not count from this offset on.
    pub valid_ends: BTreeMap<i32, i64>,
    /// Whether an object that does not count for this reason goes beyond the end of the log.
    pub has_discarded_end: bool,
}

impl Extent {
    /// `own` are the partition's own objects, and `slices` its slices in shared ones.
    pub fn of(
        own: &[ObjectName],
        slices: &[ObjectName],
        note: &ReplicaNote,
        recovered: Option<&Recovered>,
    ) -> Self {
        let (mut recovered, mut discarded_end_offset) = (recovered.cloned().unwrap_or_default(), 0);
        for (name, lineage) in
            own.iter().chain(slices).filter_map(|name| Some((name, note.lineage.as_ref()?)))
        {
            let end_offset = lineage::valid_end_offset(lineage, name.leader_epoch);
            if end_offset < name.end_offset {
                let known = recovered.valid_ends.entry(name.leader_epoch).or_insert(end_offset);
                *known = end_offset.min(*known);
                discarded_end_offset = name.end_offset.max(discarded_end_offset);
            }
        }
        let extent = Self::of_valid(own, slices, note, Some(&recovered));
        let has_discarded_end = discarded_end_offset > extent.end_offset;
        Self { valid_ends: recovered.valid_ends, has_discarded_end, ..extent }
    }

    fn of_valid(
        own: &[ObjectName],
        slices: &[ObjectName],
        note: &ReplicaNote,
        recovered: Option<&Recovered>,
    ) -> Self {
        let ranges = |names: &[ObjectName]| -> Vec<Range<i64>> {
            let range = |name: &ObjectName| {
                name.first_offset.max(note.log_start_offset)..valid_end_offset(name, recovered)
            };
            names.iter().map(range).filter(|range| !range.is_empty()).collect()
        };
        let epochs = own
            .iter()
            .chain(slices)
            .map(|name| name.leader_epoch)
            .chain(recovered.map(|one| one.leader_epoch));
        let leader_epoch = epochs.fold(note.leader_epoch, i32::max);
        let (own, mut all) = (ranges(own), ranges(slices));
        // Slices outlive expired objects, and the note can be older than that. So the log begins with the oldest own object, and
        // with the slices that lead up to it.
        all.sort_by_key(|range| std::cmp::Reverse(range.end));
        let oldest = own.iter().map(|range| range.start).min().or(all.first().map(|range| range.start));
        let lead_up =
            |start: i64, range: &Range<i64>| if range.end >= start { start.min(range.start) } else { start };
        let Some(mut start_offset) = oldest.map(|oldest| all.iter().fold(oldest, lead_up)) else {
            let end_offset = note.log_start_offset.max(note.stored_end_offset);
            let missing = Some(note.log_start_offset..end_offset).filter(|range| !range.is_empty());
            return Self {
                start_offset: end_offset,
                end_offset,
                leader_epoch,
                missing: Vec::from_iter(missing),
                ..Self::default()
            };
        };
        // But the slices after the tier index stay until a newer note says otherwise (T13). One that is not there has not expired.
        let sliced_from = note.listed_end_offset.max(note.log_start_offset);
        let sliced_from = sliced_from.max(recovered.map_or(0, |recovered| recovered.end_offset));
        if (sliced_from..note.stored_end_offset).contains(&(start_offset - 1)) {
            start_offset = all.iter().fold(sliced_from, lead_up);
        }
        all.extend(own);
        all.sort_by_key(|range| range.start);
        let (mut end_offset, mut missing) = (start_offset, Vec::new());
        for range in all {
            missing.push(end_offset..range.start);
            end_offset = end_offset.max(range.end);
        }
        missing.push(end_offset..note.stored_end_offset);
        missing.retain(|range| !range.is_empty());
        Self { start_offset, end_offset, leader_epoch, missing, ..Self::default() }
    }

    /// For a topic whose records never expire: what the store lacks at the start is missing too. Otherwise the new cluster would
    /// delete those objects if somebody restored them.
    pub fn keep_noted_start(&mut self, note: &ReplicaNote) {
        let start_offset = note.log_start_offset;
        if start_offset < self.start_offset.min(note.stored_end_offset) && self.start_offset < self.end_offset
        {
            self.missing.insert(0, start_offset..self.start_offset);
            self.start_offset = start_offset;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::part;

    fn extent(
        own: &[(i64, i64)],
        slices: &[(i64, i64)],
        (log_start_offset, stored_end_offset): (i64, i64),
    ) -> (i64, i64, Vec<(i64, i64)>) {
        let names = |ranges: &[(i64, i64)]| {
            ranges.iter().map(|(first, end)| part(*first, *end, 1).object).collect::<Vec<_>>()
        };
        let note = ReplicaNote { log_start_offset, stored_end_offset, ..ReplicaNote::default() };
        let found = Extent::of(&names(own), &names(slices), &note, None);
        (
            found.start_offset,
            found.end_offset,
            found.missing.iter().map(|range| (range.start, range.end)).collect(),
        )
    }

    #[test]
    fn a_log_is_its_own_objects_and_the_slices_around_them() {
        assert_eq!(extent(&[], &[], (0, 0)), (0, 0, vec![]));
        assert_eq!(extent(&[(0, 10)], &[(0, 4), (10, 12), (10, 15)], (0, 0)), (0, 15, vec![]));
        assert_eq!(extent(&[(0, 10)], &[(10, 15)], (3, 10)), (3, 15, vec![]), "trimmed records stay away");
        assert_eq!(
            extent(&[(20, 30)], &[(0, 5), (8, 12), (12, 20)], (0, 0)),
            (8, 30, vec![]),
            "(0, 8) has expired"
        );
        assert_eq!(extent(&[], &[(0, 5), (20, 22), (22, 25)], (0, 0)), (20, 25, vec![]));
    }

    #[test]
    fn records_that_should_be_there_are_named() {
        assert_eq!(extent(&[(0, 10), (20, 30)], &[(10, 12)], (0, 35)), (0, 30, vec![(12, 20), (30, 35)]));
        assert_eq!(extent(&[], &[], (5, 9)), (9, 9, vec![(5, 9)]));
        assert_eq!(extent(&[], &[(0, 3), (6, 9)], (0, 9)), (0, 9, vec![(3, 6)]));
        assert_eq!(extent(&[], &[(3, 9)], (1, 9)), (1, 9, vec![(1, 3)]));
        let note = ReplicaNote { listed_end_offset: 30, stored_end_offset: 30, ..ReplicaNote::default() };
        let mut found = Extent::of(&[part(20, 30, 1).object], &[], &note, None);
        assert_eq!((found.start_offset, found.missing.len()), (20, 0));
        found.keep_noted_start(&note);
        assert_eq!((found.start_offset, found.missing.pop()), (0, Some(0..20)));
    }

    #[test]
    fn what_a_replaced_cluster_has_uploaded_late_does_not_count() {
        let recovered = Recovered { end_offset: 10, leader_epoch: 1_000, ..Recovered::default() };
        let own = [part(0, 50, 7).object, part(10, 12, 1_000).object];
        let found = Extent::of(&own, &[], &ReplicaNote::default(), Some(&recovered));
        assert_eq!((found.end_offset, found.leader_epoch), (12, 1_000));
        let again =
            Recovered { end_offset: 12, leader_epoch: 2_000, earlier: [(1_000, 10)].into(), ..recovered };
        let ends = [7, 1_000, 2_000].map(|epoch| valid_end_offset(&part(0, 50, epoch).object, Some(&again)));
        assert_eq!(ends, [10, 12, 50]);
    }

    #[test]
    fn the_notes_of_the_latest_epoch_count() {
        let folder = Folder { topic_id: Uuid::from_u128(1), generation: 0, partition: 0 };
        let mut notes = Notes::default();
        for (leader_epoch, low_watermark, listed_end_offset) in [(1, 4, 99), (2, 0, 7), (2, 0, 9), (1, 3, 98)]
        {
            let topic_id = folder.topic_id.as_bytes().to_vec().into();
            notes.add(ReplicaNote {
                topic_id,
                leader_epoch,
                low_watermark,
                listed_end_offset,
                ..ReplicaNote::default()
            });
        }
        let note = notes.of(&folder);
        assert_eq!((note.leader_epoch, note.low_watermark, note.listed_end_offset), (2, 4, 9));
    }
}
