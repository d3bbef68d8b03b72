//! Why a cluster did not start.

use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, io};

/// Why a cluster did not start, or did not create a topic.
#[non_exhaustive]
pub enum Error {
    /// The binary is missing, or the system cannot run it.
    CannotRun {
        /// The path or name that we tried.
        binary: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The server stopped before it was ready, for example because a property is invalid.
    Exited {
        /// The end of its log, which includes the reason.
        log: String,
    },
    /// The server was not ready in time.
    TimedOut {
        /// How long we waited.
        timeout: Duration,
        /// The end of its log.
        log: String,
    },
    /// The binary did not report its addresses as `ottla dev` does.
    UnexpectedOutput {
        /// What it printed instead.
        line: String,
    },
    /// The cluster did not create a topic.
    Topic {
        /// The name of the topic.
        name: String,
        /// The error from `ottla topic create`.
        reason: String,
    },
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CannotRun { binary, source } => write!(
                f,
                "cannot run {}: {source}\nhint: install ottla in a directory in PATH, or set OTTLA_BINARY to its path",
                binary.display()
            ),
            Self::Exited { log } => write!(f, "Ottla stopped before it was ready:\n{log}"),
            Self::TimedOut { timeout, log } => write!(
                f,
                "Ottla is not ready after {timeout:?}:\n{log}\nhint: on a busy machine, allow more time with start_timeout"
            ),
            Self::UnexpectedOutput { line } => write!(
                f,
                "unexpected output from 'ottla dev': {line}\nhint: use the same version of the binary and of this crate"
            ),
            Self::Topic { name, reason } => write!(f, "cannot create the topic '{name}':\n{reason}"),
        }
    }
}

/// Tests show an error with `unwrap` or `?`, which use `Debug`. The derived form would squeeze the log into one line.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Error {}
