//! The share of a database server that an app uses, and its limits.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::secret::Secret;

/// The limits of one database. An absent field stands for the cluster's default, and 0 for no limit of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DatabaseLimits {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    /// For the temporary files of all its queries together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub temp_bytes: Option<u64>,
}

/// The start of the name of the role with which workers use the controller's database. A migration repeats this text.
pub const WORKER_ROLE_PREFIX: &str = "worker-";

/// A user of the controller's database, for a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkerLogin {
    pub user: String,
    #[schemars(with = "String")]
    pub password: Secret,
    /// Whether this is the controller's own user, because the server cannot create one for workers.
    #[serde(default)]
    pub is_shared: bool,
}

/// The current use of one database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DatabaseUsage {
    /// The role that owns the database.
    pub role: String,
    /// The names of the apps that have the database.
    pub apps: Vec<String>,
    pub connections: u64,
    pub size_bytes: u64,
    pub temp_bytes: u64,
    /// The limits that were set for this database.
    pub own_limits: DatabaseLimits,
    /// The limits in force.
    pub limits: DatabaseLimits,
    /// The private memory that one connection may use.
    pub query_memory_bytes: u64,
    /// The memory of the whole server.
    pub server_memory_bytes: u64,
    pub reached_limits: Vec<ReachedLimit>,
}

/// A limit that holds a database back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ReachedLimit {
    Connections,
    Size,
    Disk,
    TempFiles,
    Memory,
    #[serde(other)]
    Unknown,
}

impl ReachedLimit {
    /// Returns the rest of a sentence that begins with "the database".
    pub fn problem(self) -> &'static str {
        match self {
            Self::Connections => "has used up its connections",
            Self::Size => "takes no writes, because it has reached its size limit",
            Self::Disk => "takes no writes, because it was filling the server's disk",
            Self::TempFiles => "had queries cancelled, because their temporary files were too large",
            Self::Memory => "has queries that need more memory than the server can spare",
            Self::Unknown => "has reached a limit",
        }
    }

    pub fn remedy(self, app: &str) -> String {
        match self {
            Self::Connections => {
                format!("make the app close connections, or type flynn -a {app} pg limit connections=NUMBER")
            }
            Self::Size => format!("DROP or TRUNCATE tables, or type flynn -a {app} pg limit size=SIZE"),
            Self::Disk => format!("DROP or TRUNCATE tables in flynn -a {app} pg psql, or enlarge the disks"),
            Self::TempFiles => {
                format!("sort fewer rows at once; if the disks have room, type flynn -a {app} pg limit temp_files=SIZE")
            }
            Self::Memory => {
                format!(
                    "run fewer large queries at once, or type flynn -a {app} resource move postgres --dedicated --memory SIZE"
                )
            }
            Self::Unknown => format!("see flynn -a {app} pg info with a newer client"),
        }
    }
}
