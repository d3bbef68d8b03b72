//! A cluster that exists only as metadata. The decisions are the controller's own, in the order in which it would make them.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_metadata::decide::{self, BACKGROUND_PARTITIONS_MAX, RegistrationDecision, Situation};
use ottla_metadata::image::{BrokerEpoch, BrokerId, LogIndex, MetadataImage, TopicId};
use ottla_proto::controller as proto;
use ottla_proto::controller::command::Command;
use ottla_proto::metadata::{Endpoint, LastStop, MetadataRecord, RegisterBrokerRecord, ResourceType};

pub(crate) const LISTENER: &str = "PLAINTEXT";
/// A leader proposes at most so many ISRs in one command.
const PROPOSALS_MAX: usize = 1_000;

/// A partition's topic and number.
pub(crate) type Key = (TopicId, i32);

#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) image: MetadataImage,
    properties: BTreeMap<String, String>,
}

/// Spreads numbers as if they were random.
pub(crate) fn scramble(number: u64) -> u64 {
    let mixed = (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 31)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 8
}

impl Cluster {
    /// Brokers in three racks, and topics with three replicas.
    pub(crate) fn new(brokers: i32, topics: i32, topic_partitions: i32) -> Self {
        let properties = BTreeMap::from([("ottla.broker.replicas.max".to_owned(), i32::MAX.to_string())]);
        let mut cluster = Self { image: MetadataImage::default(), properties };
        cluster.commit(&decide::default_features());
        for id in (0..brokers).map(BrokerId) {
            cluster.register(id);
            cluster.unfence(id);
        }
        for topic in 0..topics {
            cluster.create_topic(&format!("topic-{topic}"), topic_partitions);
        }
        cluster
    }

    fn situation(&self) -> Situation<'_> {
        let seed = scramble(self.image.index().0.unsigned_abs());
        Situation { image: &self.image, properties: &self.properties, seed }
    }

    /// Each decision is an entry of its own.
    fn commit(&mut self, records: &[MetadataRecord]) {
        if !records.is_empty() {
            self.image = self.image.apply(LogIndex(self.image.index().0 + 1), records).unwrap().0;
        }
    }

    fn command(&mut self, command: Command) {
        let decision = decide::decide(self.situation(), &command).unwrap();
        assert!(!decision.records.is_empty(), "{:?}", decision.reply);
        self.commit(&decision.records);
    }

    fn epoch(&self, id: BrokerId) -> BrokerEpoch {
        self.image.broker(id).map_or(BrokerEpoch::UNKNOWN, |broker| broker.epoch)
    }

    pub(crate) fn create_topic(&mut self, name: &str, partitions: i32) {
        let topic = proto::NewTopic {
            name: name.to_owned(),
            partitions,
            replication_factor: 3,
            ..Default::default()
        };
        self.command(Command::CreateTopics(proto::CreateTopics {
            validate_only: false,
            topics: vec![topic],
        }));
    }

    pub(crate) fn set_config(&mut self, kind: ResourceType, resource: &str, name: &str, value: &str) {
        let change = proto::ConfigChange {
            name: name.to_owned(),
            operation: proto::ConfigOperation::Set.into(),
            value: Some(value.to_owned()),
        };
        let resources = vec![proto::ConfigAlteration {
            resource_type: kind.into(),
            resource_name: resource.to_owned(),
            changes: vec![change],
        }];
        self.command(Command::AlterConfigs(proto::AlterConfigs { resources, ..Default::default() }));
    }

    pub(crate) fn register(&mut self, id: BrokerId) {
        let endpoint = Endpoint {
            name: LISTENER.to_owned(),
            host: format!("broker-{id}.example.com"),
            port: 9092,
            security_protocol: LISTENER.to_owned(),
        };
        let registration = RegisterBrokerRecord {
            broker_id: id.0,
            incarnation_id: Bytes::copy_from_slice(&i128::from(self.image.index().0).to_be_bytes()),
            endpoints: vec![endpoint],
            rack: format!("rack-{}", id.0 % 3),
            last_stop: LastStop::Clean.into(),
            features: ottla_metadata::features::own_ranges(),
            ..Default::default()
        };
        let request = proto::RegisterBrokerRequest {
            cluster_id: String::new(),
            registration: Some(registration),
            previous_broker_epoch: self.epoch(id).0,
        };
        match decide::register(self.situation(), &request, false).unwrap() {
            RegistrationDecision::Register(records) => self.commit(&records),
            RegistrationDecision::Already(_) => panic!("broker {id} has started again"),
        }
    }

    pub(crate) fn shut_down(&mut self, id: BrokerId) {
        self.commit(&decide::set_controlled_shutdown(self.situation(), id, self.epoch(id)));
    }

    pub(crate) fn fence(&mut self, id: BrokerId) {
        self.commit(&decide::fence(self.situation(), id, self.epoch(id)));
        self.in_parts(decide::elect_leaderless);
    }

    pub(crate) fn unfence(&mut self, id: BrokerId) {
        self.commit(&decide::unfence(self.situation(), id, self.epoch(id)));
        self.in_parts(decide::elect_leaderless);
    }

    pub(crate) fn rebalance(&mut self) {
        self.in_parts(decide::rebalance_preferred);
    }

    fn in_parts(&mut self, chore: fn(Situation<'_>) -> Vec<MetadataRecord>) {
        loop {
            let records = chore(self.situation());
            self.commit(&records);
            if records.len() < BACKGROUND_PARTITIONS_MAX {
                return;
            }
        }
    }

    /// The partitions that have a replica on one of the brokers.
    pub(crate) fn partitions_on(&self, brokers: &[BrokerId]) -> Vec<Key> {
        let mut keys = Vec::new();
        for topic in self.image.topics() {
            for (index, partition) in (0..).zip(&topic.partitions) {
                if partition.replicas.iter().any(|id| brokers.binary_search(id).is_ok()) {
                    keys.push((topic.id, index));
                }
            }
        }
        keys
    }

    /// The leaders of these partitions take all replicas back into the ISR.
    pub(crate) fn grow_isrs(&mut self, keys: &[Key]) {
        let mut by_leader: BTreeMap<BrokerId, Vec<Key>> = BTreeMap::new();
        for (topic, index) in keys {
            let leader = self.image.partition(*topic, *index).unwrap().leader.unwrap();
            by_leader.entry(leader).or_default().push((*topic, *index));
        }
        for (leader, keys) in by_leader {
            for keys in keys.chunks(PROPOSALS_MAX) {
                self.command(Command::AlterPartitions(proto::AlterPartitions {
                    broker_id: leader.0,
                    broker_epoch: self.epoch(leader).0,
                    partitions: keys.iter().map(|key| self.proposal(*key)).collect(),
                }));
            }
        }
    }

    fn proposal(&self, (topic, index): Key) -> proto::PartitionAlteration {
        let partition = self.image.partition(topic, index).unwrap();
        let member = |id: &BrokerId| proto::IsrMember { broker_id: id.0, broker_epoch: self.epoch(*id).0 };
        proto::PartitionAlteration {
            topic_id: Bytes::copy_from_slice(topic.0.as_bytes()),
            partition: index,
            leader_epoch: partition.leader_epoch.0,
            partition_epoch: partition.partition_epoch.0,
            isr: partition.replicas.iter().map(member).collect(),
            recovering: false,
        }
    }

    /// Whether all replicas are in sync, and the preferred ones lead.
    pub(crate) fn is_healthy(&self) -> bool {
        self.image.topics().flat_map(|topic| &topic.partitions).all(|partition| {
            partition.isr.len() == partition.replicas.len()
                && partition.leader == partition.replicas.first().copied()
        })
    }
}
