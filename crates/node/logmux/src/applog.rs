//! One app's log: its files and its journal, kept consistent with each other.

mod files;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use flynn_types::id::JobId;

pub(crate) use self::files::{app_key, app_of_file, apps_in, backups_of, log_file_name};
use self::files::{count_messages, open_log};
use crate::archive;
use crate::journal::{JobCursor, JobEntry, Journal, LogState};
use crate::message::{Source, TimeFormatter, write_frame};
use crate::published::{Backup, LogEnd};

/// Where an app's files are.
#[derive(Clone, Debug)]
pub(crate) struct LogLocation {
    /// App id, empty for jobs without one.
    pub(crate) app: String,
    pub(crate) log_dir: PathBuf,
    pub(crate) state_dir: PathBuf,
}

impl LogLocation {
    pub(crate) fn log(&self) -> PathBuf {
        self.log_dir.join(log_file_name(&self.app))
    }

    pub(crate) fn archive(&self) -> PathBuf {
        self.log_dir.join(archive::FOLDER).join(&self.app)
    }

    /// `-` cannot be an app id.
    pub(crate) fn journal(&self) -> PathBuf {
        let name = if self.app.is_empty() { "-" } else { &self.app };
        self.state_dir.join(format!("{name}.journal"))
    }
}

/// Assigns non-decreasing timestamps and increasing sequence numbers, which together order a host's messages.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sequencer {
    pub(crate) last: i64,
    pub(crate) seq: u32,
}

/// If the last timestamp is further ahead of the clock than this, the clock was set back and timestamps follow it.
const CLOCK_RESET_THRESHOLD_MICROS: i64 = 60_000_000;

impl Sequencer {
    fn next(&mut self, micros: i64, now: i64) -> (i64, u32) {
        if micros >= self.last || self.last > now + CLOCK_RESET_THRESHOLD_MICROS {
            self.last = micros;
        }
        self.seq = self.seq.wrapping_add(1);
        (self.last, self.seq)
    }
}

/// Lines that are written together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batch {
    text: Vec<u8>,
    /// Stream, time in unix microseconds, and where the line ends in `text`.
    lines: Vec<(u8, i64, usize)>,
}

impl Batch {
    pub(crate) fn push(&mut self, stream: u8, micros: i64, line: &[u8]) {
        self.text.extend_from_slice(line);
        self.lines.push((stream, micros, self.text.len()));
    }

    pub(crate) fn len_bytes(&self) -> usize {
        self.text.len() + self.lines.len() * 128
    }
}

#[derive(Debug)]
pub(crate) struct AppLog {
    location: LogLocation,
    file: File,
    state: LogState,
    backup: Option<Backup>,
    /// Time of the file's first message.
    started: Option<i64>,
    journal: Journal,
    /// Whether the journal has an entry for this file. Nothing is appended before it does, because recovery could not
    /// distinguish a killed writer's leftovers from recorded lines.
    recorded: bool,
    pub(crate) jobs: BTreeMap<JobId, JobEntry>,
}

/// The limits at which a file is rotated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rotation {
    pub(crate) file_bytes: u64,
    pub(crate) max_age: Duration,
}

impl AppLog {
    /// Opens the log and reconciles the file with the journal.
    pub(crate) fn open(location: LogLocation) -> io::Result<Self> {
        let (journal, contents) = Journal::open(&location.journal())?;
        let (file, inode, len) = open_log(&location.log())?;
        let backup = backups_of(&location.log_dir, &location.app)?.pop();
        let mut state = LogState { inode, ..contents.log.clone().unwrap_or_default() };
        let mut backup_first = state.previous_first;
        let recorded = contents.log.as_ref().is_some_and(|log| log.inode == inode && len >= log.len);
        match contents.log {
            Some(log) if log.inode == inode && len >= log.len => {
                if len > log.len {
                    tracing::info!(
                        app_id = location.app,
                        bytes = len - log.len,
                        "cutting off log lines that were not recorded"
                    );
                    file.set_len(log.len)?;
                }
            }
            Some(log) if log.inode == inode => {
                tracing::warn!(app_id = location.app, expected = log.len, found = len, "log is shorter than recorded");
                let (_, valid_len) = count_messages(&file, len)?;
                file.set_len(valid_len)?;
                state.len = valid_len;
            }
            // A rotation whose first entry was never written, or a file that was replaced externally.
            Some(log) => {
                let (messages, valid_len) = count_messages(&file, len)?;
                file.set_len(valid_len)?;
                backup_first = log.first;
                state.generation = log.generation + 1;
                (state.first, state.len, state.messages) = (log.messages, valid_len, log.messages + messages);
            }
            None => {
                let mut first = 0;
                if let Some(path) = &backup {
                    let old = File::open(path)?;
                    let len = old.metadata()?.len();
                    first = count_messages(&old, len)?.0;
                }
                let (messages, valid_len) = count_messages(&file, len)?;
                file.set_len(valid_len)?;
                (state.generation, state.first, state.len, state.messages) = (1, first, valid_len, first + messages);
                backup_first = 0;
            }
        }
        state.previous_first = backup_first;
        let backup = backup.map(|path| Backup { path, first: backup_first });
        let started = files::first_time(&file)?;
        Ok(Self { location, file, state, backup, started, journal, recorded, jobs: contents.jobs })
    }

    pub(crate) fn end(&self) -> LogEnd {
        LogEnd {
            generation: self.state.generation,
            inode: self.state.inode,
            len: self.state.len,
            messages: self.state.messages,
            first: self.state.first,
            backup: self.backup.clone(),
            app_name: self.state.app_name.clone(),
        }
    }

    pub(crate) fn generation(&self) -> u64 {
        self.state.generation
    }

    pub(crate) fn last_micros(&self) -> i64 {
        self.state.micros
    }

    pub(crate) fn set_app_name(&mut self, name: &str) {
        if !name.is_empty() {
            name.clone_into(&mut self.state.app_name);
        }
    }

    /// Appends lines and records the job's cursor. After an error nothing has changed, and the call may be retried.
    pub(crate) fn commit(
        &mut self,
        batch: &Batch,
        source: &Source,
        job: &JobEntry,
        sequencer: &mut Sequencer,
        rotation: Rotation,
        buffers: &mut WriteBuffers,
    ) -> io::Result<()> {
        let now = micros_now();
        let mut next = *sequencer;
        let frames = &mut buffers.frames;
        frames.clear();
        let mut start = 0;
        for (stream, micros, end) in &batch.lines {
            let (micros, seq) = next.next(*micros, now);
            let line = batch.text.get(start..*end).unwrap_or(&[]);
            write_frame(frames, &mut buffers.time_formatter, source, micros, seq, *stream, line);
            start = *end;
        }
        if !frames.is_empty() {
            let expired = self.started.is_some_and(|started| now - started > micros_of(rotation.max_age));
            if self.state.len > 0 && (expired || self.state.len + frames.len() as u64 > rotation.file_bytes) {
                self.rotate(now)?;
            }
        }
        self.record_file()?;
        let len = self.state.len;
        let mut state = self.state.clone();
        let appended = self.file.write_all_at(frames, len).and_then(|()| {
            state.len += frames.len() as u64;
            state.messages += batch.lines.len() as u64;
            state.micros = state.micros.max(next.last);
            self.journal.append(&state, Some(job))
        });
        if let Err(err) = appended {
            self.file.set_len(len)?;
            return Err(err);
        }
        if self.started.is_none() && !batch.lines.is_empty() {
            self.started = Some(now);
        }
        (self.state, *sequencer) = (state, next);
        self.jobs.insert(job.id.clone(), job.clone());
        Ok(())
    }

    /// Records the current file in the journal.
    fn record_file(&mut self) -> io::Result<()> {
        if !self.recorded {
            self.journal.append(&self.state, None)?;
            self.recorded = true;
        }
        Ok(())
    }

    /// Starts a new file; the current one becomes the backup, and older ones move to the archive.
    fn rotate(&mut self, now: i64) -> io::Result<()> {
        let path = self.location.log();
        let temporary = self.location.log().with_extension("log-new");
        let _ = fs::remove_file(&temporary); // of a rotation that was cut short
        let (file, inode, _) = open_log(&temporary)?;
        let older = backups_of(&self.location.log_dir, &self.location.app)?;
        let backup = files::backup_path(&self.location, now);
        fs::rename(&path, &backup)?;
        fs::rename(&temporary, &path)?;
        for path in older.into_iter().filter(|path| *path != backup) {
            if let Err(err) = archive::add(&self.location, &path) {
                tracing::warn!(path = %path.display(), %err, "cannot move an old log to the archive");
            }
        }
        self.file = file;
        self.backup = Some(Backup { path: backup, first: self.state.first });
        (self.started, self.recorded) = (None, false);
        let state = &mut self.state;
        state.previous_first = state.first;
        (state.generation, state.inode, state.len, state.first) = (state.generation + 1, inode, 0, state.messages);
        Ok(())
    }

    /// Rotates the file although it is not full.
    pub(crate) fn rotate_early(&mut self) -> io::Result<()> {
        self.record_file()?;
        self.rotate(micros_now())?;
        self.record_file()
    }

    /// Resets a job's cursor to the start of its spool.
    pub(crate) fn reset_cursor(&mut self, job: &JobId) -> io::Result<()> {
        let Some(entry) = self.jobs.get(job) else { return Ok(()) };
        let reset = JobEntry { cursor: JobCursor::default(), ..entry.clone() };
        self.journal.append(&self.state, Some(&reset))?;
        self.jobs.insert(job.clone(), reset);
        Ok(())
    }

    /// Compacts a long journal, and drops the cursors of removed jobs.
    pub(crate) fn compact_if_long(&mut self, is_live: impl Fn(&JobId) -> bool) {
        if !self.journal.is_long() {
            return;
        }
        self.jobs.retain(|id, job| is_live(id) || job.run_dir.exists());
        if let Err(err) = self.journal.compact(&self.state, self.jobs.values()) {
            tracing::warn!(app_id = self.location.app, %err, "cannot compact the log journal");
        }
    }
}

/// Buffers of the writer.
#[derive(Debug, Default)]
pub(crate) struct WriteBuffers {
    frames: Vec<u8>,
    time_formatter: TimeFormatter,
}

impl WriteBuffers {
    /// Frees a large buffer.
    pub(crate) fn release_buffer(&mut self) {
        if self.frames.capacity() > 64 * 1024 {
            self.frames = Vec::new();
        }
    }
}

pub(crate) fn micros_now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, micros_of)
}

fn micros_of(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

pub(crate) fn inode_of(file: &File) -> io::Result<u64> {
    Ok(file.metadata()?.ino())
}

#[cfg(test)]
mod tests;
