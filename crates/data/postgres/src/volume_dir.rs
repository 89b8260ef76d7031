//! The peer's volume: its lock, the data directory, and crash-safe replacement of the database.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use flynn_durable::{AtomicFile, PendingFile};

use crate::account::Account;

/// Why a volume cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum VolumeDirError {
    #[error("use {}", path.display())]
    Io {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("{} is used by another process: stop it, or wait until it exits", path.display())]
    Busy { path: PathBuf },
}

/// The volume's root directory, exclusively locked.
#[derive(Clone, Debug)]
pub(crate) struct VolumeDir {
    root: PathBuf,
    account: Option<Account>,
    lock: Arc<File>,
}

/// The current data directory.
const DATABASE: &str = "db";
/// A database that is being created or copied.
const STAGING: &str = "db.draft";
/// A complete database that is about to replace [`DATABASE`].
const NEXT: &str = "db.next";
/// Records that the volume had a database, so that a missing one is detected as lost.
const MARKER: &str = "has_database";
const LOCK: &str = "lock";
/// Makes a server a standby when it starts.
const STANDBY: &str = "standby.signal";

impl VolumeDir {
    /// Locks a volume, and completes or discards a replacement that the previous peer left unfinished.
    pub(crate) fn open(root: &Path, account: Option<Account>) -> Result<Self, VolumeDirError> {
        let failed = |err| VolumeDirError::Io { path: root.to_owned(), err };
        fs::create_dir_all(root).map_err(failed)?;
        let lock = File::create(root.join(LOCK)).map_err(failed)?;
        if rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive).is_err() {
            return Err(VolumeDirError::Busy { path: root.to_owned() });
        }
        if let Some(account) = account {
            account.chown_recursive(root).map_err(failed)?;
        }
        fs::set_permissions(root, fs::Permissions::from_mode(0o700)).map_err(failed)?;
        let volume_dir = Self { root: root.to_owned(), account, lock: Arc::new(lock) };
        volume_dir.finish_install().map_err(failed)?;
        volume_dir.remove_staging_dir().map_err(failed)?;
        if volume_dir.has_database() {
            volume_dir.write_marker().map_err(failed)?; // the Go implementation wrote no marker
        }
        Ok(volume_dir)
    }

    /// Bytes that can still be written.
    pub(crate) fn free_bytes(&self) -> io::Result<u64> {
        let space = rustix::fs::statvfs(&self.root)?;
        Ok(space.f_bavail.saturating_mul(space.f_frsize))
    }

    /// The server inherits this lock, because it may outlive its peer.
    pub(crate) fn lock(&self) -> &Arc<File> {
        &self.lock
    }

    pub(crate) fn database(&self) -> PathBuf {
        self.root.join(DATABASE)
    }

    pub(crate) fn staging_dir(&self) -> PathBuf {
        self.root.join(STAGING)
    }

    /// Whether there is a database now.
    pub(crate) fn has_database(&self) -> bool {
        self.database().join("PG_VERSION").exists()
    }

    /// Returns the major version that wrote the database.
    pub(crate) fn version(&self) -> Option<u32> {
        fs::read_to_string(self.database().join("PG_VERSION")).ok()?.trim().parse().ok()
    }

    /// Whether there ever was one.
    pub(crate) fn had_database(&self) -> bool {
        self.root.join(MARKER).exists()
    }

    /// Whether the database starts as a standby.
    pub(crate) fn is_standby(&self) -> bool {
        self.database().join(STANDBY).exists()
    }

    pub(crate) fn make_standby(&self) -> io::Result<()> {
        self.write(&self.database().join(STANDBY), "")
    }

    /// Removes an unfinished database.
    pub(crate) fn remove_staging_dir(&self) -> io::Result<()> {
        remove(&self.staging_dir())
    }

    /// Replaces the database with the completed staging directory, optionally as a standby. Deletes the old database.
    pub(crate) fn install(&self, standby: bool) -> io::Result<()> {
        if standby {
            self.write(&self.staging_dir().join(STANDBY), "")?;
        }
        self.write_marker()?;
        fs::rename(self.staging_dir(), self.root.join(NEXT))?;
        self.sync()?;
        self.finish_install()
    }

    /// Completes an [`Self::install`], no matter where it was interrupted.
    fn finish_install(&self) -> io::Result<()> {
        let next = self.root.join(NEXT);
        if next.exists() {
            remove(&self.database())?;
            fs::rename(next, self.database())?;
            self.sync()?;
        }
        Ok(())
    }

    fn write_marker(&self) -> io::Result<()> {
        if !self.had_database() {
            self.write(&self.root.join(MARKER), "")?;
        }
        Ok(())
    }

    /// Atomically writes a file owned by the server's account.
    pub(crate) fn write(&self, path: &Path, text: &str) -> io::Result<()> {
        self.start_writing(path, text)?.commit()
    }

    /// Like [`Self::write`], but a power cut may damage the file.
    pub(crate) fn write_unsynced(&self, path: &Path, text: &str) -> io::Result<()> {
        self.start_writing(path, text)?.commit_unsynced()
    }

    fn start_writing(&self, path: &Path, text: &str) -> io::Result<PendingFile> {
        use std::io::Write as _;
        let pending = AtomicFile::new(path).private().start()?;
        if let Some(account) = self.account {
            account.chown(pending.as_file())?;
        }
        pending.as_file().write_all(text.as_bytes())?;
        Ok(pending)
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.root)?.sync_all()
    }
}

fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(err),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn database(path: &Path, text: &str) {
        fs::create_dir_all(path).unwrap();
        fs::write(path.join("PG_VERSION"), text).unwrap();
    }

    #[test]
    fn an_interrupted_replacement_is_completed_or_discarded() {
        let volume = tempfile::tempdir().unwrap();
        let open = || VolumeDir::open(volume.path(), None).unwrap();
        let version = |volume_dir: &VolumeDir| fs::read_to_string(volume_dir.database().join("PG_VERSION")).unwrap();
        let volume_dir = open();
        assert!(!volume_dir.has_database() && !volume_dir.had_database());
        database(&volume_dir.staging_dir(), "1");
        drop(volume_dir);
        let volume_dir = open();
        assert!(!volume_dir.staging_dir().exists() && !volume_dir.had_database(), "an unfinished one is nothing");

        database(&volume_dir.staging_dir(), "1");
        volume_dir.install(false).unwrap();
        assert!(volume_dir.has_database() && volume_dir.had_database() && !volume_dir.is_standby());
        database(&volume_dir.staging_dir(), "2");
        volume_dir.install(true).unwrap();
        assert_eq!((version(&volume_dir).as_str(), volume_dir.is_standby()), ("2", true));
        drop(volume_dir);

        for old in [true, false] {
            database(&volume.path().join(NEXT), "3");
            if !old {
                fs::remove_dir_all(volume.path().join(DATABASE)).unwrap();
            }
            let volume_dir = open();
            assert_eq!((version(&volume_dir).as_str(), volume.path().join(NEXT).exists()), ("3", false));
        }
        let volume_dir = open();
        fs::remove_dir_all(volume_dir.database()).unwrap();
        assert!(!volume_dir.has_database() && volume_dir.had_database(), "it was lost");
    }

    #[test]
    fn a_volume_has_one_user() {
        let volume = tempfile::tempdir().unwrap();
        let first = VolumeDir::open(volume.path(), None).unwrap();
        assert!(matches!(VolumeDir::open(volume.path(), None), Err(VolumeDirError::Busy { .. })));
        drop(first);
        VolumeDir::open(volume.path(), None).unwrap();
    }
}
