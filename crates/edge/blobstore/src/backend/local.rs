//! Stores blobs as files on a volume: `<directory>/<two digits>/<id>`.
//!
//! A blob is written under a temporary name, synced, and renamed, so a file with its final name is complete even after
//! a power cut. Blobs never change, so a copy is a hard link.

use std::collections::HashSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSliceMut, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use flynn_durable::sync_parent;
use flynn_http::FilePart;
use rustix::buffer::spare_capacity;
use rustix::io::{Errno, ReadWriteFlags};
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::CHUNK_SIZE;
use crate::error::Error;

/// A background sync starts after this many bytes, which shortens the final sync.
const SYNC_AFTER_BYTES: usize = 32 * 1024 * 1024;
/// File extension of blobs that are being written.
const UNFINISHED: &str = "unfinished";

/// A directory of blobs. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Local {
    directory: Arc<Path>,
}

/// A blob that is being written. Dropping it before [`Writer::finish`] discards the data.
#[derive(Debug)]
pub(crate) struct Writer {
    local: Local,
    object: Uuid,
    file: Arc<File>,
    /// Bytes since the last sync started.
    unsynced: usize,
    syncing: Option<JoinHandle<io::Result<()>>>,
    finished: bool,
}

/// An open blob. It stays readable after it is removed.
#[derive(Debug)]
pub(crate) struct Reader {
    object: Uuid,
    file: Arc<File>,
    /// The chunk at this offset, which is read from the disk while the one before it is sent.
    read_ahead: Option<(u64, JoinHandle<io::Result<Bytes>>)>,
}

impl Local {
    /// Creates the directory if it is missing.
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        Ok(Self { directory: directory.into() })
    }

    /// Starts writing a blob.
    pub(crate) async fn create(&self, object: Uuid) -> Result<Writer, Error> {
        let local = self.clone();
        blob_io(object, move || {
            let path = local.unfinished(object);
            if let Some(directory) = path.parent() {
                create_dir_durably(directory)?;
            }
            let file = OpenOptions::new().write(true).create_new(true).open(path)?;
            Ok(Writer { local, object, file: Arc::new(file), unsynced: 0, syncing: None, finished: false })
        })
        .await
    }

    pub(crate) async fn read(&self, object: Uuid) -> Result<Reader, Error> {
        let path = self.path(object);
        blob_io(object, move || Ok(Reader { object, file: Arc::new(File::open(path)?), read_ahead: None })).await
    }

    /// Copies a blob by a hard link.
    pub(crate) async fn copy(&self, object: Uuid, copy: Uuid) -> Result<(), Error> {
        let local = self.clone();
        blob_io(object, move || {
            let path = local.path(copy);
            let directory = path.parent().map(Path::to_owned).unwrap_or_default();
            create_dir_durably(&directory)?;
            fs::hard_link(local.path(object), &path)?;
            sync_parent(&path)
        })
        .await
    }

    /// Removes a complete or partial blob. Succeeds if it does not exist.
    pub(crate) async fn remove(&self, object: Uuid) -> Result<(), Error> {
        // This order leaves nothing behind if the file is renamed concurrently.
        let paths = [self.unfinished(object), self.path(object)];
        blob_io(object, move || {
            paths.into_iter().try_for_each(|path| match fs::remove_file(path) {
                Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            })
        })
        .await
    }

    /// Lists the complete blobs.
    pub(crate) fn list(&self) -> io::Result<HashSet<Uuid>> {
        let id = |path: PathBuf| path.file_name()?.to_str()?.parse().ok();
        Ok(self.entries()?.into_iter().filter_map(id).collect())
    }

    /// Removes the partial files of a process that exited mid-write. Must not run concurrently with writes.
    pub(crate) fn remove_unfinished(&self) -> io::Result<()> {
        let is_unfinished = |path: &PathBuf| path.extension().is_some_and(|extension| extension == UNFINISHED);
        self.entries()?.into_iter().filter(is_unfinished).try_for_each(fs::remove_file)
    }

    /// Whether the complete blob exists.
    pub(crate) fn has(&self, object: Uuid) -> bool {
        self.path(object).exists()
    }

    fn entries(&self) -> io::Result<Vec<PathBuf>> {
        let mut entries = Vec::new();
        for directory in fs::read_dir(&self.directory)? {
            for entry in fs::read_dir(directory?.path())? {
                entries.push(entry?.path());
            }
        }
        Ok(entries)
    }

    fn path(&self, object: Uuid) -> PathBuf {
        let name = object.to_string();
        self.directory.join(name.get(..2).unwrap_or_default()).join(name)
    }

    fn unfinished(&self, object: Uuid) -> PathBuf {
        self.path(object).with_extension(UNFINISHED)
    }
}

impl Writer {
    pub(crate) async fn write(&mut self, chunk: Bytes) -> Result<(), Error> {
        let file = Arc::clone(&self.file);
        let length = chunk.len();
        blob_io(self.object, move || (&*file).write_all(&chunk)).await?;
        self.unsynced += length;
        if self.unsynced >= SYNC_AFTER_BYTES && self.syncing.as_ref().is_none_or(JoinHandle::is_finished) {
            self.wait_for_sync().await?;
            let file = Arc::clone(&self.file);
            (self.unsynced, self.syncing) = (0, Some(tokio::task::spawn_blocking(move || file.sync_data())));
        }
        Ok(())
    }

    /// Waits for the background sync. The kernel reports each write error only once, so every result must be checked.
    async fn wait_for_sync(&mut self) -> Result<(), Error> {
        match self.syncing.take() {
            Some(syncing) => join_blob_io(self.object, syncing).await,
            None => Ok(()),
        }
    }

    /// Makes the blob durable under its final name.
    pub(crate) async fn finish(mut self) -> Result<(), Error> {
        self.wait_for_sync().await?;
        let local = self.local.clone();
        let object = self.object;
        let file = Arc::clone(&self.file);
        blob_io(object, move || {
            file.sync_all()?;
            let path = local.path(object);
            fs::rename(local.unfinished(object), &path)?;
            sync_parent(&path)
        })
        .await?;
        self.finished = true;
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if !self.finished {
            // Blocks only briefly, and `drop` cannot await.
            let _ = fs::remove_file(self.local.unfinished(self.object));
        }
    }
}

impl Reader {
    pub(crate) fn size(&self) -> Result<u64, Error> {
        let metadata = self.file.metadata().map_err(|err| Error::Content { object: self.object.to_string(), err })?;
        Ok(metadata.len())
    }

    /// Reads up to `length` bytes, at most one chunk; empty only at the end. Sequential reads are fast.
    pub(crate) async fn read(&mut self, offset: u64, length: usize) -> Result<Bytes, Error> {
        let start_read = |offset, length: usize| {
            let file = Arc::clone(&self.file);
            let length = length.min(CHUNK_SIZE);
            tokio::task::spawn_blocking(move || read_chunk(&file, offset, length))
        };
        let task = match self.read_ahead.take() {
            Some((at, task)) if at == offset => task,
            _ => start_read(offset, length),
        };
        let mut chunk = join_blob_io(self.object, task).await?;
        chunk.truncate(length);
        if !chunk.is_empty() && chunk.len() < length {
            let next = offset + chunk.len() as u64;
            self.read_ahead = Some((next, start_read(next, length - chunk.len())));
        }
        Ok(chunk)
    }

    /// Returns a range of up to `length` bytes, at most one chunk, if it is known to be in the page cache.
    pub(crate) fn part(&self, offset: u64, length: usize) -> Option<FilePart> {
        let part = FilePart { file: Arc::clone(&self.file), offset, length: length.min(CHUNK_SIZE) };
        let last = (offset + part.length as u64).checked_sub(1)?;
        let is_cached = |at| {
            let mut byte = [0];
            let byte = &mut [IoSliceMut::new(&mut byte)];
            rustix::io::preadv2(&self.file, byte, at, ReadWriteFlags::NOWAIT) == Ok(1)
        };
        // If the first and the last byte are cached, the bytes between them nearly always are.
        (self.read_ahead.is_none() && is_cached(offset) && is_cached(last)).then_some(part)
    }
}

fn read_chunk(file: &File, offset: u64, length: usize) -> io::Result<Bytes> {
    let mut chunk = Vec::with_capacity(length);
    while chunk.len() < length {
        let at = offset + chunk.len() as u64;
        match rustix::io::pread(file, spare_capacity(&mut chunk), at) {
            Ok(0) => break,
            Ok(_) | Err(Errno::INTR) => {}
            Err(err) => return Err(err.into()),
        }
    }
    chunk.truncate(length);
    Ok(chunk.into())
}

/// Creates a directory that survives a power cut.
fn create_dir_durably(directory: &Path) -> io::Result<()> {
    if !directory.is_dir() {
        fs::create_dir_all(directory)?;
        sync_parent(directory)?;
    }
    Ok(())
}

async fn blob_io<T: Send + 'static>(
    object: Uuid,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let result = flynn_tasks::blocking(work).await.unwrap_or_else(Err);
    result.map_err(|err| Error::Content { object: object.to_string(), err })
}

async fn join_blob_io<T>(object: Uuid, work: JoinHandle<io::Result<T>>) -> Result<T, Error> {
    let result = work.await.unwrap_or_else(|err| Err(io::Error::other(err)));
    result.map_err(|err| Error::Content { object: object.to_string(), err })
}
