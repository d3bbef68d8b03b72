//! Topics and configs, one command after the other: replies, every refusal, and the resulting image. The helpers of the other
//! decision tests are here too.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_proto::controller as proto;
use ottla_proto::controller::command::Command;
use ottla_proto::controller::command_reply::Reply;
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{ConfigRecord, MetadataRecord, ResourceType};
use ottla_wire::error_code::ErrorCode;

use super::alter_configs::{NAME_BYTES_MAX, Used};
use super::testing::{cluster, fence, next};
use super::*;
use crate::image::{BrokerId, MetadataImage, PartitionImage};

pub(super) fn decide_with(
    image: &MetadataImage,
    properties: &BTreeMap<String, String>,
    command: Command,
) -> Result<Decision<Reply>, Refusal> {
    // Another seed for each entry, as ids come from it.
    decide(Situation { image, properties, seed: image.index().0.unsigned_abs() }, &command)
}

/// The answer, and the image after it.
pub(super) fn run(image: &MetadataImage, command: Command) -> (Reply, MetadataImage) {
    let decision = decide_with(image, &BTreeMap::new(), command).unwrap();
    (decision.reply, after(image, &decision.records))
}

pub(super) fn after(image: &MetadataImage, records: &[MetadataRecord]) -> MetadataImage {
    if records.is_empty() { image.clone() } else { next(image, records) }
}

pub(super) fn properties(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

pub(super) fn code(code: i32) -> ErrorCode {
    ErrorCode::from_code(i16::try_from(code).unwrap())
}

pub(super) fn topic(name: &str, partitions: i32, replication_factor: i32) -> proto::NewTopic {
    proto::NewTopic { name: name.to_owned(), partitions, replication_factor, ..Default::default() }
}

pub(super) fn assigned(name: &str, assignments: &[(i32, &[i32])]) -> proto::NewTopic {
    let assignments = assignments
        .iter()
        .map(|(partition, replicas)| proto::ReplicaAssignment {
            partition: *partition,
            replicas: replicas.to_vec(),
        })
        .collect();
    proto::NewTopic { assignments, ..topic(name, -1, -1) }
}

pub(super) fn with_config(name: &str, config: &str, value: Option<&str>) -> proto::NewTopic {
    let value = value.map(str::to_owned);
    proto::NewTopic {
        configs: vec![proto::ConfigValue { name: config.to_owned(), value }],
        ..topic(name, 1, 1)
    }
}

fn create(image: &MetadataImage, topics: Vec<proto::NewTopic>) -> (Vec<proto::CreatedTopic>, MetadataImage) {
    match run(image, Command::CreateTopics(proto::CreateTopics { validate_only: false, topics })) {
        (Reply::CreateTopics(reply), image) => (reply.topics, image),
        other => panic!("{other:?}"),
    }
}

pub(super) fn created(image: &MetadataImage, new: proto::NewTopic) -> MetadataImage {
    let (answers, image) = create(image, vec![new]);
    assert_eq!(answers[0].error_code, 0, "{}", answers[0].message);
    image
}

fn refusal(image: &MetadataImage, new: proto::NewTopic) -> ErrorCode {
    let (answers, same) = create(image, vec![new]);
    assert_eq!(&same, image);
    code(answers[0].error_code)
}

pub(super) fn three() -> MetadataImage {
    cluster(&[(1, "a"), (2, "b"), (3, "c")])
}

pub(super) fn id_of(image: &MetadataImage, name: &str) -> Bytes {
    Bytes::copy_from_slice(image.topic_by_name(name).unwrap().id.0.as_bytes())
}

pub(super) fn partition<'a>(image: &'a MetadataImage, name: &str, index: usize) -> &'a PartitionImage {
    &image.topic_by_name(name).unwrap().partitions[index]
}

pub(super) fn ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

#[test]
fn a_topic_is_created_with_its_partitions_and_configs() {
    let mut new = with_config("orders", "retention.ms", Some("12345"));
    (new.partitions, new.replication_factor) = (3, 2);
    let (answers, image) = create(&three(), vec![new]);
    assert_eq!((answers[0].error_code, answers[0].partitions, answers[0].replication_factor), (0, 3, 2));
    let made = image.topic_by_name("orders").unwrap();
    assert_eq!(answers[0].topic_id, id_of(&image, "orders"));
    assert_eq!(made.partitions.len(), 3);
    for partition in &made.partitions {
        assert_eq!((partition.replicas.len(), &partition.isr), (2, &partition.replicas));
        assert_eq!(partition.leader, Some(partition.replicas[0]));
    }
    assert_eq!(image.config(ResourceType::Topic, "orders").unwrap()["retention.ms"], "12345");
}

#[test]
fn a_collision_is_found_however_many_names_come_before_it() {
    let image = created(&three(), topic("a.b", 1, 1));
    for count in [0, 1_000] {
        let names = (0..count).map(|number| format!("a_b_c_d_e_f_{number}")).chain(["a_b".to_owned()]);
        let (answers, _) = create(&image, names.map(|name| topic(&name, 1, 1)).collect());
        assert!(answers[..count].iter().all(|answer| answer.error_code == 0));
        assert_eq!(code(answers[count].error_code), ErrorCode::InvalidTopicException);
    }
}

#[test]
fn the_settings_that_one_creation_has_checked_are_limited() {
    let policy =
        |number: usize, items: &str| with_config(&format!("t{number}"), "cleanup.policy", Some(items));
    let long = "delete,".repeat(4_000) + "delete";
    let (answers, _) = create(&three(), (0..400).map(|number| policy(number, &long)).collect());
    assert_eq!((answers[0].error_code, code(answers[399].error_code)), (0, ErrorCode::PolicyViolation));
    assert_eq!(refusal(&three(), policy(0, &format!("compact,{long},wrong"))), ErrorCode::InvalidConfig);
}

#[test]
fn minus_one_asks_for_the_defaults_of_the_cluster() {
    let command = proto::CreateTopics { validate_only: false, topics: vec![topic("t", -1, -1)] };
    let properties = properties(&[("num.partitions", "4"), ("default.replication.factor", "2")]);
    let Reply::CreateTopics(reply) =
        decide_with(&three(), &properties, Command::CreateTopics(command)).unwrap().reply
    else {
        panic!()
    };
    assert_eq!((reply.topics[0].partitions, reply.topics[0].replication_factor), (4, 2));
}

#[test]
fn each_topic_that_cannot_be_is_refused_with_kafkas_code() {
    let image = created(&three(), topic("a.b_c", 1, 1));
    assert_eq!(refusal(&image, topic("a.b_c", 1, 1)), ErrorCode::TopicAlreadyExists);
    assert_eq!(refusal(&image, topic("a_b.c", 1, 1)), ErrorCode::InvalidTopicException);
    for name in ["", ".", "..", "a b", "a/b", "é", &"x".repeat(250)] {
        assert_eq!(refusal(&image, topic(name, 1, 1)), ErrorCode::InvalidTopicException);
    }
    assert_eq!(refusal(&image, topic("__cluster_metadata", 1, 1)), ErrorCode::InvalidRequest);
    assert_eq!(refusal(&image, topic("t", 0, 1)), ErrorCode::InvalidPartitions);
    assert_eq!(refusal(&image, topic("t", -2, 1)), ErrorCode::InvalidPartitions);
    assert_eq!(refusal(&image, topic("t", i32::MAX, 1)), ErrorCode::PolicyViolation);
    for factor in [0, -2, 4, i32::MAX] {
        assert_eq!(refusal(&image, topic("t", 1, factor)), ErrorCode::InvalidReplicationFactor);
    }
    let nobody_lives = fence(cluster(&[(1, "")]), 1);
    assert_eq!(refusal(&nobody_lives, topic("t", 1, 1)), ErrorCode::InvalidReplicationFactor);
    assert_eq!(refusal(&image, with_config("t", "retention.ms", Some("x"))), ErrorCode::InvalidConfig);
    assert_eq!(refusal(&image, with_config("t", "retention.ms", None)), ErrorCode::InvalidConfig);
    assert_eq!(refusal(&image, with_config("t", "no.such", Some("1"))), ErrorCode::InvalidConfig);
    assert_eq!(
        refusal(&image, with_config("t", "remote.storage.enable", Some("true"))),
        ErrorCode::InvalidConfig
    );
    let mut contradiction = with_config("t", "min.compaction.lag.ms", Some("2"));
    let max = proto::ConfigValue { name: "max.compaction.lag.ms".to_owned(), value: Some("1".to_owned()) };
    contradiction.configs.push(max);
    assert_eq!(refusal(&image, contradiction), ErrorCode::InvalidConfig);
}

#[test]
fn an_assignment_is_used_as_given_or_refused() {
    let image = created(&three(), assigned("t", &[(0, &[3, 1]), (1, &[2, 3])]));
    assert_eq!(partition(&image, "t", 0).replicas, ids(&[3, 1]));
    assert_eq!(partition(&image, "t", 1).leader, Some(BrokerId(2)));
    let bad: [&[(i32, &[i32])]; 8] = [
        &[(1, &[1])],
        &[(0, &[1, 1])],
        &[(0, &[9])],
        &[(0, &[-1])],
        &[(0, &[])],
        &[(0, &[1]), (2, &[1])],
        &[(0, &[1]), (0, &[2])],
        &[(0, &[1]), (1, &[1, 2])],
    ];
    for assignment in bad {
        assert_eq!(refusal(&image, assigned("u", assignment)), ErrorCode::InvalidReplicaAssignment);
    }
    let counted = proto::NewTopic { partitions: 1, ..assigned("u", &[(0, &[1])]) };
    assert_eq!(refusal(&image, counted), ErrorCode::InvalidRequest);
    let counted = proto::NewTopic { replication_factor: 1, ..assigned("u", &[(0, &[1])]) };
    assert_eq!(refusal(&image, counted), ErrorCode::InvalidRequest);
}

#[test]
fn topics_of_one_request_succeed_or_fail_alone() {
    let asked = vec![topic("twice", 1, 1), topic("twice", 1, 1), topic("once", 1, 1), topic("bad", 0, 1)];
    let (answers, image) = create(&three(), asked);
    let codes: Vec<_> = answers.iter().map(|answer| code(answer.error_code)).collect();
    let expected =
        [ErrorCode::InvalidRequest, ErrorCode::InvalidRequest, ErrorCode::None, ErrorCode::InvalidPartitions];
    assert_eq!(codes, expected);
    assert_eq!(image.topic_count(), 1);
    let (answers, _) = create(&three(), vec![topic("a.b", 1, 1), topic("a_b", 1, 1)]);
    assert_eq!(code(answers[1].error_code), ErrorCode::InvalidTopicException);
}

#[test]
fn validate_only_writes_nothing() {
    let image = created(&three(), topic("t", 1, 1));
    let new =
        Command::CreateTopics(proto::CreateTopics { validate_only: true, topics: vec![topic("u", 4, 1)] });
    let grown = proto::NewPartitions { name: "t".to_owned(), count: 3, ..Default::default() };
    let grow =
        Command::CreatePartitions(proto::CreatePartitions { validate_only: true, topics: vec![grown] });
    for command in [new, grow] {
        assert!(decide_with(&image, &BTreeMap::new(), command).unwrap().records.is_empty());
    }
}

#[test]
fn a_fenced_broker_gets_a_replica_when_it_must_but_does_not_lead() {
    let image = created(&fence(three(), 2), topic("t", 6, 3));
    for partition in &image.topic_by_name("t").unwrap().partitions {
        assert_eq!(partition.replicas.len(), 3);
        assert!(!partition.isr.contains(&BrokerId(2)));
        assert_ne!(partition.leader, Some(BrokerId(2)));
    }
}

fn delete(image: &MetadataImage, topics: Vec<proto::TopicName>) -> (Vec<proto::DeletedTopic>, MetadataImage) {
    match run(image, Command::DeleteTopics(proto::DeleteTopics { topics })) {
        (Reply::DeleteTopics(reply), image) => (reply.topics, image),
        other => panic!("{other:?}"),
    }
}

fn by_name(name: &str) -> proto::TopicName {
    proto::TopicName { name: name.to_owned(), topic_id: Bytes::new() }
}

#[test]
fn topics_are_deleted_by_name_or_id_with_their_configs() {
    let image = created(&three(), with_config("t", "retention.ms", Some("1")));
    let image = created(&image, topic("u", 1, 1));
    let by_id = proto::TopicName { name: String::new(), topic_id: id_of(&image, "u") };
    let (answers, image) = delete(&image, vec![by_name("t"), by_id.clone()]);
    assert_eq!(
        answers.iter().map(|topic| (topic.name.as_str(), topic.error_code)).collect::<Vec<_>>(),
        [("t", 0), ("u", 0)]
    );
    assert_eq!((image.topic_count(), image.config(ResourceType::Topic, "t")), (0, None));
    let (answers, _) = delete(&image, vec![by_name("t"), by_id]);
    assert_eq!(code(answers[0].error_code), ErrorCode::UnknownTopicOrPartition);
    assert_eq!(code(answers[1].error_code), ErrorCode::UnknownTopicId);
}

#[test]
fn a_deletion_that_is_ambiguous_doubled_or_forbidden_deletes_nothing() {
    let image = created(&three(), topic("t", 1, 1));
    let both = proto::TopicName { name: "t".to_owned(), topic_id: id_of(&image, "t") };
    let by_id = proto::TopicName { name: String::new(), topic_id: id_of(&image, "t") };
    for asked in [vec![both], vec![by_name("t"), by_name("t")], vec![by_name("t"), by_id], vec![by_name("")]]
    {
        let (answers, same) = delete(&image, asked);
        assert_eq!((answers.len(), code(answers[0].error_code)), (1, ErrorCode::InvalidRequest));
        assert_eq!(same, image);
    }
    let command = Command::DeleteTopics(proto::DeleteTopics { topics: vec![by_name("t")] });
    let decision = decide_with(&image, &properties(&[("delete.topic.enable", "false")]), command).unwrap();
    let Reply::DeleteTopics(reply) = decision.reply else { panic!() };
    assert_eq!(code(reply.topics[0].error_code), ErrorCode::TopicDeletionDisabled);
    assert!(decision.records.is_empty());
}

fn grow(image: &MetadataImage, name: &str, count: i32, assignments: &[&[i32]]) -> (ErrorCode, MetadataImage) {
    let assignments: Vec<_> = assignments
        .iter()
        .map(|replicas| proto::ReplicaAssignment { partition: 0, replicas: replicas.to_vec() })
        .collect();
    let assignments_given = !assignments.is_empty();
    let topics = vec![proto::NewPartitions { name: name.to_owned(), count, assignments, assignments_given }];
    match run(image, Command::CreatePartitions(proto::CreatePartitions { validate_only: false, topics })) {
        (Reply::CreatePartitions(reply), image) => (code(reply.topics[0].error_code), image),
        other => panic!("{other:?}"),
    }
}

#[test]
fn partitions_are_added_as_assigned_or_placed() {
    let image = created(&three(), topic("t", 1, 2));
    let (answer, image) = grow(&image, "t", 3, &[&[2, 3], &[3, 1]]);
    assert_eq!(answer, ErrorCode::None);
    assert_eq!(partition(&image, "t", 1).replicas, ids(&[2, 3]));
    let (answer, image) = grow(&image, "t", 4, &[]);
    assert_eq!((answer, partition(&image, "t", 3).replicas.len()), (ErrorCode::None, 2));
}

#[test]
fn a_topic_gets_no_partition_whose_directory_name_would_be_too_long() {
    let name = "t".repeat(crate::topic_name::LENGTH_MAX);
    assert!(crate::topic_name::partitions_max(&name) >= super::create_topics::PARTITIONS_MAX);
    let image = created(&three(), topic(&name, 1, 1));
    assert_eq!(grow(&image, &name, 100_001, &[]).0, ErrorCode::InvalidPartitions);
    assert_eq!(grow(&image, &name, 100_000, &[]).0, ErrorCode::PolicyViolation, "only too many at once");
}

#[test]
fn a_growth_that_cannot_be_is_refused() {
    let image = created(&three(), topic("t", 3, 1));
    for count in [3, 2, 0, -1] {
        assert_eq!(grow(&image, "t", count, &[]).0, ErrorCode::InvalidPartitions);
    }
    let bad: [(i32, &[&[i32]]); 6] =
        [(5, &[&[1]]), (4, &[&[1], &[1]]), (4, &[&[9]]), (4, &[&[]]), (4, &[&[1, 1]]), (4, &[&[1, 2]])];
    for (count, assignments) in bad {
        assert_eq!(grow(&image, "t", count, assignments).0, ErrorCode::InvalidReplicaAssignment);
    }
    assert_eq!(grow(&image, "u", 4, &[]).0, ErrorCode::UnknownTopicOrPartition);
}

/// Coordinators find groups and transactional ids by the count of partitions.
#[test]
fn internal_topics_do_not_grow() {
    for name in ["__consumer_offsets", "__transaction_state", "__share_group_state"] {
        let image = created(&three(), topic(name, 3, 1));
        assert_eq!(grow(&image, name, 4, &[]).0, ErrorCode::InvalidPartitions, "{name}");
    }
}

#[test]
fn a_broker_gets_a_limited_number_of_replicas() {
    let limit = properties(&[("ottla.broker.replicas.max", "10")]);
    let codes = |image: &MetadataImage, command| {
        let topics = match decide_with(image, &limit, command).unwrap().reply {
            Reply::CreateTopics(reply) => reply.topics,
            Reply::CreatePartitions(reply) => reply.topics,
            other => panic!("{other:?}"),
        };
        topics.iter().map(|topic| code(topic.error_code)).collect::<Vec<_>>()
    };
    let create = |topics| Command::CreateTopics(proto::CreateTopics { validate_only: false, topics });
    let grow = |count| {
        let topics = vec![proto::NewPartitions { name: "t".to_owned(), count, ..Default::default() }];
        Command::CreatePartitions(proto::CreatePartitions { validate_only: false, topics })
    };
    let (fits, refused) = (ErrorCode::None, ErrorCode::PolicyViolation);
    let image = created(&three(), topic("t", 6, 3));
    let topics =
        vec![topic("a", 3, 3), topic("b", 2, 3), topic("c", 1, 3), topic("__consumer_offsets", 50, 3)];
    assert_eq!(codes(&image, create(topics)), [fits, refused, fits, fits]);
    assert_eq!([10, 11].map(|count| codes(&image, grow(count))[0]), [fits, refused]);

    let topic_id = Bytes::copy_from_slice(image.topic_by_name("t").unwrap().id.0.as_bytes());
    let removal = record(Record::RemoveTopic(ottla_proto::metadata::RemoveTopicRecord { topic_id }));
    let counts =
        |image: &MetadataImage| image.brokers().map(|one| image.replica_count(one.id)).collect::<Vec<_>>();
    assert_eq!([counts(&image), counts(&next(&image, &[removal]))], [[6; 3], [0; 3]]);
}

/// What one request adds becomes one entry of the log: all of it or nothing.
#[test]
fn a_request_adds_a_bounded_number_of_partitions() {
    let image = created(&created(&three(), topic("t", 1, 1)), topic("u", 1, 1));
    let partitions =
        |image: &MetadataImage| image.topics().map(|topic| topic.partitions.len()).sum::<usize>();
    let grow = |counts: &[(&str, i32)], validate_only| {
        let new = |(name, count): &(&str, i32)| proto::NewPartitions {
            name: (*name).to_owned(),
            count: *count,
            ..Default::default()
        };
        let topics = counts.iter().map(new).collect();
        match run(&image, Command::CreatePartitions(proto::CreatePartitions { validate_only, topics })) {
            (Reply::CreatePartitions(reply), after) => {
                let codes: Vec<_> = reply.topics.iter().map(|topic| code(topic.error_code)).collect();
                (codes, partitions(&after) - partitions(&image))
            }
            other => panic!("{other:?}"),
        }
    };
    let refused = ErrorCode::PolicyViolation;
    assert_eq!(grow(&[("t", i32::MAX)], false), (vec![refused], 0));
    assert_eq!(grow(&[("t", 6_001), ("u", 4_002), ("none", 2)], false), (vec![refused; 3], 0));
    assert_eq!(grow(&[("t", 6_001), ("u", 4_002)], true), (vec![refused; 2], 0));
    assert_eq!(grow(&[("t", 6_001), ("u", 4_001)], false), (vec![ErrorCode::None; 2], 10_000));
}

pub(super) const SET: i32 = 0;
const DELETE: i32 = 1;
const APPEND: i32 = 2;
const SUBTRACT: i32 = 3;

pub(super) fn alter(
    image: &MetadataImage,
    kind: ResourceType,
    name: &str,
    replace_all: bool,
    changes: &[(i32, &str, Option<&str>)],
) -> (ErrorCode, MetadataImage) {
    let changes = changes
        .iter()
        .map(|(operation, name, value)| proto::ConfigChange {
            name: (*name).to_owned(),
            operation: *operation,
            value: value.map(str::to_owned),
        })
        .collect();
    let resource =
        proto::ConfigAlteration { resource_type: kind.into(), resource_name: name.to_owned(), changes };
    let command = proto::AlterConfigs { validate_only: false, replace_all, resources: vec![resource] };
    match run(image, Command::AlterConfigs(command)) {
        (Reply::AlterConfigs(reply), image) => (code(reply.resources[0].error_code), image),
        other => panic!("{other:?}"),
    }
}

#[test]
fn configs_are_set_removed_appended_and_replaced() {
    let image = created(&three(), topic("t", 1, 1));
    let value = |image: &MetadataImage, name: &str| {
        image.config(ResourceType::Topic, "t").and_then(|set| set.get(name)).cloned()
    };
    let (answer, image) = alter(&image, ResourceType::Topic, "t", false, &[(SET, "retention.ms", Some("5"))]);
    assert_eq!((answer, value(&image, "retention.ms").as_deref()), (ErrorCode::None, Some("5")));
    let (_, image) =
        alter(&image, ResourceType::Topic, "t", false, &[(APPEND, "cleanup.policy", Some("compact"))]);
    assert_eq!(value(&image, "cleanup.policy").as_deref(), Some("delete,compact"));
    let (_, image) =
        alter(&image, ResourceType::Topic, "t", false, &[(SUBTRACT, "cleanup.policy", Some("delete"))]);
    assert_eq!(value(&image, "cleanup.policy").as_deref(), Some("compact"));
    let (_, image) = alter(&image, ResourceType::Topic, "t", false, &[(DELETE, "retention.ms", None)]);
    assert_eq!(value(&image, "retention.ms"), None);
    let (_, image) =
        alter(&image, ResourceType::Topic, "t", true, &[(SET, "segment.bytes", Some("2097152"))]);
    assert_eq!(value(&image, "cleanup.policy"), None);
    let (_, image) = alter(&image, ResourceType::Topic, "t", true, &[]);
    assert_eq!(image.config(ResourceType::Topic, "t"), None);
}

/// Each spelling would have settings of its own, which no broker goes by.
#[test]
fn a_broker_has_one_name() {
    let change = [(SET, "leader.replication.throttled.rate", Some("5"))];
    for (name, expected) in [
        ("1", ErrorCode::None),
        ("+1", ErrorCode::InvalidRequest),
        ("01", ErrorCode::InvalidRequest),
        ("-1", ErrorCode::InvalidRequest),
    ] {
        assert_eq!(alter(&three(), ResourceType::Broker, name, false, &change).0, expected, "{name}");
    }
}

#[test]
fn throttle_rates_and_limits_of_listeners_can_be_set_for_all_brokers() {
    let file = BTreeMap::new();
    for name in [
        "follower.replication.throttled.rate",
        "leader.replication.throttled.rate",
        "replica.alter.log.dirs.io.max.bytes.per.second",
        "listener.name.a.max.connections",
        "listener.name.a.max.connection.creation.rate",
        "listener.name.a.num.network.threads",
    ] {
        let (answer, image) = alter(&three(), ResourceType::Broker, "", false, &[(SET, name, Some("4"))]);
        assert_eq!(answer, ErrorCode::None, "{name}");
        assert_eq!(crate::config::broker_value(&image, &file, Some(1), name), Some("4"));
        let described = crate::config::describe_broker(&image, &file, 1);
        assert!(described.iter().any(|one| one.name == name && one.source == 3), "{name}");
    }
}

#[test]
fn deleting_a_setting_that_cannot_be_set_does_nothing() {
    let image = three();
    for (broker, name) in [("1", "num.partitions"), ("", "num.partitions"), ("", "cordoned.log.dirs")] {
        let (answer, after) = alter(&image, ResourceType::Broker, broker, false, &[(DELETE, name, None)]);
        assert_eq!(answer, ErrorCode::None, "{name}");
        assert_eq!(after, image);
    }
}

#[test]
fn who_replaces_all_settings_does_not_give_old_records_up() {
    let broker = |image: &MetadataImage, replace_all, changes: &[(i32, &str, Option<&str>)]| {
        let (answer, image) = alter(image, ResourceType::Broker, "", replace_all, changes);
        assert_eq!(answer, ErrorCode::None);
        let is_on = crate::config::cleans_up(&image, &std::collections::BTreeMap::new(), 1);
        (image, is_on)
    };
    let switch = crate::config::CLEANUP_ENABLE;
    let (image, is_on) = broker(&three(), false, &[(SET, switch, Some("false"))]);
    assert!(!is_on);
    let (image, is_on) = broker(&image, true, &[(SET, "log.retention.ms", Some("5"))]);
    assert!(!is_on);
    assert!(broker(&image, true, &[(SET, switch, Some("true"))]).1);
    assert!(broker(&image, false, &[(DELETE, switch, None)]).1);
}

#[test]
fn appending_begins_with_the_value_in_force() {
    let image = created(&three(), topic("t", 1, 1));
    let (answer, image) =
        alter(&image, ResourceType::Broker, "", false, &[(SET, "log.cleanup.policy", Some("compact"))]);
    assert_eq!(answer, ErrorCode::None);
    let (_, image) =
        alter(&image, ResourceType::Topic, "t", false, &[(APPEND, "cleanup.policy", Some("delete"))]);
    assert_eq!(image.config(ResourceType::Topic, "t").unwrap()["cleanup.policy"], "compact,delete");
}

#[test]
fn a_change_of_configs_that_cannot_be_is_refused_whole_with_kafkas_code() {
    use ErrorCode::{
        InvalidConfig, InvalidRequest, InvalidTopicException, UnknownServerError, UnknownTopicOrPartition,
    };
    use ResourceType::{Broker, ClientMetrics, Group, Topic, Unspecified};
    let image = created(&three(), topic("t", 1, 1));
    type Case = (ResourceType, &'static str, i32, &'static str, Option<&'static str>, ErrorCode);
    let cases: [Case; 33] = [
        (Topic, "u", SET, "retention.ms", Some("5"), UnknownTopicOrPartition),
        (Topic, "a b", SET, "retention.ms", Some("5"), InvalidTopicException),
        (Topic, "", SET, "retention.ms", Some("5"), InvalidRequest),
        (Topic, "t", SET, "retention.ms", Some(""), InvalidConfig),
        (Topic, "t", SET, "retention.ms", None, InvalidRequest),
        (Topic, "t", APPEND, "cleanup.policy", None, InvalidRequest),
        (Topic, "t", APPEND, "retention.ms", Some("5"), InvalidConfig),
        (Topic, "t", SUBTRACT, "retention.ms", Some("5"), InvalidConfig),
        (Topic, "t", APPEND, "cleanup.policy", Some("foo"), InvalidConfig),
        (Topic, "t", SET, "no.such", Some("5"), InvalidConfig),
        (Topic, "t", 9, "retention.ms", Some("5"), UnknownServerError),
        (Topic, "t", SET, "min.compaction.lag.ms", Some("9223372036854775808"), InvalidConfig),
        (Broker, "1", SET, "num.partitions", Some("3"), InvalidRequest),
        (Broker, "", SET, "broker.id", Some("3"), InvalidRequest),
        (Broker, "1", SET, "advertised.listeners", Some("PLAINTEXT://x:1"), InvalidRequest),
        (Broker, "", SET, "log.retention.ms", Some("abc"), InvalidRequest),
        (Broker, "1", SET, "ssl.keystore.password", Some("secret"), InvalidRequest),
        (Broker, "x", SET, "log.retention.ms", Some("5"), InvalidRequest),
        (Broker, "9", SET, "log.retention.ms", Some("5"), InvalidRequest),
        (Broker, "1", SET, "num.io.threads", Some("100"), InvalidRequest),
        (Broker, "1", SET, "num.io.threads", Some("1"), InvalidRequest),
        (Broker, "", SET, "listener.name.plaintext.ssl.keystore.location", Some("/x"), InvalidRequest),
        (Broker, "1", SET, "sasl.enabled.mechanisms", Some("PLAIN"), InvalidRequest),
        (Broker, "1", SET, "listener.name.a.sasl.enabled.mechanisms", Some("PLAIN"), InvalidRequest),
        (Broker, "1", SET, "min.insync.replicas", Some("1"), InvalidConfig),
        (Group, "", SET, "consumer.session.timeout.ms", Some("50000"), InvalidRequest),
        (Group, "g", SET, "consumer.session.timeout.ms", Some("5"), InvalidConfig),
        (Group, "g", SET, "consumer.session.timeout.ms", Some("90000"), InvalidConfig),
        (Group, "g", SET, "retention.ms", Some("5"), InvalidConfig),
        (ClientMetrics, "s", SET, "interval.ms", Some("1"), InvalidRequest),
        (ClientMetrics, "s", SET, "match", Some("foo"), InvalidConfig),
        (ClientMetrics, "s", SET, "foo", Some("1"), InvalidRequest),
        (Unspecified, "s", SET, "foo", Some("1"), InvalidRequest),
    ];
    for (kind, name, operation, config, value, expected) in cases {
        let (answer, same) = alter(&image, kind, name, false, &[(operation, config, value)]);
        assert_eq!(answer, expected, "{kind:?} {name} {operation} {config}={value:?}");
        assert_eq!(same, image);
    }
    let whole = [(SET, "retention.ms", Some("7")), (SET, "segment.bytes", Some("5"))];
    assert_eq!(alter(&image, Topic, "t", false, &whole).1, image);
    let twice = [(SET, "retention.ms", Some("7")), (SET, "retention.ms", Some("8"))];
    assert_eq!(alter(&image, Topic, "t", false, &twice).0, InvalidRequest);
    let contradiction =
        [(SET, "min.compaction.lag.ms", Some("2")), (SET, "max.compaction.lag.ms", Some("1"))];
    assert_eq!(alter(&image, Topic, "t", false, &contradiction).0, InvalidConfig);
    assert_eq!(alter(&image, Topic, "t", false, &[(DELETE, "no.such", None)]).0, ErrorCode::None);
    let without_effect = [(SET, "sasl.kerberos.min.time.before.relogin", Some("58000"))];
    assert_eq!(alter(&image, Broker, "1", false, &without_effect).0, ErrorCode::None);
}

#[test]
fn a_resource_named_twice_is_refused_twice() {
    let image = created(&three(), topic("t", 1, 1));
    let change =
        proto::ConfigChange { name: "retention.ms".to_owned(), operation: SET, value: Some("1".to_owned()) };
    let resource = proto::ConfigAlteration {
        resource_type: ResourceType::Topic.into(),
        resource_name: "t".to_owned(),
        changes: vec![change],
    };
    let resources = vec![resource.clone(), resource];
    let command = proto::AlterConfigs { validate_only: false, replace_all: false, resources };
    let (Reply::AlterConfigs(reply), same) = run(&image, Command::AlterConfigs(command)) else { panic!() };
    assert!(reply.resources.iter().all(|answer| code(answer.error_code) == ErrorCode::InvalidRequest));
    assert_eq!(same, image);
}

#[test]
fn settings_cannot_fill_the_memory_of_every_node() {
    let image = created(&three(), topic("t", 1, 1));
    let long = vec!["0:1"; 300_000].join(",");
    let change = [(SET, "leader.replication.throttled.replicas", Some(long.as_str()))];
    assert_eq!(alter(&image, ResourceType::Topic, "t", false, &change).0, ErrorCode::PolicyViolation);
    // Anybody can make up names of groups, and one request has room for many.
    let resource = |number: usize| proto::ConfigAlteration {
        resource_type: ResourceType::Group.into(),
        resource_name: format!("{number:08000}"),
        changes: vec![proto::ConfigChange {
            name: "consumer.session.timeout.ms".to_owned(),
            operation: SET,
            value: Some("50000".to_owned()),
        }],
    };
    let request = |numbers: std::ops::Range<usize>| {
        let resources = numbers.map(resource).collect();
        Command::AlterConfigs(proto::AlterConfigs { validate_only: false, replace_all: false, resources })
    };
    let (_, image) = run(&image, request(0..1_500));
    let (Reply::AlterConfigs(reply), full) = run(&image, request(1_500..2_500)) else { panic!() };
    let done = reply.resources.iter().filter(|answer| answer.error_code == 0).count();
    assert!((1_900..SETTINGS_BYTES_MAX / 8_000).contains(&(1_500 + done)), "{done}");
    let last = &reply.resources[999];
    assert_eq!(code(last.error_code), ErrorCode::PolicyViolation);
    let set = |image: &MetadataImage, name: &str, value: &str| {
        let operation = if value.is_empty() { DELETE } else { SET };
        let change = [(operation, "consumer.session.timeout.ms", Some(value))];
        alter(image, ResourceType::Group, name, false, &change)
    };
    assert_eq!(set(&full, &last.resource_name, "50000").0, ErrorCode::PolicyViolation);
    // What is there can still be changed, and what is removed makes room.
    let (answer, full) = set(&full, &reply.resources[0].resource_name, "45000");
    assert_eq!(answer, ErrorCode::None);
    let (answer, less) = set(&full, &reply.resources[0].resource_name, "");
    assert_eq!(answer, ErrorCode::None);
    assert_eq!(set(&less, &last.resource_name, "50000").0, ErrorCode::None);
}

#[test]
fn the_name_of_a_group_is_limited_and_counts_for_each_setting() {
    const TIMEOUT: &str = "consumer.session.timeout.ms";
    let change = |image: &MetadataImage, name: &str, operation: i32| {
        alter(image, ResourceType::Group, name, false, &[(operation, TIMEOUT, Some("50000"))]).0
    };
    let (longest, longer) = ("g".repeat(NAME_BYTES_MAX), "g".repeat(NAME_BYTES_MAX + 1));
    assert_eq!(change(&three(), &longest, SET), ErrorCode::None);
    assert_eq!(change(&three(), &longer, SET), ErrorCode::PolicyViolation);
    let from_before = record(Record::Config(ConfigRecord {
        resource_type: ResourceType::Group.into(),
        resource_name: longer.clone(),
        name: TIMEOUT.to_owned(),
        value: Some("45000".to_owned()),
    }));
    assert_eq!(change(&next(&three(), &[from_before]), &longer, DELETE), ErrorCode::None);
    let settings = properties(&[("a", "1"), ("b", "2"), ("c", "3")]);
    assert!(crate::configs::bytes_of(&longest, &settings) > 3 * NAME_BYTES_MAX);
}

#[test]
fn the_topics_of_users_cannot_keep_the_cluster_from_creating_its_own() {
    use crate::internal_topics::{
        CONSUMER_OFFSETS, SCHEMAS, SHARE_GROUP_STATE, TRANSACTION_STATE, new_topic,
    };
    let limit = properties(&[("ottla.broker.replicas.max", "1")]);
    let settings = properties(&[("cleanup.policy", "compact")]);
    for name in [CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE, SCHEMAS] {
        let full = created(&three(), topic(&name.replace('_', "."), 1, 3));
        let command = proto::CreateTopics { validate_only: false, topics: vec![new_topic(&limit, name)] };
        let decision = decide_with(&full, &limit, Command::CreateTopics(command)).unwrap();
        assert!(after(&full, &decision.records).topic_by_name(name).is_some(), "{:?}", decision.reply);

        let mut used = Used::new(&BTreeMap::new());
        used.added_bytes.insert(ResourceType::Topic, used.of_topics_bytes_max);
        assert_eq!(used.take(&full, (ResourceType::Topic, name, 1), &BTreeMap::new(), &settings), Ok(()));
    }
}

/// Every change of a list writes the whole list. There is room for what Kafka's tools write when they move all replicas.
#[test]
fn a_topic_has_as_many_settings_as_its_partitions_need() {
    const LISTS: [&str; 2] =
        ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
    let image = created(&created(&three(), topic("large", 10_000, 1)), topic("t", 1, 1));
    let list = |partitions: i32| {
        let items = (0..partitions).flat_map(|at| (10_001..10_006).map(move |id| format!("{at}:{id}")));
        items.collect::<Vec<_>>().join(",")
    };
    let set = |image: &MetadataImage, name: &str, operation: i32, value: &str| {
        let changes = LISTS.map(|list| (operation, list, Some(value)));
        alter(image, ResourceType::Topic, name, false, &changes).0
    };
    assert_eq!(set(&image, "large", SET, &list(10_000)), ErrorCode::None);
    assert_eq!(set(&image, "t", SET, &list(10_000)), ErrorCode::PolicyViolation);
    let (answers, _) = create(&image, vec![with_config("new", LISTS[0], Some(&list(10_000)))]);
    assert_eq!(code(answers[0].error_code), ErrorCode::PolicyViolation);

    // A topic that has more already keeps it, and can get less.
    let has_more = LISTS.map(|name| {
        record(Record::Config(ConfigRecord {
            resource_type: ResourceType::Topic.into(),
            resource_name: "t".to_owned(),
            name: name.to_owned(),
            value: Some(list(2_000)),
        }))
    });
    let image = next(&image, &has_more);
    assert_eq!(set(&image, "t", SUBTRACT, "7:10001"), ErrorCode::None);
    assert_eq!(set(&image, "t", APPEND, "7:10009"), ErrorCode::PolicyViolation);

    let mut used = Used::new(&properties(&[("ottla.topic.settings.bytes", "2000000")]));
    used.added_bytes.insert(ResourceType::Topic, 2_000_000 - 600);
    let one = BTreeMap::from([("retention.ms".to_owned(), "5".to_owned())]);
    let mut take = || used.take(&three(), (ResourceType::Topic, "t", 1), &BTreeMap::new(), &one);
    assert_eq!(take(), Ok(()));
    assert_eq!(take().unwrap_err().code, ErrorCode::PolicyViolation);
}

#[test]
fn short_changes_of_long_lists_count_with_the_length_of_the_lists() {
    const TAGS: &str = "streams.rack.aware.assignment.tags";
    let long = ConfigRecord {
        resource_type: ResourceType::Group.into(),
        name: TAGS.to_owned(),
        value: Some("t".repeat(900_000)),
        ..Default::default()
    };
    let groups = || (0..11).map(|number| format!("g{number}"));
    let records =
        groups().map(|resource_name| record(Record::Config(ConfigRecord { resource_name, ..long.clone() })));
    let image = next(&three(), &records.collect::<Vec<_>>());
    let operation = proto::ConfigOperation::Append.into();
    let changes = vec![proto::ConfigChange { name: TAGS.to_owned(), operation, value: Some("u".to_owned()) }];
    let alteration = |resource_name| proto::ConfigAlteration {
        resource_type: long.resource_type,
        resource_name,
        changes: changes.clone(),
    };
    let resources = groups().map(alteration).collect();
    let command = proto::AlterConfigs { validate_only: true, replace_all: false, resources };
    let (Reply::AlterConfigs(reply), _) = run(&image, Command::AlterConfigs(command)) else { panic!() };
    let unchecked: Vec<_> = reply.resources.iter().map(|one| one.message.ends_with("split it")).collect();
    assert_eq!(unchecked, [[false; 9].as_slice(), &[true; 2]].concat());
}

/// To find the name that was meant takes long, and one request has room for very many mistakes.
#[test]
fn names_are_suggested_for_the_first_mistakes_of_a_request_only() {
    let alteration = |number: usize| proto::ConfigAlteration {
        resource_type: ResourceType::Group.into(),
        resource_name: format!("g{number}"),
        changes: vec![proto::ConfigChange {
            name: "consumer.session.timeout.m".to_owned(),
            operation: SET,
            value: Some("50000".to_owned()),
        }],
    };
    let command = |count: usize| {
        let resources = (0..count).map(alteration).collect();
        Command::AlterConfigs(proto::AlterConfigs { validate_only: false, replace_all: false, resources })
    };
    let (Reply::AlterConfigs(altered), _) = run(&three(), command(RESOURCES_MAX)) else { panic!() };
    let topics = (0..100).map(|at| with_config(&format!("t{at}"), "retention.m", Some("5"))).collect();
    let created: Vec<_> = create(&three(), topics).0.into_iter().map(|one| one.message).collect();
    let altered: Vec<_> = altered.resources.into_iter().map(|one| one.message).collect();
    for messages in [altered, created] {
        assert!(messages.iter().all(|message| message.starts_with("Unknown config name: ")));
        assert_eq!(messages.iter().filter(|message| message.contains("did you mean")).count(), 10);
    }
    let refused = decide_with(&three(), &BTreeMap::new(), command(RESOURCES_MAX + 1)).unwrap_err();
    assert_eq!(refused.code, ErrorCode::PolicyViolation);
}

#[test]
fn a_lower_minimum_of_in_sync_replicas_takes_the_eligible_replicas_away_in_the_same_entry() {
    let image = created(&three(), assigned("t", &[(0, &[1, 2, 3])]));
    let (_, image) =
        alter(&image, ResourceType::Topic, "t", false, &[(SET, "min.insync.replicas", Some("2"))]);
    let image = fenced(&fenced(&image, 3), 2);
    assert_eq!(partition(&image, "t", 0).eligible_leader_replicas, ids(&[2]));
    let (answer, image) =
        alter(&image, ResourceType::Topic, "t", false, &[(SET, "min.insync.replicas", Some("1"))]);
    assert_eq!(answer, ErrorCode::None);
    assert!(partition(&image, "t", 0).eligible_leader_replicas.is_empty());
}

/// The image after a broker's lease was over.
pub(super) fn fenced(image: &MetadataImage, id: i32) -> MetadataImage {
    let (id, properties) = (BrokerId(id), BTreeMap::new());
    let epoch = image.broker(id).unwrap().epoch;
    after(image, &super::fence(Situation { image, properties: &properties, seed: 1 }, id, epoch))
}

pub(super) fn unfenced(image: &MetadataImage, id: i32) -> MetadataImage {
    let (id, properties) = (BrokerId(id), BTreeMap::new());
    let epoch = image.broker(id).unwrap().epoch;
    let image = after(image, &unfence(Situation { image, properties: &properties, seed: 1 }, id, epoch));
    after(&image, &elect_leaderless(Situation { image: &image, properties: &properties, seed: 1 }))
}

pub(super) fn alteration(image: &MetadataImage, isr: &[(i32, i64)]) -> proto::PartitionAlteration {
    let old = partition(image, "t", 0);
    proto::PartitionAlteration {
        topic_id: id_of(image, "t"),
        partition: 0,
        leader_epoch: old.leader_epoch.0,
        partition_epoch: old.partition_epoch.0,
        isr: isr
            .iter()
            .map(|(broker_id, broker_epoch)| proto::IsrMember {
                broker_id: *broker_id,
                broker_epoch: *broker_epoch,
            })
            .collect(),
        recovering: false,
    }
}

pub(super) fn alter_partition(
    image: &MetadataImage,
    asked: proto::PartitionAlteration,
) -> (ErrorCode, MetadataImage) {
    let command = proto::AlterPartitions { broker_id: 1, broker_epoch: 1, partitions: vec![asked] };
    match run(image, Command::AlterPartitions(command)) {
        (Reply::AlterPartitions(reply), image) => (code(reply.partitions[0].error_code), image),
        other => panic!("{other:?}"),
    }
}
