//! Version 3 of the API: the cluster, its topics, and streams of records.

mod documents;
mod record;
mod stream;
mod topics;

pub(crate) use stream::produce;
pub(crate) use topics::{check_cluster, route};
