//! Stops the app's one-off and scheduled jobs, or waits for them. Each of them keeps the database with which it has started.

use std::time::Duration;

use flynn_core::hosts::{self, Host, host_error};
use flynn_core::{ApiState, jobs};
use flynn_store::Result;
use flynn_types::error::ApiError;
use flynn_types::host::metadata;
use futures_util::future::{join_all, try_join_all};
use tokio::time::Instant;

const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// Outlasts the short runs of a frequent schedule. For a longer job, a person should decide.
const END_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Waits until the jobs have exited.
pub(super) async fn stop(api: &ApiState, app_id: &str) -> Result<()> {
    let hosts = hosts::all_if_any(api).await?;
    try_join_all(hosts.iter().map(|host| stop_on(host, app_id))).await.map(drop)
}

pub(super) async fn wait_until_ended(api: &ApiState, app_id: &str) -> Result<()> {
    let deadline = Instant::now() + END_TIMEOUT;
    loop {
        let hosts = hosts::all_if_any(api).await?;
        let running = join_all(hosts.iter().map(|host| running_on(host, app_id))).await.concat();
        let Some(id) = running.first() else { return Ok(()) };

        if Instant::now() > deadline {
            let text = format!(
                "the one-off job {id} still runs, and its writes would stay in the old database. Wait for its end, or type `flynn kill {id}`"
            );
            return Err(ApiError::conflict(text).into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Asks the host, because the scheduler records a job only after its start.
async fn running_on(host: &Host, app_id: &str) -> Vec<String> {
    // A host that has just died may be the reason for a restore, so it must not prevent the operation.
    let Ok(Ok(mut jobs)) = tokio::time::timeout(LIST_TIMEOUT, host.client.jobs(true)).await else { return Vec::new() };

    jobs.retain(|_, it| it.job.meta(metadata::APP) == app_id && jobs::is_one_off(it.job.meta(metadata::TYPE)));
    jobs.into_keys().collect()
}

async fn stop_on(host: &Host, app_id: &str) -> Result<()> {
    let ids = running_on(host, app_id).await;
    try_join_all(ids.iter().map(|id| stop_job(host, id))).await.map(drop)
}

async fn stop_job(host: &Host, id: &str) -> Result<()> {
    let Err(err) = host.client.stop_job(id).await else { return Ok(()) };

    // The job may have ended by itself since it was listed.
    match host.client.job(id).await {
        Ok(job) if !job.status.is_active() => Ok(()),
        Err(lookup) if lookup.is_not_found() => Ok(()),
        _ => Err(host_error(err)),
    }
}
