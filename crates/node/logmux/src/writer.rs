//! The only writer of the logs. It writes the batches of all jobs, one at a time.
//!
//! One lock for all apps keeps announcements in the order of the messages' stamps, which sinks depend on. It is held
//! while a batch is written to the page cache, under a millisecond.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use flynn_types::id::JobId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::applog::{AppLog, Batch, LogLocation, Rotation, Sequencer, WriteBuffers, apps_in, backups_of};
use crate::archive;
use crate::journal::{JobCursor, JobEntry};
use crate::message::Source;
use crate::published::LogEnds;

/// The result of committing a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitOutcome {
    Done,
    /// The last step of the job's previous follower has moved the cursor. The caller must reload it.
    Stale,
}

/// Owner of all log files.
#[derive(Debug)]
pub(crate) struct Writer {
    log_dir: PathBuf,
    state_dir: PathBuf,
    rotation: Rotation,
    pub(crate) published: LogEnds,
    pub(crate) rotated: Notify,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    sequencer: Sequencer,
    /// Logs of apps that have a live job.
    open: BTreeMap<String, AppLog>,
    live: BTreeMap<String, BTreeSet<JobId>>,
    buffers: WriteBuffers,
}

impl Writer {
    /// Recovers all logs and announces their ends.
    pub(crate) fn open(log_dir: PathBuf, state_dir: PathBuf, rotation: Rotation) -> io::Result<Self> {
        let writer = Self {
            log_dir,
            state_dir,
            rotation,
            published: LogEnds::default(),
            rotated: Notify::new(),
            inner: Mutex::default(),
        };
        writer.delete_expired();
        let mut last = 0;
        for app in apps_in(&writer.log_dir)? {
            let log = AppLog::open(writer.location(&app))?;
            last = last.max(log.last_micros());
            writer.published.announce(&app, log.end());
        }
        // Sequence numbers restart with this process, so its timestamps must be later than all earlier ones.
        writer.lock().sequencer.last = last + 1;
        Ok(writer)
    }

    /// Opens the log for a job and returns the job's cursor.
    pub(crate) fn open_job(&self, app: &str, app_name: &str, job: &JobId) -> io::Result<JobCursor> {
        let mut inner = self.lock();
        if !inner.open.contains_key(app) {
            let log = AppLog::open(self.location(app))?;
            self.published.announce(app, log.end());
            inner.open.insert(app.to_owned(), log);
        }
        inner.live.entry(app.to_owned()).or_default().insert(job.clone());
        let log = inner.open.get_mut(app).ok_or(io::ErrorKind::NotFound)?;
        log.set_app_name(app_name);
        Ok(log.jobs.get(job).map(|job| job.cursor.clone()).unwrap_or_default())
    }

    /// Resets the cursor of a restarted job. Its earlier lines stay in the log.
    pub(crate) fn reset_cursor(&self, app: &str, job: &JobId) -> io::Result<()> {
        let mut inner = self.lock();
        match inner.open.get_mut(app) {
            Some(log) => log.reset_cursor(job),
            None if self.location(app).log().exists() => AppLog::open(self.location(app))?.reset_cursor(job),
            None => Ok(()),
        }
    }

    /// Appends lines that follow on the cursor `before` and records the job's new cursor, then announces both. After an
    /// error nothing has changed.
    pub(crate) fn commit(
        &self,
        app: &str,
        source: &Source,
        batch: &Batch,
        before: &JobCursor,
        job: &JobEntry,
    ) -> io::Result<CommitOutcome> {
        let mut inner = self.lock();
        let Inner { sequencer, open, live, buffers } = &mut *inner;
        let log = open.get_mut(app).ok_or(io::ErrorKind::NotFound)?;
        if log.jobs.get(&job.id).map_or(&JobCursor::default(), |job| &job.cursor) != before {
            return Ok(CommitOutcome::Stale);
        }
        let generation = log.generation();
        let committed = log.commit(batch, source, job, sequencer, self.rotation, buffers);
        buffers.release_buffer();
        if log.generation() != generation {
            self.rotated.notify_one();
        }
        // Also after a failure: the file may have been rotated before it.
        self.published.announce(app, log.end());
        committed?;
        let live = live.get(app);
        log.compact_if_long(|id| live.is_some_and(|live| live.contains(id)));
        Ok(CommitOutcome::Done)
    }

    /// Unregisters a job, and closes the log if it was the app's last one.
    pub(crate) fn close_job(&self, app: &str, job: &JobId) {
        let mut inner = self.lock();
        let Some(live) = inner.live.get_mut(app) else { return };
        live.remove(job);
        if live.is_empty() {
            inner.live.remove(app);
            inner.open.remove(app);
        }
    }

    pub(crate) fn location(&self, app: &str) -> LogLocation {
        LogLocation { app: app.to_owned(), log_dir: self.log_dir.clone(), state_dir: self.state_dir.clone() }
    }

    /// Deletes files that were last written more than `max_age` ago.
    pub(crate) fn delete_expired(&self) {
        let inner = self.lock();
        for app in apps_in(&self.log_dir).unwrap_or_default() {
            let location = self.location(&app);
            for path in backups_of(&self.log_dir, &app).unwrap_or_default() {
                if self.is_expired(&path) {
                    remove(&path);
                }
            }
            if inner.live.contains_key(&app) || !self.is_expired(&location.log()) {
                continue;
            }
            tracing::info!(app_id = app, "deleting an old log");
            remove(&location.log());
            remove(&location.journal());
            self.published.forget(&app);
        }
    }

    /// Moves an app's oldest recent file one step towards the archive, which gives its readers time to finish it.
    pub(crate) fn archive_early(&self, app: &str) -> io::Result<()> {
        let mut inner = self.lock();
        let location = self.location(app);
        let backups = backups_of(&self.log_dir, app)?;
        if !backups.is_empty() {
            return backups.iter().try_for_each(|path| archive::add(&location, path));
        }

        let log = match inner.open.get_mut(app) {
            Some(log) => log,
            None => &mut AppLog::open(location)?,
        };
        let rotated = log.rotate_early();
        self.published.announce(app, log.end());
        rotated
    }

    /// Deletes all rotated and archived files, whatever their age.
    pub(crate) fn delete_rotated(&self) {
        let _ = fs::remove_dir_all(self.log_dir.join(archive::FOLDER)); // there may be none
        let _inner = self.lock();
        for app in apps_in(&self.log_dir).unwrap_or_default() {
            backups_of(&self.log_dir, &app).unwrap_or_default().iter().for_each(|path| remove(path));
        }
    }

    pub(crate) fn is_expired(&self, path: &std::path::Path) -> bool {
        let modified = fs::metadata(path).and_then(|metadata| metadata.modified());
        let age = modified.ok().and_then(|modified| SystemTime::now().duration_since(modified).ok());
        age.unwrap_or(Duration::ZERO) > self.rotation.max_age
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

pub(crate) fn remove(path: &std::path::Path) {
    if let Err(err) = fs::remove_file(path)
        && err.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %err, "old log cannot be deleted");
    }
}
