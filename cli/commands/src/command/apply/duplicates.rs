//! The error for something that the documents define twice.

use crate::failure::Failure;

pub(super) fn twice(what: &str) -> Failure {
    Failure::usage(format!("{what} defined more than once"))
        .hint("keep only one definition, across all files")
}
