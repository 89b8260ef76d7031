//! The process of the server.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use command_fds::{CommandFdExt as _, FdMapping};
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::programs::Programs;
use crate::volume_dir::VolumeDir;

/// How long a starting server may take to accept connections. It may have a lot of WAL to replay.
const START_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The signals that stop a server, each with its timeout: fast shutdown, immediate shutdown, kill.
const STOP_SIGNALS: [(Signal, Duration); 3] = [
    (Signal::INT, Duration::from_secs(30)),
    (Signal::QUIT, Duration::from_secs(15)),
    (Signal::KILL, Duration::from_secs(15)),
];
/// The descriptor under which the server inherits the volume's lock.
const LOCK_FD: i32 = 3;

/// Why there is no running server.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    #[error("start the server")]
    Spawn(#[source] io::Error),
    #[error("the server exited with {0} during startup: see its log")]
    Exited(ExitStatus),
    #[error("the server accepts no connections after {} s: its log says why", START_TIMEOUT.as_secs())]
    StartTimeout,
    #[error("the server did not exit after SIGKILL")]
    StopTimeout,
}

/// A server that was started.
#[derive(Debug)]
pub(crate) struct Server {
    pid: Pid,
    pid_file: PathBuf,
    exited: watch::Receiver<Option<ExitStatus>>,
    /// Whether an exit does not count as a crash, because the server was stopped or never became ready.
    exit_expected: Arc<AtomicBool>,
    _wait: JoinHandle<()>,
}

impl Server {
    /// Starts the volume's server without waiting until it is ready. Reports an unexpected exit to
    /// `wait_until_crashed`.
    pub(crate) fn spawn(
        programs: &Programs,
        volume_dir: &VolumeDir,
        data_dir: &Path,
        crashed: watch::Sender<Option<ExitStatus>>,
    ) -> Result<Self, ServerError> {
        // We hold the volume's lock, so the pid file is stale. In a new container, its pid may belong to any process.
        let pid_file = data_dir.join("postmaster.pid");
        let _ = std::fs::remove_file(&pid_file);
        let lock: OwnedFd = volume_dir.lock().try_clone().map_err(ServerError::Spawn)?.into();
        let mut command = programs.command("postgres");
        command.arg("-D").arg(data_dir);
        let mapping = FdMapping { parent_fd: lock, child_fd: LOCK_FD };
        command.fd_mappings(vec![mapping]).map_err(|err| ServerError::Spawn(io::Error::other(err)))?;
        let mut child = command.spawn().map_err(ServerError::Spawn)?;
        let pid = child.id().and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
        let pid = pid.ok_or_else(|| ServerError::Spawn(io::Error::other("it has no process id")))?;
        let (exit_tx, exited) = watch::channel(None);
        let exit_expected = Arc::new(AtomicBool::new(true));
        let expected = exit_expected.clone();
        let wait = tokio::spawn(async move {
            let Ok(status) = child.wait().await else { return };
            if !expected.load(Ordering::Acquire) {
                crashed.send_replace(Some(status));
            }
            exit_tx.send_replace(Some(status));
        });
        Ok(Self { pid, pid_file, exited, exit_expected, _wait: wait })
    }

    /// Returns the process id while the server accepts connections.
    pub(crate) fn pid_if_ready(&self) -> Option<Pid> {
        (!self.exit_expected.load(Ordering::Acquire)).then_some(self.pid)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.exited.borrow().is_none()
    }

    /// Waits until the server accepts connections. From then on, an exit counts as a crash.
    pub(crate) async fn wait_until_ready(&self) -> Result<(), ServerError> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let exited = *self.exited.borrow();
            if let Some(status) = exited {
                return Err(ServerError::Exited(status));
            }
            // Read the status from the pid file, because connection attempts would clutter the server's log.
            let status = std::fs::read_to_string(&self.pid_file).unwrap_or_default();
            if status.lines().nth(7).is_some_and(|word| word.trim() == "ready") {
                self.exit_expected.store(false, Ordering::Release);
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(ServerError::StartTimeout);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Begins a smart shutdown: the server refuses new connections, and replicates until its last client has left.
    pub(crate) fn refuse_connections(&self) {
        self.exit_expected.store(true, Ordering::Release);
        if self.is_running() {
            let _ = kill_process(self.pid, Signal::TERM); // fails if it has just exited
        }
    }

    /// Stops the server and waits until it has exited. Idempotent.
    pub(crate) async fn stop(&self) -> Result<(), ServerError> {
        self.exit_expected.store(true, Ordering::Release);
        let mut exited = self.exited.clone();
        for (signal, limit) in STOP_SIGNALS {
            if !self.is_running() {
                return Ok(());
            }
            info!(?signal, "stopping the server");
            let _ = kill_process(self.pid, signal); // fails if it has already exited
            if tokio::time::timeout(limit, exited.wait_for(Option::is_some)).await.is_ok() {
                return Ok(());
            }
            warn!(?signal, limit_s = limit.as_secs(), "the server does not stop in time");
        }
        Err(ServerError::StopTimeout)
    }
}
