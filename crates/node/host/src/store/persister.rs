//! The thread that writes job state to disk.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use flynn_types::id::JobId;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::oneshot;
use tracing::{info, warn};

use super::database::{Changes, Database, StoreError};

/// Delay before a failed write is retried, for example on a full disk.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Serializes the newest version of a job; `None` if the job is not in the table.
type Snapshot = Box<dyn Fn(&JobId) -> Option<Vec<u8>> + Send>;
type Waiter = oneshot::Sender<Result<(), Arc<StoreError>>>;

#[derive(Default)]
struct Pending {
    jobs: BTreeSet<JobId>,
    waiters: Vec<Waiter>,
    stopping: bool,
    failing: bool,
}

impl Pending {
    fn is_empty(&self) -> bool {
        self.jobs.is_empty() && self.waiters.is_empty()
    }
}

/// Writes changes in the background and notifies waiters once they are on disk.
pub(crate) struct Persister {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Shared {
    pending: Mutex<Pending>,
    wake: Condvar,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock()
    }
}

impl Persister {
    pub(crate) fn start(database: Database, snapshot: Snapshot) -> Self {
        let shared = Arc::new(Shared::default());
        let worker = Arc::clone(&shared);
        let thread = std::thread::Builder::new()
            .name("state-writer".into())
            .spawn(move || run(&worker, &database, &snapshot))
            .expect("the state writer's thread can be spawned at startup");
        Self { shared, thread: Mutex::new(Some(thread)) }
    }

    /// Schedules a write of the job.
    pub(crate) fn job_changed(&self, id: &JobId) {
        self.shared.lock().jobs.insert(id.clone());
        self.shared.wake.notify_one();
    }

    /// Waits until all earlier changes are on disk. Fails if the next attempt to write them fails.
    pub(crate) async fn wait_until_synced(&self) -> Result<(), Arc<StoreError>> {
        let (waiter, result) = oneshot::channel();
        {
            let mut pending = self.shared.lock();
            if pending.stopping {
                return Err(Arc::new(StoreError::Closed));
            }
            pending.waiters.push(waiter);
        }
        self.shared.wake.notify_one();
        result.await.unwrap_or_else(|_| Err(Arc::new(StoreError::Closed)))
    }

    /// Writes the pending changes and joins the thread.
    pub(crate) fn stop(&self) {
        self.shared.lock().stopping = true;
        self.shared.wake.notify_one();
        let thread = self.thread.lock().take();
        if let Some(thread) = thread
            && thread.join().is_err()
        {
            warn!("the state writer panicked");
        }
    }
}

impl Drop for Persister {
    fn drop(&mut self) {
        self.stop();
    }
}

fn run(shared: &Shared, database: &Database, snapshot: &Snapshot) {
    loop {
        let (batch, stopping) = wait_for_batch(shared);
        if batch.is_empty() && stopping {
            return;
        }
        let changes = Changes {
            jobs: batch.jobs.iter().filter_map(|id| Some((id.clone(), Some(snapshot(id)?)))).collect(),
            documents: Vec::new(),
        };
        match database.commit(&changes) {
            Ok(()) => {
                let mut pending = shared.lock();
                if std::mem::take(&mut pending.failing) {
                    info!("state is written again");
                }
                drop(pending);
                batch.waiters.into_iter().for_each(|waiter| drop(waiter.send(Ok(()))));
            }
            Err(err) => {
                requeue(shared, batch, err);
                if stopping {
                    return;
                }
            }
        }
    }
}

fn wait_for_batch(shared: &Shared) -> (Pending, bool) {
    let mut pending = shared.lock();
    while pending.is_empty() && !pending.stopping {
        shared.wake.wait(&mut pending);
    }
    let batch = Pending {
        jobs: std::mem::take(&mut pending.jobs),
        waiters: std::mem::take(&mut pending.waiters),
        ..Pending::default()
    };
    (batch, pending.stopping)
}

/// Fails the waiters, requeues the changes and waits before the retry.
fn requeue(shared: &Shared, batch: Pending, err: StoreError) {
    warn!(err = &err as &dyn std::error::Error, "state cannot be written, trying again");
    let err = Arc::new(err);
    batch.waiters.into_iter().for_each(|waiter| drop(waiter.send(Err(Arc::clone(&err)))));
    let mut pending = shared.lock();
    pending.failing = true;
    pending.jobs.extend(batch.jobs);
    // Waiters that arrive during the delay get the result of the next attempt.
    shared.wake.wait_for(&mut pending, RETRY_DELAY);
}
