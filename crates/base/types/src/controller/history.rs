//! The history of an app's releases.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::GoTime;

/// The outcome of an entry of the history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReleaseStatus {
    /// The release was never deployed.
    #[default]
    Created,
    Deploying,
    Current,
    /// The release was the current one until a later entry replaced it.
    Replaced,
    /// Its release command failed, or its jobs did not start.
    Failed,
}

impl ReleaseStatus {
    /// The name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Deploying => "deploying",
            Self::Current => "current",
            Self::Replaced => "replaced",
            Self::Failed => "failed",
        }
    }
}

/// A numbered entry of an app's history. A rollback is a new entry with the id of an earlier release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HistoryEntry {
    /// The 12 of `v12`.
    pub number: i32,
    #[serde(rename = "release")]
    pub release_id: String,
    /// Such as `Deploy 4be5a1c`, `Set COLOUR` or `Rollback to v9`.
    pub description: String,
    pub status: ReleaseStatus,
    pub author: String,
    pub created_at: Option<GoTime>,
}
