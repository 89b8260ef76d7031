//! The reasons why a host cannot join, for the log and for `flynn-host check` on both hosts. Pure: times are passed in, as
//! seconds since 1970.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

/// A joining host asks every few seconds, so a problem that was not seen again for this long is over.
const EXPIRY_SECONDS: u64 = 60;
/// Hosts start one after the other, and a tunnel needs a moment.
const GRACE_SECONDS: u64 = 10;
/// Any stranger can cause a refusal. Further problems are not recorded.
const MAX_PROBLEMS: usize = 32;

/// A reason why a host cannot join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinProblem {
    pub problem: String,
    pub remedy: String,
}

/// The step of joining that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    Connect,
    Admission,
    Tunnel,
}

/// By the address of the other host.
#[derive(Default)]
pub(crate) struct JoinProblems(BTreeMap<(Ipv4Addr, Step), Entry>);

struct Entry {
    problem: JoinProblem,
    first_seen_at: i64,
    last_seen_at: i64,
    is_reported: bool,
}

impl JoinProblems {
    /// Returns whether the problem is to be logged now.
    pub(crate) fn record(&mut self, host: Ipv4Addr, step: Step, problem: &JoinProblem, now: i64) -> bool {
        self.0.retain(|_, entry| entry.is_current(now));
        if self.0.len() >= MAX_PROBLEMS && !self.0.contains_key(&(host, step)) {
            return false;
        }

        let new = Entry { problem: problem.clone(), first_seen_at: now, last_seen_at: now, is_reported: false };
        let entry = self.0.entry((host, step)).or_insert(new);
        entry.problem.clone_from(problem);
        entry.last_seen_at = now;

        let is_due = step == Step::Admission || now.abs_diff(entry.first_seen_at) >= GRACE_SECONDS;
        is_due && !std::mem::replace(&mut entry.is_reported, true)
    }

    pub(crate) fn clear(&mut self, host: Ipv4Addr, step: Step) {
        self.0.remove(&(host, step));
    }

    pub(crate) fn current(&self, now: i64) -> Vec<JoinProblem> {
        let entries = self.0.values().filter(|entry| entry.is_reported && entry.is_current(now));
        entries.map(|entry| entry.problem.clone()).collect()
    }
}

impl Entry {
    fn is_current(&self, now: i64) -> bool {
        now.abs_diff(self.last_seen_at) < EXPIRY_SECONDS
    }
}

impl JoinProblem {
    pub(crate) fn no_connection(host: Ipv4Addr, port: u16) -> Self {
        Self {
            problem: format!("{host} does not answer this host's request to join"),
            remedy: format!(
                "start its daemon, and open TCP port {port} there; with --listen-ip, it answers only at that address"
            ),
        }
    }

    pub(crate) fn refused_by(host: Ipv4Addr, reason: String) -> Self {
        Self { problem: format!("{host} does not let this host join"), remedy: reason }
    }

    pub(crate) fn refusal_of(host: Ipv4Addr, reason: String) -> Self {
        Self { problem: format!("this host has refused the request of {host} to join"), remedy: reason }
    }

    pub(crate) fn silent_tunnel(host: Ipv4Addr, endpoint: Ipv4Addr, port: u16) -> Self {
        Self {
            problem: format!("{host} has the cluster's secret, but does not answer through the tunnel"),
            remedy: format!(
                "open UDP port {port} between this host and {endpoint}, in both directions; no NAT may lie between two hosts"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);

    #[test]
    fn a_silent_tunnel_is_reported_once_when_it_lasts_and_forgotten_when_the_host_gives_up() {
        let (mut problems, problem) = (JoinProblems::default(), JoinProblem::silent_tunnel(HOST, HOST, 5002));

        let is_logged = [0, 9, 10, 11].map(|now| problems.record(HOST, Step::Tunnel, &problem, now));

        assert_eq!(is_logged, [false, false, true, false]);
        assert_eq!([70, 71].map(|now| problems.current(now).len()), [1, 0]);
    }

    #[test]
    fn strangers_fill_neither_the_memory_nor_the_log() {
        let mut problems = JoinProblems::default();
        let strangers = (0..1000).map(Ipv4Addr::from_bits);

        let logged = strangers
            .filter(|host| problems.record(*host, Step::Admission, &JoinProblem::refusal_of(*host, String::new()), 0));

        assert_eq!(logged.count(), MAX_PROBLEMS);
    }
}
