//! How much a change of the metadata counts against the quota `controller_mutation_rate`. The handlers of the Kafka protocol and the
//! admin plane, which serves the gRPC port and the console, use the same numbers.
//!
//! As in Kafka, topics count with their partitions (KIP-599). Settings and delegation tokens count once each, because clients without
//! a right on the cluster can change those too. Long settings count more.

use ottla_metadata::image::{MetadataImage, TopicId, TopicImage};
use ottla_proto::controller as proto;
use ottla_proto::controller::command::Command;
use ottla_proto::metadata::ResourceType;
use uuid::Uuid;

/// The settings of a resource count once more for so many bytes that all nodes get.
const SETTINGS_BYTES_PER_CHANGE: usize = 16 * 1024;

fn number(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// The partitions of a new topic. `default`: `num.partitions`.
pub fn of_new_topic(topic: &proto::NewTopic, default: i32) -> u32 {
    match u32::try_from(topic.partitions) {
        Ok(count) if count > 0 => count,
        _ if topic.assignments.is_empty() => u32::try_from(default).unwrap_or(1),
        _ => number(topic.assignments.len()),
    }
}

/// The partitions of a topic that is to be deleted; `None`: there is no such topic.
pub fn of_deleted_topic(topic: Option<&TopicImage>) -> u32 {
    topic.map_or(0, |topic| number(topic.partitions.len()))
}

/// The partitions that a topic gets beside those it has, if it is to have `count`.
pub fn of_new_partitions(image: &MetadataImage, topic: &str, count: i32) -> u32 {
    u32::try_from(count).unwrap_or(0).saturating_sub(of_deleted_topic(image.topic_by_name(topic)))
}

/// The settings of one resource, from their names, operations and values. The record of each repeats the name of the resource. After
/// a change to a list, it has the whole list.
pub fn of_settings<'a>(
    image: &MetadataImage,
    (resource_type, resource): (i32, &str),
    settings: impl Iterator<Item = (&'a str, i32, Option<&'a str>)>,
) -> u32 {
    use proto::ConfigOperation::{Append, Subtract};
    let stored = ResourceType::try_from(resource_type).ok().and_then(|kind| image.config(kind, resource));
    let bytes_of = |(name, operation, value): (&str, i32, Option<&str>)| {
        let is_relative = matches!(proto::ConfigOperation::try_from(operation), Ok(Append | Subtract));
        let list = stored.filter(|_| is_relative).and_then(|stored| stored.get(name));
        resource.len() + name.len() + value.map_or(0, str::len) + list.map_or(0, String::len)
    };
    let bytes = settings.map(bytes_of).fold(0, usize::saturating_add);
    number(1 + bytes / SETTINGS_BYTES_PER_CHANGE)
}

/// All that a command changes.
pub fn of_command(command: &Command, image: &MetadataImage, default_partitions: i32) -> u32 {
    let sum = |counts: &mut dyn Iterator<Item = u32>| counts.fold(0, u32::saturating_add);
    match command {
        Command::CreateTopics(proto::CreateTopics { validate_only: true, .. })
        | Command::CreatePartitions(proto::CreatePartitions { validate_only: true, .. })
        | Command::AlterConfigs(proto::AlterConfigs { validate_only: true, .. }) => 0,
        Command::CreateTopics(command) => {
            sum(&mut command.topics.iter().map(|topic| of_new_topic(topic, default_partitions)))
        }
        Command::DeleteTopics(command) => sum(&mut command.topics.iter().map(|topic| {
            let id = Uuid::from_slice(&topic.topic_id).ok().filter(|_| topic.name.is_empty());
            of_deleted_topic(match id {
                Some(id) => image.topic_by_id(TopicId(id)),
                None => image.topic_by_name(&topic.name),
            })
        })),
        Command::CreatePartitions(command) => {
            sum(&mut command.topics.iter().map(|topic| of_new_partitions(image, &topic.name, topic.count)))
        }
        Command::AlterConfigs(command) => sum(&mut command.resources.iter().map(|resource| {
            let settings = resource
                .changes
                .iter()
                .map(|change| (change.name.as_str(), change.operation, change.value.as_deref()));
            of_settings(image, (resource.resource_type, &resource.resource_name), settings)
        })),
        Command::CreateDelegationToken(_)
        | Command::RenewDelegationToken(_)
        | Command::ExpireDelegationToken(_) => 1,
        // These need a right on the cluster, or nodes send them on their own account.
        Command::AlterPartitions(_)
        | Command::AllocateProducerIds(_)
        | Command::UnregisterBroker(_)
        | Command::ElectLeaders(_)
        | Command::AlterReassignments(_)
        | Command::UpdateFeatures(_)
        | Command::AlterClientQuotas(_)
        | Command::CreateAcls(_)
        | Command::DeleteAcls(_)
        | Command::AlterScramCredentials(_)
        | Command::AssignReplicasToDirectories(_)
        | Command::ReportLogs(_)
        | Command::ReportDeletedFolders(_)
        | Command::RestoreTopics(_)
        | Command::RegisterController(_)
        | Command::UnregisterController(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::image::LogIndex;
    use ottla_proto::metadata::metadata_record::Record;
    use ottla_proto::metadata::{ConfigRecord, MetadataRecord};
    use ottla_test_images::{TOPIC, image};

    use super::*;

    #[test]
    fn topics_count_with_their_partitions_and_settings_once() {
        let image = image(1, 1, 1, (5, 0), &[1, 2]);
        let partitions = u32::try_from(image.topic_by_name(TOPIC).unwrap().partitions.len()).unwrap();
        let count = |command| of_command(&command, &image, 7);
        let topic = |name: &str, partitions| proto::NewTopic {
            name: name.to_owned(),
            partitions,
            ..Default::default()
        };
        let topics = vec![topic("a", 3), topic("b", -1)];
        let create = proto::CreateTopics { validate_only: false, topics };
        assert_eq!(count(Command::CreateTopics(create.clone())), 10);
        assert_eq!(count(Command::CreateTopics(proto::CreateTopics { validate_only: true, ..create })), 0);
        let named = |name: &str| proto::TopicName { name: name.to_owned(), ..Default::default() };
        let delete = proto::DeleteTopics { topics: vec![named(TOPIC), named("none")] };
        assert_eq!(count(Command::DeleteTopics(delete)), partitions);
        let more = proto::NewPartitions {
            name: TOPIC.to_owned(),
            count: i32::try_from(partitions).unwrap() + 4,
            ..Default::default()
        };
        let add = proto::CreatePartitions { validate_only: false, topics: vec![more] };
        assert_eq!(count(Command::CreatePartitions(add)), 4);
        let resources = vec![proto::ConfigAlteration::default(); 3];
        let configs = proto::AlterConfigs { resources, ..Default::default() };
        assert_eq!(count(Command::AlterConfigs(configs)), 3);
    }

    #[test]
    fn settings_count_with_the_bytes_of_their_records() {
        let settings = || std::iter::repeat_n(("name", 0, Some("value")), 20);
        let count = |name: &str| of_settings(&MetadataImage::default(), (0, name), settings());
        assert_eq!((count("orders"), count(&"g".repeat(8_192))), (1, 11));
    }

    #[test]
    fn a_change_to_a_list_counts_with_the_whole_list() {
        use proto::ConfigOperation::{Append, Delete, Set, Subtract};
        let (resource_type, name) = (ResourceType::Topic.into(), "leader.replication.throttled.replicas");
        let record = Record::Config(ConfigRecord {
            resource_type,
            resource_name: TOPIC.to_owned(),
            name: name.to_owned(),
            value: Some("0:1,".repeat(1 << 18)),
        });
        let records = [MetadataRecord { record: Some(record) }];
        let image = image(1, 1, 1, (5, 0), &[1, 2]).apply(LogIndex(100), &records).unwrap().0;
        let count = |operation: proto::ConfigOperation| {
            of_settings(
                &image,
                (resource_type, TOPIC),
                std::iter::once((name, operation.into(), Some("1:1"))),
            )
        };
        assert_eq!([Append, Subtract, Set, Delete].map(count), [65, 65, 1, 1]);
    }
}
