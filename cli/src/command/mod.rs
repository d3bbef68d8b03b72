//! The commands that need the code of a node, one file for each command word. All others are in `ottla-commands`.

pub(crate) mod dev;
pub(crate) mod server;
