//! The cluster's metadata, without any I/O: records change an image, and commands are decided by looking at the image.
//!
//! | module | contents |
//! |---|---|
//! | [`image`] | the immutable value that all readers share |
//! | [`apply`] | turns records into the next image; the only code that changes one, for live entries, replays and standbys alike |
//! | [`topic_partitions`] | the partitions of one topic in an image |
//! | `partition_index` | finds the partitions of one broker, and those that need an election |
//! | [`refused`] | what happens to committed entries that do not fit |
//! | [`snapshot`] | turns an image into records and back |
//! | `record` | wraps a change for the metadata log |
//! | `apply_access` | applies records about ACLs, credentials and quotas |
//! | `configs`, `topic_name` | the settings of all resources; the rules for topic names |
//! | [`decide`] | turns commands into records and replies; changes nothing itself |
//! | [`placement`], [`election`] | choose brokers for replicas, and leaders for partitions |
//! | `returning` | chooses a leader when all complete replicas have been down |
//! | [`acl`], [`credentials`], [`quotas`] | access rights, passwords and tokens, limits for clients |
//! | [`internal_topics`] | the topics that the cluster itself writes to |
//! | [`tier`] | which folders of tiered storage topics use, and which are to be deleted |
//! | [`features`] | the features that this version supports, and their levels |
//! | [`leases`] | which brokers are alive; only the active controller knows this, and it is not stored |
//! | [`kafka`] | reads the metadata log of Apache Kafka, to take a cluster over |
//! | [`config`] | every property: type, default, valid values, and which setting overrides which |
//! | [`properties`] | parses Java property files |
//!
//! There is no clock, file, socket, thread or random source here: callers pass in times and seeds.
//!
//! Start with `image.rs` and `decide/mod.rs`. This crate uses `ottla-proto`, `ottla-wire`, `ottla-ids` and `ottla-expression`.

pub mod acl;
pub mod apply;
mod apply_access;
pub mod config;
mod configs;
pub mod credentials;
pub mod decide;
pub mod election;
pub mod features;
pub mod image;
pub mod internal_topics;
pub mod kafka;
pub mod leases;
mod partition_index;
pub mod placement;
pub mod properties;
pub mod quotas;
mod record;
pub mod refused;
mod returning;
pub mod snapshot;
pub mod tier;
pub mod topic_name;
pub mod topic_partitions;

pub use apply_access::COMPLETED_COMMANDS_MAX;

#[cfg(test)]
mod model_tests;
