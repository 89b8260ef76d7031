//! Passes a stop on to the processes that a stopping job leaves behind.
//!
//! A shell or `npm start` exits on SIGTERM and leaves the app running. Signalling all processes instead would also hit
//! the workers of servers that stop them in order. So each process gets SIGTERM once its parent has exited, which makes
//! it a child of init.

use std::collections::BTreeSet;
use std::time::Duration;

use super::SIGTERM;
use crate::sys;

/// The kernel does not notify init when it inherits a process.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The children of init during a stop.
#[derive(Debug)]
pub(super) struct Orphans {
    /// Daemons that were children before the stop. The main process may need them until it exits.
    daemons: BTreeSet<i32>,
    signalled: BTreeSet<i32>,
}

impl Orphans {
    /// Call it before the main process gets its signal.
    pub(super) fn new(main: i32) -> Self {
        Self { daemons: children(), signalled: [main].into() }
    }

    /// Sends SIGTERM to new orphans. Returns whether any process is left.
    pub(super) fn terminate(&mut self, has_main_exited: bool) -> bool {
        let children = children();
        for pid in children.iter().filter(|pid| has_main_exited || !self.daemons.contains(pid)) {
            if self.signalled.insert(*pid) {
                let _ = sys::kill(*pid, SIGTERM); // it may have exited already
            }
        }
        !children.is_empty()
    }
}

/// Lists init's children. Not every kernel has `/proc/PID/task/TID/children`.
fn children() -> BTreeSet<i32> {
    let own = std::process::id().to_string();
    let is_child = |pid: &i32| {
        let stat = std::fs::read(format!("/proc/{pid}/stat")).unwrap_or_default();
        // `PID (NAME) STATE PARENT …`, and the name may contain anything.
        let fields = stat.rsplit(|byte| *byte == b')').next().unwrap_or_default();
        fields.split(|byte| *byte == b' ').nth(2) == Some(own.as_bytes())
    };
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(is_child).collect()
}
