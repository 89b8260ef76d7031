//! One component as the controller has it.

use std::collections::BTreeMap;

use flynn_controller_client::{Client, ClientError};
use flynn_types::controller::{App, Deployment, DeploymentStatus, Formation, Processes, Release};
use flynn_types::router::Route;
use serde::{Deserialize, Serialize};

/// A component before an update first changed it. A rollback returns to this state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Checkpoint {
    pub name: String,
    /// Whether the update creates the app.
    pub is_new: bool,
    pub(crate) release_id: Option<String>,
    pub(crate) counts: Processes,
}

/// The default value stands for an app that does not exist.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observed {
    pub app: Option<App>,
    pub release: Option<Release>,
    pub is_deploying: bool,
    /// The formation of `release`.
    pub(crate) formation: Formation,
    /// Whether the scheduler is still working on the formation.
    pub(crate) is_scaling: bool,
    pub(crate) routes: Vec<Route>,
    /// The variables of the app's database. They are read only while the app has no release.
    pub(crate) database_env: Option<BTreeMap<String, String>>,
    /// The release that the checkpoint names.
    pub(crate) checkpoint_release: Option<Release>,
}

impl Observed {
    pub async fn read(controller: &Client, name: &str, checkpoint: Option<&Checkpoint>) -> Result<Self, ClientError> {
        let Some(app) = controller.app(name).await? else { return Ok(Self::default()) };
        let mut observed = Self { routes: controller.app_routes(name).await?, ..Self::default() };

        // Before the release, which changes when a deployment ends.
        observed.is_deploying = controller.deployments(name).await?.iter().any(is_unfinished);
        observed.release = controller.app_release(name).await?;

        if let Some(release) = &observed.release {
            let formation = controller.formation(&app.id, &release.id).await?.unwrap_or_default();
            observed.is_scaling = formation.pending_scale_request.is_some();
            observed.formation = Formation {
                app_id: app.id.clone(),
                release_id: release.id.clone(),
                processes: formation.processes,
                tags: formation.tags,
                ..Formation::default()
            };
        } else {
            observed.database_env = controller.resources(name).await?.pop().map(|resource| resource.env);
        }

        if let Some(id) = checkpoint.and_then(|checkpoint| checkpoint.release_id.as_ref()) {
            observed.checkpoint_release = controller.release(id).await?;
        }
        Ok(Self { app: Some(app), ..observed })
    }

    pub fn checkpoint(&self, name: &str) -> Checkpoint {
        Checkpoint {
            name: name.to_owned(),
            is_new: self.app.is_none(),
            release_id: self.release.as_ref().map(|release| release.id.clone()),
            counts: self.formation.processes.clone(),
        }
    }

    /// Returns how many jobs of a process type should run.
    pub(crate) fn count(&self, process_type: &str) -> i64 {
        self.formation.processes.get(process_type).copied().unwrap_or_default()
    }

    /// Whether the jobs of a process type were requested, and the scheduler has finished starting them.
    pub fn has_started(&self, process_type: &str) -> bool {
        self.count(process_type) > 0 && !self.is_scaling
    }
}

fn is_unfinished(deployment: &Deployment) -> bool {
    let is_open = matches!(deployment.status, Some(DeploymentStatus::Pending | DeploymentStatus::Running));
    is_open && !deployment.finished_at.is_some_and(|at| at.is_set())
}
