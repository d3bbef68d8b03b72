//! Writes dead letters (KIP-1191) as a client would: with Produce requests to the leader of the partition, which may be this
//! broker. So the rights, quotas and limits of that topic apply to them too.
//!
//! Each share-partition has one task, which runs only while there is something to write. The state machine decides what to write,
//! where and how often ([`ottla_coordinator::share_partition::dead_letter`]).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::share_partition::SharePartition;
use ottla_coordinator::share_partition::dead_letter::{
    self, Contents, DeadLetters, Destination, FoundTopic, Origin, Rules, Tries,
};
use ottla_link::log_limit::{LogLimit, cut};
use ottla_link::{Clock, ControllerClient};
use ottla_metadata::config::{broker_value, topic_value};
use ottla_metadata::image::MetadataImage;
use ottla_partitions::{Isolation, Partition, ReplicaManager};
use ottla_proto::controller as proto;
use ottla_security::asker::{Asker, user_share};
use ottla_security::turns::{Turn, Turns};
use ottla_wire::encode::Records;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{ProduceRequest, produce_request};
use ottla_wire::records::Batches;
use tokio::sync::AcquireError;
use uuid::Uuid;

use super::batches::{READ_BYTES_MAX, read};
use super::live::LivePartition;
use super::settings::{copies_records, dead_letter_topic};
use super::{ShareCounters, ShareFoundation};
use crate::caller::Caller;
use crate::peers::{Peers, PeersError};

/// What a topic must say to take dead letters.
const TAKES_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";
/// Batches that are made and written at a time; each has at most [`READ_BYTES_MAX`].
const WRITES_AT_ONCE: usize = 8;
/// How long the replicas of the dead-letter topic may take.
const PRODUCE_TIMEOUT_MS: i32 = 10_000;
/// How long its leader may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the creation of the topic may take.
const CREATION_PATIENCE: Duration = Duration::from_secs(5);
/// This broker and the topic's leader hear of it by then.
const CREATION_PAUSE: Duration = Duration::from_millis(200);
/// The pause before another look at records that are being downloaded from tiered storage.
const DOWNLOAD_PAUSE: Duration = Duration::from_millis(50);
/// After so many looks, the letters go without copies: a store that hangs must not stop the group.
const DOWNLOAD_LOOKS_MAX: usize = 100;

/// Why letters were not written.
#[derive(Debug)]
enum Failure {
    /// Another try may succeed.
    Passes(String),
    /// No other try will, for these letters.
    Stays(String, Vec<DeadLetters>),
}

impl Failure {
    fn of(error: ErrorCode, message: Option<&str>, letters: &[DeadLetters]) -> Self {
        let what = match message.filter(|message| !message.is_empty()) {
            Some(message) => format!("{error}: {message}"),
            None => format!("{error}: {}", error.message()),
        };
        if error.is_retriable() { Self::Passes(what) } else { Self::Stays(what, letters.to_vec()) }
    }
}

impl From<PeersError> for Failure {
    fn from(error: PeersError) -> Self {
        Self::Passes(error.to_string())
    }
}

/// The partition of the dead-letter topic.
#[derive(Debug, Clone, Copy)]
struct Target {
    topic_id: Uuid,
    partition: i32,
    leader: i32,
    bytes_max: usize,
}

/// See the module.
pub(super) struct DeadLetterWriter {
    turns: LetterTurns,
    /// The leaders of the dead-letter topics.
    leaders: Peers,
    replicas: Arc<ReplicaManager>,
    controller: ControllerClient,
    /// The node's file.
    properties: Arc<BTreeMap<String, String>>,
    counters: Arc<ShareCounters>,
}

impl DeadLetterWriter {
    pub(super) fn new(foundation: &ShareFoundation, counters: &Arc<ShareCounters>) -> Self {
        Self {
            turns: LetterTurns::default(),
            leaders: Peers::new("ottla-dead-letters", ANSWER_TIMEOUT),
            replicas: Arc::clone(&foundation.replicas),
            controller: foundation.controller.clone(),
            properties: Arc::clone(&foundation.properties),
            counters: Arc::clone(counters),
        }
    }

    /// Writes letters until none waits, after [`begin`]. Calls `save` each time that it has archived records.
    pub(super) async fn write_all(&self, live: &LivePartition, save: impl Fn()) {
        let (mut tries, mut failed) = (Tries::default(), None);
        while let Some(waiting) = next(live) {
            // Letters that have arrived since the first failure get their own attempts.
            let letters = failed.take().unwrap_or(waiting);
            let done = match self.try_to_write(live, &letters).await {
                Ok(written) => {
                    self.counters.dead_letters.add(count(&written));
                    written
                }
                Err(Failure::Passes(reason)) => {
                    if let Some(pause_ms) = tries.failed() {
                        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                        failed = Some(letters);
                        continue;
                    }
                    self.give_up_letters(live, &reason, letters)
                }
                Err(Failure::Stays(reason, letters)) => self.give_up_letters(live, &reason, letters),
            };
            tries = Tries::default();
            if let Some(machine) = &mut live.lock().machine {
                machine.archive(&done);
            }
            save();
        }
    }

    /// These records are archived without a dead letter.
    fn give_up_letters(
        &self,
        live: &LivePartition,
        reason: &str,
        letters: Vec<DeadLetters>,
    ) -> Vec<DeadLetters> {
        static LOST: LogLimit = LogLimit::of_troubles();
        self.counters.lost_dead_letters.add(count(&letters));
        let group = &*live.key.group_id;
        if let Some(left_out) = LOST.line(&(group, reason)) {
            let group = cut(group);
            tracing::warn!(
                group = &*group,
                topic = %live.replica.topic(),
                partition = live.key.partition,
                first_offset = letters.first().map(|letter| letter.first),
                records = count(&letters),
                reason,
                left_out,
                "cannot write dead letters; the records are archived without them"
            );
        }
        letters
    }

    /// Writes one batch, and says which letters it has.
    async fn try_to_write(
        &self,
        live: &LivePartition,
        letters: &[DeadLetters],
    ) -> Result<Vec<DeadLetters>, Failure> {
        // Each share-partition can wait here, so it keeps no image meanwhile, and the large futures are in boxes.
        let group_id = &live.key.group_id;
        let mut target = self.target(&self.replicas.image(), live, letters)?;
        if target.is_none() {
            let name = dead_letter_topic(&self.replicas.image(), group_id).to_owned();
            Box::pin(self.create_topic(&name, letters)).await?;
            tokio::time::sleep(CREATION_PAUSE).await;
            target = self.target(&self.replicas.image(), live, letters)?;
        }
        let target = target
            .ok_or_else(|| Failure::Passes("this broker does not know the new topic yet".to_owned()))?;
        let caller = live.lock().caller.clone();
        caller.wait().await;
        let asker = caller.owner().cloned().unwrap_or_default();
        // Without a turn to write: a store that hangs must not hold up the letters of other partitions.
        let look = || async { self.turns.contents(&asker, &live.replica, letters, 0).await.map(|_| true) };
        let copies = copies_records(&self.replicas.image(), group_id) && when_readable(look).await;
        // Nobody closes the semaphores, so this does not fail.
        let turn = self.turns.writes.take(&asker).await;
        Box::pin(self.write_in_turn(live, (letters, copies), target, (&caller, &asker), turn)).await
    }

    async fn write_in_turn(
        &self,
        live: &LivePartition,
        (letters, copies): (&[DeadLetters], bool),
        target: Target,
        (caller, asker): (&Caller, &Asker),
        turn: Result<Turn, AcquireError>,
    ) -> Result<Vec<DeadLetters>, Failure> {
        let group_id = &live.key.group_id;
        let contents = if copies {
            let contents = self.turns.contents(asker, &live.replica, letters, target.bytes_max).await;
            contents
                .ok_or_else(|| Failure::Passes("cannot read the records that the letters copy".to_owned()))?
        } else {
            Contents::default()
        };
        let origin = Origin { topic: live.replica.topic(), partition: live.key.partition, group_id };
        let (batch, filled) =
            dead_letter::fill(origin, letters, &contents, target.bytes_max, Clock::wall_ms())
                .map_err(|error| Failure::Stays(error.to_string(), letters.to_vec()))?;
        caller.count(batch.len());
        let partition =
            produce_request::PartitionData { index: target.partition, records: Some(Records::Bytes(batch)) };
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: PRODUCE_TIMEOUT_MS,
            topic_data: vec![produce_request::TopicData {
                topic_id: target.topic_id,
                partition_data: vec![partition],
                ..Default::default()
            }],
        };
        let answer = self.leaders.ask(&self.replicas, target.leader, &request).await?;
        drop(turn);
        // Above the quota, the leader reads nothing more for so long.
        let throttle_ms = u64::try_from(answer.throttle_time_ms).unwrap_or(0);
        tokio::time::sleep(Duration::from_millis(throttle_ms)).await;
        let answered = answer.responses.iter().flat_map(|topic| &topic.partition_responses).next();
        let answered =
            answered.ok_or_else(|| Failure::Passes("the leader's response is empty".to_owned()))?;
        match ErrorCode::from_code(answered.error_code) {
            ErrorCode::None => Ok(filled),
            error => Err(Failure::of(error, answered.error_message.as_deref(), &filled)),
        }
    }

    /// Where the letters go; `None`: the topic is to be created.
    fn target(
        &self,
        image: &MetadataImage,
        live: &LivePartition,
        letters: &[DeadLetters],
    ) -> Result<Option<Target>, Failure> {
        let broker_id = Some(self.replicas.shared().options.broker_id.0);
        let of_brokers = |name: &str| broker_value(image, &self.properties, broker_id, name);
        let name = dead_letter_topic(image, &live.key.group_id);
        let of_topic = |setting: &str| topic_value(image, &self.properties, None, name, setting);
        let topic = image.topic_by_name(name);
        let rules = Rules {
            topic: name,
            prefix: of_brokers("errors.deadletterqueue.topic.name.prefix").unwrap_or_default().trim(),
            may_create: of_brokers("errors.deadletterqueue.auto.create.topics.enable").is_some_and(is_true),
            found: topic.map(|topic| FoundTopic {
                partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
                takes_dead_letters: of_topic(TAKES_DEAD_LETTERS).is_some_and(|text| is_true(&text)),
            }),
        };
        let destination = rules.destination(live.key.partition).map_err(|error| {
            let reason = if name.is_empty() { error.to_string() } else { format!("{name}: {error}") };
            Failure::Stays(reason, letters.to_vec())
        })?;
        let Destination::Partition(partition) = destination else { return Ok(None) };
        let led = topic.zip(usize::try_from(partition).ok());
        let led = led.and_then(|(topic, index)| Some((topic.id, topic.partitions.get(index)?.leader?)));
        let (topic_id, leader) =
            led.ok_or_else(|| Failure::Passes(format!("{name}-{partition} has no leader")))?;
        let bytes_max = of_topic("max.message.bytes").and_then(|text| text.trim().parse().ok());
        Ok(Some(Target {
            topic_id: topic_id.into(),
            partition,
            leader: leader.0,
            bytes_max: READ_BYTES_MAX.min(bytes_max.unwrap_or(READ_BYTES_MAX)),
        }))
    }

    async fn create_topic(&self, name: &str, letters: &[DeadLetters]) -> Result<(), Failure> {
        let configs = [(TAKES_DEAD_LETTERS, "true"), ("message.timestamp.type", "CreateTime")];
        let config =
            |(name, value): (&str, &str)| proto::ConfigValue { name: name.into(), value: Some(value.into()) };
        let topic = proto::NewTopic {
            name: name.to_owned(),
            partitions: -1,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: configs.map(config).to_vec(),
        };
        let command = proto::CreateTopics { validate_only: false, topics: vec![topic] };
        let decided = self.controller.submit(command, CREATION_PATIENCE).await;
        let created = decided.map_err(|error| Failure::Passes(error.to_string()))?.reply;
        let code = created.topics.first().map_or(0, |topic| topic.error_code);
        let message = created.topics.first().map(|topic| topic.message.as_str());
        match ErrorCode::from_code(i16::try_from(code).unwrap_or(-1)) {
            // Another broker may have been faster.
            ErrorCode::None | ErrorCode::TopicAlreadyExists => Ok(()),
            error => Err(Failure::of(error, message, letters)),
        }
    }
}

/// Whether letters wait and no task writes them yet. Then the caller has to start that task.
pub(super) fn begin(live: &LivePartition) -> bool {
    let mut inner = live.lock();
    let waits = inner.machine.as_ref().is_some_and(|machine| !machine.dead_letters().is_empty());
    let begins = waits && inner.ended.is_none() && !inner.writes_dead_letters;
    inner.writes_dead_letters |= begins;
    begins
}

/// The letters that can be written now. `None`: there are none, and the task ends.
fn next(live: &LivePartition) -> Option<Vec<DeadLetters>> {
    let mut inner = live.lock();
    let letters = inner.machine.as_ref().map(SharePartition::dead_letters);
    let letters = letters.filter(|letters| !letters.is_empty() && inner.ended.is_none());
    inner.writes_dead_letters = letters.is_some();
    letters
}

fn count(letters: &[DeadLetters]) -> usize {
    usize::try_from(DeadLetters::count(letters)).unwrap_or(usize::MAX)
}

fn is_true(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("true")
}

/// Reads again while the records are on their way from tiered storage, or the disk fails.
async fn when_readable<T: Default, F: Future<Output = Option<T>>>(mut look: impl FnMut() -> F) -> T {
    for _ in 0..DOWNLOAD_LOOKS_MAX {
        if let Some(found) = look().await {
            return found;
        }
        tokio::time::sleep(DOWNLOAD_PAUSE).await;
    }
    T::default()
}

/// One request can give up records of all partitions, so users take turns.
struct LetterTurns {
    /// To make a batch of dead letters and write it.
    writes: Turns,
    /// To read what the letters copy, which may decompress much.
    reads: Turns,
}

impl Default for LetterTurns {
    fn default() -> Self {
        Self {
            writes: Turns::new(WRITES_AT_ONCE, user_share(WRITES_AT_ONCE)),
            reads: Turns::for_long_steps(),
        }
    }
}

impl LetterTurns {
    /// Reads what the letters copy. What cannot be read is left out: the letter says where it is. `None`: the records are
    /// being downloaded, or a later read may work.
    async fn contents(
        &self,
        asker: &Asker,
        replica: &Arc<Partition>,
        letters: &[DeadLetters],
        bytes_max: usize,
    ) -> Option<Contents> {
        let (replica, letters) = (Arc::clone(replica), letters.to_vec());
        let from = letters.first().map_or(0, |letter| letter.first);
        let turn = self.reads.take(asker).await;
        let reading = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let result = read(&replica, from, Isolation::ReadUncommitted, READ_BYTES_MAX);
            if result.slice.is_none() && (result.has_records || result.error == ErrorCode::KafkaStorageError)
            {
                return None;
            }
            let bytes = result.slice.map(|slice| slice.to_bytes()).transpose().ok()?.unwrap_or_default();
            Some(Contents::of(&letters, Batches::new(bytes).map_while(Result::ok), bytes_max))
        });
        reading.await.unwrap_or_else(|_| Some(Contents::default()))
    }
}

#[cfg(test)]
mod tests {
    use ottla_test_images::TOPIC;

    use super::*;
    use crate::test_replicas::led;

    #[tokio::test]
    async fn a_copy_waits_for_its_download() {
        let mut looks = [None, None, Some("value")].into_iter();
        assert_eq!(when_readable(|| std::future::ready(looks.next().unwrap())).await, "value");
    }

    #[tokio::test]
    async fn the_dead_letters_of_one_user_do_not_hold_up_another() {
        let dir = tempfile::tempdir().unwrap();
        let (replicas, _grant) = led(dir.path());
        let turns = Arc::new(LetterTurns::default());
        let begin = |user: &str| {
            let (turns, asker) = (Arc::clone(&turns), Asker::named(user));
            let replica = replicas.by_name(TOPIC, 0).unwrap();
            tokio::spawn(async move {
                let _turn = turns.writes.take(&asker).await;
                turns.contents(&asker, &replica, &[], 1).await
            })
        };
        let _long_read = turns.reads.take(&Asker::named("eve")).await;
        let of_eve: Vec<_> = (0..2 * WRITES_AT_ONCE).map(|_| begin("eve")).collect();
        tokio::time::timeout(Duration::from_secs(20), begin("bob")).await.unwrap().unwrap();
        assert!(!of_eve.iter().any(tokio::task::JoinHandle::is_finished));
    }
}
