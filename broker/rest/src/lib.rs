//! Produces and consumes records over HTTP, with versions 2 and 3 of the REST proxy API.
//!
//! This crate is a Kafka client inside the broker. It finds leaders in the node's metadata and relays each Kafka request in the name of
//! the HTTP client, so ACLs, quotas and schema validation are those of the Kafka protocol.
//!
//! | module | contents |
//! |---|---|
//! | `routes` | finds the handler of a request |
//! | `v2`, `v3` | the handlers, and the shapes of their JSON |
//! | `http`, `json`, `format` | bodies and responses; JSON from strangers; keys and values as JSON |
//! | `producer` | writes records once, also while leaders move |
//! | `consumer` | consumer instances, their groups, and reading |
//! | `client`, `node`, `throttle` | what one client may use; what all clients share; quotas |
//! | `grace` | what happens to requests in progress when the node stops |
//! | `limits`, `error`, `metrics` | all limits; all error codes; what is counted |
//!
//! Start with `routes.rs`.

mod client;
mod consumer;
mod error;
mod format;
mod grace;
mod http;
mod json;
mod limits;
mod metrics;
mod node;
mod producer;
mod routes;
mod throttle;
mod v2;
mod v3;

pub use error::RestError;
pub use producer::{NewRecord, Produced, produce_one};
pub use routes::{RestOptions, router};
