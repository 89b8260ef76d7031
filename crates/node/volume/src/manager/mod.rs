//! [`VolumeManager`]: its shared state, and queries across volumes, layers and root file systems. Each submodule adds
//! one group of operations.

mod backups;
mod layers;
mod locks;
mod rootfs;
mod startup;
mod transfer;
mod volumes;

use std::collections::HashMap;
use std::fs::File;
use std::sync::Arc;

use chrono::Utc;
use flynn_types::host::{VolumeEvent, VolumeInfo};
use flynn_types::time::GoTime;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, broadcast};

pub use self::backups::{Exactness, ExportFormat};
use self::locks::LockState;
use crate::config::VolumeConfig;
use crate::error::VolumeError;
use crate::layer::LayerStore;
use crate::provider::{DEFAULT_PROVIDER, Provider, ProviderKind};
use crate::record::{VolumeRecord, VolumeStore};
use crate::rootfs::RootfsTable;

/// Maximum number of concurrent blocking operations. Transfers have their own limit.
const MAX_OPERATIONS: usize = 16;
const MAX_TRANSFERS: usize = 8;
/// The default `temp_disk` limit, whose template is prepared at startup.
const DEFAULT_SCRATCH_BYTES: u64 = 100 << 20;

/// Storage figures for status and metrics.
#[derive(Clone, Debug)]
pub struct VolumeStatus {
    pub provider: ProviderKind,
    /// Of the default provider.
    pub free_bytes: u64,
    pub total_bytes: u64,
    /// Volumes and snapshots that cannot be used, with the reason.
    pub failed: Vec<(String, String)>,
    pub volumes: usize,
    pub layers: usize,
    pub layer_bytes: u64,
    pub rootfs: usize,
}

/// Manages this host's storage. Cheap to clone. A directory has only one manager at a time.
#[derive(Clone, Debug)]
pub struct VolumeManager {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    root: std::path::PathBuf,
    providers: HashMap<String, Arc<dyn Provider>>,
    store: Arc<dyn VolumeStore>,
    volumes: Mutex<HashMap<String, Entry>>,
    /// The operation in progress on each volume.
    busy: Mutex<HashMap<String, LockState>>,
    layers: Arc<LayerStore>,
    rootfs: RootfsTable,
    events: broadcast::Sender<VolumeEvent>,
    operations: Arc<Semaphore>,
    transfers: Arc<Semaphore>,
    /// One permit for each file that backups may keep open.
    backup_descriptors: Arc<Semaphore>,
    // The directory's lock. Declared last, so that it is dropped last.
    lock: Mutex<Option<File>>,
}

#[derive(Clone, Debug)]
struct Entry {
    record: VolumeRecord,
    failure: Option<String>,
}

impl VolumeManager {
    /// Locks the directory, mounts the volumes and completes interrupted operations. An unusable volume does not fail
    /// this call: [`Self::status`] reports it, and using it fails.
    pub async fn open(config: VolumeConfig, store: Arc<dyn VolumeStore>) -> Result<Self, VolumeError> {
        let inner =
            flynn_tasks::blocking(move || Inner::open(&config, store)).await.map_err(|_| VolumeError::Stopped)??;
        let this = Self { inner: Arc::new(inner) };
        let inner = this.inner.clone();
        // Detached: a job that starts before this finishes creates the template itself.
        drop(tokio::task::spawn_blocking(move || inner.rootfs.warm_up(DEFAULT_SCRATCH_BYTES)));
        Ok(this)
    }

    /// Waits for running operations other than transfers, refuses new ones, and releases the directory's lock.
    pub async fn close(&self) {
        let all = u32::try_from(MAX_OPERATIONS).unwrap_or(u32::MAX);
        let permits = self.inner.operations.acquire_many(all).await;
        self.inner.operations.close();
        self.inner.transfers.close();
        drop(permits);
        drop(self.inner.lock.lock().take());
    }

    /// A volume, snapshot, layer or scratch space.
    pub fn get(&self, id: &str) -> Option<VolumeInfo> {
        if let Some(entry) = self.inner.volumes.lock().get(id) {
            return Some(entry.record.info.clone());
        }
        let layer = self.inner.layers.get(id).map(|layer| layer.info());
        layer.or_else(|| self.inner.rootfs.infos().into_iter().find(|info| info.id == id))
    }

    /// Lists all volumes, snapshots, layers and scratch spaces, oldest first.
    pub fn list(&self) -> Vec<VolumeInfo> {
        let mut list: Vec<_> = self.inner.volumes.lock().values().map(|e| e.record.info.clone()).collect();
        list.extend(self.inner.layers.all().iter().map(|layer| layer.info()));
        list.extend(self.inner.rootfs.infos());
        list.sort_by(|a, b| (a.created_at, &a.id).cmp(&(b.created_at, &b.id)));
        list
    }

    /// Subscribes to create and destroy events. A receiver that is more than 256 events behind misses some.
    pub fn events(&self) -> broadcast::Receiver<VolumeEvent> {
        self.inner.events.subscribe()
    }

    /// Unmounts unused layers (mounted again on demand) and snapshots (mounted by the next [`Self::open`]). For a
    /// daemon that shuts down and will not restart soon. Deletes the workspaces of builds.
    pub async fn unmount_idle(&self) -> Result<(), VolumeError> {
        self.run_operation(|inner| {
            inner.layers.unmount_idle();
            inner.rootfs.workspaces.shrink_to(0);
            let records: Vec<_> = inner.volumes.lock().values().map(|e| e.record.clone()).collect();
            for record in records.iter().filter(|r| r.snapshot.is_some()) {
                inner.provider(&record.provider)?.unmount(record)?;
            }
            Ok(())
        })
        .await
    }

    /// Kinds of the providers by id.
    pub fn providers(&self) -> Vec<(String, ProviderKind)> {
        self.inner.providers.iter().map(|(id, p)| (id.clone(), p.kind())).collect()
    }

    /// Blocks while it queries the file systems.
    pub fn status(&self) -> VolumeStatus {
        let provider = &self.inner.providers[DEFAULT_PROVIDER];
        let (free_bytes, total_bytes) = provider.space().unwrap_or((0, 0));
        let layers = self.inner.layers.all();
        let volumes = self.inner.volumes.lock();
        let failed = volumes.values().filter_map(|e| Some((e.record.info.id.clone(), e.failure.clone()?)));
        VolumeStatus {
            provider: provider.kind(),
            free_bytes,
            total_bytes,
            failed: failed.collect(),
            volumes: volumes.len(),
            layers: layers.len(),
            layer_bytes: layers.iter().map(|l| l.file.size_bytes).sum(),
            rootfs: self.inner.rootfs.jobs().len(),
        }
    }

    /// Runs `work` on a blocking thread. Once started, it completes even if the caller is cancelled.
    async fn run_operation<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Arc<Inner>) -> Result<T, VolumeError> + Send + 'static,
    ) -> Result<T, VolumeError> {
        let permit = self.inner.operations.clone().acquire_owned().await.map_err(|_| VolumeError::Stopped)?;
        let inner = self.inner.clone();
        let work = move || {
            let _permit = permit;
            work(&inner)
        };
        flynn_tasks::blocking(work).await.map_err(|_| VolumeError::Stopped)?
    }
}

impl Inner {
    fn provider(&self, id: &str) -> Result<Arc<dyn Provider>, VolumeError> {
        self.providers.get(id).cloned().ok_or_else(|| VolumeError::NoProvider { id: id.to_owned() })
    }
}

fn now() -> GoTime {
    Utc::now().into()
}
