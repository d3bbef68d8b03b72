//! The other side of the seams in `ottla_link::simulation`: turns a broker's connections and commands into simulated messages.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_link::LinkError;
use ottla_link::simulation::{Rule, Simulator};
use ottla_proto::controller::CommandReply;
use ottla_proto::controller::command::Command;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::{Outbox, Timer};
use crate::cluster::message::Message;
use crate::cluster::network::{CONTROLLERS, Node};
use crate::cluster::random::Random;
use crate::cluster::system;

/// A command without an answer for so long is sent again.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const SOCKET_BUFFER_BYTES: usize = 1 << 20;

thread_local! {
    /// Of the process that is running.
    static CURRENT: RefCell<Option<SharedPorts>> = const { RefCell::new(None) };
}

pub(super) type SharedPorts = Arc<Mutex<Ports>>;

/// What leaves one process, and who in it waits for an answer.
#[derive(Debug)]
pub(super) struct Ports {
    pub(super) out: Outbox,
    /// The controller that it takes for the active one.
    pub(super) controller: usize,
    pub(super) is_disk_slow: bool,
    random: Random,
    /// Connections and commands have numbers that no other process uses.
    last_number: u64,
    connections: BTreeMap<u64, mpsc::UnboundedSender<Bytes>>,
    commands: BTreeMap<u64, oneshot::Sender<CommandReply>>,
}

impl Ports {
    pub(super) fn new(seed: u64, broker: i32, incarnation: u64) -> SharedPorts {
        let last_number = (u64::from(broker.unsigned_abs()) << 56) | (incarnation << 32);
        Arc::new(Mutex::new(Self {
            out: Outbox::default(),
            controller: 0,
            is_disk_slow: false,
            random: Random::new(seed, last_number),
            last_number,
            connections: BTreeMap::new(),
            commands: BTreeMap::new(),
        }))
    }

    /// The seams lead here until another process runs.
    pub(super) fn enter(ports: &SharedPorts) {
        CURRENT.set(Some(Arc::clone(ports)));
    }

    fn current() -> SharedPorts {
        CURRENT.with_borrow(Option::clone).expect("no simulated process is running")
    }

    fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn send(&mut self, to: Node, message: Message) {
        self.out.sends.push((to, message));
    }

    pub(super) fn send_to_controller(&mut self, message: Message) {
        self.send(CONTROLLERS + i32::try_from(self.controller).unwrap_or(0), message);
    }

    /// Passes an answer on to the task that waits for it, if it still does.
    pub(super) fn receive(&mut self, message: Message) {
        match message {
            Message::Response { connection, frame } => {
                let _ = self.connections.get(&connection).map(|answers| answers.send(frame));
            }
            Message::Reset { connection } => drop(self.connections.remove(&connection)),
            Message::Decided { id, reply } => {
                let _ = self.commands.remove(&id).zip(reply).map(|(waiting, reply)| waiting.send(reply));
            }
            _ => {}
        }
    }
}

/// Carries frames between a broker's end of a connection and the network, until either closes it.
async fn carry(ports: SharedPorts, stream: DuplexStream, to: Node) {
    let (sender, mut answers) = mpsc::unbounded_channel::<Bytes>();
    let connection = ports.lock().number();
    ports.lock().connections.insert(connection, sender);
    let (mut reader, mut writer) = tokio::io::split(stream);
    let sending = async {
        while let Ok(length) = reader.read_u32().await {
            let mut frame = vec![0; length as usize];
            if reader.read_exact(&mut frame).await.is_ok() {
                ports.lock().send(to, Message::Request { connection, frame: frame.into() });
            }
        }
    };
    let receiving = async {
        while let Some(frame) = answers.recv().await
            && writer.write_all(&frame).await.is_ok()
        {}
    };
    tokio::select! {
        () = sending => {}
        () = receiving => {}
    }
    let mut ports = ports.lock();
    ports.connections.remove(&connection);
    ports.send(to, Message::HangUp { connection });
}

async fn submit(ports: SharedPorts, command: Command, patience: Duration) -> Result<CommandReply, LinkError> {
    let deadline = Instant::now() + patience;
    while Instant::now() < deadline {
        let (waiting, reply) = oneshot::channel();
        let id = ports.lock().number();
        ports.lock().commands.insert(id, waiting);
        ports.lock().send_to_controller(Message::Command { id, command: command.clone() });
        if let Ok(Ok(reply)) = timeout(CALL_TIMEOUT, reply).await {
            return Ok(reply);
        }
        sleep(RETRY_PAUSE).await;
    }
    Err(LinkError::Unavailable(patience, "no simulated controller has answered".to_owned()))
}

/// What the brokers of a run find at their seams.
#[derive(Debug)]
pub(in crate::cluster) struct Seams {
    pub(in crate::cluster) broken_rule: Option<Rule>,
}

impl Simulator for Seams {
    fn uptime_ms(&self) -> u64 {
        u64::try_from(system::time(false).unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
    }

    fn disk_delay(&self) -> Duration {
        let ports = Ports::current();
        let mut ports = ports.lock();
        let delay_us = if ports.is_disk_slow { 400_000 } else { ports.random.below(3_000) };
        // Timers are rounded up to milliseconds.
        ports.out.timers.push((delay_us + 1_000, Timer::Disk));
        Duration::from_micros(delay_us)
    }

    fn connect(&self, host: &str) -> DuplexStream {
        let (own, other) = tokio::io::duplex(SOCKET_BUFFER_BYTES);
        tokio::spawn(carry(
            Ports::current(),
            other,
            host.parse().expect("a simulated host is a broker's ID"),
        ));
        own
    }

    fn submit(
        &self,
        command: Command,
        patience: Duration,
    ) -> futures_util::future::BoxFuture<'static, Result<CommandReply, LinkError>> {
        Box::pin(submit(Ports::current(), command, patience))
    }

    fn is_off(&self, rule: Rule) -> bool {
        self.broken_rule == Some(rule)
    }
}
