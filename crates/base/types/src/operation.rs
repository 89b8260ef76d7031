//! Long operations, such as the move of a database. The cluster carries them out, and clients only start and follow them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::named::named;
use crate::time::GoTime;

/// The kind of the operation that moves a resource to another server.
pub const RESOURCE_MOVE: &str = "resource-move";
/// The kind of the operation that replaces a resource by a copy of its past.
pub const RESOURCE_RESTORE: &str = "resource-restore";
/// The key in [`Operation::result`] for the id of a new resource.
pub const RESULT_RESOURCE: &str = "resource";
/// The key in [`Operation::result`] for the id of a new release.
pub const RESULT_RELEASE: &str = "release";

named! {
    /// An operation that fails or is cancelled is `undoing` until its steps are undone.
    OperationState {
        #[default]
        Running = "running",
        Undoing = "undoing",
        Succeeded = "succeeded",
        Failed = "failed",
        Cancelled = "cancelled",
    }
}

impl OperationState {
    pub fn has_ended(self) -> bool {
        !matches!(self, Self::Running | Self::Undoing)
    }
}

named! {
    /// A step is `failed` if it could be neither finished nor undone.
    StepState {
        #[default]
        Pending = "pending",
        Running = "running",
        Done = "done",
        Undoing = "undoing",
        Undone = "undone",
        Failed = "failed",
    }
}

/// A sequence of steps that any controller continues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Operation {
    pub id: String,
    /// The id of the app.
    pub app: String,
    /// Such as `resource-move`. Later versions add kinds.
    pub kind: String,
    /// Such as `Move postgres`.
    pub description: String,
    pub author: String,
    pub state: OperationState,
    pub steps: Vec<OperationStep>,
    /// How much data the current step has copied so far.
    pub progress_bytes: i64,
    /// Why the current step is being tried again. Empty during its first attempt.
    pub retry_reason: String,
    /// False once the operation has made a change that cannot be undone, or is no longer running.
    pub can_cancel: bool,
    /// Why the operation has failed, or who has cancelled it.
    pub error: String,
    /// The ids of the objects that the operation has created, by their type: `resource`, `release`.
    pub result: BTreeMap<String, String>,
    /// Sentences that say what the operation has left behind, and what to do next.
    pub messages: Vec<String>,
    pub created_at: GoTime,
    pub ended_at: Option<GoTime>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OperationStep {
    /// Identifies the step within its operation, such as `stop`.
    pub name: String,
    /// Such as `Stop the app`.
    pub description: String,
    pub state: StepState,
}

impl Operation {
    /// Returns the step that is being run or undone.
    pub fn current_step(&self) -> Option<&OperationStep> {
        self.steps.iter().find(|step| matches!(step.state, StepState::Running | StepState::Undoing))
    }
}

/// The server to which a resource moves. The default is the shared instance of the newest version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MoveTarget {
    /// Gives the resource an instance of its own. A Redis always has one.
    pub dedicated: bool,
    /// For each peer of such an instance.
    pub memory_bytes: Option<i64>,
}

/// The past to which a restore goes back. Without either field, that is the resource's newest usable copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RestorePoint {
    /// The id of a stored backup, or `latest`.
    pub backup: Option<String>,
    /// A time that the archive of logs covers.
    pub at: Option<GoTime>,
}

/// Returns the name under which a resource stays attached after a copy has replaced it.
pub fn former_name(resource_id: &str) -> String {
    format!("OLD_{:.8}", resource_id.to_uppercase())
}
