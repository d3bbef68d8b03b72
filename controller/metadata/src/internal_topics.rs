//! The cluster's internal topics: their names, and how they are created when they are needed.

use std::collections::BTreeMap;

use ottla_proto::controller as proto;

/// Committed offsets and consumer groups.
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// Transactions.
pub const TRANSACTION_STATE: &str = "__transaction_state";

/// What share groups have of partitions.
pub const SHARE_GROUP_STATE: &str = "__share_group_state";

/// The schema registry. For clients, it is a normal topic: they can mirror it, and another registry can use it.
pub const SCHEMAS: &str = "_schemas";

/// Whether clients are to treat a topic as internal.
pub fn is_internal(name: &str) -> bool {
    [CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE].contains(&name)
}

/// Whether groups, transactions or the schema registry need a topic. They must get it, whatever other topics users have created.
pub fn is_needed_by_cluster(name: &str) -> bool {
    is_internal(name) || name == SCHEMAS
}

/// The command that creates a topic on demand, with the counts and configs that its kind needs. `properties` are those of the node.
pub fn new_topic(properties: &BTreeMap<String, String>, name: &str) -> proto::NewTopic {
    let property =
        |key: &str, default: &str| properties.get(key).map_or(default, String::as_str).trim().to_owned();
    let number = |key: &str, default: i32| property(key, "").parse().unwrap_or(default);
    if name == CONSUMER_OFFSETS {
        let configs = [
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "producer".to_owned()),
            ("segment.bytes", property("offsets.topic.segment.bytes", "104857600")),
        ];
        return proto::NewTopic {
            name: name.to_owned(),
            partitions: number("offsets.topic.num.partitions", 50),
            replication_factor: number("offsets.topic.replication.factor", 3),
            assignments: Vec::new(),
            configs: configs
                .into_iter()
                .map(|(name, value)| proto::ConfigValue { name: name.to_owned(), value: Some(value) })
                .collect(),
        };
    }
    if name == TRANSACTION_STATE {
        let configs = [
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "uncompressed".to_owned()),
            ("unclean.leader.election.enable", "false".to_owned()),
            ("min.insync.replicas", property("transaction.state.log.min.isr", "2")),
            ("segment.bytes", property("transaction.state.log.segment.bytes", "104857600")),
        ];
        return proto::NewTopic {
            name: name.to_owned(),
            partitions: number("transaction.state.log.num.partitions", 50),
            replication_factor: number("transaction.state.log.replication.factor", 3),
            assignments: Vec::new(),
            configs: configs
                .into_iter()
                .map(|(name, value)| proto::ConfigValue { name: name.to_owned(), value: Some(value) })
                .collect(),
        };
    }
    if name == SHARE_GROUP_STATE {
        let configs = [
            // Not compacted: the share coordinator deletes what lies before its snapshots.
            ("cleanup.policy", "delete".to_owned()),
            ("compression.type", "uncompressed".to_owned()),
            ("min.insync.replicas", property("share.coordinator.state.topic.min.isr", "2")),
            ("retention.ms", "-1".to_owned()),
            ("segment.bytes", property("share.coordinator.state.topic.segment.bytes", "104857600")),
        ];
        return proto::NewTopic {
            name: name.to_owned(),
            partitions: number("share.coordinator.state.topic.num.partitions", 50),
            replication_factor: number("share.coordinator.state.topic.replication.factor", 3),
            assignments: Vec::new(),
            configs: configs
                .into_iter()
                .map(|(name, value)| proto::ConfigValue { name: name.to_owned(), value: Some(value) })
                .collect(),
        };
    }
    if name == SCHEMAS {
        return schemas_topic(number("offsets.topic.replication.factor", 3));
    }
    proto::NewTopic {
        name: name.to_owned(),
        partitions: -1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: Vec::new(),
    }
}

/// The command that creates [`SCHEMAS`] with three replicas, or with one on each broker of a smaller cluster.
pub fn schemas_topic(brokers: i32) -> proto::NewTopic {
    let configs = [
        ("cleanup.policy", "compact"),
        ("unclean.leader.election.enable", "false"),
        ("min.insync.replicas", if brokers >= 3 { "2" } else { "1" }),
    ];
    proto::NewTopic {
        name: SCHEMAS.to_owned(),
        partitions: 1,
        replication_factor: brokers.clamp(1, 3),
        assignments: Vec::new(),
        configs: configs
            .into_iter()
            .map(|(name, value)| proto::ConfigValue { name: name.to_owned(), value: Some(value.to_owned()) })
            .collect(),
    }
}
