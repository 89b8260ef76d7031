//! The report of `flynn-host status`, as an operator reads it.

use flynn_harness::{Host, wait_until};
use serde::Deserialize;

use crate::CHANGE_TIMEOUT;

#[derive(Debug, Deserialize)]
pub struct Report {
    pub healthy: bool,
    pub hosts: Vec<HostRow>,
    /// The primary comes first, then the sync.
    pub peers: Vec<PeerRow>,
    pub warnings: Vec<Warning>,
}

#[derive(Debug, Deserialize)]
pub struct HostRow {
    pub id: String,
    pub state: String,
}

#[derive(Debug, Deserialize)]
pub struct PeerRow {
    pub host: String,
    pub ready: bool,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Warning {
    pub problem: String,
    pub remedy: String,
}

impl Report {
    /// Waits until the report on this host satisfies `check`, and returns it.
    pub fn wait_until(host: Host<'_>, what: &str, check: impl Fn(&Self) -> bool) -> anyhow::Result<Self> {
        wait_until(CHANGE_TIMEOUT, what, || {
            let output = host.exec(["flynn-host", "status", "--json"]).map_err(|err| err.to_string())?;
            let report: Self = serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
            if check(&report) { Ok(report) } else { Err(format!("{report:?}")) }
        })
    }

    /// Waits until the cluster is healthy, and its three database peers have caught up.
    pub fn wait_until_replicated(host: Host<'_>) -> anyhow::Result<Self> {
        Self::wait_until(host, "three peers have caught up", |report| {
            report.healthy && report.peers.iter().filter(|peer| peer.ready).count() == 3
        })
    }

    pub fn wait_for_warning(host: Host<'_>, text: &str) -> anyhow::Result<Warning> {
        let report =
            Self::wait_until(host, &format!("the status warns: {text}"), |report| report.warning(text).is_some())?;
        Ok(report.warning(text).expect("it was just found").clone())
    }

    pub fn wait_until_warning_is_gone(host: Host<'_>, text: &str) -> anyhow::Result<()> {
        // A report without the controller lacks many warnings for another reason.
        let is_gone = |report: &Self| report.warning(text).or(report.warning("the controller does not")).is_none();
        Self::wait_until(host, &format!("the status no longer warns: {text}"), is_gone).map(drop)
    }

    fn warning(&self, text: &str) -> Option<&Warning> {
        self.warnings.iter().find(|warning| warning.problem.contains(text))
    }

    pub fn hosts_in(&self, state: &str) -> Vec<&str> {
        self.hosts.iter().filter(|host| host.state == state).map(|host| host.id.as_str()).collect()
    }
}

impl Warning {
    /// Returns the command line that the remedy asks to type.
    pub fn command(&self) -> &str {
        self.remedy.rsplit_once("type ").unwrap_or_else(|| panic!("{self:?} names no command")).1
    }
}
