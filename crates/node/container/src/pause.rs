//! Pauses containers for a moment, so that their files can be copied.
//!
//! A watchdog process, `flynn-init pause`, freezes the cgroups. It thaws them when the daemon closes its pipe or dies,
//! and at the latest after five seconds. A container's init is frozen with the job, and so are its health checks and
//! `flynn exec` sessions.

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::cgroup::{self, Freezer};
use crate::runtime::Runtime;

const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(5);
/// A frozen job sends no heartbeats. They are up to 5 s apart, and its services expire after 10 s.
const WORK_TIMEOUT: Duration = Duration::from_secs(4);
const FREEZE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the pauses of other callers.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Why containers were not paused for the whole time.
#[derive(Debug, thiserror::Error)]
pub enum PauseError {
    #[error("the job has no cgroup with a freezer")]
    NoFreezer,
    #[error("other backups on this host kept pausing jobs for {} s", QUEUE_TIMEOUT.as_secs())]
    Busy,
    #[error("cannot run flynn-init to pause the job")]
    Watchdog(#[source] io::Error),
    #[error("the job did not pause within {} s", FREEZE_TIMEOUT.as_secs())]
    Timeout,
    #[error("the job was stopped during its pause, or the pause reached its limit of {} s", WATCHDOG_TIMEOUT.as_secs())]
    Interrupted,
}

/// Resumes the containers when dropped.
struct Pause {
    watchdog: Child,
    freezers: Vec<Freezer>,
}

impl Runtime {
    /// Runs `work` while the containers of `run_dirs` are paused, and gives it the time by which it must return. Fails
    /// unless they were paused for the whole time. Blocks.
    pub fn while_paused(&self, run_dirs: &[PathBuf], work: impl FnOnce(Instant)) -> Result<(), PauseError> {
        let freezers: Option<Vec<_>> = run_dirs.iter().map(|run_dir| self.freezer_of(run_dir)).collect();
        let freezers = freezers.ok_or(PauseError::NoFreezer)?;

        let mut next_pause = self.inner.next_pause.try_lock_for(QUEUE_TIMEOUT).ok_or(PauseError::Busy)?;
        std::thread::sleep(next_pause.saturating_duration_since(Instant::now()));

        let started_at = Instant::now();
        let result = self.start_pause(freezers).map_err(PauseError::Watchdog).and_then(|mut pause| {
            pause.wait_until_frozen()?;
            work(started_at + WORK_TIMEOUT);
            // Nobody else freezes while the lock is held, so containers that are frozen now were frozen throughout.
            if pause.is_frozen() { Ok(()) } else { Err(PauseError::Interrupted) }
        });

        // Jobs run at least half of the time, even if backups follow each other without a gap.
        *next_pause = Instant::now() + started_at.elapsed().min(WATCHDOG_TIMEOUT);
        result
    }

    /// Resumes a container if it is paused, which makes [`Self::while_paused`] fail. Blocks.
    pub fn end_pause(&self, run_dir: &Path) {
        if let Some(freezer) = self.freezer_of(run_dir) {
            freezer.thaw();
        }
    }

    /// Returns the ids of a container's processes on the host. Blocks.
    pub fn processes(&self, run_dir: &Path) -> Vec<u32> {
        self.cgroup_of(run_dir).map(|cgroup| self.inner.cgroups.processes(&cgroup)).unwrap_or_default()
    }

    fn freezer_of(&self, run_dir: &Path) -> Option<Freezer> {
        self.inner.cgroups.freezer(&self.cgroup_of(run_dir)?)
    }

    fn start_pause(&self, freezers: Vec<Freezer>) -> io::Result<Pause> {
        let watchdog = Command::new(&self.inner.config.init_binary)
            .args(["pause", &WATCHDOG_TIMEOUT.as_millis().to_string()])
            .args(freezers.iter().map(Freezer::control_file))
            .env_clear()
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()?;
        let mut pause = Pause { watchdog, freezers };

        for directory in self.inner.cgroups.monitor_directories().map_err(io::Error::other)? {
            cgroup::write(&directory.join("cgroup.procs"), &pause.watchdog.id().to_string())?;
        }
        pause.watchdog.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write_all(b"\n")?;
        Ok(pause)
    }
}

impl Pause {
    fn is_frozen(&self) -> bool {
        self.freezers.iter().all(Freezer::is_frozen)
    }

    fn wait_until_frozen(&mut self) -> Result<(), PauseError> {
        let deadline = Instant::now() + FREEZE_TIMEOUT;
        while !self.is_frozen() {
            if let Some(status) = self.watchdog.try_wait().map_err(PauseError::Watchdog)? {
                return Err(PauseError::Watchdog(io::Error::other(status.to_string())));
            }
            if Instant::now() > deadline {
                return Err(PauseError::Timeout);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        // The watchdog may have been killed.
        self.freezers.iter().for_each(Freezer::thaw);
        // This closes the pipe first. A watchdog that outlived its pause could end the next one.
        let _ = self.watchdog.wait();
    }
}
