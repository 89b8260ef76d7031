//! The last result of each task.

use std::collections::BTreeMap;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use parking_lot::Mutex;
use serde::Serialize;
use tracing::{debug, info, warn};

use crate::task::Outcome;

/// The state of one task in this process. `flynn-host status` reads its JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct TaskStatus {
    pub name: &'static str,
    pub is_running: bool,
    /// The end of the last pass.
    pub finished_at: Option<DateTime<Utc>>,
    /// Whether the last pass has left the work to another controller.
    pub runs_elsewhere: bool,
    /// Why the last pass has failed.
    pub error: Option<String>,
    /// The end of the first pass in the present series of failures.
    pub failing_since: Option<DateTime<Utc>>,
}

/// The driver writes these, and the status endpoint reads them. Clones share their content.
#[derive(Clone, Default)]
pub struct Results(Arc<Mutex<BTreeMap<&'static str, TaskStatus>>>);

impl Results {
    /// Returns all tasks in the order of their names.
    pub fn list(&self) -> Vec<TaskStatus> {
        self.0.lock().values().cloned().collect()
    }

    pub(crate) fn record_start(&self, name: &'static str) {
        self.update(name, |status| status.is_running = true);
    }

    pub(crate) fn record_recovery(&self, name: &'static str) {
        self.update(name, TaskStatus::recover);
    }

    pub(crate) fn record_end(&self, name: &'static str, result: &Result<Outcome, String>) {
        self.update(name, |status| {
            status.is_running = false;
            status.finished_at = Some(Utc::now());
            status.runs_elsewhere = *result == Ok(Outcome::RunsElsewhere);

            match result {
                Ok(_) => status.recover(),
                Err(error) => status.fail(error),
            }
        });
    }

    fn update(&self, name: &'static str, change: impl FnOnce(&mut TaskStatus)) {
        change(self.0.lock().entry(name).or_insert_with(|| TaskStatus { name, ..TaskStatus::default() }));
    }
}

impl TaskStatus {
    fn recover(&mut self) {
        self.failing_since = None;
        if self.error.take().is_some() {
            info!(task = self.name, "a background task works again");
        }
    }

    fn fail(&mut self, error: &str) {
        // Some tasks retry every second, so a long outage would flood the log with one line.
        if self.error.as_deref() == Some(error) {
            debug!(task = self.name, err = error, "a background task has failed again");
        } else {
            warn!(task = self.name, err = error, "a background task has failed: it will run again");
        }

        self.error = Some(error.to_owned());
        self.failing_since = self.failing_since.or(self.finished_at);
    }
}
