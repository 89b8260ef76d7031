//! Readers: an app's lines as a stream, history first, then as they are logged.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use flynn_types::host::MISSING_OUTPUT;
use flynn_types::init::spool;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::message::{Message, frames};
use crate::published::LogEnd;
use crate::query::{History, LogLine, ReadError, StreamOptions};
use crate::tail::{Position, Tail, TailRead};

/// How much of a file is read at once, in bytes.
const READ_CHUNK_BYTES: usize = 128 * 1024;
/// How often to try opening an announced file that is missing.
const MAX_ATTEMPTS: u32 = 100;
const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(10);

/// The state of one log stream.
pub(crate) struct Reader {
    pub(crate) tail: Tail,
    pub(crate) options: StreamOptions,
    pub(crate) end: watch::Receiver<LogEnd>,
    /// Whether the job's output is complete. Closes when its follower stops. `None` if no followed job is selected.
    pub(crate) job_done: Option<watch::Receiver<bool>>,
    /// Where history ends.
    pub(crate) history_end: Position,
    pub(crate) stop: CancellationToken,
    pub(crate) lines: VecDeque<LogLine>,
}

impl Reader {
    pub(crate) fn stream(self) -> BoxStream<'static, Result<LogLine, ReadError>> {
        stream::unfold(Some(self), |reader| async move {
            let mut reader = reader?;
            match reader.next().await {
                Ok(Some(line)) => Some((Ok(line), Some(reader))),
                Ok(None) => None,
                Err(err) => Some((Err(ReadError { path: reader.tail.path(), err }), None)),
            }
        })
        .boxed()
    }

    async fn next(&mut self) -> io::Result<Option<LogLine>> {
        loop {
            // The last lines of history are known only at its end.
            let holding = matches!(self.options.history, History::Last(_)) && !self.is_past(self.history_end);
            if !holding && let Some(line) = self.lines.pop_front() {
                return Ok(Some(line));
            }
            // Check the job before the log's end, so that no final lines are missed.
            let done = self.job_done.as_ref().is_some_and(|done| *done.borrow() || done.has_changed().is_err());
            let end = self.end.borrow_and_update().clone();
            if self.read(&end).await? {
                continue;
            }
            if holding {
                // The files with the end of the history were deleted.
                self.history_end = Position::default();
                continue;
            }
            if !self.options.follow || done || self.stop.is_cancelled() {
                return Ok(None);
            }
            self.tail.release_buffer();
            let Self { end, job_done, stop, .. } = self;
            let job_ends = async {
                match job_done {
                    Some(done) => drop(done.wait_for(|done| *done).await),
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = end.changed() => if changed.is_err() {
                    return Ok(None); // the log was deleted
                },
                () = job_ends => {}
                () = stop.cancelled() => {}
            }
        }
    }

    fn is_past(&self, position: Position) -> bool {
        let current = self.tail.position;
        (current.generation, current.offset) >= (position.generation, position.offset)
    }

    /// Reads a chunk that does not cross the end of the history. Returns `false` if there is nothing to read.
    async fn read(&mut self, end: &LogEnd) -> io::Result<bool> {
        if !self.options.follow && self.is_past(self.history_end) {
            return Ok(false);
        }
        let current = self.tail.position;
        let before_end = self.history_end.offset.saturating_sub(current.offset);
        let max_bytes = match usize::try_from(before_end) {
            Ok(max_bytes @ 1..) if current.generation == self.history_end.generation => max_bytes.min(READ_CHUNK_BYTES),
            _ => READ_CHUNK_BYTES,
        };
        for _ in 0..MAX_ATTEMPTS {
            if self.tail.position.is_at(end) {
                return Ok(false);
            }
            let placeholder = Tail::new(std::path::Path::new(""), "", Position::default());
            let mut tail = std::mem::replace(&mut self.tail, placeholder);
            let announced = end.clone();
            let read;
            (self.tail, read) = flynn_tasks::blocking(move || {
                let read = tail.read(&announced, max_bytes);
                (tail, read)
            })
            .await?;
            match read? {
                TailRead::Frames => {
                    self.collect();
                    return Ok(true);
                }
                TailRead::Gap(messages) => {
                    tracing::warn!(messages, "log lines were rotated away before they were read");
                    self.lines.push_back(missing_notice(messages));
                    return Ok(true);
                }
                TailRead::End => return Ok(false),
                // The announcement follows a rotation at once.
                TailRead::Retry if self.end.has_changed().unwrap_or(false) => return Ok(true),
                TailRead::Retry => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
        Err(io::Error::new(io::ErrorKind::NotFound, "the log file was moved or deleted"))
    }

    fn collect(&mut self) {
        let Self { tail, options, lines, .. } = self;
        frames(&tail.buffer, |bytes| {
            let Some(message) = Message::parse(bytes) else { return };
            let is_selected = options.job.as_ref().is_none_or(|job| message.is_of_job(job.as_str()))
                && (options.streams.is_empty() || options.streams.contains(&message.stream()))
                && options.since.is_none_or(|since| message.micros >= since.timestamp_micros());
            if is_selected {
                lines.push_back(line(&message, options));
            }
        });
        if let History::Last(count) = options.history {
            let current = (tail.position.generation, tail.position.offset);
            if current <= (self.history_end.generation, self.history_end.offset) {
                lines.drain(..lines.len().saturating_sub(count));
            }
        }
    }
}

/// Returns a notice of lines that were rotated out.
fn missing_notice(messages: u64) -> LogLine {
    let text =
        format!("{MISSING_OUTPUT}{messages} lines are missing here: they were rotated away before they were read");
    LogLine {
        job_id: String::new(),
        process_type: String::new(),
        stream: spool::STDERR,
        timestamp: Utc::now(),
        seq: 0,
        text: text.into(),
    }
}

fn line(message: &Message<'_>, options: &StreamOptions) -> LogLine {
    let (mut job, mut process_type) = message.job();
    // A job id may contain a dot, so split by the requested id if there is one.
    if let Some(id) = &options.job {
        job = id.as_str();
        process_type = message.process.strip_suffix(job).and_then(|rest| rest.strip_suffix('.')).unwrap_or_default();
    }
    LogLine {
        job_id: job.to_owned(),
        process_type: process_type.to_owned(),
        stream: message.stream(),
        timestamp: DateTime::<Utc>::from_timestamp_micros(message.micros).unwrap_or_default(),
        seq: message.seq.into(),
        text: Bytes::copy_from_slice(message.text),
    }
}
