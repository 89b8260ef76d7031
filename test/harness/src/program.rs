//! A program that a test started in a host.

use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use nix::sys::signal::Signal;

use crate::process::ProcessId;
use crate::wait::wait_until;

const START_STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Killed with its host, or when dropped.
#[derive(Debug)]
pub struct Program {
    /// `nsenter` waits for the program and exits with its status.
    nsenter: Child,
    id: ProcessId,
}

impl Program {
    pub(crate) fn start(mut nsenter: Command, log: &Path) -> anyhow::Result<Self> {
        let output = std::fs::File::options().create(true).append(true).open(log)?;
        nsenter.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let mut nsenter = nsenter.spawn().context("run nsenter")?;
        let children = format!("/proc/{0}/task/{0}/children", nsenter.id());
        let started = wait_until(START_STOP_TIMEOUT, "nsenter has a child", || {
            let child = std::fs::read_to_string(&children).ok().and_then(|pids| pids.trim().parse().ok());
            child.and_then(|pid| ProcessId::of(pid).ok()).ok_or_else(|| nsenter.try_wait())
        });
        match started {
            Ok(id) => Ok(Self { nsenter, id }),
            Err(err) => {
                let _ = nsenter.kill();
                let _ = nsenter.wait();
                Err(err.context(std::fs::read_to_string(log).unwrap_or_default()))
            }
        }
    }

    /// `kill -9`.
    pub fn kill(self) {
        drop(self);
    }

    /// Sends SIGTERM and waits until the program exits.
    pub fn stop(mut self) -> anyhow::Result<ExitStatus> {
        self.id.signal(Signal::SIGTERM)?;
        wait_until(START_STOP_TIMEOUT, "the program has ended", || match self.nsenter.try_wait() {
            Ok(Some(status)) => Ok(status),
            other => Err(other),
        })
    }

    /// Returns the exit status if the program has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.nsenter.try_wait().ok().flatten()
    }

    /// Suspends the program with SIGSTOP.
    pub fn freeze(&self) -> anyhow::Result<()> {
        self.id.signal(Signal::SIGSTOP)
    }

    pub fn thaw(&self) -> anyhow::Result<()> {
        self.id.signal(Signal::SIGCONT)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.id.signal(Signal::SIGKILL);
        let _ = self.nsenter.wait();
    }
}
