//! Delays a job's start until the waiting clients are attached, so that they miss no output.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use flynn_types::id::JobId;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

/// How long a job waits for attaching clients before it starts without them.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(5);

/// Held by a client while it attaches. The job starts when all guards are dropped.
#[derive(Debug)]
pub(crate) struct AttachGuard(#[expect(dead_code, reason = "held to be dropped")] mpsc::Sender<()>);

#[derive(Default)]
pub(crate) struct AttachGate {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    waiting: BTreeMap<JobId, Vec<oneshot::Sender<AttachGuard>>>,
    /// Jobs that are past their gate.
    open: BTreeSet<JobId>,
}

impl AttachGate {
    fn lock(&self) -> parking_lot::MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Registers a waiting client. Returns `None` if the gate is already open. The receiver fails if the job ends
    /// before its start.
    pub(crate) fn register(&self, id: &JobId) -> Option<oneshot::Receiver<AttachGuard>> {
        let mut inner = self.lock();
        if inner.open.contains(id) {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        let waiting = inner.waiting.entry(id.clone()).or_default();
        waiting.retain(|sender| !sender.is_closed());
        waiting.push(sender);
        Some(receiver)
    }

    /// Wakes the waiting clients and waits until they are attached.
    pub(crate) async fn open(&self, id: &JobId) {
        let (guard, mut done) = mpsc::channel(1);
        {
            let mut inner = self.lock();
            inner.open.insert(id.clone());
            for waiting in inner.waiting.remove(id).unwrap_or_default() {
                let _ = waiting.send(AttachGuard(guard.clone())); // the client may have disconnected
            }
        }
        drop(guard);
        if tokio::time::timeout(ATTACH_TIMEOUT, done.recv()).await.is_err() {
            tracing::warn!(job_id = %id, "an attaching client is too slow, starting the job without it");
        }
    }

    /// Removes the gate of an ended job, which wakes its waiting clients.
    pub(crate) fn close(&self, id: &JobId) {
        let mut inner = self.lock();
        inner.open.remove(id);
        inner.waiting.remove(id);
    }

    /// Removes waiting clients that have disconnected.
    pub(crate) fn remove_disconnected(&self, id: &JobId) {
        let mut inner = self.lock();
        if let Some(waiting) = inner.waiting.get_mut(id) {
            waiting.retain(|sender| !sender.is_closed());
            if waiting.is_empty() {
                inner.waiting.remove(id);
            }
        }
    }

    #[cfg(test)]
    fn waiting(&self) -> usize {
        self.lock().waiting.values().map(Vec::len).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id() -> JobId {
        "h-1".parse().unwrap()
    }

    #[tokio::test]
    async fn the_job_waits_until_all_clients_are_attached() {
        let gate = std::sync::Arc::new(AttachGate::default());
        let receiver = gate.register(&id()).unwrap();
        let opening = tokio::spawn({
            let gate = gate.clone();
            async move { gate.open(&id()).await }
        });
        let guard = receiver.await.unwrap();
        assert!(!opening.is_finished());
        drop(guard);
        opening.await.unwrap();
        assert!(gate.register(&id()).is_none(), "later ones attach at once");
    }

    #[tokio::test]
    async fn a_disconnected_client_is_removed_and_does_not_delay_the_job() {
        let gate = AttachGate::default();
        drop(gate.register(&id()));
        gate.remove_disconnected(&id());
        assert_eq!(gate.waiting(), 0);
        drop(gate.register(&id()));
        gate.open(&id()).await;
    }

    #[tokio::test]
    async fn a_failed_job_wakes_waiting_clients() {
        let gate = AttachGate::default();
        let receiver = gate.register(&id()).unwrap();
        gate.close(&id());
        assert!(receiver.await.is_err());
    }
}
