//! Schemas in Avro, JSON Schema and Protobuf: their canonical texts, whether one reads what another
//! wrote, and their values.
//!
//! The crate is pure: it has no clock, opens no file and never follows a reference over the network.
//! Schemas and values come from strangers, so parsing is linear in the text, recursion has a fixed depth,
//! and whatever can cost more than that is paid from a [`Budget`].
//!
//! Start with `schema.rs`. This crate uses only `ottla-expression` and `ottla-json`.

mod avro;
mod budget;
mod comparison;
mod document;
mod error;
pub mod framing;
mod import;
mod json;
mod policy;
mod protobuf;
mod schema;
mod schema_type;

pub use budget::Budget;
pub use error::SchemaError;
pub use import::Import;
pub use policy::Policy;
pub use schema::Schema;
pub use schema_type::SchemaType;
