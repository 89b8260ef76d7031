//! Applies changes through the controller's API.

use std::time::Duration;

use flynn_catalogue::DATABASE_PROVIDER;
use flynn_controller_client::{Client, ClientError, DeployError};
use flynn_types::controller::{App, Formation, Job, Release, ResourceReq};
use flynn_types::router::Route;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Covers the deployment of the database, which is the slowest change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(600);
/// New jobs that have failed this often will not come up.
const MAX_FAILED_JOBS: usize = 3;

#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    CreateApp(App),
    AddDatabase {
        app_id: String,
    },
    /// Stores a copy of this release under a new id, and deploys the copy.
    Deploy(Release),
    Scale(Formation),
    AwaitJobs(Formation),
    AddRoute(Box<Route>),
    RemoveRoute {
        id: String,
    },
    /// Deletes the app with its route and its database.
    Delete,
    /// The component cannot be created, for this reason. Applying this change fails.
    Impossible(String),
}

#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    #[error(transparent)]
    Controller(#[from] ClientError),
    #[error(transparent)]
    Deploy(#[from] DeployError),
    #[error("{0}")]
    Failed(String),
    #[error("the change did not end within {} minutes", CHANGE_TIMEOUT.as_secs() / 60)]
    Timeout,
}

impl Change {
    /// Returns the line that an operator sees while the change is applied.
    pub fn describe(&self, name: &str) -> String {
        match self {
            Self::CreateApp(_) | Self::Impossible(_) => format!("adding {name}"),
            Self::AddDatabase { .. } => format!("creating the database of {name}"),
            Self::Deploy(_) => format!("deploying {name}"),
            Self::Scale(formation) => {
                let counts: Vec<_> =
                    formation.processes.iter().map(|(kind, count)| format!("{kind}={count}")).collect();
                format!("scaling {name} to {}", counts.join(" "))
            }
            Self::AwaitJobs(_) => format!("starting {name}"),
            Self::AddRoute(route) => format!("routing {} to {name}", route.domain),
            Self::RemoveRoute { .. } => format!("removing a route of {name}"),
            Self::Delete => format!("removing {name}"),
        }
    }

    /// Changes the named component, and waits until the next observation shows the change.
    pub async fn apply(&self, controller: &Client, name: &str) -> Result<(), ReconcileError> {
        let applied = tokio::time::timeout(CHANGE_TIMEOUT, self.apply_without_limit(controller, name)).await;
        applied.unwrap_or(Err(ReconcileError::Timeout))
    }

    /// Uses force, because the controller guards the components by its own catalogue, which may be of another release.
    async fn apply_without_limit(&self, controller: &Client, name: &str) -> Result<(), ReconcileError> {
        match self {
            Self::CreateApp(app) => drop(controller.create_app(app).await?),
            Self::AddDatabase { app_id } => {
                let request = ResourceReq { apps: vec![app_id.clone()], ..ResourceReq::default() };
                controller.create_resource(DATABASE_PROVIDER, &request).await?;
            }
            Self::Deploy(release) => {
                let Release { app_id, artifact_ids, env, meta, processes, .. } = release.clone();
                let release = Release { app_id, artifact_ids, env, meta, processes, ..Release::default() };
                let release = controller.create_release(&release).await?;
                controller.force_deploy_and_wait(name, &release.id).await?;
            }
            Self::Scale(formation) => drop(controller.force_formation(formation).await?),
            Self::AwaitJobs(formation) => wait_for_jobs(controller, formation).await?,
            Self::AddRoute(route) => drop(controller.create_route(name, route).await?),
            Self::RemoveRoute { id } => drop(controller.delete_route(name, "http", id).await?),
            Self::Delete => {
                controller.force_delete_app(name).await?;
                while controller.app(name).await?.is_some() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
            Self::Impossible(reason) => return Err(ReconcileError::Failed(reason.clone())),
        }
        Ok(())
    }
}

async fn wait_for_jobs(controller: &Client, formation: &Formation) -> Result<(), ReconcileError> {
    let Formation { app_id, release_id, .. } = formation;
    while controller.formation(app_id, release_id).await?.is_some_and(|current| current.pending_scale_request.is_some())
    {
        let jobs = controller.jobs(app_id).await?;
        let failures: Vec<_> = jobs.iter().filter(|job| job.release_id == *release_id).filter_map(failure).collect();
        if failures.len() >= MAX_FAILED_JOBS {
            return Err(ReconcileError::Failed(failures[0].clone()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn failure(job: &Job) -> Option<String> {
    if let Some(error) = &job.host_error {
        return Some(format!("a {} job failed: {error}", job.kind));
    }
    let status = job.exit_status.filter(|status| *status != 0)?;
    Some(format!("a {} job failed with exit status {status}; see flynn-host log {}", job.kind, job.id))
}
