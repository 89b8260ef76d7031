//! Decides whether an app runs on its restored data. Pure.
//!
//! A job without a service is up before it has tried its database, so the jobs have to stay up, as in a deployment.

use std::collections::BTreeSet;
use std::time::Duration;

use flynn_types::controller::{Job, JobState};

/// Follows the jobs of an app from the start of a wait.
#[derive(Debug)]
pub struct Uptime {
    minimum: Duration,
    /// The ids of the jobs that are up, and the time of the last change to them.
    up: BTreeSet<String>,
    changed_at: Duration,
}

impl Uptime {
    pub fn new(minimum: Duration) -> Self {
        Self { minimum, up: BTreeSet::new(), changed_at: Duration::ZERO }
    }

    /// Takes the jobs as they are after `elapsed`. Returns whether the same `desired` jobs have been up for the minimum.
    pub fn is_reached(&mut self, jobs: &[Job], desired: usize, elapsed: Duration) -> bool {
        let up: BTreeSet<_> =
            jobs.iter().filter(|job| job.state == Some(JobState::Up)).map(|job| job.uuid.clone()).collect();
        if up != self.up || up.len() < desired {
            (self.up, self.changed_at) = (up, elapsed);
        }
        self.up.len() >= desired && elapsed.saturating_sub(self.changed_at) >= self.minimum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_starts_again_when_a_job_is_replaced() {
        let mut uptime = Uptime::new(Duration::from_secs(5));
        let history = [
            (0, "a", false),
            (6, "a", false),
            (7, "a b", false),
            (11, "a c", false),
            (15, "a c", false),
            (16, "a c", true),
        ];

        for (seconds, up, expected) in history {
            let job = |id: &str| Job { uuid: id.to_owned(), state: Some(JobState::Up), ..Job::default() };
            let jobs: Vec<_> = up.split(' ').map(job).collect();
            assert_eq!(uptime.is_reached(&jobs, 2, Duration::from_secs(seconds)), expected, "after {seconds} s");
        }
    }
}
