//! Reads and writes files at the two kinds of places where backups and copies are kept.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use flynn_backup_plan::copies::{BackupLocation, FileName, NO_ROOM};
use flynn_core::ApiState;
use flynn_core::hosts::{self, host_error};
use flynn_destination::Bucket;
use flynn_destination::streams::{self, Chunks};
use flynn_instances::Watched;
use flynn_store::Result;
use flynn_types::roster::{self, Absences};
use futures_util::StreamExt as _;

use crate::failure::failure;

pub(crate) async fn choose_host(api: &ApiState) -> Result<String> {
    // Hosts of the same size therefore take turns.
    let mut rooms = Vec::new();
    for host in hosts::all(api).await? {
        rooms.extend(host.client.room_for_backup().await.ok().map(|bytes| (bytes, host.id)));
    }
    let (_, id) = rooms.into_iter().max().ok_or_else(|| failure("no host can keep a backup"))?;
    Ok(id)
}

/// Returns whether it is worth sending more files here.
pub(crate) async fn takes_files(api: &ApiState, place: &BackupLocation) -> bool {
    match place {
        BackupLocation::Host(host) => room_on(api, host).await.is_ok_and(|room| room > 0),
        BackupLocation::Bucket(destination) => async { Bucket::open(destination)?.check().await }.await.is_ok(),
    }
}

/// Stores a file, and returns its size. `expected_bytes` is an estimate from above.
pub(crate) async fn write(
    api: &ApiState,
    place: &BackupLocation,
    name: FileName<'_>,
    archive: Chunks,
    expected_bytes: u64,
) -> Result<u64> {
    let room = match place {
        BackupLocation::Host(host) => room_on(api, host).await?,
        BackupLocation::Bucket(_) => u64::MAX,
    };

    let size = Arc::new(AtomicU64::new(0));
    let counter = size.clone();
    let archive = archive.map(move |chunk| {
        let chunk = chunk?;
        let length = chunk.len() as u64;
        if counter.fetch_add(length, Ordering::Relaxed) + length > room {
            return Err(io::Error::other(format!("{NO_ROOM}, so no host has room for more than {} MB", room >> 20)));
        }
        Ok(chunk)
    });

    match place {
        BackupLocation::Host(host) => {
            let (archive, source) = Watched::of(archive.boxed());
            let stored = hosts::find(api, host).await?.client.store_backup(&name.on_host(), archive).await;
            source.explain(stored.map_err(host_error))?;
        }
        BackupLocation::Bucket(destination) => {
            Bucket::open_for_transfers(destination)?.write(&name.in_bucket(), archive.boxed(), expected_bytes).await?;
        }
    }
    Ok(size.load(Ordering::Relaxed))
}

/// Returns `None` if the file is missing for certain. A host that is only down is an error.
pub(crate) async fn read(api: &ApiState, place: &BackupLocation, name: FileName<'_>) -> Result<Option<Chunks>> {
    match place {
        BackupLocation::Host(host) => {
            let host = match hosts::find(api, host).await {
                Err(_) if is_removed(api, host).await => return Ok(None),
                host => host?,
            };
            match host.client.read_backup(&name.on_host()).await {
                Err(err) if err.is_not_found() => Ok(None),
                file => Ok(Some(streams::from_body(file.map_err(host_error)?.bytes))),
            }
        }
        BackupLocation::Bucket(destination) => {
            match Bucket::open_for_transfers(destination)?.read(&name.in_bucket()).await {
                Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
                file => Ok(Some(file?)),
            }
        }
    }
}

pub(crate) async fn delete_on_host(api: &ApiState, host: &str, name: FileName<'_>) -> Result<()> {
    match hosts::find(api, host).await {
        Err(_) if is_removed(api, host).await => Ok(()),
        host => host?.client.delete_backup(&name.on_host()).await.map_err(host_error),
    }
}

async fn room_on(api: &ApiState, host: &str) -> Result<u64> {
    hosts::find(api, host).await?.client.room_for_backup().await.map_err(host_error)
}

/// A host that has only just stopped is not on the roster yet, and still has its files.
async fn is_removed(api: &ApiState, host: &str) -> bool {
    let Some(discoverd) = api.discoverd() else { return false };
    let roster = discoverd.document::<Absences>(roster::SERVICE).read().await;
    roster.is_ok_and(|roster| roster.is_some_and(|roster| roster.value.is_removed(host)))
}

/// Estimates the size of an upload from above. The limit keeps its parts small enough for the controller's memory.
pub(crate) async fn used_bytes(api: &ApiState) -> Result<u64> {
    Ok(hosts::disk_space(api).await?.values().map(|disk| disk.used).sum::<u64>().min(500 << 30))
}
