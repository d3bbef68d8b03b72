//! Ctrl-C and SIGTERM.

use anyhow::Context;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The wish that the process ends.
#[derive(Debug)]
pub struct Stop {
    interrupt: Signal,
    terminate: Signal,
}

impl Stop {
    /// From now on the signals do not end the process by themselves.
    pub fn new() -> anyhow::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt()).context("cannot watch for SIGINT")?,
            terminate: signal(SignalKind::terminate()).context("cannot watch for SIGTERM")?,
        })
    }

    /// Treats the end of standard input as SIGTERM. A pipe ends even if the process at its other end is killed.
    /// This takes `self`, because without a `Stop` the signal would end the process at once.
    pub fn watch_stdin(&self) -> anyhow::Result<()> {
        // Nothing can interrupt the read, so nobody joins this thread. As a task, it would keep the runtime from shutting down.
        let watch = || {
            drop(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
            let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TERM);
        };
        std::thread::Builder::new()
            .name("stdin".into())
            .spawn(watch)
            .context("cannot watch standard input")?;
        Ok(())
    }

    /// Waits for one of the signals.
    pub async fn wait(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
