//! The schema registry, with the HTTP API and the log format of Confluent's. PURE: no clock, file, socket or thread.
//!
//! A [`Request`] never changes the [`Registry`]. [`Registry::decide`] turns it into records for the topic `_schemas`, and every broker
//! passes these to [`Registry::apply`] once they are committed.
//!
//! | module | contents |
//! |---|---|
//! | `request`, `query` | paths and their parameters |
//! | `refusal` | errors and their codes |
//! | `subject` | names of subjects and contexts |
//! | `rights` | who may see and change a subject |
//! | `content`, `contract` | what a schema consists of: text and references; metadata and rules |
//! | `records` | keys and values in `_schemas` |
//! | `state` | all schemas and settings, built from the records |
//! | `references` | parses a schema together with those that it refers to |
//! | `answer` | JSON of responses |
//! | `turn` | finds the code for a request, and checks rights |
//! | `reads`, `lookup`, `register`, `compatibility`, `deletes`, `settings` | one file for each kind of request |
//!
//! Start with `state.rs` and `register.rs`. The three schema languages are in `ottla-schema`.

mod answer;
mod compatibility;
mod content;
mod contract;
mod deletes;
mod lookup;
mod query;
mod reads;
mod records;
mod references;
mod refusal;
mod register;
mod request;
mod rights;
mod settings;
mod state;
mod subject;
#[cfg(test)]
mod tests;
mod turn;

pub use answer::Registered;
pub use records::LogRecord;
pub use references::{Located, Source};
pub use refusal::{Reason, Refusal};
pub use request::{BODY_BYTES_MAX, Call, Request};
pub use rights::Right;
pub use state::{Counts, Registry};
pub use turn::{Decision, Environment};
