//! Applies job reports and responses from hosts.

use std::time::Duration;

use flynn_types::controller::JOB_NUMBER;
use flynn_types::host::JobStatus;
use flynn_types::id::{HostId, JobUuid};

use crate::event::{JobReport, LookUpOutcome, StartOutcome};
use crate::reason::{Reason, host_error};
use crate::time::Time;
use crate::world::loan::BORROWED_IDS;
use crate::world::{
    COOLDOWN_PERIOD, Exit, Fetch, Formation, FormationKey, HostIndex, Job, JobIndex, Phase, ROUTER_TIMEOUT, Role,
    SaveState, StopStep, Timer, World,
};

/// A job that ran this long restarts without back-off.
const BACKOFF_RESET_THRESHOLD: Duration = Duration::from_secs(300);
/// Multiplied by the number of failed start attempts.
const START_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_START_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The delay after a host responded that it is starting too many jobs.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(500);
/// An accepted stop request is repeated at this interval until the job exits.
const STOP_REPEAT_INTERVAL: Duration = Duration::from_secs(30);
const STOP_RETRY_DELAY: Duration = Duration::from_secs(1);
/// A restart is given up this long after its client has last asked for it, so that a replacement that never starts goes away.
const RESTART_REQUEST_TTL: Duration = Duration::from_secs(10);
/// A job of this age normally has its record in the controller.
const RECORDING_DELAY: Duration = Duration::from_secs(10);

impl World {
    pub(super) fn host_job(&mut self, id: &HostId, report: &JobReport, now: Time) {
        if let Some(index) = self.host_ids.get(id).copied() {
            self.apply_report(index, report, now, now);
        }
    }

    /// Applies a host's report about a job, which is valid as of `last_seen`.
    pub(super) fn apply_report(&mut self, host: HostIndex, report: &JobReport, last_seen: Time, now: Time) {
        let Some(index) = self.uuids.get(&report.uuid).copied() else {
            return self.adopt(host, report, last_seen, now);
        };
        let job = &mut self.jobs[index];
        if job.phase == Phase::Stopped {
            return;
        }
        if job.phase.host().is_some_and(|placed| placed != host) {
            // An abandoned start succeeded after all.
            if report.status.is_active() {
                self.dirty.strays.entry((host, report.uuid)).or_insert(false);
            }
            return;
        }
        job.last_seen = job.last_seen.max(last_seen);
        let volumes = report.status.is_active() && job.volumes != report.volumes;
        self.dirty.lookups.remove(&index);
        if volumes {
            // An earlier start succeeded although its response was lost. The job has the volumes of that attempt.
            let before = std::mem::replace(&mut self.jobs[index].volumes, report.volumes.clone());
            self.drop_new_volumes(report.uuid, &before);
            self.hold_volumes(index);
        }
        match report.status {
            JobStatus::Starting => self.mark_starting(index, host),
            JobStatus::Running => self.mark_process_running(index, host, now),
            JobStatus::Done | JobStatus::Crashed | JobStatus::Failed => {
                // The exit of an earlier attempt does not affect a job that waits for its next one.
                if self.jobs[index].phase.host().is_some() {
                    self.mark_stopped(index, report.exit_status, report.error.clone(), true, now);
                }
            }
        }
    }

    pub(super) fn request_restart(&mut self, uuid: JobUuid, now: Time) {
        let Some(index) = self.uuids.get(&uuid).copied() else { return };
        let Some(formation) = self.jobs[index].formation else { return };

        let until = now + RESTART_REQUEST_TTL;
        self.jobs[index].restart_until = Some(until);
        self.mark_formation(formation);
        self.set_timer(until, Timer::Formation(formation));
    }

    fn mark_starting(&mut self, index: JobIndex, host: HostIndex) {
        if matches!(self.jobs[index].phase, Phase::Pending { .. } | Phase::Placed { .. }) {
            self.set_phase(index, Phase::Starting { host });
            self.hold_volumes(index);
        }
    }

    fn mark_process_running(&mut self, index: JobIndex, host: HostIndex, now: Time) {
        if matches!(self.jobs[index].phase, Phase::Pending { .. } | Phase::Placed { .. }) {
            self.set_phase(index, Phase::Starting { host });
            self.hold_volumes(index);
        }
        if matches!(self.jobs[index].phase, Phase::Starting { .. }) {
            self.jobs[index].process_running = true;
            self.service_changed(index, now);
        }
    }

    /// A job that its host runs counts as running when its service is up, if it has one.
    pub(crate) fn service_changed(&mut self, index: JobIndex, now: Time) {
        let Some(job) = self.jobs.find(index) else { return };
        let Phase::Starting { host } = job.phase else { return };
        if !job.process_running {
            return;
        }
        let formation = job.formation.map(|formation| &self.formations[formation]);
        let service = formation.and_then(|formation| formation.kind(&job.kind)?.service.as_deref());
        match service.map_or(Ok(()), |service| self.routing.serves(service, job.uuid, now)) {
            Ok(()) => self.set_phase(index, Phase::Running { host, since: now }),
            Err(Some(limit)) => self.set_timer(limit, Timer::Service(index)),
            Err(None) => {}
        }
    }

    /// Adopts an unknown job. An earlier scheduler or another client started it, or its host had been declared lost.
    fn adopt(&mut self, host: HostIndex, report: &JobReport, last_seen: Time, now: Time) {
        let host_id = &self.hosts[host].id;
        if let Some(last_host) = self.tombstones.host(report.uuid) {
            // A start whose response was lost may leave one job on two hosts. Otherwise this is a late report.
            if last_host != host_id && report.status.is_active() {
                self.dirty.strays.entry((host, report.uuid)).or_insert(false);
            }
            return;
        }
        if !report.status.is_active() {
            self.tombstones.insert(report.uuid, host_id);
            return;
        }
        let key = FormationKey { app: report.app.clone(), release: report.release.clone() };
        let formation = report.scheduled.then(|| self.formation_of(&key));
        let phase = match report.status {
            JobStatus::Running => Phase::Running { host, since: report.started.max(Time(1)).min(now) },
            _ => Phase::Starting { host },
        };
        let borrowed = report.adopted.meta.get(BORROWED_IDS).map_or("", String::as_str);
        let index = self.insert_job(Job {
            uuid: report.uuid,
            app: key.app,
            release: key.release,
            kind: report.kind.as_str().into(),
            number: report.adopted.meta.get(JOB_NUMBER).and_then(|number| number.parse().ok()),
            borrowed_volumes: borrowed.split_whitespace().map(str::to_owned).collect(),
            restart_until: None,
            phase,
            waiting: None,
            restarts: 0,
            previous_exit: None,
            created: report.created,
            exit_status: None,
            host_error: None,
            volumes: report.volumes.clone(),
            formation,
            requests: report.requests,
            attempts: 0,
            failure_times: None,
            avoid: Vec::new(),
            last_seen,
            process_running: report.status == JobStatus::Running,
            looked_up: false,
            last_host: None,
            adopted: Some(Box::new(report.adopted.clone())),
            save: SaveState::default(),
        });

        // Every scheduler that starts would otherwise write all jobs of the cluster. The leader's comparison finds missing ones.
        if self.role == Role::Unknown && report.created + RECORDING_DELAY < now {
            self.jobs[index].save = SaveState::default();
            self.dirty.unsaved.remove(&index);
        } else {
            self.touch(index);
        }
        self.hold_volumes(index);
        if let Some(formation) = formation {
            self.stay_awake_for(formation, &report.kind, now);
        }
    }

    /// Returns the formation. For an unknown one, creates a placeholder and schedules a fetch.
    fn formation_of(&mut self, key: &FormationKey) -> crate::world::FormationIndex {
        if let Some(index) = self.formation_keys.get(key) {
            return *index;
        }
        let index = self.insert_formation(Formation::new(key.clone()));
        self.formations[index].fetch = Fetch::Due;
        self.dirty.fetches.insert(index);
        index
    }

    /// Marks a job as stopped. Unless its host `confirmed` that, a later report may still bring the job back.
    pub(super) fn mark_stopped(
        &mut self,
        index: JobIndex,
        status: Option<i32>,
        error: Option<String>,
        confirmed: bool,
        now: Time,
    ) {
        let job = &mut self.jobs[index];
        if job.phase == Phase::Stopped {
            return;
        }
        job.last_host = job.phase.host().and_then(|host| self.hosts.find(host)).map(|host| host.id.clone());
        let was_live = job.phase.is_live();
        let reword =
            |error: String| job.last_host.as_ref().map_or_else(|| error.clone(), |host| host_error(host, &error));
        (job.exit_status, job.host_error) = (status, error.map(reword));
        let ran_long = matches!(job.phase, Phase::Running { since, .. } if now.since(since) > BACKOFF_RESET_THRESHOLD);
        let restarts = if ran_long { 0 } else { job.restarts };
        let uuid = job.uuid;
        let formation = job.formation;
        let kind = job.kind.clone();
        let exit = Exit::of(job, restarts, now);
        if let Some(host) = self.jobs[index].last_host.as_ref().filter(|_| confirmed) {
            self.tombstones.insert(uuid, host);
        }
        if let Some(formation) = formation.filter(|_| was_live) {
            let kind = self.formations[formation].kind_mut(&kind);
            kind.exits.push_back(exit);
            if kind.exits.len() > kind.jobs.len() {
                kind.exits.pop_front();
            }
        }
        // A volume that the host has not confirmed is kept too. A host that only hangs may still create it, and it would then
        // replace the volume of the job's successor, because the newer one counts.
        self.release_volumes(index);
        self.set_phase(index, Phase::Stopped);
    }

    /// Applies the response to a start request.
    pub(super) fn on_started(&mut self, uuid: JobUuid, id: &HostId, outcome: StartOutcome, now: Time) {
        let (Some(index), Some(host)) = (self.uuids.get(&uuid).copied(), self.host_ids.get(id).copied()) else {
            return;
        };
        let job = &mut self.jobs[index];
        if let Phase::Stopping { host: placed, step: StopStep::AwaitingStart } = job.phase
            && placed == host
        {
            return match outcome {
                StartOutcome::Accepted | StartOutcome::Unknown(_) => {
                    job.last_seen = now;
                    self.set_phase(index, Phase::Stopping { host, step: StopStep::Due });
                }
                StartOutcome::Busy | StartOutcome::Refused(_) => self.mark_stopped(index, None, None, false, now),
            };
        }
        if job.phase != (Phase::Placed { host, accepted: false }) {
            return; // a report from its host overtook this response
        }
        let reason = match outcome {
            StartOutcome::Accepted => {
                job.last_seen = now;
                self.set_phase(index, Phase::Placed { host, accepted: true });
                return self.hold_volumes(index);
            }
            StartOutcome::Busy => {
                // This is not a failure, so the delay does not grow.
                let reason = Reason::Busy { host: id.to_string() };
                return self.requeue(index, reason, now + BUSY_RETRY_DELAY);
            }
            StartOutcome::Refused(error) => {
                job.avoid(id);
                Reason::StartFailed { host: id.to_string(), error: host_error(id, &error) }
            }
            StartOutcome::Unknown(error) => {
                job.avoid(id);
                self.hosts[host].cooldown_until = now + COOLDOWN_PERIOD;
                Reason::StartFailed { host: id.to_string(), error }
            }
        };
        self.start_failed(index, reason, now);
    }

    fn start_failed(&mut self, index: JobIndex, reason: Reason, now: Time) {
        let job = &mut self.jobs[index];
        job.attempts = job.attempts.saturating_add(1);
        let first_failure = job.failure_times.map_or(now, |(first, _)| first);
        job.failure_times = Some((first_failure, now));

        let not_before = now + START_RETRY_DELAY.saturating_mul(job.attempts).min(MAX_START_RETRY_DELAY);
        self.requeue(index, reason, not_before);
    }

    /// Returns the job to the pending phase.
    fn requeue(&mut self, index: JobIndex, reason: Reason, not_before: Time) {
        let job = &mut self.jobs[index];
        let uuid = job.uuid;
        let volumes = std::mem::take(&mut job.volumes);
        self.set_phase(index, Phase::Pending { not_before });
        self.jobs[index].waiting = Some(reason);
        self.touch(index);
        self.drop_new_volumes(uuid, &volumes);
        if let Some(formation) = self.jobs[index].formation {
            self.set_timer(not_before, Timer::Formation(formation));
        }
    }

    /// Applies the lookup of a job that was missing from a listing.
    pub(super) fn on_looked_up(&mut self, uuid: JobUuid, id: &HostId, outcome: LookUpOutcome, now: Time) {
        let (Some(index), Some(host)) = (self.uuids.get(&uuid).copied(), self.host_ids.get(id).copied()) else {
            return;
        };
        self.jobs[index].looked_up = false;
        match outcome {
            LookUpOutcome::Found(report) => self.apply_report(host, &report, now, now),
            LookUpOutcome::Unknown if self.jobs[index].phase.host() == Some(host) => {
                self.mark_stopped(index, None, Some(format!("host {id} no longer knows the job")), false, now);
            }
            // The next listing triggers another lookup.
            LookUpOutcome::Unknown | LookUpOutcome::Failed => {}
        }
    }

    pub(super) fn on_deregistered(&mut self, uuid: JobUuid, done: bool, now: Time) {
        let Some(index) = self.uuids.get(&uuid).copied() else { return };
        let Phase::Stopping { host, step: StopStep::Deregistering } = self.jobs[index].phase else { return };
        if done && self.routing.routers.is_backend(uuid) {
            // A job whose formation is unknown has no app that could ask for more time.
            let spec = self.jobs[index].formation.and_then(|formation| self.formations.find(formation)?.spec.as_ref());
            let until = now + spec.map_or(ROUTER_TIMEOUT, |spec| spec.app.drain_timeout());
            self.set_phase(index, Phase::Stopping { host, step: StopStep::Draining { until } });
            self.set_timer(until, Timer::Stop(index));
        } else {
            self.set_phase(index, Phase::Stopping { host, step: StopStep::Drained });
        }
    }

    pub(super) fn on_terminated(&mut self, uuid: JobUuid, done: bool, now: Time) {
        let Some(index) = self.uuids.get(&uuid).copied() else { return };
        let Phase::Stopping { host, step: StopStep::Terminating } = self.jobs[index].phase else { return };
        let retry_at = now + if done { STOP_REPEAT_INTERVAL } else { STOP_RETRY_DELAY };
        self.set_phase(index, Phase::Stopping { host, step: StopStep::Requested { retry_at } });
        self.set_timer(retry_at, Timer::Stop(index));
    }

    /// Advances a stopping job whose drain or retry delay has finished.
    pub(crate) fn advance_stop(&mut self, index: JobIndex, now: Time) {
        let Some(job) = self.jobs.find(index) else { return };
        let Phase::Stopping { host, step } = job.phase else { return };
        let is_ready = match step {
            StopStep::Draining { until } => now >= until || !self.routing.routers.is_backend(job.uuid),
            StopStep::Requested { retry_at } => now >= retry_at,
            StopStep::AwaitingStart
            | StopStep::Due
            | StopStep::Deregistering
            | StopStep::Drained
            | StopStep::Terminating => false,
        };
        if is_ready {
            self.set_phase(index, Phase::Stopping { host, step: StopStep::Drained });
        }
    }

    pub(super) fn on_stray_terminated(&mut self, id: &HostId, uuid: JobUuid) {
        if let Some(host) = self.host_ids.get(id) {
            self.dirty.strays.remove(&(*host, uuid));
        }
    }
}
