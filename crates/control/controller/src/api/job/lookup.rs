//! Finds the job that a request names.

use flynn_core::ApiState;
use flynn_core::hosts::host_error;
use flynn_core::hosts::{self, Host};
use flynn_store as store;
use flynn_store::{Error, HasUuid, JobUuid, Result};
use flynn_types::controller::{App, Job};
use flynn_types::host::metadata;

/// Finds a job of this app by its UUID or by its `<host>-<uuid>` id, or by a name such as `web.1`.
pub(super) async fn find(api: &ApiState, app: &App, job: &str) -> Result<Job> {
    let mut sql = api.sql().await?;

    if let Some((kind, number)) = job.rsplit_once('.').filter(|(_, number)| number.parse::<u32>().is_ok()) {
        return store::job::named(&mut sql, app.uuid()?, kind, number).await?.ok_or(Error::NotFound);
    }
    let id =
        JobUuid::parse(job).or_else(|err| job.split_once('-').map_or(Err(err), |(_, uuid)| JobUuid::parse(uuid)))?;
    let found = store::job::find(&mut sql, id).await?;
    found.filter(|job| job.app_id == app.id).ok_or(Error::NotFound)
}

/// Returns the host in a job's id, or `None` if it is not registered. Fails unless it has this job of the app.
pub(super) async fn host_of(api: &ApiState, app: &App, id: &str) -> Result<Option<Host>> {
    let (host, _) = id.split_once('-').ok_or(Error::NotFound)?;
    let Some(host) = hosts::all(api).await?.into_iter().find(|found| found.id == host) else { return Ok(None) };
    let job = host.client.job(id).await.map_err(host_error)?.job;
    if job.meta(metadata::APP) == app.id { Ok(Some(host)) } else { Err(Error::NotFound) }
}
