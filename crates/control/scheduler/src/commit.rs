//! Records the actions of a plan as in flight.

use flynn_types::controller::VolumeState;
use flynn_types::id::JobUuid;

use crate::action::{Action, VolumeClaim};
use crate::reason::Reason;
use crate::time::Time;
use crate::world::{
    Check, Fetch, FormationIndex, HostIndex, Job, JobIndex, Listing, Mount, Phase, ReportState, SaveState, StopStep,
    Timer, Volume, World,
};

impl World {
    /// Records that the caller is performing `actions`. `now` must be the time of the plan.
    pub fn commit(&mut self, actions: &[Action], now: Time) {
        if self.can_schedule(now) {
            self.dirty.formations.clear();
            self.dirty.stopping.clear();
            self.dirty.orphans.clear();
        }
        let hosts = std::mem::take(&mut self.dirty.hosts);
        if self.formations_current {
            self.dirty.fetches.clear();
        }
        self.dirty.lookups.clear();
        let unsaved = std::mem::take(&mut self.dirty.unsaved);
        self.dirty.unsaved = unsaved.into_iter().filter(|job| self.has_unsaved_volume(*job)).collect();
        self.dirty.unsaved_volumes.clear();
        for action in actions {
            // Skip the ids that the plan drew from its copy of the generator.
            let drawn = match action {
                Action::Create { .. } => 1,
                Action::Start { volumes, .. } => volumes.iter().filter(|claim| claim.new).count(),
                _ => 0,
            };
            self.ids.skip(drawn);
            self.commit_action(action, now);
        }
        for index in hosts {
            self.set_host_timers(index, now);
        }
    }

    fn commit_action(&mut self, action: &Action, now: Time) {
        match action {
            Action::Create { job, formation, kind, number, restarts, not_before, waiting } => {
                self.create_job(*job, *formation, kind, *number, *restarts, *not_before, waiting.clone(), now);
            }
            Action::Wait { job, reason } => self.mark_waiting(*job, reason),
            Action::Start { job, host, volumes } => self.mark_placed(*job, *host, volumes),
            Action::Cancel { job } => self.set_phase(*job, Phase::Stopped),
            Action::Stop { job } => self.mark_stopping(*job),
            Action::Deregister { job } => self.set_stop_step(*job, StopStep::Deregistering),
            Action::Terminate { job } => self.set_stop_step(*job, StopStep::Terminating),
            Action::TerminateStray { host, job } => {
                self.dirty.strays.insert((*host, *job), true);
            }
            Action::LookUp { job } => self.jobs[*job].looked_up = true,
            Action::Save { job } => self.jobs[*job].save.in_flight = true,
            Action::SaveVolume { volume } => {
                if let Some(volume) = self.volumes.find_mut(volume) {
                    volume.save.in_flight = true;
                }
            }
            Action::SaveOrphan { job } => {
                if let Some(orphan) = self.orphans.get_mut(job) {
                    orphan.in_flight = true;
                }
            }
            Action::CompleteScale { formation, .. } => {
                let spec = self.formations[*formation].spec.as_mut();
                if let Some(scale) = spec.and_then(|spec| spec.scale.as_mut()) {
                    scale.completion = ReportState::InFlight;
                }
            }
            Action::ExplainScale { formation, .. } => {
                let spec = self.formations[*formation].spec.as_mut();
                if let Some(scale) = spec.and_then(|spec| spec.scale.as_mut()) {
                    scale.explanation = ReportState::InFlight;
                }
            }
            Action::Fetch { formation } => self.formations[*formation].fetch = Fetch::InFlight,
            Action::Check { host } => self.hosts[*host].check = Check::InFlight,
            Action::List { host } => self.hosts[*host].listing = Listing::InFlight,
            Action::SyncSinks { host, .. } => {
                if let Some(index) = self.host_ids.get(host) {
                    self.hosts[*index].sinks = None; // unknown until the next listing
                }
            }
        }
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one action")]
    fn create_job(
        &mut self,
        uuid: JobUuid,
        formation: FormationIndex,
        kind: &std::sync::Arc<str>,
        number: Option<u32>,
        restarts: u32,
        not_before: Time,
        waiting: Option<Reason>,
        now: Time,
    ) {
        let state = &mut self.formations[formation];
        let key = state.key.clone();
        let type_state = state.kind_mut(kind);
        let previous_exit = type_state.exits.pop_front();
        let requests = type_state.requests;
        let index = self.insert_job(Job {
            uuid,
            app: key.app,
            release: key.release,
            kind: kind.clone(),
            number,
            borrowed_volumes: Vec::new(),
            restart_until: None,
            phase: Phase::Pending { not_before },
            waiting: None,
            restarts,
            previous_exit,
            created: now,
            exit_status: None,
            host_error: None,
            volumes: Vec::new(),
            formation: Some(formation),
            requests,
            attempts: 0,
            failure_times: None,
            avoid: Vec::new(),
            last_seen: now,
            process_running: false,
            looked_up: false,
            last_host: None,
            adopted: None,
            save: SaveState::default(),
        });
        self.jobs[index].waiting = waiting;
        if not_before > now {
            self.set_timer(not_before, Timer::Formation(formation));
        }
        if let Some(at) = self.stuck_at(index).filter(|at| *at > now) {
            self.set_timer(at, Timer::Formation(formation));
        }
    }

    fn mark_waiting(&mut self, uuid: JobUuid, reason: &Reason) {
        let Some(index) = self.uuids.get(&uuid).copied() else { return };
        self.jobs[index].waiting = Some(reason.clone());
        self.dirty.waiting.insert(index);
        self.touch(index);
    }

    fn mark_placed(&mut self, uuid: JobUuid, host: HostIndex, claims: &[VolumeClaim]) {
        let Some(index) = self.uuids.get(&uuid).copied() else { return };
        for claim in claims {
            self.claim(index, host, claim);
        }
        let mount = |claim: &VolumeClaim| Mount {
            id: claim.id.clone(),
            path: claim.path.clone(),
            delete_on_stop: claim.delete_on_stop,
        };
        self.jobs[index].volumes = claims.iter().map(mount).collect();

        let spec = self.jobs[index].formation.and_then(|formation| self.formations[formation].spec.as_ref());
        let borrowed = spec.and_then(|spec| self.borrowed_volumes(&spec.release).ok()).unwrap_or_default();
        self.jobs[index].borrowed_volumes = borrowed.iter().map(|volume| volume.id.clone()).collect();
        self.set_phase(index, Phase::Placed { host, accepted: false });
    }

    fn claim(&mut self, index: JobIndex, host: HostIndex, claim: &VolumeClaim) {
        let job = &self.jobs[index];
        let uuid = job.uuid;
        if claim.new {
            let volume = Volume {
                id: claim.id.clone(),
                host: self.hosts[host].id.clone(),
                app: job.app.clone(),
                release: job.release.clone(),
                kind: job.kind.clone(),
                path: claim.path.clone(),
                delete_on_stop: claim.delete_on_stop,
                state: VolumeState::Pending,
                number: claim.number,
                holder: Some(uuid),
                decommissioned_at: None,
                created_at: None,
                last_seen: Time::default(),
                save: SaveState::default(),
            };
            self.volumes.insert(volume);
            return;
        }

        if let Some(volume) = self.volumes.find_mut(&claim.id) {
            volume.number = volume.number.or(claim.number);
        }
        if self.volumes.hold(&claim.id, uuid) {
            self.touch_volume(&claim.id);
        }
    }

    fn mark_stopping(&mut self, index: JobIndex) {
        let Some(host) = self.jobs[index].phase.host() else { return };
        let held = matches!(self.jobs[index].phase, Phase::Placed { accepted: false, .. });
        let step = if held { StopStep::AwaitingStart } else { StopStep::Due };
        // Once scaling to zero is allowed, the critical app's previous count no longer applies.
        if let Some(formation) = self.jobs[index].formation {
            let kind = self.jobs[index].kind.clone();
            let kind = self.formations[formation].kind_mut(&kind);
            if kind.count == 0 {
                kind.previous_count = 0;
            }
        }
        self.set_phase(index, Phase::Stopping { host, step });
    }

    fn set_stop_step(&mut self, index: JobIndex, step: StopStep) {
        if let Phase::Stopping { host, .. } = self.jobs[index].phase {
            self.set_phase(index, Phase::Stopping { host, step });
        }
    }

    /// Sets the timers for the host's next check, listing and drain step.
    fn set_host_timers(&mut self, index: HostIndex, now: Time) {
        let Some(host) = self.hosts.find(index) else { return };
        let mut due = Vec::new();
        if let Check::Due(at) = host.check {
            due.push(at);
        }
        if let Listing::Due(at) = host.listing
            && host.is_healthy()
        {
            due.push(at);
        }
        for at in due.into_iter().filter(|at| *at > now) {
            self.set_timer(at, Timer::Host(index));
        }
        self.continue_drain(index, now);
    }
}
