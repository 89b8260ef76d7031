//! The facts about projects that hosts and schedulers need. `flynn-project-types` has the objects of the API.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The service whose metadata is the [`Directory`].
pub const SERVICE: &str = "flynn-projects";

/// A named volume is stored under this path plus its name, wherever jobs mount it. Its data therefore follows the name.
pub const NAMED_VOLUMES: &str = "/.volumes/";

/// The key of a release's metadata that says whose named volumes its jobs mount. The value has the owner's name in the project,
/// the owner's process type, and the volumes' names, with spaces between them.
pub const BORROWED_VOLUMES: &str = "project.volumes";
/// The key under which the controller passes the id of that owner to the scheduler. A value in a stored release is ignored.
pub const VOLUME_OWNER: &str = "project.volume-owner";

/// The members of each project, by the ids of their apps.
pub type Directory = Vec<BTreeMap<String, Member>>;

/// An app that the other apps of its project reach, and find by short names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    /// In lower case.
    pub names: BTreeSet<String>,
    /// The service whose instances those names resolve to.
    pub service: String,
}
