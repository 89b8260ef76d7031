//! Opening the store's file.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use flynn_durable::AtomicFile;
use redb::{Database, DatabaseError, Durability};

use super::log_store::{LogStore, Unflushed, decode, encode};
use super::writer::{LOG, METADATA, Writer, key, read_metadata, to_io};

/// Version of the tables.
const FORMAT: u32 = 1;
const COPY_BUFFER_BYTES: usize = 1 << 20;
/// redb caches every page that it writes, but only the end of the log is read again. The kernel caches the other pages.
const CACHE_BYTES: usize = 1 << 20;

/// An open store.
pub(super) struct Store {
    pub(super) log: LogStore,
    pub(super) node: u64,
    pub(super) thread: JoinHandle<()>,
}

/// Why the store could not be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    #[error("open {}", path.display())]
    Io {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    /// Another process holds the lock; it may be about to exit.
    #[error("{} is in use by another process", path.display())]
    InUse { path: PathBuf },
    #[error("{} has format {found}, this program knows {FORMAT}", path.display())]
    Newer { path: PathBuf, found: u32 },
}

/// How a store is opened after its last use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpenMode {
    InPlace,
    /// The last write failed. The page cache may hold data that is not on disk, and a later sync would not report that.
    /// So the file is rewritten before it is trusted.
    Rewrite,
}

impl OpenMode {
    /// Chooses the mode after a write error. A full disk has lost no data, and has no room for a copy.
    pub(super) fn after(failure: Option<io::ErrorKind>) -> Self {
        match failure {
            None | Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => Self::InPlace,
            Some(_) => Self::Rewrite,
        }
    }
}

/// Opens or creates the store. A damaged one is moved aside, and the node gets a new id, because a node that forgot its
/// votes must not vote again under the old id. Blocks.
pub(super) fn open(path: &Path, mode: OpenMode) -> Result<Store, OpenError> {
    let failed = |err| OpenError::Io { path: path.to_owned(), err };
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent).map_err(failed)?;
    }
    if mode == OpenMode::Rewrite {
        rewrite(path).map_err(failed)?;
    }
    let database = match open_database(path)? {
        Some(database) => database,
        None => {
            move_aside(path).map_err(failed)?;
            open_database(path)?.ok_or_else(|| failed(io::ErrorKind::InvalidData.into()))?
        }
    };
    let node = prepare(&database, path)?;
    let database = Arc::new(database);
    let unflushed = Unflushed::default();
    let queue = unflushed.clone();
    let (writer, thread) = Writer::start(database.clone(), move |indexes| queue.flushed(indexes)).map_err(failed)?;
    Ok(Store { log: LogStore::new(database, writer, unflushed), node, thread })
}

/// Returns `None` if the file is damaged.
fn open_database(path: &Path) -> Result<Option<Database>, OpenError> {
    let open = || {
        flynn_durable::make_private(path)?; // the controllers' instances hold their key
        Database::builder().set_cache_size(CACHE_BYTES).create(path)
    };
    // redb may panic on files that were torn by a loss of power
    let opened = catch_unwind(AssertUnwindSafe(open));
    let damaged = |what: &str| {
        tracing::error!(path = %path.display(), what, "the store is damaged and will be moved aside");
        Ok(None)
    };
    match opened {
        Ok(Ok(database)) => Ok(Some(database)),
        Ok(Err(DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch)) => {
            Err(OpenError::InUse { path: path.to_owned() })
        }
        Ok(Err(err)) => {
            let io = to_io(err);
            if io.kind() == io::ErrorKind::InvalidData {
                return damaged(&io.to_string());
            }
            Err(OpenError::Io { path: path.to_owned(), err: io })
        }
        Err(_panic) => damaged("the library panicked"),
    }
}

/// Replaces the file by a copy that is on disk.
fn rewrite(path: &Path) -> io::Result<()> {
    AtomicFile::new(path).private().write_with(|file| copy(path, file))
}

/// Copies by reading and writing, because a reflink would share the blocks that were never written.
fn copy(from: &Path, to: &mut File) -> io::Result<()> {
    let mut from = File::open(from)?;
    let mut buffer = vec![0; COPY_BUFFER_BYTES];
    loop {
        match from.read(&mut buffer)? {
            0 => return Ok(()),
            count => to.write_all(&buffer[..count])?,
        }
    }
}

fn move_aside(path: &Path) -> io::Result<()> {
    let stamp = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |t| t.as_secs());
    let mut aside = path.as_os_str().to_owned();
    aside.push(format!(".damaged-{stamp}"));
    std::fs::rename(path, aside)
}

/// Creates the tables, checks the format, and returns the node's id. A new store gets a new id.
fn prepare(database: &Database, path: &Path) -> Result<u64, OpenError> {
    let work = || -> io::Result<Result<u64, u32>> {
        let mut transaction = database.begin_write().map_err(to_io)?;
        transaction.set_durability(Durability::Immediate).map_err(to_io)?;
        {
            transaction.open_table(LOG).map_err(to_io)?;
            transaction.open_table(METADATA).map_err(to_io)?;
        }
        transaction.commit().map_err(to_io)?;
        if let Some(found) = read_metadata(database, key::FORMAT)?.map(|b| decode::<u32>(&b)).transpose()?
            && found > FORMAT
        {
            return Ok(Err(found));
        }
        if let Some(node) = read_metadata(database, key::NODE_ID)?.map(|b| decode::<u64>(&b)).transpose()? {
            return Ok(Ok(node));
        }
        let node = rand::random_range(1..=u64::MAX);
        let transaction = database.begin_write().map_err(to_io)?;
        {
            let mut table = transaction.open_table(METADATA).map_err(to_io)?;
            table.insert(key::FORMAT, encode(&FORMAT)?.as_slice()).map_err(to_io)?;
            table.insert(key::NODE_ID, encode(&node)?.as_slice()).map_err(to_io)?;
        }
        transaction.commit().map_err(to_io)?;
        Ok(Ok(node))
    };
    match work().map_err(|err| OpenError::Io { path: path.to_owned(), err })? {
        Ok(node) => Ok(node),
        Err(found) => Err(OpenError::Newer { path: path.to_owned(), found }),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn a_store_whose_disk_failed_is_rewritten_unless_the_disk_is_full() {
        for (failure, expected) in [
            (None, OpenMode::InPlace),
            (Some(io::ErrorKind::StorageFull), OpenMode::InPlace),
            (Some(io::ErrorKind::Other), OpenMode::Rewrite),
        ] {
            assert_eq!(OpenMode::after(failure), expected, "{failure:?}");
        }
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store.redb");
        let reopened = |mode| {
            let store = open(&path, mode).unwrap();
            let node = store.node;
            drop(store.log);
            store.thread.join().unwrap();
            (node, std::fs::metadata(&path).unwrap().ino())
        };
        let (node, inode) = reopened(OpenMode::InPlace);
        assert_eq!(reopened(OpenMode::InPlace), (node, inode));
        let (same, another) = reopened(OpenMode::Rewrite);
        assert!(same == node && another != inode, "another file with the same content");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1, "nothing is left");
    }
}
