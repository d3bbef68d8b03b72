//! What requests do with a consumer instance. Each uses the rights of its own client, whose address may differ from the creator's.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_wire::error_code::ErrorCode;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::fetch::{Edge, ReadOptions, list_offsets, read};
use super::group::Group;
use super::instances::{Visits, no_instance};
use super::page::Page;
use super::state::{Next, Revision, State};
use super::{Commits, Offsets, Subscription, TopicPartition};
use crate::client::{Client, retry};
use crate::error::{Code, RestError, Result};
use crate::limits::RETRY_PAUSE;

/// How long something may take that the instance can do without. Well below the session timeout, since heartbeats wait meanwhile.
pub(super) const ERRAND_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) read: ReadOptions,
    /// Where to start without a valid offset. `None`: fail.
    pub(crate) reset: Option<Edge>,
    pub(crate) auto_commit: bool,
    /// How long a read waits for records by default.
    pub(crate) timeout: Duration,
}

pub(crate) struct Instance {
    pub(crate) settings: Settings,
    pub(crate) group: Group,
    pub(crate) state: Mutex<State>,
    /// One read at a time.
    pub(crate) reading: Arc<tokio::sync::Mutex<()>>,
    /// One commit at a time, so that an older one cannot overtake a newer one.
    committing: tokio::sync::Mutex<()>,
    pub(super) visits: Mutex<Visits>,
    /// Wakes the member's task.
    pub(super) changed: Notify,
    pub(super) closing: CancellationToken,
    /// It has committed and left its group.
    pub(super) closed: CancellationToken,
}

impl Instance {
    pub(super) fn new(group: &str, settings: Settings, closing: CancellationToken) -> Self {
        Self {
            settings,
            group: Group::new(group),
            state: Mutex::default(),
            reading: Arc::default(),
            committing: tokio::sync::Mutex::default(),
            visits: Mutex::default(),
            changed: Notify::new(),
            closing,
            closed: CancellationToken::new(),
        }
    }

    pub(crate) async fn delete(&self) {
        self.state.lock().confirm();
        self.closing.cancel();
        self.closed.cancelled().await;
    }

    pub(crate) async fn subscribe(
        &self,
        client: &Client,
        subscription: Subscription,
        topics: BTreeSet<String>,
    ) -> Result<()> {
        self.state.lock().confirm();
        self.auto_commit(client).await;
        let mut state = self.state.lock();
        if !subscription.needs_group() {
            state.assign(Vec::new());
        } else if state.subscription == Subscription::Assigned {
            return Err(not_both());
        }
        state.must_rebalance |=
            state.topics != topics || state.subscription.needs_group() != subscription.needs_group();
        (state.subscription, state.topics, state.failure) = (subscription, topics, None);
        self.changed.notify_one();
        Ok(())
    }

    pub(crate) async fn assign(&self, client: &Client, partitions: Vec<TopicPartition>) -> Result<()> {
        self.state.lock().confirm();
        self.auto_commit(client).await;
        {
            let mut state = self.state.lock();
            if state.subscription.needs_group() {
                return Err(not_both());
            }
            state.subscription =
                if partitions.is_empty() { Subscription::None } else { Subscription::Assigned };
            state.assign(partitions);
        }
        self.locate_early(client).await;
        Ok(())
    }

    /// Waits until the instance knows its partitions.
    pub(crate) async fn settled(&self) -> Result<()> {
        retry(|| async {
            let state = self.state.lock();
            if state.is_settled() { Ok(()) } else { Err(state.failure.clone().unwrap_or_else(rebalancing)) }
        })
        .await
    }

    /// Waits for records. Positions do not move until the caller reports that it has handed the page out.
    pub(crate) async fn poll(
        &self,
        client: &Client,
        options: ReadOptions,
        deadline: Instant,
    ) -> Result<(Page, Revision)> {
        loop {
            if self.closing.is_cancelled() {
                return Err(no_instance(client));
            }
            let next_round = Instant::now() + RETRY_PAUSE;
            let (offsets, revision) = self.readable(client).await?;
            let mut page = read(client, &offsets, options, deadline).await;
            let has_skipped = {
                let mut state = self.state.lock();
                if state.revision != revision || !state.is_settled() {
                    page = Page::default();
                }
                let needs_reset = |error: &RestError| {
                    error.kafka == Some(ErrorCode::OffsetOutOfRange) && self.settings.reset.is_some()
                };
                for (partition, _) in page.errors.extract_if(.., |(_, error)| needs_reset(error)) {
                    if let Some(offset) = offsets.get(&partition) {
                        state.locate(revision, &partition, Next::At(*offset), Next::Reset);
                    }
                }
                if page.records > 0 {
                    return Ok((page, revision));
                }
                // Transaction markers and aborted records: there is nothing in them to hand out.
                state.handed_out(revision, &page.next);
                state.confirm();
                !page.next.is_empty()
            };
            page.check()?;
            if !has_skipped {
                sleep_until(next_round.min(deadline)).await;
            }
            if Instant::now() >= deadline {
                return Ok((Page::default(), revision));
            }
        }
    }

    /// Where the instance can read now.
    async fn readable(&self, client: &Client) -> Result<(Offsets, Revision)> {
        {
            let mut state = self.state.lock();
            state.confirm();
            if let Some(failure) = &state.failure {
                return Err(failure.clone());
            }
            if state.subscription == Subscription::None {
                return Err(
                    Code::WRONG_STATE.because("subscribe to topics or assign partitions before you read")
                );
            }
            if !state.is_settled() {
                return Ok((Offsets::new(), state.revision));
            }
        }
        if let Ok(Err(error)) = timeout(ERRAND_MAX, self.locate(client)).await
            && !error.is_retriable()
        {
            return Err(error);
        }
        let state = self.state.lock();
        Ok((state.next_offsets(), state.revision))
    }

    /// Fixes what "latest" means as soon as partitions are assigned. If this fails, the next read tries again and reports why.
    pub(super) async fn locate_early(&self, client: &Client) {
        let _ = timeout(ERRAND_MAX, retry(|| self.locate(client))).await;
    }

    /// The offsets only count for the topics that have these names now.
    pub(crate) fn seek(&self, client: &Client, offsets: &Offsets) -> Result<()> {
        let (mut state, image) = (self.state.lock(), client.image());
        state.seek(offsets)?;
        state.note_topics(|name| image.topic_by_name(name).map(|topic| topic.id));
        Ok(())
    }

    /// Finds the offsets of partitions that have none yet.
    async fn locate(&self, client: &Client) -> Result<()> {
        let (new, revision) = {
            let mut state = self.state.lock();
            let image = client.image();
            state.note_topics(|name| image.topic_by_name(name).map(|topic| topic.id));
            (state.partitions_at(Next::Committed), state.revision)
        };
        let committed = self.group.committed(client, &new).await?;
        for partition in &new {
            let next = committed.get(partition).map_or(Next::Reset, |(offset, _)| Next::At(*offset));
            self.state.lock().locate(revision, partition, Next::Committed, next);
        }
        // Its metadata can take megabytes, which nothing would count while we wait for the leaders.
        drop(committed);
        let lost = self.state.lock().partitions_at(Next::Reset);
        let Some((topic, index)) = lost.first() else { return Ok(()) };
        let edge = self.settings.reset.ok_or_else(|| {
            Code::WRONG_STATE.because(format!(
                "partition {index} of \"{topic}\" has no offset and auto.offset.reset is none; set a position"
            ))
        })?;
        let (offsets, outcome) = list_offsets(client, &lost, edge, self.settings.read.isolation).await;
        for (partition, offset) in offsets {
            self.state.lock().locate(revision, &partition, Next::Reset, Next::At(offset));
        }
        outcome
    }

    /// Commits the named offsets, or else all positions.
    pub(crate) async fn commit(&self, client: &Client, named: Option<Commits>) -> Result<()> {
        // Taken now: what another request reads while this one waits is not meant.
        let is_named = named.is_some();
        let wanted = named.unwrap_or_else(|| without_metadata(self.state.lock().next_offsets()));
        let choose = |state: &State| {
            if state.is_rebalancing {
                return Err(state.failure.clone().unwrap_or_else(rebalancing));
            }
            let (mut commits, owned) = (wanted.clone(), state.next_offsets());
            commits.retain(|partition, _| is_named || owned.contains_key(partition));
            Ok(commits)
        };
        retry(|| async {
            let outcome = self.commit_once(client, &choose).await;
            let is_member = self.state.lock().subscription.needs_group();
            outcome.map_err(|error| match error.code {
                Code::WRONG_STATE if is_member => rebalancing(),
                Code::WRONG_STATE => error.about("only members can commit while the group has members"),
                _ => error,
            })
        })
        .await
    }

    /// Commits what the client has confirmed. If that fails, records may be read twice, but none is lost.
    pub(super) async fn auto_commit(&self, client: &Client) {
        let choose = |state: &State| Ok(without_metadata(state.confirmed_offsets()));
        if self.settings.auto_commit
            && let Ok(Err(error)) = timeout(ERRAND_MAX, retry(|| self.commit_once(client, &choose))).await
        {
            tracing::debug!(%error, "cannot commit the offsets of an HTTP consumer");
        }
    }

    async fn commit_once(
        &self,
        client: &Client,
        choose: &(dyn Fn(&State) -> Result<Commits> + Sync),
    ) -> Result<()> {
        let _alone = self.committing.lock().await;
        let (commits, generation) = {
            let mut state = self.state.lock();
            let image = client.image();
            state.note_topics(|name| image.topic_by_name(name).map(|topic| topic.id));
            (choose(&state)?, state.generation.clone())
        };
        self.group.commit(client, generation, &commits).await?;
        let mut state = self.state.lock();
        for (partition, (offset, _)) in &commits {
            state.committed(partition, *offset);
        }
        Ok(())
    }
}

fn without_metadata(offsets: Offsets) -> Commits {
    offsets.into_iter().map(|(partition, offset)| (partition, (offset, String::new()))).collect()
}

fn rebalancing() -> RestError {
    Code::TRY_AGAIN.because("the group is rebalancing; try again")
}

fn not_both() -> RestError {
    Code::WRONG_STATE
        .because("a consumer has either a subscription or assigned partitions; DELETE its subscription first")
}
