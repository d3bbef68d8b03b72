//! Shared code of the requests to share coordinators: only brokers can send them, and each share-partition gets its own result
//! with an error code and a message.

use std::sync::Arc;

use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_coordinator::share_state::{Command, ReadState, ShareKey};
use ottla_coordinator_runtime::share::Refused;
use ottla_security::asker::Asker;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use uuid::Uuid;

use super::Call;

/// A request for the state of a group's share-partitions.
pub(super) struct StateRequest {
    context: Arc<BrokerContext>,
    permitted: Result<(), ErrorCode>,
    group_id: Text,
    owner: Option<Asker>,
}

impl StateRequest {
    pub(super) fn new(context: &Arc<BrokerContext>, call: &Call, group_id: Text) -> Self {
        let context = Arc::clone(context);
        let permitted = context.access(call).cluster(Operation::ClusterAction);
        Self { context, permitted, group_id, owner: None }
    }

    /// For the client that the sending broker has named. States that grow need that client's memory.
    pub(super) fn with_owner(self, owner: Option<&Text>) -> Self {
        Self { owner: owner.map(|owner| Asker::from_broker(owner)), ..self }
    }

    /// Has a command decided; what was read, if it reads.
    pub(super) async fn decide(
        &self,
        topic_id: Uuid,
        partition: i32,
        command: &Command,
    ) -> Result<ReadState, Refused> {
        let key = self.key(topic_id, partition)?;
        Ok(self
            .context
            .share
            .coordinators
            .submit(&key, command, self.owner.as_ref())
            .await?
            .unwrap_or_default())
    }

    pub(super) async fn summary(&self, topic_id: Uuid, partition: i32) -> Result<ReadState, Refused> {
        self.context.share.coordinators.summary(&self.key(topic_id, partition)?).await
    }

    fn key(&self, topic_id: Uuid, partition: i32) -> Result<ShareKey, Refused> {
        self.permitted?;
        Ok(ShareKey { group_id: self.group_id.clone(), topic_id, partition })
    }
}

/// The code and the words of an outcome that brings nothing else.
pub(super) fn told<T>(outcome: Result<T, Refused>) -> (i16, Option<Text>) {
    match outcome {
        Ok(_) => (ErrorCode::None.code(), None),
        Err(refused) => (refused.error.code(), Some(refused.message)),
    }
}
