//! Periodic tasks: memory warnings, and the deletion of old job records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use flynn_types::error::with_causes;
use flynn_types::id::JobId;
use tracing::{info, warn};

use super::Runner;

const MEMORY_INTERVAL: Duration = Duration::from_secs(5);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// A warning is sent at this share of the memory limit, and again only after usage fell below [`RESET_PERCENT`].
const WARN_PERCENT: u64 = 90;
const RESET_PERCENT: u64 = 80;

/// Warns once when a job comes close to its memory limit.
pub(crate) async fn watch_memory(runner: Arc<Runner>) {
    let mut warned = BTreeSet::new();
    loop {
        tokio::time::sleep(MEMORY_INTERVAL).await;
        let reading = Arc::clone(&runner);
        let read = flynn_tasks::blocking(move || {
            let ids = reading.handles.ids().into_iter();
            ids.filter_map(|id| Some((reading.runtime.memory(&reading.run_dir(&id)).ok()?, id))).collect::<Vec<_>>()
        });
        for id in jobs_to_warn(&read.await.unwrap_or_default(), &mut warned) {
            warn!(job_id = %id, "job uses {WARN_PERCENT} % of its memory limit or more");
            let _ = runner.memory_warnings.send(id); // there may be no subscribers
        }
    }
}

/// Returns the jobs to warn about, from each job's usage and limit in bytes. `warned` prevents repeated warnings.
fn jobs_to_warn(jobs: &[((u64, u64), JobId)], warned: &mut BTreeSet<JobId>) -> Vec<JobId> {
    warned.retain(|id| jobs.iter().any(|(_, other)| other == id));
    let mut to_warn = Vec::new();
    for ((used, limit), id) in jobs {
        let used = u128::from(*used) * 100;
        let limit = u128::from(*limit);
        if limit > 0 && used >= limit * u128::from(WARN_PERCENT) {
            if warned.insert(id.clone()) {
                to_warn.push(id.clone());
            }
        } else if used < limit * u128::from(RESET_PERCENT) {
            warned.remove(id);
        }
    }
    to_warn
}

/// Removes the records of old ended jobs once a day.
pub(crate) async fn delete_expired(runner: Arc<Runner>) {
    loop {
        tokio::time::sleep(EXPIRY_INTERVAL).await;
        let runner = Arc::clone(&runner);
        match flynn_tasks::blocking(move || runner.registry.delete_expired(Utc::now())).await {
            Ok(Ok(0)) | Err(_) => {}
            Ok(Ok(jobs)) => info!(jobs, "deleted expired job records"),
            Ok(Err(err)) => warn!(err = with_causes(&err), "cannot delete expired job records"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_repeats_only_after_usage_has_dropped() {
        let id: JobId = "h-1".parse().unwrap();
        let mut warned = BTreeSet::new();
        for (used, warnings) in [(89, 0), (90, 1), (99, 0), (85, 0), (95, 0), (79, 0), (95, 1)] {
            assert_eq!(jobs_to_warn(&[((used, 100), id.clone())], &mut warned).len(), warnings, "{used}");
        }
        assert!(jobs_to_warn(&[], &mut warned).is_empty() && warned.is_empty());
    }
}
