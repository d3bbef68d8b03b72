//! Committed entries that contradict the state before them.
//!
//! The active controller decides an entry from the state that the entry changes, and Raft accepts it only in the term of the
//! decision. So such an entry comes from a bug: from a version that did not compare terms yet, or from one that we have not
//! found. The entry is committed, and every node meets it again at every start. All nodes leave it out as a whole, for the same
//! reason, because the entry and the state before it are the same everywhere. The client that asked for the change was never told
//! that it succeeded.
//!
//! If this version does not *understand* an entry, that is different. A newer version may understand it, and then we do not know
//! the state after it. Guessing is not allowed: a node that finds such an entry does not continue.
//!
//! If you change this crate: records that were written earlier must be accepted or refused as before. Otherwise, nodes of two
//! versions would have different states.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_proto::controller as proto;
use ottla_proto::metadata::MetadataRecord;

use crate::apply::ApplyError;
use crate::image::{LogIndex, MetadataDelta, MetadataImage};

/// Entries that are remembered with their reason.
const NEWEST_MAX: usize = 16;
/// Largest number of characters in a reason, which may contain names that clients chose.
const REASON_CHARACTERS_MAX: usize = 300;

/// An entry that was left out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedEntry {
    /// Its position.
    pub index: LogIndex,
    /// What it contradicts.
    pub reason: String,
}

/// All entries that were left out since the cluster began.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RefusedEntries {
    /// How many.
    pub count: u64,
    /// The newest of them, oldest first.
    pub newest: VecDeque<RefusedEntry>,
}

impl RefusedEntries {
    fn add(&mut self, index: LogIndex, error: &ApplyError) {
        self.count += 1;
        let reason = error.to_string().chars().take(REASON_CHARACTERS_MAX).collect();
        self.newest.push_back(RefusedEntry { index, reason });
        if self.newest.len() > NEWEST_MAX {
            self.newest.pop_front();
        }
    }

    /// The wire form; `None`: there are none.
    pub fn to_proto(&self) -> Option<proto::RefusedEntries> {
        let entry =
            |entry: &RefusedEntry| proto::RefusedEntry { index: entry.index.0, reason: entry.reason.clone() };
        (self.count > 0).then(|| proto::RefusedEntries {
            count: self.count,
            newest: self.newest.iter().map(entry).collect(),
        })
    }
}

impl From<proto::RefusedEntries> for RefusedEntries {
    fn from(entries: proto::RefusedEntries) -> Self {
        let entry =
            |entry: proto::RefusedEntry| RefusedEntry { index: LogIndex(entry.index), reason: entry.reason };
        Self { count: entries.count, newest: entries.newest.into_iter().map(entry).collect() }
    }
}

impl MetadataImage {
    /// The image after one *committed* entry, and what changed. An entry that contradicts this image is left out as a whole and
    /// remembered ([`Self::refused`]).
    ///
    /// # Errors
    /// This version does not understand the entry: the state after it is not known here.
    pub fn apply_committed(
        &self,
        index: LogIndex,
        records: &[MetadataRecord],
    ) -> Result<(Self, MetadataDelta), ApplyError> {
        match self.apply(index, records) {
            Err(error) if error.is_contradiction() => {
                let mut next = self.clone();
                next.index = index;
                Arc::make_mut(&mut next.refused).add(index, &error);
                Ok((next, MetadataDelta::default()))
            }
            applied => applied,
        }
    }

    /// Entries of the log that were left out: they contradict the state before them.
    pub fn refused(&self) -> &RefusedEntries {
        &self.refused
    }

    /// Whether the last entry was left out.
    pub fn has_refused_last(&self) -> bool {
        self.refused.newest.back().is_some_and(|entry| entry.index == self.index)
    }

    /// The same image with what its snapshot says of entries that were left out.
    #[must_use]
    pub fn with_refused(mut self, refused: Option<proto::RefusedEntries>) -> Self {
        self.refused = Arc::new(refused.unwrap_or_default().into());
        self
    }
}

#[cfg(test)]
mod tests {
    use ottla_proto::metadata::metadata_record::Record;
    use ottla_proto::metadata::{ProducerIdsRecord, RemoveTopicRecord, TopicRecord};

    use super::*;

    fn record(record: Record) -> MetadataRecord {
        MetadataRecord { record: Some(record) }
    }

    fn topic(name: &str, id: u8) -> MetadataRecord {
        record(Record::Topic(TopicRecord { name: name.into(), topic_id: vec![id; 16].into() }))
    }

    fn removal(id: u8) -> MetadataRecord {
        record(Record::RemoveTopic(RemoveTopicRecord { topic_id: vec![id; 16].into() }))
    }

    fn follow(entries: &[Vec<MetadataRecord>]) -> MetadataImage {
        (1..).zip(entries).fold(MetadataImage::default(), |image, (index, records)| {
            image.apply_committed(LogIndex(index), records).unwrap().0
        })
    }

    #[test]
    fn an_entry_that_contradicts_the_state_is_left_out_whole_and_the_next_one_counts() {
        let next_ids = |next_producer_id| {
            record(Record::ProducerIds(ProducerIdsRecord { next_producer_id, ..Default::default() }))
        };
        let entries = [
            vec![topic("a", 1), next_ids(1_000)],
            // Its first record fits, and must not remain.
            vec![topic("b", 2), removal(9)],
            vec![topic("c", 3), next_ids(500)],
            vec![topic("d", 4)],
        ];
        let image = follow(&entries);
        let mut names: Vec<_> = image.topics().map(|topic| topic.name.to_string()).collect();
        names.sort();
        assert_eq!((names, image.index()), (vec!["a".to_owned(), "d".to_owned()], LogIndex(4)));
        let refused: Vec<_> = image.refused().newest.iter().map(|entry| entry.index.0).collect();
        assert_eq!((refused, image.refused().count), (vec![2, 3], 2));
        assert!(image.refused().newest[0].reason.contains("does not exist"), "{:?}", image.refused());
        assert!(!image.has_refused_last() && follow(&entries[..3]).has_refused_last());
        assert_eq!(follow(&entries), image, "a replay of the log gives the same state");
    }

    #[test]
    fn a_snapshot_tells_of_entries_that_were_left_out() {
        let image = follow(&[vec![topic("a", 1)], vec![removal(9)]]);
        let (records, brokers) = image.to_records();
        let restored = MetadataImage::from_records(image.index(), &records, &brokers).unwrap();
        assert_eq!(restored.with_refused(image.refused().to_proto()), image);
    }

    #[test]
    fn the_newest_are_remembered_and_all_are_counted() {
        let image = follow(&vec![vec![removal(9)]; NEWEST_MAX + 5]);
        let refused = image.refused();
        assert_eq!((refused.newest.len(), refused.newest[0].index.0), (NEWEST_MAX, 6));
        assert_eq!(refused.count, NEWEST_MAX as u64 + 5);
    }

    /// A newer version may know what it means.
    #[test]
    fn an_entry_that_is_not_understood_is_not_left_out() {
        let unknown = [topic("b", 2), MetadataRecord { record: None }];
        let refusal = MetadataImage::default().apply_committed(LogIndex(1), &unknown);
        assert_eq!(refusal.map(drop), Err(ApplyError::Unknown(LogIndex(1))));
    }

    #[test]
    fn a_record_of_a_later_version_is_refused_with_that_version() {
        // Field 21, with the version and a field 2 that nobody knows yet.
        let later: MetadataRecord =
            prost::Message::decode(&b"\xaa\x01\x09\x0a\x050.2.0\x12\x00"[..]).unwrap();
        let refusal = MetadataImage::default().apply_committed(LogIndex(1), &[later]).map(drop).unwrap_err();
        assert_eq!(refusal.to_string(), "entry 1 contains a record that needs Ottla 0.2.0 or later");
    }
}
