//! Checks that the new release of a singleton database starts, before the old job is stopped.
//!
//! The release runs as a one-off job with its own volume, registers beside the database and leaves again. A later
//! rollback would be impossible if the stopped database is the controller's own.

use std::time::Duration;

use flynn_types::controller::{NewJob, ProcessType};
use flynn_types::id::JobId;
use tokio::time::Instant;
use tracing::info;

use super::database_cluster_client::ClusterClient;
use super::database_rollout_planner::Database;
use super::queries;
use super::state_machine::Timeout;
use super::state_machine_driver::{Driver, Interrupted};

/// How often to check whether the job has registered.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs the check. The inner error says why the release does not start.
pub(super) async fn run(
    driver: &Driver,
    cluster: &ClusterClient,
    database: &Database,
) -> Result<Result<(), String>, Interrupted> {
    let deployment = &driver.deployment;
    let process = driver.sql(|| queries::process(&driver.pool, &deployment.new_release, &database.kind)).await?;
    let ProcessType { args, env, resources, profiles, .. } = process.unwrap_or_default();
    let job = NewJob {
        release_id: deployment.new_release.to_string(),
        release_env: true,
        args,
        env,
        resources,
        profiles,
        data: true,
        ..NewJob::default()
    };
    let app = deployment.app.to_string();
    let response = driver.call_controller(async || driver.controller.run_job(&app, &job).await).await?;
    let job = match response.and_then(|job| job.id.parse::<JobId>().map_err(|err| err.to_string())) {
        Ok(job) => job,
        Err(reason) => return Ok(Err(format!("the new release does not start: {reason}"))),
    };
    info!(deployment = %deployment.id, %job, "checking that the new database release starts");
    let result = wait_until_registered(driver, cluster, &job).await?;
    // The job exits by itself after it has left the cluster.
    cluster.stop_preflight_jobs().await.map_err(Interrupted::Peers)?;
    Ok(result)
}

async fn wait_until_registered(
    driver: &Driver,
    cluster: &ClusterClient,
    job: &JobId,
) -> Result<Result<(), String>, Interrupted> {
    let limit = driver.timeout(Timeout::Step);
    let deadline = Instant::now() + limit;
    loop {
        if cluster.is_responding(job).await.map_err(Interrupted::Peers)? {
            return Ok(Ok(()));
        }
        if let Some(reason) = driver.sql(|| queries::exit_reason(&driver.pool, job)).await? {
            return Ok(Err(format!("the new release does not start: {reason}")));
        }
        if Instant::now() >= deadline {
            let seconds = limit.as_secs();
            return Ok(Err(format!("the new release does not start: it has not registered within {seconds} seconds")));
        }
        if driver.stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
            cluster.stop_preflight_jobs().await.map_err(Interrupted::Peers)?;
            return Err(Interrupted::Stopped);
        }
    }
}
