//! Rolling replacement of omni jobs that have volumes: one host at a time.
//!
//! A host's volume goes from the job of one release to that of the next, so the two cannot run side by side. Counts of
//! omni types hold for all hosts, so a deployment cannot pace this itself. It scales the new release up and the old one
//! to 0, and the scheduler stops the old job of the next host only while the type runs on all others. A release that
//! does not start therefore costs one host. Rolling back is the same with the releases exchanged.

use super::draft::Draft;
use crate::reason::Reason;
use crate::world::{Formation, FormationIndex, HostIndex, JobIndex, Phase, TypeState};

impl<'a> Draft<'a> {
    /// Stops the jobs of a type that is scaled to 0 as far as another release has replaced them. Returns `false`, and
    /// stops none, if no other release replaces them.
    pub(super) fn roll_over(&mut self, index: FormationIndex, formation: &Formation, kind: &TypeState) -> bool {
        let world = self.world;
        let releases = self.rolling_releases(formation, kind);
        let Some((_, successor)) = releases.iter().find(|(_, other)| other.count > 0) else { return false };
        let running_on = |job: &JobIndex| match world.jobs[*job].phase {
            Phase::Running { host, .. } => Some(host),
            _ => None,
        };
        let served: Vec<HostIndex> = releases.iter().flat_map(|(_, it)| &it.jobs).filter_map(running_on).collect();
        let mut hosts = world.hosts.iter().filter(|(_, host)| host.counts_for_omni() && host.has_tags(&successor.tags));
        let runs_everywhere = hosts.all(|(host, _)| served.contains(&host));
        // After failed deployments several releases may be on their way out. They take turns.
        let outgoing = releases.iter().find(|(_, other)| other.count == 0 && !other.jobs.is_empty());
        let has_turn = outgoing.is_some_and(|(first, _)| *first == index);
        let next_host = kind.jobs.iter().find_map(running_on).filter(|_| runs_everywhere && has_turn);
        for job in &kind.jobs {
            // A job that is not running can be stopped at once.
            if running_on(job).is_none_or(|host| Some(host) == next_host) {
                self.stop(*job);
            }
        }
        true
    }

    /// Reserves a host's volumes for a release. Fails while a job of another release has them: beside that job, a new
    /// one would get an empty volume.
    pub(super) fn reserve_host(
        &mut self,
        index: FormationIndex,
        kind: &TypeState,
        host: HostIndex,
    ) -> Result<(), Reason> {
        let world = self.world;
        let releases = self.rolling_releases(&world.formations[index], kind);
        let is_taken = releases.iter().filter(|(other, _)| *other != index).any(|(other, its)| {
            self.reserved_hosts.contains(&(*other, its.name.clone(), host))
                || its.jobs.iter().any(|job| world.jobs[*job].phase.host() == Some(host))
        });
        if is_taken {
            return Err(Reason::OtherRelease { host: world.hosts[host].id.to_string() });
        }
        if !releases.is_empty() {
            self.reserved_hosts.insert((index, kind.name.clone(), host));
        }
        Ok(())
    }

    /// Returns the type in all releases of its app in which it is replaced host by host; none if it is not in this one.
    fn rolling_releases(&self, formation: &Formation, kind: &TypeState) -> Vec<(FormationIndex, &'a TypeState)> {
        let world = self.world;
        let releases = world.apps.get(&formation.key.app).filter(|_| formation.is_rolling(kind));
        let rolling = releases.into_iter().flatten().filter_map(|index| {
            let other = &world.formations[*index];
            other.kind(&kind.name).filter(|its| other.is_rolling(its)).map(|its| (*index, its))
        });
        rolling.collect()
    }
}
