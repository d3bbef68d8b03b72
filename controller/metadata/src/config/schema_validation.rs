//! Whether the records of a topic must name a registered schema. The settings have the names of Confluent Server, and those of Redpanda.

use ottla_proto::metadata::ResourceType;

use crate::image::MetadataImage;

/// Under which subject a schema has to be registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    Topic,
    /// The full name of the record's type.
    Record,
    /// `TOPIC-` and that name.
    TopicRecord,
}

/// What a topic demands. `None`: that part of a record can be anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SchemaValidation {
    /// Of keys.
    pub key: Option<SubjectStrategy>,
    /// Of values.
    pub value: Option<SubjectStrategy>,
}

impl SchemaValidation {
    /// `None`: the topic demands nothing. Either name of a setting turns the check on.
    pub fn of(image: &MetadataImage, topic: &str) -> Option<Self> {
        let set = image.config(ResourceType::Topic, topic)?;
        let strategy = |switches: [&str; 2], classes: [&str; 2]| {
            switches
                .into_iter()
                .filter_map(|name| set.get(name))
                .find(|value| value.eq_ignore_ascii_case("true"))?;
            let class = classes.into_iter().find_map(|name| set.get(name));
            Some(match class.and_then(|class| class.rsplit('.').next()) {
                Some("RecordNameStrategy") => SubjectStrategy::Record,
                Some("TopicRecordNameStrategy") => SubjectStrategy::TopicRecord,
                _ => SubjectStrategy::Topic,
            })
        };
        let key = strategy(
            ["confluent.key.schema.validation", "redpanda.key.schema.id.validation"],
            ["confluent.key.subject.name.strategy", "redpanda.key.subject.name.strategy"],
        );
        let value = strategy(
            ["confluent.value.schema.validation", "redpanda.value.schema.id.validation"],
            ["confluent.value.subject.name.strategy", "redpanda.value.subject.name.strategy"],
        );
        key.or(value).map(|_| Self { key, value })
    }
}
