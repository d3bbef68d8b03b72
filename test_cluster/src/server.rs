//! The `ottla dev` process: starts it, keeps its log, and ends it.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, SystemTime};

use crate::Error;

/// Enough to explain a failure, and few enough to read.
const LOG_LINES_MAX: usize = 100;
/// How long to wait for the last log lines of a server that has stopped.
const LOG_END_WAIT: Duration = Duration::from_secs(5);

type Log = Arc<Mutex<VecDeque<String>>>;

/// A process and its data. Both are gone after the drop.
#[derive(Debug)]
pub(crate) struct Server {
    /// Holds our end of the server's standard input. The system closes it however this process ends, and the server then stops.
    child: Child,
    data: PathBuf,
    log: Log,
}

impl Server {
    /// Also returns the line that the server prints when it is ready.
    pub(crate) fn start(
        binary: &Path,
        nodes: u16,
        options: &[String],
        timeout: Duration,
    ) -> Result<(Self, String), Error> {
        let cannot_run = |source| Error::CannotRun { binary: binary.to_owned(), source };
        let data = new_directory_name();
        let (output, output_end) = io::pipe().map_err(cannot_run)?;
        let (errors, errors_end) = io::pipe().map_err(cannot_run)?;
        let mut dev = command(binary);
        dev.args([
            "dev",
            "--ephemeral",
            "--stop-with-stdin",
            "--kafka-port=0",
            "--grpc-port=0",
            "--http-port=0",
        ])
        .arg(format!("--nodes={nodes}"))
        .arg("--data")
        .arg(&data)
        .args(options)
        .stdin(Stdio::piped())
        .stdout(output_end)
        .stderr(errors_end);
        // Test runners kill the whole process group of a test that takes too long. The server must survive that to delete its data.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut dev, 0);
        let server = Self { child: dev.spawn().map_err(cannot_run)?, data, log: Log::default() };
        // The command holds copies of the server's ends of the pipes, which would keep us from seeing that the server has stopped.
        drop(dev);

        let log_ended = keep_log(errors, Arc::clone(&server.log));
        match first_line(output).recv_timeout(timeout) {
            Ok(line) => Ok((server, line)),
            Err(mpsc::RecvTimeoutError::Timeout) => Err(Error::TimedOut { timeout, log: server.log() }),
            Err(mpsc::RecvTimeoutError::Disconnected) => {
                let _ = log_ended.recv_timeout(LOG_END_WAIT);
                Err(Error::Exited { log: server.log() })
            }
        }
    }

    pub(crate) fn data(&self) -> &Path {
        &self.data
    }

    pub(crate) fn log(&self) -> String {
        self.log.lock().unwrap_or_else(PoisonError::into_inner).make_contiguous().join("\n")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // An orderly shutdown of several nodes takes over a second, and only protects data that we are about to delete.
        drop(self.child.kill());
        drop(self.child.wait());
        drop(std::fs::remove_dir_all(&self.data));
        if thread::panicking() {
            eprintln!("The end of Ottla's log:\n{}", self.log());
        }
    }
}

/// An `ottla` command that ignores the user's own settings, so that a test behaves the same on every machine and never reaches a real
/// cluster.
pub(crate) fn command(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("OTTLA_") && name != "OTTLA_LOG") {
            command.env_remove(name);
        }
    }
    // RUST_LOG is meant for the program under test. The other two lead to the user's connection profiles.
    command.env_remove("RUST_LOG").env_remove("HOME").env_remove("XDG_CONFIG_HOME");
    command
}

/// The time tells apart processes with the same ID, such as those in containers that share a temporary directory.
fn new_directory_name() -> PathBuf {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
    std::env::temp_dir().join(format!("ottla-test-{}-{count}-{time:x}", std::process::id()))
}

/// Reads on a thread, because a pipe has no timeout. The channel closes without a line if the server stops first.
fn first_line(output: impl Read + Send + 'static) -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::sync_channel(1);
    thread::spawn(move || {
        if let Some(Ok(line)) = BufReader::new(output).lines().next() {
            drop(sender.send(line));
        }
    });
    receiver
}

/// Keeps reading, because a full pipe would block the server. The channel closes at the end of the log.
fn keep_log(errors: impl Read + Send + 'static, log: Log) -> mpsc::Receiver<()> {
    let (sender, receiver) = mpsc::sync_channel(0);
    thread::spawn(move || {
        for line in BufReader::new(errors).split(b'\n').map_while(Result::ok) {
            let mut lines = log.lock().unwrap_or_else(PoisonError::into_inner);
            if lines.len() == LOG_LINES_MAX {
                lines.pop_front();
            }
            lines.push_back(String::from_utf8_lossy(&line).into_owned());
        }
        drop(sender);
    });
    receiver
}
