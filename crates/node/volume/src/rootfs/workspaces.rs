//! Keeps the scratch file system of an app's last build for its next one, with only the directory [`WORKSPACE`] in it.
//!
//! The file system stays mounted, so its files stay in the kernel's cache. It has no journal, so one that is no longer
//! mounted, as after a reboot, is deleted. Each has a directory with the name of its app.

use std::cmp::Reverse;
use std::fs;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use flynn_types::build::WORKSPACE;
use parking_lot::Mutex;
use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
use tracing::warn;

use super::{Plan, UPPER, ignore_not_found};
use crate::{mount, sys};

const MAX_COUNT: usize = 64;
const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
/// All workspaces together take at most a tenth of the disk, and a quarter as much as is free.
const DISK_SHARE: u64 = 10;
const FREE_SHARE: u64 = 4;

const IMAGE: &str = "disk.ext4";
const MOUNT_POINT: &str = "disk";
/// Written last, and removed first. It describes the jobs that the file system suits.
const KIND: &str = "kind";

/// The lock is held while the directory changes.
#[derive(Debug)]
pub(crate) struct Workspaces(Mutex<PathBuf>);

impl Workspaces {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self(Mutex::new(dir))
    }

    /// Moves the workspace of the job's app to the job's `image` and `scratch`. Returns whether there was one.
    pub(super) fn take(&self, plan: &Plan, image: &Path, scratch: &Path) -> io::Result<bool> {
        let Some(app) = &plan.workspace_of else { return Ok(false) };
        let parent = self.0.lock();
        let dir = parent.join(app);

        let is_usable = is_mounted(&dir) && fs::read_to_string(dir.join(KIND)).is_ok_and(|kept| kept == kind(plan));
        if is_usable {
            fs::remove_file(dir.join(KIND))?;
            fs::rename(dir.join(IMAGE), image)?;
            bind(&dir.join(MOUNT_POINT), scratch)?;
        }
        remove(&dir)?;
        Ok(is_usable)
    }

    /// Keeps the file system of a job that has ended, if the job has left a workspace. Returns whether it has. The caller
    /// unmounts `scratch`.
    pub(super) fn keep(&self, plan: &Plan, image: &Path, scratch: &Path) -> io::Result<bool> {
        let left = scratch.join(UPPER).join(WORKSPACE);
        let has_left_one = left.symlink_metadata().is_ok_and(|metadata| metadata.is_dir());
        let Some(app) = plan.workspace_of.as_ref().filter(|_| has_left_one) else { return Ok(false) };

        fs::rename(left, scratch.join(WORKSPACE))?;
        delete_other_files(scratch)?;
        // This fails if a write was lost, as on a full disk.
        let root = mount::open_dir(scratch)?;
        mount::sync_fs(root.as_fd())?;
        let _ = sys::trim(root.as_fd()); // without it, the image only counts as larger

        let parent = self.0.lock();
        let dir = parent.join(app);
        remove(&dir)?;
        fs::create_dir_all(dir.join(MOUNT_POINT))?;
        fs::rename(image, dir.join(IMAGE))?;
        bind(scratch, &dir.join(MOUNT_POINT))?;
        fs::write(dir.join(KIND), kind(plan))?;
        Ok(true)
    }

    /// Deletes the workspaces that exceed the limits.
    pub(crate) fn prune(&self) {
        let (free, total) = mount::space(&self.0.lock()).unwrap_or_default();
        self.shrink_to((total / DISK_SHARE).min(free / FREE_SHARE));
    }

    /// Keeps the most recently used workspaces that fit into this many bytes.
    pub(crate) fn shrink_to(&self, mut bytes: u64) {
        let parent = self.0.lock();
        let mut all = Vec::new();
        for entry in fs::read_dir(&*parent).into_iter().flatten().flatten() {
            all.push((entry.path().join(KIND).metadata().and_then(|kind| kind.modified()).ok(), entry.path()));
        }
        all.sort_by_key(|(used_at, _)| Reverse(*used_at));

        for (rank, (used_at, dir)) in all.into_iter().enumerate() {
            let size = dir.join(IMAGE).metadata().map_or(u64::MAX, |image| image.blocks() * 512);
            let is_recent = used_at.is_some_and(|at| at.elapsed().unwrap_or_default() < MAX_AGE);
            if rank < MAX_COUNT && is_recent && size < bytes && is_mounted(&dir) {
                bytes -= size;
            } else if let Err(err) = remove(&dir) {
                warn!(%err, path = %dir.display(), "cannot delete the workspace of a build");
            }
        }
    }
}

/// A job needs a file system of the size of its limit, and files that belong to its user namespace.
fn kind(plan: &Plan) -> String {
    format!("bytes={} mapped={}", plan.scratch_bytes, plan.mapped_volumes.is_some())
}

fn is_mounted(dir: &Path) -> bool {
    dir.join(MOUNT_POINT).join(WORKSPACE).exists()
}

/// Moving a mount would fail below a shared one, which systemd's root is.
fn bind(from: &Path, to: &Path) -> io::Result<()> {
    mount_bind(from, to)?;
    Ok(mount_change(to, MountPropagationFlags::PRIVATE)?)
}

fn remove(dir: &Path) -> io::Result<()> {
    mount::release(&dir.join(MOUNT_POINT))?;
    ignore_not_found(fs::remove_dir_all(dir))
}

/// Runs `rm`, because a job can nest directories more deeply than the stack of this thread allows.
fn delete_other_files(scratch: &Path) -> io::Result<()> {
    let others = fs::read_dir(scratch)?.flatten().filter(|entry| entry.file_name() != WORKSPACE);
    let mut command = Command::new("rm");
    let status = command.args(["-rf", "--one-file-system"]).args(others.map(|entry| entry.path())).output()?.status;
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("rm ended with {status}"))) }
}
