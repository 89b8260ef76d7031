//! The messages between schedulers, hosts and the controller.

use std::time::Duration;

use flynn_types::controller::JOB_NUMBER;
use flynn_types::controller::{Job, Volume};
use flynn_types::host::{JobStatus, VolumeInfo};
use flynn_types::id::{HostId, JobUuid};

use super::{Cluster, HostJob};
use crate::Action;
use crate::event::{Event, FetchOutcome, HostListing, JobReport, LookUpOutcome, Response, StartOutcome, WriteOutcome};
use crate::world::{AdoptedJob, FormationKey, Mount, World};
use flynn_types::controller::volume_meta;

/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a refused connection takes.
const REFUSAL_DELAY: Duration = Duration::from_millis(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

#[expect(clippy::large_enum_variant, reason = "only a test's queue holds it")]
pub(in crate::tests) enum Delivery {
    Request {
        scheduler: usize,
        term: Option<u64>,
        request: Request,
    },
    Event {
        scheduler: usize,
        event: Event,
    },
    /// A starting job becomes running.
    Runs {
        host: HostId,
        job: JobUuid,
    },
    Sync {
        scheduler: usize,
    },
}

/// An action with what its target needs to know.
#[derive(Clone, Debug)]
pub(in crate::tests) enum Request {
    Start { host: HostId, job: JobUuid, report: Option<Box<JobReport>>, service: Option<String>, volumes: Vec<Mount> },
    Deregister { job: JobUuid },
    Terminate { host: HostId, job: JobUuid, stray: bool },
    LookUp { host: HostId, job: JobUuid },
    List { host: HostId },
    Check { host: HostId },
    Save { job: Box<Job>, version: u32 },
    SaveVolume { volume: Box<Volume>, version: u32 },
    SaveOrphan { job: Box<Job> },
    Scale { formation: FormationKey, request: String },
    Explain { formation: FormationKey, request: String, text: String },
    Fetch { formation: FormationKey },
}

impl Request {
    pub(super) fn new(world: &World, action: &Action) -> Option<Self> {
        let host_of = |index| world.host_at(index).map(|host| host.id.clone());
        let placed = |index| {
            let job = world.job_at(index)?;
            Some((host_of(job.phase.host()?)?, job.uuid))
        };
        Some(match action {
            Action::Start { job, host, volumes } => {
                let mount = |claim: &crate::VolumeClaim| Mount {
                    id: claim.id.clone(),
                    path: claim.path.clone(),
                    delete_on_stop: claim.delete_on_stop,
                };
                let volumes = volumes.iter().map(mount).collect();
                Self::Start { host: host_of(*host)?, job: *job, report: None, service: None, volumes }
            }
            Action::Deregister { job } => Self::Deregister { job: placed(*job)?.1 },
            Action::Terminate { job } => {
                let (host, job) = placed(*job)?;
                Self::Terminate { host, job, stray: false }
            }
            Action::TerminateStray { host, job } => Self::Terminate { host: host_of(*host)?, job: *job, stray: true },
            Action::LookUp { job } => {
                let (host, job) = placed(*job)?;
                Self::LookUp { host, job }
            }
            Action::List { host } => Self::List { host: host_of(*host)? },
            Action::Check { host } => Self::Check { host: host_of(*host)? },
            Action::Save { job } => {
                let (job, version) = world.job_record(*job)?;
                Self::Save { job: Box::new(job), version }
            }
            Action::SaveVolume { volume } => {
                let (volume, version) = world.volume_record_of(volume)?;
                Self::SaveVolume { volume: Box::new(volume), version }
            }
            Action::SaveOrphan { job } => Self::SaveOrphan { job: Box::new(world.orphan_record(*job)?) },
            Action::CompleteScale { formation, request } => {
                Self::Scale { formation: world.formation_at(*formation)?.key.clone(), request: request.clone() }
            }
            Action::ExplainScale { formation, request, obstacle } => Self::Explain {
                formation: world.formation_at(*formation)?.key.clone(),
                request: request.clone(),
                text: obstacle.to_string(),
            },
            Action::Fetch { formation } => Self::Fetch { formation: world.formation_at(*formation)?.key.clone() },
            Action::Create { .. } | Action::Wait { .. } | Action::Cancel { .. } | Action::Stop { .. } => return None,
            Action::SyncSinks { .. } => return None,
        })
    }

    /// Fills in the fields that are known only after the plan is committed.
    pub(super) fn complete(mut self, world: &World) -> Self {
        if let Self::Start { job, report, service, volumes, .. } = &mut self {
            let placed = world.job(*job).expect("it was just created");
            let key = FormationKey { app: placed.app.clone(), release: placed.release.clone() };
            let release = &world.formation(&key).and_then(|it| it.spec.as_ref()).expect("it is known").release;
            let process = release.processes.get(&*placed.kind);
            *service = process.map(|process| process.service.clone()).filter(|name| !name.is_empty());
            *report = Some(Box::new(JobReport {
                uuid: *job,
                app: placed.app.clone(),
                release: placed.release.clone(),
                kind: placed.kind.to_string(),
                scheduled: true,
                status: JobStatus::Starting,
                created: placed.created,
                started: crate::Time::default(),
                exit_status: None,
                error: None,
                requests: placed.requests,
                volumes: volumes.clone(),
                adopted: AdoptedJob {
                    meta: placed.number.iter().map(|number| (JOB_NUMBER.to_owned(), number.to_string())).collect(),
                    ..AdoptedJob::default()
                },
            }));
        }
        self
    }
}

impl Cluster {
    pub(super) fn after(&mut self, delay: Duration, delivery: Delivery) {
        self.sent += 1;
        self.queue.insert((self.now + delay, self.sent), delivery);
    }

    pub(super) fn send(&mut self, delivery: Delivery) {
        let delay = Duration::from_millis(1 + self.rng.below(self.latency));
        self.after(delay, delivery);
    }

    pub(in crate::tests) fn event_to(&mut self, scheduler: usize, event: Event) {
        if self.duplicate_odds > 0 && self.rng.below(self.duplicate_odds) == 0 {
            let delay = Duration::from_millis(1 + self.rng.below(20_000));
            // Only host reports and formation updates are repeated late.
            if matches!(event, Event::HostJob { .. } | Event::HostVolume { .. } | Event::Formation(_)) {
                self.after(delay, Delivery::Event { scheduler, event: event.clone() });
            }
        }
        let in_order = matches!(event, Event::HostUp(_) | Event::HostDown(_));
        if in_order {
            self.after(Duration::from_millis(1), Delivery::Event { scheduler, event });
        } else {
            self.send(Delivery::Event { scheduler, event });
        }
    }

    pub(in crate::tests) fn event_later(&mut self, scheduler: usize, delay: Duration, event: Event) {
        self.after(delay, Delivery::Event { scheduler, event });
    }

    pub(in crate::tests) fn event(&mut self, event: &Event) {
        for scheduler in 0..self.schedulers.len() {
            self.event_to(scheduler, event.clone());
        }
    }

    fn host_event(&mut self, id: &HostId, job: JobUuid) {
        let host = &self.hosts[id];
        if !host.reachable {
            return;
        }
        let report = Box::new(host.jobs[&job].report.clone());
        let listeners =
            (0..self.schedulers.len()).filter(|number| !host.broken_streams.contains(number)).collect::<Vec<_>>();
        for scheduler in listeners {
            self.event_to(scheduler, Event::HostJob { host: id.clone(), report: report.clone() });
        }
    }

    pub(super) fn deliver(&mut self, delivery: Delivery) {
        match delivery {
            Delivery::Event { scheduler, event } => {
                let before: Vec<HostId> =
                    self.schedulers[scheduler].world.hosts().map(|host| host.id.clone()).collect();
                if self.schedulers[scheduler].alive {
                    self.schedulers[scheduler].world.apply(event, self.now);
                }
                self.check_lost_hosts(scheduler, &before);
            }
            Delivery::Request { scheduler, term, request } => self.request(scheduler, term, request),
            Delivery::Runs { host, job } => self.runs(&host, job),
            Delivery::Sync { scheduler } => self.sync(scheduler),
        }
    }

    /// Invariant: a host that announced no shutdown is declared lost only after ten seconds without a response.
    fn check_lost_hosts(&mut self, scheduler: usize, before: &[HostId]) {
        let world = &self.schedulers[scheduler].world;
        for id in before.iter().filter(|id| world.host(id).is_none()) {
            let host = &self.hosts[id];
            let silent = host.unreachable_since.map(|since| self.now.since(since));
            if !host.shutting_down && silent.is_none_or(|silent| silent < Duration::from_secs(9)) {
                self.violations.push(format!("{id} was given up after {silent:?} of silence at {:?}", self.now));
            }
        }
    }

    fn respond_to(&mut self, scheduler: usize, response: Response) {
        self.send(Delivery::Event { scheduler, event: Event::Response(response) });
    }

    fn respond_later(&mut self, scheduler: usize, delay: Duration, response: Response) {
        self.after(delay, Delivery::Event { scheduler, event: Event::Response(response) });
    }

    fn request(&mut self, scheduler: usize, term: Option<u64>, request: Request) {
        match request {
            Request::Start { host, job, report, service, volumes } => {
                let report = *report.expect("it was completed");
                self.start(scheduler, term, &host, HostJob { report, service }, &volumes);
                let _ = job;
            }
            Request::Deregister { job } => {
                self.deregistered.insert(job);
                self.respond_to(scheduler, Response::Deregistered { job, done: true });
            }
            Request::Terminate { host, job, stray } => self.terminate(scheduler, term, &host, job, stray),
            Request::LookUp { host, job } => {
                let state = &self.hosts[&host];
                let outcome = match state.jobs.get(&job) {
                    _ if !state.reachable => LookUpOutcome::Failed,
                    Some(job) => LookUpOutcome::Found(Box::new(job.report.clone())),
                    None => LookUpOutcome::Unknown,
                };
                self.respond_to(scheduler, Response::LookedUp { job, host, outcome });
            }
            Request::List { host } => self.list(scheduler, term, host),
            Request::Check { host } => {
                let alive = self.hosts[&host].reachable;
                let delay = if self.hosts[&host].vanished { CONNECT_TIMEOUT } else { REFUSAL_DELAY };
                self.respond_later(scheduler, delay, Response::Checked { host, alive });
            }
            Request::Save { job, version } => {
                let uuid = job.uuid.parse().unwrap();
                let mut accepted = true;
                let outcome = match self.write(scheduler, term, |controller| accepted = controller.save(*job)) {
                    WriteOutcome::Done if !accepted => WriteOutcome::Refused,
                    outcome => outcome,
                };
                self.respond_to(scheduler, Response::Saved { job: uuid, version, outcome });
            }
            Request::SaveVolume { volume, version } => {
                let id = volume.id.clone();
                let outcome = self
                    .write(scheduler, term, |controller| drop(controller.volumes.insert(volume.id.clone(), *volume)));
                self.respond_to(scheduler, Response::VolumeSaved { volume: id, version, outcome });
            }
            Request::SaveOrphan { job } => {
                let uuid = job.uuid.parse().unwrap();
                self.write(scheduler, term, |controller| {
                    let _ = controller.save(*job); // the next comparison finds a refused record again
                });
                self.respond_to(scheduler, Response::OrphanSaved { job: uuid });
            }
            Request::Scale { formation, request } => {
                let key = formation.clone();
                let id = request.clone();
                let outcome = self.write(scheduler, term, |controller| {
                    controller.reported.push("scale complete".into());
                    let formation = controller.formations.get_mut(&key);
                    if let Some(formation) =
                        formation.filter(|it| it.pending_scale_request.as_ref().is_some_and(|it| it.id == id))
                    {
                        formation.pending_scale_request = None;
                    }
                });
                self.respond_to(scheduler, Response::ScaleCompleted { formation, request, outcome });
            }
            Request::Explain { formation, request, text } => {
                let outcome = self.write(scheduler, term, |controller| controller.explanations.push(text));
                self.respond_to(scheduler, Response::ScaleExplained { formation, request, outcome });
            }
            Request::Fetch { formation } => {
                let outcome = match self.controller.formations.get(&formation) {
                    _ if self.controller.down => FetchOutcome::Failed,
                    Some(existing) => FetchOutcome::Found(Box::new(existing.clone())),
                    None => FetchOutcome::NotFound,
                };
                self.respond_to(scheduler, Response::Fetched { formation, outcome });
            }
        }
    }

    fn write(
        &mut self,
        scheduler: usize,
        term: Option<u64>,
        change: impl FnOnce(&mut super::Controller),
    ) -> WriteOutcome {
        match self.controller.write(term, change) {
            Ok(outcome) => outcome,
            Err(term) => {
                self.respond_to(scheduler, Response::Deposed { term });
                WriteOutcome::Failed
            }
        }
    }

    fn start(&mut self, scheduler: usize, term: Option<u64>, id: &HostId, job: HostJob, volumes: &[Mount]) {
        let uuid = job.report.uuid;
        let respond = |outcome| Response::Started { job: uuid, host: id.clone(), outcome };
        let host = self.hosts.get_mut(id).unwrap();
        if !host.reachable {
            return self.respond_later(scheduler, TIMEOUT, respond(StartOutcome::Unknown("unreachable".into())));
        }
        if term.unwrap_or(0) < host.term {
            let term = host.term;
            self.respond_to(scheduler, Response::Deposed { term });
            return self.respond_to(scheduler, respond(StartOutcome::Refused("a later leader was here".into())));
        }
        host.term = term.unwrap_or(0);
        if let Some(why) = host.refuses.clone() {
            return self.respond_to(scheduler, respond(StartOutcome::Refused(why)));
        }
        if host.jobs.contains_key(&uuid) {
            return self.respond_to(scheduler, respond(StartOutcome::Accepted));
        }
        if host.jobs.values().filter(|job| job.report.status == JobStatus::Starting).count() >= host.starts_at_once {
            return self.respond_to(scheduler, respond(StartOutcome::Busy));
        }
        if let Some(volume) = volumes.iter().find(|volume| host.holder(&volume.id).is_some()) {
            let violations = format!("volume {} was given to {uuid} while in use at {:?}", volume.id, self.now);
            if !host.uncertain {
                self.violations.push(violations);
            }
            return self.respond_to(scheduler, respond(StartOutcome::Refused("volumes in use".into())));
        }
        for mount in volumes.iter().filter(|mount| !host.volumes.contains_key(&mount.id)).collect::<Vec<_>>() {
            host.volumes.insert(mount.id.clone(), volume_info(&job.report, mount));
        }
        host.jobs.insert(uuid, job);
        let lost = host.uncertain;
        let slow = host.slow;
        self.host_event(id, uuid);
        if !slow {
            self.send(Delivery::Runs { host: id.clone(), job: uuid });
        }
        if lost && self.rng.below(3) == 0 {
            self.respond_later(scheduler, TIMEOUT, respond(StartOutcome::Unknown("the response was lost".into())));
        } else {
            self.respond_to(scheduler, respond(StartOutcome::Accepted));
        }
    }

    pub(in crate::tests) fn runs(&mut self, id: &HostId, job: JobUuid) {
        let now = self.now;
        let Some(existing) = self.hosts.get_mut(id).and_then(|host| host.jobs.get_mut(&job)) else { return };
        if existing.report.status != JobStatus::Starting {
            return;
        }
        existing.report.status = JobStatus::Running;
        existing.report.started = now;
        let service = existing.service.clone();
        self.host_event(id, job);
        if let Some(service) = service {
            self.event(&Event::InstanceUp { service, instance: job.to_string(), job });
        }
    }

    pub(in crate::tests) fn end_job(&mut self, id: &HostId, job: JobUuid, status: i32) {
        let Some(existing) = self.hosts.get_mut(id).and_then(|host| host.jobs.get_mut(&job)) else { return };
        if !existing.report.status.is_active() {
            return;
        }
        existing.report.status = if status == 0 { JobStatus::Done } else { JobStatus::Crashed };
        existing.report.exit_status = Some(status);
        self.host_event(id, job);
    }

    fn terminate(&mut self, scheduler: usize, term: Option<u64>, id: &HostId, job: JobUuid, stray: bool) {
        let host = self.hosts.get_mut(id).unwrap();
        let reachable = host.reachable;
        if reachable && term.unwrap_or(0) < host.term {
            let term = host.term;
            self.respond_to(scheduler, Response::Deposed { term });
        } else if reachable {
            host.term = term.unwrap_or(0);
            self.end_job(id, job, 0);
        }
        let response = if stray {
            Response::StrayTerminated { host: id.clone(), job }
        } else {
            Response::Terminated { job, done: reachable }
        };
        self.respond_later(scheduler, if reachable { REFUSAL_DELAY } else { TIMEOUT }, response);
    }

    fn list(&mut self, scheduler: usize, term: Option<u64>, id: HostId) {
        let requested_at = self.now;
        let host = self.hosts.get_mut(&id).unwrap();
        if !host.reachable {
            return self.respond_later(
                scheduler,
                TIMEOUT,
                Response::Listed { host: id, requested_at, term, listing: None },
            );
        }
        host.term = host.term.max(term.unwrap_or(0));
        host.broken_streams.remove(&scheduler);
        let listing = HostListing {
            jobs: host.listed(),
            volumes: host.volumes.values().cloned().collect(),
            sinks: None,
            capacity: Some(host.capacity),
        };
        self.respond_to(scheduler, Response::Listed { host: id, requested_at, term, listing: Some(Box::new(listing)) });
    }

    /// Sends the full state that a scheduler fetches at startup and every 30 s.
    fn sync(&mut self, scheduler: usize) {
        self.after(Duration::from_secs(30), Delivery::Sync { scheduler });
        if self.controller.down {
            return;
        }
        let requested_at = self.now;
        let jobs = self.controller.active();
        self.event_to(scheduler, Event::ActiveJobs { requested_at, jobs });
        let active = self.controller.formations.values().filter(|it| it.processes.values().any(|count| *count > 0));
        let formations = serde_json::from_str(&serde_json::to_string(&Vec::from_iter(active)).unwrap()).unwrap();
        self.event_to(scheduler, Event::ActiveFormations { requested_at, formations });
        let hosts = self.hosts.values().filter(|host| host.registered).map(super::SimHost::registration).collect();
        self.after(Duration::from_millis(1), Delivery::Event { scheduler, event: Event::Hosts(hosts) });
    }
}

fn volume_info(report: &JobReport, mount: &Mount) -> VolumeInfo {
    let meta = [
        (volume_meta::APP, report.app.to_string()),
        (volume_meta::RELEASE, report.release.to_string()),
        (volume_meta::TYPE, report.kind.clone()),
        (volume_meta::PATH, mount.path.clone()),
        (volume_meta::DELETE_ON_STOP, mount.delete_on_stop.to_string()),
    ];
    let number = report.adopted.meta.get(JOB_NUMBER).map(|number| (volume_meta::NUMBER, number.clone()));
    let meta = meta.into_iter().chain(number).map(|(key, value)| (key.to_owned(), value)).collect();
    VolumeInfo { id: mount.id.clone(), meta, created_at: report.created.to_wire(), ..VolumeInfo::default() }
}
