//! The progress of a start that opens and checks the logs.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_log::LoadProgress;

/// How far the start has come with the logs; its text is for people.
#[derive(Debug, Default)]
pub struct Recovery {
    pub(crate) logs: AtomicUsize,
    pub(crate) logs_open: AtomicUsize,
    pub(crate) bytes: LoadProgress,
}

impl Recovery {
    /// Whether all logs that were found are open.
    pub fn is_done(&self) -> bool {
        self.logs_open.load(Ordering::Relaxed) >= self.logs.load(Ordering::Relaxed)
    }
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MIB: u64 = 1 << 20;
        let (open, all) = (self.logs_open.load(Ordering::Relaxed), self.logs.load(Ordering::Relaxed));
        write!(f, "opening logs: {open} of {all} are open")?;
        let (checked, to_check) = (
            self.bytes.bytes_checked.load(Ordering::Relaxed),
            self.bytes.bytes_to_check.load(Ordering::Relaxed),
        );
        if to_check > 0 {
            write!(
                f,
                ", {} of at least {} MiB checked after an unclean shutdown",
                checked / MIB,
                to_check / MIB
            )?;
        }
        Ok(())
    }
}
