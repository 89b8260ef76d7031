//! Claims jobs and runs several of them at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use flynn_tasks::Backoff;
use sqlx::PgPool;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use super::claim_jobs::{ClaimedJob, Session};
use super::pg_notify_listener::{Notification, NotifyListener};
use super::{Job, Lease, LeaseError};

/// How often to poll the queue. No notification is sent when a retry becomes due.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The same when this worker has heard of no job for [`IDLE_DELAY`].
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(3);
const IDLE_DELAY: Duration = Duration::from_secs(60);
/// The longest delay after a database error.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long to try to record a job's outcome. After that, its lease expires and it runs again.
const RECORDING_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of one attempt at a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum JobOutcome {
    /// The job succeeded, and its row must be deleted.
    Done,
    /// The job has deleted its row, in the transaction that stored its result.
    Recorded,
    /// Another worker should resume the job.
    Released,
    /// The job should be retried later.
    Failed(String),
    /// Another worker has claimed the job.
    Lost,
}

pub(crate) struct Dispatcher {
    pub(crate) pool: PgPool,
    /// The maximum number of concurrent jobs.
    pub(crate) slots: usize,
    /// Lower limits for job classes that wait for other jobs.
    pub(crate) limits: &'static [(&'static str, usize)],
    pub(crate) shutdown: CancellationToken,
}

impl Dispatcher {
    /// Claims jobs until shutdown, then waits for the running ones.
    pub(crate) async fn run<F>(self, notifications: &NotifyListener, work: impl Fn(Job, Arc<Lease>) -> F)
    where
        F: Future<Output = JobOutcome> + Send + 'static,
    {
        let mut session = Session::new(self.pool.clone());
        let mut running = Running::default();
        let mut subscription = notifications.subscribe();
        let mut backoff = Backoff::new(Duration::from_millis(100), MAX_RETRY_DELAY);
        let mut failed = false;
        let mut active_at = Instant::now();
        loop {
            let mut delay = if active_at.elapsed() < IDLE_DELAY { POLL_INTERVAL } else { IDLE_POLL_INTERVAL };
            while !self.shutdown.is_cancelled() && running.tasks.len() < self.slots {
                let requested_at = Instant::now();
                match session.claim(&running.full_classes(self.limits)).await {
                    Ok(Some(ClaimedJob { job, locked_until })) => {
                        let lease = Arc::new(Lease::new(self.pool.clone(), job.id, locked_until, requested_at));
                        running.start(job.clone(), Arc::clone(&lease), work(job, lease));
                    }
                    Ok(None) => break,
                    Err(err) => {
                        if !std::mem::replace(&mut failed, true) {
                            warn!(%err, "cannot claim jobs from the queue");
                        }
                        delay = backoff.pause();
                        break;
                    }
                }
                backoff.reset();
                if std::mem::take(&mut failed) {
                    info!("the queue is reachable again");
                }
            }
            tokio::select! {
                () = self.shutdown.cancelled() => break,
                Some(id) = running.next() => session.release(id).await,
                () = subscription.wait(|notification| *notification == Notification::Jobs) => {}
                () = tokio::time::sleep(delay) => continue,
            }
            active_at = Instant::now();
        }
        while let Some(id) = running.next().await {
            session.release(id).await;
        }
    }
}

#[derive(Default)]
struct Running {
    tasks: JoinSet<()>,
    /// Ids and classes of jobs by task.
    jobs: BTreeMap<tokio::task::Id, (i64, String)>,
}

impl Running {
    /// Returns the classes that have reached their limit.
    fn full_classes(&self, limits: &[(&'static str, usize)]) -> Vec<&'static str> {
        let number = |class: &str| self.jobs.values().filter(|(_, running)| running == class).count();
        limits.iter().filter(|(class, limit)| number(class) >= *limit).map(|(class, _)| *class).collect()
    }

    fn start(&mut self, job: Job, lease: Arc<Lease>, work: impl Future<Output = JobOutcome> + Send + 'static) {
        let id = job.id;
        let class = job.class.clone();
        let task = self.tasks.spawn(supervise(job, lease, work));
        self.jobs.insert(task.id(), (id, class));
    }

    /// Waits until a job finishes and returns its id. Returns `None` if no job is running.
    async fn next(&mut self) -> Option<i64> {
        let task = match self.tasks.join_next_with_id().await? {
            Ok((task, ())) => task,
            Err(err) => err.id(),
        };
        self.jobs.remove(&task).map(|(id, _)| id)
    }
}

/// Renews the lease while a job runs, then records the outcome.
async fn supervise(job: Job, lease: Arc<Lease>, work: impl Future<Output = JobOutcome> + Send + 'static) {
    let renewal = AbortOnDropHandle::new(tokio::spawn({
        let lease = Arc::clone(&lease);
        async move { lease.renew_until_lost().await }
    }));
    info!(job = job.id, class = job.class, errors = job.error_count, "job");
    // A separate task turns a panic into a failed job.
    let mut task = AbortOnDropHandle::new(tokio::spawn(work));
    let outcome = tokio::select! {
        biased;
        outcome = &mut task => outcome.unwrap_or_else(|err| JobOutcome::Failed(format!("the worker crashed: {err}"))),
        () = lease.lost.cancelled() => JobOutcome::Lost,
    };
    drop(task);
    drop(renewal);
    match &outcome {
        JobOutcome::Failed(err) => warn!(job = job.id, class = job.class, err, "job failed and will be retried"),
        outcome => info!(job = job.id, class = job.class, ?outcome, "job ended"),
    }
    if tokio::time::timeout(RECORDING_TIMEOUT, record(&lease, &outcome)).await.is_err() {
        warn!(job = job.id, "cannot record the job's outcome: it runs again when its lease expires");
    }
}

async fn record(lease: &Lease, outcome: &JobOutcome) {
    let cancel = CancellationToken::new(); // the caller drops this future instead
    let backoff = Backoff::new(Duration::from_millis(100), MAX_RETRY_DELAY);
    let attempt = || async {
        match outcome {
            JobOutcome::Recorded | JobOutcome::Lost => Ok(()),
            JobOutcome::Done => match lease.finish().await {
                Err(LeaseError::Database(err)) => Err(err),
                Ok(()) | Err(LeaseError::Lost) => Ok(()),
            },
            JobOutcome::Released => lease.release(None).await,
            JobOutcome::Failed(err) => lease.release(Some(err)).await,
        }
    };
    // If this fails, the lease expires.
    let _ = flynn_tasks::retry(backoff, RECORDING_TIMEOUT, &cancel, |_| true, attempt).await;
}
