//! Where the simulation (`tests/simulation`) takes the place of the clock, the disk threads, other brokers and the controllers, and
//! where it turns rules off to prove that it notices.
//!
//! All this needs the cargo feature `simulation`, which only the simulation turns on. Without it, [`simulator`] and [`is_off`] are
//! constants, and the compiler removes the branches that depend on them.

use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_proto::controller::CommandReply;
use ottla_proto::controller::command::Command;
use tokio::io::DuplexStream;

use crate::LinkError;

/// The surroundings of the simulated broker that is running at the moment.
pub trait Simulator: Send + Sync {
    /// Milliseconds since its machine was started.
    fn uptime_ms(&self) -> u64;

    /// How long work waits for the disk before it begins.
    fn disk_delay(&self) -> Duration;

    /// Connects to another broker.
    fn connect(&self, host: &str) -> DuplexStream;

    /// Sends a command to the active controller.
    fn submit(
        &self,
        command: Command,
        patience: Duration,
    ) -> BoxFuture<'static, Result<CommandReply, LinkError>>;

    /// Whether this run breaks a rule on purpose.
    fn is_off(&self, rule: Rule) -> bool;
}

/// Rules that the simulation cannot break from outside. `tests/simulation/src/fault.rs` says what happens without them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// A leader asks the coordinator before it opens a transaction.
    Verification,
    /// `read_committed` ends at the last stable offset.
    StableReads,
    /// Transactions that ended below the checkpointed high watermark are stable after a restart.
    StableFromStart,
    /// A coordinator's record counts when it is committed.
    CommitBeforeReply,
    /// A coordinator serves when what it has loaded is committed.
    CommitAfterLoad,
    /// A repeated marker is refused when the first one is committed.
    CommitBeforeRefusal,
    /// A coordinator answers only while nobody else can lead.
    LeaseForAnswers,
    /// A leader tells where its log ends only while nobody else can lead.
    LeaseForEnds,
    /// A batch that follows a refused one gets the same error.
    RefuseInOrder,
    /// With `flush.messages=1`, recovered records are synced.
    SyncAfterRecovery,
    /// A start renames the replicas that the broker should not have.
    SetStraysAside,
    /// Of two directories of a replica, the more complete one is served.
    ServeFullestCopy,
    /// A directory that has the name of a new replica is moved away.
    MakeWay,
    /// The checkpoints forget a deleted replica before a new one takes its name.
    ForgetStaleNames,
}

#[cfg(feature = "simulation")]
static SIMULATOR: std::sync::OnceLock<&'static dyn Simulator> = std::sync::OnceLock::new();

/// Simulates all brokers of this process from now on. False: the feature is off, or another simulator does.
#[cfg_attr(not(feature = "simulation"), expect(unused_variables, reason = "there is no place for it"))]
pub fn install(simulator: &'static dyn Simulator) -> bool {
    #[cfg(feature = "simulation")]
    return SIMULATOR.set(simulator).is_ok();
    #[cfg(not(feature = "simulation"))]
    false
}

/// `None` in a real broker.
#[inline]
pub fn simulator() -> Option<&'static dyn Simulator> {
    #[cfg(feature = "simulation")]
    return SIMULATOR.get().copied();
    #[cfg(not(feature = "simulation"))]
    None
}

/// False in a real broker.
#[inline]
pub fn is_off(rule: Rule) -> bool {
    simulator().is_some_and(|simulator| simulator.is_off(rule))
}
