//! OffsetCommit 2-10: stores offsets, for a group with or without members. From version 9 on, members of consumer groups can
//! commit. From version 10 on, requests contain topic ids instead of names.

use std::sync::Arc;

use ottla_api::authorization::{Access, Operation};
use ottla_api::context::BrokerContext;
use ottla_coordinator::group::OffsetCommit;
use ottla_metadata::image::{MetadataImage, TopicImage};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::offset_commit_response::{Partition, Topic};
use ottla_wire::messages::{OffsetCommitRequest, OffsetCommitResponse};
use ottla_wire::text::Text;
use uuid::Uuid;

use super::{Answer, Call};

/// From this version on topics are named by id.
const BY_ID_FROM: i16 = 10;

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: OffsetCommitRequest) -> Answer {
    let ids: Vec<Uuid> = request.topics.iter().map(|topic| topic.topic_id).collect();
    let access = context.access(&call);
    let permitted = access.group(Operation::Read, &request.group_id);
    let mut commit = OffsetCommit::from_request(request).of_version(call.version);
    if permitted.is_ok() {
        let by_id = (call.version >= BY_ID_FROM).then_some(&ids[..]);
        check_topics(&context.image.current(), &access, by_id, &mut commit);
    }
    let reply = context.groups.submit_if(&call.caller, permitted, commit);
    call.waiting(async move {
        let results = reply.await;
        // The results have the order of the request, so we can add the ids to them.
        let topics = results
            .into_iter()
            .zip(ids)
            .map(|(result, topic_id)| Topic {
                topic_id,
                name: result.topic,
                partitions: result
                    .partitions
                    .into_iter()
                    .map(|(partition_index, error)| Partition { partition_index, error_code: error.code() })
                    .collect(),
            })
            .collect();
        OffsetCommitResponse { topics, ..Default::default() }
    })
}

/// Refuses offsets of topics that the client may not read or that do not exist, before the coordinator sees them. `ids`: the request names
/// its topics by these, in its order.
pub(super) fn check_topics(
    image: &MetadataImage,
    access: &Access,
    ids: Option<&[Uuid]>,
    commit: &mut OffsetCommit,
) {
    let mut ids_in_order = ids.into_iter().flatten();
    for (name, offsets) in &mut commit.topics {
        let known = match ids_in_order.next() {
            Some(id) => image.topic_by_id((*id).into()),
            None => image.topic_by_name(name),
        };
        if let Some(known) = known.filter(|_| ids.is_some()) {
            *name = Text::from(&*known.name);
        }
        // An id that is not known has no name that rules could be about.
        if (known.is_some() || ids.is_none())
            && let Err(code) = access.topic(Operation::Read, name)
        {
            for offset in offsets {
                offset.error = code;
            }
            continue;
        }
        for offset in offsets {
            let has = |known: &TopicImage| {
                usize::try_from(offset.partition).is_ok_and(|partition| partition < known.partitions.len())
            };
            match known {
                None if ids.is_some() => offset.error = ErrorCode::UnknownTopicId,
                Some(known) if has(known) => offset.topic_id = known.id.into(),
                _ => offset.error = ErrorCode::UnknownTopicOrPartition,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::image::LogIndex;
    use ottla_proto::metadata::metadata_record::Record;
    use ottla_proto::metadata::{MetadataRecord, PartitionRecord, TopicRecord};
    use ottla_wire::messages::txn_offset_commit_request::{Partition, Topic};
    use ottla_wire::messages::{TxnOffsetCommitRequest, offset_commit_request};

    use super::*;

    const ID: Uuid = Uuid::from_u128(7);

    fn image() -> MetadataImage {
        let topic_id = bytes::Bytes::copy_from_slice(ID.as_bytes());
        let topic = TopicRecord { topic_id: topic_id.clone(), name: "t".to_owned() };
        let partition =
            PartitionRecord { topic_id, replicas: vec![1], isr: vec![1], leader: 1, ..Default::default() };
        let records = [Record::Topic(topic), Record::Partition(partition)];
        let records = records.map(|record| MetadataRecord { record: Some(record) });
        MetadataImage::default().apply(LogIndex(0), &records).unwrap().0
    }

    fn checked(mut commit: OffsetCommit, ids: Option<&[Uuid]>) -> Vec<(String, Uuid, ErrorCode)> {
        check_topics(&image(), &Access::everything(), ids, &mut commit);
        let one = |(name, offsets): &(Text, Vec<ottla_coordinator::group::OffsetToCommit>)| {
            offsets.iter().map(|offset| (name.to_string(), offset.topic_id, offset.error)).collect::<Vec<_>>()
        };
        commit.topics.iter().flat_map(one).collect()
    }

    #[test]
    fn offsets_have_the_id_of_their_topic_whichever_way_it_is_named() {
        let partitions = || [0, 1].map(|partition_index| Partition { partition_index, ..Default::default() });
        let topic =
            |name: &str, topic_id| Topic { topic_id, name: name.into(), partitions: partitions().into() };
        let request = |topics| TxnOffsetCommitRequest { topics, ..Default::default() };
        let unknown = ErrorCode::UnknownTopicOrPartition;
        let named = request(vec![topic("t", Uuid::nil()), topic("u", Uuid::nil())]);
        let named = checked(OffsetCommit::from_transaction_request(named), None);
        let (t, u) = (|id, error| ("t".to_owned(), id, error), |error| ("u".to_owned(), Uuid::nil(), error));
        assert_eq!(named, [t(ID, ErrorCode::None), t(Uuid::nil(), unknown), u(unknown), u(unknown)]);
        let ids = [ID, Uuid::from_u128(8)];
        let by_id = request(ids.map(|id| topic("", id)).into());
        let by_id = checked(OffsetCommit::from_transaction_request(by_id), Some(&ids));
        let nobody = (String::new(), Uuid::nil(), ErrorCode::UnknownTopicId);
        assert_eq!(by_id, [t(ID, ErrorCode::None), t(Uuid::nil(), unknown), nobody.clone(), nobody]);

        let partition = offset_commit_request::Partition::default();
        let topic = offset_commit_request::Topic {
            name: "t".into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let plain = OffsetCommitRequest { topics: vec![topic], ..Default::default() };
        assert_eq!(checked(OffsetCommit::from_request(plain), None), [t(ID, ErrorCode::None)]);
    }
}
