//! Keeps this broker's copy of the registry up to date.
//!
//! One task reads from the leader in rounds. A round ends when the copy has everything that was committed when the round began. A
//! request that needs the newest state takes a ticket and waits for a round that began after that. So a client reads its own writes on
//! every broker, and any number of requests share one round trip.

use std::sync::Arc;
use std::time::Duration;

use ottla_link::control_runtime::aside;
use ottla_link::log_limit::LogLimit;
use ottla_metadata::config::get_string;
use ottla_registry::{Counts, Reason, Refusal};
use ottla_wire::between_brokers::{Body, ReadSchemas, SchemaRecords};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::records::Batches;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use uuid::Uuid;

use super::copy::LocalCopy;
use super::topic::Leadership;
use super::{REQUEST_TIMEOUT, SchemaService};

/// Time between two rounds if no request asks for one.
const ROUND_EVERY: Duration = Duration::from_millis(250);
/// Pause after a round has failed, during the first [`GRACE`].
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Reads wait so long for a leader that has gone. A new one is usually there much sooner.
const GRACE: Duration = Duration::from_secs(2);

/// How far the rounds have come.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The newest ticket that is served.
    ticket: u64,
    pub(super) counts: Counts,
    /// Since when rounds fail, and why the last one did.
    pub(super) trouble: Option<(Instant, String)>,
}

impl SchemaService {
    /// Waits until the copy has everything that was committed before this call. That can take for ever.
    pub async fn catch_up(&self) {
        let mut ticket = 0;
        self.tickets.send_modify(|newest| {
            *newest += 1;
            ticket = *newest;
        });
        // The sender is part of `self`.
        drop(self.progress.subscribe().wait_for(|progress| progress.ticket >= ticket).await);
    }

    /// Does the same, but gives up when the leader has been out of reach for a short time. Says whether the copy has caught up.
    pub async fn try_to_catch_up(&self) -> bool {
        let since = self.progress.borrow().trouble.as_ref().map_or_else(Instant::now, |(since, _)| *since);
        // Even after a long absence, the leader may just have come back.
        timeout_at((since + GRACE).max(Instant::now() + ROUND_EVERY), self.catch_up()).await.is_ok()
    }

    /// The error for a request that has run out of time.
    pub fn unavailable(&self) -> Refusal {
        match &self.progress.borrow().trouble {
            Some((_, why)) => Reason::NoLeader.because(format!("The registry is not available: {why}")),
            None => Reason::TimedOut
                .because("The registry did not finish in time; a change may still take effect"),
        }
    }

    pub(super) async fn follow(self: Arc<Self>) {
        let is_served = !get_string(&self.foundation.properties, "ottla.registry.listener").is_empty();
        let (mut tickets, mut images) = (self.tickets.subscribe(), self.foundation.image.watch());
        let mut read_at = Instant::now();
        loop {
            let ticket = *tickets.borrow_and_update();
            images.mark_unchanged();
            // Clusters that use no schemas pay nothing.
            let is_needed = (is_served || ticket > 0) && self.leadership().is_some();
            let is_awaited = ticket > self.progress.borrow().ticket;
            let has_records = self.copy.read().await.next.offset > 0;
            let mut pause = ROUND_EVERY;
            if is_needed || is_awaited || has_records {
                let began = Instant::now();
                let outcome = self.round(&mut read_at).await;
                if let Some(failing_for) = self.publish(ticket, began, outcome).await {
                    sleep(RETRY_PAUSE).await;
                    pause = if failing_for < GRACE { Duration::ZERO } else { ROUND_EVERY };
                }
            }
            tokio::select! {
                _ = tickets.changed() => {}
                _ = images.changed(), if !is_needed => {}
                () = sleep(pause), if is_needed || is_awaited || has_records => {}
            }
        }
    }

    /// Tells waiting requests about a round. If it has failed, returns for how long rounds have done so.
    async fn publish(&self, ticket: u64, began: Instant, outcome: Result<(), String>) -> Option<Duration> {
        let counts = self.copy.read().await.counts();
        let Err(why) = outcome else {
            self.progress.send_replace(Progress { ticket, counts, trouble: None });
            return None;
        };
        let since = self.progress.borrow().trouble.as_ref().map_or(began, |(since, _)| *since);
        static BEHIND: LogLimit = LogLimit::of_troubles();
        if since.elapsed() > REQUEST_TIMEOUT
            && let Some(left_out) = BEHIND.line(&())
        {
            tracing::warn!(why, left_out, "cannot read the newest schemas");
        }
        self.progress
            .send_modify(|progress| (progress.counts, progress.trouble) = (counts, Some((since, why))));
        Some(since.elapsed())
    }

    /// `read_at`: when the leader last sent something.
    async fn round(&self, read_at: &mut Instant) -> Result<(), String> {
        let Some(leadership) = self.confirmed_leadership().await? else {
            let is_empty = {
                let copy = self.copy.read().await;
                copy.is_loaded && copy.next.topic_id.is_nil()
            };
            if !is_empty {
                self.start_again(Uuid::nil()).await.is_loaded = true;
            }
            return Ok(());
        };
        if self.copy.read().await.next.topic_id != leadership.topic_id {
            drop(self.start_again(leadership.topic_id).await);
        }
        let mut goal = None;
        loop {
            let request = self.copy.read().await.next.clone();
            let answer = self.read_from(leadership, &request).await?;
            let was_absent = request.offset > 0
                && read_at.elapsed() > REQUEST_TIMEOUT
                && self.may_have_lost_tombstones(read_at.elapsed());
            match ErrorCode::from_code(answer.error_code) {
                ErrorCode::None if !was_absent => {}
                ErrorCode::None | ErrorCode::OffsetOutOfRange if request.offset > 0 => {
                    static DIFFERS: LogLimit = LogLimit::of_events();
                    if let Some(left_out) = DIFFERS.line(&()) {
                        tracing::warn!(
                            was_absent,
                            left_out,
                            "this broker's schemas may differ from those in _schemas; reading the topic again"
                        );
                    }
                    drop(self.start_again(leadership.topic_id).await);
                    continue;
                }
                code => return Err(format!("the leader of _schemas responded with {code}")),
            }
            let goal = *goal.get_or_insert(answer.high_watermark);
            let offset = self.take(answer).await?;
            *read_at = Instant::now();
            if offset >= goal {
                break;
            }
            if offset == request.offset {
                return Err(format!(
                    "the leader of _schemas did not send a complete batch at offset {offset}"
                ));
            }
        }
        // Waiting for the write lock holds up readers, so we take it only if there is something to write.
        if !self.copy.read().await.is_loaded {
            self.lock_copy().await.is_loaded = true;
        }
        Ok(())
    }

    async fn start_again(&self, topic_id: Uuid) -> tokio::sync::RwLockWriteGuard<'_, LocalCopy> {
        let mut copy = self.lock_copy().await;
        *copy = LocalCopy::of(topic_id);
        copy
    }

    /// `None`: the topic does not exist. Another broker may just have created it, so we ask the controller before we believe that.
    async fn confirmed_leadership(&self) -> Result<Option<Leadership>, String> {
        if self.leadership().is_none() {
            let quorum = timeout(GRACE, self.foundation.controller.describe_quorum()).await;
            let quorum =
                quorum.map_err(|_| "the controller is not responding")?.map_err(|error| error.to_string())?;
            if !self.foundation.image.wait_for(quorum.high_watermark, GRACE).await {
                return Err("this broker's metadata is out of date".to_owned());
            }
        }
        Ok(self.leadership())
    }

    async fn read_from(
        &self,
        leadership: Leadership,
        request: &ReadSchemas,
    ) -> Result<SchemaRecords, String> {
        let leader = leadership.leader.ok_or("the topic _schemas has no leader")?;
        if leader == self.broker_id() {
            return Ok(self.read(request));
        }
        let asking =
            self.peers.ask_once(None, &self.foundation.replicas, leader, request, SchemaRecords::read);
        let answer = self.during(leadership, asking).await.ok_or("the leader of _schemas has changed")?;
        answer.map_err(|error| error.to_string())
    }

    /// Applies what the leader has sent, and returns the next offset.
    async fn take(&self, answer: SchemaRecords) -> Result<i64, String> {
        let offset = self.copy.read().await.next.offset;
        if offset >= answer.high_watermark {
            return Ok(offset);
        }
        let mut copy = self.lock_copy().await;
        if answer.records.is_empty() {
            // The rest of the log has been compacted or deleted.
            (copy.next.offset, copy.next.last_epoch) = (answer.high_watermark, -1);
        }
        aside(|| {
            for batch in Batches::new(answer.records) {
                // The leader keeps to the limit, but clients that write to the topic do not.
                if copy.counts().bytes / 2 > self.memory_bytes_max {
                    return Err(
                        "_schemas holds more than twice as much as ottla.registry.memory.bytes allows"
                            .to_owned(),
                    );
                }
                let batch = batch.and_then(|batch| batch.verify_crc().map(|()| batch));
                let batch =
                    batch.map_err(|error| format!("the leader's log of _schemas is damaged: {error}"))?;
                copy.apply(&batch, &self.counters.unreadable_records);
            }
            Ok(copy.next.offset)
        })
    }
}
