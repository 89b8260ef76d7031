//! Root file systems of jobs: layers below, a scratch file system of limited size on top.
//!
//! The directory `scratch` is the source of truth: a job's `<job>.json` is written first and removed last.

mod id_mapping;
mod scratch;
mod workspaces;

use std::collections::HashMap;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use flynn_types::build::WORKSPACE;
use flynn_types::host::{VolumeEvent, VolumeEventKind, VolumeInfo, VolumeType};
use flynn_types::id::{JobId, is_path_safe};
use flynn_types::time::GoTime;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::{debug, warn};

use crate::error::RootfsError;
use crate::layer::{LayerGuard, LayerStore};
use crate::mount;
use crate::sys;
pub use id_mapping::IdMapping;
use id_mapping::MappedMounts;
use scratch::ScratchImages;
use workspaces::Workspaces;

/// Maximum number of layers of one root file system (`OVL_MAX_STACK` in the kernel).
pub(crate) const MAX_LAYERS: usize = 500;
/// Smallest scratch space: below, ext4 has no room for its own tables.
pub(crate) const MIN_SCRATCH_BYTES: u64 = 1 << 20;
/// Names of the overlay's directories in the scratch file system.
const UPPER: &str = "overlay-upperdir";
const WORK: &str = "overlay-workdir";

/// A job's mounted root file system. It stays when this is dropped: [`crate::VolumeManager::release_rootfs`] removes
/// it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rootfs {
    /// Where it is mounted.
    pub path: PathBuf,
    /// The overlay's upper directory, which holds the job's writes. Do not modify it while the job runs.
    pub upper: PathBuf,
    /// Size of the scratch space in bytes.
    pub scratch_bytes: u64,
    /// Set if the layers are id-mapped: the mapped mounts of [`IdMapping::volumes`].
    pub mapped_volumes: Option<Vec<PathBuf>>,
}

/// The settings that only some root file systems need.
#[derive(Clone, Debug, Default)]
pub struct RootfsOptions {
    /// For a user namespace, if the kernel can do that: see [`Rootfs::mapped_volumes`].
    pub mapping: Option<IdMapping>,
    /// The id of the app whose [`WORKSPACE`] the job gets, and leaves behind.
    pub workspace_of: Option<String>,
}

/// `<job>.json`
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Plan {
    format: u32,
    created_at: GoTime,
    scratch_bytes: u64,
    target: PathBuf,
    /// Bottom first.
    layers: Vec<String>,
    /// Set if the layers are id-mapped: the volumes that are, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mapped_volumes: Option<Vec<PathBuf>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    workspace_of: Option<String>,
}

const PLAN_FORMAT: u32 = 1;

impl Plan {
    /// Stands for a file that is missing or damaged.
    fn unknown() -> Self {
        Self {
            format: PLAN_FORMAT,
            created_at: GoTime::UNSET,
            scratch_bytes: 0,
            target: PathBuf::new(),
            layers: Vec::new(),
            mapped_volumes: None,
            workspace_of: None,
        }
    }
}

#[derive(Debug)]
struct Entry {
    plan: Plan,
    /// Keeps the layers from being collected. May be empty for a broken entry.
    _layers: Vec<LayerGuard>,
    mounted: bool,
}

/// All root file systems with scratch space below one directory.
#[derive(Debug)]
pub(crate) struct RootfsTable {
    dir: PathBuf,
    min_free_bytes: u64,
    scratch_images: ScratchImages,
    pub(crate) workspaces: Workspaces,
    jobs: Mutex<HashMap<JobId, Slot>>,
    events: tokio::sync::broadcast::Sender<VolumeEvent>,
}

/// One job's state; its lock is held while mounts change.
type Slot = Arc<Mutex<Option<Entry>>>;

impl RootfsTable {
    /// Loads the root file systems that earlier managers created.
    pub(crate) fn open(
        dir: PathBuf,
        layers: &LayerStore,
        min_free_bytes: u64,
        events: tokio::sync::broadcast::Sender<VolumeEvent>,
    ) -> io::Result<Self> {
        fs::create_dir_all(dir.join("mnt"))?;
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o700))?;
        let mounts = mount::below(Path::new("/"))?;
        let mut jobs = HashMap::new();
        for file in fs::read_dir(&dir)? {
            let path = file?.path();
            if path.extension().is_some_and(|e| e == "new") {
                fs::remove_file(&path)?; // an unfinished template
                continue;
            }
            let Some(job) = path.file_stem().and_then(|n| n.to_str()).and_then(|n| n.parse::<JobId>().ok()) else {
                continue;
            };
            if path.extension().is_none_or(|e| e != "json") {
                continue;
            }
            let plan = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice::<Plan>(&bytes).ok());
            let plan = plan.unwrap_or_else(Plan::unknown);
            let mounted = mounts.get(&plan.target).is_some_and(|kind| kind == "overlay")
                && mounts.contains_key(&dir.join("mnt").join(job.as_str()));
            let acquired: Vec<_> =
                plan.layers.iter().filter_map(|id| layers.acquire_mounted(id).ok().flatten()).collect();
            let entry = Entry { plan, _layers: acquired, mounted };
            jobs.insert(job, Arc::new(Mutex::new(Some(entry))));
        }
        Ok(Self {
            scratch_images: ScratchImages::new(dir.clone()),
            workspaces: Workspaces::new(dir.join("workspaces")),
            dir,
            min_free_bytes,
            jobs: Mutex::new(jobs),
            events,
        })
    }

    fn plan_path(&self, job: &JobId) -> PathBuf {
        self.dir.join(format!("{job}.json"))
    }

    fn image_path(&self, job: &JobId) -> PathBuf {
        self.dir.join(format!("{job}.img"))
    }

    fn mount_path(&self, job: &JobId) -> PathBuf {
        self.dir.join("mnt").join(job.as_str())
    }

    fn slot(&self, job: &JobId) -> Slot {
        self.jobs.lock().entry(job.clone()).or_default().clone()
    }

    pub(crate) fn jobs(&self) -> Vec<JobId> {
        self.jobs.lock().keys().cloned().collect()
    }

    /// Scratch spaces as volumes.
    pub(crate) fn infos(&self) -> Vec<VolumeInfo> {
        let slots: Vec<_> = self.jobs.lock().iter().map(|(job, slot)| (job.clone(), slot.clone())).collect();
        let info = |(job, slot): (JobId, Slot)| {
            // Skip entries that are being changed, instead of blocking.
            let created_at = slot.try_lock()?.as_ref()?.plan.created_at;
            Some(info(&job, created_at))
        };
        slots.into_iter().filter_map(info).collect()
    }

    /// Prepares the scratch template, so that the next job need not wait for `mkfs`. Blocks.
    pub(crate) fn warm_up(&self, scratch_bytes: u64) {
        if let Err(err) = self.scratch_images.template(scratch_bytes) {
            warn!(error = %err, "scratch space could not be prepared");
        }
    }

    /// Creates a root file system, or returns the job's existing one. Blocks.
    pub(crate) fn create(
        &self,
        job: &JobId,
        layers: &[LayerGuard],
        scratch_bytes: u64,
        target: &Path,
        RootfsOptions { mapping, workspace_of }: RootfsOptions,
    ) -> Result<Rootfs, RootfsError> {
        if layers.is_empty() {
            return Err(RootfsError::NoLayers);
        }
        if layers.len() > MAX_LAYERS {
            return Err(RootfsError::TooManyLayers { count: layers.len() });
        }
        if scratch_bytes < MIN_SCRATCH_BYTES {
            return Err(RootfsError::ScratchTooSmall { bytes: scratch_bytes });
        }
        let slot = self.slot(job);
        let mut slot = slot.lock();
        let ids: Vec<_> = layers.iter().map(|l| l.id().to_owned()).collect();
        let lowers: Vec<_> = layers.iter().rev().map(|layer| layer.path().to_owned()).collect();
        let mapped = mapping.as_ref().map_or(Ok(None), |mapping| mapping.map(&lowers));
        let mapped = mapped.map_err(RootfsError::io("map the owners of the files for", target))?;
        let mapped_volumes = mapping.filter(|_| mapped.is_some()).map(|mapping| mapping.volumes);
        if let Some(entry) = &*slot {
            let plan = &entry.plan;
            let has_same_files = plan.layers == ids && plan.mapped_volumes == mapped_volumes;
            if entry.mounted && plan.target == target && has_same_files && plan.scratch_bytes == scratch_bytes {
                return Ok(self.rootfs(job, plan));
            }
            self.tear_down(job, plan)?;
            *slot = None;
        }
        self.check_space()?;
        let plan = Plan {
            format: PLAN_FORMAT,
            created_at: chrono::Utc::now().into(),
            scratch_bytes,
            target: target.to_owned(),
            layers: ids,
            mapped_volumes,
            workspace_of: workspace_of.filter(|app| is_path_safe(app)),
        };
        let built = self.build(job, lowers, mapped, &plan);
        if let Err(err) = built {
            if let Err(err) = self.tear_down(job, &plan) {
                warn!(job_id = %job, error = %err, "a partly created root file system could not be removed");
                *slot = Some(Entry { plan, _layers: Vec::new(), mounted: false });
                return Err(err);
            }
            return Err(err);
        }
        let rootfs = self.rootfs(job, &plan);
        self.publish(VolumeEventKind::Create, job, plan.created_at);
        *slot = Some(Entry { plan, _layers: layers.to_vec(), mounted: true });
        Ok(rootfs)
    }

    fn rootfs(&self, job: &JobId, plan: &Plan) -> Rootfs {
        let scratch = self.mount_path(job);
        let mapped_volumes = plan.mapped_volumes.as_ref().map(|all| id_mapping::volume_paths(&scratch, all.len()));
        Rootfs {
            path: plan.target.clone(),
            upper: scratch.join(UPPER),
            scratch_bytes: plan.scratch_bytes,
            mapped_volumes,
        }
    }

    pub(crate) fn get(&self, job: &JobId) -> Option<Rootfs> {
        let slot = self.jobs.lock().get(job)?.clone();
        let slot = slot.lock();
        slot.as_ref().filter(|entry| entry.mounted).map(|entry| self.rootfs(job, &entry.plan))
    }

    fn publish(&self, kind: VolumeEventKind, job: &JobId, created_at: GoTime) {
        let _ = self.events.send(VolumeEvent { kind, volume: info(job, created_at) });
    }

    fn check_space(&self) -> Result<(), RootfsError> {
        match mount::space(&self.dir) {
            Ok((free_bytes, _)) if free_bytes < self.min_free_bytes => {
                Err(RootfsError::NoSpace { path: self.dir.clone(), needed_bytes: self.min_free_bytes, free_bytes })
            }
            _ => Ok(()),
        }
    }

    /// `lowers` has the topmost layer first.
    fn build(
        &self,
        job: &JobId,
        lowers: Vec<PathBuf>,
        mapped: Option<MappedMounts>,
        plan: &Plan,
    ) -> Result<(), RootfsError> {
        let plan_path = self.plan_path(job);
        // Not synced: after a power cut there are no mounts either, and leftovers are found by their names.
        let json = serde_json::to_vec(plan).map_err(|err| RootfsError::io("write", &plan_path)(err.into()))?;
        fs::write(&plan_path, json).map_err(RootfsError::io("write", &plan_path))?;
        let image = self.image_path(job);
        let scratch = self.mount_path(job);
        make_dir(&scratch)?;
        let has_workspace =
            self.workspaces.take(plan, &image, &scratch).map_err(RootfsError::io("move a workspace to", &scratch))?;
        if !has_workspace {
            self.mount_new_scratch(&image, plan.scratch_bytes, &scratch)?;
        }

        let upper = scratch.join(UPPER);
        let work = scratch.join(WORK);
        for dir in [&upper, &work] {
            fs::create_dir(dir).map_err(RootfsError::io("create directory", dir))?;
        }
        if has_workspace {
            fs::rename(scratch.join(WORKSPACE), upper.join(WORKSPACE))
                .map_err(RootfsError::io("move a workspace to", &upper))?;
        }

        let lowers = mapped.map_or(Ok(lowers), |mounts| mounts.attach(&scratch));
        let lowers = lowers.map_err(RootfsError::io("mount the mapped layers and volumes in", &scratch))?;
        // The root directory of an overlay has the attributes of the upper one.
        if let Some(meta) = lowers.first().and_then(|top| fs::metadata(top).ok()) {
            let set = std::os::unix::fs::chown(&upper, Some(meta.uid()), Some(meta.gid()))
                .and_then(|()| fs::set_permissions(&upper, fs::Permissions::from_mode(meta.mode() & 0o7777)));
            set.map_err(RootfsError::io("set permissions of", &upper))?;
        }
        make_dir(&plan.target)?;
        let mounted = mount::overlay(&lowers, &upper, &work, &plan.target);
        id_mapping::detach_layers(&scratch);
        mounted.map_err(|err| RootfsError::Mount {
            action: "mount the root file system at",
            path: plan.target.clone(),
            reason: err.to_string(),
        })
    }

    fn mount_new_scratch(&self, image: &Path, size_bytes: u64, scratch: &Path) -> Result<(), RootfsError> {
        let file = self.scratch_images.create(image, size_bytes)?;
        let device =
            sys::LoopDevice::attach(&file, false).map_err(RootfsError::io("attach a loop device to", image))?;
        mount::scratch_ext4(&device.path, scratch).map_err(|err| RootfsError::Mount {
            action: "mount scratch space at",
            path: scratch.to_owned(),
            reason: err.to_string(),
        })
    }

    /// Unmounts a job's root file system and frees its scratch space. Idempotent. Blocks.
    pub(crate) fn release(&self, job: &JobId) -> Result<(), RootfsError> {
        let slot = self.jobs.lock().get(job).cloned();
        let Some(slot) = slot else { return Ok(()) };
        let mut guard = slot.lock();
        if let Some(entry) = &*guard {
            self.tear_down(job, &entry.plan)?;
            self.publish(VolumeEventKind::Destroy, job, entry.plan.created_at);
            *guard = None;
        }
        let mut jobs = self.jobs.lock();
        // Keep the slot in the table if another thread is waiting for it.
        if jobs.get(job).is_some_and(|s| Arc::ptr_eq(s, &slot)) && Arc::strong_count(&slot) == 2 {
            jobs.remove(job);
        }
        Ok(())
    }

    fn tear_down(&self, job: &JobId, plan: &Plan) -> Result<(), RootfsError> {
        let scratch = self.mount_path(job);
        if !plan.target.as_os_str().is_empty() {
            mount::release(&plan.target).map_err(RootfsError::io("unmount", &plan.target))?;
            let _ = fs::remove_dir(&plan.target); // the caller may keep other files there
        }
        id_mapping::detach_all(&scratch);

        let is_kept = self.workspaces.keep(plan, &self.image_path(job), &scratch).unwrap_or_else(|err| {
            warn!(job_id = %job, error = %err, "cannot keep the workspace of a build");
            false
        });
        if !is_kept
            && let Ok(dir) = mount::open_dir(&scratch.join(UPPER))
            && let Err(err) = sys::shut_down_ext4(std::os::fd::AsFd::as_fd(&dir))
        {
            debug!(job_id = %job, error = %err, "cannot shut down the scratch file system; unmounting will flush it");
        }
        mount::release(&scratch).map_err(RootfsError::io("unmount", &scratch))?;
        ignore_not_found(fs::remove_dir(&scratch)).map_err(RootfsError::io("remove", &scratch))?;
        for path in [self.image_path(job), self.plan_path(job)] {
            ignore_not_found(fs::remove_file(&path)).map_err(RootfsError::io("remove", &path))?;
        }
        Ok(())
    }

    /// Releases all jobs except `live`, and removes files and mounts that have no entry in the table. Blocks.
    pub(crate) fn clean(&self, live: &[JobId]) -> Vec<RootfsError> {
        let mut errors = Vec::new();
        for job in self.jobs().iter().filter(|job| !live.contains(job)) {
            errors.extend(self.release(job).err());
        }
        let tracked = self.jobs();
        let unknown = |name: &str| name.parse::<JobId>().ok().filter(|job| !tracked.contains(job));
        let mut orphans = Vec::new();
        for (dir, extension) in [(self.dir.join("mnt"), ""), (self.dir.clone(), "img")] {
            for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
                let path = entry.path();
                let matches = extension.is_empty() || path.extension().is_some_and(|e| e == extension);
                let name = if extension.is_empty() { path.file_name() } else { path.file_stem() };
                if let Some(job) = name.and_then(|n| n.to_str()).filter(|_| matches).and_then(unknown) {
                    orphans.push(job);
                }
            }
        }
        for job in orphans {
            warn!(job_id = %job, "removing scratch space of a job that is gone");
            errors.extend(self.tear_down(&job, &Plan::unknown()).err());
        }
        errors
    }
}

fn info(job: &JobId, created_at: GoTime) -> VolumeInfo {
    VolumeInfo { id: job.to_string(), kind: VolumeType::Ext2, created_at, ..VolumeInfo::default() }
}

fn make_dir(path: &Path) -> Result<(), RootfsError> {
    fs::create_dir_all(path).map_err(RootfsError::io("create directory", path))
}

fn ignore_not_found(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
