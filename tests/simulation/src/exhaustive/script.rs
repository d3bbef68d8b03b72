//! Fixed histories: they lead to a starting point for the exploration, or show what a rule is for.

use super::events::Event;
use super::world::{Message, World};

/// A step of a script. Brokers are named by their ids. A step that cannot happen (because a rule forbids it) is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A record reaches this leader.
    Append(i32),
    /// A follower asks and is answered.
    Fetch(i32),
    /// A follower asks; the request comes with [`Step::DeliverFetch`].
    FetchLate(i32),
    /// The late fetch of this follower comes.
    DeliverFetch(i32),
    /// The proposal that its leader still waits for comes to the controller.
    DeliverProposal,
    /// A proposal that its leader has given up comes to the controller.
    DeliverLateProposal,
    /// The controller's answer comes to the leader.
    DeliverAnswer,
    /// The leader waits for its proposal no more.
    BreakProposal(i32),
    /// A broker applies all images that there are.
    Apply(i32),
    /// Time for the leader to look around.
    Tick(i32),
    /// A heartbeat and its answer.
    Heartbeat(i32),
    /// The lease ends and the process continues.
    LeaseEnds(i32),
    /// The controller fences a broker without a lease.
    Fence(i32),
    /// The process ends.
    Kill(i32),
    /// The process ends and the log keeps so many records.
    PowerLoss(i32, i64),
    /// Another process starts.
    Restart(i32),
    /// Leadership goes home.
    Rebalance,
    /// `replica.lag.time.max.ms` passes.
    Lag,
}

impl Step {
    /// The events that this step stands for, as far as they can happen now.
    fn events_in(self, world: &World) -> Vec<Event> {
        let event = match self {
            Self::Apply(id) => {
                let index = usize::try_from(id - 1).unwrap_or(0);
                let behind = world.images.len() - 1 - world.brokers[index].applied;
                let count = if world.brokers[index].is_running { behind } else { 0 };
                return vec![Event::ApplyNext(id); count];
            }
            Self::DeliverFetch(id) => {
                let is_it = |message: &&Message| matches!(message, Message::LateFetch { request, .. } if request.broker == id);
                return delivery(world, is_it);
            }
            Self::DeliverProposal => {
                return delivery(world, |message| {
                    matches!(message, Message::Propose { is_awaited: true, .. })
                });
            }
            Self::DeliverLateProposal => {
                return delivery(world, |message| {
                    matches!(message, Message::Propose { is_awaited: false, .. })
                });
            }
            Self::DeliverAnswer => {
                return delivery(world, |message| matches!(message, Message::Proposed { .. }));
            }
            Self::Append(id) => Event::Append(id),
            Self::Fetch(id) => Event::Fetch(id),
            Self::FetchLate(id) => Event::FetchLate(id),
            Self::BreakProposal(id) => Event::BreakProposal(id),
            Self::Tick(id) => Event::Tick(id),
            Self::Heartbeat(id) => Event::Heartbeat(id),
            Self::LeaseEnds(id) => Event::LeaseEnds(id),
            Self::Fence(id) => Event::Fence(id),
            Self::Kill(id) => Event::Kill(id),
            Self::PowerLoss(id, keep) => Event::PowerLoss(id, keep),
            Self::Restart(id) => Event::Restart(id),
            Self::Rebalance => Event::Rebalance,
            Self::Lag => Event::LagPasses,
        };
        if world.events().contains(&event) { vec![event] } else { Vec::new() }
    }
}

fn delivery(world: &World, is_it: impl FnMut(&&Message) -> bool) -> Vec<Event> {
    world.network.iter().find(is_it).map(|message| Event::Deliver(message.clone())).into_iter().collect()
}

impl World {
    /// Follows a script, checking as it goes: the first broken rule, and the steps that could not happen.
    pub(super) fn follow(&mut self, script: &[Step]) -> (Result<(), String>, Vec<Step>) {
        let mut left_out = Vec::new();
        for step in script {
            let events = step.events_in(self);
            if events.is_empty() {
                left_out.push(*step);
            }
            for event in events {
                self.happen(&event);
                if let Err(problem) = self.check() {
                    return (Err(problem), left_out);
                }
            }
        }
        (Ok(()), left_out)
    }
}
