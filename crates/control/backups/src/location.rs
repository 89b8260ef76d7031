//! The two kinds of places where a backup is kept.

use flynn_core::ApiState;
use flynn_core::hosts::{self, host_error};
use flynn_destination::streams::{self, Chunks};
use flynn_destination::{Bucket, names};
use flynn_instances::Watched;
use flynn_store::Result;
use flynn_types::backup::Destination;
use serde::{Deserialize, Serialize};

use crate::failure::failure;

/// Each backup keeps its own, so it stays readable after a change of destination or key.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum BackupLocation {
    Host(String),
    Bucket(Destination),
}

impl BackupLocation {
    /// Returns the place for the next backup, and the size that the backup may have there.
    pub(crate) async fn choose(api: &ApiState, destination: Option<Destination>) -> Result<(Self, u64)> {
        if let Some(destination) = destination {
            return Ok((Self::Bucket(destination), u64::MAX));
        }

        // Hosts of the same size therefore take turns.
        let mut rooms = Vec::new();
        for host in hosts::all(api).await? {
            rooms.extend(host.client.room_for_backup().await.ok().map(|bytes| (bytes, host.id)));
        }
        let (bytes, id) = rooms.into_iter().max().ok_or_else(|| failure("no host can keep a backup"))?;
        Ok((Self::Host(id), bytes))
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Host(id) => id,
            Self::Bucket(destination) => &destination.url,
        }
    }

    pub(crate) async fn write(&self, api: &ApiState, id: &str, archive: Chunks) -> Result<()> {
        match self {
            Self::Host(host) => {
                let (archive, source) = Watched::of(archive);
                source.explain(hosts::find(api, host).await?.client.store_backup(id, archive).await.map_err(host_error))
            }
            Self::Bucket(destination) => {
                Ok(Bucket::open(destination)?.write(&names::archive(id), archive, used_bytes(api).await?).await?)
            }
        }
    }

    pub(crate) async fn read(&self, api: &ApiState, id: &str) -> Result<Chunks> {
        match self {
            Self::Host(host) => Ok(streams::from_body(
                hosts::find(api, host).await?.client.read_backup(id).await.map_err(host_error)?.bytes,
            )),
            Self::Bucket(destination) => Ok(Bucket::open(destination)?.read(&names::archive(id)).await?),
        }
    }

    /// Lets a bootstrap find the backup after the cluster's records are lost.
    pub(crate) async fn mark_good(&self, id: &str) -> Result<()> {
        let Self::Bucket(destination) = self else { return Ok(()) };
        Ok(Bucket::open(destination)?.write(&names::proof(id), streams::from_bytes(""), 0).await?)
    }

    pub(crate) async fn delete(&self, api: &ApiState, id: &str) -> Result<()> {
        match self {
            Self::Host(host) => match hosts::find(api, host).await {
                Ok(host) => host.client.delete_backup(id).await.map_err(host_error),
                Err(_) if hosts::down(api).await.is_some_and(|down| !down.contains(host)) => Ok(()), // it was removed
                Err(err) => Err(err),
            },
            Self::Bucket(destination) => {
                let bucket = Bucket::open(destination)?;
                bucket.delete(&names::proof(id)).await?;
                Ok(bucket.delete(&names::archive(id)).await?)
            }
        }
    }
}

/// Estimates the size of an upload from above. The limit keeps its parts small enough for the controller's memory.
pub(crate) async fn used_bytes(api: &ApiState) -> Result<u64> {
    Ok(hosts::disk_space(api).await?.values().map(|disk| disk.used).sum::<u64>().min(500 << 30))
}
