//! Performs actions. Every request produces a response event, even if it fails or times out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use flynn_controller_client::{Client as Controller, ClientError};
use flynn_host_client::Client as Host;
use flynn_types::controller::VolumeMount;
use flynn_types::controller::{ScaleRequest, ScaleRequestEvent, ScaleRequestState, volume_meta};
use flynn_types::host::{SinkInfo, SinkKind, TERM_HEADER, VolumeInfo};
use flynn_types::id::{HostId, JobId, JobUuid};
use flynn_types::secret::Secret;
use tokio::sync::Semaphore;
use tracing::{info, warn};

use super::clock::Clock;
use super::write_limit::WriteLimit;
use super::{Config, Inbox, host_client};
use crate::event::{FetchOutcome, HostListing, JobReport, LookUpOutcome, Response, StartOutcome, WriteOutcome};
use crate::world::{FormationIndex, HostIndex, Job, JobIndex, ResourceAmounts, World};
use crate::{Action, Event, Obstacle, VolumeClaim};

const HOST_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer, because the host responds only after the job has exited.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// Extra time for creating a job's volumes.
const VOLUME_TIMEOUT: Duration = Duration::from_secs(60);
/// Writes to the controller have a limit of their own.
const MAX_CONCURRENT_REQUESTS: usize = 128;

pub(super) struct Effects {
    inbox: Inbox,
    clock: Clock,
    key: Option<Secret>,
    controller: Controller,
    /// While this scheduler leads: its term, and a client that sends it.
    leading: Option<(u64, Controller)>,
    writes: Arc<WriteLimit>,
    requests: Arc<Semaphore>,
}

impl Effects {
    pub(super) fn new(inbox: &Inbox, config: &Config, clock: Clock) -> Self {
        Self {
            inbox: inbox.clone(),
            clock,
            key: config.host_auth_key.clone(),
            controller: config.controller.clone(),
            leading: None,
            writes: Arc::new(WriteLimit::new()),
            requests: Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS)),
        }
    }

    /// From now on writes carry this term.
    pub(super) fn set_term(&mut self, term: Option<u64>) {
        self.leading = term.map(|term| (term, self.controller.clone().with_term(term)));
    }

    fn controller(&self) -> Controller {
        self.leading.as_ref().map_or(&self.controller, |(_, controller)| controller).clone()
    }

    fn host(&self, addr: &str) -> Option<Host> {
        let client = host_client(addr, self.key.as_ref())?;
        Some(match &self.leading {
            Some((term, _)) => client.with_header(TERM_HEADER, &term.to_string()),
            None => client,
        })
    }

    /// Starts the action. `world` must already have recorded it with [`World::commit`].
    pub(super) fn perform(&self, world: &World, action: &Action) {
        match action {
            Action::Create { .. } | Action::Wait { .. } | Action::Cancel { .. } | Action::Stop { .. } => {} // no I/O
            Action::Start { job, host, volumes } => self.start(world, *job, *host, volumes),
            Action::Deregister { job } => self.on_host(
                world,
                *job,
                HOST_TIMEOUT,
                |host, id, uuid| async move {
                    let done = host.deregister_job(id.as_str()).await;
                    Response::Deregistered {
                        job: uuid,
                        done: done.inspect_err(|err| info!(job_id = %id, %err, "cannot deregister the job")).is_ok(),
                    }
                },
                |uuid, _| Response::Deregistered { job: uuid, done: false },
            ),
            Action::Terminate { job } => self.on_host(
                world,
                *job,
                STOP_TIMEOUT,
                |host, id, uuid| async move {
                    let done = is_stop_accepted(host.stop_job(id.as_str()).await, &id);
                    Response::Terminated { job: uuid, done }
                },
                |uuid, _| Response::Terminated { job: uuid, done: false },
            ),
            Action::TerminateStray { host, job } => self.terminate_stray(world, *host, *job),
            Action::LookUp { job } => self.look_up(world, *job),
            Action::Save { job } => self.save(world, *job),
            Action::SaveVolume { volume } => self.save_volume(world, volume),
            Action::SaveOrphan { job } => self.save_orphan(world, *job),
            Action::CompleteScale { formation, request } => self.complete_scale(world, *formation, request),
            Action::ExplainScale { formation, request, obstacle } => {
                self.explain_scale(world, *formation, request, obstacle);
            }
            Action::Fetch { formation } => self.fetch(world, *formation),
            Action::Check { host } => self.check(world, *host),
            Action::List { host } => self.list(world, *host),
            Action::SyncSinks { host, put, remove } => self.sync_sinks(world, host, put, remove),
        }
    }

    /// Runs a request within the concurrency limit and sends its response, or that of `fallback` after `limit`.
    fn request(
        &self,
        limit: Duration,
        work: impl Future<Output = Response> + Send + 'static,
        fallback: impl FnOnce() -> Response + Send + 'static,
    ) {
        let inbox = self.inbox.clone();
        let permits = self.requests.clone();
        self.inbox.spawn(async move {
            let permit = permits.acquire_owned().await;
            let response = tokio::time::timeout(limit, work).await.unwrap_or_else(|_| fallback());
            drop(permit);
            inbox.put(Event::Response(response)).await;
        });
    }

    /// Sends a response that needs no request. It uses a task because the caller is the one that empties the queue.
    fn respond_now(&self, response: Response) {
        let inbox = self.inbox.clone();
        self.inbox.spawn(async move { inbox.put(Event::Response(response)).await });
    }

    /// Like [`Effects::request`], for a write to the controller.
    fn write<F>(&self, work: F, response: impl FnOnce(WriteOutcome) -> Response + Send + 'static)
    where
        F: Future<Output = Result<(), ClientError>> + Send + 'static,
    {
        self.write_after(std::future::ready(()), |()| work, response);
    }

    /// Awaits `before`, then writes its result. `before` holds no write permit, so it delays no other write.
    fn write_after<T, F>(
        &self,
        before: impl Future<Output = T> + Send + 'static,
        work: impl FnOnce(T) -> F + Send + 'static,
        response: impl FnOnce(WriteOutcome) -> Response + Send + 'static,
    ) where
        T: Send,
        F: Future<Output = Result<(), ClientError>> + Send + 'static,
    {
        let inbox = self.inbox.clone();
        let limit = self.writes.clone();
        self.inbox.spawn(async move {
            let input = before.await;
            let outcome = match limit.run(work(input)).await {
                Ok(()) => WriteOutcome::Done,
                // An error without a response is temporary too, although it is not marked as retryable.
                Err(err) if err.is_retryable() || err.status().is_none() => WriteOutcome::Failed,
                Err(err) => {
                    warn!(%err, "the controller refused a write");
                    // This scheduler may lead again, and write it then.
                    if inbox.report_if_deposed(&err).await { WriteOutcome::Failed } else { WriteOutcome::Refused }
                }
            };
            inbox.put(Event::Response(response(outcome))).await;
        });
    }

    /// Runs a request about a job on the job's host.
    fn on_host<F>(
        &self,
        world: &World,
        job: JobIndex,
        limit: Duration,
        work: impl FnOnce(Host, JobId, JobUuid) -> F,
        fallback: impl FnOnce(JobUuid, HostId) -> Response + Send + 'static,
    ) where
        F: Future<Output = Response> + Send + 'static,
    {
        let Some(job) = world.job_at(job) else { return };
        let Some(host) = job.phase.host().and_then(|host| world.host_at(host)) else { return };
        let uuid = job.uuid;
        let id = job.uuid.on_host(&host.id);
        let host_id = host.id.clone();
        match self.host(&host.addr) {
            Some(client) => self.request(limit, work(client, id, uuid), move || fallback(uuid, host_id)),
            None => self.respond_now(fallback(uuid, host_id)),
        }
    }

    fn start(&self, world: &World, uuid: JobUuid, host: HostIndex, claims: &[VolumeClaim]) {
        let (Some(job), Some(host)) = (world.job(uuid), world.host_at(host)) else { return };
        let id = host.id.clone();
        let respond = move |outcome: StartOutcome| {
            if let StartOutcome::Refused(err) | StartOutcome::Unknown(err) = &outcome {
                info!(job_id = %uuid.on_host(&id), %err, "cannot start the job");
            }
            Response::Started { job: uuid, host: id.clone(), outcome }
        };
        let (Some(spec), Some(client)) = (world.host_job_spec(uuid, &host.id), self.host(&host.addr)) else {
            let response =
                respond(StartOutcome::Refused(format!("its release has no process type {:?} any more", job.kind)));
            return self.respond_now(response);
        };
        // Jobs with volumes and omni jobs start even on a draining host.
        let ignores_drain = !claims.is_empty() || world.is_omni(job);
        let new: Vec<_> = claims.iter().filter(|claim| claim.new).map(|claim| volume_info(world, job, claim)).collect();
        let limit = HOST_TIMEOUT + if new.is_empty() { Duration::ZERO } else { VOLUME_TIMEOUT };
        let fallback = respond.clone();
        let inbox = self.inbox.clone();
        let work = async move {
            for volume in new {
                if let Err(err) = client.create_volume("default", Some(&volume)).await {
                    return respond(StartOutcome::Refused(format!("volume {}: {err}", volume.id)));
                }
            }
            let added =
                if ignores_drain { client.add_job_even_draining(&spec).await } else { client.add_job(&spec).await };
            respond(match added {
                Ok(()) => StartOutcome::Accepted,
                Err(err) => {
                    inbox.report_if_deposed(&err).await;
                    start_error(&err, &client, &spec.id).await
                }
            })
        };
        self.request(limit, work, move || fallback(StartOutcome::Unknown("the request timed out".into())));
    }

    fn terminate_stray(&self, world: &World, host: HostIndex, uuid: JobUuid) {
        let Some(host) = world.host_at(host) else { return };
        let id = host.id.clone();
        let job_id = uuid.on_host(&host.id);
        let response = Response::StrayTerminated { host: id, job: uuid };
        let Some(client) = self.host(&host.addr) else { return self.respond_now(response) };
        let fallback = response.clone();
        let work = async move {
            is_stop_accepted(client.stop_job(job_id.as_str()).await, &job_id);
            response
        };
        self.request(STOP_TIMEOUT, work, move || fallback);
    }

    fn look_up(&self, world: &World, job: JobIndex) {
        let Some(host) = world.job_at(job).and_then(|job| world.host_at(job.phase.host()?)) else { return };
        let host_id = host.id.clone();
        let work = |client: Host, id: JobId, uuid| async move {
            let outcome = match client.job(id.as_str()).await {
                Ok(current) => JobReport::new(&current)
                    .map_or(LookUpOutcome::Unknown, |report| LookUpOutcome::Found(Box::new(report))),
                // Check the message too: another server may have taken over the address.
                Err(ClientError::Status { status: 404, error }) if error.message.contains("unknown job") => {
                    LookUpOutcome::Unknown
                }
                Err(_) => LookUpOutcome::Failed,
            };
            Response::LookedUp { job: uuid, host: host_id, outcome }
        };
        self.on_host(world, job, HOST_TIMEOUT, work, |job, host| Response::LookedUp {
            job,
            host,
            outcome: LookUpOutcome::Failed,
        });
    }

    fn save(&self, world: &World, job: JobIndex) {
        let Some((record, version)) = world.job_record(job) else { return };
        let Some(uuid) = world.job_at(job).map(|job| job.uuid) else { return };
        let client = self.controller();
        let work = async move { client.put_job(&record).await };
        self.write(work, move |outcome| Response::Saved { job: uuid, version, outcome });
    }

    fn save_volume(&self, world: &World, id: &str) {
        let Some((record, version)) = world.volume_record_of(id) else { return };
        let client = self.controller();
        let volume = id.to_owned();
        let work = async move { client.put_volume(&record).await };
        self.write(work, move |outcome| Response::VolumeSaved { volume, version, outcome });
    }

    fn save_orphan(&self, world: &World, uuid: JobUuid) {
        let Some(record) = world.orphan_record(uuid) else { return };
        let client = self.controller();
        let work = async move { client.put_job(&record).await };
        self.write(work, move |_| Response::OrphanSaved { job: uuid });
    }

    fn complete_scale(&self, world: &World, formation: FormationIndex, request: &str) {
        let Some(key) = world.formation_at(formation).map(|formation| formation.key.clone()) else { return };
        let record = ScaleRequest {
            id: request.to_owned(),
            app_id: key.app.to_string(),
            release_id: key.release.to_string(),
            state: ScaleRequestState::Complete,
            ..ScaleRequest::default()
        };
        let client = self.controller();
        let request = request.to_owned();
        let work = async move { client.put_scale(&record).await };
        self.write(work, move |outcome| Response::ScaleCompleted { formation: key, request, outcome });
    }

    /// Includes the last log lines of the crashed job, if they are available.
    fn explain_scale(&self, world: &World, formation: FormationIndex, request: &str, obstacle: &Obstacle) {
        let Some(key) = world.formation_at(formation).map(|formation| formation.key.clone()) else { return };
        let mut event = ScaleRequestEvent {
            request: ScaleRequest {
                id: request.to_owned(),
                app_id: key.app.to_string(),
                release_id: key.release.to_string(),
                ..ScaleRequest::default()
            },
            error: obstacle.to_string(),
        };
        let job = match obstacle {
            Obstacle::Crashes { job, .. } => job.clone(),
            Obstacle::Unplaceable { .. } => None,
        };
        info!(app = %key.app, release = %key.release, reason = event.error, "a scale request is stuck");
        let client = self.controller();
        let writer = self.controller();
        let request = request.to_owned();
        let explanation = async move {
            if let Some(job) = job {
                for line in client.last_output(&event.request.app_id, job.as_str()).await {
                    event.error.push('\n');
                    event.error.push_str(&line);
                }
            }
            event
        };
        let write = async move |event: ScaleRequestEvent| writer.explain_scale(&event).await;
        self.write_after(explanation, write, move |outcome| Response::ScaleExplained {
            formation: key,
            request,
            outcome,
        });
    }

    fn fetch(&self, world: &World, formation: FormationIndex) {
        let Some(key) = world.formation_at(formation).map(|formation| formation.key.clone()) else { return };
        let client = self.controller();
        let fallback = key.clone();
        let work = async move {
            let outcome = match client.formation(key.app.as_str(), key.release.as_str()).await {
                Ok(Some(current)) => FetchOutcome::Found(Box::new(current)),
                Ok(None) => FetchOutcome::NotFound,
                Err(_) => FetchOutcome::Failed,
            };
            Response::Fetched { formation: key, outcome }
        };
        self.request(HOST_TIMEOUT, work, || Response::Fetched { formation: fallback, outcome: FetchOutcome::Failed });
    }

    fn check(&self, world: &World, host: HostIndex) {
        let Some(host) = world.host_at(host) else { return };
        let client = self.host(&host.addr);
        let id = host.id.clone();
        let fallback = host.id.clone();
        let work = async move {
            // Another host may have got the address.
            let alive = match client {
                Some(client) => client.status().await.is_ok_and(|status| status.id == id.as_str()),
                None => false,
            };
            Response::Checked { host: id, alive }
        };
        self.request(HOST_TIMEOUT, work, || Response::Checked { host: fallback, alive: false });
    }

    fn list(&self, world: &World, host: HostIndex) {
        let Some(host) = world.host_at(host) else { return };
        let client = self.host(&host.addr);
        let id = host.id.clone();
        let fallback = host.id.clone();
        let requested_at = self.clock.now();
        let term = world.leader_term();
        let inbox = self.inbox.clone();
        let work = async move {
            let listing = match client {
                Some(client) => match listing(&client).await {
                    Ok(listing) => Some(listing),
                    Err(err) => {
                        info!(host_id = %id, %err, "cannot list the host's jobs and volumes");
                        inbox.report_if_deposed(&err).await;
                        None
                    }
                },
                None => None,
            };
            Response::Listed { host: id, requested_at, term, listing: listing.map(Box::new) }
        };
        self.request(HOST_TIMEOUT, work, move || Response::Listed {
            host: fallback,
            requested_at,
            term,
            listing: None,
        });
    }

    fn sync_sinks(&self, world: &World, id: &HostId, put: &[String], remove: &[String]) {
        let Some(host) = world.host(id) else { return };
        let Some(client) = self.host(&host.addr) else { return };
        let put: Vec<_> = put.iter().filter_map(|id| world.sink_record(id)).map(sink_info).collect();
        let (remove, id, fallback) = (remove.to_vec(), id.clone(), id.clone());
        let work = async move {
            for sink in &put {
                if let Err(err) = client.add_sink(sink).await {
                    warn!(host_id = %id, sink = sink.id, %err, "cannot add the sink");
                }
            }
            for sink in &remove {
                if let Err(err) = client.remove_sink(sink).await {
                    warn!(host_id = %id, sink, %err, "cannot remove the sink");
                }
            }
            // A refused change is retried after the next listing.
            Response::SinksSynced { host: id, sinks: None }
        };
        self.request(HOST_TIMEOUT, work, || Response::SinksSynced { host: fallback, sinks: None });
    }
}

async fn listing(client: &Host) -> Result<HostListing, ClientError> {
    let jobs = client.jobs(true).await?;
    let volumes = client.volumes().await?;
    // Sinks and statistics are optional.
    let sinks = client.sinks().await.ok();
    let stats = client.stats().await.ok();
    let capacity = stats.map(|stats| ResourceAmounts {
        memory: i64::try_from(stats.memory_total_bytes).unwrap_or(i64::MAX),
        cpu: i64::from(stats.cpu_count).saturating_mul(1000),
    });
    Ok(HostListing { jobs: jobs.values().filter_map(JobReport::new).collect(), volumes, sinks, capacity })
}

impl Inbox {
    /// Sends [`Response::Deposed`] if the error shows that another scheduler leads. Returns whether it did.
    async fn report_if_deposed(&self, err: &ClientError) -> bool {
        let ClientError::Status { status: 409, error } = err else { return false };
        let term = error.detail.as_ref().and_then(|detail| detail.get("term")?.as_u64());
        if let Some(term) = term {
            self.put(Event::Response(Response::Deposed { term })).await;
        }
        term.is_some()
    }
}

/// Returns whether the job has stopped or will stop.
fn is_stop_accepted(stopped: Result<(), ClientError>, id: &JobId) -> bool {
    match stopped {
        Ok(()) => true,
        Err(err) if matches!(err.status(), Some(404 | 409)) => true, // the next listing shows it
        Err(err) => {
            info!(job_id = %id, %err, "cannot stop the job");
            false
        }
    }
}

async fn start_error(err: &ClientError, client: &Host, id: &str) -> StartOutcome {
    match err.status() {
        Some(429) => StartOutcome::Busy,
        // A 409 means either a repeated start or volumes in use.
        Some(409) if client.job(id).await.is_ok() => StartOutcome::Accepted,
        Some(_) => StartOutcome::Refused(err.to_string()),
        None if matches!(err, ClientError::Connect { .. }) => StartOutcome::Refused(err.to_string()),
        None => StartOutcome::Unknown(err.to_string()),
    }
}

fn volume_info(world: &World, job: &Job, claim: &VolumeClaim) -> VolumeInfo {
    let meta = [
        (volume_meta::APP, job.app.to_string()),
        (volume_meta::RELEASE, job.release.to_string()),
        (volume_meta::TYPE, job.kind.to_string()),
        (volume_meta::PATH, claim.path.clone()),
        (volume_meta::DELETE_ON_STOP, claim.delete_on_stop.to_string()),
    ];
    let spec = job.formation.and_then(|index| world.formations.find(index)?.spec.as_ref());
    let size = spec.and_then(|spec| spec.release.meta.get(&VolumeMount::size_key(&job.kind, &claim.path)));
    let size = size.map(|bytes| (volume_meta::SIZE, bytes.clone()));
    let number = claim.number.map(|number| (volume_meta::NUMBER, number.to_string()));
    let meta: BTreeMap<String, String> =
        meta.into_iter().chain(number).chain(size).map(|(key, value)| (key.to_owned(), value)).collect();
    VolumeInfo { id: claim.id.clone(), meta, ..VolumeInfo::default() }
}

fn sink_info(sink: &flynn_types::controller::Sink) -> SinkInfo {
    SinkInfo {
        id: sink.id.clone(),
        kind: SinkKind::from(sink.kind.clone()),
        cursor: None,
        config: sink.config.clone(),
        host_managed: sink.host_managed,
    }
}
