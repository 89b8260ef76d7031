//! The stored data of an apply.

use std::collections::{BTreeMap, BTreeSet};

use flynn_project_plan::Goal;
use flynn_project_types::receiver::CodeOrder;
use flynn_types::access::Role;
use flynn_types::controller::{Processes, VolumeMount};
use flynn_types::scaling::Autoscale;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The part that has secrets. It is encrypted in the project's row, and never changes.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Order {
    pub(crate) goal: Goal,
    /// The project's variables after a success.
    pub(crate) env: BTreeMap<String, String>,
    pub(crate) builds: BTreeMap<String, CodeOrder>,
}

/// The operation's own data.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Notes {
    pub(crate) project_id: Uuid,
    /// The caller's rights in the cluster and in the project's team.
    pub(crate) is_admin: bool,
    pub(crate) role: Option<Role>,
    /// The apps that change.
    pub(crate) apps: BTreeMap<String, AppNotes>,
}

/// Each id is saved before its object is created, or in the same transaction, so that a repeated step creates no second one.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AppNotes {
    pub(crate) releases: bool,
    /// The app whose build has this app's new code.
    pub(crate) built_by: Option<String>,
    pub(crate) before: Snapshot,
    /// The databases that this apply has made the main ones of their engines.
    pub(crate) promoted: BTreeSet<String>,
    pub(crate) build_id: Option<Uuid>,
    pub(crate) lost_builds: u8,
    pub(crate) release_id: Option<String>,
    pub(crate) counts: Processes,
    /// The job of a command that runs once.
    pub(crate) job_id: Option<String>,
    pub(crate) deployment_id: Option<String>,
    pub(crate) has_started: bool,
    pub(crate) is_ready: bool,
    pub(crate) rollback_id: Option<String>,
}

/// The state to which an app goes back.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Snapshot {
    pub(crate) release_id: String,
    pub(crate) counts: Processes,
    pub(crate) mounts: Vec<VolumeMount>,
    pub(crate) short_names: BTreeSet<String>,
    pub(crate) deploy_timeout: i32,
    pub(crate) strategy: String,
    pub(crate) autoscale: BTreeMap<String, Autoscale>,
}
