//! The redb file.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use flynn_types::error::with_causes;
use flynn_types::host::ActiveJob;
use flynn_types::id::JobId;
use parking_lot::Mutex;
use redb::{ReadableDatabase, ReadableTable, TableDefinition};
use tracing::{error, warn};

const JOBS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("jobs");
const DOCUMENTS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("documents");
/// Key in `documents` with the version of this format.
const FORMAT: &str = "format";
const FORMAT_VERSION: &[u8] = b"1";
/// With its default of 1 GiB, redb would keep the record of every ended job in memory.
const CACHE_BYTES: usize = 512 << 10;

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("create directory {}", path.display())]
    Directory {
        path: PathBuf,
        #[source]
        err: std::io::Error,
    },
    #[error("open state file {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        err: Box<redb::DatabaseError>,
    },
    #[error("state file {} is in use by another process", .0.display())]
    Locked(PathBuf),
    #[error("move damaged state file {} aside", path.display())]
    MoveAside {
        path: PathBuf,
        #[source]
        err: std::io::Error,
    },
    #[error("state file {} has format {found}, this daemon reads up to 1: use the newer daemon", path.display())]
    Format { path: PathBuf, found: String },
    #[error("{action} in the state file")]
    Access {
        action: &'static str,
        #[source]
        err: Box<redb::Error>,
    },
    #[error("the state file is closed")]
    Closed,
    #[error("the state file must be opened again after an error: {0}")]
    Unavailable(String),
}

fn access<E: Into<redb::Error>>(action: &'static str) -> impl FnOnce(E) -> StoreError {
    move |err| StoreError::Access { action, err: Box::new(err.into()) }
}

/// The changes of one commit. `None` deletes.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) jobs: Vec<(JobId, Option<Vec<u8>>)>,
    pub(crate) documents: Vec<(String, Option<Vec<u8>>)>,
}

/// A handle to the state file. It can be closed and reopened for a handover to another daemon.
#[derive(Clone, Debug)]
pub struct Database {
    path: PathBuf,
    open: Arc<Mutex<Result<Arc<redb::Database>, Option<String>>>>,
}

impl Database {
    /// Opens or creates the file. A damaged file is moved aside and replaced with an empty one.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)
                .map_err(|err| StoreError::Directory { path: directory.to_owned(), err })?;
        }
        let database = Self { path: path.to_owned(), open: Arc::new(Mutex::new(Err(None))) };
        database.reopen()?;
        Ok(database)
    }

    /// Opens the file again after [`Database::close`].
    pub(crate) fn reopen(&self) -> Result<(), StoreError> {
        let mut open = self.open.lock();
        // The old one must be closed first.
        *open = Err(None);
        let opened = self.open_or_recreate();
        *open = opened.as_ref().map(Arc::clone).map_err(|err| Some(with_causes(err)));
        opened.map(drop)
    }

    fn open_or_recreate(&self) -> Result<Arc<redb::Database>, StoreError> {
        let reason = match open_checked(&self.path) {
            Ok(opened) => return Ok(Arc::new(opened)),
            Err(OpenFailure::Other(err)) => return Err(err),
            Err(OpenFailure::Damaged(reason)) => reason,
        };
        move_aside(&self.path, &reason)?;
        match open_checked(&self.path) {
            Ok(opened) => Ok(Arc::new(opened)),
            Err(OpenFailure::Other(err)) => Err(err),
            Err(OpenFailure::Damaged(reason)) => {
                let err = std::io::Error::other(reason);
                Err(StoreError::MoveAside { path: self.path.clone(), err })
            }
        }
    }

    /// Closes the file, so that another process can open it. All later calls fail.
    pub fn close(&self) {
        *self.open.lock() = Err(None);
    }

    /// Returns the open file, reopening it if an error closed it.
    fn handle(&self) -> Result<Arc<redb::Database>, StoreError> {
        let mut open = self.open.lock();
        if let Err(Some(_)) = &*open {
            *open = self.open_or_recreate().map_err(|err| Some(with_causes(&err)));
        }
        open.clone().map_err(|reason| reason.map_or(StoreError::Closed, StoreError::Unavailable))
    }

    /// After an I/O error, redb refuses all writes until the file is reopened. Pages that the failed commit left in the
    /// page cache are harmless: commits have two phases, so a new header refers only to data that is on disk.
    fn close_after(&self, failed: Arc<redb::Database>, err: &StoreError) {
        let mut open = self.open.lock();
        // Another thread may have reopened it already.
        if open.as_ref().is_ok_and(|now| Arc::ptr_eq(now, &failed)) {
            *open = Err(Some(with_causes(err)));
        }
    }

    /// Commits all changes or none; synced when it returns.
    pub(crate) fn commit(&self, changes: &Changes) -> Result<(), StoreError> {
        let database = self.handle()?;
        let committed = commit(&database, changes);
        if let Err(err) = &committed {
            self.close_after(database, err);
        }
        committed
    }

    /// Whether a job has this id, also one that is no longer listed.
    pub(crate) fn has_job(&self, id: &JobId) -> Result<bool, StoreError> {
        let database = self.handle()?;
        let transaction = database.begin_read().map_err(access("begin reading"))?;
        let table = transaction.open_table(JOBS).map_err(access("open the jobs"))?;
        Ok(table.get(id.as_str()).map_err(access("read a job"))?.is_some())
    }

    pub(crate) fn delete_jobs(&self, ids: &[JobId]) -> Result<(), StoreError> {
        if ids.is_empty() {
            return Ok(());
        }
        let jobs = ids.iter().map(|id| (id.clone(), None)).collect();
        self.commit(&Changes { jobs, documents: Vec::new() })
    }

    /// Writes or deletes one document; synced when it returns.
    pub(crate) fn put_document<T: serde::Serialize>(&self, key: &str, value: Option<&T>) -> Result<(), StoreError> {
        let value = value.map(|value| serde_json::to_vec(value).expect("documents have string keys only"));
        self.commit(&Changes { jobs: Vec::new(), documents: vec![(key.to_owned(), value)] })
    }

    /// The documents whose keys start with `prefix`; those that cannot be read are logged and skipped.
    pub(crate) fn documents<T: serde::de::DeserializeOwned>(&self, prefix: &str) -> Result<Vec<T>, StoreError> {
        let database = self.handle()?;
        let transaction = database.begin_read().map_err(access("begin reading"))?;
        let table = transaction.open_table(DOCUMENTS).map_err(access("open the documents"))?;
        let mut documents = Vec::new();
        for entry in table.range(prefix..).map_err(access("read the documents"))? {
            let (key, value) = entry.map_err(access("read a document"))?;
            if !key.value().starts_with(prefix) {
                break;
            }
            match serde_json::from_slice(value.value()) {
                Ok(document) => documents.push(document),
                Err(err) => warn!(key = key.value(), %err, "recorded document cannot be read, leaving it out"),
            }
        }
        Ok(documents)
    }

    /// Every recorded job. A record that cannot be read is reported and left out.
    pub(crate) fn jobs(&self) -> Result<Vec<(JobId, ActiveJob)>, StoreError> {
        let database = self.handle()?;
        let transaction = database.begin_read().map_err(access("begin reading"))?;
        let table = transaction.open_table(JOBS).map_err(access("open the jobs"))?;
        let mut jobs = Vec::new();
        for entry in table.iter().map_err(access("read the jobs"))? {
            let (key, value) = entry.map_err(access("read a job"))?;
            match (key.value().parse::<JobId>(), serde_json::from_slice::<ActiveJob>(value.value())) {
                (Ok(id), Ok(job)) => jobs.push((id, job)),
                _ => warn!(job_id = key.value(), "recorded job cannot be read, leaving it out"),
            }
        }
        Ok(jobs)
    }

    /// One recorded job, also an old one that is no longer listed.
    pub(crate) fn job(&self, id: &JobId) -> Result<Option<ActiveJob>, StoreError> {
        let database = self.handle()?;
        let transaction = database.begin_read().map_err(access("begin reading"))?;
        let table = transaction.open_table(JOBS).map_err(access("open the jobs"))?;
        let value = table.get(id.as_str()).map_err(access("read a job"))?;
        Ok(value.and_then(|value| serde_json::from_slice(value.value()).ok()))
    }

    /// A document by its key; one that cannot be read is reported and counts as absent.
    pub(crate) fn document<T: serde::de::DeserializeOwned>(&self, key: &str) -> Result<Option<T>, StoreError> {
        let database = self.handle()?;
        let transaction = database.begin_read().map_err(access("begin reading"))?;
        let table = transaction.open_table(DOCUMENTS).map_err(access("open the documents"))?;
        let Some(value) = table.get(key).map_err(access("read a document"))? else { return Ok(None) };
        let parsed = serde_json::from_slice(value.value());
        if let Err(err) = &parsed {
            warn!(key, %err, "recorded document cannot be read, leaving it out");
        }
        Ok(parsed.ok())
    }
}

fn commit(database: &redb::Database, changes: &Changes) -> Result<(), StoreError> {
    let mut transaction = database.begin_write().map_err(access("begin a change"))?;
    transaction.set_quick_repair(true);
    {
        let mut jobs = transaction.open_table(JOBS).map_err(access("open the jobs"))?;
        for (id, value) in &changes.jobs {
            match value {
                Some(value) => drop(jobs.insert(id.as_str(), value.as_slice()).map_err(access("write a job"))?),
                None => drop(jobs.remove(id.as_str()).map_err(access("delete a job"))?),
            }
        }
        let mut documents = transaction.open_table(DOCUMENTS).map_err(access("open the documents"))?;
        for (key, value) in &changes.documents {
            match value {
                Some(value) => {
                    drop(documents.insert(key.as_str(), value.as_slice()).map_err(access("write a document"))?);
                }
                None => drop(documents.remove(key.as_str()).map_err(access("delete a document"))?),
            }
        }
    }
    transaction.commit().map_err(access("commit a change"))
}

enum OpenFailure {
    Damaged(String),
    Other(StoreError),
}

fn open_checked(path: &Path) -> Result<redb::Database, OpenFailure> {
    // redb may panic on damaged files; it must not take the daemon with it.
    let owned = path.to_owned();
    let opened = std::panic::catch_unwind(move || prepare(&owned));
    match opened {
        Ok(result) => result,
        Err(_) => Err(OpenFailure::Damaged("reading it caused a panic".into())),
    }
}

fn prepare(path: &Path) -> Result<redb::Database, OpenFailure> {
    // Jobs' environments hold all keys of the cluster.
    let created = flynn_durable::make_private(path)
        .map_err(Into::into)
        .and_then(|()| redb::Database::builder().set_cache_size(CACHE_BYTES).create(path));
    let database = match created {
        Ok(database) => database,
        Err(redb::DatabaseError::DatabaseAlreadyOpen) => {
            return Err(OpenFailure::Other(StoreError::Locked(path.to_owned())));
        }
        Err(redb::DatabaseError::Storage(redb::StorageError::Corrupted(reason))) => {
            return Err(OpenFailure::Damaged(reason));
        }
        Err(redb::DatabaseError::Storage(redb::StorageError::Io(err)))
            if matches!(err.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) =>
        {
            return Err(OpenFailure::Damaged(err.to_string()));
        }
        Err(err) => return Err(OpenFailure::Other(StoreError::Open { path: path.to_owned(), err: Box::new(err) })),
    };
    match recorded_format(&database)? {
        Some(version) if version != FORMAT_VERSION => {
            let found = String::from_utf8_lossy(&version).into_owned();
            Err(OpenFailure::Other(StoreError::Format { path: path.to_owned(), found }))
        }
        Some(_) => Ok(database),
        None => {
            create_tables(&database)?;
            Ok(database)
        }
    }
}

/// Does not write, so that a daemon can restore its jobs on a full disk.
fn recorded_format(database: &redb::Database) -> Result<Option<Vec<u8>>, OpenFailure> {
    let transaction = database.begin_read().map_err(classify("begin reading"))?;
    if let Err(err) = transaction.open_table(JOBS)
        && !matches!(err, redb::TableError::TableDoesNotExist(_))
    {
        return Err(classify("open the jobs")(err));
    }
    let documents = match transaction.open_table(DOCUMENTS) {
        Ok(documents) => documents,
        Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
        Err(err) => return Err(classify("open the documents")(err)),
    };
    let version = documents.get(FORMAT).map_err(classify("read the format"))?;
    Ok(version.map(|version| version.value().to_vec()))
}

fn create_tables(database: &redb::Database) -> Result<(), OpenFailure> {
    let transaction = database.begin_write().map_err(classify("begin a change"))?;
    transaction.open_table(JOBS).map_err(classify("create the jobs table"))?;
    let mut documents = transaction.open_table(DOCUMENTS).map_err(classify("create the documents table"))?;
    documents.insert(FORMAT, FORMAT_VERSION).map_err(classify("write the format"))?;
    drop(documents);
    transaction.commit().map_err(classify("write the format"))
}

/// Distinguishes a damaged file, which is moved aside, from an I/O error, which may be temporary.
fn classify<E: Into<redb::Error>>(action: &'static str) -> impl FnOnce(E) -> OpenFailure {
    move |err| match err.into() {
        redb::Error::Io(err) if !matches!(err.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) => {
            OpenFailure::Other(StoreError::Access { action, err: Box::new(redb::Error::Io(err)) })
        }
        err => OpenFailure::Damaged(err.to_string()),
    }
}

fn move_aside(path: &Path, reason: &str) -> Result<(), StoreError> {
    let stamp = chrono::Utc::now().format("%Y%m%dT%H%M%SZ");
    let mut aside = path.as_os_str().to_owned();
    aside.push(format!(".damaged-{stamp}"));
    error!(path = %path.display(), aside = %Path::new(&aside).display(), reason, "state file is damaged, moving it aside and creating a new one");
    std::fs::rename(path, &aside).map_err(|err| StoreError::MoveAside { path: path.to_owned(), err })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> JobId {
        text.parse().unwrap()
    }

    #[test]
    fn committed_changes_survive_reopening() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.redb");
        let database = Database::open(&path).unwrap();
        let job = serde_json::to_vec(&ActiveJob { host_id: "h".into(), ..ActiveJob::default() }).unwrap();
        let changes = Changes {
            jobs: vec![(id("h-1"), Some(job))],
            documents: vec![("tags".into(), Some(br#"{"a":"b"}"#.to_vec()))],
        };
        database.commit(&changes).unwrap();
        database.reopen().unwrap();
        assert_eq!(database.jobs().unwrap().len(), 1);
        assert_eq!(database.job(&id("h-1")).unwrap().unwrap().host_id, "h");
        let tags: std::collections::BTreeMap<String, String> = database.document("tags").unwrap().unwrap();
        assert_eq!(tags["a"], "b");
    }

    #[test]
    fn a_file_closed_by_an_error_is_reopened_on_the_next_use() {
        let directory = tempfile::tempdir().unwrap();
        let database = Database::open(&directory.path().join("state.redb")).unwrap();
        let reader = database.handle().unwrap();
        database.close_after(database.handle().unwrap(), &StoreError::Unavailable("the disk failed".into()));
        assert!(matches!(database.jobs(), Err(StoreError::Unavailable(_))), "it cannot be open twice");
        drop(reader);
        database.put_document("tags", Some(&"a")).unwrap();
        assert_eq!(database.document::<String>("tags").unwrap().as_deref(), Some("a"));
        database.close();
        assert!(matches!(database.jobs(), Err(StoreError::Closed)), "one that was closed on purpose stays closed");
    }

    #[test]
    fn a_damaged_file_is_moved_aside_and_recreated() {
        for damage in [vec![0xff; 64 * 1024], b"short".to_vec()] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("state.redb");
            std::fs::write(&path, &damage).unwrap();
            let database = Database::open(&path).unwrap();
            assert!(database.jobs().unwrap().is_empty());
            let aside = std::fs::read_dir(directory.path())
                .unwrap()
                .filter(|e| e.as_ref().unwrap().file_name().to_string_lossy().contains(".damaged-"))
                .count();
            assert_eq!(aside, 1);
        }
    }

    #[test]
    fn a_file_torn_at_any_place_never_stops_the_daemon_from_starting() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.redb");
        let database = Database::open(&path).unwrap();
        for n in 0..20 {
            let job = serde_json::to_vec(&ActiveJob::default()).unwrap();
            database.commit(&Changes { jobs: vec![(id(&format!("h-{n}")), Some(job))], documents: vec![] }).unwrap();
        }
        drop(database);
        let whole = std::fs::read(&path).unwrap();
        for step in 1..16 {
            let mut torn = whole.clone();
            let at = whole.len() * step / 16;
            torn[at..(at + 512).min(whole.len())].fill(0xa5);
            let path = directory.path().join(format!("torn-{step}.redb"));
            std::fs::write(&path, &torn).unwrap();
            let database = Database::open(&path).unwrap();
            let _ = database.jobs();
        }
    }

    #[test]
    fn a_second_daemon_cannot_open_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.redb");
        let _first = Database::open(&path).unwrap();
        assert!(matches!(Database::open(&path), Err(StoreError::Locked(_))));
    }
}
