//! Keeps a load from filling a disk, which would take the live databases down with it.
//!
//! Neither the size of a dump nor that of the live database says how large the copy will be, and a wrong guess would refuse a
//! restore in an emergency. So this module measures the disks before and during the load.

use std::time::Duration;

use async_trait::async_trait;
use flynn_core::ApiState;
use flynn_core::hosts::{self, DiskSpace};
use flynn_store::{self as store, Error, HasUuid as _, Result};
use flynn_types::controller::JobState;
use flynn_types::engine::InstanceName;
use flynn_types::error::ApiError;

use crate::load::Disks;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// More than a load writes between two polls. A small disk keeps a twentieth instead.
const RESERVE_BYTES: u64 = 1 << 30;

/// The disks of the hosts that run the peers of an instance. A host that cannot be asked does not count.
pub(crate) struct InstanceDisks<'a> {
    pub(crate) api: &'a ApiState,
    pub(crate) instance: InstanceName,
}

#[async_trait]
impl Disks for InstanceDisks<'_> {
    async fn check_room(&self) -> Result<()> {
        let Ok(Some((host, space))) = find_full_host(self.api, self.instance).await else { return Ok(()) };

        let text = format!(
            "there is no room for the copy: the host {host} of {} has only {}MB free. \
             Free some space there, for example with `flynn undelete --purge`, or add a host and use --dedicated",
            self.instance,
            space.free >> 20
        );
        Err(ApiError::conflict(text).into())
    }

    async fn wait_until_full(&self) -> Error {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Err(err) = self.check_room().await {
                return err;
            }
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
