//! Serves Kafka clients: connections, and one file for each API.
//!
//! | module | contents |
//! |---|---|
//! | [`network`] | listeners, connections, frames |
//! | [`handlers`] | one file for each Kafka API, and the table that finds it |
//! | [`operations`] | rules of administrative operations, shared with the admin plane |
//! | [`authorization`] | checks what a client may do, on every port |
//! | [`rights`] | which right each API needs |
//! | [`context`] | what handlers use of the broker |
//! | [`identity`], [`relay`] | clients that use HTTP, and Kafka requests in their name |
//! | [`registry`] | requests to the schema registry |
//! | [`options`] | the broker's settings |
//! | [`quotas`] | limits for clients |
//! | [`metrics`] | what is counted, and the page for Prometheus |
//! | [`telemetry`] | metrics that clients send |
//! | [`expressions`] | compares names with patterns that clients send |
//! | [`deleted_topics`] | names of topics that were deleted a short time ago, for clients that still ask for them |
//! | [`departed`] | brokers that have just left, and the clients that still see them in metadata |
//! | [`own_configs`] | checks whether this broker can still run after a change of its properties |
//! | [`loggers`] | log levels |
//!
//! Start with `network/connection.rs` and `handlers/dispatcher.rs`, or with the file of an API.
//!
//! This crate uses the coordinators, the partitions and the crates below them. It knows neither `ottla-rest` nor `ottla-admin`.

pub mod authorization;
pub mod context;
pub mod deleted_topics;
pub mod departed;
pub mod expressions;
pub mod handlers;
pub mod identity;
pub mod loggers;
pub mod metrics;
pub mod network;
pub mod operations;
pub mod options;
pub mod own_configs;
pub mod quotas;
pub mod registry;
pub mod relay;
pub mod rights;
pub mod telemetry;

pub use context::BrokerContext;
pub use options::{AdvertisedListener, BrokerOptions};
