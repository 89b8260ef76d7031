//! Reads a channel for one client. A slow client holds only one batch.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::query::Query;
use crate::store::{MAX_BATCH_MESSAGES, ReadBatch, Store};

/// New messages are collected for this long, or until a batch is full: a busy app could otherwise overflow its channel
/// within the window.
const BATCH_WINDOW: Duration = Duration::from_millis(50);

pub(crate) struct Reader {
    store: Arc<Store>,
    channel: String,
    id: u64,
    /// Signals new messages. `None` unless the client follows the log.
    changed: Option<watch::Receiver<u64>>,
    ended: bool,
}

impl Reader {
    pub(crate) fn new(store: &Arc<Store>, channel: String, query: &Query) -> Self {
        // Subscribe before taking the position, so that messages in between are signalled.
        let changed = query.follow.then(|| store.watch(&channel));
        let id = store.add_reader(&channel, query);
        Self { store: Arc::clone(store), channel, id, changed, ended: false }
    }

    /// Returns the next messages, or `None` at the end. A follower reaches it only if the channel is closed. Cancel
    /// safe.
    pub(crate) async fn next(&mut self) -> Option<ReadBatch> {
        while !self.ended {
            let arrived = self.changed.as_mut().map_or(0, |changed| *changed.borrow_and_update());
            let batch = self.store.next(&self.channel, self.id)?;
            self.ended = batch.is_live && self.changed.is_none();
            if !batch.messages.is_empty() || batch.missing.is_some() {
                return Some(batch);
            }
            if batch.is_live
                && let Some(changed) = &mut self.changed
            {
                changed.changed().await.ok()?;
                let enough = changed.wait_for(|now| *now >= arrived + MAX_BATCH_MESSAGES as u64);
                let _ = tokio::time::timeout(BATCH_WINDOW, enough).await;
            }
        }
        None
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.changed = None;
        self.store.remove_reader(&self.channel, self.id);
    }
}
