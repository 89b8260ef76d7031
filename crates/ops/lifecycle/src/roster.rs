//! The document in discoverd that the operator's commands and the leading daemon share.

use std::collections::BTreeMap;

use flynn_types::roster::Absences;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Roster {
    #[serde(flatten)]
    pub absences: Absences,
    /// The Raft nodes of the hosts that are down or lost. Raft may forget them before an operator removes them.
    pub(crate) absent_nodes: BTreeMap<String, Vec<u64>>,
    /// By host id. A host itself stores whether it drains.
    pub drains: BTreeMap<String, Progress>,
    /// The patch that is running, or else the last one.
    pub patch: Option<Patch>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The current step, or the reason for the outcome.
    pub text: String,
    pub outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Running,
    Done,
    /// It goes on when the cluster has room.
    Blocked,
    /// It goes on only when an operator starts it again.
    Failed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patch {
    /// The first is the current host.
    pub(crate) remaining: Vec<String>,
    pub(crate) phase: Phase,
    pub(crate) always_reboots: bool,
    /// Ends the patch once the current host is back.
    pub(crate) failure: Option<String>,
    pub progress: Progress,
}

/// The steps for one host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Phase {
    Check,
    Drain,
    Run,
    Reboot,
    Return,
}

impl Progress {
    pub(crate) fn running(text: impl Into<String>) -> Self {
        Self { text: text.into(), outcome: Outcome::Running }
    }
}

impl Patch {
    pub fn of(hosts: Vec<String>, always_reboots: bool) -> Self {
        Self { remaining: hosts, phase: Phase::Check, always_reboots, failure: None, progress: Progress::running("") }
    }
}

impl Roster {
    pub fn running_patch(&self) -> Option<&Patch> {
        self.patch.as_ref().filter(|patch| patch.progress.outcome == Outcome::Running)
    }
}
