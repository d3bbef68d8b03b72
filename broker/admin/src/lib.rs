//! What administrators can do without the Kafka protocol, and who may do it.
//!
//! | module | contents |
//! |---|---|
//! | [`operations`] | what administrators can do, as plain functions; the gRPC services and `ottla-console` call them |
//! | [`grpc`] | the gRPC services for the `ottla` command |
//! | [`http`] | the connections of the HTTP ports, and their login |
//! | [`registry`] | the HTTP side of the schema registry |
//! | [`work_threads`] | runs slow requests on other threads, so health checks do not wait |
//!
//! Start with `operations/mod.rs`. This crate uses `ottla-api` and the crates below it.

pub mod grpc;
pub mod http;
pub mod operations;
pub mod registry;
pub mod work_threads;
