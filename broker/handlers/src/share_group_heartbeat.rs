//! ShareGroupHeartbeat 1: lets a member join a share group, stay in it and leave it, and tells the member what to read (KIP-932).
//!
//! If the group has never read a partition, its state is initialized at the share coordinator after the answer. The member gets
//! the partition with a later heartbeat.

use std::sync::Arc;

use futures_util::stream::StreamExt;
use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_coordinator::consumer_group::Partitions;
use ottla_coordinator::share_group::{
    Initialization, ShareHeartbeat, ShareHeartbeatReply, ShareStateChange, ShareStateCommand,
};
use ottla_coordinator::share_state::{Command as StateCommand, FIRST_RECORD, NO_START_OFFSET, ShareKey};
use ottla_coordinator_runtime::caller::Caller;
use ottla_link::log_limit::LogLimit;
use ottla_metadata::features::SHARE_VERSION;
use ottla_security::turns::Asker;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::ShareGroupHeartbeatRequest;
use ottla_wire::text::Text;

use super::groups::client_of;
use super::{Answer, Call};

/// Share-partitions of one group that are initialised at a time.
const QUESTIONS_AT_ONCE: usize = 32;
/// What an initialisation holds for each share-partition.
const PARTITION_BYTES: usize = 128;

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    call: Call,
    request: ShareGroupHeartbeatRequest,
) -> Answer {
    let context = Arc::clone(context);
    if context.image.current().feature_level(SHARE_VERSION) == 0 {
        return call.ready(&ShareHeartbeatReply::failed(ErrorCode::UnsupportedVersion).into_response());
    }
    let access = context.access(&call);
    let mut permitted = access.group(Operation::Read, &request.group_id);
    for topic in request.subscribed_topic_names.iter().flatten() {
        permitted = permitted.and_then(|()| access.topic(Operation::Describe, topic));
    }
    if let Err(code) = permitted {
        return call.ready(&ShareHeartbeatReply::failed(code).into_response());
    }
    let (group_id, asker) = (request.group_id.detached(), Asker::from(&call));
    let heartbeat = ShareHeartbeat::from_request(request, client_of(&call));
    let caller = call.caller.clone();
    let reply = context.groups.submit(&caller, heartbeat);
    call.waiting(async move {
        let mut reply = reply.await;
        if let Some(initialization) = reply.initialize.take() {
            // A few bytes of a request can ask for thousands of writes. What finds no place is asked for again by a later heartbeat.
            let bytes = initialization.partitions_count() * PARTITION_BYTES;
            if let Some(waiting) = context.initializations.wait_with(&asker, bytes) {
                let share = Arc::clone(&context.share);
                share.spawn(async move {
                    let _turn = context.initializations.take(&asker).await;
                    initialize(&context, &caller, group_id, initialization).await;
                    drop(waiting);
                });
            }
        }
        reply.into_response()
    })
}

/// Has the share coordinator keep share-partitions, and tells the group of those that it does.
async fn initialize(
    context: &BrokerContext,
    caller: &Caller,
    group_id: Text,
    initialization: Initialization,
) {
    let Initialization { state_epoch, by_reset, from_first_record } = initialization;
    let keys = |partitions: Partitions, start_offset: i64| {
        let keys = partitions.into_iter().flat_map(|(topic_id, numbers)| {
            let key = |partition| ShareKey { group_id: group_id.clone(), topic_id, partition };
            numbers.into_iter().map(key).collect::<Vec<ShareKey>>()
        });
        keys.map(|key| (key, start_offset)).collect::<Vec<_>>()
    };
    let all = [keys(by_reset, NO_START_OFFSET), keys(from_first_record, FIRST_RECORD)].concat();
    let questions = all.into_iter().map(|(key, start_offset)| async move {
        let command = StateCommand::Initialize { state_epoch, start_offset };
        let outcome = context.share.persist_for(caller, &key, &command).await;
        (key, outcome)
    });
    let outcomes: Vec<_> =
        futures_util::stream::iter(questions).buffer_unordered(QUESTIONS_AT_ONCE).collect().await;
    let mut initialized = Partitions::new();
    for (key, outcome) in outcomes {
        match outcome {
            Ok(()) => {
                initialized.entry(key.topic_id).or_default().insert(key.partition);
            }
            Err(refused) => {
                static FAILED: LogLimit = LogLimit::of_events();
                let (key, message) = (key.coordinator_key(), &*refused.message);
                if let Some(left_out) = FAILED.line(&key) {
                    tracing::warn!(key, error = %refused.error, message, left_out, "cannot initialize a share partition; trying again later");
                }
            }
        }
    }
    if initialized.is_empty() {
        return;
    }
    let change = ShareStateChange::Initialized { partitions: initialized, create: false };
    let command = ShareStateCommand { group_id: group_id.clone(), must_be_empty: false, change };
    let reply = context.groups.submit(caller, command).await;
    static UNTOLD: LogLimit = LogLimit::of_events();
    if reply != ErrorCode::None
        && let Some(left_out) = UNTOLD.line(&group_id)
    {
        tracing::warn!(
            group = &*group_id,
            ?reply,
            left_out,
            "cannot save which of the group's share partitions are initialized"
        );
    }
}
