//! Counts the requests of each app, until the host's daemon collects them for the history of metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use flynn_types::metrics::{LATENCY_BOUNDS_MS, Sample, column};
use http::StatusCode;
use parking_lot::Mutex;

/// The counters of all apps, by id.
#[derive(Debug, Default)]
pub(crate) struct Traffic(Mutex<BTreeMap<String, Arc<AppTraffic>>>);

/// One counter for each column of a sample. All routes of an app share them.
#[derive(Debug, Default)]
pub(crate) struct AppTraffic([AtomicU64; column::FIRST_LATENCY_BUCKET + LATENCY_BOUNDS_MS.len()]);

impl Traffic {
    pub(crate) fn of_app(&self, id: &str) -> Arc<AppTraffic> {
        Arc::clone(self.0.lock().entry(id.to_owned()).or_default())
    }

    /// Returns the counts since the last call, and forgets apps that no longer have a route.
    pub(crate) fn take(&self) -> BTreeMap<String, Sample> {
        let mut samples = BTreeMap::new();
        self.0.lock().retain(|id, app| {
            let is_in_use = Arc::strong_count(app) > 1;
            let sample = Sample::of(app.0.iter().map(|counter| counter.swap(0, Ordering::Relaxed)).enumerate());
            if sample != Sample::default() {
                samples.insert(id.clone(), sample);
            }
            is_in_use
        });
        samples
    }
}

impl AppTraffic {
    pub(crate) fn record(&self, status: StatusCode, elapsed: Duration) {
        self.count(column::REQUESTS);
        if status.is_server_error() {
            self.count(column::ERRORS);
        }

        // The lifetime of a WebSocket is no latency.
        if status != StatusCode::SWITCHING_PROTOCOLS {
            let bucket = LATENCY_BOUNDS_MS.iter().position(|bound| elapsed <= Duration::from_millis(*bound));
            self.count(column::FIRST_LATENCY_BUCKET + bucket.unwrap_or(LATENCY_BOUNDS_MS.len() - 1));
        }
    }

    fn count(&self, column: usize) {
        self.0[column].fetch_add(1, Ordering::Relaxed);
    }
}
