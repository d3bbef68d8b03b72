//! Encodes committed offsets for their note in tiered storage.
//!
//! It does so one part at a time, and the groups go on in between. So each offset is at least as new as the first part.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use ottla_coordinator::group::{GroupCoordinator, TopicPartition};
use ottla_partitions::tier::Parts;
use ottla_proto::tier::{CommittedOffset, Group, GroupOffsets};
use ottla_wire::text::Text;
use prost::Message;

use crate::shard::Shard;

/// The group and the partition with which a part begins.
type Start = (Text, Bound<TopicPartition>);

/// All committed offsets as parts of a `GroupOffsets`, sorted by group. A group can go on in the next part.
pub(super) fn parts(shard: Arc<Shard<GroupCoordinator>>, part_bytes: usize) -> Parts {
    let mut next = Some((Text::new(), Bound::Unbounded));
    Box::new(std::iter::from_fn(move || {
        let start = next.take()?;
        let Ok((part, rest)) = shard.query(|machine| Ok(encode(machine, &start, part_bytes))) else {
            return Some(None);
        };
        next = rest;
        Some(Some(part))
    }))
}

/// One part, and where the next one begins.
fn encode(machine: &GroupCoordinator, start: &Start, part_bytes: usize) -> (Vec<u8>, Option<Start>) {
    let mut part = Vec::new();
    for (name, durable) in machine.durable().groups_from(start.0.clone()) {
        let first = if *name == start.0 { start.1.as_ref() } else { Bound::Unbounded };
        let (mut offsets, mut bytes, mut rest) = (Vec::new(), part.len(), None);
        for (key, committed) in durable.offsets.range((first, Bound::Unbounded)) {
            if bytes >= part_bytes {
                rest = Some((name.clone(), Bound::Included(key.clone())));
                break;
            }
            let offset = CommittedOffset {
                topic: key.topic.to_string(),
                topic_id: Some(committed.topic_id)
                    .filter(|id| !id.is_nil())
                    .map(|id| Bytes::copy_from_slice(id.as_bytes()))
                    .unwrap_or_default(),
                partition: key.partition,
                offset: committed.offset,
                metadata: committed.metadata.to_string(),
            };
            // With its tag and its length.
            bytes += 1 + prost::length_delimiter_len(offset.encoded_len()) + offset.encoded_len();
            offsets.push(offset);
        }
        if !offsets.is_empty() {
            part.extend(
                GroupOffsets { groups: vec![Group { name: name.to_string(), offsets }] }.encode_to_vec(),
            );
        }
        if rest.is_some() {
            return (part, rest);
        }
    }
    (part, None)
}
