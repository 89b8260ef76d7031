//! Starts the job of a scheduled run, and follows it to its end. Each step is safe to repeat, also by two controllers at once.

use std::time::Duration;

use chrono::TimeDelta;
use flynn_core::ApiState;
use flynn_core::hosts::{self, host_error};
use flynn_core::jobs::{JobPlan, log_end};
use flynn_host_client::Client as HostClient;
use flynn_store as store;
use flynn_store::schedule::ActiveRun;
use flynn_store::{Error, Result};
use flynn_types::controller::{RunState, ScheduledRun};
use flynn_types::error::{ApiError, with_causes};
use flynn_types::host::ActiveJob;
use tokio::time::timeout;
use uuid::Uuid;

/// A run that cannot start within this time is reported as missed.
pub(super) const MAX_DELAY: TimeDelta = TimeDelta::minutes(5);

/// The process type whose limits and variables the jobs get.
const PROCESS_TYPE: &str = "cron";
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Takes the run one step further. Fails if the next pass has to try that step again.
pub(super) async fn advance(api: &ApiState, mut active: ActiveRun) -> Result<()> {
    let err = match timeout(STEP_TIMEOUT, step(api, &mut active)).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(err)) => err,
        Err(_) => ApiError::unavailable("its host does not answer").into(),
    };

    // Once a host is chosen, the job may be running there, so only a long silence ends the run.
    let is_refused = matches!(&err, Error::Api(err) if !err.retry) && active.run.job_id.is_empty();
    if !is_refused && active.silence <= MAX_DELAY {
        let text = format!("run {} of a schedule is delayed: {}", active.run.id, with_causes(&err));
        return Err(ApiError::unavailable(text).into());
    }

    let failed = ScheduledRun { state: RunState::Failed, reason: with_causes(&err), ..active.run.clone() };
    save(api, &mut active, failed).await.map(drop)
}

async fn step(api: &ApiState, active: &mut ActiveRun) -> Result<()> {
    if active.run.job_id.is_empty() {
        let job_id = format!("{}-{}", choose_host(api, active).await?, Uuid::new_v4());
        let placed = ScheduledRun { job_id, ..active.run.clone() };
        if !save(api, active, placed).await? {
            return Ok(());
        }
    }

    let run = active.run.clone();
    let host = hosts::find(api, run.job_id.split('-').next().unwrap_or_default()).await?.client;
    let next = match host.job(&run.job_id).await {
        Ok(job) if job.status.is_active() => ScheduledRun { state: RunState::Running, ..run },
        Ok(job) => ended(&host, &job, run).await,
        Err(err) if err.is_not_found() && run.state == RunState::Starting => {
            // The host was chosen before its drain began, and no other one may take its place.
            let job = plan(api, active).await?.host_job(&run.job_id, false);
            host.add_job_even_draining(&job).await.map_err(host_error)?;
            ScheduledRun { state: RunState::Running, ..run }
        }
        Err(err) => return Err(host_error(err)),
    };
    save(api, active, next).await.map(drop)
}

async fn plan(api: &ApiState, active: &ActiveRun) -> Result<JobPlan> {
    // The error is transient, so the run waits.
    let app = store::app::get(&mut *api.sql().await?, &active.app_id).await?;
    if app.is_half_restored() {
        return Err(ApiError::unavailable("no scheduled job starts while the restore of the app is unfinished").into());
    }

    let mut plan = JobPlan::of_command(api, &active.app_id, PROCESS_TYPE, &active.args).await?;
    plan.mount_cron_volumes(api).await?;
    Ok(plan)
}

/// The choice is final, so it passes over a host that has just died and is still registered.
async fn choose_host(api: &ApiState, active: &ActiveRun) -> Result<String> {
    for host in plan(api, active).await?.hosts(api).await? {
        if matches!(timeout(PROBE_TIMEOUT, host.client.status()).await, Ok(Ok(_))) {
            return Ok(host.id);
        }
    }
    Err(ApiError::unavailable("no host answers").into())
}

async fn ended(host: &HostClient, job: &ActiveJob, run: ScheduledRun) -> ScheduledRun {
    let (state, reason) = match (&job.error, job.exit_status) {
        (Some(error), _) => (RunState::Failed, error.clone()),
        _ if job.force_stop => (RunState::Failed, "it was stopped".to_owned()),
        (None, Some(0)) => (RunState::Succeeded, String::new()),
        (None, status) => (RunState::Failed, format!("exit status {}", status.unwrap_or(-1))),
    };
    let output = log_end(host, &run.job_id, false).await;
    ScheduledRun { state, reason, output, ..run }
}

/// Returns `false` if another controller has changed the run.
async fn save(api: &ApiState, active: &mut ActiveRun, next: ScheduledRun) -> Result<bool> {
    if !store::schedule::update_run(&mut *api.sql().await?, &active.run, &next).await? {
        return Ok(false);
    }
    if next.state != active.run.state {
        let event = match next.state {
            RunState::Running => "has started".to_owned(),
            RunState::Failed => format!("failed: {}", next.reason),
            state => state.as_str().to_owned(),
        };
        flynn_app_log::write(&active.app_id, format!("run {} of schedule {} {event}", next.id, next.schedule));
    }
    active.run = next;
    Ok(true)
}
