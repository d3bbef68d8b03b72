//! Settings of tiered topics, and the folders that are left to delete.

use ottla_proto::controller::command::Command;
use ottla_proto::controller::command_reply::Reply;
use ottla_proto::metadata::ResourceType;

use super::tests::{SET, after, alter, code, decide_with, properties, run, three, topic};
use super::*;
use crate::tier::{current_generation, folders_to_delete};

const ON: (&str, &str) = ("remote.storage.enable", "true");

fn create(name: &str, settings: &[(&str, &str)]) -> (ErrorCode, MetadataImage) {
    let config = |(name, value): &(&str, &str)| proto::ConfigValue {
        name: (*name).into(),
        value: Some((*value).into()),
    };
    let topics =
        vec![proto::NewTopic { configs: settings.iter().map(config).collect(), ..topic(name, 1, 1) }];
    let command = Command::CreateTopics(proto::CreateTopics { topics, ..Default::default() });
    let decision =
        decide_with(&three(), &properties(&[("remote.log.storage.system.enable", "true")]), command).unwrap();
    let Reply::CreateTopics(reply) = decision.reply else { panic!() };
    (code(reply.topics[0].error_code), after(&three(), &decision.records))
}

#[test]
fn settings_that_contradict_each_other_are_refused() {
    let is_taken = |settings: &[(&str, &str)]| create("t", &[&[ON], settings].concat()).0 == ErrorCode::None;
    assert!(is_taken(&[
        ("retention.ms", "1000"),
        ("local.retention.ms", "1000"),
        ("remote.copy.lag.ms", "1000")
    ]));
    assert!(is_taken(&[
        ("retention.ms", "-1"),
        ("local.retention.ms", "-1"),
        ("remote.log.copy.disable", "true")
    ]));
    for wrong in [
        &[("cleanup.policy", "delete,compact")][..],
        &[("retention.ms", "1000"), ("local.retention.ms", "1001")],
        &[("retention.bytes", "1000"), ("local.retention.bytes", "-1")],
        &[("remote.log.copy.disable", "true"), ("local.retention.ms", "5")],
        &[("local.retention.bytes", "10"), ("remote.copy.lag.bytes", "11")],
    ] {
        assert!(!is_taken(wrong), "{wrong:?}");
    }
    assert_eq!(create("_schemas", &[ON]).0, ErrorCode::InvalidConfig);
}

#[test]
fn folders_stay_noted_until_a_broker_has_deleted_them() {
    let folders = |image: &MetadataImage| folders_to_delete(image).map(str::to_owned).collect::<Vec<_>>();
    let (_, image) = create("t", &[ON]);
    let id = image.topic_by_name("t").unwrap().id.0.simple().to_string();
    assert_eq!(current_generation(&image, "t"), Some(0));

    let off = (SET, ON.0, Some("false"));
    assert_eq!(alter(&image, ResourceType::Topic, "t", false, &[off]).0, ErrorCode::InvalidConfig);
    assert_eq!(alter(&image, ResourceType::Topic, "t", true, &[]).0, ErrorCode::InvalidConfig);
    let confirmed = [off, (SET, "remote.log.delete.on.disable", Some("true"))];
    let (_, image) = alter(&image, ResourceType::Topic, "t", false, &confirmed);
    assert_eq!((current_generation(&image, "t"), folders(&image)), (None, vec![format!("{id}/0")]));

    let topics = vec![proto::TopicName { name: "t".to_owned(), ..Default::default() }];
    let (_, image) = run(&image, Command::DeleteTopics(proto::DeleteTopics { topics }));
    assert_eq!(folders(&image), [id.clone(), format!("{id}/0")]);
    let (records, brokers) = image.to_records();
    let restored = MetadataImage::from_records(image.index(), &records, &brokers).unwrap();
    let report = proto::ReportDeletedFolders { folders: folders(&restored) };
    let (_, image) = run(&restored, Command::ReportDeletedFolders(report));
    assert_eq!(image.config_resources(ResourceType::Tier).count(), 0);
}
