//! Processes, seen from the machine's own process namespace.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use crate::wait::wait_until;

/// A process that cannot be mistaken for another one that got its id later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessId {
    pub pid: i32,
    /// In clock ticks since boot; proc(5), field 22 of `stat`.
    pub start: u64,
}

impl ProcessId {
    /// The process that has this id now.
    pub fn of(pid: i32) -> anyhow::Result<Self> {
        let Stat { start, .. } = Stat::read(pid).with_context(|| format!("no process {pid}"))?;
        Ok(Self { pid, start })
    }

    /// Whether any thread of the process still runs.
    pub fn is_alive(self) -> bool {
        Stat::read(self.pid).is_some_and(|stat| stat.start == self.start && !stat.has_ended())
    }

    /// Whether it was stopped by a signal.
    pub(crate) fn is_stopped(self) -> bool {
        Stat::read(self.pid).is_some_and(|stat| stat.start == self.start && stat.state == 'T')
    }

    /// Sends a signal, unless the process has exited.
    pub fn signal(self, signal: Signal) -> anyhow::Result<()> {
        if !self.is_alive() {
            return Ok(());
        }
        match kill(Pid::from_raw(self.pid), signal) {
            Ok(()) | Err(Errno::ESRCH) => Ok(()),
            Err(err) => Err(err).with_context(|| format!("send {signal} to process {}", self.pid)),
        }
    }

    pub(crate) fn wait_until_exited(self) -> anyhow::Result<()> {
        wait_until(Duration::from_secs(30), &format!("process {} has ended", self.pid), || {
            if self.is_alive() { Err("alive") } else { Ok(()) }
        })
    }

    /// A path below its `/proc` directory.
    pub(crate) fn proc(self, file: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/{file}", self.pid))
    }
}

/// The fields of `/proc/PID/stat` that this module uses; proc(5).
struct Stat {
    /// The state of the first thread.
    state: char,
    threads: u32,
    start: u64,
}

impl Stat {
    fn read(pid: i32) -> Option<Self> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The command in parentheses may hold anything, also parentheses.
        let fields: Vec<_> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        Some(Self {
            state: fields.first()?.chars().next()?,
            threads: fields.get(17)?.parse().ok()?,
            start: fields.get(19)?.parse().ok()?,
        })
    }

    /// The first thread may become a zombie before the others have ended. They keep the files and sockets open until then.
    fn has_ended(&self) -> bool {
        matches!(self.state, 'Z' | 'X') && self.threads <= 1
    }
}

/// Identity of a namespace: the inode of `/proc/PID/ns/KIND`.
pub(crate) fn namespace(pid: i32, kind: &str) -> Option<u64> {
    std::fs::metadata(format!("/proc/{pid}/ns/{kind}")).ok().map(|meta| meta.ino())
}

/// One process of a host.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(crate) id: ProcessId,
    pub(crate) arguments: Vec<String>,
    pub(crate) program: PathBuf,
}

/// All live processes whose namespaces of that kind are among `inodes`.
pub(crate) fn in_namespaces(kind: &str, inodes: &[u64]) -> Vec<Process> {
    let pids = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let mut found: Vec<_> = pids
        .filter(|pid| namespace(*pid, kind).is_some_and(|inode| inodes.contains(&inode)))
        .filter_map(|pid| {
            let id = ProcessId::of(pid).ok().filter(|id| id.is_alive())?;
            let arguments = std::fs::read(id.proc("cmdline")).unwrap_or_default();
            let arguments = arguments.split(|byte| *byte == 0).map(|text| String::from_utf8_lossy(text).into_owned());
            let mut arguments: Vec<_> = arguments.collect();
            arguments.pop();
            let program = std::fs::read_link(id.proc("exe")).unwrap_or_default();
            Some(Process { id, arguments, program })
        })
        .collect();
    found.sort_by_key(|process| process.id.pid);
    found
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    /// A killed process is in this state for a moment, and still has its ports.
    #[test]
    fn a_process_lives_until_its_last_thread_has_ended() {
        let program = "import ctypes, sys, threading
threading.Thread(target=sys.stdin.read).start()
ctypes.CDLL(None).pthread_exit(None)";
        let mut child = Command::new("python3").args(["-c", program]).stdin(Stdio::piped()).spawn().unwrap();
        let process = ProcessId::of(child.id().cast_signed()).unwrap();

        let first_thread_ended = wait_until(Duration::from_secs(60), "the first thread has ended", || {
            let stat = std::fs::read_to_string(process.proc("stat")).unwrap();
            if stat.contains(") Z ") { Ok(()) } else { Err(stat) }
        });
        let was_alive = process.is_alive();

        child.kill().unwrap();
        let ended = process.wait_until_exited();
        child.wait().unwrap();

        first_thread_ended.unwrap();
        assert!(was_alive);
        ended.unwrap();
    }
}
