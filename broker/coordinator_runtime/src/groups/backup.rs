//! Encodes committed offsets for their note in tiered storage.
//!
//! As a message, they would need several times the memory of their bytes. So only one offset at a time becomes a message.

use bytes::Bytes;
use ottla_coordinator::group::GroupCoordinator;
use ottla_partitions::tier::FormatError;
use ottla_proto::tier::{CommittedOffset, Group};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, key_len};

/// The number of the field `groups` in `GroupOffsets`.
const GROUPS_FIELD: u32 = 1;

/// The bytes of a `GroupOffsets` with all committed offsets, sorted by group. It counts first, so too many offsets take no memory.
pub(super) fn encode(machine: &GroupCoordinator, bytes_max: usize) -> Result<Vec<u8>, FormatError> {
    let (mut groups, mut total_bytes) = (Vec::new(), 0);
    for (name, durable) in machine.durable().groups().filter(|(_, durable)| !durable.offsets.is_empty()) {
        // In Protobuf, the bytes of these parts in a row are the bytes of the whole group.
        let parts = move || {
            let offsets = durable.offsets.iter().map(|(key, committed)| CommittedOffset {
                topic: key.topic.to_string(),
                topic_id: Some(committed.topic_id)
                    .filter(|id| !id.is_nil())
                    .map(|id| Bytes::copy_from_slice(id.as_bytes()))
                    .unwrap_or_default(),
                partition: key.partition,
                offset: committed.offset,
                metadata: committed.metadata.to_string(),
            });
            std::iter::once(Group { name: name.to_string(), offsets: Vec::new() })
                .chain(offsets.map(|offset| Group { name: String::new(), offsets: vec![offset] }))
        };
        let group_bytes = parts()
            .try_fold(0, |bytes, part| Some(bytes + part.encoded_len()).filter(|bytes| *bytes <= bytes_max))
            .ok_or(FormatError::TooLarge)?;
        total_bytes += key_len(GROUPS_FIELD) + prost::length_delimiter_len(group_bytes) + group_bytes;
        if total_bytes > bytes_max {
            return Err(FormatError::TooLarge);
        }
        groups.push((&**name, group_bytes, parts));
    }
    groups.sort_unstable_by_key(|(name, ..)| *name);
    let mut encoded = Vec::with_capacity(total_bytes);
    for (_, group_bytes, parts) in groups {
        encode_key(GROUPS_FIELD, WireType::LengthDelimited, &mut encoded);
        encode_varint(group_bytes as u64, &mut encoded);
        for part in parts() {
            part.encode(&mut encoded).map_err(|_| FormatError::TooLarge)?;
        }
    }
    Ok(encoded)
}
