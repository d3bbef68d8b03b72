//! The rules of administrative operations that hold on every port. The Kafka handlers use them, and so does the admin plane, which serves
//! the gRPC port and the console.
//!
//! | module | contents |
//! |---|---|
//! | [`permissions`] | which right an operation needs |
//! | [`tokens`] | who gets delegation tokens, who sees them, and the commands for them |
//! | [`controller`] | sends commands, reads the controller's replies, waits for a change, changes the quorum |
//! | [`audit`] | which changes get a line in the audit log, and what it says |
//! | [`acl_words`] | the words for the parts of an ACL |
//! | `error` | why an operation failed; each port says it in its own words |
//!
//! A port decides what a refusal means for the rest of a request. Kafka's protocol refuses single topics and slows the client down
//! (`broker/handlers/src/forward.rs`). The admin plane refuses the whole request. Both count changes with [`crate::quotas::changes`].

pub mod acl_words;
pub mod audit;
pub mod controller;
mod error;
pub mod permissions;
pub mod tokens;

pub use error::OperationError;
