//! Id-mapped mounts of a job's layers and volumes. Files keep their owners on disk, and have the same ones inside the
//! job's user namespace. The writable layer needs no mapping, because nothing outside of the job reads it.

use std::fs;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::CWD;
use rustix::io::Errno;
use rustix::mount::{MountFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount, move_mount, open_tree, unmount};

use crate::sys;

/// Directories in the scratch file system.
const LAYERS: &str = "mapped-layers";
const VOLUMES: &str = "mapped-volumes";

/// Asks for a root file system that suits a user namespace.
#[derive(Clone, Debug)]
pub struct IdMapping {
    pub user_namespace: Arc<OwnedFd>,
    /// The directories of the job's volumes.
    pub volumes: Vec<PathBuf>,
}

/// Mounts that are not attached anywhere yet.
pub(super) struct MappedMounts {
    layers: Vec<OwnedFd>,
    volumes: Vec<OwnedFd>,
}

impl IdMapping {
    /// Returns `None` if the kernel cannot map one of the file systems: squashfs before Linux 6.2, ZFS before 2.2.
    pub(super) fn map(&self, layers: &[PathBuf]) -> io::Result<Option<MappedMounts>> {
        let map_all = |paths: &[PathBuf]| paths.iter().map(|path| self.map_one(path)).collect::<io::Result<_>>();
        let mounts = map_all(layers).and_then(|layers| Ok(MappedMounts { layers, volumes: map_all(&self.volumes)? }));
        match mounts {
            Err(err) if matches!(Errno::from_io_error(&err), Some(Errno::INVAL | Errno::NOSYS | Errno::PERM)) => {
                Ok(None)
            }
            mounts => mounts.map(Some),
        }
    }

    fn map_one(&self, path: &Path) -> io::Result<OwnedFd> {
        let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_RECURSIVE;
        let tree = open_tree(CWD, path, flags)?;
        sys::map_ids(tree.as_fd(), self.user_namespace.as_fd())?;
        Ok(tree)
    }
}

impl MappedMounts {
    /// Attaches the mounts below `scratch`, and returns the paths of the layers in their order.
    pub(super) fn attach(self, scratch: &Path) -> io::Result<Vec<PathBuf>> {
        if !self.volumes.is_empty() {
            attach_all(&self.volumes, &scratch.join(VOLUMES))?;
        }
        attach_all(&self.layers, &scratch.join(LAYERS))
    }
}

/// The mounts get a common parent, so that one call detaches them all.
fn attach_all(trees: &[OwnedFd], parent: &Path) -> io::Result<Vec<PathBuf>> {
    fs::create_dir(parent)?;
    mount("tmpfs", parent, "tmpfs", MountFlags::empty(), c"size=4k,mode=700")?;
    let attach = |(tree, path): (&OwnedFd, PathBuf)| {
        fs::create_dir(&path)?;
        move_mount(tree, "", CWD, &path, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
        Ok(path)
    };
    trees.iter().zip(numbered(parent, trees.len())).map(attach).collect()
}

fn numbered(parent: &Path, count: usize) -> Vec<PathBuf> {
    (0..count).map(|number| parent.join(number.to_string())).collect()
}

pub(super) fn volume_paths(scratch: &Path, count: usize) -> Vec<PathBuf> {
    numbered(&scratch.join(VOLUMES), count)
}

/// An overlay has copies of its layers' mounts. Ours would only slow down every later container's start.
pub(super) fn detach_layers(scratch: &Path) {
    detach(&scratch.join(LAYERS));
}

pub(super) fn detach_all(scratch: &Path) {
    detach_layers(scratch);
    detach(&scratch.join(VOLUMES));
}

/// A mount that stays is detached together with the scratch file system.
fn detach(parent: &Path) {
    let _ = unmount(parent, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
}
