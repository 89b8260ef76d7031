//! Tracks the requests that the replaced router process still has in flight.
//!
//! The scheduler asks only the current process whether a backend is drained, so that process must account for both.

use std::collections::BTreeSet;

use tokio::sync::watch;

use crate::demand_reports::DemandReports;

/// Begins a notice that names a sleeping or autoscaled service with requests. An earlier version takes it for an unknown backend.
pub(crate) const BUSY_PREFIX: &str = "busy ";
/// Maximum number of releases stored without a waiter. The backend of a dropped one drains when the predecessor exits.
const MAX_RELEASED: usize = 4096;

/// The backends that the predecessor has stopped using.
#[derive(Debug, Default)]
pub struct PredecessorRequests(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    is_done: bool,
    released: BTreeSet<String>,
    demand_reports: DemandReports,
}

impl PredecessorRequests {
    /// Records that the predecessor has no more requests to a removed backend. The name comes from its
    /// [`RunningRouter::drained`](crate::RunningRouter::drained), which also names busy services.
    pub fn mark_released(&self, backend: String) {
        if let Some(service) = backend.strip_prefix(BUSY_PREFIX) {
            return self.0.borrow().demand_reports.mark_predecessor_busy(service);
        }

        self.0.send_modify(|state| {
            if state.released.len() >= MAX_RELEASED {
                state.released.pop_first();
            }
            state.released.insert(backend);
        });
    }

    pub(crate) fn report_demand_to(&self, reports: DemandReports) {
        self.0.send_modify(|state| state.demand_reports = reports);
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
