//! Volumes and log sinks as the controller records them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::host::{VolumeType, is_default, null_as_default};
use crate::time::GoTime;

/// Keys in the metadata of a host's volume that say for which jobs it is.
pub mod volume_meta {
    pub const APP: &str = "flynn-controller.app";
    pub const RELEASE: &str = "flynn-controller.release";
    pub const TYPE: &str = "flynn-controller.type";
    pub const PATH: &str = "flynn-controller.path";
    pub const DELETE_ON_STOP: &str = "flynn-controller.delete_on_stop";
    /// The number of the job to which the volume belongs, or [`DETACHED`](super::DETACHED). The controller's record has this
    /// key too, and overrules the host.
    pub const NUMBER: &str = "flynn-controller.number";
    /// The size limit in bytes, which the host enforces.
    pub const SIZE: &str = "flynn-controller.size";
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum VolumeState {
    #[default]
    Pending,
    Created,
    Destroyed,
}

impl VolumeState {
    /// The name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Created => "created",
            Self::Destroyed => "destroyed",
        }
    }
}

/// A volume of an app. It never moves to another host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Volume {
    /// Where its job mounts it.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub path: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub delete_on_stop: bool,
    #[serde(deserialize_with = "null_as_default")]
    pub id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub host_id: String,
    #[serde(rename = "type")]
    pub kind: VolumeType,
    pub state: VolumeState,
    #[serde(rename = "app", skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub app_id: String,
    #[serde(rename = "release", skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub release_id: String,
    /// UUID of the job that has it.
    #[serde(rename = "job", skip_serializing_if = "Option::is_none")]
    pub job_id: Option<String>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub job_type: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_as_default")]
    pub meta: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<GoTime>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<GoTime>,
    /// Once this is set, the volume is not assigned to further jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decommissioned_at: Option<GoTime>,
}

/// The number of a volume that keeps its data and belongs to no job.
pub const DETACHED: u32 = 0;

impl Volume {
    /// Returns the number of the job to which the volume belongs. Volumes of system apps and of omni jobs have none.
    pub fn number(&self) -> Option<u32> {
        self.meta.get(volume_meta::NUMBER)?.parse().ok()
    }

    /// Returns the short name of the job to which the volume belongs, such as `web.2`.
    pub fn owner(&self) -> Option<String> {
        let is_retired = self.state == VolumeState::Destroyed || self.decommissioned_at.is_some_and(GoTime::is_set);
        let number = self.number().filter(|number| *number != DETACHED && !is_retired)?;
        Some(super::job::job_name(&self.job_type, number))
    }
}

/// The key in a one-off job's metadata that lets it mount volumes beside the job that owns them.
pub const SHARES_VOLUMES: &str = "flynn-controller.shares_volumes";

/// A path at which each job of a process type has a volume, in every release of the app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VolumeMount {
    pub job_type: String,
    pub path: String,
    /// 0 means unlimited.
    pub size_bytes: i64,
}

impl VolumeMount {
    /// Returns the key of a release's metadata under which the controller passes a mount's size to the scheduler.
    pub fn size_key(job_type: &str, path: &str) -> String {
        format!("volume-size.{job_type}.{path}")
    }
}

/// A read-only copy of a volume. It stays on the host where it was taken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VolumeSnapshot {
    pub id: String,
    #[serde(rename = "volume")]
    pub volume_id: String,
    pub host_id: String,
    pub created_at: GoTime,
}

/// A destination for the logs of all hosts. In a stream, a sink without `config` was deleted.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Sink {
    #[serde(deserialize_with = "null_as_default")]
    pub id: String,
    /// `syslog`
    #[serde(deserialize_with = "null_as_default")]
    pub kind: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub host_managed: bool,
    /// Kept byte for byte: it is compared with what hosts have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<GoTime>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<GoTime>,
}
