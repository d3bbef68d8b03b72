//! Starts and stops a broker. The work is done by the crates in the folders beside this one:
//!
//! | crate | contents |
//! |---|---|
//! | `ottla-api` | Kafka connections, permissions, quotas, metrics |
//! | `ottla-coordinator-runtime` | coordinators of groups, transactions and share groups |
//! | `ottla-partitions` | the replicas on this node |
//! | `ottla-security` | TLS, SASL, principals |
//! | `ottla-tier-store` | the objects of tiered storage |
//! | `ottla-link` | the connection to the controllers |
//!
//! Each of them only uses crates below it. The binary's crate adds the Kafka APIs (`ottla-handlers`) and the other ports (`ottla-admin`,
//! `ottla-rest`). The modules here:
//!
//! | module | contents |
//! |---|---|
//! | [`broker`] | the steps of starting and stopping |
//! | `registration` | registers the broker with the cluster and gets its epoch |
//! | `start`, `start_error` | what a starting broker sets up, and why it can fail |
//! | `readiness` | when a broker that has started is ready |

pub mod broker;
#[cfg(test)]
mod log_lines;
mod readiness;
mod registration;
mod start;
mod start_error;

pub use broker::{Broker, PreparedBroker, RegisteredBroker, StartError};
