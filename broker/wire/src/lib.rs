//! The Kafka protocol: converts messages, headers, error codes and record batches between bytes and Rust types. No clock, file,
//! socket or thread.
//!
//! Start with `messages.rs` or `records/`. This crate uses no other crate of Ottla.

pub mod api;
pub mod assignor;
pub mod between_brokers;
pub mod compression;
pub mod decode;
pub mod encode;
pub mod error_code;
pub mod header;
pub mod id;
#[cfg(feature = "json")]
mod json;
pub mod messages;
pub mod partitioner;
pub mod persisted;
pub mod records;
pub mod text;
