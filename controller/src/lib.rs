//! The controller: keeps the metadata log with Raft and answers brokers over gRPC.
//!
//! This crate agrees on the order of the entries, stores them and sends them to the brokers. `ottla-metadata` decides
//! what goes into an entry and what it means.
//!
//! | module | contents |
//! |---|---|
//! | [`controller`] | starts and stops the controller; what the rest of the node sees of it |
//! | `identity` | which node and cluster the directory belongs to |
//! | `quorum` | how a controller joins a cluster, and how the voters change |
//! | `store` | the Raft log and the vote on disk |
//! | `state_machine` | the current metadata image, its recent history, snapshot files |
//! | `network`, `codec`, `types` | Raft messages between controllers |
//! | `leadership`, `leader` | what only the active controller does: decide commands, watch the brokers |
//! | [`dump`] | reads the directory of a stopped controller |
//! | `service` | the gRPC services |
//! | `snapshots` | when to write a snapshot |
//! | `metrics` | metrics of the quorum |
//!
//! Start with `controller.rs` and `leader/mod.rs`. This crate knows no code that runs a broker.

mod codec;
pub mod controller;
pub mod dump;
mod identity;
mod leader;
mod leadership;
mod metrics;
mod network;
mod quorum;
mod service;
mod snapshots;
mod state_machine;
mod store;
mod types;

pub use controller::{Controller, ControllerOptions, StartError};
pub use identity::{IdentityError, owner_of};
pub use leadership::Leader;
pub use network::{MESSAGE_BYTES_MAX, channel};
pub use store::StoreError;

/// Milliseconds since the epoch.
fn now_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
