//! Plans and starts one-off jobs, for clients and for the controller itself.

mod command;
mod configured_volumes;
mod container;
mod log;

pub use command::{last_lines, release_command, stop_command};
pub use log::log_end;

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_host_client::{AttachError, AttachReceiver, AttachSender, Client};
use flynn_store as store;
use flynn_store::{ArtifactUuid, Error, HasUuid as _, ReleaseUuid, Result, forbidden, invalid};
use flynn_tasks::Backoff;
use flynn_types::build::KEEPS_WORKSPACE;
use flynn_types::controller::{
    App, Job, NewJob, ProcessType, Release, SHARES_VOLUMES, SYSTEM_PARTITION, Volume, number_job,
};
use flynn_types::engine::InstanceName;
use flynn_types::error::ApiError;
use flynn_types::host::attach::{FLAG_STDERR, FLAG_STDIN, FLAG_STDOUT, FLAG_STREAM, Frame, STREAM_STDIN};
use flynn_types::host::{AttachRequest, VolumeBinding, VolumeInfo, VolumeType, metadata, resumable};
use flynn_types::image::Artifact;
use flynn_types::resource::{APP_TEMP_DISK, ResourceType};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};
use uuid::Uuid;

use crate::app_data::AppData;
use crate::auth::Caller;
use crate::hosts::{self, Host, host_error};
use crate::quota::{self, Demand};
use crate::releases::{self, Granted};
use crate::state::ApiState;
use crate::{operations, scheduler, volumes};

/// A connection to a job on its host.
pub type Connection = (AttachSender, AttachReceiver);

/// How long to keep trying hosts before the request fails.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout from the host's acceptance until the job is about to run. Includes fetching layers.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// Provider of volumes on every host.
const VOLUME_PROVIDER: &str = "default";

/// How a client is connected to a job's input and output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AttachMode {
    Detached,
    /// Attached until the connection closes.
    Plain,
    /// The client reattaches when its connection breaks, if the host supports that.
    Resumable,
}

/// Everything that is needed to start a one-off job.
pub struct JobPlan {
    app: App,
    release: Release,
    artifacts: Vec<Artifact>,
    new: NewJob,
    /// The app's volumes that the job mounts beside their owner. They are on one host.
    shared_volumes: Vec<Volume>,
}

/// Runs a job for the controller itself. Dropping the guard stops the job.
pub async fn run_attached(api: &ApiState, app: &str, new: NewJob) -> Result<(Connection, StopGuard)> {
    let started = plan(api, app, new).await?.start_anywhere(api, AttachMode::Plain).await?;
    guarded(api, started).await
}

/// Like [`run_attached`], on this host. The job also mounts `volumes` at their paths, and they outlast the job.
pub async fn run_attached_on(
    api: &ApiState,
    app: &str,
    new: NewJob,
    host: &Host,
    volumes: Vec<Volume>,
) -> Result<(Connection, StopGuard)> {
    let mut plan = plan(api, app, new).await?;
    if let Some(volume) = volumes.first() {
        // The scheduler would otherwise take the job for the owner of these volumes.
        plan.new.meta.insert(SHARES_VOLUMES.to_owned(), volume.id.clone());
    }
    plan.shared_volumes = volumes;
    guarded(api, plan.start(api, host, AttachMode::Plain).await?).await
}

async fn guarded(api: &ApiState, (job, connection): (Job, Option<Connection>)) -> Result<(Connection, StopGuard)> {
    let client = hosts::find(api, &job.host_id).await?.client;
    let guard = StopGuard { client, id: job.id, tasks: api.tasks.clone(), is_shell: false, disarmed: false };
    Ok((connection.ok_or_else(|| ApiError::internal("the host has not attached"))?, guard))
}

/// Runs a job without input for the controller itself, and returns its output.
pub async fn run_for_output(api: &ApiState, app: &str, new: NewJob) -> Result<AttachReceiver> {
    let ((mut sender, receiver), mut guard) = run_attached(api, app, new).await?;
    guard.disarmed = true;
    let end = Frame::Data { stream: STREAM_STDIN, payload: Vec::new() };
    sender.send(end).await.map_err(|err| ApiError::unavailable(format!("cannot close the job's input: {err}")))?;
    Ok(receiver)
}

/// Returns whether a job of this process type uses the app's databases outside of its formations. A build uses none.
pub fn is_one_off(process_type: &str) -> bool {
    ["", "release"].contains(&process_type)
}

pub async fn plan(api: &ApiState, app: &str, mut new: NewJob) -> Result<JobPlan> {
    releases::check_job(&new)?;
    let mut sql = api.sql().await?;
    let app = store::app::get(&mut sql, app).await?;
    let process_type = new.meta.get(metadata::TYPE).map_or("", String::as_str);
    if is_one_off(process_type) {
        operations::check_jobs_not_held(&mut sql, &app.id).await?;
    }
    // A job with a type is a build or a release command. Plain jobs are allowed, because they load and inspect the data.
    if !process_type.is_empty() {
        operations::check_not_half_restored(&app)?;
    }

    let release_id = ReleaseUuid::parse(&new.release_id)?;
    // A database shell runs the database's release in the app that uses it, so any release may be run. Only the app
    // that a release belongs to gets its environment, which holds secrets.
    if new.release_env && !store::release::belongs_to(&mut sql, release_id, app.uuid()?).await? {
        return Err(Error::NotFound);
    }
    let mut release = store::release::get(&mut sql, release_id).await?;
    if new.release_env {
        release = AppData::of(&mut sql, &app).await?.add_to(release);
        new.resources.0.entry(ResourceType::TempDisk).or_default().limit.get_or_insert(APP_TEMP_DISK);
    }
    let mounts = release.processes.get(&new.mounts_from).map(|process| process.mounts.clone()).unwrap_or_default();
    if !mounts.is_empty() || !new.profiles.is_empty() {
        let asked = ProcessType { mounts, profiles: new.profiles.clone(), ..ProcessType::default() };
        Granted::to(&app, store::release::current_of(&mut sql, &app).await?.as_ref()).check("", &asked)?;
    }
    let ids = if new.artifact_ids.is_empty() { &release.artifact_ids } else { &new.artifact_ids };
    if ids.is_empty() {
        return Err(invalid("release.ArtifactIDs", "cannot be empty"));
    }
    let uuids = ids.iter().map(|id| ArtifactUuid::parse(id)).collect::<Result<Vec<_>>>()?;
    let artifacts = store::artifact::get_all(&mut sql, &uuids).await?;
    if artifacts.len() < uuids.len() {
        return Err(invalid("artifacts", "name an artifact that does not exist"));
    }
    let shared_volumes = match new.meta.get(SHARES_VOLUMES) {
        Some(reference) => without_removed(shared_volumes(&mut sql, &app, reference).await?, &release),
        None => Vec::new(),
    };
    Ok(JobPlan { app, release, artifacts, new, shared_volumes })
}

/// Returns the volumes of a job such as `web.1`, or the one with this id.
async fn shared_volumes(sql: &mut sqlx::PgConnection, app: &App, reference: &str) -> Result<Vec<Volume>> {
    let mut volumes = volumes::managed(sql, app).await?;
    volumes.retain(|volume| volume.id == reference || volume.owner().is_some_and(|owner| owner == reference));
    let Some(newest) = volumes.iter().max_by_key(|volume| volume.created_at).map(|volume| volume.host_id.clone())
    else {
        return Err(invalid("", format!("the app has no volume for {reference}: `flynn volume` lists its volumes")));
    };
    volumes.retain(|volume| volume.host_id == newest);
    Ok(volumes)
}

/// Omits the volumes that their job no longer mounts, because they would hide files that it sees. If it mounts none, all stay.
fn without_removed(volumes: Vec<Volume>, release: &Release) -> Vec<Volume> {
    let is_mounted = |volume: &Volume| {
        let process = release.processes.get(&volume.job_type);
        process.is_some_and(|process| process.volumes.iter().any(|request| request.path == volume.path))
    };
    let (mounted, removed): (Vec<_>, Vec<_>) = volumes.into_iter().partition(is_mounted);
    if mounted.is_empty() { removed } else { mounted }
}

impl JobPlan {
    /// Plans a command in the app's current release, with the limits and variables of its process type `kind` if it has one.
    pub async fn of_command(api: &ApiState, app: &str, kind: &str, words: &[String]) -> Result<Self> {
        let mut sql = api.sql().await?;
        let record = store::app::get(&mut sql, app).await?;
        let release =
            store::release::current_of(&mut sql, &record).await?.filter(|release| !release.artifact_ids.is_empty());
        let release = release.ok_or_else(|| invalid("", "the app has no code yet"))?;
        // The variables of the process type override those of the release, so they need the present passwords too.
        let release = AppData::of(&mut sql, &record).await?.add_to(release);
        drop(sql);

        let ProcessType { resources, env, .. } = release.processes.get(kind).cloned().unwrap_or_default();
        let new = NewJob {
            args: release.command(words),
            release_id: release.id,
            release_env: true,
            env,
            resources,
            ..NewJob::default()
        };
        let mut plan = plan(api, app, new).await?;
        plan.check_quota(api).await?;
        Ok(plan)
    }

    /// Starts the job with a terminal of this size, whose output stays out of the app's log. Dropping the guard stops the job.
    pub async fn start_with_terminal(
        mut self,
        api: &ApiState,
        lines: u16,
        columns: u16,
    ) -> Result<(Connection, StopGuard)> {
        self.new = NewJob { tty: true, disable_log: true, lines, columns, env: terminal_env(), ..self.new };
        let (job, connection) = self.start_anywhere(api, AttachMode::Plain).await?;

        let client = hosts::find(api, &job.host_id).await?.client;
        let guard = StopGuard { client, id: job.id, tasks: api.tasks.clone(), is_shell: true, disarmed: false };
        Ok((connection.ok_or_else(|| ApiError::internal("the host has not attached"))?, guard))
    }

    pub async fn check_quota(&mut self, api: &ApiState) -> Result<()> {
        let demand = Demand::of_job(&self.new.resources);
        self.new.meta.insert(store::team::MEMORY_META.to_owned(), demand.memory_bytes.to_string());
        let sql = &mut *api.sql().await?;
        quota::check(sql, &self.app, demand).await?;

        // A team without room must still be able to run the command that makes some.
        let disk = ResourceType::TempDisk;
        let extra_bytes =
            self.new.resources.limit(disk).unwrap_or_default().saturating_sub(disk.default_limit().unwrap_or_default());
        crate::limits::check_disk_room(sql, &self.app, extra_bytes).await
    }

    /// Returns the hosts to try, the best one first.
    pub async fn hosts(&self, api: &ApiState) -> Result<Vec<Host>> {
        if let Some(volume) = self.shared_volumes.first() {
            return Ok(vec![hosts::find(api, &volume.host_id).await?]);
        }
        let mut hosts = hosts::all(api).await?;
        let memory = self.new.resources.0.get(&ResourceType::Memory).and_then(|memory| memory.request.or(memory.limit));
        let mut workspace_host = None;
        if self.new.meta.contains_key(KEEPS_WORKSPACE) {
            workspace_host = store::job::host_of_last_build(&mut *api.sql().await?, self.app.uuid()?).await?;
        }
        scheduler::rank(api, &mut hosts, memory.unwrap_or(0), workspace_host.as_deref()).await;
        Ok(hosts)
    }

    /// Returns the job for a host, without the volumes that are created for it.
    pub fn host_job(&self, id: &str, attached: bool) -> flynn_types::host::Job {
        let mut job = container::job(id, &self.app, &self.release, &self.artifacts, &self.new, attached);
        if self.new.release_env && !self.app.is_system() {
            number_job(&mut job, &self.release, rand::random_range(1000..10_000));
        }
        for volume in &self.shared_volumes {
            let (target, volume) = (volume.path.clone(), volume.id.clone());
            job.config.volumes.push(VolumeBinding { target, volume, writeable: true, delete_on_stop: false });
        }
        job
    }

    /// Refuses what would take a caller beyond their app: another app's code, or the treatment of a platform job.
    pub async fn check_stays_within_app(&self, api: &ApiState, caller: &Caller) -> Result<()> {
        let sql = &mut *api.sql().await?;
        let is_own = store::release::belongs_to(sql, self.release.uuid()?, self.app.uuid()?).await?;
        let owner = store::access::get(sql, store::AppUuid::parse(&self.release.app_id)?).await?.app;
        let is_tool = caller.is_revocable()
            && owner.is_system()
            && (releases::TOOL_APPS.contains(&&*owner.name) || InstanceName::of(&owner).is_some());
        if !(is_own || is_tool) || self.new.artifact_ids.iter().any(|id| !self.release.artifact_ids.contains(id)) {
            return Err(forbidden("running another app's release or image requires a cluster key"));
        }
        if self.new.partition == SYSTEM_PARTITION || self.new.meta.contains_key(metadata::TYPE) {
            return Err(forbidden("choosing a job's process type or the system partition requires a cluster key"));
        }
        Ok(())
    }

    /// Starts the job on the first host that accepts it. Skips hosts that are shutting down or unreachable.
    pub async fn start_anywhere(&self, api: &ApiState, mode: AttachMode) -> Result<(Job, Option<Connection>)> {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
        let deadline = Instant::now() + PLACEMENT_TIMEOUT;
        loop {
            let mut last_error = ApiError::unavailable("there is no host to run the job");
            for host in self.hosts(api).await? {
                match self.start(api, &host, mode).await {
                    Err(Error::Api(error)) if error.retry => last_error = error,
                    started => return started,
                }
            }
            let pause = backoff.pause();
            if Instant::now() + pause >= deadline {
                return Err(ApiError::internal(format!("no host accepted the job: {last_error}")).into());
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Starts the job on one host. Stops it again if a step fails or the client disconnects.
    async fn start(&self, api: &ApiState, host: &Host, mode: AttachMode) -> Result<(Job, Option<Connection>)> {
        let uuid = Uuid::new_v4();
        let id = format!("{}-{uuid}", host.id);
        let attached = mode != AttachMode::Detached;
        let mut job = self.host_job(&id, attached);
        let mut connection = if attached { Some(self.attach(&host.client, &id, mode).await?) } else { None };
        let has_client = connection.as_ref().is_some_and(|(_, receiver)| receiver.is_resumable());
        job.config.client_absence = has_client.then_some(resumable::REATTACH_TIMEOUT);
        let data = self.new.data.then(|| "/data".to_owned());
        for target in data.into_iter().chain(self.new.volumes.iter().map(|volume| volume.path.clone())) {
            let info = VolumeInfo { kind: VolumeType::Data, ..VolumeInfo::default() };
            let volume = host.client.create_volume(VOLUME_PROVIDER, Some(&info)).await.map_err(host_error)?.id;
            job.config.volumes.push(VolumeBinding { target, volume, writeable: true, delete_on_stop: true });
        }
        let mut guard = StopGuard {
            client: host.client.clone(),
            id: id.clone(),
            tasks: api.tasks.clone(),
            is_shell: false,
            disarmed: false,
        };
        if let Err(err) = host.client.add_job(&job).await {
            for binding in job.config.volumes.iter().filter(|binding| binding.delete_on_stop) {
                let _ = host.client.destroy_volume(&binding.volume).await; // a job that has started deletes it itself
            }
            return Err(host_error(err));
        }
        if let Some((_, receiver)) = &mut connection {
            wait_until_running(receiver).await?;
        }
        guard.disarmed = true;
        let job = Job {
            id,
            uuid: uuid.to_string(),
            host_id: host.id.clone(),
            release_id: self.release.id.clone(),
            args: self.new.args.clone(),
            ..Job::default()
        };
        Ok((job, connection))
    }

    /// Attaches before the job exists, so that no output is lost.
    async fn attach(&self, client: &Client, id: &str, mode: AttachMode) -> Result<Connection> {
        let request = AttachRequest {
            job_id: id.to_owned(),
            flags: FLAG_STDOUT | FLAG_STDERR | FLAG_STDIN | FLAG_STREAM,
            height: self.new.lines,
            width: self.new.columns,
        };
        let attached = match mode {
            AttachMode::Resumable => client.attach_for_client(&request).await,
            AttachMode::Detached | AttachMode::Plain => client.attach(&request).await,
        };
        attached.map_err(host_error)
    }
}

/// Waits until the host reports that the job is about to run.
async fn wait_until_running(receiver: &mut AttachReceiver) -> Result<()> {
    let limit = START_TIMEOUT.as_secs();
    let timed_out = |_| Error::from(ApiError::internal(format!("the job did not start within {limit} s")));
    let attached = tokio::time::timeout(START_TIMEOUT, receiver.attached()).await.map_err(timed_out)?;
    Ok(attached.map_err(|err| match err {
        AttachError::Refused(reason) => ApiError::internal(format!("the job does not start: {reason}")),
        err => ApiError::unavailable(err.to_string()),
    })?)
}

/// Stops a job when dropped, unless disarmed: the host's response may be lost, or the client may disconnect.
pub struct StopGuard {
    client: Client,
    id: String,
    tasks: TaskTracker,
    /// An interactive shell ignores SIGTERM, but ends when its terminal hangs up.
    is_shell: bool,
    pub disarmed: bool,
}

impl Drop for StopGuard {
    fn drop(&mut self) {
        if self.disarmed {
            return;
        }
        let client = self.client.clone();
        let id = std::mem::take(&mut self.id);
        let is_shell = self.is_shell;
        self.tasks.spawn(async move {
            const SIGHUP: i32 = 1;
            if is_shell {
                let _ = client.signal_job(&id, SIGHUP).await; // the stop reports what is wrong
            }
            match client.stop_job(&id).await {
                Ok(()) => debug!(id, "stopped an abandoned one-off job"),
                Err(err) if err.is_not_found() => {}
                Err(err) => warn!(id, %err, "cannot stop an abandoned one-off job"),
            }
        });
    }
}

pub fn terminal_env() -> BTreeMap<String, String> {
    BTreeMap::from([("TERM".to_owned(), "xterm-256color".to_owned())])
}
