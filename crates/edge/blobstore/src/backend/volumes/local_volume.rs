//! The volume of this instance: its identity, and the files on it.
//!
//! `<volume>/volume` has the id, and is locked by the instance that has the volume. `<volume>/contents` has the files.

use std::collections::HashSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use flynn_types::secret::Secret;
use rustix::fs::{FlockOperation, flock, statvfs};
use rustix::io::Errno;
use tokio::time::Instant;
use uuid::Uuid;

use super::super::local::Local;

/// How long the volume's previous owner may take to exit.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const LOCK_INTERVAL: Duration = Duration::from_millis(100);
/// New blobs leave a twentieth of the disk free, at most 1 GiB.
const RESERVE_SHARE: u64 = 20;
const MAX_RESERVE: u64 = 1 << 30;

#[derive(Debug)]
pub(super) struct LocalVolume {
    pub(super) id: Uuid,
    pub(super) host: String,
    pub(super) address: String,
    /// The bearer token that peers must send. Each instance generates its own and publishes it in the database.
    pub(super) key: Secret,
    pub(super) files: Local,
    directory: PathBuf,
    /// Held for as long as the volume is used.
    _lock: File,
}

impl LocalVolume {
    /// Opens the volume in a directory, and gives it an id when it is new. `host` and `address` say where it is.
    pub(super) async fn open(directory: &Path, host: Option<&str>, address: &str) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        // Without a mounted volume, the files would be lost with the container.
        if host.is_some() && directory.metadata()?.dev() == directory.join("..").metadata()?.dev() {
            let directory = directory.display();
            return Err(io::Error::other(format!(
                "{directory} is not a volume: the process type needs \"volumes\": [{{\"path\": \"{directory}\"}}]"
            )));
        }
        let path = directory.join("volume");
        let mut lock = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path)?;
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => break,
                Err(Errno::WOULDBLOCK | Errno::INTR) if Instant::now() < deadline => {}
                Err(Errno::WOULDBLOCK) => {
                    return Err(io::Error::other(format!("{} is used by another blob store", path.display())));
                }
                Err(err) => return Err(err.into()),
            }
            tokio::time::sleep(LOCK_INTERVAL).await;
        }
        let mut text = String::new();
        lock.read_to_string(&mut text)?;
        let id = match text.trim() {
            // Also empty after a power cut during the first start, when no blob has been written yet.
            "" => {
                let id = Uuid::new_v4();
                lock.write_all(format!("{id}\n").as_bytes())?;
                lock.sync_all()?;
                flynn_durable::sync_parent(&path)?;
                id
            }
            text => text
                .parse()
                .map_err(|_| io::Error::other(format!("{} does not contain a volume id: {text:?}", path.display())))?,
        };
        let files = Local::open(&directory.join("contents"))?;
        files.remove_unfinished()?;
        let key = Secret::new(format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple()));
        let host = host.map_or_else(|| id.to_string(), str::to_owned);
        Ok(Self { id, host, address: address.to_owned(), key, files, directory: directory.to_owned(), _lock: lock })
    }

    /// Returns the bytes available for new blobs.
    pub(super) fn free(&self) -> io::Result<u64> {
        let disk = statvfs(&self.directory)?;
        let (free, all) = (disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize);
        Ok(free.saturating_sub((all / RESERVE_SHARE).min(MAX_RESERVE)))
    }

    /// Lists the complete blobs.
    pub(super) async fn list(&self) -> io::Result<HashSet<Uuid>> {
        let files = self.files.clone();
        flynn_tasks::blocking(move || files.list()).await?
    }
}
