//! The parts of a component that both a new release of Flynn and an operator may change.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use flynn_types::controller::{ProcessType, Processes, Release};
use serde::{Deserialize, Serialize};

use crate::Right;

/// The key in a release's metadata that holds the declaration from which the release was made.
const META_KEY: &str = "flynn-declaration";

/// The declarations that stand for releases without [`META_KEY`]. This file describes existing clusters: never change it.
static BASELINE: LazyLock<BTreeMap<String, Declaration>> =
    LazyLock::new(|| serde_json::from_str(include_str!("../baseline.json")).expect("a test parses the baseline"));

/// Each release of a component records its declaration. An update compares that record with the catalogue to tell its own
/// changes from the operator's.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Declaration {
    pub env: BTreeMap<String, Variable>,
    pub processes: BTreeMap<String, Process>,
    pub route: Option<Route>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "a text, { from = SOURCE } or { image = NAME }")]
pub enum Variable {
    Text(String),
    Setting {
        from: Source,
    },
    /// The id of the artifact of this image. Every update replaces it.
    Image {
        image: String,
    },
}

/// A value that differs from cluster to cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    ControllerKey,
    BlobstoreKey,
    Domain,
    Certificate,
    CertificateKey,
    /// 16 new random bytes in hexadecimal.
    RandomToken,
    /// 32 new random bytes in base64.
    RandomKey,
}

/// A process type. Programs take `rights` and `probe` from their own catalogue, so releases do not record these two.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Process {
    #[serde(flatten)]
    pub spec: ProcessType,
    /// The number of jobs in a replicated cluster. For an omni type, the number on each host.
    pub replicas: i64,
    #[serde(default, skip_serializing)]
    pub rights: Vec<Right>,
    #[serde(default, skip_serializing)]
    pub probe: Option<Probe>,
}

/// Lets the status service ask a service for `/.well-known/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Probe {
    /// The name in the status, if that is not the name of the service.
    pub name: Option<String>,
    /// Asks only the leader. Otherwise one healthy instance is enough.
    pub leader: bool,
    /// Overrides the registered port.
    pub port: Option<u16>,
    /// The cluster counts as healthy even if this probe fails.
    pub optional: bool,
}

/// An HTTP route below the cluster's domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    pub subdomain: String,
    pub service: String,
    /// The route gets the certificate that clients pin, and the router limits the guessing of keys.
    #[serde(default)]
    pub takes_cluster_key: bool,
}

impl Declaration {
    /// Returns the declaration from which a release of the named component was made.
    pub fn recorded(component: &str, release: &Release) -> Self {
        let recorded = release.meta.get(META_KEY).and_then(|text| serde_json::from_str(text).ok());
        recorded.or_else(|| BASELINE.get(component).cloned()).unwrap_or_default()
    }

    pub fn record_in(&self, release: &mut Release) {
        release.meta.insert(META_KEY.to_owned(), serde_json::to_string(self).expect("all keys are strings"));
    }

    pub(crate) fn has_baseline(component: &str) -> bool {
        BASELINE.contains_key(component)
    }

    pub fn replicas(&self) -> Processes {
        self.processes.iter().map(|(name, process)| (name.clone(), process.replicas)).collect()
    }
}

impl Probe {
    pub fn name_for<'a>(&'a self, service: &'a str) -> &'a str {
        self.name.as_deref().unwrap_or(service)
    }
}
