//! The files of a volume for a backup, in one format for all providers, and the backups that this host keeps.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use flynn_durable::AtomicFile;
use flynn_types::id::is_path_safe;

use super::VolumeManager;
use crate::error::VolumeError;
use crate::provider::ProviderKind;
use crate::stream::receive::Receiver;
use crate::stream::send::send_live;

/// Backups take at most a tenth of the disk, and leave a tenth of it free.
const DISK_SHARE: u64 = 10;

impl VolumeManager {
    /// Writes a volume's files, from a snapshot if that costs no copy.
    pub async fn export(&self, id: &str, mut output: impl Write + Send + 'static) -> Result<(), VolumeError> {
        let provider = self.inner.provider(&self.inner.usable(id)?.record.provider)?;
        let snapshot = match provider.kind() {
            ProviderKind::Zfs { .. } => Some(self.snapshot(id).await?.id),
            ProviderKind::Dir { .. } => None,
        };

        let (this, source) = (self.clone(), snapshot.clone().unwrap_or_else(|| id.to_owned()));
        let sent = flynn_tasks::blocking(move || {
            let _lock = this.inner.lock_shared(&source, "it is being backed up")?;
            Ok(send_live(&this.mount_path(&source)?, &mut output)?)
        });
        let sent = sent.await.map_err(|_| VolumeError::Stopped)?;

        if let Some(snapshot) = snapshot {
            self.destroy(&snapshot).await?;
        }
        sent
    }

    /// Fills a new volume with what [`Self::export`] wrote. After an error, the volume must be destroyed.
    pub async fn import(&self, id: &str, mut input: impl Read + Send + 'static) -> Result<(), VolumeError> {
        let (this, id) = (self.clone(), id.to_owned());
        let received = flynn_tasks::blocking(move || {
            let _lock = this.inner.lock_exclusive(&id, "it is being restored")?;
            let path = this.mount_path(&id)?;
            Receiver::open(&mut input)?.apply(&path)?;

            io::copy(&mut input, &mut io::sink()).map_err(VolumeError::io("receive", &path))?;
            File::open(&path).and_then(|dir| Ok(rustix::fs::syncfs(dir)?)).map_err(VolumeError::io("sync", &path))
        });
        received.await.map_err(|_| VolumeError::Stopped)?
    }

    /// Returns the file of a backup on this host. It has a folder of its own, which takes an unfinished file with it.
    pub fn backup_path(&self, id: &str) -> io::Result<PathBuf> {
        if !is_path_safe(id) {
            return Err(io::ErrorKind::InvalidFilename.into());
        }
        Ok(self.inner.root.join("backups").join(id).join("cluster.tar"))
    }

    /// Returns the size that one more backup may have. Blocks.
    pub fn room_for_backup(&self) -> io::Result<u64> {
        let disk = rustix::fs::statvfs(&self.inner.root)?;
        let (share, free) = (disk.f_blocks * disk.f_frsize / DISK_SHARE, disk.f_bavail * disk.f_frsize);

        let files = entries(&self.inner.root.join("backups")).flat_map(|folder| entries(&folder));
        let used: u64 = files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum();
        Ok(share.saturating_sub(used).min(free.saturating_sub(share)))
    }

    /// Blocks.
    pub fn store_backup(&self, id: &str, mut input: impl Read) -> io::Result<()> {
        let (path, room) = (self.backup_path(id)?, self.room_for_backup()?);
        let folder = path.with_file_name("");
        fs::create_dir_all(&folder)?;

        AtomicFile::new(&path).private().write_with(|file| {
            io::copy(&mut input.by_ref().take(room), file)?;
            if input.read(&mut [0])? > 0 { Err(io::ErrorKind::QuotaExceeded.into()) } else { Ok(()) }
        })?;
        folder.ancestors().take(2).try_for_each(flynn_durable::sync_parent)
    }

    /// Succeeds if there is no such backup. Blocks.
    pub fn delete_backup(&self, id: &str) -> io::Result<()> {
        match fs::remove_dir_all(self.backup_path(id)?.with_file_name("")) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}
