//! Signals and terminates child processes.

use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// Delay between SIGTERM and SIGKILL.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Sends a signal to a process. Does nothing if it has exited.
pub fn send_signal(pid: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        let _ = kill_process(pid, signal); // it may have exited meanwhile
    }
}

/// Sends SIGTERM, and SIGKILL after ten seconds. Blocks until the child exits, and describes its exit status.
pub fn terminate(child: &mut Child) -> String {
    if let Ok(Some(status)) = child.try_wait() {
        return describe(status);
    }
    send_signal(child.id(), Signal::TERM);
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while Instant::now() < deadline {
        match child.try_wait() {
            Ok(Some(status)) => return describe(status),
            Ok(None) => std::thread::sleep(POLL_INTERVAL),
            Err(err) => return format!("cannot be waited for: {err}"),
        }
    }
    let _ = child.kill(); // it may have exited meanwhile
    child.wait().map_or_else(|err| format!("cannot be waited for: {err}"), describe)
}

fn describe(status: ExitStatus) -> String {
    format!("ended with {status}")
}
