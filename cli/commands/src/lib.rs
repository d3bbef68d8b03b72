//! The commands of `ottla` that start no node, and what they share with those that do.
//!
//! This crate must not use `ottla-partitions` or any crate above it, so that a change in the broker does not compile it again.
//!
//! Start at `command/mod.rs`: it lists the commands, and [`Command::run`] calls them. Each command word has a file or a folder there.
//!
//! | modules | contents |
//! |---|---|
//! | `global`, `profile`, `access` | the options of every command, connection profiles, TLS and SASL |
//! | `admin`, `bootstrap`, `http_client`, `registry` | connections to a cluster's gRPC, Kafka and HTTP ports |
//! | [`output`], [`failure`], `wrong_port` | results, error messages and exit codes |
//! | [`parse`], `calendar`, `confirm`, [`scram`], [`signals`] | what the user types: values, dates, answers, passwords, Ctrl-C |
//! | [`node_config`], [`secret_files`] | reads and checks a node's properties |
//! | [`claims`], `disk_users` | checks who owns and who uses a node's disks, before the node writes anything |
//! | [`adopt`] | prepares a new cluster with the data of Apache Kafka |
//! | `doctor`, [`machine_memory`] | checks a machine, and finds out how much memory a node can have |

mod access;
mod admin;
pub mod adopt;
mod bootstrap;
mod calendar;
pub mod claims;
mod command;
mod confirm;
mod disk_users;
mod doctor;
pub mod failure;
mod global;
mod http_client;
pub mod machine_memory;
pub mod node_config;
pub mod output;
pub mod parse;
mod profile;
mod registry;
pub mod scram;
pub mod secret_files;
pub mod signals;
mod wrong_port;

pub use command::Command;
pub use command::adopt::Adopt;
pub use global::Global;
