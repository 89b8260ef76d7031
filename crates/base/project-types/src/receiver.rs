//! The work that gitreceive does for projects: it fetches their files, and builds their code without deploying it.

use std::collections::BTreeMap;

use flynn_types::controller::Release;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::tree::{Entry, Needs, SourceTree};

/// Ends the location of a queued build that has a [`CodeOrder`]. A receiver of an earlier version fails at such an image's name,
/// and so deploys nothing.
pub const BUILD_SUFFIX: &str = " for its project";
/// The key of a release's metadata with its [`ImageSettings`].
pub const IMAGE_SETTINGS: &str = "project.image";
/// A POST of a [`Fetch`] to this path of a receiver returns [`Fetched`]. It needs the receivers' own key.
pub const FETCH_PATH: &str = "/.well-known/project-files";

/// The code to build: an image, a folder of a git repository or of a template, or else an upload.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CodeOrder {
    pub image: String,
    pub remote: Option<Remote>,
    pub folder: String,
    pub upload: String,
    /// The files of a template's folder.
    pub files: BTreeMap<String, Entry>,
    /// Relative to the folder. Empty chooses the builder as for a push.
    pub dockerfile: String,
    pub target: String,
    /// The arguments of a Dockerfile, or the variables for buildpacks.
    pub env: BTreeMap<String, String>,
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "GitRemote")]
pub struct Remote {
    pub url: String,
    /// A branch, a tag or a commit.
    pub reference: String,
    pub private_key: String,
}

/// The result of a [`CodeOrder`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "BuiltCode")]
pub struct Code {
    /// The artifacts, metadata and process types that a first push would have. The variables are secrets that the code needs.
    pub release: Release,
}

/// The settings of an image that its artifact does not keep apart.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageSettings {
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    /// The one for web requests comes first.
    pub ports: Vec<u16>,
    pub volumes: Vec<String>,
    pub stop_signal: String,
    pub health_test: Vec<String>,
}

impl ImageSettings {
    pub fn of(release: &Release) -> Option<Self> {
        serde_json::from_str(release.meta.get(IMAGE_SETTINGS)?).ok()
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Fetch {
    pub remote: Remote,
    /// The id of the app whose network rules and SSH host keys hold. Only an administrator's fetch has none.
    pub app: Option<String>,
    pub needs: Needs,
    /// Also returns the files in these folders, except for the logos and instructions of templates.
    pub template_folders: Vec<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Fetched {
    pub commit: String,
    pub tree: SourceTree,
}
