//! Which schema records a recovery still has to write. A repeated run must not undo what clients have changed since the last one.
//!
//! That `_schemas` has a key is not enough: the backup can have several records for it, and an earlier run may have written only the
//! first. So each restored record has a header with its position in the backup.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use ottla_client::ClientError;
use ottla_client::cluster::Cluster;
use ottla_client::fetcher::Fetcher;
use ottla_client::offsets::{self, TopicPartition};
use ottla_client::records::NewRecord;
use ottla_metadata::internal_topics::SCHEMAS;
use ottla_proto::tier::SchemaRecord;

const POSITION_HEADER: &str = "ottla.recovered";
/// What a client has written is newer than all of the backup.
const CLIENT_POSITION: u64 = u64::MAX;

/// For each key in `_schemas`, the position of its last record.
#[derive(Debug, Default)]
pub(super) struct PresentSchemas(HashMap<Vec<u8>, u64>);

impl PresentSchemas {
    /// Reads `_schemas` to its end.
    pub(super) async fn read(mut cluster: Cluster) -> Result<(Self, Cluster), ClientError> {
        let partition: TopicPartition = (SCHEMAS.into(), 0);
        let ask = |timestamp| BTreeMap::from([(partition.clone(), timestamp)]);
        let start = offsets::list(&mut cluster, &ask(offsets::EARLIEST), false).await?;
        let end = offsets::list(&mut cluster, &ask(offsets::LATEST), false).await?;
        let (mut present, mut fetcher) = (Self::default(), Fetcher::new(cluster, start, false));
        while fetcher.positions().get(&partition) < end.get(&partition) {
            for record in fetcher.next().await? {
                present.add(record.key.as_deref().unwrap_or_default(), &record.headers);
            }
        }
        Ok((present, fetcher.into_cluster()))
    }

    fn add(&mut self, key: &[u8], headers: &[(Bytes, Option<Bytes>)]) {
        let header = headers.iter().find(|(name, _)| name == POSITION_HEADER);
        let position = header.and_then(|(_, value)| str::from_utf8(value.as_ref()?).ok()?.parse().ok());
        self.0.insert(key.to_vec(), position.unwrap_or(CLIENT_POSITION));
    }

    /// What to write of the part of the backup that has this index.
    pub(super) fn missing(&self, part: u64, records: Vec<SchemaRecord>) -> Vec<NewRecord> {
        let new = |(position, record): (u64, SchemaRecord)| NewRecord {
            partition: Some(0),
            timestamp_ms: Some(record.timestamp_ms),
            key: Some(record.key),
            value: record.value,
            headers: vec![(POSITION_HEADER.into(), Some(position.to_string().into()))],
        };
        let is_newer = |(position, record): &(u64, SchemaRecord)| {
            self.0.get(&*record.key).is_none_or(|last| last < position)
        };
        (part << 32..).zip(records).filter(is_newer).map(new).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Restores at most `count` records of a part, and returns their keys.
    fn restore(present: &mut PresentSchemas, part: u64, keys: &str, count: usize) -> String {
        let record = |key: u8| SchemaRecord { key: vec![key].into(), ..SchemaRecord::default() };
        let mut written = String::new();
        for record in present.missing(part, keys.bytes().map(record).collect()).into_iter().take(count) {
            let key = record.key.unwrap();
            present.add(&key, &record.headers);
            written.push(key[0].into());
        }
        written
    }

    #[test]
    fn interrupted_runs_write_each_record_once_and_keep_what_clients_have_changed() {
        let mut present = PresentSchemas::default();
        assert_eq!(restore(&mut present, 0, "abaab", 2), "ab");
        present.add(b"b", &[]);
        assert_eq!(restore(&mut present, 0, "abaab", 1), "a");
        assert_eq!(restore(&mut present, 0, "abaab", 9), "a");
        assert_eq!(restore(&mut present, 0, "abaab", 9), "");
    }

    #[test]
    fn a_part_that_comes_back_replaces_only_older_records() {
        let mut present = PresentSchemas::default();
        restore(&mut present, 0, "a", 9);
        restore(&mut present, 2, "b", 9);
        assert_eq!(restore(&mut present, 1, "abc", 9), "ac");
    }
}
