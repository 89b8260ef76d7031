//! The files of backups and copies, in buckets and on hosts.

use std::collections::BTreeSet;
use std::io::Result;

use async_trait::async_trait;
use flynn_backup_plan::copies::{BackupLocation, FileName, Places, StoredCopy};
use flynn_destination::restic::Repository;
use flynn_destination::{Bucket, streams};
use flynn_types::backup::Destination;

use super::CopyDriver;
use crate::{large_volumes, location};

#[async_trait]
impl Places for CopyDriver {
    async fn choose_host(&self) -> Result<String> {
        Ok(location::choose_host(&self.api).await?)
    }

    async fn takes_files(&self, place: &BackupLocation) -> bool {
        location::takes_files(&self.api, place).await
    }

    async fn has_file(&self, copy: &StoredCopy) -> Result<bool> {
        if let Some((snapshot, destination)) = copy.snapshot_in_bucket()
            && !Repository::open(destination, &snapshot.repository)?.has(snapshot).await?
        {
            return Ok(false);
        }
        match &copy.place {
            Some(BackupLocation::Bucket(destination)) => {
                Bucket::open(destination)?.has(&copy.file_name().in_bucket()).await
            }
            Some(host) => Ok(location::read(&self.api, host, copy.file_name()).await?.is_some()),
            None => Ok(false),
        }
    }

    async fn list_objects(&self, destination: &Destination) -> Result<BTreeSet<String>> {
        Bucket::open(destination)?.list_backups_and_copies().await
    }

    async fn write_mark(&self, destination: &Destination, name: &str) -> Result<()> {
        Bucket::open_for_transfers(destination)?.write(name, streams::from_bytes(""), 0).await
    }

    async fn delete_object(&self, destination: &Destination, name: &str) -> Result<()> {
        Bucket::open(destination)?.delete(name).await
    }

    async fn delete_on_host(&self, host: &str, name: FileName<'_>) -> Result<()> {
        Ok(location::delete_on_host(&self.api, host, name).await?)
    }

    async fn forget_snapshots(&self, removed: &[&StoredCopy], all: &[StoredCopy]) -> Result<()> {
        Ok(large_volumes::forget(&self.api, removed, all).await?)
    }
}
