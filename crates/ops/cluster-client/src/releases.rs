//! The releases that the hosts have and run.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};
use flynn_release::{Source, Version};
use flynn_types::error::with_causes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::{Cluster, ClusterError, Host};

/// The service whose metadata is the state of the cluster's update.
pub const UPDATE_SERVICE: &str = "flynn-update";

/// The response of `GET /host/releases`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostReleases {
    /// `None` for a daemon that was built without a release.
    pub running: Option<Version>,
    /// The version that starts after a reboot.
    pub installed: Option<Version>,
    pub downloaded: BTreeSet<Version>,
    pub pinned: Option<Version>,
    /// When the signatures of the last downloaded bundle or repository expire. No new server can install it after that.
    pub signed_until: Option<DateTime<Utc>>,
}

/// The part of an update's state that other commands need. `flynn-update` owns the document.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UpdateProgress {
    pub version: Version,
    /// The current step, for the operator.
    pub progress: String,
    is_finished: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct UpdateDocument {
    update: Option<UpdateProgress>,
}

impl Host {
    async fn releases(&self) -> Result<HostReleases, String> {
        self.api.get_json("/host/releases").await.map_err(|err| match err.status() {
            Some(404) => "its daemon is too old for this command; update it step by step".to_owned(),
            _ => with_causes(&err),
        })
    }
}

impl Cluster {
    /// Returns the releases of each registered host by its id, or the reason why they are unknown.
    pub async fn releases(&self) -> Result<BTreeMap<String, Result<HostReleases, String>>, ClusterError> {
        let hosts = self.hosts().await?;
        let responses = join_all(hosts.iter().map(Host::releases)).await;
        Ok(hosts.iter().map(|host| host.id.to_string()).zip(responses).collect())
    }

    /// Returns the repositories of the hosts that respond. With a version, only hosts that have downloaded it count.
    pub async fn mirrors(&self, version: Option<Version>) -> Vec<Source> {
        let hosts = self.hosts().await.unwrap_or_default();
        let responses = join_all(hosts.iter().map(Host::releases)).await;

        let mut mirrors = Vec::new();
        for (host, response) in hosts.iter().zip(responses) {
            let Ok(releases) = response else { continue };
            if version.is_none_or(|version| releases.downloaded.contains(&version)) {
                mirrors.push(Source::web(self.host_api(&host.addr, "/host/repository")));
            }
        }
        mirrors
    }

    pub async fn running_update(&self) -> Result<Option<UpdateProgress>, ClusterError> {
        let revision = self.discoverd.document::<UpdateDocument>(UPDATE_SERVICE).read().await?;
        Ok(revision.and_then(|revision| revision.value.update).filter(|update| !update.is_finished))
    }
}
