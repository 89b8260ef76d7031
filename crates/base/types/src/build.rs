//! The protocol between a receiver of code and its build job.
//!
//! A build runs untrusted code, so its job gets no cluster key. The receiver serves it at a URL with a secret that is
//! valid only for this build. The job finds that URL in [`BUILD_URL`] and sends all requests there:
//!
//! | Request | Response |
//! |---|---|
//! | `GET /order` | 200, [`BuildOrder`] |
//! | `GET /source` | 200, the work tree as an uncompressed tar |
//! | `GET /folders` | 200, the names of the large folders at the top of the work tree, each with an id of its contents |
//! | `GET /source?without=ID,ID` | 200, the work tree without these folders |
//! | `GET /folders/ID/changes` | 200, the paths that differ from this earlier folder, each with whether it had them; or 404 |
//! | `GET /folders/ID/files` | 200, a tar of the files among those paths |
//! | `GET /cache` | 200, the cache that the app's last build uploaded; 404 without one |
//! | `PUT /cache` | 200; the body replaces it |
//! | `PUT /layer/ID`, a squashfs with this SHA-512/256; [`NewLayer`] as query | 200, [`ImageLayer`] |
//! | `GET /parts` | 200, the [parts](crate::parts) of the stack that this job lacks |
//! | `POST /parts`, a list of those | 200; the job then exits, and the receiver starts another with these parts |
//! | `POST /secrets`, a list of names | 200; the app cannot start unless these variables have random values |
//! | `POST /result`, [`BuildResult`] | 200; the last request of a build that succeeded |
//! | `GET /alive` | 200, and a body that ends when the build is abandoned: the job then exits |
//!
//! The job writes messages for the user to its output.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::host::is_default;
use crate::image::{ImageEntrypoint, ImageLayer};
use crate::time::GoTime;

/// Environment variable of the build job: the URL of its receiver, without a trailing slash.
pub const BUILD_URL: &str = "BUILD_URL";

/// The app whose environment holds the cluster's settings for all builds, each with [`BUILD_ENV_PREFIX`].
pub const BUILD_ENV_APP: &str = "gitreceive";
pub const BUILD_ENV_PREFIX: &str = "BUILD_ENV_";
/// The setting with certificate authorities in PEM format, which builds trust in addition to the public ones.
pub const CA_CERTIFICATE: &str = "CA_CERTIFICATE";

/// Environment variable of the build job: the earliest modification time for the slug's files, in seconds since 1970.
pub const MIN_FILE_TIME: &str = "FLYNN_MIN_FILE_TIME";

/// Metadata of a build job. With the value `true`, its host keeps the job's [`WORKSPACE`] for the app's next such job.
pub const KEEPS_WORKSPACE: &str = "flynn-keeps-workspace";
/// The name of a directory at the top of a build job's file system. A host may lose it at any time between two jobs.
pub const WORKSPACE: &str = ".flynn-workspace";

/// Key of [`ImageLayer::meta`] for a slug layer that holds one large directory: its digest, ignoring file times.
pub const FOLDER: &str = "slug.folder";

/// Parameters of a layer upload, besides the digest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NewLayer {
    /// In bytes.
    pub length: u64,
    /// The layer's [`FOLDER`] value; empty unless the layer holds a single directory.
    pub folder: String,
}

impl NewLayer {
    /// Returns the query string. A digest needs no escaping.
    pub fn query(&self) -> String {
        format!("length={}&folder={}", self.length, self.folder)
    }
}

/// The inputs of a build.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildOrder {
    pub app_id: String,
    pub app_name: String,
    /// The commit or another identifier of the source; `SOURCE_VERSION` of buildpacks.
    pub source_version: String,
    /// The stack's name, such as `debian-13`.
    pub stack: String,
    /// Overrides buildpack detection: a git repository or an archive, optionally followed by `#REF`.
    #[serde(skip_serializing_if = "is_default")]
    pub buildpack_url: String,
    /// The app's environment, which buildpacks find as files.
    pub env: BTreeMap<String, String>,
    /// Private key for code that is fetched by SSH.
    #[serde(skip_serializing_if = "is_default")]
    pub ssh_client_key: String,
    /// Contents of the `known_hosts` file that belongs to it.
    #[serde(skip_serializing_if = "is_default")]
    pub ssh_client_hosts: String,
    /// Layers of the app's current slug. The new slug reuses those that are unchanged.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub layers: Vec<ImageLayer>,
}

/// Omits secrets.
impl std::fmt::Debug for BuildOrder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BuildOrder")
            .field("app_name", &self.app_name)
            .field("source_version", &self.source_version)
            .field("stack", &self.stack)
            .finish_non_exhaustive()
    }
}

/// The output of a build.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildResult {
    pub kind: BuildKind,
    /// Commands by type of process, as a Procfile has them. A slug's are started by `/runner/init start TYPE`.
    pub process_types: BTreeMap<String, String>,
    /// Bottom first: layers that were uploaded, or reused from the order.
    pub layers: Vec<ImageLayer>,
    /// The image's default entry point.
    pub entrypoint: ImageEntrypoint,
    /// TCP ports that a container image exposes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<u16>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BuildKind {
    /// An app's directory, which runs on the image of its stack.
    #[default]
    Slug,
    /// A whole image, as a Dockerfile makes it.
    Container,
}

/// A finished build, as its receiver lists it.
///
/// | Request at `https://git.DOMAIN`, with the credentials of a push | Response |
/// |---|---|
/// | `GET /APP.git/builds` | recent builds, newest first |
/// | `GET /APP.git/builds/ID` | the build's log, as text |
/// | `POST /APP.git/builds` | rebuilds the running code: an event per chunk of output, an error event on failure |
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PastBuild {
    pub id: String,
    /// The commit or another identifier of the source.
    pub revision: String,
    /// Whether its release was deployed.
    pub deployed: bool,
    pub ended_at: GoTime,
}
