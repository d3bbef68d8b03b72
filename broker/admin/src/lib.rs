//! Everything for administrators that is not the Kafka protocol.
//!
//! | module | contents |
//! |---|---|
//! | `operations` | what administrators can do, as plain functions; the next two call them |
//! | [`grpc`] | the gRPC services for the `ottla` command |
//! | [`console`] | the web console and its JSON API |
//! | [`http`] | the HTTP ports and their login; metrics and health checks |
//! | [`registry`] | the HTTP side of the schema registry |
//! | `work_threads` | moves slow requests away from the threads that answer health checks |
//!
//! Start with `operations/mod.rs`. This crate uses `ottla-rest`, `ottla-api` and the crates below them.

pub mod console;
pub mod grpc;
pub mod http;
mod operations;
pub mod registry;
mod work_threads;
