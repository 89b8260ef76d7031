//! The layers of this node: stored once, mounted once, shared by all jobs.

pub(crate) mod pull;
pub(crate) mod source;
pub(crate) mod verify;

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use flynn_types::host::{META_SYSTEM_IMAGE, Mountspec, VolumeInfo, VolumeType};
use flynn_types::time::GoTime;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use crate::error::LayerError;
use crate::mount;
use crate::sys::LoopDevice;
use source::LayerSource;

/// Loop devices count in sectors: the file is padded with zeros to a multiple of this.
const PADDING: u64 = 4096;

/// A stored layer's metadata, in `<id>.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LayerMetadata {
    /// Version of this file's format.
    pub(crate) format: u32,
    pub(crate) created_at: GoTime,
    /// Bytes without padding.
    pub(crate) size_bytes: u64,
    pub(crate) hashes: BTreeMap<String, String>,
    pub(crate) meta: BTreeMap<String, String>,
    #[serde(flatten)]
    pub(crate) extra: BTreeMap<String, serde_json::Value>,
}

pub(crate) const METADATA_FORMAT: u32 = 1;

/// A stored layer.
#[derive(Debug)]
pub(crate) struct Layer {
    pub(crate) id: String,
    pub(crate) file: LayerMetadata,
    /// The number of [`LayerGuard`]s.
    uses: AtomicUsize,
    /// Whether it is mounted; held while that changes.
    mounted: Mutex<bool>,
}

impl Layer {
    pub(crate) fn info(&self) -> VolumeInfo {
        VolumeInfo {
            id: self.id.clone(),
            kind: VolumeType::Squashfs,
            meta: self.file.meta.clone(),
            created_at: self.file.created_at,
        }
    }

    pub(crate) fn in_use(&self) -> bool {
        self.uses.load(Ordering::SeqCst) > 0
    }

    pub(crate) fn is_system(&self) -> bool {
        self.file.meta.get(META_SYSTEM_IMAGE).is_some_and(|v| v == "true")
    }
}

/// Keeps a layer stored and mounted. Cloned per user.
#[derive(Debug)]
pub struct LayerGuard {
    layer: Arc<Layer>,
    path: PathBuf,
    file: PathBuf,
}

impl LayerGuard {
    pub fn id(&self) -> &str {
        &self.layer.id
    }

    /// Where the layer is mounted.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Clone for LayerGuard {
    fn clone(&self) -> Self {
        self.layer.uses.fetch_add(1, Ordering::SeqCst);
        Self { layer: self.layer.clone(), path: self.path.clone(), file: self.file.clone() }
    }
}

impl Drop for LayerGuard {
    fn drop(&mut self) {
        if self.layer.uses.fetch_sub(1, Ordering::SeqCst) == 1 {
            touch(&self.file);
        }
    }
}

/// Records a layer's last use as its file's modification time, which survives restarts without a separate record.
fn touch(file: &Path) {
    if let Ok(file) = fs::File::open(file) {
        let _ = file.set_modified(SystemTime::now());
    }
}

type Pull = Shared<BoxFuture<'static, Result<(), LayerError>>>;

/// All layers below one directory.
#[derive(Debug)]
pub(crate) struct LayerStore {
    pub(crate) dir: PathBuf,
    pub(crate) min_free_bytes: u64,
    state: Mutex<HashMap<String, Arc<Layer>>>,
    pulls: Mutex<HashMap<String, Pull>>,
    /// Per-layer locks, held while a layer's files are created or removed.
    ids: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
    pub(crate) events: tokio::sync::broadcast::Sender<flynn_types::host::VolumeEvent>,
}

impl LayerStore {
    /// Loads the stored layers and their mounts, and removes incomplete files.
    pub(crate) fn open(
        dir: PathBuf,
        min_free_bytes: u64,
        events: tokio::sync::broadcast::Sender<flynn_types::host::VolumeEvent>,
    ) -> io::Result<Self> {
        for sub in ["mnt", "partial"] {
            fs::create_dir_all(dir.join(sub))?;
        }
        let mounts = mount::below(&dir.join("mnt"))?;
        let mut layers = HashMap::new();
        let mut incomplete = Vec::new();
        for entry in fs::read_dir(&dir)? {
            let path = entry?.path();
            let Some(id) = path.file_name().and_then(|n| n.to_str()).and_then(|n| n.strip_suffix(".squashfs")) else {
                if path.file_name().is_some_and(|n| n.to_string_lossy().starts_with('.')) {
                    incomplete.push(path);
                }
                continue;
            };
            match read_metadata(&dir, id) {
                Some(file) => {
                    let mounted = mounts.contains_key(&dir.join("mnt").join(id));
                    let layer =
                        Layer { id: id.to_owned(), file, uses: AtomicUsize::new(0), mounted: Mutex::new(mounted) };
                    layers.insert(id.to_owned(), Arc::new(layer));
                }
                None => incomplete.push(path),
            }
        }
        for path in incomplete {
            warn!(path = %path.display(), "removing an incomplete layer");
            fs::remove_file(&path)?;
        }
        for point in mounts.keys().filter(|p| p.file_name().is_none_or(|n| !layers.contains_key(&*n.to_string_lossy())))
        {
            warn!(path = %point.display(), "unmounting a layer that is not stored");
            mount::release(point)?;
        }
        Ok(Self {
            dir,
            min_free_bytes,
            state: Mutex::new(layers),
            pulls: Mutex::default(),
            ids: Mutex::default(),
            events,
        })
    }

    pub(crate) fn squashfs_path(&self, id: &str) -> PathBuf {
        self.dir.join(format!("{id}.squashfs"))
    }

    pub(crate) fn json_path(&self, id: &str) -> PathBuf {
        self.dir.join(format!("{id}.json"))
    }

    pub(crate) fn mount_path(&self, id: &str) -> PathBuf {
        self.dir.join("mnt").join(id)
    }

    pub(crate) fn all(&self) -> Vec<Arc<Layer>> {
        self.state.lock().values().cloned().collect()
    }

    pub(crate) fn get(&self, id: &str) -> Option<Arc<Layer>> {
        self.state.lock().get(id).cloned()
    }

    /// Holds a stored layer so that it is not collected.
    fn acquire(&self, id: &str) -> Option<LayerGuard> {
        let state = self.state.lock();
        let layer = state.get(id)?.clone();
        layer.uses.fetch_add(1, Ordering::SeqCst);
        Some(LayerGuard { layer, path: self.mount_path(id), file: self.squashfs_path(id) })
    }

    /// Holds a stored layer and mounts it if it is not. Blocks.
    pub(crate) fn acquire_mounted(&self, id: &str) -> Result<Option<LayerGuard>, LayerError> {
        let Some(guard) = self.acquire(id) else { return Ok(None) };
        self.ensure_mounted(&guard.layer)?;
        Ok(Some(guard))
    }

    fn ensure_mounted(&self, layer: &Layer) -> Result<(), LayerError> {
        let id = &layer.id;
        let io = |action, path: &Path| {
            let id = id.clone();
            let path = path.to_owned();
            move |err: io::Error| LayerError::Io { id, action, path, err: Arc::new(err) }
        };
        let mut mounted = layer.mounted.lock();
        if *mounted {
            return Ok(());
        }
        let file = self.squashfs_path(id);
        let target = self.mount_path(id);
        fs::create_dir_all(&target).map_err(io("create directory", &target))?;
        let opened = fs::File::open(&file).map_err(|err| match err.kind() {
            // The file was a link into a release that has been deleted since.
            io::ErrorKind::NotFound => LayerError::Mount { id: id.clone(), reason: err.to_string() },
            _ => io("open", &file)(err),
        })?;
        let device = LoopDevice::attach(&opened, true).map_err(io("attach a loop device to", &file))?;
        mount::squashfs(&device.path, &target)
            .map_err(|err| LayerError::Mount { id: id.clone(), reason: err.to_string() })?;
        *mounted = true;
        Ok(())
    }

    /// The lock of an id's files.
    pub(crate) fn id_lock(&self, id: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut ids = self.ids.lock();
        ids.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = ids.get(id).and_then(Weak::upgrade) {
            return lock;
        }
        let lock = Arc::new(tokio::sync::Mutex::new(()));
        ids.insert(id.to_owned(), Arc::downgrade(&lock));
        lock
    }

    /// Returns the layer of a mountspec, pulling it from `source` if necessary. Concurrent callers share one pull,
    /// which continues if they are cancelled.
    pub(crate) async fn get_or_pull(
        self: &Arc<Self>,
        spec: &Mountspec,
        source: Arc<dyn LayerSource>,
    ) -> Result<LayerGuard, LayerError> {
        if spec.kind != Mountspec::SQUASHFS {
            return Err(LayerError::Type(spec.kind.clone()));
        }
        if !flynn_types::id::is_path_safe(&spec.id) {
            return Err(LayerError::Id(spec.id.clone()));
        }
        let mut retried = false;
        loop {
            let this = self.clone();
            let id = spec.id.clone();
            let acquired =
                flynn_tasks::blocking(move || this.acquire_mounted(&id)).await.map_err(|_| LayerError::Stopped)?;
            match acquired {
                Ok(Some(guard)) => {
                    verify::check_same_digests(&guard.layer.file.hashes, &spec.hashes)
                        .map_err(|err| LayerError::Different { id: spec.id.clone(), err })?;
                    return Ok(guard);
                }
                Ok(None) => self.pull(spec, source.clone()).await?,
                // The layer was verified but cannot be mounted, so it may be corrupt on disk. Pull it again, once.
                Err(err @ LayerError::Mount { .. }) if !retried && !spec.url.is_empty() => {
                    retried = true;
                    warn!(layer = %spec.id, error = %err, "a stored layer is damaged, removing it");
                    if !self.remove(&spec.id).await? {
                        return Err(err);
                    }
                }
                Err(err) => return Err(err),
            }
        }
    }

    async fn pull(self: &Arc<Self>, spec: &Mountspec, source: Arc<dyn LayerSource>) -> Result<(), LayerError> {
        let pull = {
            let mut pulls = self.pulls.lock();
            match pulls.get(&spec.id) {
                Some(pull) => pull.clone(),
                None => {
                    let this = self.clone();
                    let id = spec.id.clone();
                    let spec = spec.clone();
                    let task = tokio::spawn(async move {
                        let result = pull::pull(&this, &spec, source).await;
                        this.pulls.lock().remove(&spec.id);
                        result
                    });
                    let pull = task.map(|done| done.unwrap_or(Err(LayerError::Stopped))).boxed().shared();
                    pulls.insert(id, pull.clone());
                    pull
                }
            }
        };
        pull.await
    }

    /// Writes the metadata of a layer whose data is in place, and registers the layer. Blocks.
    pub(crate) fn record(&self, id: &str, file: LayerMetadata) -> io::Result<()> {
        flynn_durable::sync_parent(&self.squashfs_path(id))?;
        mount::write_atomically(&self.json_path(id), &serde_json::to_vec_pretty(&file)?)?;
        self.add(id, file);
        Ok(())
    }

    /// Registers a layer whose files are complete.
    fn add(&self, id: &str, file: LayerMetadata) {
        let layer = Layer { id: id.to_owned(), file, uses: AtomicUsize::new(0), mounted: Mutex::new(false) };
        let volume = layer.info();
        self.state.lock().insert(id.to_owned(), Arc::new(layer));
        info!(layer = %id, size_bytes = self.state.lock().get(id).map_or(0, |l| l.file.size_bytes), "layer stored");
        let _ = self
            .events
            .send(flynn_types::host::VolumeEvent { kind: flynn_types::host::VolumeEventKind::Create, volume });
    }

    /// Removes a layer. Returns false if it is in use.
    pub(crate) async fn remove(self: &Arc<Self>, id: &str) -> Result<bool, LayerError> {
        let this = self.clone();
        let id = id.to_owned();
        let id_lock = self.id_lock(&id).lock_owned().await;
        flynn_tasks::blocking(move || {
            let _id_lock = id_lock;
            this.remove_locked(&id)
        })
        .await
        .map_err(|_| LayerError::Stopped)?
    }

    /// Like [`Self::remove`]. The caller holds the id's lock.
    fn remove_locked(&self, id: &str) -> Result<bool, LayerError> {
        let layer = {
            let mut state = self.state.lock();
            match state.get(id) {
                None => return Ok(true),
                Some(layer) if layer.in_use() => return Ok(false),
                Some(_) => state.remove(id),
            }
        };
        let Some(layer) = layer else { return Ok(true) };
        let target = self.mount_path(id);
        let io = |action, path: &Path| {
            let id = id.to_owned();
            let path = path.to_owned();
            move |err: io::Error| LayerError::Io { id, action, path, err: Arc::new(err) }
        };
        let ignore_not_found = |result: io::Result<()>| match result {
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        };
        mount::release(&target).map_err(io("unmount", &target))?;
        // Remove the metadata first: without it the rest is an incomplete layer, which the next start removes.
        for path in [self.json_path(id), self.squashfs_path(id)] {
            ignore_not_found(fs::remove_file(&path)).map_err(io("remove", &path))?;
        }
        ignore_not_found(fs::remove_dir(&target)).map_err(io("remove", &target))?;
        info!(layer = %id, "layer removed");
        let _ = self.events.send(flynn_types::host::VolumeEvent {
            kind: flynn_types::host::VolumeEventKind::Destroy,
            volume: layer.info(),
        });
        Ok(true)
    }

    /// Unmounts all unused layers. They are mounted again on demand. Blocks.
    pub(crate) fn unmount_idle(&self) {
        for layer in self.all() {
            let mut mounted = layer.mounted.lock();
            if *mounted && !layer.in_use() && mount::release_if_idle(&self.mount_path(&layer.id)).is_ok() {
                *mounted = false;
            }
        }
    }
}

fn read_metadata(dir: &Path, id: &str) -> Option<LayerMetadata> {
    let bytes = fs::read(dir.join(format!("{id}.json"))).ok()?;
    let file: LayerMetadata = serde_json::from_slice(&bytes).ok()?;
    let length = fs::metadata(dir.join(format!("{id}.squashfs"))).ok()?.len();
    (length == file.size_bytes.next_multiple_of(PADDING)).then_some(file)
}
