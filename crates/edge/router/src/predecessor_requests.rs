//! Tracks the requests that the replaced router process still has in flight.
//!
//! The scheduler asks only the current process whether a backend is drained, so that process must account for both.

use std::collections::BTreeSet;

use tokio::sync::watch;

/// Maximum number of releases stored without a waiter. The backend of a dropped one drains when the predecessor exits.
const MAX_RELEASED: usize = 4096;

/// The backends that the predecessor has stopped using.
#[derive(Debug, Default)]
pub struct PredecessorRequests(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    is_done: bool,
    released: BTreeSet<String>,
}

impl PredecessorRequests {
    /// Records that the predecessor has no more requests to a removed backend. The name comes from its
    /// [`RunningRouter::drained`](crate::RunningRouter::drained).
    pub fn mark_released(&self, backend: String) {
        self.0.send_modify(|state| {
            if state.released.len() >= MAX_RELEASED {
                state.released.pop_first();
            }
            state.released.insert(backend);
        });
    }

    /// Records that the predecessor has no requests in flight at all.
    pub fn mark_done(&self) {
        self.0.send_modify(|state| state.is_done = true);
    }

    /// Waits until the predecessor has released a backend.
    pub(crate) async fn wait_until_released(&self, backend: &str) {
        let mut state = self.0.subscribe();
        // Cannot fail: `self` owns the sender.
        let _ = state.wait_for(|state| state.is_done || state.released.contains(backend)).await;
        self.0.send_if_modified(|state| {
            state.released.remove(backend);
            false
        });
    }
}
