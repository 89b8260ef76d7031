//! Stops the app's one-off and scheduled jobs. Each of them keeps the database with which it has started.

use std::time::Duration;

use flynn_core::ApiState;
use flynn_core::hosts::{self, Host, host_error};
use flynn_store::Result;
use flynn_types::host::metadata;
use futures_util::future::try_join_all;

const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until the jobs have exited. It asks the hosts, because the scheduler records a job only after its start.
pub(super) async fn stop(api: &ApiState, app_id: &str) -> Result<()> {
    let hosts = hosts::all_if_any(api).await?;
    try_join_all(hosts.iter().map(|host| stop_on(host, app_id))).await.map(drop)
}

async fn stop_on(host: &Host, app_id: &str) -> Result<()> {
    // A host that has just died may be the reason for the restore, so it must not prevent the restore.
    let Ok(Ok(mut jobs)) = tokio::time::timeout(LIST_TIMEOUT, host.client.jobs(true)).await else { return Ok(()) };
    jobs.retain(|_, active| active.job.meta(metadata::APP) == app_id && active.job.meta(metadata::TYPE).is_empty());

    try_join_all(jobs.keys().map(|id| stop_job(host, id))).await.map(drop)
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
