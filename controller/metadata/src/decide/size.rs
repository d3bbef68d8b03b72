//! How large a command that a client causes can be. The controller decides one command at a time, and all others wait in its memory.
//!
//! A broker checks this before it sends a command, and the controller before it queues one.

use ottla_proto::controller as proto;
use ottla_proto::controller::command::Command;
use ottla_wire::error_code::ErrorCode;

use super::Refusal;

/// Topics, groups and other resources in one command. Kafka does not change more at once either.
pub const RESOURCES_MAX: usize = 10_000;
/// Items in all lists of one command: enough for all settings of 10,000 topics, which MirrorMaker sends in one request.
pub const ITEMS_MAX: usize = 400_000;
/// Bytes of one command: twice what it can write. The reply repeats names and values, and must fit into one message.
const BYTES_MAX: usize = 16 << 20;

/// Refuses a command that is too large.
pub fn check_size(command: &Command) -> Result<(), Refusal> {
    let assigned =
        |all: &[proto::ReplicaAssignment]| all.iter().map(|one| 1 + one.replicas.len()).sum::<usize>();
    match command {
        Command::CreateTopics(command) => check_resources(
            command.topics.iter().map(|topic| assigned(&topic.assignments) + topic.configs.len()),
        ),
        Command::CreatePartitions(command) => {
            check_resources(command.topics.iter().map(|topic| assigned(&topic.assignments)))
        }
        Command::DeleteTopics(command) => check_resources(command.topics.iter().map(|_| 0)),
        Command::AlterConfigs(command) => {
            check_resources(command.resources.iter().map(|one| one.changes.len()))
        }
        Command::ElectLeaders(command) => check_items(command.partitions.len()),
        Command::AlterReassignments(command) => {
            check_items(command.partitions.iter().map(|one| 1 + one.replicas.len()).sum())
        }
        Command::UpdateFeatures(command) => check_items(command.updates.len()),
        Command::AlterClientQuotas(command) => {
            check_items(command.entries.iter().map(|one| 1 + one.entity.len() + one.changes.len()).sum())
        }
        Command::CreateAcls(command) => check_items(command.acls.len()),
        Command::DeleteAcls(command) => check_items(command.filters.len()),
        Command::AlterScramCredentials(command) => {
            check_items(command.deletions.len() + command.upsertions.len())
        }
        Command::CreateDelegationToken(command) => check_items(command.renewers.len()),
        Command::RenewDelegationToken(_)
        | Command::ExpireDelegationToken(_)
        | Command::UnregisterBroker(_)
        | Command::UnregisterController(_) => Ok(()),
        // Nodes put these together themselves, and would only send them again.
        Command::AlterPartitions(_)
        | Command::AllocateProducerIds(_)
        | Command::AssignReplicasToDirectories(_)
        | Command::ReportLogs(_)
        | Command::ReportDeletedFolders(_)
        | Command::RegisterController(_)
        | Command::RestoreTopics(_) => return Ok(()),
    }?;
    check(command.encoded_len(), BYTES_MAX, "bytes")
}

/// Refuses too many resources, or too many items in them. Takes the number of items in each, so that a broker can check a request before
/// it builds the command.
pub fn check_resources(items: impl ExactSizeIterator<Item = usize>) -> Result<(), Refusal> {
    let resources = items.len();
    check(resources, RESOURCES_MAX, "topics or resources")?;
    check_items(resources + items.sum::<usize>())
}

fn check_items(items: usize) -> Result<(), Refusal> {
    check(items, ITEMS_MAX, "items in its lists")
}

fn check(count: usize, max: usize, what: &str) -> Result<(), Refusal> {
    if count <= max {
        return Ok(());
    }
    Err(Refusal::new(ErrorCode::PolicyViolation, format!("the request has more than {max} {what}: split it")))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::decide::tests::{assigned, decide_with, three, topic};

    fn create(topics: Vec<proto::NewTopic>) -> Command {
        Command::CreateTopics(proto::CreateTopics { validate_only: true, topics })
    }

    fn many<T: Clone + Default>(count: usize) -> Vec<T> {
        vec![T::default(); count]
    }

    #[test]
    fn a_command_with_too_many_items_or_bytes_is_refused_as_a_whole() {
        let alteration = proto::ConfigAlteration { changes: many(ITEMS_MAX), ..Default::default() };
        let commands = [
            create(many(RESOURCES_MAX + 1)),
            create(vec![proto::NewTopic { configs: many(ITEMS_MAX), ..Default::default() }]),
            create(vec![assigned("t", &[(0, &many::<i32>(ITEMS_MAX))])]),
            create(vec![topic(&"t".repeat(BYTES_MAX), 1, 1)]),
            Command::DeleteTopics(proto::DeleteTopics { topics: many(RESOURCES_MAX + 1) }),
            Command::CreatePartitions(proto::CreatePartitions {
                validate_only: true,
                topics: many(RESOURCES_MAX + 1),
            }),
            Command::AlterConfigs(proto::AlterConfigs { resources: vec![alteration], ..Default::default() }),
            Command::ElectLeaders(proto::ElectLeaders { unclean: false, partitions: many(ITEMS_MAX + 1) }),
            Command::DeleteAcls(proto::DeleteAcls { filters: many(ITEMS_MAX + 1) }),
        ];
        for (at, command) in commands.into_iter().enumerate() {
            let refusal = decide_with(&three(), &BTreeMap::new(), command).err();
            assert_eq!(refusal.map(|refusal| refusal.code), Some(ErrorCode::PolicyViolation), "{at}");
        }
    }

    #[test]
    fn as_many_topics_as_kafka_takes_and_the_commands_of_nodes_are_not_too_large() {
        let one =
            proto::NewTopic { configs: many(3), ..assigned(&"t".repeat(249), &[(0, &[1, 2, 3, 4, 5])]) };
        assert_eq!(check_size(&create(vec![one; RESOURCES_MAX])), Ok(()));
        let of_broker = proto::AlterPartitions { partitions: many(ITEMS_MAX + 1), ..Default::default() };
        assert_eq!(check_size(&Command::AlterPartitions(of_broker)), Ok(()));
    }
}
