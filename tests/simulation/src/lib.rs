//! Simulates whole clusters in one thread, with the code that the servers run (`docs/adr/004-simulation.md`).
//!
//! | module | contents |
//! |---|---|
//! | [`metadata`] | the controller's decisions, without Raft |
//! | [`log`], [`replica`] | a replica without files, which the exploration can clone |
//! | [`fault`] | rules that a test can turn off, to prove that the checkers notice |
//! | [`exhaustive`] | tries every order of events for one partition with three replicas, up to a limit |
//! | [`cluster`] | real brokers among simulated controllers, clients, network and disks, with random faults from a seed |

pub mod cluster;
pub mod exhaustive;
pub mod fault;
pub mod log;
pub mod metadata;
pub mod replica;
