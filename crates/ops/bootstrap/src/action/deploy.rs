//! Apps that the scheduler starts.

use std::time::Duration;

use flynn_controller_client::Client as Controller;
use flynn_types::controller::{Formation, Job, Processes};
use serde::Deserialize;
use tokio::time::Instant;

use super::app;
use super::jobs::AppSpec;
use super::outcome::Outcome;
use super::resource;
use crate::cluster::POLL_INTERVAL;
use crate::context::Context;
use crate::error::{Result, ResultExt as _, failure};
use crate::records::AppState;

/// How long the scheduler may take.
const SCALE_TIMEOUT: Duration = Duration::from_secs(300);

/// Creates an app and starts it.
#[derive(Deserialize)]
pub(crate) struct DeployApp {
    #[serde(flatten)]
    spec: AppSpec,
}

impl DeployApp {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        if context.is_done() {
            return Outcome::secret(&context.own_output::<AppState>()?);
        }
        let mut app_state = match context.planned()? {
            Some(app_state) => app_state,
            None => self.spec.into_state(context),
        };
        context.save_plan(&app_state)?;
        resource::provision(&mut app_state, context).await?;
        let controller = context.controller().await?;
        app::create(&mut app_state, &controller).await?;
        resource::record(&app_state, &controller).await?;
        app::set_current_release(&app_state, &controller).await?;
        scale_and_wait(&app_state, app_state.processes.clone(), &controller).await?;
        Outcome::secret(&app_state)
    }
}

/// Changes how many jobs of an app run.
#[derive(Deserialize)]
pub(crate) struct ScaleApp {
    app_step: String,
    #[serde(default)]
    processes: Processes,
    /// Whether to wait until the jobs run, which requires a scheduler.
    #[serde(default)]
    wait: bool,
}

impl ScaleApp {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        if context.is_done() {
            return Ok(Outcome::empty());
        }
        let app_state: AppState = context.output_of(&self.app_step)?;
        let processes: Processes =
            self.processes.into_iter().map(|(kind, count)| (kind, context.options.job_count(count))).collect();
        let controller = context.controller().await?;
        if self.wait {
            scale_and_wait(&app_state, processes, &controller).await?;
        } else {
            put_formation(&app_state, processes, &controller).await?;
        }
        Ok(Outcome::empty())
    }
}

async fn put_formation(app_state: &AppState, processes: Processes, controller: &Controller) -> Result<()> {
    let formation = Formation {
        app_id: app_state.app.id.clone(),
        release_id: app_state.release.id.clone(),
        processes,
        ..Formation::default()
    };
    controller.put_formation(&formation).await.with_context(|| format!("scale app {}", app_state.app.name))
}

/// Scales and waits until the scheduler completes the request.
async fn scale_and_wait(app_state: &AppState, processes: Processes, controller: &Controller) -> Result<()> {
    if processes.values().all(|count| *count == 0) {
        return Ok(());
    }
    put_formation(app_state, processes, controller).await?;
    let (app, name) = (&app_state.app.id, &app_state.app.name);
    let deadline = Instant::now() + SCALE_TIMEOUT;
    loop {
        let formation = controller.formation(app, &app_state.release.id).await;
        let formation = formation.with_context(|| format!("ask for the formation of app {name}"));
        match formation {
            Ok(Some(formation)) if formation.pending_scale_request.is_none() => return Ok(()),
            Ok(None) => return Err(failure(format!("the formation of app {name} is gone"))),
            Ok(Some(_)) if Instant::now() + POLL_INTERVAL >= deadline => {
                let jobs = controller.jobs(app).await.unwrap_or_default();
                let states: Vec<_> = jobs.iter().map(describe_job).collect();
                let timeout = SCALE_TIMEOUT.as_secs();
                return Err(failure(format!("app {name} is not up after {timeout} s: {}", states.join("; "))));
            }
            Err(err) if Instant::now() + POLL_INTERVAL >= deadline => return Err(err),
            // Errors are retried, because the controller may be restarting.
            Ok(Some(_)) | Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

fn describe_job(job: &Job) -> String {
    let state = job.state.map_or("unknown", flynn_types::controller::JobState::as_str);
    let error = job.host_error.as_deref().map(|error| format!(" ({error})")).unwrap_or_default();
    format!("{} {} is {state}{error}", job.kind, job.uuid)
}
