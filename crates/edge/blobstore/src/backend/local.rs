//! Contents as files in a folder, which a volume keeps: `<folder>/<two digits>/<id>`.
//!
//! A content is written under another name, synced, and then renamed, so that what has its name is whole, also after a
//! loss of power. Contents never change; a copy is a second link to the same content.

use std::collections::HashSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSliceMut, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use flynn_http::FilePart;
use rustix::buffer::spare_capacity;
use rustix::io::{Errno, ReadWriteFlags};
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::PIECE;
use crate::error::Error;

/// After this many bytes the disk begins to write, while more come: not all is left to the end.
const SYNCED: usize = 32 * 1024 * 1024;
/// End of the names of contents that are being written.
const UNFINISHED: &str = "unfinished";

/// A folder of contents. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Local {
    folder: Arc<Path>,
}

/// A content that is being written; without [`Writing::finish`], nothing of it stays.
#[derive(Debug)]
pub(crate) struct Writing {
    local: Local,
    object: Uuid,
    file: Arc<File>,
    /// Bytes since the last sync began.
    unsynced: usize,
    syncing: Option<JoinHandle<io::Result<()>>>,
    finished: bool,
}

/// A content that can be read, also after it was removed.
#[derive(Debug)]
pub(crate) struct Reading {
    object: Uuid,
    file: Arc<File>,
    /// The piece at this offset, which is read from the disk while the one before it is sent.
    ahead: Option<(u64, JoinHandle<io::Result<Bytes>>)>,
}

impl Local {
    /// Makes the folder.
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        fs::create_dir_all(folder)?;
        Ok(Self { folder: folder.into() })
    }

    /// Begins a content.
    pub(crate) async fn create(&self, object: Uuid) -> Result<Writing, Error> {
        let local = self.clone();
        blocking(object, move || {
            let path = local.unfinished(object);
            if let Some(folder) = path.parent() {
                make(folder)?;
            }
            let file = OpenOptions::new().write(true).create_new(true).open(path)?;
            Ok(Writing { local, object, file: Arc::new(file), unsynced: 0, syncing: None, finished: false })
        })
        .await
    }

    pub(crate) async fn read(&self, object: Uuid) -> Result<Reading, Error> {
        let path = self.path(object);
        blocking(object, move || Ok(Reading { object, file: Arc::new(File::open(path)?), ahead: None })).await
    }

    /// A second name for a content.
    pub(crate) async fn copy(&self, object: Uuid, copy: Uuid) -> Result<(), Error> {
        let local = self.clone();
        blocking(object, move || {
            let path = local.path(copy);
            let folder = path.parent().map(Path::to_owned).unwrap_or_default();
            make(&folder)?;
            fs::hard_link(local.path(object), &path)?;
            File::open(folder)?.sync_all()
        })
        .await
    }

    /// Removes a content, or what there is of one; nothing is no error.
    pub(crate) async fn remove(&self, object: Uuid) -> Result<(), Error> {
        // In this order, nothing is left when it gets its name just now.
        let paths = [self.unfinished(object), self.path(object)];
        blocking(object, move || {
            paths.into_iter().try_for_each(|path| match fs::remove_file(path) {
                Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            })
        })
        .await
    }

    /// Whole contents that are there.
    pub(crate) fn contents(&self) -> io::Result<HashSet<Uuid>> {
        let id = |path: PathBuf| path.file_name()?.to_str()?.parse().ok();
        Ok(self.entries()?.into_iter().filter_map(id).collect())
    }

    /// Removes what writes have left that broke off with their process. Nobody may write meanwhile.
    pub(crate) fn remove_unfinished(&self) -> io::Result<()> {
        let is_unfinished = |path: &PathBuf| path.extension().is_some_and(|extension| extension == UNFINISHED);
        self.entries()?.into_iter().filter(is_unfinished).try_for_each(fs::remove_file)
    }

    /// Whether a whole content is there.
    pub(crate) fn has(&self, object: Uuid) -> bool {
        self.path(object).exists()
    }

    fn entries(&self) -> io::Result<Vec<PathBuf>> {
        let mut entries = Vec::new();
        for folder in fs::read_dir(&self.folder)? {
            for entry in fs::read_dir(folder?.path())? {
                entries.push(entry?.path());
            }
        }
        Ok(entries)
    }

    fn path(&self, object: Uuid) -> PathBuf {
        let name = object.to_string();
        self.folder.join(name.get(..2).unwrap_or_default()).join(name)
    }

    fn unfinished(&self, object: Uuid) -> PathBuf {
        self.path(object).with_extension(UNFINISHED)
    }
}

impl Writing {
    pub(crate) async fn write(&mut self, piece: Bytes) -> Result<(), Error> {
        let (file, length) = (Arc::clone(&self.file), piece.len());
        blocking(self.object, move || (&*file).write_all(&piece)).await?;
        self.unsynced += length;
        if self.unsynced >= SYNCED && self.syncing.as_ref().is_none_or(JoinHandle::is_finished) {
            self.synced().await?;
            let file = Arc::clone(&self.file);
            (self.unsynced, self.syncing) = (0, Some(tokio::task::spawn_blocking(move || file.sync_data())));
        }
        Ok(())
    }

    /// Waits for the sync that has begun. Each failure is told only once: none may be missed.
    async fn synced(&mut self) -> Result<(), Error> {
        match self.syncing.take() {
            Some(syncing) => joined(self.object, syncing).await,
            None => Ok(()),
        }
    }

    /// Makes the content last.
    pub(crate) async fn finish(mut self) -> Result<(), Error> {
        self.synced().await?;
        let (local, object, file) = (self.local.clone(), self.object, Arc::clone(&self.file));
        blocking(object, move || {
            file.sync_all()?;
            let path = local.path(object);
            fs::rename(local.unfinished(object), &path)?;
            let folder = path.parent().map(Path::to_owned).unwrap_or_default();
            File::open(folder)?.sync_all()
        })
        .await?;
        self.finished = true;
        Ok(())
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        if !self.finished {
            // Quick, and nobody could wait for it here.
            let _ = fs::remove_file(self.local.unfinished(self.object));
        }
    }
}

impl Reading {
    pub(crate) fn size(&self) -> Result<u64, Error> {
        let metadata = self.file.metadata().map_err(|err| Error::Content { object: self.object.to_string(), err })?;
        Ok(metadata.len())
    }

    /// Up to `length` bytes, at most a piece; none only at the end. Quick when offsets follow each other.
    pub(crate) async fn read(&mut self, offset: u64, length: usize) -> Result<Bytes, Error> {
        let begin = |offset, length: usize| {
            let (file, length) = (Arc::clone(&self.file), length.min(PIECE));
            tokio::task::spawn_blocking(move || read_piece(&file, offset, length))
        };
        let reading = match self.ahead.take() {
            Some((at, reading)) if at == offset => reading,
            _ => begin(offset, length),
        };
        let mut piece = joined(self.object, reading).await?;
        piece.truncate(length);
        if !piece.is_empty() && piece.len() < length {
            let next = offset + piece.len() as u64;
            self.ahead = Some((next, begin(next, length - piece.len())));
        }
        Ok(piece)
    }

    /// Up to `length` bytes, at most a piece, that the kernel has in memory; nothing when it has not, or cannot tell.
    pub(crate) fn part(&self, offset: u64, length: usize) -> Option<FilePart> {
        let part = FilePart { file: Arc::clone(&self.file), offset, length: length.min(PIECE) };
        let last = (offset + part.length as u64).checked_sub(1)?;
        let there = |at| {
            let mut byte = [0];
            let byte = &mut [IoSliceMut::new(&mut byte)];
            rustix::io::preadv2(&self.file, byte, at, ReadWriteFlags::NOWAIT) == Ok(1)
        };
        // What lies between has come and goes with them, nearly always.
        (self.ahead.is_none() && there(offset) && there(last)).then_some(part)
    }
}

fn read_piece(file: &File, offset: u64, length: usize) -> io::Result<Bytes> {
    let mut piece = Vec::with_capacity(length);
    while piece.len() < length {
        let at = offset + piece.len() as u64;
        match rustix::io::pread(file, spare_capacity(&mut piece), at) {
            Ok(0) => break,
            Ok(_) | Err(Errno::INTR) => {}
            Err(err) => return Err(err.into()),
        }
    }
    piece.truncate(length);
    Ok(piece.into())
}

/// Makes a folder that is there after a loss of power, too.
fn make(folder: &Path) -> io::Result<()> {
    if !folder.is_dir() {
        fs::create_dir_all(folder)?;
        if let Some(parent) = folder.parent() {
            File::open(parent)?.sync_all()?;
        }
    }
    Ok(())
}

async fn blocking<T: Send + 'static>(
    object: Uuid,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    joined(object, tokio::task::spawn_blocking(work)).await
}

async fn joined<T>(object: Uuid, work: JoinHandle<io::Result<T>>) -> Result<T, Error> {
    let done = work.await.unwrap_or_else(|err| Err(io::Error::other(err)));
    done.map_err(|err| Error::Content { object: object.to_string(), err })
}
