//! Opens the storage directory and recovers from interrupted operations.

use std::fs;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, broadcast};
use tracing::{info, warn};

use super::backups::is_export_snapshot;
use super::locks::lock_directory;
use super::{Inner, MAX_OPERATIONS, MAX_TRANSFERS};
use crate::config::{ProviderChoice, VolumeConfig};
use crate::error::VolumeError;
use crate::layer::LayerStore;
use crate::provider::dir::DirProvider;
use crate::provider::zfs::ZfsProvider;
use crate::provider::{DEFAULT_PROVIDER, Presence, Provider};
use crate::record::{VolumeRecord, VolumeStore};
use crate::rootfs::RootfsTable;

/// A receiver that lags by more events misses some.
const EVENT_BUFFER: usize = 256;

impl Inner {
    pub(super) fn open(config: &VolumeConfig, store: Arc<dyn VolumeStore>) -> Result<Self, VolumeError> {
        let root = &config.root;
        fs::create_dir_all(root).map_err(VolumeError::io("create directory", root))?;
        let root = root.canonicalize().map_err(VolumeError::io("resolve directory", root))?;
        let lock_file = lock_directory(&root)?;
        let records = store.load()?;
        let (events, _) = broadcast::channel(EVENT_BUFFER);
        let provider: Arc<dyn Provider> = match config.provider.resolve(&root, ZfsProvider::is_available()) {
            ProviderChoice::Zfs => Arc::new(ZfsProvider::open(&root, config, !records.is_empty())?),
            _ => Arc::new(DirProvider::open(&root.join("dir"), records.is_empty())?),
        };
        info!(provider = %provider.kind(), root = %root.display(), host_id = %config.host_id, "opening volumes");
        let layers_dir = root.join("layers");
        let layers = LayerStore::open(layers_dir.clone(), config.min_free_bytes, events.clone())
            .map_err(VolumeError::io("open layers in", &layers_dir))?;
        let scratch_dir = root.join("scratch");
        let rootfs = RootfsTable::open(scratch_dir.clone(), &layers, config.min_free_bytes, events.clone())
            .map_err(VolumeError::io("open scratch space in", &scratch_dir))?;
        let this = Self {
            root,
            providers: [(DEFAULT_PROVIDER.to_owned(), provider)].into(),
            store,
            volumes: Mutex::default(),
            busy: Mutex::default(),
            layers: Arc::new(layers),
            rootfs,
            events,
            operations: Arc::new(Semaphore::new(MAX_OPERATIONS)),
            transfers: Arc::new(Semaphore::new(MAX_TRANSFERS)),
            backup_descriptors: Arc::new(Semaphore::new(super::backups::descriptor_limit())),
            lock: Mutex::new(Some(lock_file)),
        };
        this.restore(records)?;
        Ok(this)
    }

    /// Reconciles the records with the providers: mounts volumes, completes destructions, deletes the records of
    /// missing volumes, and adopts volumes without a record.
    fn restore(&self, records: Vec<VolumeRecord>) -> Result<(), VolumeError> {
        for record in records {
            let id = record.info.id.clone();
            if record.destroying || is_export_snapshot(&record) {
                if let Err(err) = self.destroy(record.clone()) {
                    warn!(volume = %id, error = %err, "a volume's destruction could not be finished");
                    self.insert_entry(record, Some(format!("its destruction could not be finished: {err}")));
                }
                continue;
            }
            let presence = match self.provider(&record.provider) {
                Ok(provider) => provider.restore(&record),
                Err(err) => Presence::Failed(err.to_string()),
            };
            match presence {
                Presence::Ready => self.insert_entry(record, None),
                Presence::Failed(reason) => {
                    warn!(volume = %id, reason, "a volume cannot be used");
                    self.insert_entry(record, Some(reason));
                }
                Presence::Missing => {
                    warn!(volume = %id, "volume is missing from its provider, deleting its record");
                    self.store.save(&id, None)?;
                }
            }
        }
        for (provider_id, provider) in &self.providers {
            let existing = match provider.list() {
                Ok(existing) => existing,
                Err(err) => {
                    warn!(provider = %provider_id, error = %err, "cannot list the provider's volumes");
                    continue;
                }
            };
            for mut record in existing {
                record.provider.clone_from(provider_id);
                if self.volumes.lock().contains_key(&record.info.id) {
                    continue;
                }
                warn!(volume = %record.info.id, "volume has no record, adopting it");
                self.store.save(&record.info.id, Some(&record))?;
                let failure = match provider.restore(&record) {
                    Presence::Ready => None,
                    Presence::Missing => Some("it disappeared from its provider".to_owned()),
                    Presence::Failed(reason) => Some(reason),
                };
                self.insert_entry(record, failure);
            }
        }
        Ok(())
    }
}
