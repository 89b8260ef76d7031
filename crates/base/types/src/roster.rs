//! The hosts that are absent from a cluster, and the marks on volumes that move between hosts.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The service in discoverd whose metadata has the [`Absences`], among other fields.
pub const SERVICE: &str = "flynn-hosts";
/// With a volume's id, the name of a host tag. While a host has it, no job may start with that volume.
pub const MOVING_TAG_PREFIX: &str = "flynn-moving-";
/// Key in a snapshot's metadata; the value is the id of its volume.
pub const SNAPSHOT_OF: &str = "flynn.snapshot-of";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Absences {
    /// By host id.
    pub absent: BTreeMap<String, Absence>,
    /// The Raft nodes of removed hosts, which never join again. A host that is set up again has a new node.
    pub removed_nodes: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Absence {
    /// It is not registered, and is expected back.
    Down,
    /// It has been down for so long that its copies of data are replaced.
    Lost,
    /// An operator has asked for its removal; its node is not listed yet.
    Removing,
    Removed,
}

impl Absences {
    /// Returns the hosts that are lost or removed.
    pub fn gone(&self) -> impl Iterator<Item = &str> {
        self.absent.iter().filter(|(_, absence)| **absence != Absence::Down).map(|(id, _)| id.as_str())
    }

    pub fn is_removed(&self, host: &str) -> bool {
        matches!(self.absent.get(host), Some(Absence::Removing | Absence::Removed))
    }
}

/// Returns the name of the host tag that keeps jobs from a volume.
pub fn moving_tag(volume: &str) -> String {
    format!("{MOVING_TAG_PREFIX}{volume}")
}
