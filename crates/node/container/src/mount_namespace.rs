//! Builds containers in a mount namespace that has only their own files.
//!
//! Each job adds mounts to the host's namespace. A container that is built there copies all of them, parses their list
//! several times and drops them again, so a start would take longer with each running job.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::CWD;
use rustix::mount::{
    MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount, mount_change, mount_move,
    mount_remount, move_mount, open_tree, unmount,
};
use rustix::process::{chdir, chroot, pivot_root};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::spec::ContainerSpec;

/// The only directory of the empty namespace.
const NEW_ROOT: &str = "/new";
const PRIVATE_TREE: MountPropagationFlags = MountPropagationFlags::PRIVATE.union(MountPropagationFlags::REC);

/// A namespace without any of the host's mounts, which supervisors copy.
#[derive(Debug)]
pub(crate) struct EmptyNamespace(File);

/// The namespace in which one container is built.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BuildNamespace {
    empty: PathBuf,
    /// These files and directories of the host keep their paths.
    paths: BTreeSet<PathBuf>,
}

impl EmptyNamespace {
    /// Uses a thread of its own, so that the caller stays in the host's namespace.
    pub(crate) fn create() -> io::Result<Self> {
        let thread = std::thread::Builder::new().spawn(|| {
            unshare(CloneFlags::CLONE_FS | CloneFlags::CLONE_NEWNS)?;
            let namespace = File::open("/proc/thread-self/ns/mnt")?;
            // From here on, no change reaches the host.
            mount_change("/", PRIVATE_TREE)?;

            change_into_new_tmpfs("/proc")?;
            pivot_root(".", ".")?;
            unmount(".", UnmountFlags::DETACH)?;

            fs::create_dir(NEW_ROOT)?;
            mount_remount("/", MountFlags::RDONLY, "")?;
            Ok(Self(namespace))
        })?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Returns `None` for a job with directories or devices of the host, which has to see the host's later mounts too.
    pub(crate) fn for_container(&self, spec: &ContainerSpec, oci_config: &Value) -> Option<BuildNamespace> {
        if !spec.mounts.is_empty() || !spec.profiles.is_empty() {
            return None;
        }

        let binds = oci_config["mounts"].as_array()?.iter().filter(|mount| mount["type"] == "bind");
        let sources = binds.filter_map(|mount| mount["source"].as_str());
        let mut paths: BTreeSet<_> = sources.chain(["/dev", "/proc", "/sys"]).map(PathBuf::from).collect();
        paths.extend([&spec.run_dir, &spec.rootfs].into_iter().chain(&spec.netns).cloned());

        Some(BuildNamespace { empty: format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd()).into(), paths })
    }
}

impl BuildNamespace {
    /// Moves the calling process, which must have one thread, into a new namespace with only these paths.
    pub(crate) fn enter(&self) -> io::Result<()> {
        let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_RECURSIVE;
        let mut trees = Vec::new();
        for path in &self.paths {
            if !path.ancestors().skip(1).any(|parent| self.paths.contains(parent)) {
                trees.push((path, File::from(open_tree(CWD, path, flags)?)));
            }
        }

        setns(File::open(&self.empty)?, CloneFlags::CLONE_NEWNS)?;
        unshare(CloneFlags::CLONE_NEWNS)?;
        change_into_new_tmpfs(NEW_ROOT)?;
        mount_move(".", "/")?;
        chroot(".")?;

        for (path, tree) in trees {
            create_mount_point(path, tree.metadata()?.is_dir())?;
            move_mount(&tree, "", CWD, path, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
        }
        Ok(mount_change("/", PRIVATE_TREE)?)
    }
}

pub(crate) fn current() -> io::Result<OwnedFd> {
    Ok(File::open("/proc/self/ns/mnt")?.into())
}

pub(crate) fn return_to(namespace: &OwnedFd) -> io::Result<()> {
    Ok(setns(namespace.as_fd(), CloneFlags::CLONE_NEWNS)?)
}

fn change_into_new_tmpfs(mount_point: &str) -> io::Result<()> {
    mount("tmpfs", mount_point, "tmpfs", MountFlags::empty(), c"size=64k,mode=755")?;
    Ok(chdir(mount_point)?)
}

fn create_mount_point(path: &Path, is_dir: bool) -> io::Result<()> {
    match path.parent() {
        Some(parent) if !is_dir => fs::create_dir_all(parent).and_then(|()| File::create_new(path).map(drop)),
        _ => fs::create_dir_all(path),
    }
}
