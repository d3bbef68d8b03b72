//! Moves partitions, elects leaders, changes features, and removes brokers from the cluster.

use ottla_metadata::features::SUPPORTED;
use ottla_proto::admin as proto;
use ottla_proto::controller;
use ottla_security::Principal;
use ottla_wire::error_code::ErrorCode;
use tonic::Status;

use super::{AdminService, given, grpc_code, status, too_much};

/// Kafka's numbers of how a feature may change.
const UPGRADE: i32 = 1;
const SAFE_DOWNGRADE: i32 = 2;

fn code_of(code: i32) -> ErrorCode {
    i16::try_from(code).map_or(ErrorCode::UnknownServerError, ErrorCode::from_code)
}

fn results(outcomes: Vec<controller::ElectedLeader>) -> proto::PartitionResults {
    let partitions = outcomes.into_iter().map(|outcome| proto::PartitionResult {
        topic: outcome.topic,
        partition: outcome.partition,
        error_code: outcome.error_code,
        error: code_of(outcome.error_code).name().to_owned(),
        message: outcome.message,
    });
    proto::PartitionResults { partitions: partitions.collect() }
}

impl AdminService {
    pub(super) async fn move_all(
        &self,
        by: &Principal,
        request: proto::MovePartitionsRequest,
    ) -> Result<proto::PartitionResults, Status> {
        let partitions = request.partitions.into_iter().map(|asked| controller::Reassignment {
            topic: asked.topic,
            partition: asked.partition,
            cancel: asked.cancel,
            replicas: asked.brokers,
        });
        let command = controller::AlterReassignments {
            allow_replication_factor_change: true,
            partitions: partitions.collect(),
        };
        let reply = self.submit(by, command).await?;
        Ok(results(reply.partitions))
    }

    pub(super) async fn elect(
        &self,
        by: &Principal,
        request: proto::ElectLeadersRequest,
    ) -> Result<proto::PartitionResults, Status> {
        if request.unclean && request.partitions.is_empty() {
            let hint = "specify the partitions whose records you are willing to lose";
            return Err(too_much("an unclean election requires a list of partitions", hint));
        }
        let partitions = request
            .partitions
            .into_iter()
            .map(|asked| controller::TopicPartition { topic: asked.topic, partition: asked.partition });
        let command = controller::ElectLeaders { unclean: request.unclean, partitions: partitions.collect() };
        let reply = self.submit(by, command).await?;
        Ok(results(reply.partitions))
    }

    pub(super) fn features(&self) -> proto::DescribeFeaturesReply {
        let image = self.image.current();
        let features = SUPPORTED.iter().map(|feature| proto::Feature {
            name: feature.name.to_owned(),
            level: image.feature_level(feature.name).into(),
            level_min: feature.level_min.into(),
            level_max: feature.level_max.into(),
        });
        proto::DescribeFeaturesReply { features: features.collect() }
    }

    pub(super) async fn set_feature(
        &self,
        by: &Principal,
        request: proto::UpdateFeatureRequest,
    ) -> Result<proto::UpdateFeatureReply, Status> {
        let command = controller::UpdateFeatures {
            validate_only: request.validate_only,
            updates: vec![controller::FeatureUpdate {
                name: request.name,
                level_max: given(request.level, "level")?,
                upgrade_type: if request.downgrade { SAFE_DOWNGRADE } else { UPGRADE },
            }],
            ..controller::UpdateFeatures::default()
        };
        let reply = self.submit(by, command).await?;
        match reply.features.into_iter().find(|feature| feature.error_code != 0) {
            None => Ok(proto::UpdateFeatureReply {}),
            Some(failed) => {
                let code = code_of(failed.error_code);
                let hint = "'ottla feature list' shows the available levels";
                Err(status(grpc_code(code), code, &failed.message, hint))
            }
        }
    }

    pub(super) async fn forget_broker(
        &self,
        by: &Principal,
        broker_id: i32,
    ) -> Result<proto::UnregisterBrokerReply, Status> {
        let command = controller::UnregisterBroker { broker_id };
        self.submit(by, command).await?;
        Ok(proto::UnregisterBrokerReply {})
    }
}
