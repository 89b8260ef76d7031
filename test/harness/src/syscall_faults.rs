//! Injects faults into a daemon's system calls. strace, running outside the host, makes a call fail, delays it, or
//! kills the daemon.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;

use nix::sys::signal::Signal;

use crate::host::Host;
use crate::process::ProcessId;
use crate::wait::wait_until;

/// How long strace may take to attach to all threads of a process.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(20);

/// A fault for selected system calls of a daemon and of the processes that it starts.
#[derive(Clone, Debug)]
pub struct SyscallFault {
    /// Names of system calls.
    pub calls: Vec<String>,
    /// Only calls that name this file, or have it open; else all.
    pub file: Option<PathBuf>,
    pub effect: Effect,
    /// Affects only the nth call, counted from 1 per thread and name; `None` affects all.
    pub nth: Option<usize>,
}

/// The effect on a matching call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The call is only recorded.
    Watch,
    /// The process is killed before the call.
    Kill,
    /// The call does nothing and fails with this error, as errno(3) names it.
    Fail(&'static str),
    /// The call is delayed by this duration.
    Delay(Duration),
}

impl SyscallFault {
    fn arguments(&self) -> Vec<String> {
        let calls = self.calls.join(",");
        let mut arguments = vec!["-e".to_owned(), format!("trace={calls}")];
        if let Some(file) = &self.file {
            arguments.extend(["-P".to_owned(), file.display().to_string()]);
        }
        let effect = match self.effect {
            Effect::Watch => return arguments,
            Effect::Kill => "signal=KILL".to_owned(),
            Effect::Fail(error) => format!("error={error}"),
            Effect::Delay(time) => format!("delay_enter={}", time.as_micros()),
        };
        let when = self.nth.map(|nth| format!(":when={nth}")).unwrap_or_default();
        arguments.extend(["-e".to_owned(), format!("inject={calls}:{effect}{when}")]);
        arguments
    }
}

/// An strace attached to a daemon. Dropping it detaches, and the daemon keeps running.
#[derive(Debug)]
pub struct Tracer {
    strace: Child,
    log: PathBuf,
}

/// One system call from strace's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    pub thread: i32,
    pub name: String,
    /// The last file among the arguments: the synced file, or the target of a rename.
    pub file: Option<PathBuf>,
    /// Whether a fault was injected.
    pub injected: bool,
}

impl Host<'_> {
    /// Starts the daemon with the fault active from its first system call. Does not wait until it is ready.
    pub fn launch_daemon_with_fault(&self, fault: &SyscallFault) -> anyhow::Result<Tracer> {
        let process = self.launch_stopped()?;
        let tracer = self.attach_strace(process, fault)?;
        process.signal(Signal::SIGCONT)?;
        wait_until(ATTACH_TIMEOUT, "the process is the daemon, or has ended", || {
            let daemons = self.daemon_processes();
            if daemons.contains(&process) || !process.is_alive() { Ok(()) } else { Err(daemons) }
        })?;
        Ok(tracer)
    }

    /// Injects a fault into the running daemon.
    pub fn inject_fault(&self, fault: &SyscallFault) -> anyhow::Result<Tracer> {
        let daemons = self.daemon_processes();
        let daemon = daemons.first().with_context(|| format!("the daemon of {} does not run", self.id()))?;
        self.attach_strace(*daemon, fault)
    }

    fn attach_strace(&self, process: ProcessId, fault: &SyscallFault) -> anyhow::Result<Tracer> {
        Tracer::attach(process, fault, &self.dir().join("strace.log"))
    }
}

impl Tracer {
    /// Attaches to all threads of a process and to its future children.
    fn attach(process: ProcessId, fault: &SyscallFault, log: &Path) -> anyhow::Result<Self> {
        // Discard the log of the previous strace.
        let _ = std::fs::remove_file(log);
        let mut command = Command::new("strace");
        command.args(["--follow-forks", "--quiet=all", "--decode-fds=path", "--signal=none", "-o"]).arg(log);
        command.args(fault.arguments()).arg("-p").arg(process.pid.to_string());
        let errors = std::fs::File::create(log.with_extension("strace-errors"))?;
        let strace = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(errors).spawn();
        let mut tracer = Self { strace: strace.context("run strace (script/setup installs it)")?, log: log.to_owned() };
        wait_until(ATTACH_TIMEOUT, &format!("strace has process {}", process.pid), || {
            if let Ok(Some(status)) = tracer.strace.try_wait() {
                return Err(format!("it ended: {status}: {}", tracer.errors()));
            }
            let free = threads(process).into_iter().filter(|thread| !is_traced(thread)).count();
            if free == 0 { Ok(()) } else { Err(format!("{free} threads are free")) }
        })?;
        Ok(tracer)
    }

    fn errors(&self) -> String {
        std::fs::read_to_string(self.log.with_extension("strace-errors")).unwrap_or_default()
    }

    /// Returns the calls logged so far, in order.
    pub fn calls(&self) -> Vec<Call> {
        let log = std::fs::read(&self.log).unwrap_or_default();
        let mut unfinished = BTreeMap::new();
        let mut calls: Vec<Call> = Vec::new();
        for line in String::from_utf8_lossy(&log).lines() {
            let injected = line.ends_with("(INJECTED)") || line.ends_with("(DELAYED)");
            let Some((thread, rest)) = line.split_once(' ') else { continue };
            let Ok(thread) = thread.parse() else { continue };
            let rest = rest.trim_start();
            if rest.starts_with("<... ") {
                if injected && let Some(index) = unfinished.remove(&thread) {
                    let call: &mut Call = &mut calls[index];
                    call.injected = true;
                }
                continue;
            }
            let Some((name, arguments)) = rest.split_once('(') else { continue };
            if rest.ends_with("<unfinished ...>") {
                unfinished.insert(thread, calls.len());
            }
            calls.push(Call { thread, name: name.to_owned(), file: last_file(arguments), injected });
        }
        calls
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        let _ = self.strace.kill();
        let _ = self.strace.wait();
    }
}

/// The last file among arguments such as `5</a/file>` and `"/a/file"`.
fn last_file(arguments: &str) -> Option<PathBuf> {
    let arguments = arguments.trim_end_matches("<unfinished ...>");
    let open = arguments.rfind(['<', '"'])?;
    let file = match arguments.as_bytes()[open] {
        b'<' => arguments[open + 1..].split('>').next()?,
        _ => arguments[..open].rsplit('"').next()?,
    };
    file.starts_with('/').then(|| PathBuf::from(file))
}

fn threads(process: ProcessId) -> Vec<PathBuf> {
    let tasks = std::fs::read_dir(process.proc("task")).into_iter().flatten().flatten();
    tasks.map(|task| task.path()).collect()
}

fn is_traced(thread: &Path) -> bool {
    let status = std::fs::read_to_string(thread.join("status")).unwrap_or_default();
    let tracer = status.lines().find_map(|line| line.strip_prefix("TracerPid:"));
    tracer.is_some_and(|tracer| tracer.trim() != "0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_calls_are_found() {
        for (arguments, file) in [
            ("5</a/file>) = 0", Some("/a/file")),
            (r#""/a/new", "/a/file") = 0"#, Some("/a/file")),
            (r#"AT_FDCWD</>, "/a/new", AT_FDCWD</>, "/a/file", RENAME_NOREPLACE) = 0"#, Some("/a/file")),
            ("5</a/file> <unfinished ...>", Some("/a/file")),
            ("5<socket:[1]>) = 0", None),
            (") = 0", None),
        ] {
            assert_eq!(last_file(arguments), file.map(PathBuf::from), "{arguments}");
        }
    }
}
