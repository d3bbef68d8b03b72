//! A machine that runs a real broker: its clock, its disk, and the processes that start and end on it.
//!
//! | module | contents |
//! |---|---|
//! | `process` | starts the broker's replicas, coordinators and handlers |
//! | `ports` | what the broker finds at its seams: connections to other brokers, commands, disk delays |
//! | `listener`, `requests` | bring the requests of brokers and clients to the real handlers |
//! | `disk` | the broker's files, seen from outside |
//! | `tampering` | turns rules off from outside |
//!
//! This file stands in for the broker's gRPC calls: it registers, sends heartbeats and passes images on.

pub(super) mod disk;
mod listener;
mod ports;
mod process;
pub(super) mod requests;
mod tampering;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_link::Grant;
use ottla_log::directory::{RECOVERY_POINTS, partition_directory_name, read_checkpoint};
use ottla_metadata::image::{MetadataDelta, MetadataImage};
use ottla_partitions::directories::Directories;
use ottla_partitions::{Partition, ReplicaManager, ReplicaOptions};
use ottla_replica::on_disk::can_judge;

use self::disk::LogReader;
use self::listener::Call;
pub(super) use self::ports::Seams;
use self::ports::{Ports, SharedPorts};
use self::process::Process;
use super::batch::Batch;
use super::message::{HeartbeatReply, HeartbeatRequest, Message};
use super::network::Node;
use super::system;
use crate::fault::Fault;
use crate::log::Entry;
use crate::metadata::CLUSTER;

/// Something that a process is reminded of. Void when it has ended by then.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Timer {
    /// The runtime looks at its own timers.
    Tick,
    /// The same, because work that waited for the disk can begin.
    Disk,
    Heartbeat,
    /// The registration was not answered.
    Register,
    /// Images may have come.
    Image,
}

/// What comes out of a process.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// Messages and their receivers.
    pub(super) sends: Vec<(Node, Message)>,
    /// Timers: after so many microseconds.
    pub(super) timers: Vec<(u64, Timer)>,
}

/// The settings of one broker.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) seed: u64,
    pub(super) fault: Fault,
    /// Contains the log directories.
    pub(super) disk: PathBuf,
    pub(super) replica: ReplicaOptions,
    /// Its properties file.
    pub(super) properties: Arc<BTreeMap<String, String>>,
    /// The topic and the index of each of the run's partitions.
    pub(super) partitions: Vec<(&'static str, i32)>,
    pub(super) controllers: usize,
    pub(super) session_timeout_ms: u64,
    /// Parts in a million by which its clock runs too fast.
    pub(super) drift_ppm: u64,
}

/// How far the process on a machine has come.
enum Stage {
    Down,
    Registering(Box<Directories>),
    Running(Box<Process>),
}

/// See the module.
pub(super) struct Host {
    pub(super) id: i32,
    pub(super) settings: Settings,
    stage: Stage,
    ports: SharedPorts,
    /// Requests that wait until the broker is unfenced for the first time. `None`: it has been.
    backlog: Option<Vec<(Node, Message)>>,
    /// Of the process.
    pub(super) incarnation: u64,
    /// Of its registration; -1: none yet.
    pub(super) epoch: i64,
    last_epoch: i64,
    /// The process is stopped until then.
    pub(super) paused_until_us: u64,
    /// The disk is slow until then.
    pub(super) slow_until_us: u64,
    /// Controlled shutdown has begun.
    pub(super) wants_shut_down: bool,
    /// It may end its process now.
    pub(super) may_stop: bool,
    /// The controller whose metadata it follows.
    pub(super) stream: usize,
    /// The last entry that it has applied.
    pub(super) applied: Option<usize>,
    /// Of processes that have ended.
    truncations: u64,
}

impl Host {
    /// A machine on which no process runs yet.
    pub(super) fn new(settings: Settings) -> Self {
        let id = settings.replica.broker_id.0;
        Self {
            id,
            stage: Stage::Down,
            ports: Ports::new(settings.seed, id, 0),
            backlog: None,
            incarnation: 0,
            epoch: -1,
            last_epoch: -1,
            paused_until_us: 0,
            slow_until_us: 0,
            wants_shut_down: false,
            may_stop: false,
            stream: 0,
            applied: None,
            truncations: 0,
            settings,
        }
    }

    pub(super) fn is_up(&self) -> bool {
        !matches!(self.stage, Stage::Down)
    }

    fn process(&self) -> Option<&Process> {
        if let Stage::Running(process) = &self.stage { Some(process) } else { None }
    }

    pub(super) fn replicas(&self) -> Option<&ReplicaManager> {
        self.process().map(|process| &*process.context.replicas)
    }

    fn name_of(&self, partition: i32) -> (&'static str, i32) {
        self.settings.partitions[partition.unsigned_abs() as usize]
    }

    /// Its replica of one of the run's partitions.
    pub(super) fn replica(&self, partition: i32) -> Option<Arc<Partition>> {
        let (topic, index) = self.name_of(partition);
        self.replicas()?.by_name(topic, index)
    }

    /// Where the log of such a replica is.
    pub(super) fn directory_of(&self, partition: i32) -> PathBuf {
        let (topic, index) = self.name_of(partition);
        let in_dir = |log_dir: &PathBuf| log_dir.join(partition_directory_name(topic, index));
        // A crash may have left a directory of that name in another log directory.
        if let Some(replica) = self.replica(partition) {
            return in_dir(&replica.log_dir().path().to_owned());
        }
        self.settings.replica.log_dirs.iter().map(in_dir).find(|path| path.exists()).unwrap_or_default()
    }

    /// All that such a replica has on disk, whether a process runs or not.
    pub(super) fn log_of(&self, partition: i32) -> Vec<Entry<Batch>> {
        LogReader::default().read(&self.directory_of(partition), i64::MAX)
    }

    /// The records of such a replica that a new process cannot know to be synced.
    pub(super) fn unsynced_after_crash(&self, partition: i32) -> u64 {
        let (topic, index) = self.name_of(partition);
        let checkpoint = read_checkpoint(&self.directory_of(partition).with_file_name(RECOVERY_POINTS))
            .unwrap_or_default();
        let recovery_point =
            checkpoint.get(&(topic.to_owned(), index)).map_or(0, |offset| offset.0.unsigned_abs());
        (self.log_of(partition).len() as u64).saturating_sub(recovery_point)
    }

    pub(super) fn truncations(&self) -> u64 {
        self.truncations + self.replicas().map_or(0, |replicas| replicas.shared().counters.truncations.get())
    }

    /// Where it stands, for reports.
    pub(super) fn describe(&self) -> String {
        let Self { id, epoch, applied, wants_shut_down, .. } = self;
        let fenced = self.process().map(|process| *process.fenced.borrow());
        format!(
            "broker {id}: fenced {fenced:?}, epoch {epoch}, applied {applied:?}, stopping {wants_shut_down}"
        )
    }

    /// The clocks and the seams are those of this machine, until another one is entered.
    pub(super) fn enter(&self, now_us: u64) {
        system::switch_to(now_us, self.id, self.settings.drift_ppm);
        self.ports.lock().is_disk_slow = now_us < self.slow_until_us;
        Ports::enter(&self.ports);
    }

    /// Lets the process run until it waits, and takes what has come out of it.
    pub(super) fn run(&mut self) -> Outbox {
        if let Some(process) = self.process() {
            process.scheduler.run();
        }
        let mut out = std::mem::take(&mut self.ports.lock().out);
        out.sends.iter_mut().for_each(|(_, message)| tampering::sent(self.settings.fault, message));
        out
    }

    pub(super) fn remind(&self, after_us: u64, timer: Timer) {
        self.ports.lock().out.timers.push((after_us, timer));
    }

    /// A process starts. `latest` is the cluster's metadata, which no real process knows yet.
    pub(super) fn start(&mut self, latest: &MetadataImage) {
        let Settings { seed, fault, replica, properties, .. } = &self.settings;
        if *fault == Fault::ServesByName {
            tampering::relabel(&replica.log_dirs, latest);
        }
        self.incarnation += 1;
        self.ports = Ports::new(*seed, self.id, self.incarnation);
        self.stage = Stage::Registering(Box::new(
            Directories::claim(replica, properties).expect("cannot claim the disk"),
        ));
        (self.epoch, self.applied, self.backlog) = (-1, None, Some(Vec::new()));
        (self.wants_shut_down, self.may_stop) = (false, false);
        self.remind(1_000, Timer::Register);
    }

    /// The process ends.
    pub(super) fn stop(&mut self, is_clean: bool) {
        self.truncations = self.truncations();
        (self.last_epoch, self.paused_until_us) = (self.last_epoch.max(self.epoch), 0);
        if let Stage::Running(process) = std::mem::replace(&mut self.stage, Stage::Down)
            && is_clean
        {
            process.shut_down();
        }
        // The system releases a dead process's locks. Here, objects that refer to each other may still hold them.
        for log_dir in &self.settings.replica.log_dirs {
            drop(std::fs::remove_file(log_dir.join(".lock")));
        }
    }

    /// `kept` says how many of a segment's unsynced bytes stay. No process may run.
    pub(super) fn lose_power(&self, mut kept: impl FnMut(u64) -> u64) {
        disk::lose_power(&self.settings.disk, &mut kept);
    }

    /// Its disk is replaced by an empty one, or by a copy. No process may run.
    pub(super) fn replace_disk(&self, copy: Option<&Path>) {
        disk::remove(&self.settings.disk);
        if let Some(copy) = copy {
            std::fs::rename(copy, &self.settings.disk).expect("cannot rename a disk");
        }
    }

    /// Asks again, until a controller has answered.
    pub(super) fn register(&self) {
        let Stage::Registering(directories) = &self.stage else { return };
        let is_believed = self.settings.fault == Fault::AlwaysClean;
        let marker = if is_believed { self.last_epoch } else { directories.previous_broker_epoch().0 };
        let register =
            Message::Register { incarnation: self.incarnation, marker, directories: directories.ids() };
        self.ports.lock().send_to_controller(register);
        self.try_controller(None);
        self.remind(200_000, Timer::Register);
    }

    fn try_controller(&self, hint: Option<usize>) {
        let mut ports = self.ports.lock();
        ports.controller = hint.unwrap_or((ports.controller + 1) % self.settings.controllers);
    }

    fn load(&mut self, epoch: i64) {
        let Stage::Registering(directories) = std::mem::replace(&mut self.stage, Stage::Down) else { return };
        directories.set_cluster_id(CLUSTER).expect("cannot write the cluster's ID");
        let grant = Grant::new();
        grant.set_broker_epoch(epoch);
        self.set_lease_ms(&grant, self.settings.session_timeout_ms);
        let process = Process::load(&self.settings, *directories, grant, Arc::clone(&self.ports));
        (self.stage, self.epoch) = (Stage::Running(Box::new(process)), epoch);
        for timer in [Timer::Image, Timer::Heartbeat, Timer::Tick] {
            self.remind(1_000, timer);
        }
    }

    fn set_lease_ms(&self, grant: &Grant, lease_ms: u64) {
        grant.set_lease_ms(if self.settings.fault == Fault::NoHandover { 0 } else { lease_ms });
    }

    pub(super) fn heartbeat(&self) {
        let Some(process) = self.process() else { return };
        let now = process.context.grant.now();
        self.ports.lock().send_to_controller(Message::Heartbeat(HeartbeatRequest {
            broker: self.id,
            epoch: self.epoch,
            metadata_index: process.context.image.index(),
            wants_shut_down: self.wants_shut_down,
            sent_at_ms: now.ms,
        }));
        let interval_ms = self.settings.session_timeout_ms / 5;
        let is_hurried = *process.fenced.borrow() || self.wants_shut_down;
        self.remind(if is_hurried { 100_000 } else { interval_ms * 1_000 }, Timer::Heartbeat);
        // Without an answer the next one goes elsewhere.
        if now.lease_until_ms <= now.ms + interval_ms {
            self.try_controller(None);
        }
    }

    /// As `take_reply` in `broker/link/src/session.rs`.
    fn take_reply(&mut self, reply: &HeartbeatReply) {
        let Some(Process { context, fenced, .. }) = self.process() else { return };
        let never_ends = self.settings.fault == Fault::NoLease;
        let until_ms = if never_ends { u64::MAX } else { reply.sent_at_ms + reply.lease_ms };
        self.set_lease_ms(&context.grant, reply.lease_ms);
        if reply.is_fenced {
            context.grant.lose_lease();
        } else if context.grant.renew_lease_as_of(until_ms, reply.metadata_index) {
            context.replicas.tick();
        }
        fenced.send_replace(reply.is_fenced);
        self.may_stop |= reply.should_shut_down;
        for (from, message) in self.backlog.take_if(|_| !reply.is_fenced).into_iter().flatten() {
            self.receive(from, message);
        }
    }

    /// Takes a committed entry. Without a delta, it is a snapshot.
    pub(super) fn apply_image(
        &mut self,
        entry: usize,
        image: &Arc<MetadataImage>,
        delta: Option<&MetadataDelta>,
    ) {
        let Some(process) = self.process() else { return };
        let fault = self.settings.fault;
        if !can_judge(image.index().0, self.epoch) && fault != Fault::BelievesOldImages {
            return;
        }
        let before = process.context.image.current();
        process.apply_image(image, delta);
        if fault == Fault::CutAtWatermark {
            tampering::cut_at_watermarks(&process.context.replicas, &before);
        }
        self.applied = Some(entry);
    }

    /// A message for this broker.
    pub(super) fn receive(&mut self, from: Node, message: Message) {
        match message {
            Message::Registered { incarnation, epoch } => {
                if incarnation == self.incarnation && self.epoch < 0 {
                    self.load(epoch);
                }
            }
            Message::HeartbeatReply(reply) if reply.epoch == self.epoch => self.take_reply(&reply),
            Message::HeartbeatReply(_) | Message::RegisterAgain => {}
            Message::NotController(hint) => self.try_controller(hint),
            Message::Response { .. } | Message::Reset { .. } | Message::Decided { .. } => {
                self.ports.lock().receive(message);
            }
            request => match &mut self.backlog {
                Some(backlog) => backlog.push((from, request)),
                None => self.serve(from, request),
            },
        }
    }

    fn serve(&mut self, from: Node, request: Message) {
        let Stage::Running(process) = &mut self.stage else { return };
        let (fault, Process { scheduler, context, listener, .. }) = (self.settings.fault, &mut **process);
        let _entered = scheduler.enter();
        if let Some(answer) = tampering::answer(fault, context, &request) {
            return self.ports.lock().send(from, answer);
        }
        match request {
            Message::Request { connection, frame } => {
                let reply = Box::new(move |frame| Message::Response { connection, frame });
                listener.take(
                    from,
                    Some(connection),
                    Call { frame: tampering::request(fault, frame), reply },
                );
            }
            Message::HangUp { connection } => listener.close(connection),
            request => {
                // A transactional producer opens a connection for each request.
                let is_kept = matches!(request, Message::Produce { transaction: None, .. });
                let connection = request.connection().filter(|_| is_kept);
                if let Some(call) = requests::translate(request, &context.replicas) {
                    listener.take(from, connection, call);
                }
            }
        }
    }
}
