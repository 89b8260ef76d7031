//! One task per job, which runs it from acceptance through start and exit to cleanup.
//!
//! The task may die with the daemon at any moment. Every step is therefore either idempotent or can be reconstructed
//! from the job's record, its run directory and its monitor.

use std::collections::{BTreeMap, HashMap};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chrono::{DateTime, Utc};
use flynn_container::{Container, Runtime};
use flynn_logmux::{JobLog, LogMux};
use flynn_network::Network;
use flynn_types::engine::InstanceName;
use flynn_types::error::with_causes;
use flynn_types::host::{ActiveJob, JobStatus};
use flynn_types::id::JobId;
use flynn_types::init::{ExitRecord, InitState};
use flynn_volume::{LayerSource, VolumeManager};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, broadcast, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, info, info_span, warn};

use super::prepare::{self, HostEnvironment};
use super::queue::{StartPriority, StartQueue};
use super::{AttachGate, JobRegistry};
use crate::config::HostConfig;

/// signal(7); killed for lack of memory, among other reasons.
const SIGKILL: i32 = 9;

/// A job's container and log, used to attach to the job or to stop it.
#[derive(Clone)]
pub(crate) struct JobHandle {
    pub(crate) container: Container,
    /// `None` for jobs whose output is not stored.
    pub(crate) log: Option<Arc<JobLog>>,
}

/// The containers of this daemon.
#[derive(Default)]
pub(crate) struct JobHandles {
    by_id: Mutex<BTreeMap<JobId, JobHandle>>,
    /// Jobs between acceptance and start; cancelled by a stop request.
    starting: Mutex<HashMap<JobId, CancellationToken>>,
}

impl JobHandles {
    pub(crate) fn get(&self, id: &JobId) -> Option<JobHandle> {
        self.by_id.lock().get(id).cloned()
    }

    pub(super) fn insert(&self, id: &JobId, handle: JobHandle) {
        self.by_id.lock().insert(id.clone(), handle);
    }

    pub(super) fn remove(&self, id: &JobId) {
        self.by_id.lock().remove(id);
    }

    fn register_start(&self, id: &JobId) -> CancellationToken {
        let token = CancellationToken::new();
        self.starting.lock().insert(id.clone(), token.clone());
        token
    }

    fn finish_start(&self, id: &JobId) {
        self.starting.lock().remove(id);
    }

    /// Cancels the start of a job that has no container yet.
    pub(super) fn cancel_start(&self, id: &JobId) {
        if let Some(token) = self.starting.lock().get(id) {
            token.cancel();
        }
    }

    pub(crate) fn ids(&self) -> Vec<JobId> {
        self.by_id.lock().keys().cloned().collect()
    }
}

/// The daemon's part of the cluster network, once it is up.
pub type NetworkSlot = watch::Receiver<Option<Arc<Network>>>;

/// Starts, monitors, stops and cleans up jobs.
pub(crate) struct Runner {
    pub(crate) registry: JobRegistry,
    pub(crate) attach_gate: AttachGate,
    pub(crate) handles: JobHandles,
    pub(crate) runtime: Runtime,
    /// For the jobs of apps.
    pub(crate) user_namespace: Option<flynn_container::UserNamespace>,
    pub(crate) volumes: VolumeManager,
    pub(crate) layer_source: Arc<dyn LayerSource>,
    pub(crate) logs: LogMux,
    pub(crate) network: NetworkSlot,
    /// URL of discoverd for containers, once it is up.
    pub(crate) discoverd_url: watch::Receiver<Option<String>>,
    pub(crate) pooled_instances: Mutex<Vec<InstanceName>>,
    pub(crate) config: HostConfig,
    pub(crate) start_queue: StartQueue,
    pub(crate) tasks: TaskTracker,
    /// Cancelled when this daemon shuts down. Its containers keep running.
    pub(crate) shutdown: CancellationToken,
    /// Jobs that are about to use up their memory.
    pub(crate) memory_warnings: broadcast::Sender<JobId>,
}

/// Why a start ended without a running job.
enum NotStarted {
    /// A stop was requested before there was anything to stop.
    Stopped,
    Failed(String),
}

impl<E: std::error::Error> From<E> for NotStarted {
    fn from(err: E) -> Self {
        Self::Failed(with_causes(&err))
    }
}

impl Runner {
    pub(crate) fn run_dir(&self, id: &JobId) -> PathBuf {
        self.config.run_root.join("container").join(id.as_str())
    }

    pub(super) fn mount_dir(&self, id: &JobId) -> PathBuf {
        self.config.run_root.join("image").join("mnt").join(id.as_str())
    }

    /// Spawns the task of an accepted job, which frees its queue slot when it starts. Jobs of an earlier daemon have no
    /// slot.
    pub(crate) fn spawn(self: &Arc<Self>, id: JobId, slot: Option<OwnedSemaphorePermit>) {
        let runner = Arc::clone(self);
        let span = info_span!("job", job_id = %id);
        let cancel = self.handles.register_start(&id);
        let shutdown = self.shutdown.clone();
        self.tasks.spawn(
            async move { shutdown.run_until_cancelled_owned(runner.run(id, slot, cancel)).await }.instrument(span),
        );
    }

    async fn run(self: Arc<Self>, id: JobId, slot: Option<OwnedSemaphorePermit>, cancel: CancellationToken) {
        let started = self.start(&id, slot, &cancel).await;
        self.handles.finish_start(&id);
        match started {
            Ok(handle) => self.track_until_exit(&id, handle).await,
            Err(NotStarted::Stopped) => {
                self.registry.mark_exited(&id, 0, None, Utc::now());
            }
            Err(NotStarted::Failed(reason)) => {
                info!(reason, "job could not be started");
                self.registry.mark_failed(&id, reason);
            }
        }
        self.attach_gate.close(&id);
        self.clean_up(&id).await;
    }

    /// Spawns the task of a job whose container is already running.
    pub(super) fn adopt(self: &Arc<Self>, id: JobId, container: Container) {
        let runner = Arc::clone(self);
        let span = info_span!("job", job_id = %id);
        let shutdown = self.shutdown.clone();
        let task = async move {
            let Some(job) = runner.registry.get(&id) else { return };
            let handle = JobHandle { log: runner.follow_log(&id, &job, &container), container };
            runner.handles.insert(&id, handle.clone());
            // The previous daemon may have been killed during a pause, together with the process that ends the pause.
            if !job.job.config.volumes.is_empty() {
                runner.end_pause(&id).await;
            }
            let needs_resume = *handle.container.state().borrow() == InitState::Initial;
            if needs_resume {
                if let Err(reason) = runner.resume(&id, &handle).await {
                    runner.registry.mark_failed(&id, reason);
                    runner.runtime.destroy(&runner.run_dir(&id)).await;
                }
            } else {
                runner.attach_gate.open(&id).await;
            }
            runner.track_until_exit(&id, handle).await;
            runner.clean_up(&id).await;
        };
        self.tasks.spawn(async move { shutdown.run_until_cancelled_owned(task).await }.instrument(span));
    }

    /// Waits for the network, discoverd and a start permit, then builds and resumes the container.
    async fn start(
        &self,
        id: &JobId,
        slot: Option<OwnedSemaphorePermit>,
        cancel: &CancellationToken,
    ) -> Result<JobHandle, NotStarted> {
        let job = self.registry.get(id).ok_or(NotStarted::Stopped)?;
        if job.force_stop {
            return Err(NotStarted::Stopped);
        }
        prepare::check(&job.job, &self.config.partitions)?;
        let ready = self.wait_for_dependencies(id, &job);
        let network = cancel.run_until_cancelled(ready).await.ok_or(NotStarted::Stopped)?;
        let permit = cancel.run_until_cancelled(self.start_queue.acquire(StartPriority::of(&job.job))).await;
        let permit = permit.ok_or(NotStarted::Stopped)?;
        drop(slot);
        let started = self.build(id, network.as_deref(), cancel).await;
        drop(permit);
        started
    }

    async fn build(
        &self,
        id: &JobId,
        network: Option<&Network>,
        cancel: &CancellationToken,
    ) -> Result<JobHandle, NotStarted> {
        let address = match network {
            Some(network) => {
                let address = cancel.run_until_cancelled(network.allocate_or_extend(id)).await;
                Some(address.ok_or(NotStarted::Stopped)??)
            }
            None => None,
        };
        let job = self.assign(id, address);
        // Check this result later: an error in the job itself takes precedence over an error of this host.
        let supervisor = self.runtime.supervisor(id, &self.run_dir(id), job.job.partition()).await;
        let prepared =
            cancel.run_until_cancelled(self.prepare(id, &job, network, address)).await.ok_or(NotStarted::Stopped)?;
        let spec = prepared.map_err(NotStarted::Failed)?;
        // From here on a stop request finds a container to stop.
        let container = supervisor?.start(spec).await?;
        let pid = container.pid();
        self.registry.update(id, |job| job.pid = Some(pid));
        let handle = JobHandle { log: self.follow_log(id, &job, &container), container };
        self.handles.insert(id, handle.clone());
        if let Err(reason) = self.resume(id, &handle).await {
            // This closes the job's streams, which the log is waiting for.
            self.runtime.destroy(&self.run_dir(id)).await;
            return Err(NotStarted::Failed(reason));
        }
        Ok(handle)
    }

    /// Records the address, the ports and their environment variables.
    fn assign(&self, id: &JobId, address: Option<Ipv4Addr>) -> ActiveJob {
        let text = address.map(|ip| ip.to_string());
        self.registry.update(id, |job| {
            prepare::assign_ports(&mut job.job.config, text.as_deref());
            job.internal_ip = text.unwrap_or_default();
            job.waiting_for = None;
        });
        self.registry.get(id).unwrap_or_default()
    }

    /// Waits for attaching clients, then starts the job's process.
    async fn resume(&self, id: &JobId, handle: &JobHandle) -> Result<(), String> {
        self.attach_gate.open(id).await;
        if self.is_stop_requested(id) {
            if let Err(err) = handle.container.kill().await {
                info!(err = with_causes(&err), "cannot kill the job through its init, destroying the container");
                self.runtime.destroy(&self.run_dir(id)).await;
            }
            return Ok(());
        }
        handle.container.resume().await.map_err(|err| with_causes(&err))
    }

    /// Waits until the container exits, and records its start and exit.
    async fn track_until_exit(self: &Arc<Self>, id: &JobId, handle: JobHandle) {
        let mut states = handle.container.state();
        let mut exit = handle.container.exit();
        let running = async {
            let is_running = states.wait_for(|state| *state == InitState::Running).await.is_ok();
            if is_running {
                self.record_running(id, &handle).await;
            }
            std::future::pending::<()>().await;
        };
        let record = tokio::select! {
            record = wait_for_exit(&mut exit) => record,
            () = running => None,
        };
        match record {
            Some(record) => self.record_exit(id, &record, handle.container.pid()),
            // A container that vanished during a stop counts as stopped.
            None if self.is_stop_requested(id) => drop(self.registry.mark_exited(id, 0, None, Utc::now())),
            None => drop(
                self.registry
                    .mark_failed(id, "unknown failure: the job's monitor exited without an exit record".into()),
            ),
        }
    }

    fn is_stop_requested(&self, id: &JobId) -> bool {
        self.registry.get(id).is_none_or(|job| job.force_stop)
    }

    async fn record_running(self: &Arc<Self>, id: &JobId, handle: &JobHandle) {
        if self.registry.mark_started(id, handle.container.pid(), Utc::now()) {
            info!("job is running");
        }
        if self.is_stop_requested(id) {
            self.stop_container(id, handle).await;
        }
    }

    /// Records a container's exit, which may have happened while no daemon was running.
    pub(super) fn record_exit(&self, id: &JobId, record: &ExitRecord, pid: i32) {
        let at = DateTime::from_timestamp_micros(record.at_micros).unwrap_or_else(Utc::now);
        let stopped_before_start =
            self.registry.get(id).is_some_and(|job| job.force_stop && job.status == JobStatus::Starting);
        match &record.state {
            _ if stopped_before_start => {
                info!("job was stopped before it ran");
                self.registry.mark_exited(id, 0, None, at);
            }
            InitState::Exited { status } => {
                self.registry.mark_started(id, pid, at); // a short job may be over before it was seen running
                let oom = record.oom_kills > 0 && *status == 128 + SIGKILL;
                info!(exit_status = status, oom_kills = record.oom_kills, "job exited");
                self.registry.mark_exited(id, *status, oom.then(|| "killed: out of memory".to_owned()), at);
            }
            InitState::Failed { error } => {
                info!(error, "job failed");
                self.registry.mark_failed(id, error.clone());
            }
            state @ (InitState::Initial | InitState::Running) => {
                warn!(?state, "the exit record has a state that is not final");
                self.registry.mark_failed(id, "unknown failure: the container ended without a status".into());
            }
        }
    }

    /// Starts or continues to move the job's output into its log.
    pub(super) fn follow_log(&self, id: &JobId, job: &ActiveJob, container: &Container) -> Option<Arc<JobLog>> {
        let config = &job.job.config;
        if config.disable_log || config.tty {
            return None;
        }
        let log = Arc::new(self.logs.follow_job(self.log_info(id, job), container.spool()));
        let mut acked = log.acked();
        let container = container.clone();
        let id = id.clone();
        // Ends with the log.
        self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(async move {
            while acked.changed().await.is_ok() {
                let offset = *acked.borrow_and_update();
                if let Err(err) = container.ack(offset).await {
                    tracing::debug!(job_id = %id, err = &err as &dyn std::error::Error, "output cannot be acknowledged");
                }
            }
        }));
        Some(log)
    }

    /// Returns whether the job must wait for the network or discoverd, and records which in `waiting_for`.
    fn update_waiting_for(&self, id: &JobId, job: &ActiveJob) -> bool {
        let dependency = if needs_network(job) && self.network.borrow().is_none() {
            "network"
        } else if needs_discovery(job) && self.discoverd_url.borrow().is_none() {
            "discoverd"
        } else {
            return false;
        };
        self.registry.update(id, |job| job.waiting_for = Some(dependency.to_owned()));
        true
    }

    /// Waits until the network and discoverd are up, as far as the job needs them. Returns the network if the job uses
    /// it.
    async fn wait_for_dependencies(&self, id: &JobId, job: &ActiveJob) -> Option<Arc<Network>> {
        let mut ready = None;
        self.update_waiting_for(id, job);
        if needs_network(job) {
            let mut network = self.network.clone();
            ready = network.wait_for(Option::is_some).await.ok().and_then(|network| network.clone());
            if ready.is_none() {
                std::future::pending::<()>().await; // the daemon is shutting down
            }
        }
        if self.update_waiting_for(id, job) && self.discoverd_url.clone().wait_for(Option::is_some).await.is_err() {
            std::future::pending::<()>().await;
        }
        ready
    }

    /// Returns the host's current values for job environments.
    pub(super) fn host_environment(&self) -> HostEnvironment {
        HostEnvironment {
            external_ip: self.config.external_ip.to_string(),
            listen_ip: self.config.listen_ip.clone(),
            discoverd_url: self.discoverd_url.borrow().clone().unwrap_or_default(),
            pooled_instances: self.pooled_instances.lock().clone(),
        }
    }
}

fn needs_network(job: &ActiveJob) -> bool {
    !job.job.config.host_network
}

/// Jobs that set `DISCOVERD` themselves, even to `none`, do not wait for the host's discoverd.
fn needs_discovery(job: &ActiveJob) -> bool {
    !job.job.config.env.contains_key("DISCOVERD")
}

/// Waits until the container exits. Returns `None` if its monitor exited without a record.
pub(super) async fn wait_for_exit(exit: &mut watch::Receiver<Option<ExitRecord>>) -> Option<ExitRecord> {
    exit.wait_for(Option::is_some).await.ok()?.clone()
}

/// Removes a directory tree; absence is success.
pub(super) fn remove_tree(path: &Path) -> std::io::Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(err) if err.kind() != std::io::ErrorKind::NotFound => Err(err),
        _ => Ok(()),
    }
}
