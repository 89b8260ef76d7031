//! Mounts and releases the root file systems of jobs.

use std::path::PathBuf;

use flynn_types::id::JobId;
use tracing::warn;

use super::VolumeManager;
use crate::error::RootfsError;
use crate::layer::LayerGuard;
use crate::rootfs::{Rootfs, RootfsOptions, RootfsTable};

impl VolumeManager {
    /// Creates `target` and mounts a job's root file system there: `layers`, bottom first, under a scratch space of
    /// `scratch_bytes`. Repeating the call returns the existing mount.
    pub async fn rootfs(
        &self,
        job: &JobId,
        layers: &[LayerGuard],
        scratch_bytes: u64,
        target: PathBuf,
    ) -> Result<Rootfs, RootfsError> {
        self.rootfs_with(job, layers, scratch_bytes, target, RootfsOptions::default()).await
    }

    /// Like [`Self::rootfs`], with options.
    pub async fn rootfs_with(
        &self,
        job: &JobId,
        layers: &[LayerGuard],
        scratch_bytes: u64,
        target: PathBuf,
        options: RootfsOptions,
    ) -> Result<Rootfs, RootfsError> {
        let job = job.clone();
        let layers = layers.to_vec();
        self.run_rootfs_operation(move |table| table.create(&job, &layers, scratch_bytes, &target, options)).await
    }

    /// Deletes the workspaces of builds that are too old or take too much of the disk. Blocks.
    pub fn prune_workspaces(&self) {
        self.inner.rootfs.workspaces.prune();
    }

    /// The root file system that a job has, for example from before a restart.
    pub fn existing_rootfs(&self, job: &JobId) -> Option<Rootfs> {
        self.inner.rootfs.get(job)
    }

    /// Unmounts a job's root file system and frees its scratch space. Idempotent.
    pub async fn release_rootfs(&self, job: &JobId) -> Result<(), RootfsError> {
        let job = job.clone();
        self.run_rootfs_operation(move |table| table.release(&job)).await
    }

    /// Releases the root file systems of all jobs except `live_jobs`, and removes orphaned scratch files and mounts.
    /// Logs all errors and returns the first.
    pub async fn clean_leftovers(&self, live_jobs: &[JobId]) -> Result<(), RootfsError> {
        let live = live_jobs.to_vec();
        let mut errors = self.run_rootfs_operation(move |table| Ok(table.clean(&live))).await?;
        for err in &errors {
            warn!(error = %err, "leftovers of a job could not be removed");
        }
        if errors.is_empty() { Ok(()) } else { Err(errors.swap_remove(0)) }
    }

    async fn run_rootfs_operation<T: Send + 'static>(
        &self,
        work: impl FnOnce(&RootfsTable) -> Result<T, RootfsError> + Send + 'static,
    ) -> Result<T, RootfsError> {
        let permit = self.inner.operations.clone().acquire_owned().await.map_err(|_| RootfsError::Stopped)?;
        let inner = self.inner.clone();
        let work = move || {
            let _permit = permit;
            work(&inner.rootfs)
        };
        flynn_tasks::blocking(work).await.map_err(|_| RootfsError::Stopped)?
    }
}
