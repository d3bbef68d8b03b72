//! Catches a message on its way, so that an ambush can deliver it late or twice.

use ottla_proto::controller::command::Command;
use ottla_wire::messages::{FetchRequest, WriteTxnMarkersRequest};

use super::ambush::{Caught, end_of};
use super::at;
use super::host::Host;
use super::host::requests::{decode, encode};
use super::message::Message;
use super::network::Node;
use crate::metadata::TOPIC;

/// A late request comes on a connection that its sender has given up.
const FORGOTTEN_CONNECTION: u64 = u64::MAX;

/// See the module.
#[derive(Debug)]
pub(super) struct Trap {
    kind: Caught,
    partition: i32,
    /// The brokers of the partition's replicas.
    replicas: [i32; 3],
    /// The first message of that kind: from whom, and to whom.
    pub(super) caught: Option<(Node, Node, Message)>,
    /// If it is a marker: its partition, its producer and the producer's epoch.
    pub(super) marker: Option<(i32, i64, i16)>,
}

impl Trap {
    pub(super) fn new(kind: Caught, partition: i32, replicas: [i32; 3]) -> Self {
        Self { kind, partition, replicas, caught: None, marker: None }
    }

    /// Looks at a message on its way. True: it does not go on.
    pub(super) fn keeps(&mut self, from: Node, to: Node, message: &Message, brokers: &[Host]) -> bool {
        let Some(copy) = self.copy_of(from, to, message, brokers) else { return false };
        self.caught.get_or_insert((from, to, copy));
        self.kind == Caught::Proposal { is_kept: true }
    }

    /// `None`: the message is of no interest.
    fn copy_of(&mut self, from: Node, to: Node, message: &Message, brokers: &[Host]) -> Option<Message> {
        let [first, second, third] = self.replicas;
        match (message, self.kind) {
            (Message::Command { command: Command::AlterPartitions(alter), .. }, Caught::Proposal { .. })
                if from == first =>
            {
                let proposal =
                    alter.partitions.iter().find(|proposal| proposal.partition == self.partition)?;
                proposal.isr.iter().any(|member| member.broker_id == second).then(|| message.clone())
            }
            (Message::Request { frame, .. }, Caught::Fetch) if from == third && to == second => {
                let (header, mut fetch) = decode::<FetchRequest>(frame)?;
                let asked = fetch
                    .topics
                    .first()?
                    .partitions
                    .iter()
                    .find(|asked| asked.partition == self.partition)?;
                if asked.fetch_offset <= end_of(&brokers[at(first)], self.partition) {
                    return None;
                }
                // A leader refuses a late fetch of a session, but not the first one of a connection.
                (fetch.session_id, fetch.session_epoch) = (0, 0);
                fetch.forgotten_topics_data.clear();
                Some(Message::Request {
                    connection: FORGOTTEN_CONNECTION,
                    frame: encode(&fetch, header.api_version, 0),
                })
            }
            // Any partition will do: a coordinator sends nothing for those that its own broker leads.
            (Message::Request { frame, .. }, Caught::Marker) if self.marker.is_none() => {
                let (_, request) = decode::<WriteTxnMarkersRequest>(frame)?;
                let marker = request.markers.first()?;
                let partition =
                    marker.topics.iter().find(|topic| &*topic.name == TOPIC)?.partition_indexes.first()?;
                self.marker = Some((*partition, marker.producer_id, marker.producer_epoch));
                Some(Message::Request { connection: FORGOTTEN_CONNECTION, frame: frame.clone() })
            }
            _ => None,
        }
    }
}
