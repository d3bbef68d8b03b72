//! Messages between their bytes and Protobuf's mapping to JSON.

mod decoder;
mod encoder;
mod time;
mod well_known;

pub(super) use decoder::{decode, gather};
pub(super) use encoder::encode;
