//! Reads the counts of an app's formations.

use flynn_types::controller::Formation;

pub(crate) fn has_jobs(formation: &Formation) -> bool {
    formation.processes.values().any(|count| *count > 0)
}
