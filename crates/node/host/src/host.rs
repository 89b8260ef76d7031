//! The host: its jobs, settings, status and discovery metadata.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use axum::Router;
use axum::response::Response;
use chrono::{DateTime, Utc};
use flynn_catalogue::pooler;
use flynn_container::{Runtime, UserNamespace};
use flynn_identity::{Caller, Grant, Identities, is_local_address};
use flynn_logmux::LogMux;
use flynn_types::engine::InstanceName;
use flynn_types::host::{ActiveJob, Command, DiscoverdConfig, HostStatus, JobEvent, NetworkConfig};
use flynn_types::id::{HostId, JobId};
use flynn_volume::{LayerSource, VolumeManager};
use parking_lot::Mutex;
use tokio::sync::{broadcast, watch};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::BroadcastStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::{self, AuthFailureLimiter};
use crate::config::HostConfig;
use crate::jobs::{self, AttachGate, JobHandles, JobRegistry, NetworkSlot, Runner, StartQueue};
use crate::metrics::{self, History};
use crate::settings::{Settings, SettingsStore};
use crate::stats::StatsReader;
use crate::store::{Database, StoreError};
use crate::webhooks;

/// Maximum number of jobs that schedulers place on a host: 1,000 app jobs plus the system jobs. A bridge has 1,023
/// ports; the rest is for one-off jobs.
const MAX_JOBS: usize = 1015;

/// The components that the daemon creates for a host.
pub struct HostComponents {
    pub database: Database,
    pub runtime: Runtime,
    pub volumes: VolumeManager,
    pub layers: Arc<dyn LayerSource>,
    pub logs: LogMux,
    /// The folder for the history of metrics.
    pub metrics_dir: PathBuf,
    /// The cluster network, once it is up.
    pub network: NetworkSlot,
    /// URL of discoverd for containers, once it is up.
    pub discoverd: watch::Receiver<Option<String>>,
}

/// Replaces this daemon by another process.
#[async_trait]
pub trait Replacer: Send + Sync {
    /// Waits until the new daemon is serving, and returns the command with its PID. On failure, this daemon keeps
    /// running and the error is shown to the operator.
    async fn replace(&self, command: Command) -> Result<Command, String>;
}

/// Locates other hosts, to fetch snapshots from them.
#[async_trait]
pub trait HostResolver: Send + Sync {
    /// Base URL of a host's API, by host id; `None` when no such host is registered.
    async fn host_url(&self, id: &str) -> Result<Option<String>, String>;
}

/// The state of the host's fullest disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    pub used_bytes: u64,
    pub total_bytes: u64,
    pub used_percent: u8,
    /// Only the reserve is left.
    pub is_full: bool,
}

pub struct Host {
    config: HostConfig,
    runner: Arc<Runner>,
    settings: SettingsStore,
    stats_reader: StatsReader,
    history: History,
    auth_failures: AuthFailureLimiter,
    stopping: AtomicBool,
    disk: Mutex<Option<DiskUsage>>,
    started_at: DateTime<Utc>,
    network: Mutex<Option<NetworkConfig>>,
    discoverd: Mutex<Option<DiscoverdConfig>>,
    /// This host's instance metadata in discoverd.
    metadata: watch::Sender<BTreeMap<String, String>>,
    replacer: OnceLock<Arc<dyn Replacer>>,
    host_resolver: OnceLock<Arc<dyn HostResolver>>,
}

impl Host {
    /// Reads the recorded jobs and settings; starts nothing yet.
    pub fn open(config: HostConfig, components: HostComponents) -> Result<Arc<Self>, StoreError> {
        let settings = SettingsStore::open(components.database.clone())?;
        let registry = JobRegistry::open(components.database, config.id.as_str(), Utc::now())?;
        let no_namespace =
            |err: &std::io::Error| tracing::warn!(%err, "jobs get no user namespace: their root is the host's");
        let user_namespace = config.user_namespaces.then(|| UserNamespace::create().inspect_err(no_namespace).ok());
        let runner = Runner {
            registry,
            attach_gate: AttachGate::default(),
            handles: JobHandles::default(),
            runtime: components.runtime,
            user_namespace: user_namespace.flatten(),
            volumes: components.volumes,
            layer_source: components.layers,
            logs: components.logs,
            network: components.network,
            discoverd_url: components.discoverd,
            pooled_instances: Mutex::default(),
            config: config.clone(),
            start_queue: StartQueue::new(config.max_job_concurrency),
            tasks: TaskTracker::new(),
            shutdown: CancellationToken::new(),
            memory_warnings: broadcast::channel(64).0,
        };
        let host = Self {
            runner: Arc::new(runner),
            settings,
            stats_reader: StatsReader::default(),
            history: History::open(&components.metrics_dir, Utc::now().timestamp()),
            auth_failures: AuthFailureLimiter::default(),
            stopping: AtomicBool::new(false),
            disk: Mutex::default(),
            started_at: Utc::now(),
            network: Mutex::default(),
            discoverd: Mutex::default(),
            metadata: watch::Sender::new(BTreeMap::new()),
            replacer: OnceLock::new(),
            host_resolver: OnceLock::new(),
            config,
        };
        host.publish_metadata();
        Ok(Arc::new(host))
    }

    pub(crate) fn network(&self) -> Option<Arc<flynn_network::Network>> {
        self.runner.network.borrow().clone()
    }

    /// Returns the active jobs that have an address in the containers' network.
    pub fn networked_jobs(&self) -> Vec<(std::net::Ipv4Addr, ActiveJob)> {
        self.with_addresses().map(|(_, ip, job)| (ip, job)).collect()
    }

    /// Like [`Self::networked_jobs`], with only their ids.
    pub fn job_addresses(&self) -> Vec<(JobId, std::net::Ipv4Addr)> {
        self.with_addresses().map(|(id, ip, _)| (id, ip)).collect()
    }

    /// Returns the id of the app whose job has this address, and that job's first service, which may be empty.
    pub fn app_and_service_at(&self, ip: IpAddr) -> Option<(String, String)> {
        self.runner.registry.app_and_service_at(ip)
    }

    fn with_addresses(&self) -> impl Iterator<Item = (JobId, std::net::Ipv4Addr, ActiveJob)> {
        let jobs = self.runner.registry.list(true).into_iter();
        jobs.filter_map(|(id, job)| Some((id, job.internal_ip.parse().ok()?, job)))
    }

    /// Identifies a caller of this host's APIs. Only members get this far, and their firewalls stop their apps. They
    /// masquerade the jobs that control hosts, so the address of another host's container is a component that does not.
    pub fn caller(&self, ip: IpAddr) -> Caller {
        if ip == flynn_types::network::ROUTER_ADDRESS {
            return Caller::router();
        }
        if let Some(caller) = self.runner.registry.caller(ip) {
            return caller;
        }
        match (ip, &*self.runner.network.borrow()) {
            (IpAddr::V4(ip), Some(network)) if network.is_for_containers(ip) => Caller::Component(Grant::NONE),
            // A daemon that is still starting must not take a container for a host. Nor must it take a job in its own network,
            // which calls from the bridge's address, for a container: discovery would refuse it for as long as its connection lasts.
            (IpAddr::V4(ip), None) if self.config.container_network.contains(ip) && !is_local_address(ip.into()) => {
                Caller::Component(Grant::NONE)
            }
            _ => Caller::Host,
        }
    }

    pub fn identities(self: &Arc<Self>) -> Identities {
        let host = Arc::clone(self);
        Identities::local(move |ip| host.caller(ip))
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    pub(crate) fn disk_usage(&self) -> Option<DiskUsage> {
        *self.disk.lock()
    }

    /// Subscribes to future job events.
    pub fn subscribe(&self) -> broadcast::Receiver<Arc<JobEvent>> {
        self.runner.registry.subscribe()
    }

    /// Whether the job has ended on this host. False for unknown jobs.
    pub fn has_ended(&self, job: &JobId) -> bool {
        self.runner.registry.has_ended(job)
    }

    /// All endpoints of the API.
    pub fn router(self: &Arc<Self>) -> Router {
        api::router(Arc::clone(self))
    }

    /// Adopts the previous daemon's jobs. Call once, after the volumes and the saved network are up and before serving
    /// the API.
    pub async fn restore(self: &Arc<Self>, resurrect: bool) {
        let shutdown = self.runner.shutdown.clone();
        let dispatcher = webhooks::WebhookDispatcher::new(self);
        self.runner.tasks.spawn(dispatcher.run(shutdown.clone()));
        self.runner
            .tasks
            .spawn(shutdown.clone().run_until_cancelled_owned(jobs::watch_memory(Arc::clone(&self.runner))));
        self.runner.tasks.spawn(shutdown.run_until_cancelled_owned(jobs::delete_expired(Arc::clone(&self.runner))));
        self.runner.tasks.spawn(metrics::collect(Arc::clone(self)));
        self.runner.restore(&self.config.id, resurrect).await;
    }

    /// Returns the response to `GET /host/status`.
    pub fn status(&self) -> HostStatus {
        let settings = self.settings.get();
        HostStatus {
            id: self.config.id.to_string(),
            tags: self.tags(&settings),
            pid: std::process::id(),
            url: format!("http://{}:{}", self.config.external_ip, self.config.http_port),
            discoverd: self.discoverd.lock().clone(),
            network: self.network.lock().clone(),
            version: self.config.version.clone(),
            flags: (!self.config.flags.is_empty()).then(|| self.config.flags.clone()),
            draining: settings.draining,
            jobs_active: u32::try_from(self.runner.registry.active_count()).unwrap_or(u32::MAX),
            cgroup_version: self.config.cgroup_version,
            started_at: Some(self.started_at.into()),
        }
    }

    pub(crate) fn configured_tags(&self) -> &BTreeMap<String, String> {
        &self.config.tags
    }

    fn tags(&self, settings: &Settings) -> BTreeMap<String, String> {
        let mut tags = self.config.tags.clone();
        for (key, value) in &settings.tags {
            tags.insert(key.clone(), value.clone());
        }
        tags.retain(|key, _| !settings.removed_tags.contains(key));
        tags
    }

    /// Requires this host's key for `router`. Use it for additional endpoints on the same port.
    pub fn guard(self: &Arc<Self>, router: Router) -> Router {
        api::guard(router, self)
    }

    /// Records the network for status and new jobs.
    pub fn set_network(&self, config: NetworkConfig) {
        *self.network.lock() = Some(config);
    }

    /// Records the discovery configuration for status.
    pub fn set_discoverd(&self, config: DiscoverdConfig) {
        *self.discoverd.lock() = Some(config);
    }

    /// Publishes the usage in discoverd. A full disk refuses new jobs of apps.
    pub fn set_disk_usage(&self, usage: DiskUsage) {
        *self.disk.lock() = Some(usage);
        self.publish_metadata();
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.disk.lock().is_some_and(|usage| usage.is_full)
    }

    /// Ends a drain, and waits until that is on disk.
    pub async fn undrain(&self) -> Result<(), StoreError> {
        self.change_settings(|settings| (settings.draining, settings.drain_reason) = (false, String::new())).await
    }

    /// Lets the jobs that start from now on use this host's poolers for these database instances.
    pub fn set_pooled_instances(&self, instances: Vec<InstanceName>) {
        *self.runner.pooled_instances.lock() = instances;
    }

    pub fn set_replacer(&self, replacer: Arc<dyn Replacer>) {
        let _ = self.replacer.set(replacer); // set once, at start
    }

    pub fn set_host_resolver(&self, host_resolver: Arc<dyn HostResolver>) {
        let _ = self.host_resolver.set(host_resolver); // set once, at start
    }

    /// Metadata of this host's instance in the service `flynn-host`.
    pub fn metadata(&self) -> watch::Receiver<BTreeMap<String, String>> {
        self.metadata.subscribe()
    }

    fn publish_metadata(&self) {
        let settings = self.settings.get();
        let mut metadata: BTreeMap<String, String> =
            self.tags(&settings).into_iter().map(|(key, value)| (format!("tag:{key}"), value)).collect();
        metadata.insert("id".into(), self.config.id.to_string());
        metadata.insert("max-jobs".into(), MAX_JOBS.to_string());
        if settings.draining {
            metadata.insert("drain".into(), "true".into());
        }
        let disk = *self.disk.lock();
        if let Some(usage) = disk {
            metadata.insert("disk-used".into(), usage.used_percent.to_string());
            metadata.extend(usage.is_full.then(|| ("disk-full".into(), "true".into())));
        }
        if self.is_stopping() {
            metadata.insert("shutdown".into(), "true".into());
        }
        self.metadata.send_if_modified(|current| {
            let changed = *current != metadata;
            *current = metadata;
            changed
        });
    }

    /// Changes the settings and waits until they are on disk.
    pub(crate) async fn change_settings(&self, change: impl FnOnce(&mut Settings)) -> Result<(), StoreError> {
        self.settings.change(change).await?;
        self.publish_metadata();
        Ok(())
    }

    /// Refuses new jobs from now on, and publishes that in discoverd.
    pub fn begin_shutdown(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.publish_metadata();
    }

    /// Stops every job, as when the machine goes down.
    pub async fn stop_jobs(&self) {
        /// systemd kills the daemon after three minutes, which is less than a receiver may ask for its pushes.
        const SHUTDOWN_STOP_TIMEOUT: Duration = Duration::from_secs(100);

        // Apps may need their pooled connections to finish their work.
        let jobs = self.runner.registry.list(true);
        let (poolers, others): (Vec<_>, Vec<_>) =
            jobs.into_iter().partition(|(_, active)| pooler::instance_of_job(&active.job.identity()).is_some());
        for group in [others, poolers] {
            let stops = group.into_iter().map(|(id, _)| async move {
                if tokio::time::timeout(SHUTDOWN_STOP_TIMEOUT, self.runner.stop(&id)).await.is_err() {
                    let _ = self.runner.signal(&id, rustix::process::Signal::KILL.as_raw()).await; // ended meanwhile
                }
            });
            futures_util::future::join_all(stops).await;
        }

        let mut events = self.runner.registry.subscribe();
        let ended = async {
            while self.runner.registry.active_count() > 0 {
                let _ = tokio::time::timeout(Duration::from_secs(1), events.recv()).await;
            }
        };
        if tokio::time::timeout(Duration::from_secs(60), ended).await.is_err() {
            tracing::warn!("some jobs did not end in time");
        }
    }

    /// Detaches from all containers, which keep running, and flushes logs and state.
    pub async fn detach(&self) {
        self.runner.shutdown.cancel();
        self.runner.tasks.close();
        if tokio::time::timeout(Duration::from_secs(10), self.runner.tasks.wait()).await.is_err() {
            tracing::warn!("some tasks of jobs did not end in time");
        }
        self.runner.logs.shutdown().await;
        let runner = Arc::clone(&self.runner);
        let _ = flynn_tasks::blocking(move || runner.registry.persister().stop()).await;
    }

    /// Job events as a response that never ends by itself.
    pub(crate) fn job_events(&self, only: Option<JobId>) -> Response {
        let events = BroadcastStream::new(self.runner.registry.subscribe()).filter_map(move |event| match event {
            Ok(event) if only.as_ref().is_none_or(|id| event.job_id == id.as_str()) => Some(Ok(event)),
            Ok(_) => None,
            Err(lagged) => Some(Err(format!("{lagged}: reconnect and list the jobs again"))),
        });
        flynn_http::sse(events)
    }

    pub(crate) fn id(&self) -> &HostId {
        &self.config.id
    }

    pub(crate) fn external_ip(&self) -> IpAddr {
        self.config.external_ip
    }

    /// URL of discovery, once it is up.
    pub(crate) fn discoverd_url(&self) -> Option<String> {
        self.runner.discoverd_url.borrow().clone()
    }

    pub(crate) fn runner(&self) -> &Arc<Runner> {
        &self.runner
    }

    pub(crate) fn settings(&self) -> &SettingsStore {
        &self.settings
    }

    pub(crate) fn stats_reader(&self) -> &StatsReader {
        &self.stats_reader
    }

    pub(crate) fn auth_key(&self) -> Option<&str> {
        self.config.auth_key.as_ref().map(|key| key.expose().as_str())
    }

    pub(crate) fn auth_failures(&self) -> &AuthFailureLimiter {
        &self.auth_failures
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    pub(crate) fn restricts_privileges(&self) -> bool {
        self.config.restrict_privileges
    }

    pub(crate) fn replacer(&self) -> Option<&Arc<dyn Replacer>> {
        self.replacer.get()
    }

    pub(crate) fn host_resolver(&self) -> Option<&Arc<dyn HostResolver>> {
        self.host_resolver.get()
    }
}
