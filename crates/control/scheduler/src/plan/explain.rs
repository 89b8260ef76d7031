//! Why a scale request is not complete, for whoever waits for it.

use super::draft::Draft;
use crate::action::Action;
use crate::reason::{Obstacle, Reason};
use crate::time::Time;
use crate::world::{Formation, FormationIndex, Job, PendingScale, Phase};

/// How often in a row a job ends until the owner of its app is told that it keeps crashing.
const CRASHES: u32 = 3;

impl Draft<'_> {
    /// Says once what keeps a request pending, when that takes more than a little time.
    pub(super) fn explain_scale(&mut self, index: FormationIndex, formation: &Formation, scale: &PendingScale) {
        let awaited = formation.types.iter().filter(|kind| scale.awaits(&kind.name));
        // In a rolling replacement, a job waits long for its host's turn, and then briefly for the old job to stop.
        let is_next = |job: &Job| self.world.is_omni(job) && matches!(job.waiting, Some(Reason::VolumeInUse { .. }));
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
    // Crashes from before the request may have had a cause that is gone: the job is about to be tried again.
    if let Some(exit) = job.after.as_ref().filter(|exit| job.restarts >= CRASHES && exit.at >= scale.since) {
        return Some(Obstacle::Crashes { kind, job: exit.job.clone(), how: exit.how.clone() });
    }
    let has_waited = now >= scale.stuck_at(job);
    let reason = job.waiting.as_ref().filter(|reason| has_waited && is_lack_of_place(reason))?;
    Some(Obstacle::NoPlace { kind, why: reason.to_string() })
}

/// Whether hosts are why a job does not run, and not the job or the moment.
fn is_lack_of_place(reason: &Reason) -> bool {
    reason.blocks() || matches!(reason, Reason::StartFailed { .. })
}
