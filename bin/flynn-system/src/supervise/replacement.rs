//! Forwards a replacement request (SIGUSR2) to the process that serves.

use rustix::process::Signal;
use rustix::time::ClockId;

use super::signal_children;

/// A request that stays pending until a newer process exists, because a process that is about to exit ignores the
/// signal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Replacement {
    /// In clock ticks since boot.
    requested_at: Option<u64>,
}

impl Replacement {
    /// Restores the request that was pending before exec.
    pub(super) fn since(requested_at: Option<u64>) -> Self {
        Self { requested_at }
    }

    pub(super) fn requested_at(self) -> Option<u64> {
        self.requested_at
    }

    pub(crate) fn request(&mut self) {
        self.requested_at = Some(now());
        signal_children(Signal::USR2);
    }

    /// Call this whenever a child exits: we have adopted its children, which may still need the signal.
    pub(crate) fn child_exited(&mut self) {
        let Some(requested_at) = self.requested_at else { return };
        if descendants(std::process::id()).into_iter().filter_map(started).any(|started| started > requested_at) {
            self.requested_at = None;
        } else {
            signal_children(Signal::USR2);
        }
    }
}

fn now() -> u64 {
    let (now, rate) = (rustix::time::clock_gettime(ClockId::Boottime), rustix::param::clock_ticks_per_second());
    let seconds = u64::try_from(now.tv_sec).unwrap_or_default();
    seconds * rate + u64::try_from(now.tv_nsec).unwrap_or_default() * rate / 1_000_000_000
}

/// Returns a process's start time in clock ticks: field 22 of proc_pid_stat(5).
fn started(pid: u32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name, in brackets, may contain anything. After it comes field 3.
    stat.rsplit_once(')')?.1.split_whitespace().nth(22 - 3)?.parse().ok()
}

/// Children of a process, and theirs.
fn descendants(pid: u32) -> Vec<u32> {
    let children = super::children(pid);
    children.into_iter().flat_map(|child| std::iter::once(child).chain(descendants(child))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_childs_start_time_is_in_the_recent_past() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().expect("sleep is there");
        let started_at = started(child.id()).expect("it lives");
        assert!(descendants(std::process::id()).contains(&child.id()));
        child.kill().expect("it is our child");
        child.wait().expect("it is our child");
        assert!(
            started_at <= now() && now() - started_at < 100 * rustix::param::clock_ticks_per_second(),
            "{started_at} {}",
            now()
        );
    }
}
