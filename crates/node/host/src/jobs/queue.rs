//! Limits concurrent job starts and orders them by priority.

use std::collections::BTreeMap;
use std::sync::Arc;

use flynn_types::host::Job;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, oneshot};

/// Maximum number of accepted jobs that may wait for their start. A waiting job costs its record and a task, no thread.
const MAX_WAITING: usize = 1024;
/// Memory limit for all job requests that are being read.
const MAX_REQUEST_MEMORY_KIB: usize = 256 << 10;

/// Jobs of equal priority start in order of arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StartPriority {
    /// A job of a system app, on which all others depend.
    System,
    /// Registers a service, which routes may lead to.
    Service,
    Other,
}

impl StartPriority {
    pub(crate) fn of(job: &Job) -> Self {
        if job.is_system() {
            Self::System
        } else if job.config.ports.iter().any(|port| port.service.is_some()) {
            Self::Service
        } else {
            Self::Other
        }
    }
}

/// Limits how many jobs start at once. System jobs have separate permits, because app jobs may be waiting for layers
/// from the blob store, which is a system app. Cheap to clone.
#[derive(Clone)]
pub(crate) struct StartQueue {
    system: Arc<Mutex<PermitPool>>,
    apps: Arc<Mutex<PermitPool>>,
    /// One slot for each accepted job that has not started yet.
    slots: Arc<Semaphore>,
    requests: Arc<Semaphore>,
}

struct PermitPool {
    /// Available permits.
    free: usize,
    waiting: BTreeMap<(StartPriority, u64), oneshot::Sender<StartPermit>>,
    /// Sequence number of the next waiter.
    next: u64,
}

/// Allows one job to start. Dropping it passes it to the next job.
pub(crate) struct StartPermit(Option<Arc<Mutex<PermitPool>>>);

impl StartQueue {
    pub(crate) fn new(concurrency: usize) -> Self {
        let pool = || Arc::new(Mutex::new(PermitPool { free: concurrency.max(1), waiting: BTreeMap::new(), next: 0 }));
        let [slots, requests] = [MAX_WAITING, MAX_REQUEST_MEMORY_KIB].map(|limit| Arc::new(Semaphore::new(limit)));
        Self { system: pool(), apps: pool(), slots, requests }
    }

    /// Reserves a slot for a job until it may start. Returns `None` if the queue is full.
    pub(crate) fn reserve(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.slots).try_acquire_owned().ok()
    }

    /// Waits until there is memory for a request of at most this many bytes.
    pub(crate) async fn reserve_request_memory(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let kib = usize::try_from(bytes.div_ceil(1024)).unwrap_or(usize::MAX).min(MAX_REQUEST_MEMORY_KIB);
        self.requests.acquire_many(u32::try_from(kib).unwrap_or(u32::MAX)).await.ok() // never closed
    }

    /// Waits until a job of this priority may start. Cancel safe.
    pub(crate) async fn acquire(&self, priority: StartPriority) -> StartPermit {
        let pool = if priority == StartPriority::System { &self.system } else { &self.apps };
        let receiver = {
            let mut state = pool.lock();
            if state.free > 0 {
                state.free -= 1;
                return StartPermit(Some(Arc::clone(pool)));
            }
            state.waiting.retain(|_, waiting| !waiting.is_closed());
            let (sender, receiver) = oneshot::channel();
            let number = state.next;
            state.next += 1;
            state.waiting.insert((priority, number), sender);
            receiver
        };
        // Senders are dropped only with the queue, which `self` keeps.
        receiver.await.unwrap_or(StartPermit(None))
    }
}

impl Drop for StartPermit {
    fn drop(&mut self) {
        let Some(pool) = self.0.take() else { return };
        let mut state = pool.lock();
        let mut permit = Self(Some(Arc::clone(&pool)));
        while let Some((_, waiting)) = state.waiting.pop_first() {
            match waiting.send(permit) {
                Ok(()) => return,
                Err(unused) => permit = unused, // the waiter was cancelled
            }
        }
        permit.0 = None;
        state.free += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use flynn_types::host::{Port, Service};
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn system_jobs_start_before_services_and_services_before_the_rest() {
        let mut job = Job::default();
        assert_eq!(StartPriority::of(&job), StartPriority::Other);
        job.config.ports.push(Port { service: Some(Service::default()), ..Port::default() });
        assert_eq!(StartPriority::of(&job), StartPriority::Service);
        job.metadata.insert("flynn-system-app".into(), "true".into());
        assert_eq!(StartPriority::of(&job), StartPriority::System);
    }

    #[tokio::test]
    async fn apps_start_by_priority_then_in_the_order_of_arrival() {
        let queue = StartQueue::new(1);
        let running = queue.acquire(StartPriority::Other).await;
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut tasks = tokio::task::JoinSet::new();
        let arrivals = [
            ("worker 1", StartPriority::Other),
            ("web 1", StartPriority::Service),
            ("worker 2", StartPriority::Other),
            ("web 2", StartPriority::Service),
        ];
        for (name, priority) in arrivals {
            let queue = queue.clone();
            let order = Arc::clone(&order);
            tasks.spawn(async move {
                let permit = queue.acquire(priority).await;
                order.lock().push(name);
                drop(permit);
            });
            tokio::task::yield_now().await; // let it join the queue
        }
        let system = queue.acquire(StartPriority::System).now_or_never();
        assert!(system.is_some(), "the platform does not wait for apps");
        drop(running);
        tasks.join_all().await;
        assert_eq!(*order.lock(), ["web 1", "web 2", "worker 1", "worker 2"]);
    }

    #[tokio::test]
    async fn a_cancelled_waiter_leaks_no_permit() {
        let queue = StartQueue::new(2);
        let running = [queue.acquire(StartPriority::Other).await, queue.acquire(StartPriority::Other).await];
        for _ in 0..100 {
            let cancelled = queue.acquire(StartPriority::Service);
            assert!(tokio::time::timeout(Duration::ZERO, cancelled).await.is_err());
        }
        assert!(queue.apps.lock().waiting.len() <= 1, "those that gave up are forgotten");
        // This waiter is cancelled after it was sent a permit but before it is polled again.
        let mut late = Box::pin(queue.acquire(StartPriority::Other));
        assert!(late.as_mut().now_or_never().is_none());
        drop(running);
        drop(late);
        assert_eq!(queue.apps.lock().free, 2);
    }

    #[test]
    fn a_full_queue_refuses_jobs_until_a_slot_is_free() {
        let queue = StartQueue::new(1);
        let mut slots: Vec<_> = (0..MAX_WAITING).map(|_| queue.reserve().unwrap()).collect();
        assert!(queue.reserve().is_none());
        slots.pop();
        assert!(queue.reserve().is_some());
    }
}
