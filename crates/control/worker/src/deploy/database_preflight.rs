//! Before a single database ends, its next release shows that it starts at all: as a one-off job with a volume of its own, which
//! registers beside the database and leaves again. Afterwards nobody could take the release back, if the controller's own
//! database is the one that is gone.

use std::time::Duration;

use flynn_types::controller::{NewJob, ProcessType};
use tokio::time::Instant;
use tracing::info;

use super::cluster::Cluster;
use super::driver::{Driver, Paused};
use super::peers::Database;
use super::step::Limit;
use super::store;

/// From one look whether it has registered to the next.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the reason when it does not start.
pub(super) async fn run(driver: &Driver, cluster: &Cluster, database: &Database) -> Result<Result<(), String>, Paused> {
    let deployment = &driver.deployment;
    let process = driver.sql(|| store::process(&driver.pool, deployment.new_release, &database.kind)).await?;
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
    let job = match driver.ask(async || driver.controller.run_job(&app, &job).await).await? {
        Ok(job) => job.id,
        Err(reason) => return Ok(Err(format!("the new release does not start: {reason}"))),
    };
    info!(deployment = %deployment.id, job, "the new release is tried beside the database");
    let tried = registers(driver, cluster, &job).await?;
    // Its job ends by itself once it has left.
    cluster.end_trials().await.map_err(Paused::Peers)?;
    Ok(tried)
}

async fn registers(driver: &Driver, cluster: &Cluster, job: &str) -> Result<Result<(), String>, Paused> {
    let limit = driver.length(Limit::Step);
    let deadline = Instant::now() + limit;
    loop {
        if cluster.has(job).await.map_err(Paused::Peers)? {
            return Ok(Ok(()));
        }
        if let Some(how) = driver.sql(|| store::ending(&driver.pool, job)).await? {
            return Ok(Err(format!("the new release does not start: {how}")));
        }
        if Instant::now() >= deadline {
            let seconds = limit.as_secs();
            return Ok(Err(format!("the new release does not start: it has not registered within {seconds} seconds")));
        }
        if driver.stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
            cluster.end_trials().await.map_err(Paused::Peers)?;
            return Err(Paused::Stopped);
        }
    }
}
