//! The protocol between the client and the restore job. The job's stdin carries a line with a [`RestoreRequest`], the dump, and
//! then a line with [`CONFIRMED`] or EOF. Its stdout carries a line with the [`Plan`] and finally [`FINISHED`], whose
//! absence is the only sign that the job was interrupted.

use flynn_types::secret::Secret;
use serde::{Deserialize, Serialize};

/// The confirmation that lets the job start.
pub const CONFIRMED: &str = "yes";

/// The job's last line, also if some apps could not be restored.
pub const FINISHED: &str = "finished";

/// A resource has this variable while a restore is loading it. It has no apps then, and its data is incomplete.
pub const LOADING_VARIABLE: &str = "FLYNN_RESTORE_LOADING";

/// The parameters of a restore.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RestoreRequest {
    /// Length of the compressed dump or the archive that follows, in bytes.
    pub dump: u64,
    /// Name of the controller's database in the dump.
    pub database: String,
    /// Domain of the cluster that wrote the backup.
    pub domain: String,
    /// Key of the controller of this cluster.
    pub key: Secret,
    #[serde(default)]
    pub source: Source,
    /// Restores only the app that has this name in the backup.
    #[serde(default)]
    pub app: Option<String>,
    /// Restores that app as a copy with this name.
    #[serde(default)]
    pub new_name: Option<String>,
}

/// The job's option for a request with one of the last three fields. An earlier job would ignore those, but refuses this.
pub const EXTENDED_OPTION: &str = "--extended-request";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// The dump of a backup in the earlier layout follows the request.
    #[default]
    Dump,
    /// A whole archive follows.
    Archive,
    /// The job gets the backup with this id from the controller.
    Stored(String),
}

/// The apps of a restore, in the order in which they are restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub apps: Vec<PlannedApp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedApp {
    pub name: String,
    pub fate: RestoreAction,
    /// How many databases come with it.
    pub databases: usize,
    /// Why the app is left out, with the remedy. The restore then fails, after it has restored the other apps.
    #[serde(default)]
    pub refusal: Option<String>,
    /// Sentences that name each database and volume, and what happens to it.
    #[serde(default)]
    pub details: Vec<String>,
}

/// The effect of a restore on one app. Earlier clients fail at a variant that they do not know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestoreAction {
    /// The cluster lacks the app.
    Created,
    /// The app gets the releases, settings and data of the backup.
    Replaced,
    /// Like `Replaced`, for an app that an interrupted restore left incomplete.
    Finished,
    /// A system app has this name, or the app is refused.
    LeftOut,
}
