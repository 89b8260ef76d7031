//! Drains, patches, removals and updates, as an administrator starts and follows them through the API.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::named::named;
use crate::report::PeerReport;

/// The endpoints of a host's API with which the controller asks for maintenance are below this path.
pub const HOST_PATH: &str = "/host/maintenance";
/// The kind of the operation that replicates the platform and its databases after a single host has got two more.
pub const SCALE_OUT: &str = "scale-out";

named! {
    /// A `blocked` activity goes on when the cluster has room, and a `failed` one only when somebody starts it again.
    ActivityState {
        #[default]
        Running = "running",
        Done = "done",
        Blocked = "blocked",
        Failed = "failed",
    }
}

/// The progress of a drain, a removal, a patch or an update.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Activity {
    pub state: ActivityState,
    /// The current step, or the reason for the state.
    pub text: String,
}

/// The work that the hosts are doing, or have last done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Maintenance {
    /// By host id.
    pub drains: BTreeMap<String, Activity>,
    /// By host id.
    pub removals: BTreeMap<String, Activity>,
    pub patch: Option<Activity>,
    /// Includes the download of the release.
    pub update: Option<Activity>,
}

/// The release that the cluster's repository offers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReleaseOffer {
    /// Null for hosts that were not installed from a release.
    pub running: Option<String>,
    /// The version of the hosts' channel, if the cluster can be updated to it now.
    pub available: Option<String>,
    /// Why there can be no update. Empty if there is one, or if the cluster is up to date.
    pub obstacle: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewUpdate {
    /// The version that the repository offers. The request fails if it offers another one by now.
    pub version: String,
}

/// Installs the operating system's updates on one host after the other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewPatch {
    /// The ids of the hosts; empty for all.
    pub hosts: Vec<String>,
    /// Reboots even if the updates do not ask for it.
    pub reboot: bool,
}

/// The consequences of removing a host now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RemovalPreview {
    /// A host that is down is removed only with `force`.
    pub is_running: bool,
    /// Why the host cannot be removed, even with `force`. Empty if it can.
    pub obstacle: String,
    /// The data that no other host has.
    pub losses: Vec<String>,
    /// The host stores the newest good copy of some volume or database.
    pub has_newest_backups: bool,
    pub remaining_hosts: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewRemoval {
    /// Removes a host that is down.
    pub force: bool,
    /// The `losses` of the preview. The request fails if any other data would be lost.
    pub accepted_losses: Vec<String>,
}

/// Installs the cluster's version on a new server, and makes that server a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JoinCommand {
    /// It holds a token that is valid for 24 hours.
    pub command: String,
    /// The files that must be copied to the server first, if the cluster has no repository on the web.
    pub files: Vec<String>,
}

/// The platform's database server, or an instance that has databases of apps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DatabaseServer {
    /// The name of its system app.
    pub name: String,
    /// Such as `postgres` or `redis`.
    pub provider: String,
    pub is_platform: bool,
    pub is_writable: bool,
    pub desired_peers: usize,
    pub peers: Vec<PeerReport>,
    /// The ids of the apps that have a database there.
    pub apps: Vec<String>,
}
