//! What an idempotent producer remembers between requests.

use std::collections::HashMap;

use ottla_metadata::image::TopicId;

/// A producer ID, and its next sequence number in each partition.
pub(crate) struct Producer {
    pub(super) id: i64,
    pub(super) epoch: i16,
    pub(super) sequences: HashMap<(TopicId, i32), i32>,
}
