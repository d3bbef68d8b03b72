//! Finds the member that answers interactive queries for a partition (KIP-1071). The coordinator tells all members which
//! endpoints the others have.

use ottla_wire::text::Text;

use super::command::EndpointPartitions;
use super::state::StreamsGroup;
use super::topology::{Subtopology, Topology};
use crate::consumer_group::TopicsView;

/// Estimated bytes of the list. It has an entry for each member and each of its topics, any heartbeat can ask for it, and the other groups
/// of the coordinator wait while it is made.
const LIST_BYTES_MAX: usize = 32 << 20;
/// An endpoint or one of its topics, without the name and the partitions.
const ENTRY_BYTES: usize = 64;

/// All endpoints with the partitions of the topics that their tasks read. `None`: the list would be too large.
pub(crate) fn endpoints(group: &StreamsGroup, topics: &TopicsView) -> Option<Vec<EndpointPartitions>> {
    let Some(topology) = group.topology() else { return Some(Vec::new()) };
    let mut listing = Listing { topology, topics, bytes_left: LIST_BYTES_MAX };
    let mut all = Vec::new();
    for member in group.members().values() {
        let Some(endpoint) = member.metadata.user_endpoint.clone() else { continue };
        listing.count(ENTRY_BYTES + endpoint.host.len())?;
        let tasks = &member.current.assigned;
        let active = listing.partitions(tasks.active.iter().map(|(id, numbers)| (id, numbers.keys())))?;
        let standby = listing.partitions(tasks.standby.iter().map(|(id, numbers)| (id, numbers.iter())))?;
        all.push(EndpointPartitions { endpoint, active, standby });
    }
    Some(all)
}

struct Listing<'a> {
    topology: &'a Topology,
    topics: &'a TopicsView,
    bytes_left: usize,
}

impl Listing<'_> {
    fn count(&mut self, bytes: usize) -> Option<()> {
        self.bytes_left = self.bytes_left.checked_sub(bytes)?;
        Some(())
    }

    /// A topic that is narrower than the subtopology has partitions of the first tasks only. The numbers must be in order.
    fn partitions<'t>(
        &mut self,
        tasks: impl Iterator<Item = (&'t Text, impl Iterator<Item = &'t i32> + Clone)>,
    ) -> Option<Vec<(Text, Vec<i32>)>> {
        let (topology, mut all) = (self.topology, Vec::new());
        for (id, numbers) in tasks {
            for name in topology.subtopologies.get(id).into_iter().flat_map(Subtopology::read_topics) {
                let width = self.topics.by_name(name).map_or(0, |topic| topic.partitions);
                let numbers: Vec<i32> =
                    numbers.clone().copied().take_while(|number| *number < width).collect();
                // A topic without any of these partitions has taken time too.
                self.count(ENTRY_BYTES + name.len() + size_of_val(&numbers[..]))?;
                if !numbers.is_empty() {
                    all.push((name.clone(), numbers));
                }
            }
        }
        Some(all)
    }
}
