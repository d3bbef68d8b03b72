//! Loads a share-partition: reads its state from the share coordinator, and finds the first offset for a group that is new to it.

use std::ops::ControlFlow;
use std::sync::Arc;

use ottla_coordinator::share_partition::SharePartition;
use ottla_coordinator::share_state::{Command, NO_START_OFFSET, ReadState};
use ottla_link::Clock;
use ottla_link::log_limit::LogLimit;
use ottla_metadata::image::LeaderEpoch;
use ottla_partitions::{Isolation, OffsetQuery, OffsetSearch};
use ottla_security::turns::{Asker, Turns};
use ottla_wire::error_code::ErrorCode;

use super::Refused;
use super::live::LivePartition;
use super::persister::Persister;
use super::settings::{GroupSettings, OffsetReset, Settings};

/// A group can begin inside an open transaction.
const ISOLATION: Option<Isolation> = Some(Isolation::ReadUncommitted);

/// See the module.
pub(super) struct Loader {
    persister: Arc<Persister>,
    settings: Settings,
    searches: Searches,
}

impl Loader {
    pub(super) fn new(persister: Arc<Persister>, settings: Settings) -> Self {
        Self { persister, settings, searches: Searches::default() }
    }

    /// The state machine and its state epoch. A start offset that is found here is written before anything is given to anybody:
    /// another leader would find another one, and leave out what came between.
    pub(super) async fn restore(
        &self,
        live: &LivePartition,
        asker: &Asker,
    ) -> Result<(SharePartition, i32), Refused> {
        let leader_epoch = live.leader_epoch;
        let state =
            self.persist_in_turn(live, asker, &Command::Read { leader_epoch }).await.map_err(not_read)?;
        let settings = self.settings.of(&live.key.group_id);
        let mut start_offset = state.start_offset;
        if start_offset == NO_START_OFFSET {
            start_offset = self.first_offset(live, asker, settings).await?;
            let begins = Command::Write {
                state_epoch: state.state_epoch,
                leader_epoch,
                start_offset,
                delivery_complete_count: 0,
                batches: Vec::new(),
            };
            self.persist_in_turn(live, asker, &begins).await?;
        }
        let machine = SharePartition::restore(settings.limits, start_offset, &state.batches);
        let mut machine = machine.map_err(|error| {
            static UNREADABLE: LogLimit = LogLimit::of_troubles();
            let key = live.key.coordinator_key();
            if let Some(left_out) = UNREADABLE.line(&key) {
                tracing::error!(key, %error, left_out, "cannot read the state of a share partition");
            }
            ErrorCode::UnknownServerError
        })?;
        let view = live.replica.view();
        machine.log_ends_at(view.log_end_offset.0.max(0));
        machine.log_starts_at(view.log_start_offset.0);
        Ok((machine, state.state_epoch))
    }

    /// One fetch can start thousands of loads, so clients take turns.
    async fn persist_in_turn(
        &self,
        live: &LivePartition,
        asker: &Asker,
        command: &Command,
    ) -> Result<ReadState, Refused> {
        let _turn = self.persister.turn(asker).await;
        // If it has ended meanwhile, it must not hold up its successor.
        let ended = live.lock().ended;
        match ended {
            Some(error) => Err(error.into()),
            None => self.persister.persist(&live.key, command, None).await,
        }
    }

    /// Where a group begins that has never read the partition.
    async fn first_offset(
        &self,
        live: &LivePartition,
        asker: &Asker,
        settings: GroupSettings,
    ) -> Result<i64, ErrorCode> {
        let replica = &live.replica;
        let latest = || {
            replica
                .reader()
                .list_offset(OffsetQuery::Latest, ISOLATION, LeaderEpoch::UNKNOWN)
                .map(|found| found.offset.0)
        };
        let since_ms = match settings.reset {
            OffsetReset::Latest => return latest(),
            OffsetReset::Earliest => return Ok(replica.view().log_start_offset.0.max(0)),
            OffsetReset::By(duration_ms) => Clock::wall_ms().saturating_sub(duration_ms).max(0),
        };
        self.searches.first_since(live, asker, since_ms).await?.map_or_else(latest, Ok)
    }
}

/// The share coordinator calls a read invalid if the group has not initialized the partition yet. The member can try again.
fn not_read(refused: Refused) -> Refused {
    match refused.error {
        ErrorCode::InvalidRequest => Refused { error: ErrorCode::UnknownTopicOrPartition, ..refused },
        _ => refused,
    }
}

/// Searches by time. A step may decompress a large batch, and one fetch can start thousands of searches. So users take turns, and the
/// steps do not run on a worker.
struct Searches(Turns);

impl Default for Searches {
    fn default() -> Self {
        Self(Turns::for_long_steps())
    }
}

impl Searches {
    /// The offset of the first record at or after a time. `None`: there is none.
    async fn first_since(
        &self,
        live: &LivePartition,
        asker: &Asker,
        since_ms: i64,
    ) -> Result<Option<i64>, ErrorCode> {
        let mut search = OffsetSearch::new(OffsetQuery::AtOrAfter(since_ms), ISOLATION, LeaderEpoch::UNKNOWN);
        loop {
            // Only for one step, because a search can go over gigabytes.
            let _turn = self.0.take(asker).await;
            if let Some(error) = live.lock().ended {
                return Err(error);
            }
            let replica = Arc::clone(&live.replica);
            let step = tokio::task::spawn_blocking(move || replica.reader().search_step(search)).await;
            match step.unwrap_or(Err(ErrorCode::UnknownServerError))? {
                ControlFlow::Break(found) => return Ok(found.offset.is_known().then_some(found.offset.0)),
                ControlFlow::Continue(rest) => search = rest,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_coordinator::share_state::ShareKey;
    use ottla_test_images::TOPIC;

    use super::*;
    use crate::client_memory::ClientMemory;
    use crate::share::live::RangesMemory;
    use crate::test_replicas::led;

    #[tokio::test]
    async fn a_search_waits_for_no_step_of_another_user_and_ends_with_its_share_partition() {
        let dir = tempfile::tempdir().unwrap();
        let (replicas, _grant) = led(dir.path());
        let (searches, memory) = (Arc::new(Searches::default()), ClientMemory::new("tests", usize::MAX));
        let begin = |user: &str| {
            let key = ShareKey { group_id: "g".into(), topic_id: uuid::Uuid::nil(), partition: 0 };
            let memory = RangesMemory::take(&memory, None, "g").unwrap();
            let live = LivePartition::new(key, 5, replicas.by_name(TOPIC, 0).unwrap(), memory);
            let (searches, searched, asker) = (Arc::clone(&searches), Arc::clone(&live), Asker::named(user));
            (live, tokio::spawn(async move { searches.first_since(&searched, &asker, 0).await }))
        };
        let long_step = searches.0.take(&Asker::named("eve")).await;
        let of_eve: Vec<_> = (0..20).map(|_| begin("eve")).collect();
        let of_bob: Vec<_> = (0..20).map(|_| begin("bob")).collect();
        for (_, search) in of_bob {
            let found = tokio::time::timeout(Duration::from_secs(20), search).await.unwrap();
            assert_eq!(found.unwrap(), Ok(None));
        }
        for (live, _) in &of_eve {
            live.end(ErrorCode::FencedStateEpoch);
        }
        drop(long_step);
        for (_, search) in of_eve {
            assert_eq!(search.await.unwrap(), Err(ErrorCode::FencedStateEpoch));
        }
    }

    #[test]
    fn a_member_can_try_again_if_its_partition_is_not_initialized_yet() {
        let key = ShareKey { group_id: "g".into(), topic_id: uuid::Uuid::from_u128(7), partition: 0 };
        let states = ottla_coordinator::share_state::ShareStates::default();
        let refusal = states.decide(0, &key, true, &Command::Read { leader_epoch: 0 }).unwrap_err();
        assert_eq!(not_read(refusal.error.into()).error, ErrorCode::UnknownTopicOrPartition);
    }
}
