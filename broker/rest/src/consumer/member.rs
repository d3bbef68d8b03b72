//! The task that keeps an instance in its group between requests: it joins, sends heartbeats, commits and leaves.
//!
//! It uses the classic protocol, because both classic groups and consumer groups (KIP-848) accept such members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_api::authorization::Operation;
use ottla_metadata::config::get_i32;
use ottla_metadata::internal_topics::is_internal;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{
    HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, SyncGroupRequest, leave_group_request,
};
use ottla_wire::text::Text;
use tokio::time::{Instant, sleep, timeout};

use super::assignment::{self, PartitionCounts};
use super::group::Generation;
use super::instance::ERRAND_MAX;
use super::{Instance, Subscription, TopicPartition};
use crate::client::{Client, retry};
use crate::error::{Code, RestError, Result};
use crate::limits::{RETRY_PAUSE, TOPICS_MAX};

/// If this node dies, the group waits so long for its instances.
const SESSION_TIMEOUT_MS: i32 = 20_000;
const REBALANCE_TIMEOUT_MS: i32 = 30_000;
/// Also the pause between automatic commits.
const HEARTBEAT_PAUSE: Duration = Duration::from_secs(1);
/// How long a rebalance waits for a client that is working on records. After that, another member may get them too.
const PROCESSING_GRACE: Duration = Duration::from_secs(5);
/// How often a pattern is compared with the topics, if the metadata has changed.
const PATTERN_PAUSE: Duration = Duration::from_secs(2);
/// The pause after a group has refused the instance.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);
const PROTOCOL_TYPE: &str = "consumer";
const JOIN_GROUP_VERSION: i16 = 7;
const SYNC_GROUP_VERSION: i16 = 5;
const HEARTBEAT_VERSION: i16 = 4;
const LEAVE_GROUP_VERSION: i16 = 4;

pub(super) struct Member<'a> {
    client: &'a Client,
    instance: &'a Instance,
    /// Empty outside of the group.
    id: Text,
    /// Empty unless this member leads.
    counts: PartitionCounts,
}

impl<'a> Member<'a> {
    pub(super) fn new(client: &'a Client, instance: &'a Instance) -> Self {
        Self { client, instance, id: Text::new(), counts: PartitionCounts::new() }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(&mut self) {
        loop {
            let is_settled = self.instance.state.lock().is_settled();
            let outcome = if is_settled { self.heartbeat().await } else { self.rebalance().await };
            let pause = match outcome {
                Ok(()) => HEARTBEAT_PAUSE,
                Err(error) => self.recover(error).await,
            };
            let _ = timeout(pause, self.instance.changed.notified()).await;
        }
    }

    /// Returns how long to wait before the next attempt.
    async fn recover(&mut self, error: RestError) -> Duration {
        match error.kafka {
            Some(ErrorCode::MemberIdRequired) => return Duration::ZERO,
            Some(ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration) => {}
            Some(ErrorCode::UnknownMemberId) => self.id = Text::new(),
            _ if error.is_retriable() => return RETRY_PAUSE,
            _ => {
                self.leave().await;
                let mut state = self.instance.state.lock();
                (state.failure, state.must_rebalance) = (Some(error), true);
                return REFUSED_PAUSE;
            }
        }
        self.instance.state.lock().must_rebalance = true;
        RETRY_PAUSE
    }

    async fn heartbeat(&self) -> Result<()> {
        let (client, group) = (self.client, &self.instance.group);
        self.instance.auto_commit(client).await;
        if self.id.is_empty() {
            return Ok(());
        }
        let count_of = partition_counter(client);
        if self.counts.iter().any(|(topic, count)| count_of(topic) != *count) {
            return Err(ErrorCode::RebalanceInProgress.into());
        }
        let generation_id = self.instance.state.lock().generation.id;
        let request = HeartbeatRequest {
            group_id: group.id.clone(),
            generation_id,
            member_id: self.id.clone(),
            ..Default::default()
        };
        let response = group.ask(client, &request, HEARTBEAT_VERSION).await?;
        group.check(client, response.error_code, response.throttle_time_ms)
    }

    /// Joins or leaves, as the subscription says.
    async fn rebalance(&mut self) -> Result<()> {
        let instance = self.instance;
        if !instance.state.lock().is_rebalancing {
            let began = Instant::now();
            while instance.state.lock().has_unconfirmed() && began.elapsed() < PROCESSING_GRACE {
                sleep(RETRY_PAUSE).await;
            }
            instance.auto_commit(self.client).await;
        }
        let topics = {
            let mut state = instance.state.lock();
            (state.must_rebalance, state.is_rebalancing) = (false, true);
            state.subscription.needs_group().then(|| state.topics.clone())
        };
        if let Some(topics) = topics {
            let (generation, partitions) = self.join(&topics).await?;
            let mut state = instance.state.lock();
            if state.subscription.needs_group() {
                state.joined(generation, partitions);
            }
        } else {
            self.leave().await;
        }
        {
            let mut state = instance.state.lock();
            (state.is_rebalancing, state.failure) = (false, None);
        }
        instance.locate_early(self.client).await;
        Ok(())
    }

    async fn join(&mut self, topics: &BTreeSet<String>) -> Result<(Generation, Vec<TopicPartition>)> {
        let (client, group) = (self.client, &self.instance.group);
        let property = |name| get_i32(&client.context.options.properties, name);
        let request = JoinGroupRequest {
            group_id: group.id.clone(),
            session_timeout_ms: SESSION_TIMEOUT_MS
                .max(property("group.min.session.timeout.ms"))
                .min(property("group.max.session.timeout.ms")),
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            member_id: self.id.clone(),
            protocol_type: Text::from_static(PROTOCOL_TYPE),
            protocols: assignment::protocols(topics),
            ..Default::default()
        };
        let joined = group.ask(client, &request, JOIN_GROUP_VERSION).await?;
        if !joined.member_id.is_empty() {
            self.id = joined.member_id.detached();
        }
        group.check(client, joined.error_code, joined.throttle_time_ms)?;
        let assignments;
        (assignments, self.counts) = if joined.leader == self.id {
            let assignor = joined.protocol_name.as_deref().unwrap_or_default();
            client
                .compute(|| assignment::assign(&joined.members, assignor, partition_counter(client)))
                .await?
        } else {
            Default::default()
        };
        let request = SyncGroupRequest {
            group_id: group.id.clone(),
            generation_id: joined.generation_id,
            member_id: self.id.clone(),
            protocol_type: Some(Text::from_static(PROTOCOL_TYPE)),
            protocol_name: joined.protocol_name,
            assignments,
            ..Default::default()
        };
        let synced = group.ask(client, &request, SYNC_GROUP_VERSION).await?;
        group.check(client, synced.error_code, synced.throttle_time_ms)?;
        Ok((
            Generation { member_id: self.id.clone(), id: joined.generation_id },
            assignment::partitions(&synced.assignment)?,
        ))
    }

    /// Commits and leaves, so that the others need not wait for the session to end.
    pub(super) async fn leave(&mut self) {
        let (client, group) = (self.client, &self.instance.group);
        self.instance.auto_commit(client).await;
        if !self.id.is_empty() {
            let members =
                vec![leave_group_request::Member { member_id: self.id.clone(), ..Default::default() }];
            let request = LeaveGroupRequest { group_id: group.id.clone(), members, ..Default::default() };
            let leaving = retry(|| async {
                let response = group.ask(client, &request, LEAVE_GROUP_VERSION).await?;
                group.check(client, response.error_code, response.throttle_time_ms)
            });
            let _ = timeout(ERRAND_MAX, leaving).await;
        }
        self.id = Text::new();
        let mut state = self.instance.state.lock();
        state.generation = Generation::default();
        if state.subscription.needs_group() {
            state.assign(Vec::new());
        }
    }
}

/// Counts partitions as a Metadata request would: a topic that the client may not see has none.
fn partition_counter(client: &Client) -> impl Fn(&str) -> usize {
    let (image, rights) = (client.image(), client.rights());
    move |name| {
        image
            .topic_by_name(name)
            .filter(|_| rights.sees_topic(Operation::Describe, name))
            .map_or(0, |topic| topic.partitions.len())
    }
}

/// The topics that match a pattern and that the client may read.
pub(crate) async fn matching_topics(client: &Client, pattern: &str) -> Result<BTreeSet<String>> {
    let (context, rights) = (Arc::clone(&client.context), client.rights());
    let names = move || Ok(context.image.current().topics().map(|topic| Arc::clone(&topic.name)).collect());
    let is_wanted = move |name: &str| !is_internal(name) && rights.sees_topic(Operation::Read, name);
    let found = client.context.expressions.matching(&client.asker, pattern.into(), names, is_wanted).await;
    let found: Vec<Arc<str>> =
        found.map_err(|(_, message)| Code::INVALID.because(format!("topic_pattern: {message}")))?;
    if found.len() > TOPICS_MAX {
        return Err(Code::INVALID.because(format!("topic_pattern matches more than {TOPICS_MAX} topics")));
    }
    Ok(found.iter().map(ToString::to_string).collect())
}

/// Keeps the topics of a pattern up to date, until it is dropped. A pattern can wait long for its turn, so heartbeats run beside this.
pub(super) async fn follow_pattern(client: &Client, instance: &Instance) {
    let mut compared = None;
    loop {
        sleep(PATTERN_PAUSE).await;
        let subscription = instance.state.lock().subscription.clone();
        let now = Some((client.context.image.index(), subscription.clone()));
        let is_new = std::mem::replace(&mut compared, now) != compared;
        let (Subscription::Pattern(pattern), true) = (&subscription, is_new) else { continue };
        let found = matching_topics(client, pattern).await;
        let mut state = instance.state.lock();
        match found {
            _ if state.subscription != subscription => {}
            Ok(topics) if topics == state.topics && state.failure.is_none() => {}
            Ok(topics) => {
                (state.topics, state.must_rebalance) = (topics, true);
                instance.changed.notify_one();
            }
            Err(error) => state.failure = Some(error),
        }
    }
}
