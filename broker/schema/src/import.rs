//! What a schema refers to.

use std::sync::Arc;

/// The text of a schema that another one refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    /// What the referrer calls it: a full name (Avro), a URL (JSON Schema) or a path (Protobuf).
    pub name: String,
    /// The schema.
    pub text: Arc<str>,
}
