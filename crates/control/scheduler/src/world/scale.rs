//! Scale requests: formation changes whose outcome is reported to the controller.

use std::collections::BTreeSet;
use std::time::Duration;

use flynn_types::controller::ScaleRequest;

use crate::time::Time;
use crate::world::{Job, JobIndex, World};

/// How long a job may stay unplaced before the reason is reported.
pub(crate) const PLACE_TIMEOUT: Duration = Duration::from_secs(30);

/// The request that a formation has to meet.
#[derive(Clone, Debug)]
pub(crate) struct PendingScale {
    pub(crate) id: String,
    pub(crate) completion: ReportState,
    /// When this scheduler received it.
    pub(crate) since: Time,
    /// The report of why it is stuck.
    pub(crate) explanation: ReportState,
    awaited: RequiredTypes,
}

/// Process types of which all jobs must run before a request is complete.
#[derive(Clone, Debug, PartialEq, Eq)]
enum RequiredTypes {
    All,
    Only(BTreeSet<String>),
}

/// The state of a report to the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReportState {
    Due,
    InFlight,
    /// It failed, and is retried at this time.
    RetryAt(Time),
    Done,
}

impl ReportState {
    pub(crate) fn is_due(self, now: Time) -> bool {
        match self {
            Self::Due => true,
            Self::RetryAt(at) => at <= now,
            Self::InFlight | Self::Done => false,
        }
    }
}

impl PendingScale {
    pub(crate) fn new(request: &ScaleRequest, since: Time) -> Self {
        let awaited = RequiredTypes::by(request);
        Self { id: request.id.clone(), completion: ReportState::Due, since, explanation: ReportState::Due, awaited }
    }

    pub(crate) fn stuck_at(&self, job: &Job) -> Time {
        job.created.max(self.since) + PLACE_TIMEOUT
    }

    /// Whether all jobs of the type must run. Scaling down only needs the surplus to stop; otherwise a release whose
    /// jobs crash could never be replaced.
    pub(crate) fn awaits(&self, kind: &str) -> bool {
        match &self.awaited {
            RequiredTypes::All => true,
            RequiredTypes::Only(kinds) => kinds.contains(kind),
        }
    }
}

impl World {
    /// Returns when the scale request counts as stuck if the job is still unplaced.
    pub(crate) fn stuck_at(&self, index: JobIndex) -> Option<Time> {
        let job = &self.jobs[index];
        let scale = self.formations.find(job.formation?)?.spec.as_ref()?.scale.as_ref()?;
        Some(scale.stuck_at(job))
    }
}

impl RequiredTypes {
    fn by(request: &ScaleRequest) -> Self {
        let old = |kind: &String| request.old_processes.get(kind).copied().unwrap_or_default();
        let counts = request.new_processes.iter().flatten();
        let tags = request.new_tags.iter().flatten();
        if counts.clone().next().is_none() && tags.clone().next().is_none() {
            return Self::All;
        }
        let not_reduced = counts.filter(|(kind, count)| **count >= old(kind)).map(|(kind, _)| kind);
        let moved = tags.filter(|(kind, tags)| request.old_tags.get(*kind) != Some(tags)).map(|(kind, _)| kind);
        Self::Only(not_reduced.chain(moved).cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use flynn_types::controller::{Processes, Tags};

    use super::*;

    fn counts(counts: &[(&str, i64)]) -> Processes {
        counts.iter().map(|(kind, count)| ((*kind).to_owned(), *count)).collect()
    }

    fn ssd(kind: &str) -> Tags {
        [(kind.to_owned(), [("disk".to_owned(), "ssd".to_owned())].into())].into()
    }

    #[test]
    fn a_request_waits_for_jobs_of_the_types_that_it_names_unless_it_wants_fewer() {
        let old = &[("web", 2), ("worker", 1)];
        for (new, new_tags, awaited) in [
            (&[("web", 3)][..], None, &["web"][..]),
            (&[("web", 2)], None, &["web"]),
            (&[("web", 1)], None, &[]),
            (&[("web", 0), ("worker", 2)], None, &["worker"]),
            (&[("clock", 1)], Some(Tags::new()), &["clock"]),
            // Those that stay have to move.
            (&[("web", 1)], Some(ssd("web")), &["web"]),
            (&[], Some(ssd("worker")), &["worker"]),
            // A request that names nothing changes all.
            (&[], None, &["clock", "web", "worker"]),
        ] {
            let request = ScaleRequest {
                old_processes: counts(old),
                new_processes: Some(counts(new)),
                new_tags,
                ..ScaleRequest::default()
            };
            let scale = PendingScale::new(&request, Time::default());
            let actual: Vec<_> = ["clock", "web", "worker"].into_iter().filter(|kind| scale.awaits(kind)).collect();
            assert_eq!(actual, awaited, "{new:?}");
        }
    }
}
