//! Creates topics for all requests that can do so. It counts the new topics against the client's quota
//! (`controller_mutation_rate`) before it asks the controller.

use std::time::Duration;

use ottla_api::context::BrokerContext;
use ottla_api::quotas::changes;
use ottla_metadata::config::get_i32;
use ottla_proto::controller as proto;
use ottla_wire::error_code::ErrorCode;

use super::Call;
use super::forward::{Requester, submit_for_cluster, submit_in_turn};

/// Topics that may be made.
pub(super) struct TopicCreation {
    command: proto::CreateTopics,
    /// `None`: the cluster itself, which waits for no turn.
    requester: Option<Requester>,
}

/// What a client's quota leaves of the topics that it wants.
pub(super) struct WithinQuota {
    pub(super) creation: TopicCreation,
    /// Names of those that are too many.
    pub(super) refused: Vec<String>,
    /// How long the client is to be quiet.
    pub(super) throttle_time_ms: i32,
}

impl TopicCreation {
    /// Of topics that the cluster needs for itself: nobody's quota counts.
    pub(super) fn of_cluster(topics: Vec<proto::NewTopic>) -> Self {
        Self { command: proto::CreateTopics { validate_only: false, topics }, requester: None }
    }

    /// Of topics that a client wants. `is_strict`: those above its quota are refused; a client that does not know the refusal is only
    /// slowed down (KIP-599).
    pub(super) fn of_client(
        context: &BrokerContext,
        call: &Call,
        is_strict: bool,
        mut command: proto::CreateTopics,
    ) -> WithinQuota {
        let (mut refused, requester) = (Vec::new(), Some(Requester::from(call)));
        if command.validate_only {
            return WithinQuota { creation: Self { command, requester }, refused, throttle_time_ms: 0 };
        }
        let default = get_i32(&context.options.properties, "num.partitions");
        let mut mutations = context.quotas.mutations(&call.principal, call.client_name(), is_strict);
        command.topics.retain(|topic| {
            let is_admitted = mutations.try_take(changes::of_new_topic(topic, default));
            if !is_admitted {
                refused.push(topic.name.clone());
            }
            is_admitted
        });
        WithinQuota {
            creation: Self { command, requester },
            refused,
            throttle_time_ms: mutations.throttle_time_ms(),
        }
    }

    /// Has the controller make them and waits until this broker knows them; one outcome for each.
    pub(super) async fn submit(
        self,
        context: &BrokerContext,
        patience: Duration,
    ) -> Result<Vec<proto::CreatedTopic>, (ErrorCode, String)> {
        if self.command.topics.is_empty() {
            return Ok(Vec::new());
        }
        let reply = match &self.requester {
            Some(requester) => submit_in_turn(context, requester, self.command, patience).await,
            None => submit_for_cluster(context, self.command, patience).await,
        };
        Ok(reply?.topics)
    }
}
