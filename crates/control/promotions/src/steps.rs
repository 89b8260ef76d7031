//! The steps of a promotion.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use flynn_backup::uptime::Uptime;
use flynn_core::auth::{Caller, Rights};
use flynn_core::limits::LimitCheck;
use flynn_core::operations::run_step;
use flynn_core::platform_guard::PlatformGuard;
use flynn_core::{ApiState, deployments, formations, jobs};
use flynn_next_release::RELEASE_PHASE;
use flynn_operations::{Attempt, Kind, StepError};
use flynn_store::{self as store, AppUuid, DeploymentUuid, HasUuid as _, ReleaseUuid, Result};
use flynn_types::controller::{App, Formation, JobState, Release};
use flynn_types::error::ApiError;
use flynn_types::operation::RESULT_RELEASE;
use flynn_types::promotion::PROMOTION;
use flynn_types::team::TeamLimit;
use serde::{Deserialize, Serialize};

const COMMAND_STEP: &str = "release-command";
const DEPLOY_STEP: &str = "deploy";

const COMMAND_TIMEOUT: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// As for an app's first push.
const MAX_FIRST_ATTEMPTS: usize = 3;

/// The operation's data.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Notes {
    pub(crate) release_id: String,
    /// Quotas apply.
    pub(crate) is_bound_by_teams: bool,
    pub(crate) job_id: Option<String>,
    pub(crate) deployment_id: Option<String>,
    /// The target was never scaled, so its deployment starts no job.
    pub(crate) is_first: bool,
}

/// Returns the name and the description of each step.
pub(crate) fn list(has_release_command: bool) -> Vec<(String, String)> {
    let command = has_release_command.then_some((COMMAND_STEP, "Run the release command"));
    let steps = command.into_iter().chain([(DEPLOY_STEP, "Deploy the release")]);
    steps.map(|(name, description)| (name.to_owned(), description.to_owned())).collect()
}

pub fn kind(api: &ApiState) -> Arc<dyn Kind> {
    Arc::new(Promotion(api.clone()))
}

struct Promotion(ApiState);

#[async_trait]
impl Kind for Promotion {
    fn name(&self) -> &'static str {
        PROMOTION
    }

    async fn run(&self, attempt: &Attempt) -> Result<(), StepError> {
        let notes: Notes = attempt.data()?;
        let work = Box::pin(async {
            let release =
                store::release::get(&mut *self.0.sql().await?, ReleaseUuid::parse(&notes.release_id)?).await?;
            let mut step = Step { api: &self.0, attempt, notes, release };
            if attempt.step == COMMAND_STEP { step.run_command().await } else { step.deploy().await }
        });
        run_step(attempt, work).await
    }

    async fn undo(&self, attempt: &Attempt) -> Result<(), StepError> {
        let notes: Notes = attempt.data()?;
        let work = async {
            if let Some(id) = notes.job_id.as_ref().filter(|_| attempt.step == COMMAND_STEP) {
                jobs::stop_command(&self.0, id).await;
                let text = "What the release command has changed in databases stays changed.";
                attempt.add_message(&mut *self.0.sql().await?, text).await?;
            }
            let release_id = ReleaseUuid::parse(&notes.release_id)?;
            store::history::mark_failed(&mut *self.0.sql().await?, AppUuid(attempt.app_id), release_id).await
        };
        run_step(attempt, work).await
    }
}

struct Step<'a> {
    api: &'a ApiState,
    attempt: &'a Attempt,
    notes: Notes,
    release: Release,
}

fn failure(text: String) -> store::Error {
    ApiError::conflict(text).into()
}

impl Step<'_> {
    /// The request has checked the caller's roles. Only quotas remain to be checked.
    fn caller(&self) -> Caller {
        let member = Rights::Member { teams: BTreeMap::new(), apps: BTreeMap::new() };
        let rights = if self.notes.is_bound_by_teams { member } else { Rights::Everything };
        Caller::new(&self.attempt.author, String::new(), rights)
    }

    async fn run_command(&mut self) -> Result<()> {
        let job = jobs::release_command(&self.release.id, &self.release.processes[RELEASE_PHASE]);
        let mut plan = jobs::plan(self.api, &self.release.app_id, job).await?;
        plan.mount_release_volumes(self.api).await?;
        if self.notes.job_id.is_none() {
            self.notes.job_id = Some(plan.choose_id(self.api).await?);
            self.attempt.save(&mut *self.api.sql().await?, &self.notes).await?;
        }

        let id = self.notes.job_id.as_deref().unwrap_or_default();
        match plan.run_once(self.api, id, COMMAND_TIMEOUT).await? {
            Some(problem) => Err(failure(format!("the release command has failed: {problem}"))),
            None => Ok(()),
        }
    }

    async fn deploy(&mut self) -> Result<()> {
        if self.notes.deployment_id.is_none() {
            self.begin_deployment().await?;
        }

        let id = DeploymentUuid::parse(self.notes.deployment_id.as_deref().unwrap_or_default())?;
        if let Some(reason) = deployments::wait_for_end(self.api, id).await? {
            return Err(failure(format!("the app is back on its previous release: {reason}")));
        }
        if self.notes.is_first { self.start_first_job().await } else { Ok(()) }
    }

    async fn begin_deployment(&mut self) -> Result<()> {
        let caller = self.caller();
        let mut change = self.api.change().await?;
        let app = store::app::lock(change.sql(), &self.release.app_id).await?;
        self.notes.is_first = store::formation::current_counts(change.sql(), &app).await?.is_none();

        let limits = LimitCheck::of_app(change.sql(), &caller, &app, &[TeamLimit::Disk]).await?;
        let deployment = Box::pin(deployments::begin(&mut change, &caller, &app, self.release.clone())).await?;
        limits.finish(change.sql()).await?;
        self.notes.deployment_id = Some(deployment.id);
        self.attempt.save(change.sql(), &self.notes).await?;

        let result = BTreeMap::from([(RESULT_RELEASE, self.release.id.as_str())]);
        let log = self.notes.job_id.iter();
        let log = log.map(|id| format!("`flynn -a {} log -j {id}` shows the release command's output.", app.name));
        self.attempt.make_irreversible(change.sql(), &result, &log.collect::<Vec<_>>()).await?;
        change.commit().await
    }

    /// Starts one job of the type that gets the requests of the app's default route.
    async fn start_first_job(&self) -> Result<()> {
        let app = store::app::get(&mut *self.api.sql().await?, &self.release.app_id).await?;
        let web_service = format!("{}-web", app.service_prefix());
        let web = self.release.processes.iter().find(|(_, process)| process.service == web_service);
        let Some((kind, _)) = web.filter(|_| app.release_id == self.release.id) else { return Ok(()) };

        let (caller, guard) = (self.caller(), PlatformGuard::ENFORCED);
        let formation = Formation { processes: [(kind.clone(), 1)].into(), ..Formation::default() };
        Box::pin(formations::set(self.api, &caller, guard, &app, &self.release.id, formation)).await?;

        let Some(problem) = self.watch_first_job(&app, kind).await? else { return Ok(()) };
        Box::pin(formations::delete(self.api, &caller, guard, &app, &self.release.id)).await?;
        Err(failure(format!("the first {kind} job does not start: {problem}")))
    }

    /// Returns the reason if no job stays up.
    async fn watch_first_job(&self, app: &App, kind: &str) -> Result<Option<String>> {
        let timeout = Duration::from_secs(app.deploy_timeout.unsigned_abs().into()) + app.min_uptime();
        let mut uptime = Uptime::new(app.min_uptime());
        let started_at = Instant::now();
        loop {
            let mut own = store::job::of_app(&mut *self.api.sql().await?, app.uuid()?).await?;
            own.retain(|job| job.kind == kind);
            if uptime.is_reached(&own, 1, started_at.elapsed()) {
                return Ok(None);
            }

            own.retain(|job| job.release_id == self.release.id);
            let ended: Vec<_> = own.iter().filter(|job| job.state.is_some_and(JobState::is_terminal)).collect();
            if ended.len() >= MAX_FIRST_ATTEMPTS || started_at.elapsed() > timeout {
                let job = ended.first().copied().or(own.first()).cloned().unwrap_or_default();
                let cause = job.host_error.or(job.exit_status.map(|status| format!("exit status {status}")));
                let cause = cause.unwrap_or_else(|| "it does not answer at its port".to_owned());
                return Ok(Some(cause + &jobs::last_lines(self.api, &job.id).await));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
