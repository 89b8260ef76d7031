//! Starts and stops the daemon's components. They start from local state, in this order: state, volumes, logs,
//! tunnel, discovery, network, DNS, jobs, API. Only a host that never had a network waits for others, and its API serves
//! meanwhile.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use flynn_container::Runtime;
use flynn_discoverd::{Discoverd, Trust};
use flynn_discoverd_client::Client;
use flynn_host::{Database, Host, HostComponents, HostConfig, LayerFetcher, Replacer};
use flynn_http::ServerOptions;
use flynn_identity::{Caller, Grant};
use flynn_lifecycle::patch_api;
use flynn_logmux::{LogMux, MuxConfig};
use flynn_membership::Membership;
use flynn_network::PortGuard;
use flynn_release::Stamp;
use flynn_update::LayerDownloads;
use flynn_volume::{VolumeConfig, VolumeManager};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::discovery::{self, Registrations};
use super::layers::ReleaseLayers;
use super::leases::DiscoverdLeases;
use super::network::{NetworkStarter, RunningNetwork, follow_resolvers};
use super::options::DISCOVERD_PORT;
use super::options::public_flags;
use super::peers::DiscoverdPeers;
use super::releases::{self, ThisDaemon};
use super::saved_lease::load_lease;
use super::settings::Settings;
use super::sockets::Sockets;
use super::{allow_list, dead_connections, disk, isolation, maintenance, membership, removal, stale_instances};

/// How long requests may continue during shutdown. A replacement is itself a request that outlives its node.
const API_GRACE_PERIOD: Duration = Duration::from_secs(150);
/// How long the node's components may take to stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a shutdown waits for other database peers to take over. They may be shutting down too.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(8);

/// A running node.
pub(super) struct Node {
    pub(super) host: Arc<Host>,
    discoverd: Discoverd,
    lifecycle: flynn_lifecycle::Lifecycle,
    /// Cancelled once an operator has removed this host.
    pub(super) removed: CancellationToken,
    volumes: VolumeManager,
    database: Database,
    registrations: Arc<Mutex<Registrations>>,
    network: JoinHandle<Arc<Mutex<Option<RunningNetwork>>>>,
    /// Cancels all tasks of the node.
    stop: CancellationToken,
}

impl Node {
    /// Starts the node. It adopts the previous daemon's jobs before the API serves requests.
    pub(super) async fn start(
        settings: &Arc<Settings>,
        sockets: Sockets,
        replacer: Arc<dyn Replacer>,
    ) -> anyhow::Result<Self> {
        let stop = CancellationToken::new();
        let stop_on_error = stop.clone().drop_guard();
        let booted_at = dead_connections::time_of_boot(&settings.options.bridge_name);
        let runtime = runtime(settings)?;
        settings
            .options
            .create_state_dir()
            .with_context(|| format!("create the state directory {}", settings.state_dir.display()))?;
        let state = settings.options.state.clone();
        let database = flynn_tasks::blocking(move || Database::open(&state)).await?.context("open the node's state")?;
        let volumes = VolumeConfig {
            provider: settings.provider,
            zfs_pool: settings.options.zpool_name.clone(),
            ..VolumeConfig::new(&settings.options.volpath, settings.id.clone())
        };
        let volumes = VolumeManager::open(volumes, Arc::new(database.clone())).await.context("open the volumes")?;
        let logs = LogMux::open(log_config(settings)).await.context("open the job logs")?;
        let client = Client::from_list(&format!("http://{}:{DISCOVERD_PORT}", settings.own_ip()))?;
        let network_sender = watch::Sender::new(None);
        let discoverd_url = watch::Sender::new(None);
        let store = releases::store(&settings.options)?;
        let cluster = flynn_cluster_client::Cluster::new(client.clone(), settings.auth_key.clone());
        let downloads = LayerDownloads::new(store.clone(), cluster.clone());
        let fetcher = LayerFetcher::new(client.clone()).with_host_key(settings.auth_key.clone());
        let parts = HostComponents {
            database: database.clone(),
            runtime,
            volumes: volumes.clone(),
            layers: Arc::new(ReleaseLayers { downloads: downloads.clone(), fetcher }),
            logs: logs.clone(),
            metrics_dir: settings.state_dir.join("metrics"),
            network: network_sender.subscribe(),
            discoverd: discoverd_url.subscribe(),
        };
        let host = Host::open(host_config(settings), parts).context("read the recorded jobs")?;
        host.set_host_resolver(Arc::new(DiscoverdPeers(client.clone())));
        host.set_replacer(Arc::clone(&replacer));
        let (discoverd, membership) = join_cluster(settings, &host, &client, sockets.discoverd, &stop).await?;
        let registrations = Registrations::start(&client, settings, &host, stop.clone());

        let starter = NetworkStarter {
            settings: Arc::clone(settings),
            host: Arc::clone(&host),
            discoverd: discoverd.clone(),
            leases: DiscoverdLeases::follow(discoverd.clone(), &client, stop.clone()),
            registrations: Arc::clone(&registrations),
            network_sender: network_sender.clone(),
            discoverd_url,
            stop: stop.clone(),
        };
        let saved = load_lease(&settings.options);
        let has_lease = saved.is_some();
        let network = tokio::spawn(hold_network(starter.run(saved), stop.clone()));
        if has_lease {
            // The adopted jobs have addresses in this network.
            let mut up = network_sender.subscribe();
            let waited = tokio::time::timeout(SHUTDOWN_TIMEOUT, up.wait_for(Option::is_some)).await;
            if waited.is_err() {
                warn!("the network is not up yet, starting without it");
            }
        }
        let deregister =
            stale_instances::deregister(host.subscribe(), Arc::clone(&host), discoverd.registry(), client.clone());
        tokio::spawn(stop.clone().run_until_cancelled_owned(deregister));
        host.restore(!settings.options.no_resurrect).await;
        let releases = flynn_update::api::router(
            store.clone(),
            cluster.clone(),
            downloads.clone(),
            ThisDaemon(replacer),
            host.identities(),
        );
        let maintenance_api =
            flynn_maintenance::router(cluster.clone(), store.clone(), settings.id.to_string(), host.identities());
        let api = host_api(settings, &host, &discoverd, &membership, releases.merge(maintenance_api));
        for listener in sockets.http {
            serve(listener, api.clone(), &stop)?;
        }
        let pruning = flynn_update::prune_releases(cluster.clone(), store.clone(), settings.id.to_string());
        tokio::spawn(stop.clone().run_until_cancelled_owned(pruning));
        tokio::spawn(stop.clone().run_until_cancelled_owned(downloads.copy_from_other_hosts()));
        let members = discoverd.clone();
        let updates = flynn_update::drive(cluster.clone(), store, settings.id.to_string(), move || members.hosts());
        tokio::spawn(stop.clone().run_until_cancelled_owned(updates));
        let isolation = isolation::Enforcer::new(settings, Arc::clone(&host), &discoverd, client.clone())?;
        tokio::spawn(stop.clone().run_until_cancelled_owned(isolation.run(network_sender.subscribe())));
        let resets = dead_connections::reset(network_sender.subscribe(), discoverd.clone(), cluster.clone(), booted_at);
        tokio::spawn(stop.clone().run_until_cancelled_owned(resets));
        maintenance::start(&client, &logs, &volumes, &stop);
        let disk = disk::watch(Arc::clone(&host), volumes.clone(), logs.clone(), Arc::clone(settings));
        tokio::spawn(stop.clone().run_until_cancelled_owned(disk));
        let lifecycle = flynn_lifecycle::Lifecycle::new(cluster.clone());
        let removed = follow_lifecycle(settings, &lifecycle, &discoverd, membership, &client, &stop);
        let monitor = flynn_repair::monitor(cluster, discovery::own_instance(settings, settings.options.http_port));
        tokio::spawn(stop.clone().run_until_cancelled_owned(monitor));
        info!(host_id = %settings.id, external_ip = %settings.external_ip, version = Stamp::own_version(), "the node is up");
        let _ = stop_on_error.disarm();
        Ok(Self { host, discoverd, lifecycle, removed, volumes, database, registrations, network, stop })
    }

    /// Waits until a client has shut discoverd down. The node cannot work without it.
    pub(super) async fn wait_until_discoverd_stops(&self) {
        self.discoverd.wait_until_stopped().await;
    }

    /// Stops everything but the jobs and closes all files, so that another node can open them.
    pub(super) async fn shut_down(self) {
        self.stop.cancel();
        // Dropping the registrations only stops the heartbeats.
        drop(self.registrations);
        self.host.detach().await;
        let network = async {
            if let Ok(up) = self.network.await
                && let Some(up) = up.lock().await.take()
            {
                up.shut_down().await;
            }
        };
        let discoverd = self.discoverd.shutdown();
        let volumes = self.volumes.close();
        let all = async { tokio::join!(network, discoverd, volumes) };
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, all).await.is_err() {
            warn!("components of the node did not stop within the shutdown timeout");
        }
        self.database.close();
    }

    /// Stops the jobs and deregisters from the cluster before the machine shuts down, or for good.
    pub(super) async fn stop_jobs_and_shut_down(self) {
        self.host.begin_shutdown();
        let id = self.host.status().id;
        if let Ok(Err(err)) = tokio::time::timeout(HANDOVER_TIMEOUT, self.lifecycle.hand_over_database(&id)).await {
            info!(%err, "the database was not handed over");
        }
        self.host.stop_jobs().await;
        self.registrations.lock().await.deregister().await;
        self.shut_down().await;
    }
}

/// Starts this daemon's share in the hosts' lifecycle. Returns a token that its own removal cancels.
fn follow_lifecycle(
    settings: &Settings,
    lifecycle: &flynn_lifecycle::Lifecycle,
    discoverd: &Discoverd,
    membership: Arc<Membership>,
    client: &Client,
    stop: &CancellationToken,
) -> CancellationToken {
    let (members, lost_after) = (discoverd.clone(), Duration::from_secs(settings.options.lost_after));
    let driver =
        flynn_lifecycle::drive(lifecycle.clone(), settings.id.to_string(), lost_after, move || members.members());
    tokio::spawn(stop.clone().run_until_cancelled_owned(driver));
    let removed = CancellationToken::new();
    let (removal, signal) = (removal::wait_until_removed(discoverd.clone(), client.clone()), removed.clone());
    tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
        tokio::select! {
            () = removal => {}
            () = membership.wait_until_left_behind() => {}
        }
        signal.cancel();
    }));
    removed
}

/// Adds the endpoints of the other crates to those of the host.
fn host_api(
    settings: &Settings,
    host: &Arc<Host>,
    discoverd: &Discoverd,
    membership: &Arc<Membership>,
    of_cluster: axum::Router,
) -> axum::Router {
    let daemon = flynn_recovery::api::Daemon {
        discoverd: discoverd.clone(),
        membership: Arc::clone(membership),
        own_address: (settings.external_ip, DISCOVERD_PORT).into(),
        state_dir: settings.state_dir.clone(),
    };
    let others = of_cluster
        .merge(patch_api::router(patch_commands(settings), host.identities()))
        .merge(flynn_membership::api::router(Arc::clone(membership), host.identities()))
        .merge(flynn_recovery::api::router(daemon, host.identities()));
    flynn_membership::api::for_members(host.router().merge(host.guard(others)), Arc::clone(membership))
}

fn patch_commands(settings: &Settings) -> patch_api::Commands {
    let options = &settings.options;
    patch_api::Commands {
        patch: options.patch_command.as_deref().unwrap_or(patch_api::DEFAULT_PATCH_COMMAND).to_owned(),
        reboot: options.reboot_command.clone(),
        log: options.log_dir.join("patch.log"),
    }
}

/// Owns the network until the node stops, then returns it for shutdown.
async fn hold_network(
    starter: impl Future<Output = Option<RunningNetwork>>,
    stop: CancellationToken,
) -> Arc<Mutex<Option<RunningNetwork>>> {
    let up = Arc::new(Mutex::new(starter.await));
    stop.run_until_cancelled(follow_resolvers(Arc::clone(&up))).await;
    stop.cancelled().await;
    up
}

fn runtime(settings: &Settings) -> anyhow::Result<Runtime> {
    let runtime = Runtime::new(settings.options.runtime_config())?;
    runtime.ensure_partitions(&settings.partitions).context("create the partitions' cgroups")?;
    Ok(runtime)
}

fn log_config(settings: &Settings) -> MuxConfig {
    let mut config =
        MuxConfig::new(settings.options.log_dir.clone(), settings.state_dir.join("logs"), settings.id.clone());
    if let Some(path) = &settings.options.sink_state {
        config.sink_state.clone_from(path);
    }

    let disk = config.log_dir.ancestors().find_map(|dir| rustix::fs::statvfs(dir).ok());
    let tenth = disk.map_or(u64::MAX, |disk| disk.f_blocks * disk.f_frsize / 10);
    let chosen = settings.options.max_log_megabytes.map(|megabytes| u64::from(megabytes) << 20);
    config.limits.host_bytes = chosen.unwrap_or(tenth.min(config.limits.host_bytes));
    config
}

/// Starts the tunnel, discovery, and the guard of the ports.
async fn join_cluster(
    settings: &Settings,
    host: &Arc<Host>,
    client: &Client,
    listeners: Vec<std::net::TcpListener>,
    stop: &CancellationToken,
) -> anyhow::Result<(Discoverd, Arc<Membership>)> {
    let membership = membership::open(settings).await?;
    let discoverd = start_discoverd(settings, host, Arc::clone(&membership), listeners).await?;
    let run = membership::run(Arc::clone(&membership), discoverd.clone(), client.clone());
    tokio::spawn(stop.clone().run_until_cancelled_owned(run));
    let guard = PortGuard::new(settings.network_config())?;
    let enforce = allow_list::enforce(guard, settings.peers.clone(), discoverd.clone(), Arc::clone(&membership));
    tokio::spawn(stop.clone().run_until_cancelled_owned(enforce));
    Ok((discoverd, membership))
}

async fn start_discoverd(
    settings: &Settings,
    host: &Arc<Host>,
    membership: Arc<Membership>,
    listeners: Vec<std::net::TcpListener>,
) -> anyhow::Result<Discoverd> {
    let advertise = (settings.external_ip, DISCOVERD_PORT).into();
    let peers = settings.peers.iter().map(|ip| (*ip, DISCOVERD_PORT).into()).collect();
    let mut config = flynn_discoverd::Config::new(
        settings.id.to_string(),
        advertise,
        settings.state_dir.join("discoverd.redb"),
        peers,
    );
    config.version = Stamp::own_version().to_owned();
    config.admission = Some(membership.clone());
    let host = Arc::clone(host);
    config.trust = Trust::new(move |client| match host.caller(client) {
        // A new host learns the cluster's network only with its first lease.
        Caller::Host if membership.is_container(client) => Caller::Component(Grant::NONE),
        caller => caller,
    });
    if let Some(seconds) = settings.options.replace_voters_after {
        config.timing.replace_after = Duration::from_secs(seconds);
    }
    flynn_recovery::api::prepare_discovery(&settings.state_dir, &config).await.context("continue the recovery")?;
    let listeners: Result<_, _> = listeners.into_iter().map(tokio::net::TcpListener::from_std).collect();
    Discoverd::start(config, listeners?).await.context("start discoverd")
}

fn host_config(settings: &Settings) -> HostConfig {
    HostConfig {
        container_network: settings.network,
        id: settings.id.clone(),
        external_ip: settings.external_ip.into(),
        listen_ip: settings.options.listen_ip.clone(),
        http_port: settings.options.http_port,
        version: Stamp::own_version().to_owned(),
        flags: public_flags(&settings.arguments),
        tags: settings.tags.clone(),
        run_root: settings.run_root.clone(),
        resolv_conf: settings.options.resolv_conf.clone(),
        bin_overrides: settings.options.bin_overrides.clone(),
        partitions: settings.partitions.iter().map(|(name, _)| name.clone()).collect(),
        max_job_concurrency: settings.job_concurrency,
        init_log_level: settings.options.init_log_level.clone(),
        auth_key: settings.auth_key.clone(),
        restrict_privileges: !settings.options.privileged_apps,
        user_namespaces: !settings.options.no_user_namespaces,
        cgroup_version: cgroup_version(),
    }
}

/// Returns 2 if only the unified hierarchy is mounted.
fn cgroup_version() -> u8 {
    if PathBuf::from("/sys/fs/cgroup/cgroup.controllers").exists() { 2 } else { 1 }
}

fn serve(listener: std::net::TcpListener, api: axum::Router, stop: &CancellationToken) -> anyhow::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let options = ServerOptions { grace: API_GRACE_PERIOD, log_requests: true, ..ServerOptions::default() };
    let serving = flynn_http::serve(listener, api, stop.clone(), options);
    tokio::spawn(async move {
        if let Err(err) = serving.await {
            warn!(%err, "the host API ended");
        }
    });
    Ok(())
}
