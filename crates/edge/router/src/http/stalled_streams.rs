//! Aborts HTTP/2 responses that the client has stopped reading.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;

use crate::guard::ConnectionState;
use crate::http::response_body::RelayedBody;

/// Minimum number of tracked streams before finished ones are pruned.
const PRUNE_THRESHOLD: usize = 64;

/// The responses on one connection.
pub(crate) struct StalledStreamMonitor {
    limit: Duration,
    count: Counter,
    open: RefCell<Vec<Weak<RefCell<RelayedBody>>>>,
}

impl StalledStreamMonitor {
    pub(crate) fn new(limit: Duration, count: Counter) -> Rc<Self> {
        Rc::new(Self { limit, count, open: RefCell::default() })
    }

    pub(crate) fn track(&self, relayed: &Rc<RefCell<RelayedBody>>) {
        let mut open = self.open.borrow_mut();
        if open.len() >= PRUNE_THRESHOLD && open.len() == open.capacity() {
            open.retain(|relayed| relayed.strong_count() > 0);
        }
        open.push(Rc::downgrade(relayed));
    }

    /// Aborts stalled responses to release their backends. Returns once all requests in flight are aborted.
    pub(crate) async fn run(&self, connection_state: &ConnectionState) {
        loop {
            tokio::time::sleep(self.limit / 4).await;
            let aborted = self.abort();
            if aborted > 0 && aborted >= connection_state.in_flight() {
                return;
            }
        }
    }

    fn abort(&self) -> u32 {
        let now = Instant::now();
        let mut aborted = 0;
        self.open.borrow_mut().retain(|relayed| {
            let Some(relayed) = relayed.upgrade() else { return false };
            let mut relayed = relayed.borrow_mut();
            if relayed.waiting_since().is_some_and(|since| since + self.limit <= now) && !relayed.is_aborted() {
                self.count.inc();
                relayed.abort();
            }
            aborted += u32::from(relayed.is_aborted());
            true
        });
        aborted
    }
}
