//! Version 2 of the API: topics, producing, and consumers.

mod consumers;
mod produce;
mod records;
mod topics;

pub(crate) use consumers::route as route_consumers;
pub(crate) use produce::produce;
pub(crate) use topics::route as route_topics;
