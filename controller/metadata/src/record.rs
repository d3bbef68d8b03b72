//! Wraps a change in the envelope that the metadata log stores.

use ottla_proto::metadata::MetadataRecord;
use ottla_proto::metadata::metadata_record::Record;

pub(crate) fn record(record: Record) -> MetadataRecord {
    MetadataRecord { record: Some(record) }
}
