//! The report of `flynn-host status`, as the API returns it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::notification::Topic;
use crate::time::GoTime;

/// The state of a cluster on one screen.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterReport {
    /// Whether all components respond.
    pub healthy: bool,
    /// Whether the controller has answered. If not, the report knows nothing of certificates and backups.
    pub is_complete: bool,
    pub hosts: Vec<HostReport>,
    /// The number of peers that the database should have.
    pub desired_peers: usize,
    pub peers: Vec<PeerReport>,
    pub last_backup: Option<GoTime>,
    /// Drains, patches and updates in progress.
    pub activities: Vec<String>,
    pub warnings: Vec<Warning>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HostReport {
    pub id: String,
    /// `active`, `joining`, `draining`, `down`, `lost` or `removed`.
    pub state: String,
    pub version: Option<String>,
    pub disk_used_percent: Option<u8>,
}

/// One server of the platform's database.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PeerReport {
    pub host: String,
    /// Such as `primary`, `sync` or `async`.
    pub role: String,
    pub ready: bool,
    pub lag_bytes: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Warning {
    pub problem: String,
    pub remedy: String,
    /// Set if notifications report this warning.
    pub topic: Option<Topic>,
    /// The host or domain of a warning with a topic.
    pub subject: String,
}
