//! Loads a share-partition: reads its state from the share coordinator, and finds the first offset for a group that is new to it.

use std::ops::ControlFlow;
use std::sync::Arc;

use ottla_coordinator::share_partition::SharePartition;
use ottla_coordinator::share_state::{Command, NO_START_OFFSET, ReadState};
use ottla_link::Clock;
use ottla_link::log_limit::LogLimit;
use ottla_metadata::image::LeaderEpoch;
use ottla_partitions::{Isolation, OffsetQuery, OffsetSearch, Partition};
use ottla_security::turns::Asker;
use ottla_wire::error_code::ErrorCode;

use super::Refused;
use super::live::LivePartition;
use super::persister::Persister;
use super::settings::{GroupSettings, OffsetReset, Settings};

/// See the module.
pub(super) struct Loader {
    persister: Arc<Persister>,
    settings: Settings,
    /// Held during a search for a first offset by time.
    search_turn: tokio::sync::Mutex<()>,
}

impl Loader {
    pub(super) fn new(persister: Arc<Persister>, settings: Settings) -> Self {
        Self { persister, settings, search_turn: tokio::sync::Mutex::default() }
    }

    /// The state machine and its state epoch. A start offset that is found here is written before anything is given to anybody:
    /// another leader would find another one, and leave out what came between.
    pub(super) async fn restore(
        &self,
        live: &LivePartition,
        asker: &Asker,
    ) -> Result<(SharePartition, i32), Refused> {
        let leader_epoch = live.leader_epoch;
        let state = self.persist_in_turn(live, asker, &Command::Read { leader_epoch }).await?;
        let settings = self.settings.of(&live.key.group_id);
        let mut start_offset = state.start_offset;
        if start_offset == NO_START_OFFSET {
            start_offset = self.first_offset(&live.replica, settings).await?;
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
    ///
    /// A search by time may decompress a large batch, and one fetch can start thousands. So they run one at a time, and not on a worker.
    async fn first_offset(
        &self,
        replica: &Arc<Partition>,
        settings: GroupSettings,
    ) -> Result<i64, ErrorCode> {
        let isolation = Some(Isolation::ReadUncommitted);
        let latest = || {
            replica
                .reader()
                .list_offset(OffsetQuery::Latest, isolation, LeaderEpoch::UNKNOWN)
                .map(|found| found.offset.0)
        };
        let since_ms = match settings.reset {
            OffsetReset::Latest => return latest(),
            OffsetReset::Earliest => return Ok(replica.view().log_start_offset.0.max(0)),
            OffsetReset::By(duration_ms) => Clock::wall_ms().saturating_sub(duration_ms).max(0),
        };
        let mut search = OffsetSearch::new(OffsetQuery::AtOrAfter(since_ms), isolation, LeaderEpoch::UNKNOWN);
        loop {
            // Only for one step, because a search can go over gigabytes.
            let _turn = self.search_turn.lock().await;
            let replica = Arc::clone(replica);
            let step = tokio::task::spawn_blocking(move || replica.reader().search_step(search)).await;
            match step.unwrap_or(Err(ErrorCode::UnknownServerError))? {
                ControlFlow::Break(found) if found.offset.is_known() => return Ok(found.offset.0),
                ControlFlow::Break(_) => return latest(),
                ControlFlow::Continue(rest) => search = rest,
            }
        }
    }
}
