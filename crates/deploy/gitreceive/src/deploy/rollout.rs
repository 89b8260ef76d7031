//! Deploys a release and reports the progress to the user.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use flynn_controller_client::{Client, ClientError, event_data};
use flynn_http::Followed;
use flynn_types::controller::{
    App, DeploymentPhase, DeploymentProgress, Job, JobState, Processes, Release, ScaleRequest,
};
use flynn_types::promotion::PROMOTION;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::progress_output::Output;

const DEFAULT_TIMEOUT_SECS: i32 = 120;
/// An app's first start often fails once, for example when its processes race to create their tables.
const MAX_INITIAL_ATTEMPTS: usize = 3;
/// How often to check a starting job for warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);
/// How often to check whether another deployment has finished. Its own timeouts bound the wait.
const DEPLOYMENT_INTERVAL: Duration = Duration::from_millis(500);

/// Texts that scripts for existing clusters look for.
const FAILED: &str = "Error deploying app release";

/// Why a deployment failed.
#[derive(Debug, thiserror::Error)]
pub enum DeployError {
    #[error("cannot {operation}")]
    Controller { operation: &'static str, source: ClientError },
    #[error("{FAILED}: {0}")]
    Failed(String),
    /// With the process type. Scripts look for this text too.
    #[error("Initial {0} job failed to start")]
    InitialJob(String),
    /// The timeout in seconds, and the likely reason.
    #[error("the first web job was not up within {0} s: {1}")]
    Timeout(u64, String),
    #[error("the first web job was stopped: it does not respond, and the client disconnected")]
    Abandoned,
}

fn controller_error(operation: &'static str) -> impl FnOnce(ClientError) -> DeployError {
    move |source| DeployError::Controller { operation, source }
}

/// Waits until other deployments finish, such as that of `flynn env set`, so that the next release includes their
/// changes.
pub(crate) async fn wait_for_other_deployments(
    controller: &Client,
    app: &App,
    out: &Output,
) -> Result<(), DeployError> {
    let mut is_reported = false;
    while is_promoting(controller, app).await?
        || controller.is_deploying(&app.id).await.map_err(controller_error("find the app's deployments"))?
    {
        if !std::mem::replace(&mut is_reported, true) {
            out.print_line("-----> Waiting for the end of another deployment...");
            out.waits_for("the other deployment");
        }
        tokio::time::sleep(DEPLOYMENT_INTERVAL).await;
    }
    Ok(())
}

/// A promotion runs its release command before its deployment exists.
async fn is_promoting(controller: &Client, app: &App) -> Result<bool, DeployError> {
    let operations = controller.operations(&app.id).await.map_err(controller_error("find the app's operations"))?;
    Ok(operations.iter().flatten().any(|operation| operation.kind == PROMOTION && !operation.state.has_ended()))
}

/// Returns a release's formation, or `None` if it was never scaled.
pub(crate) async fn counts(
    controller: &Client,
    app: &App,
    release: Option<&Release>,
) -> Result<Option<Processes>, DeployError> {
    let Some(release) = release else { return Ok(None) };
    let formation = controller.counts(&app.id, &release.id).await.map_err(controller_error("find the app's scale"))?;
    Ok(formation.map(|formation| formation.processes))
}

/// Deploys a release and waits until it finishes. An app that was never scaled gets the `initial` jobs.
pub(crate) async fn deploy(
    controller: &Client,
    app: &App,
    initial: Option<&Processes>,
    next: &Release,
    out: &Output,
    cancelled: &CancellationToken,
) -> Result<(), DeployError> {
    out.print_line("-----> Deploying release...");
    out.waits_for("the deployment");
    if let Some(notice) = controller.pause_notice(&app.id).await {
        out.print_line(&format!("       {notice}"));
    }
    let show = |progress: &DeploymentProgress| {
        if let Some(state) = progress.event.job_state {
            out.print_line(&format!("       {} {}", progress.event.job_type, state.as_str()));
        }
        if let Some(phase) = progress.phase {
            out.waits_for(awaited_in(phase));
        }
        ControlFlow::Continue(())
    };
    controller.deploy_and_follow(&app.id, &next.id, show).await.map_err(|err| match err {
        flynn_controller_client::DeployError::Request(err) => controller_error("deploy the release")(err),
        flynn_controller_client::DeployError::Failed(reason) => DeployError::Failed(reason),
    })?;
    let Some(initial) = initial.filter(|counts| !counts.is_empty()) else { return Ok(()) };
    let words: Vec<_> = initial.iter().map(|(kind, count)| format!("{kind}={count}")).collect();
    out.print_line(&format!("=====> Scaling initial release to {}", words.join(" ")));
    let started = start_initial_jobs(controller, app, next, initial, out, cancelled).await;
    if started.is_err() {
        out.print_line("-----> WARN: scaling initial release down to web=0 due to error");
        controller.delete_formation(&app.id, &next.id).await.map_err(controller_error("stop the web job"))?;
    }
    started
}

fn awaited_in(phase: DeploymentPhase) -> &'static str {
    match phase {
        DeploymentPhase::Starting => "the new jobs to start",
        DeploymentPhase::Serving | DeploymentPhase::Watching => "the new jobs to stay up",
        DeploymentPhase::Stopping => "the old jobs to stop",
        DeploymentPhase::RollingBack => "the previous release to return",
        DeploymentPhase::Unknown => "the deployment",
    }
}

/// Scales up, and waits until the jobs have stayed up for the app's minimum uptime.
async fn start_initial_jobs(
    controller: &Client,
    app: &App,
    release: &Release,
    counts: &Processes,
    out: &Output,
    cancelled: &CancellationToken,
) -> Result<(), DeployError> {
    let newest = controller.newest_event().await.map_err(controller_error("read the cluster's events"))?;
    let request = ScaleRequest {
        app_id: app.id.clone(),
        release_id: release.id.clone(),
        new_processes: Some(counts.clone()),
        ..ScaleRequest::default()
    };
    controller.scale(&request).await.map_err(controller_error("ask for a web job"))?;
    let expected = usize::try_from(counts.values().sum::<i64>()).unwrap_or_default();
    if expected == 0 {
        return Ok(());
    }

    out.print_line("-----> Waiting for initial web job to start...");
    out.waits_for("the first jobs to start and stay up");
    let timeout = if app.deploy_timeout > 0 { app.deploy_timeout } else { DEFAULT_TIMEOUT_SECS };
    let timeout = Duration::from_secs(u64::try_from(timeout).unwrap_or_default());
    let mut events = controller.events(&format!("app_id={}&object_types=job", app.id), Some(newest));
    let mut starting = StartingJob { controller, app, job: String::new(), warnings: Vec::new() };
    let mut warning_poll = tokio::time::interval(WARNING_INTERVAL);
    let mut up = BTreeSet::new();
    // By process type.
    let mut exited = BTreeMap::<String, BTreeSet<String>>::new();
    let mut proven_at = Instant::now();
    let waiting = async {
        loop {
            let event = tokio::select! {
                event = events.next() => event.map_err(controller_error("follow the web job's events"))?,
                () = tokio::time::sleep_until(proven_at), if up.len() >= expected => return Ok(()),
                _ = warning_poll.tick(), if up.len() < expected => {
                    starting.show_warnings(out).await;
                    continue;
                }
                // A user who saw the warning will fix the code and push again, and must not wait for this timeout.
                () = cancelled.cancelled(), if !starting.warnings.is_empty() => return Err(DeployError::Abandoned),
            };
            let Followed::Item(event) = event else { continue };
            let Some(job) =
                event_data::<Job>(&event).filter(|job| job.release_id == release.id && counts.contains_key(&job.kind))
            else {
                continue;
            };
            match job.state {
                Some(JobState::Up) => {
                    up.insert(job.uuid);
                    proven_at = Instant::now() + app.min_uptime();
                }
                Some(state) if state.is_terminal() => {
                    up.remove(&job.uuid);
                    let exits = exited.entry(job.kind.clone()).or_default();
                    if !exits.insert(job.uuid.clone()) {
                        continue;
                    }

                    // The scheduler starts the next job, which most likely fails with the same lines.
                    if exits.len() == 1 {
                        print_failure(controller, app, &job, out).await;
                    }

                    // After `flynn scale web=0` or a deletion, no job follows.
                    let desired = count_of(controller, app, release, &job.kind).await?;
                    if exits.len() >= MAX_INITIAL_ATTEMPTS * desired {
                        return Err(DeployError::InitialJob(job.kind));
                    }
                    let attempt = exits.len().div_ceil(desired).min(MAX_INITIAL_ATTEMPTS - 1) + 1;
                    out.print_line(&format!(
                        "-----> The {} job has exited, and starts again (attempt {attempt} of {MAX_INITIAL_ATTEMPTS})...",
                        job.kind
                    ));
                }
                _ => starting.job = job.id,
            }
        }
    };
    let waited = tokio::time::timeout(timeout + app.min_uptime(), waiting).await;
    waited.unwrap_or_else(|_| match exited.pop_first() {
        Some((kind, _)) => Err(DeployError::InitialJob(kind)),
        None => Err(DeployError::Timeout(timeout.as_secs(), starting.reason())),
    })?;
    out.print_line("=====> Initial web job started");
    Ok(())
}

/// Returns how many jobs of a process type the release's formation asks for.
async fn count_of(controller: &Client, app: &App, release: &Release, kind: &str) -> Result<usize, DeployError> {
    let formation = counts(controller, app, Some(release)).await?.unwrap_or_default();
    Ok(formation.get(kind).and_then(|count| usize::try_from(*count).ok()).unwrap_or_default())
}

/// A starting job and the warnings shown for it.
struct StartingJob<'a> {
    controller: &'a Client,
    app: &'a App,
    /// Empty while it has no host.
    job: String,
    warnings: Vec<String>,
}

impl StartingJob<'_> {
    /// Prints new warnings.
    async fn show_warnings(&mut self, out: &Output) {
        if self.job.is_empty() {
            return;
        }
        let warnings = self.controller.startup_warnings(&self.app.id, &self.job).await.unwrap_or_default();
        for warning in warnings {
            if !self.warnings.contains(&warning) {
                out.print_line(&format!(" !     {warning}"));
                self.warnings.push(warning);
            }
        }
    }

    fn reason(self) -> String {
        let unknown = if self.job.is_empty() { "no host has started it" } else { "it does not answer at its port" };
        self.warnings.into_iter().next_back().unwrap_or_else(|| unknown.to_owned())
    }
}

/// Prints a failed job's error, exit status and last log lines.
async fn print_failure(controller: &Client, app: &App, job: &Job, out: &Output) {
    if let Some(reason) = &job.host_error {
        out.print_line(&format!(" !     {reason}"));
    }
    if let Some(status) = job.exit_status {
        out.print_line(&format!(" !     The {} job ended with exit status {status}. Its last lines:", job.kind));
    }
    for line in controller.crash_lines(&app.id, &job.id).await {
        out.print_line(&format!("       {line}"));
    }
    if job.exit_status.is_some() {
        out.print_line(&format!(" !     `flynn log -j {}` shows all of its output", job.id));
    }
}
