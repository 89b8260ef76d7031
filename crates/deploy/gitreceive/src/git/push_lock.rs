//! Allows one push per app at a time, across all gitreceive instances.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use flynn_discoverd_client::{Client, DiscoverdError, Document};
use flynn_types::id::AppId;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

/// This service's name in discoverd. Its document maps each locked app to the job that holds the lock.
pub(crate) const SERVICE: &str = flynn_types::source::RECEIVER_SERVICE;
const JOB_ID: &str = "FLYNN_JOB_ID";
/// How long to wait for a lock. Its holder may have responded already and only be cleaning up: git sends two requests
/// for a large push, and users push again at once.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Shares locks with other instances through discoverd.
#[derive(Clone, Debug)]
pub struct Peers {
    pub discoverd: Client,
    /// The job of this process.
    pub job_id: String,
}

/// The push locks of all apps.
#[derive(Clone, Debug, Default)]
pub(crate) struct PushLocks {
    local: Arc<Mutex<HashSet<String>>>,
    peers: Option<Peers>,
}

/// The right to push to an app.
#[derive(Debug)]
pub(crate) struct PushLock {
    locks: PushLocks,
    app_id: String,
}

impl PushLocks {
    pub(crate) fn new(peers: Option<Peers>) -> Self {
        Self { local: Arc::default(), peers }
    }

    /// Returns `None` if the lock stays held for [`LOCK_TIMEOUT`]. Without discoverd, the lock covers only this
    /// process.
    pub(crate) async fn acquire(&self, app_id: &AppId) -> Option<PushLock> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            let push_lock = self.try_acquire(app_id.as_str()).await;
            if push_lock.is_some() || Instant::now() >= deadline {
                return push_lock;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until this process holds no lock.
    pub(crate) async fn wait_until_all_released(&self) {
        while !self.local.lock().is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn try_acquire(&self, app_id: &str) -> Option<PushLock> {
        let free = self.local.lock().insert(app_id.to_owned());
        let push_lock = free.then(|| PushLock { locks: self.clone(), app_id: app_id.to_owned() })?;
        match &self.peers {
            Some(peers) if !peers.acquire(app_id).await => None,
            _ => Some(push_lock),
        }
    }
}

impl Peers {
    fn document(&self) -> Document<BTreeMap<String, String>> {
        self.discoverd.document(SERVICE)
    }

    async fn acquire(&self, app_id: &str) -> bool {
        let acquired = async {
            let instances = self.discoverd.instances(SERVICE).await?;
            // A dead instance never releases its locks.
            let alive: BTreeSet<_> = instances.iter().filter_map(|instance| instance.meta.get(JOB_ID)).collect();
            let mut acquired = true;
            let change = |locks: Option<BTreeMap<String, String>>| {
                let mut locks = locks.unwrap_or_default();
                locks.retain(|_, holder| alive.contains(holder));
                acquired = locks.get(app_id).is_none_or(|holder| *holder == self.job_id);
                acquired.then(|| {
                    locks.insert(app_id.to_owned(), self.job_id.clone());
                    locks
                })
            };
            self.document().update(change).await?;
            Ok::<_, DiscoverdError>(acquired)
        };
        acquired.await.unwrap_or_else(|err| {
            warn!(%err, app_id, "cannot share the push lock with other instances: continuing with a local lock");
            true
        })
    }

    async fn release(&self, app_id: &str) {
        let change = |locks: Option<BTreeMap<String, String>>| remove_lock(locks?, app_id, &self.job_id);
        if let Err(err) = self.document().update(change).await {
            warn!(%err, app_id, "cannot release the push lock: other instances refuse pushes until this one exits");
        }
    }
}

/// Removes a lock. Returns `None` if the job does not hold it, as after a failed attempt to acquire it.
fn remove_lock(mut locks: BTreeMap<String, String>, app_id: &str, job_id: &str) -> Option<BTreeMap<String, String>> {
    let is_ours = locks.get(app_id).is_some_and(|holder| holder == job_id);
    is_ours.then(|| {
        locks.remove(app_id);
        locks
    })
}

impl PushLocks {
    /// The order matters: the next push through this process must not find this lock in the document.
    async fn release(self, app_id: String) {
        if let Some(peers) = &self.peers {
            peers.release(&app_id).await;
        }
        self.local.lock().remove(&app_id);
    }
}

impl PushLock {
    /// Returns the locks that this one belongs to.
    pub(crate) fn locks(&self) -> PushLocks {
        self.locks.clone()
    }

    /// Lets the next push start.
    pub(crate) async fn release(mut self) {
        self.locks.clone().release(std::mem::take(&mut self.app_id)).await;
    }
}

/// Releases the lock in the background when a push fails early.
impl Drop for PushLock {
    fn drop(&mut self) {
        if !self.app_id.is_empty() {
            tokio::spawn(self.locks.clone().release(std::mem::take(&mut self.app_id)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn acquiring_waits_only_briefly_for_a_held_lock() {
        let locks = PushLocks::new(None);
        let app = AppId::new("a");
        let first = locks.acquire(&app).await.unwrap();
        assert!(locks.acquire(&AppId::new("b")).await.is_some());
        assert!(locks.acquire(&app).await.is_none());
        let (next, ()) = tokio::join!(locks.acquire(&app), async {
            tokio::time::sleep(2 * POLL_INTERVAL).await; // the holder is cleaning up
            first.release().await;
        });
        assert!(next.is_some());
    }

    #[test]
    fn only_the_holder_can_remove_a_lock() {
        let locks = BTreeMap::from([("a".to_owned(), "host1-x".to_owned())]);
        assert_eq!(remove_lock(locks.clone(), "a", "host2-y"), None);
        assert_eq!(remove_lock(locks, "a", "host1-x"), Some(BTreeMap::new()));
    }
}
