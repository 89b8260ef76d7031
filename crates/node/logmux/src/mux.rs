//! The entry point.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use flynn_types::host::{Job, SinkInfo, metadata};
use flynn_types::id::JobId;
use flynn_types::init::SpoolProgress;
use flynn_types::log_search::{LogPage, LogQuery, LogRange};
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::applog::LogLocation;
use crate::applog::{Rotation, app_key};
use crate::config::{JobLogInfo, MuxConfig, OpenError, SinkError};
use crate::follow::Follower;
use crate::message::Source;
use crate::query::{History, LogLine, ReadError, StreamOptions};
use crate::range::read_range;
use crate::retention;
use crate::search::{SearchError, search};
use crate::sink::{SinkStatus, Sinks};
use crate::stream::Reader;
use crate::tail::{Position, Tail};
use crate::writer::Writer;

/// Jobs whose spools are read at the same moment.
const WORKERS: u32 = 4;
/// Further searches wait, so that they leave the other cores to jobs.
const MAX_SEARCHES: usize = 2;
/// Jobs are cached after they exit, because sinks that replay their lines need their metadata.
const JOB_CACHE_SIZE: usize = 1000;
/// How often expired log files are deleted.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(50);

/// All job logs of a host. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LogMux {
    core: Arc<Core>,
}

/// The state that followers, readers and sinks share.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) config: MuxConfig,
    pub(crate) writer: Arc<Writer>,
    permits: Arc<Semaphore>,
    searches: Arc<Semaphore>,
    /// Followed jobs, and whether their output is complete.
    following: Mutex<BTreeMap<JobId, watch::Receiver<bool>>>,
    job_cache: Mutex<JobCache>,
    pub(crate) stop: CancellationToken,
    tasks: TaskTracker,
    pub(crate) sinks: Sinks,
    /// Held until the mux is shut down.
    lock: Mutex<Option<File>>,
}

#[derive(Debug, Default)]
struct JobCache {
    /// As JSON, which is several times smaller. A sink decodes a job only for its first line.
    jobs: BTreeMap<String, Box<[u8]>>,
    order: VecDeque<String>,
}

impl LogMux {
    /// Recovers the logs in `log_dir` and starts to feed the recorded sinks. Waits for the previous daemon to release
    /// the lock.
    pub async fn open(config: MuxConfig) -> Result<Self, OpenError> {
        let lock = lock(&config).await?;
        let log_dir = config.log_dir.clone();
        let state_dir = config.state_dir.clone();
        let rotation = Rotation { file_bytes: config.limits.file_bytes, max_age: config.limits.max_age };
        let path = log_dir.clone();
        let opened = flynn_tasks::blocking(move || Writer::open(log_dir, state_dir, rotation)).await;
        let writer =
            opened.unwrap_or_else(Err).map_err(|err| OpenError::Io { action: "recover job logs in", path, err })?;
        let sinks = Sinks::open(&config)?;
        let core = Arc::new(Core {
            config,
            writer: Arc::new(writer),
            permits: Arc::new(Semaphore::new(WORKERS as usize)),
            searches: Arc::new(Semaphore::new(MAX_SEARCHES)),
            following: Mutex::default(),
            job_cache: Mutex::default(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            sinks,
            lock: Mutex::new(Some(lock)),
        });
        core.sinks.start(&core);
        core.tasks.spawn(core.stop.clone().run_until_cancelled_owned(sweep(Arc::clone(&core.writer))));
        core.tasks.spawn(retention::run(core.config.clone(), Arc::clone(&core.writer), core.stop.clone()));
        Ok(Self { core })
    }

    /// Starts, or resumes after a restart, to move a job's output from its spool into its app's log. A progress channel
    /// that is closed before the streams' end counts as the end, two seconds later.
    pub fn follow_job(&self, job: JobLogInfo, progress: watch::Receiver<SpoolProgress>) -> JobLog {
        let core = &self.core;
        let app_id = job.job.meta(metadata::APP);
        let app = app_key(app_id).to_owned();
        let process_type = job.job.meta(metadata::TYPE);
        let host = core.config.host_id.as_str();
        let source = Source::new(host, app_id, process_type, job.job_id.as_str());
        let app_name = job.job.meta(metadata::APP_NAME).to_owned();
        core.cache_job(&job);
        let (acked_tx, acked) = watch::channel(0);
        let (done_tx, done) = watch::channel(false);
        core.following.lock().insert(job.job_id.clone(), done.clone());
        let cancel = core.stop.child_token();
        let job_id = job.job_id.clone();
        let follower = Follower {
            writer: Arc::clone(&core.writer),
            permits: Arc::clone(&core.permits),
            app: app.clone(),
            app_name,
            source,
            info: job,
            progress,
            acked: acked_tx,
        };
        let core = Arc::clone(core);
        let token = cancel.clone();
        let finished = done.clone();
        self.core.tasks.spawn(async move {
            let completed = token.run_until_cancelled(follower.run()).await.is_some();
            if completed {
                done_tx.send_replace(true);
            }
            let mut following = core.following.lock();
            // A later follower of the same job stays.
            if following.get(&job_id).is_some_and(|current| current.same_channel(&finished)) {
                following.remove(&job_id);
                drop(following);
                core.writer.close_job(&app, &job_id);
            }
        });
        JobLog { acked, done, _cancel: cancel.drop_guard() }
    }

    /// Prepares for a job that restarts under the same id with a new spool. Its earlier output stays in the log, and
    /// the new spool is read from its start.
    pub async fn reset_job(&self, job: &JobLogInfo) -> io::Result<()> {
        let writer = Arc::clone(&self.core.writer);
        let app = app_key(job.job.meta(metadata::APP)).to_owned();
        let job_id = job.job_id.clone();
        flynn_tasks::blocking(move || writer.reset_cursor(&app, &job_id)).await?
    }

    /// Makes room on a full disk. Each app keeps its newest file.
    pub async fn delete_rotated(&self) {
        let writer = Arc::clone(&self.core.writer);
        let _ = flynn_tasks::blocking(move || writer.delete_rotated()).await; // fails only at shutdown
    }

    /// Streams the lines of an app, or of jobs without one if `app_id` is empty. A read error is the last item. A slow
    /// reader blocks no writer, but misses lines that are rotated out before it reads them.
    pub fn stream(&self, app_id: &str, options: StreamOptions) -> BoxStream<'static, Result<LogLine, ReadError>> {
        let core = &self.core;
        // Check the job before the log's end: a job that exits in between is then complete in the log.
        let job_done = options.job.as_ref().and_then(|job| core.following.lock().get(job).cloned());
        let app = app_key(app_id);
        let follow = options.follow && (options.job.is_none() || job_done.is_some());
        let Some(end) = core.writer.published.app(app, follow) else { return futures_util::stream::empty().boxed() };
        let now = end.borrow().clone();
        let history_end = Position::newest(&now);
        let position = if options.history == History::None { history_end } else { Position::oldest(&now) };
        let reader = Reader {
            tail: Tail::new(&core.config.log_dir, app, position),
            job_done,
            options: StreamOptions { follow, ..options },
            end,
            history_end,
            stop: core.stop.clone(),
            lines: VecDeque::new(),
        };
        reader.stream()
    }

    /// Returns one page of an app's lines, newest first.
    pub async fn search(&self, app_id: &str, query: LogQuery) -> Result<LogPage, SearchError> {
        self.read_page(app_id, move |location| search(location, query)).await
    }

    /// Returns one page of the lines between two cursors, oldest first.
    pub async fn range(&self, app_id: &str, range: LogRange) -> Result<LogPage, SearchError> {
        self.read_page(app_id, move |location| read_range(location, &range)).await
    }

    async fn read_page(
        &self,
        app_id: &str,
        read: impl FnOnce(&LogLocation) -> Result<LogPage, SearchError> + Send + 'static,
    ) -> Result<LogPage, SearchError> {
        let location = self.core.writer.location(app_key(app_id));
        let permit = Arc::clone(&self.core.searches).acquire_owned().await;
        let searching = flynn_tasks::blocking(move || {
            let _permit = permit;
            read(&location)
        });
        searching.await?
    }

    /// Streams a job's output as `(stream, line with its newline)`. `history` includes the lines logged so far. `live`
    /// continues until the job's streams have closed.
    pub fn attach(
        &self,
        job: &JobId,
        app_id: &str,
        history: bool,
        live: bool,
    ) -> BoxStream<'static, Result<(u8, Bytes), ReadError>> {
        let options = StreamOptions {
            job: Some(job.clone()),
            history: if history { History::All } else { History::None },
            follow: live,
            ..StreamOptions::default()
        };
        let lines = self.stream(app_id, options);
        lines
            .map(|line| {
                line.map(|line| {
                    let mut text = BytesMut::with_capacity(line.text.len() + 1);
                    text.put_slice(&line.text);
                    text.put_u8(b'\n');
                    (line.stream, text.freeze())
                })
            })
            .boxed()
    }

    /// Adds or reconfigures a sink. The change is on disk when this returns.
    pub async fn add_sink(&self, sink: SinkInfo) -> Result<(), SinkError> {
        self.core.sinks.add(&self.core, sink).await
    }

    /// Removes a sink. Returns whether it existed.
    pub async fn remove_sink(&self, id: &str) -> bool {
        self.core.sinks.remove(id).await
    }

    /// Returns the sinks as shown by `GET /sinks`, ordered by id.
    pub fn sinks(&self) -> Vec<SinkStatus> {
        self.core.sinks.list(&self.core.writer.published)
    }

    /// Returns the path of an app's current log file.
    pub fn log_path(&self, app_id: &str) -> PathBuf {
        self.core.writer.location(app_key(app_id)).log()
    }

    /// Stops following jobs and feeding sinks, records cursors and releases the lock. Output that is not yet logged
    /// stays in the spools for the next mux.
    pub async fn shutdown(&self) {
        let core = &self.core;
        core.stop.cancel();
        core.sinks.stop().await;
        core.tasks.close();
        core.tasks.wait().await;
        // Wait for running steps, each of which holds a permit.
        let _ = core.permits.acquire_many(WORKERS).await.map(|permits| permits.forget());
        core.lock.lock().take();
    }
}

impl Core {
    fn cache_job(&self, info: &JobLogInfo) {
        let mut job_cache = self.job_cache.lock();
        let id = info.job_id.to_string();
        let mut job = info.job.clone();
        job.id.clone_from(&id);
        let json = serde_json::to_vec(&job).expect("jobs have string keys only");
        if job_cache.jobs.insert(id.clone(), json.as_slice().into()).is_none() {
            job_cache.order.push_back(id);
        }
        while job_cache.order.len() > JOB_CACHE_SIZE {
            // A job that still runs moves to the back of the queue.
            let Some(oldest) = job_cache.order.pop_front() else { break };
            let live = oldest.parse::<JobId>().is_ok_and(|id| self.following.lock().contains_key(&id));
            if live && job_cache.order.len() < 10 * JOB_CACHE_SIZE {
                job_cache.order.push_back(oldest);
                break;
            }
            job_cache.jobs.remove(&oldest);
        }
    }

    /// Returns the job if it is still cached.
    pub(crate) fn job(&self, id: &str) -> Option<Job> {
        serde_json::from_slice(self.job_cache.lock().jobs.get(id)?).ok()
    }
}

impl Drop for Core {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// The handle of a followed job. Dropping it stops the follower.
#[derive(Debug)]
pub struct JobLog {
    acked: watch::Receiver<u64>,
    done: watch::Receiver<bool>,
    _cancel: DropGuard,
}

impl JobLog {
    /// Watches the offset before which the spool may be deleted. Closes when the follower stops.
    pub fn acked(&self) -> watch::Receiver<u64> {
        self.acked.clone()
    }

    /// Waits until the job's streams have closed and all output is in the log. Never returns if the mux shuts down
    /// first.
    pub async fn wait_until_finished(&self) {
        if self.done.clone().wait_for(|done| *done).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

async fn sweep(writer: Arc<Writer>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let writer = Arc::clone(&writer);
        let _ = flynn_tasks::blocking(move || writer.delete_expired()).await;
    }
}

/// One process at a time writes the logs; the kernel releases the lock of a process that was killed.
async fn lock(config: &MuxConfig) -> Result<File, OpenError> {
    let io = |action, path: &Path| {
        let path = path.to_owned();
        move |err| OpenError::Io { action, path, err }
    };
    for dir in [&config.log_dir, &config.state_dir] {
        fs::create_dir_all(dir).map_err(io("create directory", dir))?;
    }
    let path = config.state_dir.join("lock");
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(&path).map_err(io("open", &path))?;
    let deadline = tokio::time::Instant::now() + config.limits.lock_timeout;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(fs::TryLockError::WouldBlock) if tokio::time::Instant::now() < deadline => {
                tokio::time::sleep(LOCK_RETRY_DELAY).await;
            }
            Err(fs::TryLockError::WouldBlock) => return Err(OpenError::Locked { path }),
            Err(fs::TryLockError::Error(err)) => return Err(io("lock", &path)(err)),
        }
    }
}
