//! Plans one formation: the desired number of jobs, on hosts with the right tags.

use std::cmp::Reverse;
use std::time::Duration;

use flynn_types::id::JobUuid;

use super::draft::{Candidate, Draft, NewJob};
use crate::action::Action;
use crate::reason::Reason;
use crate::time::Time;
use crate::world::{Formation, FormationIndex, Job, JobIndex, PendingScale, Phase, TypeState};

/// Returns the delay before a restart, given the number of earlier restarts.
fn back_off_seconds(restarts: u32) -> u64 {
    match restarts {
        0..5 => 0,
        5..15 => 10,
        15.. => 30,
    }
}

impl<'a> Draft<'a> {
    /// Returns the changed formations in start order: system apps, apps with routes, other apps.
    pub(super) fn by_priority(&self) -> Vec<FormationIndex> {
        let world = self.world;
        let mut order: Vec<_> = world.dirty.formations.iter().copied().collect();
        if order.len() > 1 {
            order.sort_by_cached_key(|index| {
                let formation = &world.formations[*index];
                let is_system = formation.spec.as_ref().is_some_and(|spec| spec.app.is_system());
                let has_route = || {
                    formation
                        .types
                        .iter()
                        .filter_map(|kind| kind.service.as_deref())
                        .any(|name| world.routing.routers.is_routed(name))
                };
                (!is_system, !has_route())
            });
        }
        order
    }

    pub(super) fn formation(&mut self, index: FormationIndex) {
        let formation = &self.world.formations[index];
        if !formation.has_desired_state() {
            return; // the formation is still being fetched
        }
        for kind in &formation.types {
            if kind.omni {
                self.omni_type(index, formation, kind);
            } else {
                self.ordinary_type(index, formation, kind);
            }
        }
        self.scale_request(index, formation);
    }

    fn ordinary_type(&mut self, index: FormationIndex, formation: &Formation, kind: &TypeState) {
        let desired = self.world.guarded_count(formation, kind);
        let mut jobs = self.evict_by_tags(kind);
        let world = self.world;
        for job in jobs.extract_if(.., |job| kind.half_stopped.contains(&world.jobs[*job].uuid)) {
            self.stop(job);
        }

        let has_data = kind.keeps_data() || formation.borrows_volumes();
        if has_data {
            self.stop_for_restart(&mut jobs);
            self.stop_on_replaced_volumes(&mut jobs);
        }
        if formation.has_numbered_volumes(kind) {
            self.stop_by_number(formation, kind, &mut jobs, desired);
        }
        let mut new = self.create(index, kind, &jobs, desired.saturating_sub(jobs.len()));

        let evictable = self.evictable(formation, kind, &jobs);
        if !evictable.is_empty() {
            new.extend(self.move_one(index, kind, desired, &mut jobs, &evictable));
        } else {
            match self.next_restart(&jobs).filter(|_| !has_data) {
                Some(old) if jobs.len() == desired => new.extend(self.create_replacement(index, kind, old)),
                Some(old) if jobs.len() == desired + 1 => self.evict_one(desired, &mut jobs, &[old]),
                _ => {
                    let surplus = jobs.len().saturating_sub(desired);
                    self.stop_surplus(&mut jobs, surplus);
                }
            }
        }
        self.place_due(formation, kind, &jobs, &new);
    }

    /// Stops the jobs on hosts that lack the type's tags. Returns the remaining jobs.
    pub(super) fn evict_by_tags(&mut self, kind: &TypeState) -> Vec<JobIndex> {
        let world = self.world;
        if kind.tags.is_empty() {
            return kind.jobs.clone();
        }
        let fits =
            |job: &&JobIndex| world.jobs[**job].phase.host().is_none_or(|host| world.hosts[host].has_tags(&kind.tags));
        let (matching, mismatched): (Vec<&JobIndex>, Vec<&JobIndex>) = kind.jobs.iter().partition(fits);
        self.actions.extend(mismatched.into_iter().map(|job| Action::Stop { job: *job }));
        matching.into_iter().copied().collect()
    }

    /// Stops `surplus` jobs in the order of [`Self::stop_rank`].
    pub(super) fn stop_surplus(&mut self, jobs: &mut Vec<JobIndex>, surplus: usize) {
        if surplus == 0 {
            return;
        }
        // A lost host may return with a job whose replacement has the same number. That one goes before the highest number.
        let mut oldest_first = jobs.clone();
        oldest_first.sort_unstable_by_key(|job| self.world.jobs[*job].age());
        let mut seen = std::collections::HashSet::new();
        let mut order = Vec::new();
        for job in oldest_first {
            let number = self.world.jobs[job].number.map(|number| if seen.insert(number) { number } else { u32::MAX });
            order.push((self.stop_rank(job, number), job));
        }

        if surplus < order.len() {
            order.select_nth_unstable(surplus - 1);
        }
        order.truncate(surplus);
        order.sort_unstable();
        for (_, job) in &order {
            self.stop(*job);
        }
        let stopped: std::collections::HashSet<JobIndex> = order.into_iter().map(|(_, job)| job).collect();
        jobs.retain(|job| !stopped.contains(job));
    }

    pub(super) fn stop(&mut self, job: JobIndex) {
        self.actions.push(match self.world.jobs[job].phase.host() {
            Some(_) => Action::Stop { job },
            None => Action::Cancel { job },
        });
    }

    /// Ranks a job for stopping, lowest first: blocked; pending, on a departing host or with a decommissioned volume;
    /// starting; running. Ties go to the highest number, and then to the newest job. A job that has left its service ranks as
    /// starting, because a database peer leaves to be stopped next.
    fn stop_rank(&self, index: JobIndex, number: Option<u32>) -> (u8, Reverse<Option<u32>>, Reverse<(Time, JobUuid)>) {
        let job = &self.world.jobs[index];
        let departing = job.phase.host().is_some_and(|host| {
            let host = &self.world.hosts[host];
            host.shutting_down || host.draining
        });
        let mut volumes = job.volumes.iter().filter_map(|mount| self.world.volumes.find(&mount.id));
        // A lost host that returns resurrects a database peer that has been replaced.
        let departing = departing || volumes.any(|volume| volume.decommissioned_at.is_some());
        let class = match job.phase {
            Phase::Pending { .. } if job.waiting.as_ref().is_some_and(Reason::blocks) => 0,
            Phase::Pending { .. } => 1,
            _ if departing => 1,
            Phase::Placed { .. } | Phase::Starting { .. } => 2,
            Phase::Running { .. } if !self.serves(job) => 2,
            Phase::Running { .. } | Phase::Stopping { .. } | Phase::Stopped => 3,
        };
        (class, Reverse(number), Reverse(job.age()))
    }

    /// Whether a job is registered with its service, if its type has one.
    fn serves(&self, job: &Job) -> bool {
        let formation = job.formation.and_then(|formation| self.world.formations.find(formation));
        let has_service = formation.and_then(|formation| formation.kind(&job.kind)?.service.as_ref()).is_some();
        !has_service || self.world.routing.is_registered(job.uuid)
    }

    /// Creates `missing` jobs beside `existing`, the first ones as restarts of exited jobs. Returns those to place now.
    pub(super) fn create(
        &mut self,
        formation: FormationIndex,
        kind: &TypeState,
        existing: &[JobIndex],
        missing: usize,
    ) -> Vec<NewJob> {
        if missing == 0 {
            return Vec::new();
        }

        let mut numbers = self.free_numbers(&self.world.formations[formation], kind, existing);
        let mut exits = kind.exits.iter();
        let mut due = Vec::new();
        for _ in 0..missing {
            let job = JobUuid(self.ids.next());
            let exit = exits.next();
            let number = numbers.as_mut().map(|numbers| numbers.take(exit.and_then(|exit| exit.number)));
            let (restarts, not_before, waiting) = match exit {
                None => (0, self.now, None),
                Some(exit) => {
                    let seconds = back_off_seconds(exit.restarts);
                    let not_before = exit.at + Duration::from_secs(seconds);
                    let waiting = Reason::BackOff { seconds, last_exit: exit.cause.clone() };
                    (exit.restarts + 1, not_before, (not_before > self.now).then_some(waiting))
                }
            };
            if not_before <= self.now {
                due.push(NewJob { job, number });
            }
            let kind = kind.name.clone();
            self.actions.push(Action::Create { job, formation, kind, number, restarts, not_before, waiting });
        }
        due
    }

    /// Reports a scale request as complete once every type has its desired count, the awaited jobs run, no job is
    /// stopping, and the controller knows all that.
    fn scale_request(&mut self, index: FormationIndex, formation: &Formation) {
        let Some(spec) = &formation.spec else { return };
        let Some(scale) = spec.scale.as_ref().filter(|scale| scale.completion.is_due(self.now)) else { return };
        let complete = formation.types.iter().all(|kind| self.is_complete(formation, kind, scale));
        if complete && formation.terminating == 0 {
            self.actions.push(Action::CompleteScale { formation: index, request: scale.id.clone() });
        } else if scale.explanation.is_due(self.now) {
            self.explain_scale(index, formation, scale);
        }
    }

    fn is_complete(&self, formation: &Formation, kind: &TypeState, scale: &PendingScale) -> bool {
        let is_reported_up = |index: &JobIndex| {
            let job = &self.world.jobs[*index];
            matches!(job.phase, Phase::Running { .. }) && job.save.is_current()
        };
        let desired = self.world.effective_count(formation, kind);
        // A refused change of a critical app is never complete.
        let allowed = kind.count > 0 || desired == 0;
        // A database's cluster needs each of its peers.
        let awaited = scale.awaits(&kind.name) || formation.is_database(&kind.name);
        allowed && kind.jobs.len() == desired && (!awaited || kind.jobs.iter().all(is_reported_up))
    }

    /// Returns the pending jobs that are due, and the new ones.
    pub(super) fn candidates(&self, jobs: &[JobIndex], new: &[NewJob]) -> Vec<Candidate<'a>> {
        let new = new.iter().map(|new| Candidate {
            job: new.job,
            number: new.number,
            avoid: &[],
            failing_for: Duration::ZERO,
            waiting: None,
        });
        jobs.iter().filter_map(|job| self.candidate(*job)).chain(new).collect()
    }
}
