//! System limits of this process, and how much of them is in use.

use rustix::fs::Mode;
use rustix::process::{Resource, getrlimit, setrlimit, umask};

/// Whatever the node makes from now on is for its own user alone: records, the keys of users, its secrets.
pub(crate) fn keep_files_private() {
    let others = Mode::RWXG | Mode::RWXO;
    let before = umask(others);
    umask(before | others);
}

/// Takes as many open files as the administrator allows this process: shells hand out a soft limit of 1,024, which is a few hundred
/// connections and segments. Kafka's Java does the same. A refusal changes nothing.
pub(crate) fn take_open_files() {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current == limit.maximum {
        return;
    }
    limit.current = if cfg!(target_os = "macos") && limit.maximum.is_none() {
        // macOS reports no hard limit, but may refuse more than OPEN_MAX.
        limit.current.max(Some(10_240))
    } else {
        limit.maximum
    };
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "cannot raise the limit on open files");
    }
}
