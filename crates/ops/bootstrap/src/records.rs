//! The plans and outputs that steps share through the state file.
//!
//! Field names are part of the file's format, and the templates of manifests refer to them.

use flynn_types::controller::{App, Processes, Provider, Release, Resource};
use flynn_types::host::VolumeBinding;
use flynn_types::id::HostId;
use flynn_types::image::Artifact;
use flynn_types::secret::Secret;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::{Result, ResultExt as _};

/// An app with its ids, resources and jobs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AppState {
    pub(crate) app: App,
    pub(crate) release: Release,
    pub(crate) artifacts: Vec<Artifact>,
    pub(crate) processes: Processes,
    pub(crate) resources: Vec<AppResource>,
    pub(crate) jobs: Vec<PlannedJob>,
}

/// A job and its host, saved before the job starts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PlannedJob {
    pub(crate) kind: String,
    pub(crate) host: HostId,
    pub(crate) uuid: Uuid,
    pub(crate) volumes: Vec<VolumeBinding>,
}

/// A planned or provisioned resource.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AppResource {
    pub(crate) provider: Provider,
    /// Has an external id once it is provisioned.
    pub(crate) resource: Resource,
}

impl AppResource {
    pub(crate) fn planned(provider: Provider) -> Self {
        let resource = Resource { id: Uuid::new_v4().to_string(), ..Resource::default() };
        Self { provider, resource }
    }
}

/// The output of `gen-random`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct GeneratedSecret {
    pub(crate) data: Secret,
}

/// PEM texts, and the pin that clients check: base64 of the SHA-256 of the leaf.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Certificate {
    pub(crate) ca_cert: String,
    pub(crate) cert: String,
    pub(crate) pin: String,
    pub(crate) key: Secret,
}

/// Returns the hash of a chain's leaf certificate, which clients pin.
pub(crate) fn pin(cert: &str) -> Result<String> {
    flynn_certificate::pin(cert).with_context(|| "compute the certificate's pin".into())
}
