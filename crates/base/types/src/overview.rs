//! Condensed views of an app: its health, its timeline, and the state of its domains.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::Action;
use crate::controller::HistoryEntry;
use crate::named::named;
use crate::time::GoTime;

named! {
    /// How an app is doing.
    AppHealth {
        /// No code was deployed yet.
        #[default]
        Empty = "empty",
        /// All process types are scaled to zero.
        Stopped = "stopped",
        Building = "building",
        Deploying = "deploying",
        /// Some jobs do not run yet.
        Starting = "starting",
        Healthy = "healthy",
        /// A job has crashed a moment ago, or waits for its restart.
        Crashing = "crashing",
    }
}

/// An app with everything that a list of apps shows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppSummary {
    pub id: String,
    pub name: String,
    pub team: String,
    pub is_system: bool,
    pub is_protected: bool,
    pub health: AppHealth,
    /// Says why a job has crashed or cannot start.
    pub problem: String,
    /// Empty if the app has no HTTP route.
    pub url: String,
    pub git_url: String,
    /// The id of the current release.
    pub release: String,
    /// By process type of the current release.
    pub processes: BTreeMap<String, JobCounts>,
    pub last_deploy: Option<HistoryEntry>,
    /// The requests of the last hour in steps of five minutes, oldest first. Empty if there were none.
    pub requests: Vec<u64>,
    /// The actions that the caller may take on this app.
    pub actions: Vec<Action>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JobCounts {
    pub desired: i64,
    pub running: i64,
}

named! {
    /// The kind of an entry of a timeline.
    TimelineKind {
        Release = "release",
        Build = "build",
        Crash = "crash",
        Restart = "restart",
        #[default]
        Change = "change",
    }
}

/// Something that has happened to an app.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TimelineEntry {
    pub time: GoTime,
    pub kind: TimelineKind,
    pub text: String,
    /// Empty for the platform's own work.
    pub author: String,
    pub is_failure: bool,
    /// The number of the release, the id of the build, or the id of the job that crashed.
    pub object_id: String,
}

named! {
    /// Where a domain points, as the cluster's resolver sees it.
    DnsState {
        /// The resolver did not answer, or does not know the cluster's own domain.
        #[default]
        Unknown = "unknown",
        Here = "here",
        /// This is right if a proxy or a CDN stands in front of the cluster.
        Elsewhere = "elsewhere",
        Missing = "missing",
    }
}

named! {
    /// The certificate that visitors of a domain get.
    CertificateState {
        /// The cluster's certificate, which does not cover this domain.
        #[default]
        None = "none",
        /// The cluster's certificate, which covers this domain.
        Cluster = "cluster",
        Uploaded = "uploaded",
        /// An automatic certificate is being ordered.
        Pending = "pending",
        Automatic = "automatic",
        Failed = "failed",
    }
}

/// The state of DNS and certificate for one HTTP route.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DomainStatus {
    pub route_id: String,
    pub domain: String,
    pub path: String,
    pub dns: DnsState,
    /// The addresses that the domain has.
    pub addresses: Vec<String>,
    /// The name to which a CNAME record for the domain should point.
    pub cname: String,
    pub certificate: CertificateState,
    pub certificate_expires_at: Option<GoTime>,
    pub certificate_error: String,
}

/// A variable of an app's environment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Variable {
    pub name: String,
    pub value: String,
}

/// The content of a `.env` file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EnvFile {
    pub text: String,
}
