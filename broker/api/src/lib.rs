//! Serves Kafka clients' connections, and has what all ports share: the broker's context, permissions, quotas and metrics.
//!
//! | module | contents |
//! |---|---|
//! | [`network`] | listeners, connections, frames |
//! | `answer`, `client` | what a handler gets from a connection, and what it gives back |
//! | [`operations`] | rules of administrative operations, shared with the admin plane |
//! | [`authorization`] | checks what a client may do, on every port |
//! | [`context`] | what handlers use of the broker |
//! | [`identity`], [`relay`] | clients that use HTTP, and Kafka requests in their name |
//! | [`hang_ups`] | work that goes on when its client has left |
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
//! Start with `network/connection.rs` and `context.rs`. The Kafka APIs themselves are in `ottla-handlers`.
//!
//! This crate uses the coordinators, the partitions and the crates below them. It does not know the handlers, `ottla-rest` or `ottla-admin`.

mod answer;
pub mod authorization;
mod client;
pub mod context;
pub mod deleted_topics;
pub mod departed;
pub mod expressions;
pub mod hang_ups;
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
pub mod telemetry;

pub use answer::{Answer, Call, FileRange, Response};
pub use client::Client;
pub use context::BrokerContext;
pub use options::{AdvertisedListener, BrokerOptions};
