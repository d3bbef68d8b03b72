//! What administrators can do, as plain functions. The gRPC service and the console only translate requests and errors.
//!
//! Each function checks the rights of its [`Requester`] itself. It answers from the node's own metadata image, or has the active
//! controller carry out a change. The rules that also hold for Kafka clients are in [`ottla_api::operations`].
//!
//! | module | contents |
//! |---|---|
//! | `node` | what operations use of a node |
//! | `rights` | who asks, and what they may do |
//! | `changes` | the way of every change: quota, controller, audit log, wait |
//! | `error` | why an operation failed |
//! | `topics`, `configs`, `partitions`, `acls`, `users`, `quotas`, `tokens`, `cluster`, `features`, `quorum` | the operations, one file for each subject |

pub mod acls;
mod changes;
pub mod cluster;
pub mod configs;
mod error;
pub(crate) mod features;
mod node;
pub(crate) mod partitions;
pub mod quorum;
pub mod quotas;
mod rights;
pub(crate) mod tokens;
pub mod topics;
pub mod users;

pub use self::changes::Changes;
pub use self::changes::TURN;
pub use self::error::{AdminError, Kind, NO_RIGHT_HINT, permit};
pub use self::node::Node;
pub use self::rights::Requester;
