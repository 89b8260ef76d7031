//! One client's way through a channel: a batch at a time, so that a slow client holds no more.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::query::Query;
use crate::store::{BATCH, ReadBatch, Store};

/// New messages are gathered for this long (flushed every 50 ms), unless there are enough for a
/// batch before: in this time a busy app logs more than is kept.
const BATCH_WINDOW: Duration = Duration::from_millis(50);

pub(crate) struct Reader {
    store: Arc<Store>,
    channel: String,
    number: u64,
    /// Of who follows.
    changed: Option<watch::Receiver<u64>>,
    ended: bool,
}

impl Reader {
    pub(crate) fn new(store: &Arc<Store>, channel: String, query: &Query) -> Self {
        // Before the place is taken: what arrives in between is told.
        let changed = query.follow.then(|| store.watch(&channel));
        let number = store.enter(&channel, query);
        Self { store: Arc::clone(store), channel, number, changed, ended: false }
    }

    /// The next messages; `None` at the end, which a follower never reaches. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<ReadBatch> {
        while !self.ended {
            let arrived = self.changed.as_mut().map_or(0, |changed| *changed.borrow_and_update());
            let taken = self.store.next(&self.channel, self.number)?;
            self.ended = taken.is_live && self.changed.is_none();
            if !taken.messages.is_empty() || taken.missing.is_some() {
                return Some(taken);
            }
            if taken.is_live
                && let Some(changed) = &mut self.changed
            {
                changed.changed().await.ok()?;
                let enough = changed.wait_for(|now| *now >= arrived + BATCH as u64);
                let _ = tokio::time::timeout(BATCH_WINDOW, enough).await;
            }
        }
        None
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.changed = None;
        self.store.leave(&self.channel, self.number);
    }
}
