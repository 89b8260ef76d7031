//! The way of a release to an app's jobs, as its owner sees it.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_controller_client::{Client, ClientError, event_data};
use flynn_http::Followed;
use flynn_types::controller::{App, DeploymentEvent, Job, JobState, Processes, Release, ScaleRequest};
use tokio_util::sync::CancellationToken;

use crate::deploy::job_warnings;
use crate::deploy::release::WEB;
use crate::output::Output;

/// Of apps that say nothing else, in seconds.
const TIMEOUT: i32 = 120;
/// How often the platform is asked what it knows of a job that is waited for.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);
/// How often it is asked whether another deployment has ended. Each of its steps has a limit.
const DEPLOYMENT_INTERVAL: Duration = Duration::from_millis(500);
/// Lines of a failed job's log that are shown.
const LAST_LINES: usize = 20;

/// Texts that scripts for existing clusters look for.
const FAILED: &str = "Error deploying app release";
const WEB_FAILED: &str = "Initial web job failed to start";

/// Why a release does not run.
#[derive(Debug, thiserror::Error)]
pub enum DeployError {
    #[error("cannot {what}")]
    Controller { what: &'static str, source: ClientError },
    #[error("{FAILED}: {0}")]
    Failed(String),
    #[error("{WEB_FAILED}")]
    WebJob,
    /// After this many seconds, and what is known of it.
    #[error("the first web job was not up within {0} s: {1}")]
    Late(u64, String),
    #[error("the first web job was stopped: it does not answer, and nobody waits for it any more")]
    Abandoned,
}

fn controller_error(what: &'static str) -> impl FnOnce(ClientError) -> DeployError {
    move |source| DeployError::Controller { what, source }
}

/// Waits for the end of other changes, such as that of `flynn env set`: the next release takes over what they bring.
pub(crate) async fn wait_for_others(controller: &Client, app: &App, out: &Output) -> Result<(), DeployError> {
    let mut is_told = false;
    loop {
        let deployments =
            controller.deployments(&app.id).await.map_err(controller_error("find the app's deployments"))?;
        // The newest come first, and only one at a time goes on.
        if deployments.first().is_none_or(|newest| newest.finished_at.is_some_and(|at| at.is_set())) {
            return Ok(());
        }
        if !std::mem::replace(&mut is_told, true) {
            out.say("-----> Waiting for the end of another deployment...");
        }
        tokio::time::sleep(DEPLOYMENT_INTERVAL).await;
    }
}

/// Returns how many jobs of a release run; `None` when nobody ever said how many shall.
pub(crate) async fn counts(
    controller: &Client,
    app: &App,
    release: Option<&Release>,
) -> Result<Option<Processes>, DeployError> {
    let Some(release) = release else { return Ok(None) };
    let formation = controller.counts(&app.id, &release.id).await.map_err(controller_error("find the app's scale"))?;
    Ok(formation.map(|formation| formation.processes))
}

/// Deploys a release and waits for the end. An app that never said how many jobs it wants gets a web job: then `is_first`.
pub(crate) async fn deploy(
    controller: &Client,
    app: &App,
    is_first: bool,
    next: &Release,
    out: &Output,
    left: &CancellationToken,
) -> Result<(), DeployError> {
    out.say("-----> Deploying release...");
    let show = |event: &DeploymentEvent| {
        if let Some(state) = event.job_state {
            out.say(&format!("       {} {}", event.job_type, state.as_str()));
        }
    };
    controller.deploy_to_the_end(&app.id, &next.id, show).await.map_err(|err| match err {
        flynn_controller_client::DeployError::Request(err) => controller_error("deploy the release")(err),
        flynn_controller_client::DeployError::Failed(reason) => DeployError::Failed(reason),
    })?;
    if !is_first || !next.processes.contains_key(WEB) {
        return Ok(());
    }
    out.say("=====> Scaling initial release to web=1");
    let started = start_web(controller, app, next, out, left).await;
    if started.is_err() {
        out.say("-----> WARN: scaling initial release down to web=0 due to error");
        controller.delete_formation(&app.id, &next.id).await.map_err(controller_error("stop the web job"))?;
    }
    started
}

/// Asks for one web job and waits until it is up.
async fn start_web(
    controller: &Client,
    app: &App,
    release: &Release,
    out: &Output,
    left: &CancellationToken,
) -> Result<(), DeployError> {
    let newest = controller.newest_event().await.map_err(controller_error("read the cluster's events"))?;
    let request = ScaleRequest {
        app_id: app.id.clone(),
        release_id: release.id.clone(),
        new_processes: Some(BTreeMap::from([(WEB.to_owned(), 1)])),
        ..ScaleRequest::default()
    };
    controller.scale(&request).await.map_err(controller_error("ask for a web job"))?;
    out.say("-----> Waiting for initial web job to start...");
    let limit = if app.deploy_timeout > 0 { app.deploy_timeout } else { TIMEOUT };
    let limit = Duration::from_secs(u64::try_from(limit).unwrap_or_default());
    let mut events = controller.events(&format!("app_id={}&object_types=job", app.id), Some(newest));
    let mut watched = Watched { controller, app, job: String::new(), warnings: Vec::new() };
    let mut looks = tokio::time::interval(WARNING_INTERVAL);
    let waiting = async {
        loop {
            let event = tokio::select! {
                event = events.next() => event.map_err(controller_error("follow the web job's events"))?,
                _ = looks.tick() => {
                    watched.show_warnings(out).await;
                    continue;
                }
                // Who has read the warning mends the code and pushes again, which must not wait for this.
                () = left.cancelled(), if !watched.warnings.is_empty() => return Err(DeployError::Abandoned),
            };
            let Followed::Item(event) = event else { continue };
            let Some(job) = event_data::<Job>(&event).filter(|job| job.release_id == release.id && job.kind == WEB)
            else {
                continue;
            };
            match job.state {
                Some(JobState::Up) => return Ok(()),
                Some(state) if state.is_terminal() => {
                    explain(controller, app, &job, out).await;
                    return Err(DeployError::WebJob);
                }
                _ => watched.job = job.id,
            }
        }
    };
    let waited = tokio::time::timeout(limit, waiting).await;
    waited.unwrap_or_else(|_| Err(DeployError::Late(limit.as_secs(), watched.reason())))?;
    out.say("=====> Initial web job started");
    Ok(())
}

/// A job that is waited for, and what was said of it.
struct Watched<'a> {
    controller: &'a Client,
    app: &'a App,
    /// Empty while it has no host.
    job: String,
    warnings: Vec<String>,
}

impl Watched<'_> {
    /// Shows what the platform warns of, each once.
    async fn show_warnings(&mut self, out: &Output) {
        if self.job.is_empty() {
            return;
        }
        let warnings = job_warnings::of_job(self.controller, &self.app.id, &self.job).await.unwrap_or_default();
        for warning in warnings {
            if !self.warnings.contains(&warning) {
                out.say(&format!(" !     {warning}"));
                self.warnings.push(warning);
            }
        }
    }

    fn reason(self) -> String {
        let unknown = if self.job.is_empty() { "no host has started it" } else { "it does not answer at its port" };
        self.warnings.into_iter().next_back().unwrap_or_else(|| unknown.to_owned())
    }
}

/// Shows why a job ended, as far as that is known.
async fn explain(controller: &Client, app: &App, job: &Job, out: &Output) {
    if let Some(reason) = &job.host_error {
        out.say(&format!(" !     {reason}"));
    }
    if let Some(status) = job.exit_status {
        out.say(&format!(" !     The web job ended with exit status {status}. Its last lines:"));
    }
    for line in controller.log_lines(&app.id, &job.id, LAST_LINES).await.unwrap_or_default() {
        out.say(&format!("       {line}"));
    }
}
