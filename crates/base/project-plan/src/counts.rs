//! Decides for how many jobs an apply waits.

use flynn_types::controller::{App, Processes};
use flynn_types::scaling::ScalingSettings;

/// Returns the counts that the apply has noted, without the jobs that the autoscaler has removed since.
pub fn expected_counts(noted: &Processes, present: &Processes, app: &App) -> Processes {
    let mut counts = noted.clone();
    for kind in ScalingSettings::of(&app.meta).autoscale.keys() {
        if let Some((count, present)) = counts.get_mut(kind).zip(present.get(kind)) {
            *count = (*count).min(*present);
        }
    }
    counts
}
