//! JSON files that are replaced atomically.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use flynn_durable::{AtomicFile, sync_parent};
use serde::de::DeserializeOwned;
use tracing::error;

/// A file modified this recently may change again without getting a new timestamp.
const MTIME_MARGIN: Duration = Duration::from_millis(500);
/// An older temporary file was left by a crash.
const TEMP_FILE_MAX_AGE: Duration = Duration::from_secs(3600);
/// Longest file in bytes; a chain with its key has a few thousand.
const MAX_BYTES: u64 = 4 << 20;

/// Metadata that changes when a file or directory does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    inode: u64,
    bytes: u64,
    modified: (i64, i64),
    recent: bool,
}

impl Stamp {
    pub(super) fn of(path: &Path) -> io::Result<Self> {
        fs::metadata(path).map(|metadata| Self::from(&metadata))
    }

    /// Whether it may change without another stamp.
    pub(super) fn is_recent(&self) -> bool {
        self.recent
    }
}

impl From<&fs::Metadata> for Stamp {
    fn from(metadata: &fs::Metadata) -> Self {
        let age = metadata.modified().ok().map(|modified| SystemTime::now().duration_since(modified));
        Self {
            inode: metadata.ino(),
            bytes: metadata.len(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            // This includes timestamps in the future.
            recent: !matches!(age, Some(Ok(age)) if age > MTIME_MARGIN),
        }
    }
}

/// The records of a directory as last read.
pub(super) struct Cache<T> {
    cached: BTreeMap<OsString, (Stamp, Arc<T>)>,
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self { cached: BTreeMap::new() }
    }
}

impl<T: DeserializeOwned> Cache<T> {
    /// Returns all records. A corrupt one is moved aside and logged.
    pub(super) fn read(&mut self, dir: &Path) -> io::Result<Vec<Arc<T>>> {
        let mut now = BTreeMap::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            if !is_record(&name) {
                continue;
            }
            let stamp = match entry.metadata() {
                Ok(metadata) => Stamp::from(&metadata),
                Err(err) if err.kind() == io::ErrorKind::NotFound => continue,
                Err(err) => return Err(err),
            };
            let cached = self.cached.remove(&name).filter(|(cached, _)| *cached == stamp && !stamp.recent);
            let record = match cached {
                Some((_, record)) => Some(record),
                None => read(&entry.path())?.map(Arc::new),
            };
            now.extend(record.map(|record| (name, (stamp, record))));
        }
        self.cached = now;
        Ok(self.cached.values().map(|(_, record)| Arc::clone(record)).collect())
    }
}

fn is_record(name: &OsString) -> bool {
    name.to_str().is_some_and(|name| !name.starts_with('.') && name.ends_with(".json"))
}

/// Reads a record. Returns `None` if it is missing, or if it is corrupt and has been moved aside.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::metadata(path).map(|metadata| metadata.len()) {
        Ok(bytes) if bytes > MAX_BYTES => return quarantine(path, "it is too long").map(|()| None),
        Ok(_) => {}
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(err) => return Err(err),
    }
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(err) => return Err(err),
    };
    match serde_json::from_slice(&text) {
        Ok(record) => Ok(Some(record)),
        Err(err) => quarantine(path, &err.to_string()).map(|()| None),
    }
}

fn quarantine(path: &Path, reason: &str) -> io::Result<()> {
    let aside = path.with_extension("damaged");
    error!(path = %path.display(), reason, aside = %aside.display(), "moved a corrupt file aside; it will be recreated");
    match fs::rename(path, aside) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(err),
        _ => Ok(()),
    }
}

/// Creates a directory that only its owner can enter.
pub(super) fn create_dir(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Writes a file that only its owner reads. After a crash there is the old or the new one.
pub(super) fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    AtomicFile::new(path).private().concurrent().write(content)
}

/// Removes a file durably. Succeeds if it is missing.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(err),
        _ => sync_parent(path),
    }
}

/// Locks a file until the handle is dropped. Returns `None` if it is already locked.
pub(super) fn lock(path: &Path) -> io::Result<Option<File>> {
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(err)) => Err(err),
    }
}

/// Removes old temporary files left by killed processes. In the directories named in `per_process`, it also removes old
/// records, whose processes have exited.
pub(super) fn remove_leftovers(dirs: impl IntoIterator<Item = PathBuf>, per_process: &[&str]) {
    for dir in dirs {
        let per_process = per_process.iter().any(|name| dir.ends_with(name));
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let unfinished = entry.file_name().to_str().is_some_and(|name| name.starts_with('.'));
            let age = entry.metadata().and_then(|metadata| metadata.modified()).map(|time| time.elapsed());
            if (unfinished || per_process) && matches!(age, Ok(Ok(age)) if age > TEMP_FILE_MAX_AGE) {
                let _ = fs::remove_file(entry.path()); // the next lease holder retries
            }
        }
    }
}
