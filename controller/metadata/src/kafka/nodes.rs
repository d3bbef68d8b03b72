//! Follows the records about Kafka's brokers. They register again in the new cluster, but a take-over must know which of them to
//! wait for, and when each of them last started.

use std::collections::BTreeMap;

use ottla_proto::take_over::KafkaBroker;
use ottla_wire::persisted::{
    BrokerRegistrationChangeRecord, Persisted, RegisterBrokerRecord, UnfenceBrokerRecord,
    UnregisterBrokerRecord, ZkMigrationStateRecord,
};

use super::{Body, KafkaRecordError};

/// In a change of a registration: the broker is no longer fenced.
const UNFENCED: i8 = -1;
/// States of the migration from ZooKeeper in which the log has all metadata: there never was one, or it is finished.
const WITHOUT_ZOOKEEPER: [i8; 2] = [0, 3];

/// What the log says about the nodes.
#[derive(Debug, Clone, Default)]
pub(super) struct Nodes {
    /// Those that are registered.
    pub(super) brokers: BTreeMap<i32, KafkaBroker>,
    /// A migration from ZooKeeper has begun and is not finished.
    pub(super) uses_zookeeper: bool,
}

impl Nodes {
    /// Takes in a record; `false`: it is about something else.
    pub(super) fn apply(&mut self, body: &Body<'_>) -> Result<bool, KafkaRecordError> {
        match i16::try_from(body.kind).unwrap_or(-1) {
            RegisterBrokerRecord::TYPE => {
                let record: RegisterBrokerRecord = body.decode()?;
                let broker = KafkaBroker {
                    broker_id: record.broker_id,
                    broker_epoch: record.broker_epoch,
                    has_served: !record.fenced,
                };
                self.brokers.insert(record.broker_id, broker);
            }
            UnregisterBrokerRecord::TYPE => {
                self.brokers.remove(&body.decode::<UnregisterBrokerRecord>()?.broker_id);
            }
            UnfenceBrokerRecord::TYPE => self.unfence(body.decode::<UnfenceBrokerRecord>()?.id),
            BrokerRegistrationChangeRecord::TYPE => {
                let record: BrokerRegistrationChangeRecord = body.decode()?;
                if record.fenced == UNFENCED {
                    self.unfence(record.broker_id);
                }
            }
            ZkMigrationStateRecord::TYPE => {
                let record: ZkMigrationStateRecord = body.decode()?;
                self.uses_zookeeper = !WITHOUT_ZOOKEEPER.contains(&record.zk_migration_state);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn unfence(&mut self, id: i32) {
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.has_served = true;
        }
    }
}
