//! The two kinds of places where backups and copies are kept.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use flynn_core::ApiState;
use flynn_core::hosts::{self, host_error};
use flynn_destination::streams::{self, Chunks};
use flynn_destination::{Bucket, names};
use flynn_instances::Watched;
use flynn_store::Result;
use flynn_types::backup::Destination;
use flynn_types::roster::{self, Absences};
use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};

use crate::failure::failure;

/// The reason of a file that was too large for its host begins with these words.
pub(crate) const NO_ROOM: &str = "backups may take a tenth of a disk and must leave a tenth free";

/// Each backup and each copy keeps its own, so it stays readable after a change of destination or key.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum BackupLocation {
    Host(String),
    Bucket(Destination),
}

/// Names the archive of a stored backup, or the copy of one of its items.
#[derive(Clone, Copy)]
pub(crate) struct FileName<'a> {
    pub(crate) backup: &'a str,
    pub(crate) item: Option<&'a str>,
}

impl<'a> FileName<'a> {
    pub(crate) fn of_backup(backup: &'a str) -> Self {
        Self { backup, item: None }
    }

    pub(crate) fn of_copy(backup: &'a str, item: &'a str) -> Self {
        Self { backup, item: Some(item) }
    }

    pub(crate) fn in_bucket(self) -> String {
        self.item.map_or_else(|| names::archive(self.backup), |item| names::copy(self.backup, item))
    }

    /// A backup is marked when it is good, and a copy when it is not.
    fn mark(self) -> String {
        self.item.map_or_else(|| names::proof(self.backup), |item| names::unproven_mark(self.backup, item))
    }

    fn on_host(self) -> String {
        self.item.map_or_else(|| self.backup.to_owned(), |item| names::on_host(self.backup, item))
    }
}

impl BackupLocation {
    /// Returns the place for all files of the next backup.
    pub(crate) async fn choose(api: &ApiState, destination: Option<Destination>) -> Result<Self> {
        if let Some(destination) = destination {
            return Ok(Self::Bucket(destination));
        }

        // Hosts of the same size therefore take turns.
        let mut rooms = Vec::new();
        for host in hosts::all(api).await? {
            rooms.extend(host.client.room_for_backup().await.ok().map(|bytes| (bytes, host.id)));
        }
        let (_, id) = rooms.into_iter().max().ok_or_else(|| failure("no host can keep a backup"))?;
        Ok(Self::Host(id))
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Host(id) => id,
            Self::Bucket(destination) => &destination.url,
        }
    }

    /// Returns whether it is worth sending more files here.
    pub(crate) async fn takes_files(&self, api: &ApiState) -> bool {
        match self {
            Self::Host(host) => room_on(api, host).await.is_ok_and(|room| room > 0),
            Self::Bucket(destination) => async { Bucket::open(destination)?.check().await }.await.is_ok(),
        }
    }

    /// Stores a file, and returns its size. `expected_bytes` is an estimate from above.
    pub(crate) async fn write(
        &self,
        api: &ApiState,
        name: FileName<'_>,
        archive: Chunks,
        expected_bytes: u64,
    ) -> Result<u64> {
        let room = match self {
            Self::Host(host) => room_on(api, host).await?,
            Self::Bucket(_) => u64::MAX,
        };

        let size = Arc::new(AtomicU64::new(0));
        let counter = size.clone();
        let archive = archive.map(move |chunk| {
            let chunk = chunk?;
            let length = chunk.len() as u64;
            if counter.fetch_add(length, Ordering::Relaxed) + length > room {
                return Err(io::Error::other(format!(
                    "{NO_ROOM}, so no host has room for more than {} MB",
                    room >> 20
                )));
            }
            Ok(chunk)
        });

        match self {
            Self::Host(host) => {
                let (archive, source) = Watched::of(archive.boxed());
                let stored = hosts::find(api, host).await?.client.store_backup(&name.on_host(), archive).await;
                source.explain(stored.map_err(host_error))?;
            }
            Self::Bucket(destination) => {
                Bucket::open(destination)?.write(&name.in_bucket(), archive.boxed(), expected_bytes).await?;
            }
        }
        Ok(size.load(Ordering::Relaxed))
    }

    /// Returns `None` if the file is missing for certain. A host that is only down is an error.
    pub(crate) async fn read(&self, api: &ApiState, name: FileName<'_>) -> Result<Option<Chunks>> {
        match self {
            Self::Host(host) => {
                let host = match hosts::find(api, host).await {
                    Err(_) if is_removed(api, host).await => return Ok(None),
                    host => host?,
                };
                match host.client.read_backup(&name.on_host()).await {
                    Err(err) if err.is_not_found() => Ok(None),
                    file => Ok(Some(streams::from_body(file.map_err(host_error)?.bytes))),
                }
            }
            Self::Bucket(destination) => match Bucket::open(destination)?.read(&name.in_bucket()).await {
                Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
                file => Ok(Some(file?)),
            },
        }
    }

    /// Lets a bootstrap find the backup after the cluster's records are lost.
    pub(crate) async fn mark_good(&self, backup: &str) -> Result<()> {
        self.mark(FileName::of_backup(backup)).await
    }

    /// Makes a bootstrap prefer the item's other copies.
    pub(crate) async fn mark_unproven(&self, backup: &str, item: &str) -> Result<()> {
        self.mark(FileName::of_copy(backup, item)).await
    }

    async fn mark(&self, name: FileName<'_>) -> Result<()> {
        let Self::Bucket(destination) = self else { return Ok(()) };
        Ok(Bucket::open(destination)?.write(&name.mark(), streams::from_bytes(""), 0).await?)
    }

    pub(crate) async fn delete(&self, api: &ApiState, name: FileName<'_>) -> Result<()> {
        match self {
            Self::Host(host) => match hosts::find(api, host).await {
                Err(_) if is_removed(api, host).await => Ok(()),
                host => host?.client.delete_backup(&name.on_host()).await.map_err(host_error),
            },
            Self::Bucket(destination) => {
                // In this order, no copy loses its mark and passes for a usable one.
                let bucket = Bucket::open(destination)?;
                bucket.delete(&name.in_bucket()).await?;
                Ok(bucket.delete(&name.mark()).await?)
            }
        }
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
