//! Keeps a load from filling a disk, which would take the live databases down with it.
//!
//! Neither the size of a dump nor that of the live database says how large the copy will be, and a wrong guess would refuse a
//! restore in an emergency. So this module measures the disks before and during the load.

use std::time::Duration;

use flynn_core::ApiState;
use flynn_core::hosts::{self, DiskSpace};
use flynn_store::{self as store, Error, HasUuid as _, Result};
use flynn_types::controller::JobState;
use flynn_types::engine::InstanceName;
use flynn_types::error::ApiError;
use futures_util::future::BoxFuture;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// More than a load writes between two polls. A small disk keeps a twentieth instead.
const RESERVE_BYTES: u64 = 1 << 30;

/// Runs a load, unless a host of the instance has used up its reserve, or until one has.
pub(crate) async fn guard(api: &ApiState, instance: InstanceName, load: BoxFuture<'_, Result<()>>) -> Result<()> {
    Box::pin(check(api, instance)).await?;
    tokio::select! {
        loaded = load => loaded,
        err = Box::pin(wait_until_used_up(api, instance)) => Err(err),
    }
}

/// Fails if a host of the instance has used up its reserve. A host that cannot be asked does not count.
pub(crate) async fn check(api: &ApiState, instance: InstanceName) -> Result<()> {
    let Ok(Some((host, space))) = find_full_host(api, instance).await else { return Ok(()) };

    let text = format!(
        "there is no room for the copy: the host {host} of {instance} has only {}MB free. \
         Free some space there, for example with `flynn undelete --purge`, or add a host and use --dedicated",
        space.free >> 20
    );
    Err(ApiError::conflict(text).into())
}

/// Returns the error of [`check`] once there is one.
async fn wait_until_used_up(api: &ApiState, instance: InstanceName) -> Error {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Err(err) = check(api, instance).await {
            return err;
        }
    }
}

async fn find_full_host(api: &ApiState, instance: InstanceName) -> Result<Option<(String, DiskSpace)>> {
    let mut sql = api.sql().await?;
    let app = store::app::get(&mut sql, &instance.to_string()).await?;
    let mut peers = store::job::of_app(&mut sql, app.uuid()?).await?;
    peers.retain(|job| job.kind == instance.engine.process && job.state == Some(JobState::Up));
    drop(sql);

    let mut disks = hosts::disk_space(api).await?.into_iter();
    Ok(disks.find(|(host, space)| is_full(*space) && peers.iter().any(|peer| peer.host_id == *host)))
}

/// A host that reports no sizes is not full.
fn is_full(space: DiskSpace) -> bool {
    space.free < RESERVE_BYTES.min((space.used + space.free) / 20)
}
