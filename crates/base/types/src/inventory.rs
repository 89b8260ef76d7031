//! The controller's records about the data of a cluster: its volumes, its databases, and their good copies.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::GoTime;

/// Includes the data of deleted apps and resources, until it is purged.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DataRecords {
    pub apps: Vec<AppRecord>,
    /// The volumes that outlive their jobs, including those of database servers.
    pub volumes: Vec<VolumeRecord>,
    /// The resources in the cluster's own servers.
    pub databases: Vec<DatabaseRecord>,
    /// For each database and volume, the newest good copy on each host, and the newest one in a bucket.
    pub copies: Vec<CopyRecord>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct AppRecord {
    pub id: String,
    pub name: String,
    pub is_system: bool,
    pub deleted_at: Option<GoTime>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct VolumeRecord {
    pub id: String,
    pub app_id: String,
    pub host: String,
    pub job_type: String,
    pub path: String,
    /// The number of its job, or 0 for a detached volume.
    pub number: Option<u32>,
    pub decommissioned_at: Option<GoTime>,
    /// Such a volume is listed only for its copies, which also belong to the volume that has replaced it.
    pub is_destroyed: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DatabaseRecord {
    /// The id of the resource.
    pub id: String,
    /// The name of its server's app.
    pub server: String,
    /// A deleted resource has the app with which it would come back.
    pub app_ids: Vec<String>,
    /// Only set if the resource was deleted on its own, and not with its app.
    pub deleted_at: Option<GoTime>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct CopyRecord {
    /// The id of the resource or of the volume.
    pub item: String,
    /// The id of the backup.
    pub backup: String,
    pub created_at: GoTime,
    /// The size that the database had in its server, or that of the volume's copy. It is 0 if it is unknown.
    pub size_bytes: u64,
    /// The host that stores the copy. A copy in a bucket has none.
    pub host: Option<String>,
}
