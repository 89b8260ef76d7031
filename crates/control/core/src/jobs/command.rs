//! Runs a command for a long operation. The operation stores the job's id first, so its next attempt finds the same job.

use std::time::Duration;

use flynn_store::Result;
use flynn_types::controller::{NewJob, ProcessType};
use flynn_types::error::ApiError;
use flynn_types::host::metadata;
use flynn_types::init::FAIL_IF_STOPPED;
use tokio::time::Instant;

use super::JobPlan;
use super::log::log_end;
use crate::hosts::{self, Host, host_error};
use crate::state::ApiState;

const POLL_INTERVAL: Duration = Duration::from_millis(400);
const MAX_LOG_LINES: usize = 15;
/// The end of a job may be recorded before its last lines.
const LOG_DELAY: Duration = Duration::from_millis(300);

/// Returns the job that runs a process type once, before its release is deployed.
pub fn release_command(release_id: &str, process: &ProcessType) -> NewJob {
    // Otherwise `flynn kill` of a migration that hangs would deploy the code that needs the migration.
    let mut env = process.env.clone();
    env.insert(FAIL_IF_STOPPED.to_owned(), "true".to_owned());

    NewJob {
        release_id: release_id.to_owned(),
        release_env: true,
        args: process.args.clone(),
        env,
        meta: [(metadata::TYPE.to_owned(), "release".to_owned())].into(),
        resources: process.resources.clone(),
        ..NewJob::default()
    }
}

impl JobPlan {
    /// Chooses a host, and returns a new id for a job there.
    pub async fn choose_id(&self, api: &ApiState) -> Result<String> {
        let hosts = self.hosts(api).await?;
        let host = hosts.first().ok_or_else(|| ApiError::unavailable("no host takes jobs"))?;
        Ok(format!("{}-{}", host.id, uuid::Uuid::new_v4()))
    }

    /// Starts the job unless its host has it, and waits for its end. If it fails, returns the cause with its last lines.
    pub async fn run_once(&self, api: &ApiState, id: &str, timeout: Duration) -> Result<Option<String>> {
        let host = host_of(api, id).await?;
        let deadline = Instant::now() + timeout;
        let problem = loop {
            match host.client.job(id).await {
                Err(err) if err.is_not_found() => {
                    host.client.add_job_even_draining(&self.host_job(id, false)).await.map_err(host_error)?;
                }
                Err(err) => return Err(host_error(err)),
                Ok(job) if job.status.is_active() && Instant::now() > deadline => {
                    break format!("it still runs after {} s", timeout.as_secs());
                }
                Ok(job) if job.status.is_active() => {}
                Ok(job) if job.error.is_none() && job.exit_status == Some(0) => return Ok(None),
                Ok(job) => break job.error.unwrap_or_else(|| format!("exit status {}", job.exit_status.unwrap_or(-1))),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        Ok(Some(problem + &last_lines(api, id).await))
    }
}

/// Stops a job if it still runs, and if its host answers.
pub async fn stop_command(api: &ApiState, id: &str) {
    if let Ok(host) = host_of(api, id).await {
        let _ = host.client.stop_job(id).await; // it has usually ended
    }
}

/// Returns the end of a job's log, with a line break before each line.
pub async fn last_lines(api: &ApiState, id: &str) -> String {
    let Ok(host) = host_of(api, id).await else { return String::new() };
    tokio::time::sleep(LOG_DELAY).await;

    let log = log_end(&host.client, id, true).await;
    let lines: Vec<_> = log.lines().collect();
    lines[lines.len().saturating_sub(MAX_LOG_LINES)..].iter().map(|line| format!("\n  {line:.500}")).collect()
}

async fn host_of(api: &ApiState, job_id: &str) -> Result<Host> {
    hosts::find(api, job_id.split('-').next().unwrap_or_default()).await
}
