//! Replication between brokers: followers on this broker fetch from their leaders, and leaders on this broker tell the controller
//! which replicas are in sync.
//!
//! | module | contents |
//! |---|---|
//! | [`peer`] | a Kafka client connection to another broker |
//! | [`fetcher`] | one task for each broker and lane, with one connection and one fetch session |
//! | [`lane`] | keeps partitions with large batches off the connection of the others |
//! | `session` | the follower's side of the fetch session: what to request next, and what to drop |
//! | `disk_work` | a follower's syncs, new segments and truncations, which the fetcher does not wait for |
//! | `behind_store` | asks the leader where to start if a follower's next records are only in tiered storage |
//! | [`directory_updates`] | tells the controller about log directories |
//! | [`isr_updates`] | sends ISR proposals to the controller in batches |
//! | `predecessors` | asks earlier leaders whether they know the current one |
//! | `log_reports` | sends log reports to the controller |
//! | `answer_memory` | limits the memory of answers that are read for clients that use HTTP |

pub mod answer_memory;
mod behind_store;
pub mod directory_updates;
mod disk_work;
pub mod fetcher;
pub mod isr_updates;
pub mod lane;
pub mod log_reports;
pub mod peer;
pub mod predecessors;
mod session;
#[cfg(test)]
mod tests;
