//! Whether a log can still be used. Its running syncs and compactions share this state.

use std::path::Path;
use std::sync::atomic::{AtomicU8, Ordering};

use ottla_files::Fault;

use crate::error::LogError;

/// The gravest fault that has left the log in between.
#[derive(Debug, Default)]
pub(crate) struct Health(AtomicU8);

/// By gravity; the place of a fault, counted from 1, is its number. 0: none.
const FAULTS: [Fault; 4] = [Fault::File, Fault::Limit, Fault::Full, Fault::Disk];

impl Health {
    pub(crate) fn fail(&self, fault: Fault) {
        let at = FAULTS.iter().position(|one| *one == fault).unwrap_or(0);
        self.0.fetch_max(u8::try_from(at + 1).unwrap_or(u8::MAX), Ordering::AcqRel);
    }

    /// None: it can go on.
    pub(crate) fn fault(&self) -> Option<Fault> {
        let number = usize::from(self.0.load(Ordering::Acquire));
        number.checked_sub(1).and_then(|at| FAULTS.get(at)).copied()
    }

    /// Refuses to go on with the log in a directory after a failure.
    pub(crate) fn check(&self, directory: &Path) -> Result<(), LogError> {
        let Some(fault) = self.fault() else { return Ok(()) };
        let (path, reason) = (directory.to_path_buf(), "an earlier change or sync has failed".to_owned());
        Err(LogError::Unusable { path, reason, fault })
    }

    /// After an error that leaves the log in an unknown state, it can only be reopened. Returns the result.
    pub(crate) fn fatal<T>(&self, result: Result<T, LogError>) -> Result<T, LogError> {
        if let Err(error) = &result {
            self.fail(error.fault().unwrap_or(Fault::File));
        }
        result
    }

    /// As [`Self::fatal`], where the error itself may be one that passes.
    pub(crate) fn cut_short<T>(
        &self,
        result: Result<T, LogError>,
        directory: &Path,
        what: &str,
    ) -> Result<T, LogError> {
        self.fatal(result).map_err(|error| LogError::Unusable {
            path: directory.to_path_buf(),
            reason: format!("{what}: {error}"),
            fault: error.fault().unwrap_or(Fault::File),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gravest_fault_counts() {
        let health = Health::default();
        assert_eq!(health.fault(), None);
        for (fault, gravest) in
            [(Fault::Limit, Fault::Limit), (Fault::Disk, Fault::Disk), (Fault::File, Fault::Disk)]
        {
            health.fail(fault);
            assert_eq!(health.fault(), Some(gravest));
        }
    }
}
