//! Tries every short schedule of a few events, to find what random schedules may miss.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use ottla_ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch};
use ottla_replica::{
    Assignment, Effect, Effects, Input, IsrAnswer, IsrState, MachineOptions, Now, PartitionMachine, Rivals,
};

const DEPTH: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Append,
    Fetch(BrokerId),
    Late,
    Accept,
    Refuse,
    Lose,
    Shrunk,
}

const EVENTS: [Event; 8] = [
    Event::Append,
    Event::Fetch(BrokerId(2)),
    Event::Fetch(BrokerId(3)),
    Event::Late,
    Event::Accept,
    Event::Refuse,
    Event::Lose,
    Event::Shrunk,
];

/// One leader with the truth beside it. Followers have what they fetched.
struct World {
    machine: PartitionMachine,
    held: [i64; 4],
    controller_epoch: PartitionEpoch,
    controller_isr: Vec<BrokerId>,
    proposal: Option<(Vec<BrokerId>, PartitionEpoch)>,
    now: u64,
}

fn run(schedule: &[Event]) {
    let options = MachineOptions { lag_ms_max: 100, min_insync_replicas: 2, synced_only: false };
    let mut world = World {
        machine: PartitionMachine::new(BrokerId(1), options, Offset(0)),
        held: [0, 1, 0, 0],
        controller_epoch: PartitionEpoch(0),
        controller_isr: vec![BrokerId(1), BrokerId(2)],
        proposal: None,
        now: 1,
    };
    world.image();
    for &event in schedule {
        world.apply(event);
        let committed = world.machine.high_watermark();
        for &broker in &world.controller_isr {
            let held = world.held[usize::try_from(broker.0).unwrap()];
            assert!(
                held >= committed.0,
                "{schedule:?}: broker {broker} could lead with {held} of {committed}"
            );
        }
    }
}

impl World {
    fn step(&mut self, input: Input) {
        let mut out = Effects::new();
        let before = self.machine.high_watermark();
        self.machine.step(Now { ms: self.now, lease_until_ms: u64::MAX }, input, &mut out);
        assert!(self.machine.high_watermark() >= before);
        for effect in out {
            if let Effect::ProposeIsr { isr, partition_epoch, .. } = effect {
                self.proposal = Some((isr.iter().map(|member| member.broker).collect(), partition_epoch));
            }
        }
    }

    fn image(&mut self) {
        self.step(Input::Assigned(Assignment {
            leader: BrokerId(1),
            leader_epoch: LeaderEpoch(0),
            partition_epoch: self.controller_epoch,
            replicas: vec![BrokerId(1), BrokerId(2), BrokerId(3)],
            isr: self.controller_isr.clone(),
            log_start: Offset(0),
            log_end: Offset(self.held[1]),
            synced_end: Offset(0),
            rivals: Rivals::default(),
        }));
    }

    fn answer(&mut self, partition_epoch: PartitionEpoch, answer: IsrAnswer) {
        self.step(Input::IsrAnswered { leader_epoch: LeaderEpoch(0), partition_epoch, answer });
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Append => {
                self.held[1] += 1;
                self.step(Input::Appended { log_end: Offset(self.held[1]) });
            }
            Event::Fetch(broker) => {
                let at = usize::try_from(broker.0).unwrap();
                // The fetch says what it had; the answer brings the rest.
                let fetch_offset = self.held[at];
                self.step(Input::FollowerFetched {
                    broker,
                    broker_epoch: BrokerEpoch(1),
                    fetch_offset: Offset(fetch_offset),
                    log_start: Offset(0),
                    eligible: true,
                });
                self.held[at] = self.held[1];
            }
            Event::Late => {
                self.now += 101;
                self.step(Input::Tick);
            }
            Event::Accept | Event::Lose => {
                let Some((isr, partition_epoch)) = self.proposal.take() else { return };
                if partition_epoch != self.controller_epoch {
                    self.answer(partition_epoch, IsrAnswer::Outdated(None));
                    return;
                }
                self.controller_epoch.0 += 1;
                self.controller_isr.clone_from(&isr);
                let state =
                    IsrState { leader_epoch: LeaderEpoch(0), partition_epoch: self.controller_epoch, isr };
                let lost = event == Event::Lose;
                self.answer(
                    partition_epoch,
                    if lost { IsrAnswer::Unknown } else { IsrAnswer::Accepted(state) },
                );
            }
            Event::Refuse => {
                if let Some((_, partition_epoch)) = self.proposal.take() {
                    self.answer(partition_epoch, IsrAnswer::Ineligible);
                }
            }
            Event::Shrunk => {
                // The controller fences broker 2; the image is on its way and arrives with the next event of this kind.
                if self.controller_isr.contains(&BrokerId(2)) {
                    self.controller_isr.retain(|broker| *broker != BrokerId(2));
                    self.controller_epoch.0 += 1;
                } else {
                    self.image();
                }
            }
        }
    }
}

#[test]
fn no_schedule_lets_a_possible_leader_miss_what_is_committed() {
    let mut schedule = Vec::with_capacity(DEPTH);
    let total = EVENTS.len().pow(u32::try_from(DEPTH).unwrap());
    for number in 0..total {
        schedule.clear();
        let mut rest = number;
        for _ in 0..DEPTH {
            schedule.push(EVENTS[rest % EVENTS.len()]);
            rest /= EVENTS.len();
        }
        run(&schedule);
    }
}
