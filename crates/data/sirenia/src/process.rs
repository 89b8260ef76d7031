//! Runs an engine's server and tools as unprivileged users, and prepares their files.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use flynn_durable::AtomicFile;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

/// How long to wait for the previous job to release the volume.
const VOLUME_TIMEOUT: Duration = Duration::from_secs(30);
const VOLUME_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The id of a user and of its group.
#[derive(Clone, Copy, Debug)]
pub struct User(u32);

impl User {
    /// Owns the database. Every image knows it as `nobody`.
    pub const SERVER: Self = Self(65534);
    /// Runs the tools that read an app's input, and cannot read the server's files.
    pub const TOOLS: Self = Self(65533);

    /// Builds a command without the peer's variables, which hold passwords.
    pub fn command(self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin").env("TZ", "UTC").current_dir("/");
        command.uid(self.0).gid(self.0).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// Creates a directory, if it is missing, that only this user can enter.
    pub fn create_dir(self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)?;
        fs::set_permissions(path, Permissions::from_mode(0o700))?;
        std::os::unix::fs::lchown(path, Some(self.0), Some(self.0))
    }

    /// Replaces a file with one that only this user can read.
    pub fn write(self, path: &Path, content: &str) -> io::Result<()> {
        AtomicFile::new(path).private().write(content)?;
        std::os::unix::fs::lchown(path, Some(self.0), Some(self.0))
    }
}

/// Removes a directory with its content, if it exists.
pub async fn remove_dir(path: &Path) -> io::Result<()> {
    match tokio::fs::remove_dir_all(path).await {
        Err(err) if err.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Writes a directory and everything in it to disk.
pub async fn sync_dir(path: PathBuf) -> io::Result<()> {
    flynn_tasks::blocking(move || {
        let mut pending = vec![path];
        while let Some(path) = pending.pop() {
            File::open(&path)?.sync_all()?;
            if path.is_dir() {
                for entry in fs::read_dir(&path)? {
                    pending.push(entry?.path());
                }
            }
        }
        Ok(())
    })
    .await?
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Stopped,
    Starting(Pid),
    Ready(Pid),
    Stopping(Pid),
    Crashed(ExitStatus),
}

impl Phase {
    fn pid(self) -> Option<Pid> {
        match self {
            Self::Starting(pid) | Self::Ready(pid) | Self::Stopping(pid) => Some(pid),
            Self::Stopped | Self::Crashed(_) => None,
        }
    }
}

/// The one server that may run on a volume. The caller serializes starts and stops, and may cancel them.
#[derive(Debug)]
pub struct ServerProcess {
    lock: File,
    phase: watch::Sender<Phase>,
}

impl ServerProcess {
    /// Locks the volume without starting a server.
    pub async fn lock(volume: &Path) -> io::Result<Self> {
        fs::create_dir_all(volume)?;
        fs::set_permissions(volume, Permissions::from_mode(0o755))?;
        let lock = File::options().create(true).append(true).read(true).open(volume.join("lock"))?;

        let deadline = Instant::now() + VOLUME_TIMEOUT;
        loop {
            match lock.try_lock() {
                Ok(()) => return Ok(Self { lock, phase: watch::Sender::new(Phase::Stopped) }),
                Err(TryLockError::Error(err)) => return Err(err),
                Err(_) if Instant::now() > deadline => return Err(io::Error::other("another job uses the volume")),
                Err(_) => tokio::time::sleep(VOLUME_POLL_INTERVAL).await,
            }
        }
    }

    /// Starts the server. It holds the volume's lock too, as its standard input.
    pub fn spawn(&self, command: &mut Command) -> io::Result<()> {
        let mut child = command.stdin(self.lock.try_clone()?).spawn()?;
        let pid = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())).expect("it was not waited for");
        self.phase.send_replace(Phase::Starting(pid));

        let phase = self.phase.clone();
        tokio::spawn(async move {
            let status = child.wait().await.unwrap_or_default();
            phase.send_modify(|phase| {
                *phase = if matches!(phase, Phase::Ready(_)) { Phase::Crashed(status) } else { Phase::Stopped };
            });
        });
        Ok(())
    }

    /// Records that the server has started. From now on, an exit counts as a crash.
    pub fn mark_ready(&self) {
        self.phase.send_modify(|phase| {
            if let Phase::Starting(pid) = *phase {
                *phase = Phase::Ready(pid);
            }
        });
    }

    pub fn is_starting(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Starting(_))
    }

    pub fn is_ready(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Ready(_))
    }

    /// Asks the server to exit, and kills it after `timeout`.
    pub async fn stop(&self, timeout: Duration) {
        if tokio::time::timeout(timeout, self.end_with(Signal::TERM)).await.is_err() {
            warn!(limit_s = timeout.as_secs(), "the server does not stop in time: killing it");
            self.kill().await;
        }
    }

    /// Kills the server, if there is one, and waits until it has exited.
    pub async fn kill(&self) {
        self.end_with(Signal::KILL).await;
    }

    async fn end_with(&self, signal: Signal) {
        self.phase.send_modify(|phase| {
            if let Some(pid) = phase.pid() {
                *phase = Phase::Stopping(pid);
                let _ = kill_process(pid, signal); // fails if it has just exited
            }
        });
        let _ = self.phase.subscribe().wait_for(|phase| phase.pid().is_none()).await; // `self` holds the sender
    }

    pub async fn wait_until_crashed(&self) -> ExitStatus {
        let mut changes = self.phase.subscribe();
        loop {
            let phase = *changes.borrow_and_update();
            if let Phase::Crashed(status) = phase {
                return status;
            }
            let _ = changes.changed().await; // `self` holds the sender
        }
    }
}
