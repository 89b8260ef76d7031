//! Explains to waiting clients why a scale request is not complete.

use super::draft::Draft;
use crate::action::Action;
use crate::reason::{Obstacle, Reason};
use crate::time::Time;
use crate::world::{Formation, FormationIndex, Job, PendingScale, Phase};

/// A crash loop is reported after this many consecutive restarts.
const CRASH_LOOP_RESTARTS: u32 = 3;

impl Draft<'_> {
    /// Reports a lasting obstacle to a scale request, once.
    pub(super) fn explain_scale(&mut self, index: FormationIndex, formation: &Formation, scale: &PendingScale) {
        let awaited = formation.types.iter().filter(|kind| scale.awaits(&kind.name));
        let is_next = |job: &Job| match job.waiting {
            // In a rolling replacement, a job waits long for its host's turn, and then briefly for the old job to stop.
            Some(Reason::VolumeInUse { .. }) if self.world.is_omni(job) => true,
            // An old job may take long to finish its requests.
            Some(Reason::VolumeInUse { job: holder, .. }) => {
                self.world.job(holder).is_none_or(|it| !it.phase.is_live())
            }
            _ => false,
        };
        let mut jobs =
            awaited.flat_map(|kind| &kind.jobs).map(|job| &self.world.jobs[*job]).filter(|job| !is_next(job));
        if let Some(obstacle) = jobs.find_map(|job| obstacle(scale, job, self.now)) {
            self.actions.push(Action::ExplainScale { formation: index, request: scale.id.clone(), obstacle });
        }
    }
}

fn obstacle(scale: &PendingScale, job: &Job, now: Time) -> Option<Obstacle> {
    if matches!(job.phase, Phase::Running { .. }) {
        return None;
    }
    let kind = job.kind.clone();
    // Ignore crashes from before the request: their cause may be fixed, and the job is about to be retried.
    if let Some(exit) =
        job.previous_exit.as_ref().filter(|exit| job.restarts >= CRASH_LOOP_RESTARTS && exit.at >= scale.since)
    {
        return Some(Obstacle::Crashes { kind, job: exit.job.clone(), cause: exit.cause.clone() });
    }
    let has_waited = now >= scale.stuck_at(job);
    let reason = job.waiting.as_ref().filter(|reason| has_waited && is_placement_failure(reason))?;
    Some(Obstacle::Unplaceable { kind, why: reason.to_string() })
}

/// Whether the hosts keep the job from running, as opposed to the job itself or a short delay.
fn is_placement_failure(reason: &Reason) -> bool {
    reason.blocks() || matches!(reason, Reason::StartFailed { .. })
}
