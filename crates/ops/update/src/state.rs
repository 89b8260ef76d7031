//! The cluster's update, as a document in discoverd. Daemons of the old and the new version both read and write it.

use std::collections::BTreeMap;

use flynn_cluster_client::{Cluster, UPDATE_SERVICE};
use flynn_discoverd_client::{DiscoverdError, Document};
use flynn_reconciler::Checkpoint;
use flynn_release::Version;
use flynn_types::error::with_causes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// The version of the last update that succeeded. No older program runs any more, so formats and protocols that
    /// need this version may be switched on.
    pub completed: Option<Version>,
    /// The update that is running, or else the last one.
    pub update: Option<Update>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    pub version: Version,
    /// The current step, for the operator.
    pub progress: String,
    /// The reason for returning to the old version.
    pub failure: Option<String>,
    pub is_finished: bool,
    /// The step that was last started, and how often in a row.
    pub(crate) attempt: (String, u32),
    /// The error of the last attempt.
    pub last_error: Option<String>,
    /// The earlier versions of the hosts whose daemons have been replaced, by host id.
    pub(crate) previous_hosts: BTreeMap<String, Version>,
    /// The components that the update has begun to change, in that order.
    ///
    /// Daemons without a catalogue drop this field. They lead only before the first component changes, and after the last
    /// one is back.
    #[serde(default)]
    pub(crate) checkpoints: Vec<Checkpoint>,
    /// Daemons without a catalogue cannot read the state if this field is missing.
    pub(crate) previous_apps: BTreeMap<String, serde_json::Value>,
}

impl Update {
    pub fn to(version: Version) -> Self {
        Self {
            version,
            progress: String::new(),
            failure: None,
            is_finished: false,
            attempt: Default::default(),
            last_error: None,
            previous_hosts: BTreeMap::new(),
            checkpoints: Vec::new(),
            previous_apps: BTreeMap::new(),
        }
    }

    pub fn has_replaced_daemons(&self) -> bool {
        !self.previous_hosts.is_empty()
    }

    pub(crate) fn checkpoint(&self, component: &str) -> Option<&Checkpoint> {
        self.checkpoints.iter().find(|checkpoint| checkpoint.name == component)
    }
}

impl State {
    pub fn document(cluster: &Cluster) -> Document<Self> {
        cluster.discoverd.document(UPDATE_SERVICE)
    }

    pub async fn read(cluster: &Cluster) -> Result<Self, DiscoverdError> {
        Ok(Self::document(cluster).read().await?.map(|revision| revision.value).unwrap_or_default())
    }

    /// Returns whether a host or a system app lacks this version. The error is the reason why the update must not start.
    pub async fn needs_update(&self, cluster: &Cluster, version: Version, moves_pins: bool) -> Result<bool, String> {
        let mut is_current = self.completed == Some(version);
        for (id, host) in cluster.releases().await.map_err(|err| with_causes(&err))? {
            let host = host.map_err(|reason| format!("host {id}: {reason}"))?;
            if !host.running.is_some_and(|running| host.downloaded.contains(&running)) {
                return Err(format!("host {id} runs no downloaded release to return to: update it step by step"));
            }
            if let Some(pinned) = host.pinned.filter(|pinned| *pinned != version && !moves_pins) {
                return Err(format!(
                    "host {id} is pinned to {pinned}: flynn-host update --version {version} moves the pin"
                ));
            }
            is_current &= host.running == Some(version) && host.installed == Some(version);
        }

        match self.completed.filter(|completed| *completed > version) {
            Some(completed) => Err(format!("the cluster runs {completed}, whose data {version} may be unable to read")),
            None => Ok(!is_current),
        }
    }

    pub fn running(&self) -> Option<&Update> {
        self.update.as_ref().filter(|update| !update.is_finished)
    }

    /// Whether the apps should follow daemons that an operator has restarted with `version`. A failed update is repeated
    /// only on request.
    pub(crate) fn is_behind(&self, version: Version) -> bool {
        self.completed < Some(version) && self.update.as_ref().is_none_or(|update| update.version != version)
    }
}
