//! Kills and reaps the container's processes.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::time::Instant;

use rustix::process::{Pid, PidfdFlags, Signal, WaitOptions};

/// How process 1 ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExitStatus {
    Exited(i32),
    Signaled(i32),
}

/// Process 1 of the container, our child, and the cgroup of the others.
#[derive(Debug)]
pub(super) struct Process {
    pid: Pid,
    pidfd: OwnedFd,
    exit: Option<(Instant, ExitStatus)>,
    cgroup_procs: Vec<String>,
}

impl Process {
    pub(super) fn new(pid: Pid, cgroup_procs: Vec<String>) -> io::Result<Self> {
        let pidfd = rustix::process::pidfd_open(pid, PidfdFlags::empty())?;
        Ok(Self { pid, pidfd, exit: None, cgroup_procs })
    }

    pub(super) fn pid(&self) -> i32 {
        self.pid.as_raw_nonzero().get()
    }

    /// Returns a descriptor that becomes readable when the process exits; `None` once it was reaped.
    pub(super) fn pidfd(&self) -> Option<BorrowedFd<'_>> {
        self.exit.is_none().then(|| self.pidfd.as_fd())
    }

    pub(super) fn exit(&self) -> Option<(Instant, ExitStatus)> {
        self.exit
    }

    /// Reaps exited children, including libcontainer's helpers. Returns whether process 1 has exited.
    pub(super) fn reap(&mut self) -> bool {
        while let Ok(Some((pid, status))) = rustix::process::wait(WaitOptions::NOHANG) {
            if pid != self.pid {
                continue;
            }
            let exit_status = match (status.exit_status(), status.terminating_signal()) {
                (Some(status), _) => ExitStatus::Exited(status),
                (None, Some(signal)) => ExitStatus::Signaled(signal),
                (None, None) => continue,
            };
            self.exit = Some((Instant::now(), exit_status));
        }
        self.exit.is_some()
    }

    /// Kills process 1, and with it all others of its process namespace.
    pub(super) fn kill(&self) {
        if self.exit.is_none() {
            let _ = rustix::process::pidfd_send_signal(&self.pidfd, Signal::KILL); // it may have exited already
        }
        self.kill_cgroup();
    }

    /// Kills all processes in the container's cgroup: in the host's PID namespace they outlive init. Returns true if
    /// the cgroup was empty.
    pub(super) fn kill_cgroup(&self) -> bool {
        let mut cgroup_empty = true;
        for file in &self.cgroup_procs {
            let processes = std::fs::read_to_string(file).unwrap_or_default(); // a missing cgroup is empty
            // 0 stands for processes of other process namespaces.
            for pid in processes.lines().filter_map(|line| line.trim().parse().ok()).filter_map(Pid::from_raw) {
                cgroup_empty = false;
                let _ = rustix::process::kill_process(pid, Signal::KILL);
            }
        }
        cgroup_empty
    }
}
