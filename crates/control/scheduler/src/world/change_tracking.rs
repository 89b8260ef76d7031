//! Tracks what the next plan must examine, now or after a timer. All phase changes of jobs go through this file.

use std::collections::{BTreeMap, BTreeSet};

use flynn_types::id::JobUuid;

use super::{FormationIndex, HostIndex, Job, JobIndex, Phase, Role, StopStep, Volume, World};
use crate::time::Time;

/// The maximum number of stopped jobs that wait to be saved. The comparison of all jobs corrects the rest.
const MAX_STOPPED: usize = 10_000;

/// The objects that the next plan examines.
#[derive(Clone, Default)]
pub(crate) struct DirtySet {
    pub(crate) formations: BTreeSet<FormationIndex>,
    /// Jobs that are ready for their next stop step.
    pub(crate) stopping: BTreeSet<JobIndex>,
    pub(crate) unsaved: BTreeSet<JobIndex>,
    pub(crate) unsaved_volumes: BTreeSet<String>,
    /// Jobs that their host did not list.
    pub(crate) lookups: BTreeSet<JobIndex>,
    /// Jobs that run on the wrong host, and whether their termination is in flight.
    pub(crate) strays: BTreeMap<(HostIndex, JobUuid), bool>,
    /// Hosts with a check, a listing or sinks due.
    pub(crate) hosts: BTreeSet<HostIndex>,
    pub(crate) fetches: BTreeSet<FormationIndex>,
    pub(crate) orphans: BTreeSet<JobUuid>,
    /// Pending jobs that a change of hosts or volumes may help.
    pub(crate) waiting: BTreeSet<JobIndex>,
    /// Hosts that this leader has not listed yet.
    pub(crate) unlisted: BTreeSet<HostIndex>,
}

/// The subject of a timer. Its index may be free or reused by the time it fires; a spurious wake-up is harmless.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    Formation(FormationIndex),
    Host(HostIndex),
    Stop(JobIndex),
    Service(JobIndex),
    Save(JobIndex),
    SaveVolumes,
    Fetch(FormationIndex),
    TakeOver,
    /// For the app of this formation.
    Sleep(FormationIndex),
}

impl World {
    /// Returns when the next timer fires.
    pub fn next_wake(&self) -> Option<Time> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Fires all timers that are due.
    pub fn advance(&mut self, now: Time) {
        while let Some((at, timer)) = self.timers.first().copied()
            && at <= now
        {
            self.timers.pop_first();
            self.fire(timer, now);
        }
    }

    fn fire(&mut self, timer: Timer, now: Time) {
        match timer {
            Timer::Formation(index) => {
                if self.formations.find(index).is_some() {
                    self.dirty.formations.insert(index);
                }
            }
            Timer::Host(index) => {
                if self.hosts.find(index).is_some() {
                    self.dirty.hosts.insert(index);
                }
            }
            Timer::Stop(index) => self.advance_stop(index, now),
            Timer::Service(index) => self.service_changed(index, now),
            Timer::Save(index) => self.save_again(index),
            Timer::SaveVolumes => self.save_volumes_again(),
            Timer::Fetch(index) => {
                if self.formations.find(index).is_some() {
                    self.dirty.fetches.insert(index);
                }
            }
            Timer::TakeOver => {}
            Timer::Sleep(index) => {
                if let Some(formation) = self.formations.find(index) {
                    self.review_sleep(&formation.key.app.clone(), now);
                }
            }
        }
    }

    pub(crate) fn set_timer(&mut self, at: Time, timer: Timer) {
        self.timers.insert((at, timer));
    }

    /// Makes the next plan examine all formations and hosts. This changes no decision.
    pub fn mark_all(&mut self) {
        self.dirty.formations.extend(self.formations.indices());
        self.dirty.hosts.extend(self.hosts.indices());
    }

    /// Whether this scheduler writes records to the controller.
    pub(crate) fn writes_records(&self) -> bool {
        !matches!(self.role, Role::Follower)
    }

    pub(crate) fn mark_formation_of(&mut self, job: JobIndex) {
        if let Some(index) = self.jobs[job].formation {
            self.mark_formation(index);
        }
    }

    /// Marks a formation for the next plan, with the other releases of its app if their jobs depend on its own.
    pub(crate) fn mark_formation(&mut self, index: FormationIndex) {
        self.dirty.formations.insert(index);
        let formation = &self.formations[index];
        if (formation.is_critical()
            || formation.borrows_volumes()
            || formation.types.iter().any(|kind| formation.is_rolling(kind) || formation.has_numbered_volumes(kind)))
            && let Some(releases) = self.apps.get(&formation.key.app)
        {
            self.dirty.formations.extend(releases);
        }
    }

    /// Pending jobs are tried again: a host, its tags or a volume changed.
    pub(crate) fn retry_waiting(&mut self) {
        let waiting = self.dirty.waiting.iter().filter_map(|job| self.jobs[*job].formation);
        self.dirty.formations.extend(waiting);
    }

    /// Marks the job's record as changed.
    pub(crate) fn touch(&mut self, index: JobIndex) {
        let saves = self.writes_records();
        let save = &mut self.jobs[index].save;
        save.version = save.version.wrapping_add(1);
        if saves && !save.in_flight && save.failures == 0 {
            self.dirty.unsaved.insert(index);
        }
    }

    pub(crate) fn insert_job(&mut self, job: Job) -> JobIndex {
        let uuid = job.uuid;
        let phase = job.phase;
        let index = self.jobs.insert(Job { phase: Phase::Stopped, ..job });
        self.stopped += 1;
        self.count_terminating(index, true);
        self.uuids.insert(uuid, index);
        self.set_phase(index, phase);
        index
    }

    /// Changes the phase, and everything that is derived from phases.
    pub(crate) fn set_phase(&mut self, index: JobIndex, phase: Phase) {
        let job = &self.jobs[index];
        let before = job.phase;
        let requests = job.requests;
        let state = job.state();
        if before == phase {
            return;
        }
        if before.host() != phase.host() {
            self.move_job(index, before.host(), phase.host(), requests);
        }
        self.jobs[index].phase = phase;
        if !matches!(phase, Phase::Pending { .. }) {
            self.dirty.waiting.remove(&index);
            self.jobs[index].waiting = None;
        }
        if before.is_live() != phase.is_live() {
            self.list_in_type(index, phase.is_live());
        }
        match phase {
            Phase::Stopping { step: StopStep::Due | StopStep::Drained, .. } => {
                self.dirty.stopping.insert(index);
            }
            _ => {
                self.dirty.stopping.remove(&index);
            }
        }
        self.stopped = self.stopped + usize::from(phase == Phase::Stopped) - usize::from(before == Phase::Stopped);
        if self.jobs[index].state() != state || before.host() != phase.host() {
            self.touch(index);
        }
        self.mark_formation_of(index);
        if phase == Phase::Stopped && (!self.writes_records() || self.stopped > MAX_STOPPED) {
            self.forget(index);
        }
    }

    fn move_job(
        &mut self,
        index: JobIndex,
        from: Option<HostIndex>,
        to: Option<HostIndex>,
        requests: super::ResourceAmounts,
    ) {
        if let Some(host) = from.and_then(|from| self.hosts.find_mut(from)) {
            let was_full = host.jobs.len() >= host.max_jobs;
            host.jobs.remove(&index);
            host.requested.memory -= requests.memory;
            host.requested.cpu -= requests.cpu;
            if was_full {
                self.retry_waiting();
            }
        }
        if let Some(host) = to.and_then(|to| self.hosts.find_mut(to)) {
            host.jobs.insert(index);
            host.requested.memory += requests.memory;
            host.requested.cpu += requests.cpu;
        }
    }

    /// Puts a job into the list of its type, or takes it out.
    pub(crate) fn list_in_type(&mut self, index: JobIndex, listed: bool) {
        let job = &self.jobs[index];
        let Some(formation) = job.formation else { return };
        let kind = job.kind.clone();
        let age = job.age();
        self.count_terminating(index, !listed);
        let kind = self.formations[formation].kind_mut(&kind);
        // Usually the job is the newest.
        let position = match kind.jobs.last() {
            Some(last) if self.jobs[*last].age() < age => kind.jobs.len(),
            _ => kind.jobs.partition_point(|other| self.jobs[*other].age() < age),
        };
        if listed {
            kind.jobs.insert(position, index);
        } else if kind.jobs.get(position) == Some(&index) {
            kind.jobs.remove(position);
        } else {
            kind.jobs.retain(|other| *other != index);
        }
    }

    fn count_terminating(&mut self, job: JobIndex, increment: bool) {
        let Some(formation) = self.jobs[job].formation else { return };
        let terminating = &mut self.formations[formation].terminating;
        *terminating = if increment { *terminating + 1 } else { terminating.saturating_sub(1) };
    }

    /// Removes the job from the world. Its tombstone stays.
    pub(crate) fn forget(&mut self, index: JobIndex) {
        let phase = self.jobs[index].phase;
        if phase.is_live() {
            self.list_in_type(index, false);
        }
        self.count_terminating(index, false);
        self.move_job(index, phase.host(), None, self.jobs[index].requests);
        self.stopped -= usize::from(phase == Phase::Stopped);
        let Some(job) = self.jobs.remove(index) else { return };
        self.uuids.remove(&job.uuid);
        self.routing.forget(job.uuid);
        let dirty = &mut self.dirty;
        for jobs in [&mut dirty.stopping, &mut dirty.unsaved, &mut dirty.lookups, &mut dirty.waiting] {
            jobs.remove(&index);
        }
    }

    /// Retries a failed save.
    fn save_again(&mut self, index: JobIndex) {
        let saves = self.writes_records();
        let Some(job) = self.jobs.find_mut(index) else { return };
        if saves && !job.save.in_flight && job.save.saved != job.save.version {
            self.dirty.unsaved.insert(index);
        }
    }

    /// Whether one of the job's volumes is not saved yet. The controller refuses a job with unknown volumes.
    pub(crate) fn has_unsaved_volume(&self, index: JobIndex) -> bool {
        let is_unsaved = |volume: &Volume| volume.save.saved != volume.save.version;
        let volumes = self.jobs.find(index).map_or(&[][..], |job| &job.volumes);
        volumes.iter().filter_map(|mount| self.volumes.find(&mount.id)).any(is_unsaved)
    }

    /// Schedules a save of every volume with unsaved changes.
    pub(crate) fn save_volumes_again(&mut self) {
        if !self.writes_records() {
            return;
        }
        let due =
            self.volumes.iter().filter(|volume| !volume.save.in_flight && volume.save.saved != volume.save.version);
        self.dirty.unsaved_volumes.extend(due.map(|volume| volume.id.clone()));
    }

    /// Marks the volume's record as changed.
    pub(crate) fn touch_volume(&mut self, id: &str) {
        let saves = self.writes_records();
        let Some(volume) = self.volumes.find_mut(id) else { return };
        volume.save.version = volume.save.version.wrapping_add(1);
        if saves && !volume.save.in_flight && volume.save.failures == 0 {
            self.dirty.unsaved_volumes.insert(id.to_owned());
        }
    }
}
