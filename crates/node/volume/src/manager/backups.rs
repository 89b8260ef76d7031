//! The files of a volume for a backup, in the same formats for all providers, and the backups that this host keeps.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use flynn_durable::AtomicFile;
use flynn_types::id::is_path_safe;
use rustix::process::{Resource, getrlimit};
use tracing::warn;

use super::VolumeManager;
use crate::error::VolumeError;
use crate::provider::ProviderKind;
use crate::record::VolumeRecord;
use crate::stream;
use crate::stream::capture::{Capture, VolumeUsers};
use crate::stream::receive::Receiver;
use crate::stream::set_aside::Storage;

/// Backups take at most a tenth of the disk, and leave a tenth of it free.
const DISK_SHARE: u64 = 10;
const MAX_DESCRIPTORS: usize = 100_000;
/// Begins the name of a snapshot that exists only during an export.
const EXPORT_PREFIX: &str = "export-";

/// Says whether an export fails if it cannot send the files as they were at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exactness {
    Required,
    /// Files that cannot be sent as they were are sent as they are when their turn comes.
    Preferred,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExportFormat {
    /// Flynn's own format, which [`VolumeManager::import`] reads.
    Stream,
    /// A standard tar file. [`crate::to_stream`] converts it for an import.
    Tar,
}

/// Returns how many files all backups together may keep open. The daemon needs most descriptors for other work.
pub(super) fn descriptor_limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit / 4).ok());
    limit.map_or(MAX_DESCRIPTORS, |limit| limit.min(MAX_DESCRIPTORS))
}

/// Whether the record is the snapshot of an export. One that outlives its daemon would occupy the pool for good.
pub(super) fn is_export_snapshot(record: &VolumeRecord) -> bool {
    record.snapshot.as_ref().is_some_and(|of| of.name.starts_with(EXPORT_PREFIX))
}

impl VolumeManager {
    /// Writes a volume's files as they were at one moment: from a snapshot on ZFS, and otherwise with a short pause of
    /// the volume's `users`.
    pub async fn export(
        &self,
        id: &str,
        users: impl VolumeUsers + Send + 'static,
        exactness: Exactness,
        format: ExportFormat,
        mut output: impl Write + Send + 'static,
    ) -> Result<(), VolumeError> {
        let kind = self.inner.provider(&self.inner.usable(id)?.record.provider)?.kind();
        let snapshot = match kind {
            ProviderKind::Zfs { .. } => Some(self.snapshot_with_prefix(id, EXPORT_PREFIX).await?.id),
            ProviderKind::Dir { .. } => None,
        };

        let (this, source) = (self.clone(), snapshot.clone().unwrap_or_else(|| id.to_owned()));
        let sent = flynn_tasks::blocking(move || {
            let _lock = this.inner.lock_shared(&source, "it is being backed up")?;
            let root = this.mount_path(&source)?;
            let ProviderKind::Dir { path } = kind else {
                return Ok(Capture::live(&root)?.send(Exactness::Preferred, format, &mut output)?);
            };

            let storage = Storage { temp_dir: path.join("tmp"), descriptors: this.inner.backup_descriptors.clone() };
            let capture = match Capture::exact(&root, &users, &storage) {
                Err(err) if exactness == Exactness::Preferred => {
                    warn!(volume = %source, error = %err, "backing up the live files of a volume");
                    Capture::live(&root)?
                }
                capture => capture?,
            };
            Ok(capture.send(exactness, format, &mut output)?)
        });
        let sent = sent.await.map_err(|_| VolumeError::Stopped)?;

        if let Some(snapshot) = snapshot {
            self.destroy(&snapshot).await?;
        }
        sent
    }

    /// Returns the room that a volume's files take. It reads every directory.
    pub async fn used_bytes(&self, id: &str) -> Result<u64, VolumeError> {
        let root = self.mount_path(id)?;
        let counted = flynn_tasks::blocking(move || stream::used_bytes(&root));
        Ok(counted.await.map_err(|_| VolumeError::Stopped)??)
    }

    /// Fills a new volume with a stream of [`Self::export`]. After an error, the volume must be destroyed.
    pub async fn import(&self, id: &str, mut input: impl Read + Send + 'static) -> Result<(), VolumeError> {
        let (this, id) = (self.clone(), id.to_owned());
        let received = flynn_tasks::blocking(move || {
            let _lock = this.inner.lock_exclusive(&id, "it is being restored")?;
            let record = this.inner.usable(&id)?.record;
            let provider = this.inner.provider(&record.provider)?;
            let path = provider.path(&record);

            provider.begin_import(&record)?;
            Receiver::open(&mut input)?.apply(&path)?;

            io::copy(&mut input, &mut io::sink()).map_err(VolumeError::io("receive", &path))?;
            File::open(&path).and_then(|dir| Ok(rustix::fs::syncfs(dir)?)).map_err(VolumeError::io("sync", &path))?;
            provider.finish_import(&record)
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
        // Reserved blocks are no part of the disk's size, as in df(1) and in the status.
        let usable_blocks = disk.f_blocks - disk.f_bfree + disk.f_bavail;
        let (share, free) = (usable_blocks * disk.f_frsize / DISK_SHARE, disk.f_bavail * disk.f_frsize);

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
