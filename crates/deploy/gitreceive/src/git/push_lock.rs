//! One push to an app at a time, whichever instance of this service has it.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use flynn_discoverd_client::{Client, DiscoverdError, Document};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

/// As this service is registered. Its document says which job has which app's turn.
pub(crate) const SERVICE: &str = "gitreceive";
const JOB_ID: &str = "FLYNN_JOB_ID";
/// How long a turn is waited for. Whoever has it may have told its client the end already, and only tidies up: git asks twice
/// for a large push, and people push again at once.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What other instances are told.
#[derive(Clone, Debug)]
pub struct Peers {
    pub discoverd: Client,
    /// Of this process.
    pub job_id: String,
}

/// Apps that are pushed to.
#[derive(Clone, Debug, Default)]
pub(crate) struct PushLocks {
    here: Arc<Mutex<HashSet<String>>>,
    peers: Option<Peers>,
}

/// The right to push to an app.
#[derive(Debug)]
pub(crate) struct PushLock {
    turns: PushLocks,
    app_id: String,
}

impl PushLocks {
    pub(crate) fn new(peers: Option<Peers>) -> Self {
        Self { here: Arc::default(), peers }
    }

    /// `None` while somebody else goes on having it. Without discovery only this process is asked.
    pub(crate) async fn take(&self, app_id: &str) -> Option<PushLock> {
        let end = Instant::now() + LOCK_TIMEOUT;
        loop {
            let push_lock = self.try_take(app_id).await;
            if push_lock.is_some() || Instant::now() >= end {
                return push_lock;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn try_take(&self, app_id: &str) -> Option<PushLock> {
        let free = self.here.lock().insert(app_id.to_owned());
        let push_lock = free.then(|| PushLock { turns: self.clone(), app_id: app_id.to_owned() })?;
        match &self.peers {
            Some(peers) if !peers.take(app_id).await => None,
            _ => Some(push_lock),
        }
    }
}

impl Peers {
    fn document(&self) -> Document<BTreeMap<String, String>> {
        self.discoverd.document(SERVICE)
    }

    async fn take(&self, app_id: &str) -> bool {
        let taken = async {
            let instances = self.discoverd.instances(SERVICE).await?;
            // One that is gone gives nothing back.
            let alive: BTreeSet<_> = instances.iter().filter_map(|instance| instance.meta.get(JOB_ID)).collect();
            let mut taken = true;
            let change = |turns: Option<BTreeMap<String, String>>| {
                let mut turns = turns.unwrap_or_default();
                turns.retain(|_, holder| alive.contains(holder));
                taken = turns.get(app_id).is_none_or(|holder| *holder == self.job_id);
                taken.then(|| {
                    turns.insert(app_id.to_owned(), self.job_id.clone());
                    turns
                })
            };
            self.document().update(change).await?;
            Ok::<_, DiscoverdError>(taken)
        };
        taken.await.unwrap_or_else(|err| {
            warn!(%err, app_id, "other instances are not told of a push");
            true
        })
    }

    async fn give_back(&self, app_id: &str) {
        let change = |turns: Option<BTreeMap<String, String>>| without(turns?, app_id, &self.job_id);
        if let Err(err) = self.document().update(change).await {
            warn!(%err, app_id, "cannot release the push lock: other instances refuse pushes until this one exits");
        }
    }
}

/// The turns without this one; `None` when it is not the job's, as after it was refused.
fn without(mut turns: BTreeMap<String, String>, app_id: &str, job_id: &str) -> Option<BTreeMap<String, String>> {
    let is_ours = turns.get(app_id).is_some_and(|holder| holder == job_id);
    is_ours.then(|| {
        turns.remove(app_id);
        turns
    })
}

impl PushLocks {
    /// In this order: another push through this process must find the document without this one.
    async fn give_back(self, app_id: String) {
        if let Some(peers) = &self.peers {
            peers.give_back(&app_id).await;
        }
        self.here.lock().remove(&app_id);
    }
}

impl PushLock {
    /// Lets the next push begin.
    pub(crate) async fn end(mut self) {
        self.turns.clone().give_back(std::mem::take(&mut self.app_id)).await;
    }
}

/// Where a push fails early, nobody waits for this.
impl Drop for PushLock {
    fn drop(&mut self) {
        if !self.app_id.is_empty() {
            tokio::spawn(self.turns.clone().give_back(std::mem::take(&mut self.app_id)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_turn_that_ends_in_a_moment_is_waited_for_and_no_other() {
        let turns = PushLocks::new(None);
        let first = turns.take("a").await.unwrap();
        assert!(turns.take("b").await.is_some());
        assert!(turns.take("a").await.is_none());
        let (next, ()) = tokio::join!(turns.take("a"), async {
            tokio::time::sleep(2 * POLL_INTERVAL).await; // it tidies up
            first.end().await;
        });
        assert!(next.is_some());
    }

    #[test]
    fn who_was_refused_takes_nobodys_turn_away() {
        let turns = BTreeMap::from([("a".to_owned(), "host1-x".to_owned())]);
        assert_eq!(without(turns.clone(), "a", "host2-y"), None);
        assert_eq!(without(turns, "a", "host1-x"), Some(BTreeMap::new()));
    }
}
