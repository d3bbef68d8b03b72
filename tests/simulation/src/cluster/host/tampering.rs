//! Turns rules off from outside a broker, by changing what it receives, what it sends or what it finds on its disk.

use std::path::PathBuf;

use bytes::Bytes;
use ottla_api::BrokerContext;
use ottla_coordinator::transaction::{Command, ProducerReply, Reply};
use ottla_log::directory;
use ottla_metadata::image::MetadataImage;
use ottla_partitions::ReplicaManager;
use ottla_proto::controller::command;
use ottla_replica::ended::NOT_TOLD_MS;
use ottla_replica::follower::EpochEnd;
use ottla_wire::messages::{FetchRequest, Request, WriteTxnMarkersRequest};

use super::disk::LogReader;
use super::requests::{decode, encode};
use crate::cluster::batch::Batch;
use crate::cluster::message::Message;
use crate::fault::Fault;
use crate::metadata::TOPIC;

fn change<R: Request>(frame: Bytes, change: impl FnOnce(&mut R)) -> Bytes {
    let Some((header, mut request)) = decode::<R>(&frame) else { return frame };
    change(&mut request);
    encode(&request, header.api_version, header.correlation_id)
}

/// Removes what a rule looks at from the request of another broker.
pub(super) fn request(fault: Fault, frame: Bytes) -> Bytes {
    match fault {
        Fault::NoDivergence | Fault::NoEpochCheck => change(frame, |fetch: &mut FetchRequest| {
            // Fetches without a session are questions of a new leader.
            let is_question = fetch.max_bytes == FetchRequest::default().max_bytes;
            for partition in fetch.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                if fault == Fault::NoDivergence {
                    partition.last_fetched_epoch = -1;
                } else if !is_question {
                    partition.current_leader_epoch = -1;
                }
            }
        }),
        Fault::NoMarkerEpoch => change(frame, |request: &mut WriteTxnMarkersRequest| {
            for marker in &mut request.markers {
                (marker.transaction_version, marker.decided_ms) = (0, NOT_TOLD_MS);
            }
        }),
        _ => frame,
    }
}

/// The same for a message that the broker sends.
pub(super) fn sent(fault: Fault, message: &mut Message) {
    if fault == Fault::NoBrokerEpoch
        && let Message::Command { command: command::Command::AlterPartitions(alter), .. } = message
    {
        let members = alter.partitions.iter_mut().flat_map(|partition| &mut partition.isr);
        members.for_each(|member| member.broker_epoch = -1);
    }
}

/// The answer of a broker without the rule, if it differs from the right one.
pub(super) fn answer(fault: Fault, context: &BrokerContext, message: &Message) -> Option<Message> {
    match (fault, message) {
        (Fault::NoFencing, Message::Transaction { id, command: Command::InitProducerId(init) }) => {
            let name = &init.transactional_id;
            let known = context.transactions.query(name, |machine| machine.describe(name)).ok()?;
            let reply =
                Reply::InitProducerId(ProducerReply::granted(known.producer_id, known.producer_epoch));
            Some(Message::TransactionReply { id: *id, reply })
        }
        (Fault::TakesForRepetition, Message::Produce { id, partition, batch, .. }) => {
            let replica =
                context.replicas.by_name(TOPIC, *partition).filter(|replica| replica.is_leader())?;
            let path = replica.log_dir().path().join(directory::partition_directory_name(TOPIC, *partition));
            let key = |batch: &Batch| (batch.producer_id, batch.producer_epoch, batch.sequence);
            let log = LogReader::default().read(&path, i64::MAX);
            let (offset, _) =
                (0..).zip(log).find(|(_, it)| key(&it.payload) == key(batch) && it.payload != *batch)?;
            Some(Message::Produced {
                id: *id,
                partition: *partition,
                number: batch.number,
                result: Ok(offset),
            })
        }
        _ => None,
    }
}

/// [`Fault::CutAtWatermark`], for the replicas that follow another leader than in the image `before`.
pub(super) fn cut_at_watermarks(replicas: &ReplicaManager, before: &MetadataImage) {
    for replica in replicas.partitions() {
        let view = replica.view();
        let known = before.partition(replica.topic_id().into(), replica.index());
        if known.is_none_or(|known| known.leader_epoch != view.leader_epoch)
            && let Ok(position) = replica.as_follower(view.leader_epoch).fetch_position()
        {
            let end = EpochEnd { epoch: position.last_fetched_epoch, end_offset: view.high_watermark };
            drop(replica.as_follower(view.leader_epoch).truncate_to_leader(end));
        }
    }
}

/// [`Fault::ServesByName`]: each directory gets the id of the topic that has its name now.
pub(super) fn relabel(log_dirs: &[PathBuf], image: &MetadataImage) {
    for found in log_dirs.iter().flat_map(|log_dir| directory::scan(log_dir).unwrap_or_default()) {
        if let Some(topic) = image.topic_by_name(&found.topic) {
            directory::write_topic_id(&found.path, topic.id.0).expect("cannot write a topic id");
        }
    }
}
