//! The coordinator of the groups in one partition of `__consumer_offsets`.

use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::consumer_group::{ConsumerHeartbeat, TopicsView};
use ottla_coordinator::group::{
    Append, Command, CoordinatorRecord, Effects, GroupCoordinator, Now, Reply, RequestToken, Ticket,
};
use ottla_link::Clock;
use ottla_link::control_runtime::aside;
use ottla_metadata::image::LeaderEpoch;
use ottla_partitions::Partition;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::GroupOptions;
use super::topics::ClusterView;
use crate::caller::Caller;
use crate::client_memory::{ClientMemory, ShardMemory};
use crate::shard::{self, Beside, Coordinator, Regularly, Shard, WrittenMarker};

/// The memory that the groups of a partition need.
pub struct Memories {
    members: ShardMemory,
    offsets: ShardMemory,
}

impl Beside<GroupCoordinator> for Memories {
    fn carry_out(&mut self, _: &Arc<Shard<GroupCoordinator>>, effects: &mut Effects) {
        self.members.note(std::mem::take(&mut effects.memory), None);
        self.offsets.note(std::mem::take(&mut effects.offsets_memory), None);
    }

    fn clear(&mut self) {
        self.members.clear();
        self.offsets.clear();
    }
}

/// What has changed in the cluster since the groups of a partition last heard of it.
#[derive(Default)]
pub struct News {
    /// The machine takes the newest snapshot, so that old ones do not pile up while it is busy.
    view: Option<Arc<Mutex<ClusterView>>>,
    look_for_gone: bool,
    deleted_topics: Vec<Arc<[Text]>>,
}

impl shard::Effects<Reply> for Effects {
    fn replies(&mut self) -> &mut Vec<(RequestToken, Reply)> {
        &mut self.replies
    }

    fn appends(&mut self) -> &mut Vec<Append> {
        &mut self.appends
    }
}

impl Coordinator for GroupCoordinator {
    type Reply = Reply;
    type Effects = Effects;
    type Beside = Memories;
    type News = News;

    fn emptied(&self) -> Self {
        Self::new(self.config().clone())
    }

    fn take_settings(&mut self, before: &Self) {
        self.set_topics(Arc::clone(before.topics()));
        self.set_overrides(Arc::clone(before.overrides()));
    }

    fn lead(&mut self, now: Now, _: i32, effects: &mut Effects) {
        self.lead(now, effects);
    }

    fn begin(&mut self, now: Now, effects: &mut Effects) {
        self.forget_gone(now, effects);
    }

    fn hear(&mut self, news: News, now: Now, effects: &mut Effects) {
        if let Some(view) = news.view {
            let ClusterView { topics, overrides } = view.lock().clone();
            self.set_topics(topics);
            self.set_overrides(overrides);
        }
        // Each of these can look at all offsets.
        if news.look_for_gone {
            aside(|| self.forget_gone(now, effects));
        }
        if !news.deleted_topics.is_empty() {
            aside(|| self.topics_deleted(now, &news.deleted_topics.concat(), effects));
        }
    }

    fn resign(&mut self, effects: &mut Effects) {
        self.resign(effects);
    }

    fn apply_own(
        &mut self,
        offset: i64,
        producer_id: Option<i64>,
        record: &CoordinatorRecord,
    ) -> Result<(), String> {
        let applied = self.apply(offset, producer_id, &record.key, record.value.as_ref());
        applied.map(drop).map_err(|error| error.to_string())
    }

    fn apply_marker(&mut self, marker: &WrittenMarker, effects: &mut Effects) {
        self.marker_committed(marker.appended.base_offset.0, marker.producer_id, marker.commit, effects);
    }

    fn committed(&mut self, now: Now, ticket: Ticket, effects: &mut Effects) {
        self.committed(now, ticket, effects);
    }

    fn failed(&mut self, now: Now, ticket: Ticket, error: ErrorCode, effects: &mut Effects) {
        self.failed(now, ticket, error, effects);
    }

    fn timed_out(&mut self, now: Now, ticket: Ticket, effects: &mut Effects) {
        self.timed_out(now, ticket, effects);
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        self.next_deadline_ms()
    }

    fn tick(&mut self, now: Now, effects: &mut Effects) {
        self.tick(now, effects);
    }
}

impl Shard<GroupCoordinator> {
    pub(super) fn new(
        partition: Arc<Partition>,
        leader_epoch: LeaderEpoch,
        options: &GroupOptions,
        view: &ClusterView,
        memory: &Arc<ClientMemory>,
        offsets_memory: &Arc<ClientMemory>,
    ) -> Arc<Self> {
        let mut machine = GroupCoordinator::new(options.machine.clone());
        machine.set_topics(Arc::clone(&view.topics));
        machine.set_overrides(Arc::clone(&view.overrides));
        let beside =
            Memories { members: ShardMemory::new(memory), offsets: ShardMemory::new(offsets_memory) };
        let expire_offsets = Regularly {
            every: Duration::from_millis(options.retention_check_ms.max(1)),
            act: |machine: &mut GroupCoordinator, now, effects| {
                aside(|| machine.expire_offsets(Now { wall_ms: Clock::steady_wall_ms(), ..now }, effects));
            },
        };
        Self::leading(
            partition,
            leader_epoch,
            options.commit_timeout_ms,
            machine,
            beside,
            vec![expire_offsets],
        )
    }

    /// Begins a command. See [`Shard::request`] for its reply.
    pub(super) fn submit(
        self: &Arc<Self>,
        caller: &Caller,
        command: Command,
    ) -> Result<oneshot::Receiver<Reply>, ErrorCode> {
        caller.check()?;
        let group_id = command.group_id().clone();
        let asker = caller.owner();
        // Only the commands that bring a member make its group count against that client.
        let member = asker.filter(|_| command.client_host().is_some());
        self.request(|machine, Memories { members, offsets }, now, token, effects| {
            machine.set_memory_left(members.left(member));
            // A group keeps its owner. Otherwise a user could hand its groups to another address, and start again with nothing.
            let owner = offsets.client(&group_id).or_else(|| asker.cloned());
            machine.set_offsets_bytes_left(offsets.left(owner.as_ref()));
            machine.step(now, token, command, effects);
            // A timer must not use this client's share for another group. What it cannot assign, the group's next heartbeat does.
            machine.set_memory_left(0);
            members.note(std::mem::take(&mut effects.memory), member);
            offsets.note(std::mem::take(&mut effects.offsets_memory), owner.as_ref());
            // The step may also have run the timers of other groups.
            let is_own = |append: &&Append| machine.group_of(append.ticket) == Some(&group_id);
            caller.count_appends(effects.appends.iter().filter(is_own));
        })
    }

    /// Patterns that must be compared with these topics before a heartbeat.
    pub(super) fn patterns_to_match(
        self: &Arc<Self>,
        command: &ConsumerHeartbeat,
    ) -> (Vec<Text>, Arc<TopicsView>) {
        let mut found = Default::default();
        self.tell(|machine, now, _| {
            found = (machine.patterns_to_match(now, command), Arc::clone(machine.topics()));
        });
        found
    }

    /// The cluster has changed. Where the changes were not told one by one, offsets of whatever is gone are looked for.
    pub(super) fn set_view(&self, view: &Arc<Mutex<ClusterView>>, look_for_gone: bool) {
        self.post(|news| {
            news.view = Some(Arc::clone(view));
            news.look_for_gone |= look_for_gone;
        });
    }

    /// The machine forgets the offsets of these topics.
    pub(super) fn topics_deleted(&self, names: &Arc<[Text]>) {
        self.post(|news| news.deleted_topics.push(Arc::clone(names)));
    }
}
