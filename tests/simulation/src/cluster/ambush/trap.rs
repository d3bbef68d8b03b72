//! Catches a message on its way, so that an ambush can deliver it late or twice.

use super::{Caught, end_of};
use crate::cluster::at;
use crate::cluster::broker::Broker;
use crate::cluster::message::Message;
use crate::cluster::network::Node;

/// See the module.
#[derive(Debug)]
pub(in crate::cluster) struct Trap {
    kind: Caught,
    partition: i32,
    /// The brokers of the partition's replicas.
    replicas: [i32; 3],
    /// The first message of that kind: from whom, and to whom.
    pub(super) caught: Option<(Node, Node, Message)>,
}

impl Trap {
    pub(super) fn new(kind: Caught, partition: i32, replicas: [i32; 3]) -> Self {
        Self { kind, partition, replicas, caught: None }
    }

    /// Looks at a message on its way. True: it does not go on.
    pub(in crate::cluster) fn keeps(
        &mut self,
        from: Node,
        to: Node,
        message: &Message,
        brokers: &[Broker],
    ) -> bool {
        let [first, second, third] = self.replicas;
        let is_it = match (message, self.kind) {
            (Message::Alter { proposal, .. }, Caught::Proposal { .. }) => {
                let has_second = proposal.isr.iter().any(|member| member.broker == second);
                from == first && proposal.partition == self.partition && has_second
            }
            (Message::Fetch { partition, request, .. }, Caught::Fetch) => {
                let is_more = request.offset > end_of(&brokers[at(first)], self.partition);
                *partition == self.partition && from == third && to == second && is_more
            }
            (Message::WriteMarker { request, .. }, Caught::Marker) => request.partition == self.partition,
            _ => false,
        };
        if is_it {
            self.caught.get_or_insert_with(|| (from, to, message.clone()));
        }
        is_it && self.kind == Caught::Proposal { is_kept: true }
    }
}
