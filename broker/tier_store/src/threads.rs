//! The store's own threads.

use tokio::runtime::{Handle, Runtime};

use crate::bucket::StoreError;
use crate::options::OptionsError;

/// They sign, encrypt and check. Files are read and written on further threads.
const THREADS: usize = 2;
/// They run until this is dropped.
pub(crate) struct Threads {
    /// It is only `None` while this is dropped.
    runtime: Option<Runtime>,
    handle: Handle,
}

impl Threads {
    pub(crate) fn start() -> Result<Self, OptionsError> {
        let runtime = ottla_link::control_runtime::builder()
            .worker_threads(THREADS)
            .thread_name("tier")
            .enable_all()
            .build();
        let runtime = runtime.map_err(|error| OptionsError {
            property: "remote.log.storage.system.enable",
            message: format!("cannot start threads: {error}"),
        })?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // Waiting for the threads could mean waiting for a store that hangs.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs work that waits for a disk.
pub(crate) async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| StoreError::Disk(std::io::Error::other(error)))?
}
