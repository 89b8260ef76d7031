//! Passes the files of a volume to the user of the job that mounts it.
//!
//! The owner of a volume's top folder is its former user. That folder changes last, so the next start finishes an interrupted
//! change. While the files change, an extended attribute of that folder names their new owner. With it, a rollback takes
//! back the files of a change that has not finished.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use flynn_types::host::{Job, metadata};
use parking_lot::Mutex;
use rustix::fs::{
    AtFlags, Dir, FileType, Gid, Mode, OFlags, Uid, XattrFlags, chownat, fgetxattr, fremovexattr, fsetxattr, fstat,
    open, openat, statat,
};
use rustix::io::Errno;

/// Each level holds one of the daemon's file descriptors.
const MAX_DEPTH: usize = 256;
/// Holds `UID:GID`. Jobs can neither see nor change attributes of the `trusted` namespace.
const NEXT_OWNER_ATTRIBUTE: &str = "trusted.flynn.next-owner";

#[derive(Clone, Copy)]
struct Owner {
    uid: u32,
    gid: u32,
}

/// The user of a job that does not start as root.
#[derive(Clone, Copy)]
pub(super) struct VolumeUser {
    uid: u32,
    gid: Option<u32>,
    /// A one-off job shares a volume with a running job, and must not take that job's files away.
    takes_existing_files: bool,
}

impl VolumeUser {
    /// Returns `None` for a job that starts as root. Such images manage the owners themselves.
    pub(super) fn of(job: &Job) -> Option<Self> {
        // The highest id means "unchanged" to the kernel.
        let uid = job.config.uid.filter(|uid| ![0, u32::MAX].contains(uid))?;
        let gid = job.config.gid.filter(|gid| *gid != u32::MAX);
        let takes_existing_files = job.meta(metadata::FORMATION) == "true" && !job.is_system();
        Some(Self { uid, gid, takes_existing_files })
    }

    /// Makes this user the owner of a new volume, or of the files that belong to the volume's former user.
    pub(super) fn take_over(self, volume: &Path) -> io::Result<()> {
        // The start of a job can be cancelled, but this function continues on its thread.
        let lock = lock_of(volume);
        let _guard = lock.lock();

        let top = open(volume, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        let stat = fstat(&top)?;
        let former = Owner { uid: stat.st_uid, gid: stat.st_gid };
        if self.takes_existing_files {
            self.undo_unfinished_change(top.as_fd(), former)?;
        }
        if former.uid == self.uid {
            return Ok(());
        }

        if self.takes_existing_files {
            set_next_owner(top.as_fd(), Owner { uid: self.uid, gid: self.gid.unwrap_or(former.gid) })?;
            if !self.take_contents(Dir::read_from(&top)?, former)? {
                return Err(io::Error::other(format!("its folders are nested more than {MAX_DEPTH} levels deep")));
            }
        } else if former.uid != 0 || std::fs::read_dir(volume)?.next().is_some() {
            return Ok(());
        }
        self.take_entry(top.as_fd(), c".", former)?;
        clear_next_owner(top.as_fd())
    }

    /// Undoes an interrupted change to another user, so that the owner of the top folder has its files again.
    fn undo_unfinished_change(self, top: BorrowedFd<'_>, former: Owner) -> io::Result<()> {
        let Some(next) = next_owner(top).filter(|next| next.uid != self.uid) else { return Ok(()) };

        // Folders that are too deep for this walk were too deep for the change.
        Self { uid: former.uid, gid: Some(former.gid), ..self }.take_contents(Dir::read_from(top)?, next)?;
        clear_next_owner(top)
    }

    /// Returns `false` if it has left out folders that are nested too deeply.
    ///
    /// A one-off job may change the volume meanwhile. This walk therefore uses no paths and follows no links, so that it never
    /// leaves the volume.
    fn take_contents(self, top: Dir, former: Owner) -> io::Result<bool> {
        let mut is_complete = true;
        let mut folders = vec![top];
        while let Some(folder) = folders.last_mut() {
            let Some(entry) = folder.read().transpose()? else {
                folders.pop();
                continue;
            };
            let name = entry.file_name();
            if name == c"." || name == c".." {
                continue;
            }

            let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let subfolder = match self.take_entry(folder.fd()?, name, former) {
                Ok(FileType::Directory) => openat(folder.fd()?, name, flags, Mode::empty()),
                Ok(_) => continue,
                Err(err) => Err(err),
            };
            match subfolder {
                Ok(_) if folders.len() > MAX_DEPTH => is_complete = false,
                Ok(subfolder) => folders.push(Dir::new(subfolder)?),
                // The entry was deleted or replaced just now.
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
                Err(err) => return Err(err.into()),
            }
        }
        Ok(is_complete)
    }

    /// Changes the owner of one entry if it is the former user's, and returns the entry's type.
    fn take_entry(self, folder: BorrowedFd<'_>, name: &CStr, former: Owner) -> Result<FileType, Errno> {
        let entry = statat(folder, name, AtFlags::SYMLINK_NOFOLLOW)?;
        if entry.st_uid == former.uid {
            let group = self.gid.filter(|_| entry.st_gid == former.gid).map(Gid::from_raw);
            chownat(folder, name, Some(Uid::from_raw(self.uid)), group, AtFlags::SYMLINK_NOFOLLOW)?;
        }
        Ok(FileType::from_raw_mode(entry.st_mode))
    }
}

fn lock_of(volume: &Path) -> Arc<Mutex<()>> {
    static LOCKS: Mutex<BTreeMap<PathBuf, Weak<Mutex<()>>>> = Mutex::new(BTreeMap::new());
    let mut locks = LOCKS.lock();
    locks.retain(|_, lock| lock.strong_count() > 0);

    let lock = locks.get(volume).and_then(Weak::upgrade).unwrap_or_default();
    locks.insert(volume.to_owned(), Arc::downgrade(&lock));
    lock
}

fn next_owner(top: BorrowedFd<'_>) -> Option<Owner> {
    let mut value = [0; 32];
    let length = fgetxattr(top, NEXT_OWNER_ATTRIBUTE, &mut value[..]).ok()?;
    let (uid, gid) = str::from_utf8(&value[..length]).ok()?.split_once(':')?;
    Some(Owner { uid: uid.parse().ok()?, gid: gid.parse().ok()? })
}

fn set_next_owner(top: BorrowedFd<'_>, Owner { uid, gid }: Owner) -> io::Result<()> {
    match fsetxattr(top, NEXT_OWNER_ATTRIBUTE, format!("{uid}:{gid}").as_bytes(), XattrFlags::empty()) {
        // A volume that is full, or has no attributes, must still change its user.
        Ok(()) | Err(Errno::NOTSUP | Errno::NOSPC | Errno::DQUOT) => Ok(()),
        Err(err) => Err(err.into()),
    }
}

fn clear_next_owner(top: BorrowedFd<'_>) -> io::Result<()> {
    if next_owner(top).is_some() {
        fremovexattr(top, NEXT_OWNER_ATTRIBUTE)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, lchown, symlink};

    use super::*;

    /// Returns a folder with a volume of the user 1000, and with a file of that user outside of the volume.
    fn used_volume() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for folder in ["volume/uploads", "outside"] {
            std::fs::create_dir_all(path(folder)).unwrap();
            std::fs::write(path(folder).join("file"), "").unwrap();
        }
        std::fs::write(path("volume/foreign"), "").unwrap();
        symlink(path("outside"), path("volume/link")).unwrap();

        for name in OWN_FILES.into_iter().chain(["outside", "outside/file"]) {
            lchown(path(name), Some(1000), Some(1000)).unwrap();
        }
        lchown(path("volume/foreign"), Some(33), Some(33)).unwrap();
        root
    }

    const OWN_FILES: [&str; 4] = ["volume", "volume/uploads", "volume/uploads/file", "volume/link"];

    fn start_job(root: &Path, user: u32, is_of_formation: bool) -> io::Result<()> {
        let mut job = Job::default();
        (job.config.uid, job.config.gid) = (Some(user), Some(user));
        job.metadata.insert(metadata::FORMATION.to_owned(), is_of_formation.to_string());
        VolumeUser::of(&job).map_or(Ok(()), |user| user.take_over(&root.join("volume")))
    }

    #[track_caller]
    fn assert_owner(root: &Path, names: &[&str], user: u32) {
        for name in names {
            let file = root.join(name).symlink_metadata().unwrap();
            assert_eq!((file.uid(), file.gid()), (user, user), "{name}");
        }
    }

    #[test]
    fn an_image_changes_its_user_and_is_rolled_back() {
        let root = used_volume();
        for user in [1001, 1000] {
            start_job(root.path(), user, true).unwrap();

            assert_owner(root.path(), &OWN_FILES, user);
            assert_owner(root.path(), &["volume/foreign"], 33);
            assert_owner(root.path(), &["outside", "outside/file"], 1000);
        }
    }

    #[test]
    fn a_change_of_the_user_fails_halfway_and_is_rolled_back() {
        let root = used_volume();
        let nested = format!("volume/uploads{}", "/d".repeat(MAX_DEPTH + 1));
        std::fs::create_dir_all(root.path().join(nested)).unwrap();
        start_job(root.path(), 1001, true).unwrap_err();
        assert_owner(root.path(), &["volume/uploads"], 1001);

        start_job(root.path(), 1000, true).unwrap();

        assert_owner(root.path(), &OWN_FILES, 1000);
        assert_owner(root.path(), &["volume/foreign"], 33);
    }

    #[test]
    fn a_one_off_job_and_an_image_that_starts_as_root_change_no_owner() {
        let root = used_volume();
        start_job(root.path(), 1001, false).unwrap();
        start_job(root.path(), 0, true).unwrap();
        assert_owner(root.path(), &OWN_FILES, 1000);
    }
}
