//! Following one job: spool → lines → log.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use flynn_tasks::exponential_delay;
use flynn_types::host::MISSING_OUTPUT;
use flynn_types::id::JobId;
use flynn_types::init::spool::{INIT, SEGMENT_LEN};
use flynn_types::init::{SpoolProgress, files};
use tokio::sync::{Semaphore, watch};

use crate::applog::{Batch, micros_now};
use crate::config::JobLogInfo;
use crate::journal::{JobCursor, JobEntry, PartialCursor};
use crate::message::Source;
use crate::split::PartialLine;
use crate::spool::{SpoolRead, SpoolReader};
use crate::writer::{CommitOutcome, Writer};

/// An unfinished line is copied into the cursor once the spool is this many bytes past its start.
const CARRY_AFTER_BYTES: u64 = 256 * 1024;
/// The size at which a batch is written.
const BATCH_BYTES: usize = 1 << 20;
/// Smallest advance that is acknowledged before the end.
const ACK_STEP: u64 = SEGMENT_LEN / 4;
/// The first retry delay while the log cannot be written.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);
/// If the progress channel closes before the job's streams do, the daemon may be exiting. The follower waits this long
/// before it treats the output as complete.
const DAEMON_EXIT_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Copies one job's output from its spool to its app's log.
pub(crate) struct Follower {
    pub(crate) writer: Arc<Writer>,
    /// Bounds the threads that read spools and write logs.
    pub(crate) permits: Arc<Semaphore>,
    pub(crate) app: String,
    pub(crate) app_name: String,
    pub(crate) source: Source,
    pub(crate) info: JobLogInfo,
    pub(crate) progress: watch::Receiver<SpoolProgress>,
    pub(crate) acked: watch::Sender<u64>,
}

impl Follower {
    /// Runs until all of the job's output is in the log. Cancel safe: the next follower repeats unrecorded work.
    pub(crate) async fn run(mut self) {
        let mut state = self.load_state().await;
        let mut failures = 0;
        let mut has_waited_for_exit = false;
        loop {
            let mut announced = *self.progress.borrow_and_update();
            if self.progress.has_changed().is_err() && !announced.closed {
                if !has_waited_for_exit {
                    tokio::time::sleep(DAEMON_EXIT_GRACE_PERIOD).await;
                }
                has_waited_for_exit = true;
                announced.closed = true;
            }
            let permits = Arc::clone(&self.permits);
            let Ok(permit) = permits.acquire_owned().await else { return };
            let task = flynn_tasks::blocking(move || {
                let outcome = state.step(announced);
                drop(permit);
                (state, outcome)
            });
            let outcome;
            (state, outcome) = match task.await {
                Ok(result) => result,
                Err(err) => {
                    tracing::error!(job_id = %self.info.job_id, %err, "following a job's output failed");
                    return;
                }
            };
            match outcome {
                Ok(step) => {
                    if state.failing {
                        tracing::info!(job_id = %self.info.job_id, "writing the job's log has resumed");
                    }
                    state.failing = false;
                    failures = 0;
                    let needed = state.cursor.needed_from();
                    if needed >= *self.acked.borrow() + ACK_STEP || state.cursor.closed {
                        self.acked.send_replace(needed);
                    }
                    match step {
                        Step::More => {}
                        Step::Wait => {
                            state.spool.release_buffer();
                            let _ = self.progress.changed().await; // closed: seen above
                        }
                        Step::Stale => state = self.load_state().await,
                        Step::Finished => return,
                    }
                }
                Err(err) => {
                    if !state.failing {
                        tracing::warn!(job_id = %self.info.job_id, %err, "the job's log cannot be written, its output waits in the spool");
                    }
                    state.failing = true;
                    tokio::time::sleep(exponential_delay(MIN_RETRY_DELAY, MAX_RETRY_DELAY, failures)).await;
                    failures = failures.saturating_add(1);
                }
            }
        }
    }

    async fn load_state(&self) -> FollowerState {
        let mut failing = false;
        loop {
            let writer = Arc::clone(&self.writer);
            let app = self.app.clone();
            let name = self.app_name.clone();
            let job = self.info.job_id.clone();
            let opened = flynn_tasks::blocking(move || writer.open_job(&app, &name, &job)).await;
            match opened.unwrap_or_else(Err) {
                Ok(cursor) => {
                    self.acked.send_replace(cursor.needed_from());
                    return FollowerState::new(self, cursor, failing);
                }
                Err(err) => {
                    if !failing {
                        tracing::warn!(job_id = %self.info.job_id, %err, "the job's log cannot be opened");
                    }
                    failing = true;
                    tokio::time::sleep(MAX_RETRY_DELAY).await;
                }
            }
        }
    }
}

enum Step {
    More,
    Wait,
    Stale,
    Finished,
}

/// The follower's state between steps; a step runs on a thread that may block.
struct FollowerState {
    writer: Arc<Writer>,
    app: String,
    source: Source,
    job_id: JobId,
    run_dir: std::path::PathBuf,
    spool: SpoolReader,
    partials: [PartialLine; 3],
    /// The time of the last output. Used for lines that are flushed without a newline.
    micros: i64,
    /// The cursor in the journal.
    cursor: JobCursor,
    /// The next batch and the cursor after it. Kept until the write succeeds.
    pending: Option<(Batch, JobCursor)>,
    failing: bool,
}

impl FollowerState {
    fn new(follower: &Follower, cursor: JobCursor, failing: bool) -> Self {
        let restored = |partial: &Option<PartialCursor>| match partial {
            Some(partial) => PartialLine::restored(partial.carry.clone(), partial.from, partial.skip),
            None => PartialLine::restored(Vec::new(), cursor.next, 0),
        };
        Self {
            writer: Arc::clone(&follower.writer),
            app: follower.app.clone(),
            source: follower.source.clone(),
            job_id: follower.info.job_id.clone(),
            run_dir: follower.info.run_dir.clone(),
            spool: SpoolReader::new(follower.info.run_dir.join(files::SPOOL), cursor.needed_from()),
            partials: cursor.partials.each_ref().map(restored),
            micros: 0,
            cursor,
            pending: None,
            failing,
        }
    }

    fn step(&mut self, announced: SpoolProgress) -> io::Result<Step> {
        if self.cursor.closed {
            return Ok(Step::Finished);
        }
        if self.pending.is_none() {
            self.pending = Some(self.read_batch(announced)?);
        }
        let Some((batch, cursor)) = &self.pending else { return Ok(Step::Wait) };
        if *cursor != self.cursor {
            let job = JobEntry { id: self.job_id.clone(), cursor: cursor.clone(), run_dir: self.run_dir.clone() };
            if self.writer.commit(&self.app, &self.source, batch, &self.cursor, &job)? == CommitOutcome::Stale {
                return Ok(Step::Stale);
            }
        }
        let Some((_, cursor)) = self.pending.take() else { return Ok(Step::Wait) };
        self.cursor = cursor;
        Ok(match () {
            () if self.cursor.closed => Step::Finished,
            () if self.spool.offset() < announced.written || announced.closed => Step::More,
            () => Step::Wait,
        })
    }

    /// Reads the next batch from the spool.
    fn read_batch(&mut self, announced: SpoolProgress) -> io::Result<(Batch, JobCursor)> {
        let mut batch = Batch::default();
        let mut closed = false;
        while batch.len_bytes() < BATCH_BYTES {
            let Self { spool, partials, cursor, micros, .. } = self;
            let progress = spool.read(announced.written, |record| {
                let Some(partial) = partials.get_mut(usize::from(record.stream.wrapping_sub(1))) else { return };
                let time = i64::try_from(record.micros).unwrap_or(i64::MAX);
                *micros = time;
                let mut start = 0;
                if record.offset < cursor.next {
                    // This record is read again to rebuild an unfinished line.
                    let (_, from, skip) = partial.origin();
                    match record.offset.cmp(&from) {
                        std::cmp::Ordering::Less => return,
                        std::cmp::Ordering::Equal => start = skip,
                        std::cmp::Ordering::Greater => {}
                    }
                }
                partial.feed(record.offset, start, record.payload, |line| batch.push(record.stream, time, line));
            });
            match progress {
                Ok(SpoolRead::Read) => {}
                Ok(SpoolRead::Gap { bytes }) => {
                    self.flush_partial_lines(&mut batch);
                    // Bytes before the cursor were already logged, except for the lines that were just flushed.
                    let gap_start = (self.spool.offset() - bytes).max(self.cursor.next);
                    let bytes = self.spool.offset().saturating_sub(gap_start);
                    if bytes > 0 {
                        tracing::warn!(job_id = %self.job_id, bytes, "output was dropped before it could be logged");
                        let notice =
                            format!("{MISSING_OUTPUT}{bytes} bytes of output were dropped before they could be logged");
                        batch.push(INIT, micros_now(), notice.as_bytes());
                    }
                }
                Ok(SpoolRead::End) => {
                    closed = announced.closed;
                    if closed {
                        self.flush_partial_lines(&mut batch);
                    }
                    break;
                }
                // Write the lines that were read so far; the next read hits the error again.
                Err(err) if batch.len_bytes() == 0 => return Err(err),
                Err(_) => break,
            }
        }
        let cursor = self.next_cursor(closed);
        Ok((batch, cursor))
    }

    fn flush_partial_lines(&mut self, batch: &mut Batch) {
        let micros = if self.micros == 0 { micros_now() } else { self.micros };
        for (stream, partial) in (1..).zip(&mut self.partials) {
            partial.flush(|line| batch.push(stream, micros, line));
        }
    }

    fn next_cursor(&mut self, closed: bool) -> JobCursor {
        let next = self.spool.offset().max(self.cursor.next);
        let partials = self.partials.each_mut().map(|partial| {
            if partial.is_empty() {
                return None;
            }
            if next - partial.origin().1.min(next) > CARRY_AFTER_BYTES {
                partial.carry(next);
            }
            let (carry, from, skip) = partial.origin();
            Some(PartialCursor { carry: carry.to_vec(), from, skip })
        });
        JobCursor { next, partials, closed }
    }
}
