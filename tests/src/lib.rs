//! Starts real `ottla server` processes on this machine, for the tests in `tests/tests`.
//!
//! A [`Cluster`] owns a temporary directory and its nodes, and kills them when it is dropped. Every wait has a time
//! limit and says what it waited for. Tests can disturb processes ([`Node`]), the network ([`Network`]), and disks and
//! clocks ([`Shim`]). [`Verify`] checks that nothing was lost.

mod cluster;
mod command;
mod committer;
mod connection;
mod curl;
mod dice;
mod files;
mod network;
mod node;
mod requests;
mod shim;
mod verify;

pub use cluster::{Cluster, eventually, from_environment};
pub use command::{Output, binary, ottla};
pub use committer::Committer;
pub use connection::{Connection, Produced, call_once};
pub use curl::{HttpAnswer, curl};
pub use dice::Dice;
pub use files::FileTable;
pub use network::{Network, Traffic};
pub use node::Node;
pub use requests::{Items, Multiplied, RequestSchema, request_schemas};
pub use shim::{DISK_FAULT, Knob, NO_SPACE, Shim};
pub use verify::Verify;
