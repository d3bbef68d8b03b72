//! A broker's connection to the controllers: finds the leader, keeps the lease, follows the committed metadata and sends commands.
//! Start with [`ControllerClient`] and [`run_session`].
//!
//! | module | contents |
//! |---|---|
//! | `client`, `channel` | finds the active controller and sends commands to it |
//! | `question` | the type of the reply to each command |
//! | `session` | heartbeats: keeps the lease and reports what the broker wants |
//! | `grant`, `steady_time` | whether the lease allows the broker to lead, and the clocks |
//! | `follower`, `image` | applies the committed metadata |
//! | [`producer_ids`] | producer ids from blocks that the controller allocates |
//! | `directory_states` | the log directories that the broker reports |
//! | `status`, `measures` | whether the node is ready, and what is counted for its metrics |
//! | [`alarm`] | waits for a time that may not be set |
//! | `throttle` | limits bytes per second |
//! | [`control_runtime`] | threads for what must never wait: Raft, the session, health checks |
//! | `lock` | a lock that does not hold up other tasks |
//! | [`log_limit`] | limits log lines that clients could cause again and again |
//! | [`simulation`] | where the simulation takes the place of the clock, the disk and the network |
//!
//! Every other part of a broker can use this crate. It knows none of them.

pub mod alarm;
mod channel;
mod client;
pub mod control_runtime;
mod directory_states;
mod follower;
mod grant;
mod image;
mod lock;
pub mod log_limit;
mod measures;
pub mod producer_ids;
mod question;
mod session;
pub mod simulation;
mod status;
mod steady_time;
mod throttle;

pub use client::{ControllerClient, LinkError};
pub use control_runtime::ControlRuntime;
pub use directory_states::DirectoryStates;
pub use follower::follow_metadata;
pub use grant::{Clock, Grant};
pub use image::ImageHandle;
pub use lock::Lock;
pub use measures::{Counter, Times};
pub use question::{Decided, Question, SubmitError};
pub use session::{SessionEnd, SessionOptions, SessionSignals, run_session};
pub use status::NodeStatus;
pub use throttle::Throttle;
