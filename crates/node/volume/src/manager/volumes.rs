//! Creates, snapshots and destroys data volumes, and keeps their records.

use std::collections::BTreeMap;
use std::path::PathBuf;

use flynn_types::controller::volume_meta;
use flynn_types::host::{VolumeEvent, VolumeEventKind, VolumeInfo, VolumeType};
use flynn_types::id::{JobId, is_path_safe};
use flynn_types::roster::SNAPSHOT_OF;
use tracing::warn;

use super::{Entry, Inner, VolumeManager, now};
use crate::error::VolumeError;
use crate::record::{SnapshotOf, VolumeRecord};

impl VolumeManager {
    /// Creates an empty data volume. Uses only `info.id` (generated if empty) and `info.meta`.
    pub async fn create(&self, info: VolumeInfo, provider_id: &str) -> Result<VolumeInfo, VolumeError> {
        let id = if info.id.is_empty() { uuid::Uuid::new_v4().to_string() } else { info.id };
        check_id(&id)?;
        let provider = self.inner.provider(provider_id)?;
        let info = VolumeInfo { id: id.clone(), kind: VolumeType::Data, meta: info.meta, created_at: now() };
        let record = VolumeRecord::new(info.clone(), provider_id, None);
        self.run_operation(move |inner| {
            let _lock = inner.lock_exclusive(&id, "it is being created")?;
            if inner.exists(&id) {
                return Err(VolumeError::Exists { id });
            }
            provider.create(&info)?;
            inner.register(record)?;
            Ok(info)
        })
        .await
    }

    /// Permanently destroys a volume, a snapshot or an unused layer.
    pub async fn destroy(&self, id: &str) -> Result<(), VolumeError> {
        if let Some(layer) = self.inner.layers.get(id) {
            let busy = || VolumeError::Busy { id: id.to_owned(), operation: "jobs use this layer".into() };
            let removed = if layer.in_use() { Ok(false) } else { self.inner.layers.remove(id).await };
            return match removed {
                Ok(true) => Ok(()),
                Ok(false) => Err(busy()),
                Err(err) => Err(VolumeError::Failed { id: id.to_owned(), reason: err.to_string() }),
            };
        }
        if id.parse::<JobId>().is_ok_and(|job| self.inner.rootfs.get(&job).is_some()) {
            let operation = "it is the scratch space of a job".to_owned();
            return Err(VolumeError::Busy { id: id.to_owned(), operation });
        }
        let id = id.to_owned();
        self.run_operation(move |inner| {
            let _lock = inner.lock_exclusive(&id, "it is being destroyed")?;
            let entry = inner.entry(&id)?;
            let snapshots = inner.snapshots(&id).len();
            if snapshots > 0 {
                return Err(VolumeError::HasSnapshots { id, count: snapshots });
            }
            inner.destroy(entry.record)
        })
        .await
    }

    /// Changes the size limit of a volume, which may be in use.
    pub async fn resize(&self, id: &str, size_bytes: u64) -> Result<(), VolumeError> {
        let id = id.to_owned();
        self.run_operation(move |inner| {
            let _lock = inner.lock_exclusive(&id, "it is being resized")?;
            let mut record = inner.usable(&id)?.record;
            record.info.meta.insert(volume_meta::SIZE.to_owned(), size_bytes.to_string());

            inner.provider(&record.provider)?.resize(&record, size_bytes)?;
            inner.store.save(&id, Some(&record))?;
            inner.insert_entry(record, None);
            Ok(())
        })
        .await
    }

    /// Creates a read-only copy of a volume as it is now.
    pub async fn snapshot(&self, id: &str) -> Result<VolumeInfo, VolumeError> {
        self.snapshot_with_prefix(id, "").await
    }

    /// The prefix begins the snapshot's name in its provider.
    pub(super) async fn snapshot_with_prefix(&self, id: &str, prefix: &'static str) -> Result<VolumeInfo, VolumeError> {
        let id = id.to_owned();
        self.run_operation(move |inner| {
            let _lock = inner.lock_exclusive(&id, "a snapshot is being made")?;
            let entry = inner.usable(&id)?;
            let provider = inner.provider(&entry.record.provider)?;
            let snapshot_id = uuid::Uuid::new_v4().to_string();
            let name = format!("{prefix}{snapshot_id}");
            let meta = snapshot_meta(&entry.record.info);
            let info = VolumeInfo { id: snapshot_id, kind: VolumeType::Data, meta, created_at: now() };
            let of = SnapshotOf { volume: id, name };
            provider.snapshot(&info, &of)?;
            inner.register(VolumeRecord::new(info.clone(), &entry.record.provider, Some(of)))?;
            Ok(info)
        })
        .await
    }

    /// The record of a data volume or snapshot.
    pub fn record(&self, id: &str) -> Option<VolumeRecord> {
        self.inner.volumes.lock().get(id).map(|e| e.record.clone())
    }

    /// Returns the path of a data volume or snapshot, for bind-mounting it into a job.
    pub fn mount_path(&self, id: &str) -> Result<PathBuf, VolumeError> {
        let entry = self.inner.usable(id)?;
        Ok(self.inner.provider(&entry.record.provider)?.path(&entry.record))
    }

    /// Fails if the volume is missing or unusable.
    pub fn check(&self, id: &str) -> Result<(), VolumeError> {
        self.inner.usable(id).map(|_| ())
    }
}

impl Inner {
    pub(super) fn insert_entry(&self, record: VolumeRecord, failure: Option<String>) {
        self.volumes.lock().insert(record.info.id.clone(), Entry { record, failure });
    }

    pub(super) fn entry(&self, id: &str) -> Result<Entry, VolumeError> {
        self.volumes.lock().get(id).cloned().ok_or_else(|| VolumeError::NotFound { id: id.to_owned() })
    }

    pub(super) fn usable(&self, id: &str) -> Result<Entry, VolumeError> {
        let entry = self.entry(id)?;
        match &entry.failure {
            Some(reason) => Err(VolumeError::Failed { id: id.to_owned(), reason: reason.clone() }),
            None => Ok(entry),
        }
    }

    fn exists(&self, id: &str) -> bool {
        self.volumes.lock().contains_key(id)
            || self.layers.get(id).is_some()
            || id.parse::<JobId>().is_ok_and(|job| self.rootfs.get(&job).is_some())
    }

    /// Snapshots of a volume, oldest first.
    pub(super) fn snapshots(&self, volume: &str) -> Vec<VolumeRecord> {
        let volumes = self.volumes.lock();
        let mut list: Vec<_> =
            volumes.values().filter(|e| e.record.is_snapshot_of(volume)).map(|e| e.record.clone()).collect();
        drop(volumes);
        list.sort_by(|a, b| (a.info.created_at, &a.info.id).cmp(&(b.info.created_at, &b.info.id)));
        list
    }

    /// Saves the record of a newly created volume and publishes its event.
    pub(super) fn register(&self, record: VolumeRecord) -> Result<(), VolumeError> {
        let id = record.info.id.clone();
        if let Err(err) = self.store.save(&id, Some(&record)) {
            // Roll back: the volume was not published yet.
            if let Err(err) = self.provider(&record.provider).and_then(|p| p.destroy(&record)) {
                warn!(volume = %id, error = %err, "a volume that could not be recorded is left over");
            }
            return Err(err.into());
        }
        let volume = record.info.clone();
        self.insert_entry(record, None);
        let _ = self.events.send(VolumeEvent { kind: VolumeEventKind::Create, volume });
        Ok(())
    }

    /// Marks the record first and deletes it last, so that the next start can complete an interrupted destruction.
    pub(super) fn destroy(&self, mut record: VolumeRecord) -> Result<(), VolumeError> {
        let id = record.info.id.clone();
        let provider = self.provider(&record.provider)?;
        if !record.destroying {
            record.destroying = true;
            self.store.save(&id, Some(&record))?;
        }
        if let Err(err) = provider.destroy(&record) {
            let failure = format!("destroying it failed: {err}");
            self.insert_entry(record, Some(failure));
            return Err(err);
        }
        self.store.save(&id, None)?;
        self.volumes.lock().remove(&id);
        let _ = self.events.send(VolumeEvent { kind: VolumeEventKind::Destroy, volume: record.info });
        Ok(())
    }
}

/// Leaves out the key by which the scheduler would take the snapshot for a volume of an app.
pub(super) fn snapshot_meta(volume: &VolumeInfo) -> BTreeMap<String, String> {
    let mut meta = volume.meta.clone();
    meta.remove(volume_meta::APP);
    meta.insert(SNAPSHOT_OF.to_owned(), volume.id.clone());
    meta
}

fn check_id(id: &str) -> Result<(), VolumeError> {
    if is_path_safe(id) { Ok(()) } else { Err(VolumeError::InvalidId { id: id.to_owned() }) }
}
