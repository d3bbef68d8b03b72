//! The checks for every state. The numbers are those of the reliability rules: I20, I38 to I46.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use ottla_ids::LeaderEpoch;
use ottla_metadata::image::MetadataImage;
use ottla_replica::AckState;

use super::world::{BROKERS, Broker, at};
use crate::fault::Fault;
use crate::metadata;

/// So many processes must have ended without a word before loss is what is promised.
const UNCLEAN_STOPS_MIN: u8 = 2;

/// Remembers what the cluster has promised so far, and compares each state with it.
#[derive(Debug, Clone, Default)]
pub(super) struct Checker {
    /// Records that were acknowledged: offset to value.
    acknowledged: BTreeMap<i64, u8>,
    /// What has been below a high watermark, from offset 0 on.
    committed: Vec<u8>,
    /// By leader epoch: the highest end that the leader told who asked for it.
    told: BTreeMap<LeaderEpoch, i64>,
    /// Whether it is a fault that a fenced broker acts as a leader (I44).
    pub(super) leases_count: bool,
    /// `flush.messages=1`: what counts is on disk.
    synced_only: bool,
    /// Processes that ended without a marker, and how many of them lost data.
    unclean: (u8, u8),
    promised_loss: bool,
}

/// I20: the leader is in the ISR, the ISR is among the replicas, nobody is in sync and eligible at once.
fn check_image(image: &MetadataImage) -> Result<(), String> {
    let Some(partition) = metadata::partition(image, 0) else {
        return Err("the partition is gone".to_owned());
    };
    let leads_in_sync = partition.leader.is_none_or(|leader| partition.isr.contains(&leader));
    let is_eligible = |id| partition.eligible_leader_replicas.contains(id);
    let is_sound = leads_in_sync
        && !partition.isr.is_empty()
        && partition.isr.iter().all(|id| partition.replicas.contains(id) && !is_eligible(id));
    if is_sound { Ok(()) } else { Err(format!("I20: {partition:?}")) }
}

impl Checker {
    pub(super) fn new(synced_only: bool) -> Self {
        Self { leases_count: true, synced_only, ..Self::default() }
    }

    /// A process has ended without a marker.
    pub(super) fn note_unclean_stop(&mut self, has_lost_data: bool) {
        self.unclean = (self.unclean.0 + 1, self.unclean.1 + u8::from(has_lost_data));
    }

    /// More disks have lost data than the promise covers: nothing that follows can be judged.
    pub(super) fn is_promised_loss(&self) -> bool {
        self.promised_loss
    }

    /// Adds all that matters for what may follow.
    pub(super) fn hash_into(&self, hasher: &mut impl Hasher) {
        (self.unclean, &self.acknowledged, &self.committed, &self.told).hash(hasher);
    }

    /// The first rule that is broken. `image` is the latest one. Takes the answers that clients wait for.
    pub(super) fn check(
        &mut self,
        image: &MetadataImage,
        brokers: &mut [Broker],
        now_ms: u64,
        fault: Fault,
    ) -> Result<(), String> {
        check_image(image)?;
        self.check_watermarks(image, brokers)?;
        self.check_promise(image, brokers);
        if self.promised_loss {
            return Ok(());
        }
        self.check_acknowledgements(image, brokers, now_ms, fault)?;
        self.check_leaders(image, brokers)?;
        self.check_told(brokers)
    }

    /// I44: whether this broker must neither move a watermark nor acknowledge.
    fn is_deposed(&self, image: &MetadataImage, id: i32) -> bool {
        self.leases_count && metadata::is_fenced(image, id)
    }

    /// I41, I42, I50: what lies below any high watermark is the same everywhere, for ever. I44: only who has a lease commits.
    fn check_watermarks(&mut self, image: &MetadataImage, brokers: &[Broker]) -> Result<(), String> {
        // Leaders first: a follower may have been told in this very event.
        let mut order = BROKERS;
        order.sort_by_key(|id| !brokers[at(*id)].replica.machine.is_leader());
        for id in order {
            let is_deposed = self.is_deposed(image, id);
            let broker = &brokers[at(id)];
            if !broker.is_running {
                continue;
            }
            let high_watermark = broker.replica.machine.high_watermark().0;
            if high_watermark > broker.replica.log.end() {
                return Err(format!("broker {id}: the watermark {high_watermark} is beyond the log"));
            }
            let entries = broker.replica.log.slice(0, high_watermark);
            for (offset, entry) in entries.iter().enumerate() {
                match self.committed.get(offset) {
                    Some(value) if *value == entry.payload => {}
                    Some(value) => {
                        let found = entry.payload;
                        return Err(format!(
                            "I42: offset {offset} was committed as {value}; broker {id} has {found} below its watermark"
                        ));
                    }
                    None if is_deposed => {
                        return Err(format!("I44: broker {id} is fenced and commits offset {offset}"));
                    }
                    None if broker.replica.machine.is_leader() => self.committed.push(entry.payload),
                    None => {
                        return Err(format!(
                            "I41: follower {id} has a watermark of {high_watermark}; no leader ever had"
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    /// Loss is promised when two processes ended without a word, one of them lost data, and none of those who may be
    /// elected has all that is committed. With `flush.messages=1` it never is.
    fn check_promise(&mut self, image: &MetadataImage, brokers: &[Broker]) {
        let (stops, losses) = self.unclean;
        if self.synced_only || losses == 0 || stops < UNCLEAN_STOPS_MIN {
            return;
        }
        let Some(partition) = metadata::partition(image, 0) else { return };
        let mut electable = partition.isr.iter().chain(&partition.eligible_leader_replicas);
        self.promised_loss = !electable.any(|id| brokers[at(id.0)].replica.holds(&self.committed));
    }

    /// I38: what is acknowledged is committed, and nothing else was acknowledged there. I44: not by who is fenced.
    fn check_acknowledgements(
        &mut self,
        image: &MetadataImage,
        brokers: &mut [Broker],
        now_ms: u64,
        fault: Fault,
    ) -> Result<(), String> {
        for id in BROKERS {
            let broker = &mut brokers[at(id)];
            let now = broker.now(now_ms);
            let waiting = std::mem::take(&mut broker.waiting);
            let mut done = Vec::new();
            for (offset, epoch, value) in waiting {
                match broker.replica.ack_state(now, epoch, offset, fault) {
                    AckState::Done => done.push((offset, value)),
                    AckState::Pending => broker.waiting.push((offset, epoch, value)),
                    AckState::NotEnoughReplicasAfterAppend | AckState::NoLongerLeader => {}
                }
            }
            if !done.is_empty() && self.is_deposed(image, id) {
                return Err(format!("I44: broker {id} is fenced and acknowledges {done:?}"));
            }
            for (offset, value) in done {
                if let Some(other) = self.acknowledged.insert(offset, value)
                    && other != value
                {
                    return Err(format!("I38: offset {offset} is acknowledged as {other} and as {value}"));
                }
                let at = usize::try_from(offset).unwrap_or(usize::MAX);
                if self.committed.get(at) != Some(&value) {
                    return Err(format!("I38: offset {offset} is acknowledged as {value}, not committed"));
                }
            }
        }
        Ok(())
    }

    /// I39, I21: who leads by the latest image, and knows it, has all that is committed. I1: one leader an epoch.
    fn check_leaders(&self, image: &MetadataImage, brokers: &[Broker]) -> Result<(), String> {
        let Some(latest) = metadata::partition(image, 0) else { return Ok(()) };
        let mut epochs = Vec::new();
        for id in BROKERS {
            let broker = &brokers[at(id)];
            let machine = &broker.replica.machine;
            if !broker.is_running || !machine.is_leader() {
                continue;
            }
            if epochs.contains(&machine.leader_epoch()) {
                return Err(format!("I1: two leaders in epoch {}", machine.leader_epoch()));
            }
            epochs.push(machine.leader_epoch());
            let is_current = latest.leader.is_some_and(|leader| leader.0 == id)
                && latest.leader_epoch == machine.leader_epoch();
            if is_current && !broker.replica.holds(&self.committed) {
                return Err(format!(
                    "I39: broker {id} leads in epoch {} and lacks some of {:?}: {:?}",
                    machine.leader_epoch(),
                    self.committed,
                    broker.replica.log
                ));
            }
        }
        Ok(())
    }

    /// I40: who asks for the end is never told one before an end that a leader told in an earlier epoch.
    fn check_told(&mut self, brokers: &[Broker]) -> Result<(), String> {
        for id in BROKERS {
            let broker = &brokers[at(id)];
            if !broker.is_serving {
                continue;
            }
            let epoch = broker.replica.machine.leader_epoch();
            let Some(end) = broker.replica.latest_offset() else { continue };
            let earlier = self.told.range(..=epoch).map(|(_, end)| *end).max().unwrap_or(0);
            if end < earlier {
                return Err(format!("I40: broker {id} tells end {end} in epoch {epoch}, after {earlier}"));
            }
            let told = self.told.entry(epoch).or_insert(0);
            *told = (*told).max(end);
        }
        Ok(())
    }

    /// After healing: all in sync, all the same, all committed, nothing acknowledged is missing.
    pub(super) fn check_healed(&self, image: &MetadataImage, brokers: &[Broker]) -> Result<(), String> {
        let Some(partition) = metadata::partition(image, 0) else { return Ok(()) };
        let Some(leader) = partition.leader else { return Err(format!("no leader: {partition:?}")) };
        if partition.isr.len() < BROKERS.len() {
            return Err(format!("not all are in sync: {partition:?}"));
        }
        let leader = &brokers[at(leader.0)].replica;
        for id in BROKERS {
            let replica = &brokers[at(id)].replica;
            let (log, end) = (&replica.log, leader.log.end());
            if log.slice(0, log.end()) != leader.log.slice(0, end) {
                return Err(format!("I42: broker {id} has {log:?}, its leader {:?}", leader.log));
            }
            if replica.machine.high_watermark().0 != end {
                let high_watermark = replica.machine.high_watermark();
                return Err(format!("broker {id} has a watermark of {high_watermark} of {end}"));
            }
        }
        for (offset, value) in &self.acknowledged {
            if leader.log.get(*offset).is_none_or(|entry| entry.payload != *value) {
                return Err(format!("I39: {value}, acknowledged at {offset}, is lost"));
            }
        }
        Ok(())
    }
}
