//! The order in which accepted jobs start: a few at a time, those of the platform first.

use std::collections::BTreeMap;
use std::sync::Arc;

use flynn_types::host::Job;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, oneshot};

/// Most accepted jobs that may wait for their start. A waiting job costs its record and a task, no thread.
const MAX_WAITING: usize = 1024;
/// Most memory for the requests that bring jobs, in KiB.
const REQUESTS_KIB: usize = 256 << 10;

/// Who starts first. Jobs of equal priority start in the order in which they came.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StartPriority {
    /// Everything else needs it.
    Platform,
    /// Registers a service, which routes may lead to.
    Service,
    Other,
}

impl StartPriority {
    pub(crate) fn of(job: &Job) -> Self {
        if job.is_system() {
            Self::Platform
        } else if job.config.ports.iter().any(|port| port.service.is_some()) {
            Self::Service
        } else {
            Self::Other
        }
    }
}

/// Limits how many jobs start at once. Jobs of the platform have permits of their own: those of apps may wait for layers
/// that only the platform's blob store has. Cheap to clone.
#[derive(Clone)]
pub(crate) struct StartQueue {
    platform: Arc<Mutex<Lane>>,
    apps: Arc<Mutex<Lane>>,
    /// Places of jobs that were accepted and do not start yet.
    places: Arc<Semaphore>,
    requests: Arc<Semaphore>,
}

struct Lane {
    /// Permits that nobody has.
    free: usize,
    waiting: BTreeMap<(StartPriority, u64), oneshot::Sender<StartPermit>>,
    /// Number of the next one that waits.
    next: u64,
}

/// The right to start a job now. The next job gets it when it is dropped.
pub(crate) struct StartPermit(Option<Arc<Mutex<Lane>>>);

impl StartQueue {
    pub(crate) fn new(at_once: usize) -> Self {
        let lane = || Arc::new(Mutex::new(Lane { free: at_once.max(1), waiting: BTreeMap::new(), next: 0 }));
        let [places, requests] = [MAX_WAITING, REQUESTS_KIB].map(|most| Arc::new(Semaphore::new(most)));
        Self { platform: lane(), apps: lane(), places, requests }
    }

    /// Reserves a place for one more job, to be kept until it may start; `None` when too many wait.
    pub(crate) fn reserve(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.places).try_acquire_owned().ok()
    }

    /// Waits until there is memory for a request of at most this many bytes.
    pub(crate) async fn room_for_request(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let kib = usize::try_from(bytes.div_ceil(1024)).unwrap_or(usize::MAX).min(REQUESTS_KIB);
        self.requests.acquire_many(u32::try_from(kib).unwrap_or(u32::MAX)).await.ok() // never closed
    }

    /// Waits until a job of this priority may start. Who gives up loses its place and nothing else.
    pub(crate) async fn acquire(&self, priority: StartPriority) -> StartPermit {
        let lane = if priority == StartPriority::Platform { &self.platform } else { &self.apps };
        let receiver = {
            let mut state = lane.lock();
            if state.free > 0 {
                state.free -= 1;
                return StartPermit(Some(Arc::clone(lane)));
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
        let Some(lane) = self.0.take() else { return };
        let mut state = lane.lock();
        let mut permit = Self(Some(Arc::clone(&lane)));
        while let Some((_, waiting)) = state.waiting.pop_first() {
            match waiting.send(permit) {
                Ok(()) => return,
                Err(unwanted) => permit = unwanted, // it gave up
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
    fn the_platform_starts_before_services_and_those_before_the_rest() {
        let mut job = Job::default();
        assert_eq!(StartPriority::of(&job), StartPriority::Other);
        job.config.ports.push(Port { service: Some(Service::default()), ..Port::default() });
        assert_eq!(StartPriority::of(&job), StartPriority::Service);
        job.metadata.insert("flynn-system-app".into(), "true".into());
        assert_eq!(StartPriority::of(&job), StartPriority::Platform);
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
            let (queue, order) = (queue.clone(), Arc::clone(&order));
            tasks.spawn(async move {
                let permit = queue.acquire(priority).await;
                order.lock().push(name);
                drop(permit);
            });
            tokio::task::yield_now().await; // it takes its place
        }
        let platform = queue.acquire(StartPriority::Platform).now_or_never();
        assert!(platform.is_some(), "the platform does not wait for apps");
        drop(running);
        tasks.join_all().await;
        assert_eq!(*order.lock(), ["web 1", "web 2", "worker 1", "worker 2"]);
    }

    #[tokio::test]
    async fn whoever_gives_up_takes_no_turn_away() {
        let queue = StartQueue::new(2);
        let running = [queue.acquire(StartPriority::Other).await, queue.acquire(StartPriority::Other).await];
        for _ in 0..100 {
            let gives_up = queue.acquire(StartPriority::Service);
            assert!(tokio::time::timeout(Duration::ZERO, gives_up).await.is_err());
        }
        assert!(queue.apps.lock().waiting.len() <= 1, "those that gave up are forgotten");
        // One gives up when its turn has come but before it looks.
        let mut late = Box::pin(queue.acquire(StartPriority::Other));
        assert!(late.as_mut().now_or_never().is_none());
        drop(running);
        drop(late);
        assert_eq!(queue.apps.lock().free, 2);
    }

    #[test]
    fn a_full_queue_takes_no_more_until_a_place_is_free() {
        let queue = StartQueue::new(1);
        let mut places: Vec<_> = (0..MAX_WAITING).map(|_| queue.reserve().unwrap()).collect();
        assert!(queue.reserve().is_none());
        places.pop();
        assert!(queue.reserve().is_some());
    }
}
