//! Deployments: the way from one release of an app to the next.
//!
//! [`next::next`] says what is to be done, given what runs; [`step::step`] is the course of a deployment as a pure state
//! machine; the driver does what it says. What runs is read, not remembered, so that a deployment which a worker left
//! goes on with another one where it was. Only that it goes back, and why, is kept in the deployment's row.
//! Peers of a replicated database are replaced as [`peers`] says, which needs [`cluster`] to see them.

mod cluster;
mod database_preflight;
mod database_rollback;
mod driver;
mod failure_report;
pub mod next;
pub mod peers;
pub mod step;
mod store;
mod strategy;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde::Deserialize;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::Context;
use crate::queue::{Ended, Job, Lease, LeaseError};
use cluster::Cluster;
use driver::{Driver, Paused};
use next::Rollout;
use store::Deployment;

/// Failures after which a deployment is given up: it blocks its app until then.
const TRIES: i32 = 5;

/// Arguments of the job, with capital letters as existing rows have them.
#[derive(Deserialize)]
struct Arguments {
    #[serde(rename = "ID")]
    id: Uuid,
}

/// Works on a deployment until it is over, or until another worker shall.
pub(crate) async fn run(context: &Context, job: &Job, lease: Arc<Lease>, stop: CancellationToken) -> Ended {
    let Arguments { id } = match serde_json::from_str(&job.args) {
        Ok(arguments) => arguments,
        Err(err) => return Ended::Failed(format!("the job's arguments: {err}")),
    };
    let deployment = match store::unfinished(&context.pool, id).await {
        Ok(Some(deployment)) => deployment,
        Ok(None) => return Ended::Done, // it is over, or its app is gone with all that it had
        Err(err) => return Ended::Failed(err.to_string()),
    };
    match begin(context, job, deployment, lease, stop.clone()).await {
        Ok(()) => Ended::Recorded,
        Err(Paused::Lease(LeaseError::Lost)) => Ended::Lost,
        Err(_) if stop.is_cancelled() => Ended::Released,
        Err(err) => Ended::Failed(err.to_string()),
    }
}

async fn begin(
    context: &Context,
    job: &Job,
    deployment: Deployment,
    lease: Arc<Lease>,
    stop: CancellationToken,
) -> Result<(), Paused> {
    let given_up = (job.error_count >= TRIES).then(|| format!("given up after {TRIES} tries"));
    let mut failure = deployment.failure.clone();
    let plan = match strategy::plan(context, &deployment).await? {
        Ok(plan) => plan,
        Err(reason) => {
            failure = failure.or(Some(reason));
            deployment.plan(Rollout::AllAtOnce)
        }
    };
    let cluster = plan.database.as_ref().zip(context.discovery.as_ref());
    let cluster = cluster.map(|(database, discovery)| Cluster::new(discovery, database));
    let (pool, controller, subscription) = (context.pool.clone(), context.controller.clone(), context.wake.subscribe());
    let driver = Driver { pool, controller, lease, stop, subscription, deployment, plan, cluster, tried: false };
    driver.run(failure.or(given_up)).await
}
