//! The user namespace of apps' jobs, in which root is an unprivileged user of the host.
//!
//! libcontainer builds the container as the host's root, and its process 1 enters the namespace last. The job's other
//! namespaces so belong to the host, and its capabilities count only for its own files and processes.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use flynn_types::build::WORKSPACE;
use libcontainer::oci_spec::runtime::Spec;
use nix::unistd::{Gid, Uid};

use crate::sys;

/// The first id in the job, the first id on the host, and their number. The usual ids lie above the ranges of
/// `/etc/subuid` and of systemd, and below 2^31, which some mount options cannot exceed.
const RANGES: [(u32, u32, u32); 2] = [(0, 0x7000_0000, 1 << 16), (1 << 16, 0x8001_0000, 0x7ffe_ffff)];

/// Cheap to clone. The namespace exists while a clone or a job in it does.
#[derive(Clone, Debug)]
pub struct UserNamespace(Arc<OwnedFd>);

impl UserNamespace {
    /// Fails where the kernel or its settings allow no user namespaces. Blocks.
    pub fn create() -> io::Result<Self> {
        // Only a process with one thread can make one. This one exits when its input closes.
        let mut command = Command::new("/bin/cat");
        sys::start_in_new_user_namespace(command.stdin(Stdio::piped()).stdout(Stdio::null()));
        let mut holder = command.spawn()?;
        let process = PathBuf::from(format!("/proc/{}", holder.id()));
        let map: String =
            RANGES.iter().map(|(inside, outside, count)| format!("{inside} {outside} {count}\n")).collect();
        let mapped = ["uid_map", "gid_map"].iter().try_for_each(|file| std::fs::write(process.join(file), &map));
        let namespace = mapped.and_then(|()| File::open(process.join("ns/user")));
        holder.wait()?;
        Ok(Self(Arc::new(namespace?.into())))
    }

    pub fn fd(&self) -> Arc<OwnedFd> {
        Arc::clone(&self.0)
    }

    /// Returns a path by which a child of this process opens the namespace.
    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd()).into()
    }
}

/// Returns the host's id for a user or group of a job. An id beyond the ranges stays as it is.
pub(crate) fn host_id(id: u32) -> u32 {
    let range = RANGES.iter().find(|(inside, _, count)| id.checked_sub(*inside).is_some_and(|offset| offset < *count));
    range.map_or(id, |(inside, outside, _)| outside + (id - inside))
}

/// Makes the calling process root of the namespace, with the capabilities of `spec`.
pub(crate) fn enter(namespace: &OwnedFd, spec: &Spec) -> io::Result<()> {
    // The namespace's creator needs no capability for this, and gains all of them inside.
    nix::sched::setns(namespace.as_fd(), nix::sched::CloneFlags::CLONE_NEWUSER)?;
    let (uid, gid) = (Uid::from_raw(0), Gid::from_raw(0));
    nix::unistd::setgroups(&[])?;
    nix::unistd::setresgid(gid, gid, gid)?;
    nix::unistd::setresuid(uid, uid, uid)?;
    let capabilities = spec.process().as_ref().and_then(|process| process.capabilities().as_ref());
    let capabilities = capabilities.ok_or(io::ErrorKind::InvalidInput)?;
    let syscall = libcontainer::syscall::syscall::create_syscall();
    libcontainer::capabilities::drop_privileges(capabilities, &*syscall).map_err(io::Error::other)
}

/// Changes the owner of the files in the overlay's `upper` directory, such as mount points, from the host's root to the
/// job's root. Call this before the job runs, because it could redirect the paths with symbolic links.
pub(crate) fn adopt_files(upper: &Path, root: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(upper)? {
        let entry = entry?;
        let (metadata, path) = (entry.metadata()?, root.join(entry.file_name()));
        if metadata.uid() == 0 && (metadata.is_dir() || metadata.is_file()) {
            lchown(&path, Some(host_id(0)), (metadata.gid() == 0).then(|| host_id(0)))?;
        }
        // All files in a workspace are those of an earlier job.
        if metadata.is_dir() && entry.file_name() != WORKSPACE {
            adopt_files(&entry.path(), &path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::host_id;

    #[test]
    fn the_ids_of_images_are_unprivileged_on_the_host() {
        assert_eq!([0, 65_535].map(host_id), [0x7000_0000, 0x7000_ffff]);
        assert_eq!([65_536, 1_000_670_000, 0x7fff_fffe].map(host_id), [0x8001_0000, 3_148_153_648, u32::MAX - 1]);
    }
}
