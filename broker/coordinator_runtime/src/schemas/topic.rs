//! Finds the leader of `_schemas`, and passes changes on to it. The first change creates the topic.

use std::time::Duration;

use bytes::Bytes;
use ottla_link::Decided;
use ottla_metadata::config::TopicConfig;
use ottla_metadata::internal_topics::{SCHEMAS, schemas_topic};
use ottla_proto::controller as proto;
use ottla_registry::{Reason, Refusal};
use ottla_wire::between_brokers::{Body, ChangeSchemas, SchemasChanged};
use ottla_wire::error_code::ErrorCode;
use uuid::Uuid;

use super::{REQUEST_TIMEOUT, SchemaService};

/// Who leads `_schemas-0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Leadership {
    pub(super) topic_id: Uuid,
    pub(super) leader: Option<i32>,
}

/// Nothing was written, so the request can be tried again.
pub(super) fn no_leader() -> Refusal {
    Reason::NoLeader.because("The topic _schemas has no leader at the moment")
}

pub(super) fn leader_lost() -> Refusal {
    Reason::LeaderLost.because("The leader of _schemas did not finish the change; it may still take effect")
}

impl SchemaService {
    pub(super) fn broker_id(&self) -> i32 {
        self.foundation.replicas.shared().options.broker_id.0
    }

    /// `None`: the topic does not exist, as far as this broker knows.
    pub(super) fn leadership(&self) -> Option<Leadership> {
        let image = self.foundation.image.current();
        let topic = image.topic_by_name(SCHEMAS)?;
        let leader = topic.partitions.first()?.leader.map(|leader| leader.0);
        Some(Leadership { topic_id: topic.id.into(), leader })
    }

    /// Whether the topic exists.
    pub fn has_topic(&self) -> bool {
        self.leadership().is_some()
    }

    /// Whether this broker makes the changes.
    pub fn leads(&self) -> bool {
        self.leadership().is_some_and(|leadership| leadership.leader == Some(self.broker_id()))
    }

    /// Waits for a leader's answer until another broker leads: the old one may never answer.
    pub(super) async fn during<T>(
        &self,
        leadership: Leadership,
        answer: impl Future<Output = T>,
    ) -> Option<T> {
        let mut images = self.foundation.image.watch();
        let replaced =
            async { while self.leadership() == Some(leadership) && images.changed().await.is_ok() {} };
        tokio::select! {
            biased;
            answer = answer => Some(answer),
            () = replaced => None,
        }
    }

    /// Sends a change to the leader, at most once.
    pub async fn forward(&self, change: &ChangeSchemas) -> Result<Bytes, Refusal> {
        let leadership = self.leadership().ok_or_else(no_leader)?;
        let leader = leadership.leader.ok_or_else(no_leader)?;
        let asking =
            self.peers.ask_once(None, &self.foundation.replicas, leader, change, SchemasChanged::read);
        match self.during(leadership, asking).await {
            Some(Ok(SchemasChanged { error_code: 0, body })) => Ok(body),
            Some(Ok(SchemasChanged { error_code: code, body })) => {
                Err(Refusal { code, message: String::from_utf8_lossy(&body).into_owned() })
            }
            Some(Err(error)) if error.is_unsent() => Err(no_leader()),
            _ => Err(leader_lost()),
        }
    }

    /// Creates the topic, unless another broker is faster.
    pub async fn create_topic(&self) -> Result<(), Refusal> {
        let foundation = &self.foundation;
        let topic =
            schemas_topic(i32::try_from(foundation.image.current().brokers().count()).unwrap_or(i32::MAX));
        let command = proto::CreateTopics { validate_only: false, topics: vec![topic] };
        let failed =
            |why: String| Reason::LogFailed.because(format!("Cannot create the topic _schemas: {why}"));
        let decided = foundation.controller.submit(command, REQUEST_TIMEOUT).await;
        let Decided { reply: created, index, .. } = decided.map_err(|error| failed(error.to_string()))?;
        let exists = [0, i32::from(ErrorCode::TopicAlreadyExists.code())];
        if let Some(refused) = created.topics.into_iter().find(|topic| !exists.contains(&topic.error_code)) {
            return Err(failed(refused.message));
        }
        foundation.image.wait_for(index, REQUEST_TIMEOUT).await;
        Ok(())
    }

    fn topic_config(&self) -> TopicConfig {
        TopicConfig::effective(
            &self.foundation.image.current(),
            &self.foundation.properties,
            self.broker_id(),
            SCHEMAS,
        )
    }

    /// Whether compaction may have removed tombstones while this broker read nothing.
    pub(super) fn may_have_lost_tombstones(&self, absence: Duration) -> bool {
        absence > Duration::from_millis(self.topic_config().delete_retention_ms.unsigned_abs() / 2)
    }

    /// The topic's `max.message.bytes`. An error if somebody has set the topic up so that it would lose schemas.
    pub(super) fn batch_bytes_max(&self) -> Result<usize, Refusal> {
        let config = self.topic_config();
        if config.cleanup_policy.delete && (config.retention_ms >= 0 || config.retention_bytes >= 0) {
            return Err(Reason::LogFailed
                .because("The topic _schemas would delete old schemas: set its cleanup.policy to compact"));
        }
        Ok(usize::try_from(config.max_message_bytes).unwrap_or(0))
    }
}
