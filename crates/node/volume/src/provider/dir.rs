//! Volumes as plain directories, on any file system. Snapshots are copies, which cost nothing where files can share
//! blocks (btrfs, XFS).
//!
//! `<id>` directories hold `info.json` beside `tree`, so that one rename creates or removes both. A snapshot of a
//! volume that is being written is not point-in-time consistent.

use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use flynn_types::host::VolumeInfo;
use tracing::warn;

use super::disk_image::DiskImage;
use super::{Presence, Provider, ProviderError, ProviderKind, ReceivedSnapshot};
use crate::error::{StreamError, VolumeError};
use crate::mount;
use crate::record::{SnapshotOf, VolumeRecord};
use crate::stream::{self, copy, send};

/// Distinguishes the provider's directory from an empty mount point whose disk is missing.
const MARKER: &str = "provider.json";
const INFO: &str = "info.json";
const TREE: &str = "tree";

#[derive(Debug)]
pub(crate) struct DirProvider {
    root: PathBuf,
}

impl DirProvider {
    /// Opens the directory, and initializes it if `fresh`, which means that no volume records exist.
    pub(crate) fn open(root: &Path, fresh: bool) -> Result<Self, VolumeError> {
        for sub in ["data", "snap", "tmp"] {
            let path = root.join(sub);
            fs::create_dir_all(&path).map_err(ProviderError::path("create directory", &path))?;
        }
        let marker = root.join(MARKER);
        if fresh && !marker.exists() {
            mount::write_atomically(&marker, b"{\"format\":1}\n").map_err(ProviderError::path("write", &marker))?;
        }
        // Remove partly created and partly removed volumes, and the files that a backup had copied aside.
        let tmp = root.join("tmp");
        for entry in fs::read_dir(&tmp).map_err(ProviderError::path("read", &tmp))?.flatten() {
            if let Err(err) = fs::remove_dir_all(entry.path()) {
                warn!(path = %entry.path().display(), error = %err, "a leftover could not be removed");
            }
        }
        Ok(Self { root: root.to_owned() })
    }

    fn check_marker(&self) -> Result<(), VolumeError> {
        if self.root.join(MARKER).exists() {
            return Ok(());
        }
        let reason = format!("{MARKER} is missing there although volumes are recorded: is the right disk mounted?");
        Err(ProviderError::Path { action: "use", path: self.root.clone(), reason }.into())
    }

    fn volume_dir(&self, id: &str, snapshot: bool) -> PathBuf {
        self.root.join(if snapshot { "snap" } else { "data" }).join(id)
    }

    fn tree(&self, record: &VolumeRecord) -> PathBuf {
        tree_in(self.volume_dir(&record.info.id, record.snapshot.is_some()))
    }

    fn image(&self, id: &str) -> Option<DiskImage> {
        DiskImage::find(&self.volume_dir(id, false))
    }

    fn mount_image(&self, id: &str) -> Result<(), VolumeError> {
        let Some(image) = self.image(id) else { return Ok(()) };
        image.mount().map_err(ProviderError::path("mount", &image.mount_point))
    }

    /// Creates a directory on the volume's file system, from where a tree can be swapped in.
    fn create_staging_dir(&self, id: &str) -> Result<PathBuf, VolumeError> {
        let Some(image) = self.image(id) else { return self.create_temp_dir() };
        let path = image.mount_point.join("incoming");
        let _ = fs::remove_dir_all(&path); // an interrupted transfer may have left it
        fs::create_dir(&path).map_err(ProviderError::path("create directory", &path))?;
        Ok(path)
    }

    /// Creates a directory in `tmp`.
    fn create_temp_dir(&self) -> Result<PathBuf, VolumeError> {
        let path = self.root.join("tmp").join(uuid::Uuid::new_v4().to_string());
        fs::create_dir(&path).map_err(ProviderError::path("create directory", &path))?;
        Ok(path)
    }

    /// Moves a directory from `tmp` to its final path, durably.
    fn install(&self, staged: &Path, record: &VolumeRecord) -> Result<(), VolumeError> {
        let info = staged.join(INFO);
        let json = serde_json::to_vec_pretty(record).map_err(|err| ProviderError::path("write", &info)(err.into()))?;
        mount::write_atomically(&info, &json).map_err(ProviderError::path("write", &info))?;
        let volume_dir = self.volume_dir(&record.info.id, record.snapshot.is_some());
        let install = || {
            mount::sync_fs(std::os::fd::AsFd::as_fd(&mount::open_dir(staged)?))?;
            fs::rename(staged, &volume_dir)?;
            flynn_durable::sync_parent(&volume_dir)
        };
        install().map_err(|err| match err.kind() {
            io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::AlreadyExists => {
                VolumeError::Exists { id: record.info.id.clone() }
            }
            _ => ProviderError::path("install", &volume_dir)(err),
        })
    }

    /// Makes a snapshot's path read-only.
    fn make_read_only(&self, record: &VolumeRecord) -> Result<(), VolumeError> {
        if record.snapshot.is_none() {
            return Ok(());
        }
        let tree = self.tree(record);
        let mounted = mount::below(&tree).map_err(ProviderError::path("look for mounts of", &tree))?;
        if mounted.contains_key(&tree) {
            return Ok(());
        }
        mount::bind_read_only(&tree)
            .map_err(|err| ProviderError::Path { action: "make read-only", path: tree, reason: err.to_string() }.into())
    }

    /// Runs `fill` on a new temporary directory, which is removed if `fill` fails.
    fn with_temp_dir<T>(&self, fill: impl FnOnce(&Path) -> Result<T, VolumeError>) -> Result<T, VolumeError> {
        remove_on_failure(&self.create_temp_dir()?, fill)
    }
}

fn remove_on_failure<T>(dir: &Path, fill: impl FnOnce(&Path) -> Result<T, VolumeError>) -> Result<T, VolumeError> {
    fill(dir).inspect_err(|_| {
        let _ = fs::remove_dir_all(dir);
    })
}

fn tree_in(volume_dir: PathBuf) -> PathBuf {
    DiskImage::find(&volume_dir).map_or(volume_dir, |image| image.mount_point).join(TREE)
}

impl Provider for DirProvider {
    fn kind(&self) -> ProviderKind {
        ProviderKind::Dir { path: self.root.clone() }
    }

    fn create(&self, info: &VolumeInfo) -> Result<(), VolumeError> {
        self.check_marker()?;
        let record = VolumeRecord::new(info.clone(), "", None);
        self.with_temp_dir(|dir| {
            let created = match super::size_limit(info) {
                Some(size_bytes) => DiskImage::create(dir, TREE, size_bytes),
                None => fs::create_dir(dir.join(TREE)),
            };
            created.map_err(ProviderError::path("create a volume in", dir))?;
            self.install(dir, &record)
        })?;
        self.mount_image(&info.id).inspect_err(|_| drop(self.destroy(&record)))
    }

    fn resize(&self, record: &VolumeRecord, size_bytes: u64) -> Result<(), VolumeError> {
        let resized = match self.image(&record.info.id) {
            Some(image) => image.grow(size_bytes),
            None => Err(io::Error::other("without ZFS, an unlimited volume cannot get a size")),
        };
        resized.map_err(|err| VolumeError::Failed { id: record.info.id.clone(), reason: err.to_string() })
    }

    fn destroy(&self, record: &VolumeRecord) -> Result<(), VolumeError> {
        let volume_dir = self.volume_dir(&record.info.id, record.snapshot.is_some());
        let tree = volume_dir.join(TREE);
        if record.snapshot.is_some() {
            mount::release(&tree).map_err(ProviderError::path("unmount", &tree))?;
        }
        if let Some(image) = DiskImage::find(&volume_dir) {
            mount::release(&image.mount_point).map_err(ProviderError::path("unmount", &image.mount_point))?;
        }
        let trash = self.root.join("tmp").join(uuid::Uuid::new_v4().to_string());
        match fs::rename(&volume_dir, &trash) {
            Ok(()) => {}
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(err) => return Err(ProviderError::path("remove", &volume_dir)(err)),
        }
        let parent = volume_dir.parent().unwrap_or(&self.root);
        flynn_durable::sync_parent(&volume_dir).map_err(ProviderError::path("sync", parent))?;
        // The volume no longer exists. The next start removes any remaining files.
        if let Err(err) = fs::remove_dir_all(&trash) {
            warn!(path = %trash.display(), error = %err, "a destroyed volume's files could not all be removed");
        }
        Ok(())
    }

    fn snapshot(&self, info: &VolumeInfo, of: &SnapshotOf) -> Result<(), VolumeError> {
        let source = tree_in(self.volume_dir(&of.volume, false));
        let record = VolumeRecord::new(info.clone(), "", Some(of.clone()));
        self.with_temp_dir(|dir| {
            copy::tree(&source, &dir.join(TREE))?;
            self.install(dir, &record)
        })?;
        self.make_read_only(&record)
    }

    fn send(
        &self,
        snapshot: &VolumeRecord,
        base: Option<&VolumeRecord>,
        out: &mut dyn Write,
    ) -> Result<(), VolumeError> {
        let name = |record: &VolumeRecord| record.snapshot.as_ref().map(|s| s.name.clone()).unwrap_or_default();
        let header = stream::Header { name: name(snapshot), base: base.map(name) };
        let base = base.map(|base| self.tree(base));
        Ok(send::send(&header, &self.tree(snapshot), base.as_deref(), out)?)
    }

    fn receive(
        &self,
        volume: &VolumeRecord,
        info: &VolumeInfo,
        snapshots: &[VolumeRecord],
        input: &mut dyn Read,
    ) -> Result<ReceivedSnapshot, VolumeError> {
        let mut receiver = stream::receive::Receiver::open(input)?;
        let header = receiver.header().clone();
        let named = |name: &str| snapshots.iter().find(|r| r.snapshot.as_ref().is_some_and(|s| s.name == name));
        if named(&header.name).is_some() {
            return Err(StreamError::Duplicate { name: header.name }.into());
        }
        let base = match &header.base {
            None if !snapshots.is_empty() => return Err(StreamError::HasSnapshots.into()),
            None => None,
            Some(base) => Some(named(base).ok_or_else(|| StreamError::NoBase { base: base.clone() })?),
        };
        let of = SnapshotOf { volume: volume.info.id.clone(), name: header.name.clone() };
        let record = VolumeRecord::new(info.clone(), "", Some(of));
        // Build both the snapshot and the volume's new tree completely before installing either.
        let live = remove_on_failure(&self.create_staging_dir(&volume.info.id)?, |dir| {
            let live = self.with_temp_dir(|snapshot| {
                let tree = snapshot.join(TREE);
                match base {
                    Some(base) => copy::tree(&self.tree(base), &tree)?,
                    None => fs::create_dir(&tree).map_err(ProviderError::path("create directory", &tree))?,
                }
                receiver.apply(&tree)?;
                copy::tree(&tree, &dir.join(TREE))?;
                self.install(snapshot, &record)?;
                Ok(dir.join(TREE))
            })?;
            self.make_read_only(&record)?;
            Ok(live)
        })?;
        let target = self.tree(volume);
        let swap = || {
            mount::sync_fs(std::os::fd::AsFd::as_fd(&mount::open_dir(&live)?))?;
            let flags = rustix::fs::RenameFlags::EXCHANGE;
            rustix::fs::renameat_with(rustix::fs::CWD, &live, rustix::fs::CWD, &target, flags)?;
            flynn_durable::sync_parent(&target)
        };
        let swapped = swap().map_err(ProviderError::path("replace", &target));
        if let Some(dir) = live.parent() {
            let _ = fs::remove_dir_all(dir);
        }
        if let Err(err) = swapped {
            self.destroy(&record)?;
            return Err(err);
        }
        Ok(ReceivedSnapshot { name: header.name })
    }

    fn path(&self, record: &VolumeRecord) -> PathBuf {
        self.tree(record)
    }

    fn restore(&self, record: &VolumeRecord) -> Presence {
        if let Err(err) = self.mount_image(&record.info.id) {
            return Presence::Failed(err.to_string());
        }
        match fs::metadata(self.tree(record)) {
            Ok(_) => match self.make_read_only(record) {
                Ok(()) => Presence::Ready,
                Err(err) => Presence::Failed(err.to_string()),
            },
            Err(err) if err.kind() == io::ErrorKind::NotFound => match self.check_marker() {
                Ok(()) => Presence::Missing,
                Err(err) => Presence::Failed(err.to_string()),
            },
            Err(err) => Presence::Failed(err.to_string()),
        }
    }

    fn list(&self) -> Result<Vec<VolumeRecord>, VolumeError> {
        let mut records = Vec::new();
        for (sub, snapshots) in [("data", false), ("snap", true)] {
            let dir = self.root.join(sub);
            for entry in fs::read_dir(&dir).map_err(ProviderError::path("read", &dir))?.flatten() {
                let info = entry.path().join(INFO);
                let record = fs::read(&info).ok().and_then(|b| serde_json::from_slice::<VolumeRecord>(&b).ok());
                match record {
                    Some(record) if record.snapshot.is_some() == snapshots && entry.file_name() == *record.info.id => {
                        records.push(record);
                    }
                    _ => warn!(path = %entry.path().display(), "ignoring a directory that is not a volume"),
                }
            }
        }
        Ok(records)
    }

    fn space(&self) -> Result<(u64, u64), VolumeError> {
        mount::space(&self.root).map_err(ProviderError::path("read free space of", &self.root))
    }

    fn unmount(&self, record: &VolumeRecord) -> Result<(), VolumeError> {
        let tree = self.image(&record.info.id).map_or_else(|| self.tree(record), |image| image.mount_point);
        mount::release_if_idle(&tree).or_else(|err| match err.kind() {
            io::ErrorKind::ResourceBusy => Ok(()),
            _ => Err(ProviderError::path("unmount", &tree)(err)),
        })
    }
}
