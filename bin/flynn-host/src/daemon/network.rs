//! Starts the network, with DNS and discoverd on the bridge, and persists the subnet lease.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use flynn_discoverd::Discoverd;
use flynn_dns::{DnsConfig, DnsServer, resolv_conf};
use flynn_durable::AtomicFile;
use flynn_host::Host;
use flynn_network::{Lease, Network};
use flynn_tasks::Backoff;
use flynn_types::host::{DiscoverdConfig, NetworkConfig};
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::discovery::{Registrations, RegistryDirectory};
use super::leases::DiscoverdLeases;
use super::options::DISCOVERD_PORT;
use super::projects::ShortNames;
use super::saved_lease::lease_file;
use super::settings::Settings;
use super::sockets;

const DNS_PORT: u16 = 53;
/// How often the host's resolvers are re-read.
const RESOLVERS_INTERVAL: Duration = Duration::from_secs(5);

/// The running network and its DNS server.
pub(super) struct RunningNetwork {
    pub(super) network: Arc<Network>,
    dns: DnsServer,
}

impl RunningNetwork {
    pub(super) async fn shut_down(self) {
        tokio::join!(self.network.shutdown(), self.dns.shutdown());
    }
}

/// Everything needed to start the network.
#[derive(Clone)]
pub(super) struct NetworkStarter {
    pub(super) settings: Arc<Settings>,
    pub(super) host: Arc<Host>,
    pub(super) discoverd: Discoverd,
    pub(super) leases: Arc<DiscoverdLeases>,
    pub(super) registrations: Arc<Mutex<Registrations>>,
    pub(super) network_sender: watch::Sender<Option<Arc<Network>>>,
    pub(super) discoverd_url: watch::Sender<Option<String>>,
    pub(super) stop: CancellationToken,
}

impl NetworkStarter {
    /// Retries until the network is up or the node shuts down.
    pub(super) async fn run(self, saved: Option<Lease>) -> Option<RunningNetwork> {
        let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
        let stop = self.stop.clone();
        let attempts = async {
            loop {
                match self.attempt(saved.clone()).await {
                    Ok(up) => return up,
                    Err(err) => warn!(err = %format!("{err:#}"), "the network cannot be brought up yet"),
                }
                tokio::time::sleep(backoff.pause()).await;
            }
        };
        stop.run_until_cancelled(attempts).await
    }

    async fn attempt(&self, saved: Option<Lease>) -> anyhow::Result<RunningNetwork> {
        let config = self.settings.network_config();
        let status_port = config.status_port;
        let network = Arc::new(Network::start(config, Arc::clone(&self.leases) as _, saved).await?);
        for (job, ip) in self.host.job_addresses() {
            network.reserve(&job, ip);
        }
        self.persist_leases(&network);
        let gateway = network.gateway();
        let own = [IpAddr::V4(gateway)];
        let config = DnsConfig {
            listen: vec![SocketAddr::from((gateway, DNS_PORT))],
            upstreams: resolv_conf::upstreams(&own),
            ..DnsConfig::default()
        };
        let short_names = ShortNames::new(self.discoverd.registry(), &self.host);
        let directory = RegistryDirectory {
            registry: self.discoverd.registry(),
            short_names,
            host_id: self.settings.id.to_string(),
        };
        let dns = DnsServer::start(config, Arc::new(directory))?;
        if self.settings.listen_ip.is_some() {
            let listener = sockets::listen((gateway, DISCOVERD_PORT).into())?;
            self.discoverd.listen(tokio::net::TcpListener::from_std(listener)?);
        }
        let overlay = sockets::listen(([0, 0, 0, 0], status_port).into())?;
        let status = network.serve_status(tokio::net::TcpListener::from_std(overlay)?, self.stop.clone());
        tokio::spawn(async move {
            if let Err(err) = status.await {
                warn!(%err, "the overlay's status server ended");
            }
        });
        write_resolv_conf(&self.settings.options.resolv_conf, gateway)?;
        let subnet = network.subnet();
        self.host.set_network(NetworkConfig {
            job_id: String::new(),
            subnet: format!("{gateway}/{}", subnet.prefix_len()),
            mtu: network.mtu(),
            resolvers: Some(dns.upstreams().iter().map(ToString::to_string).collect()),
        });
        let url = format!("http://{gateway}:{DISCOVERD_PORT}");
        self.host.set_discoverd(DiscoverdConfig {
            job_id: String::new(),
            url: url.clone(),
            dns: format!("{gateway}:{DNS_PORT}"),
        });
        self.registrations.lock().await.register_network(&self.settings, status_port);
        info!(%subnet, %gateway, mtu = network.mtu(), "the network is up");
        self.network_sender.send_replace(Some(Arc::clone(&network)));
        self.discoverd_url.send_replace(Some(url));
        Ok(RunningNetwork { network, dns })
    }

    /// Saves each new lease to disk, so that the next start does not depend on other hosts.
    fn persist_leases(&self, network: &Network) {
        let mut lease = network.lease();
        let path = lease_file(&self.settings.options);
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(async move {
            loop {
                let current = lease.borrow_and_update().clone();
                if let Some(current) = current {
                    let path = path.clone();
                    let written = flynn_tasks::blocking(move || write_lease(&path, &current)).await;
                    if let Ok(Err(err)) = written {
                        warn!(%err, "cannot save the network lease, retrying");
                        tokio::time::sleep(Duration::from_secs(5)).await;
                        lease.mark_changed();
                    }
                }
                if lease.changed().await.is_err() {
                    return;
                }
            }
        }));
    }
}

/// Keeps the DNS upstreams in sync with the host's resolvers while the node runs.
pub(super) async fn follow_resolvers(up: Arc<Mutex<Option<RunningNetwork>>>) {
    let mut last = None;
    loop {
        {
            let up = up.lock().await;
            let Some(up) = up.as_ref() else { return };
            let gateway = up.network.gateway();
            let found = resolv_conf::upstreams(&[IpAddr::V4(gateway)]);
            if last.as_ref() != Some(&found) {
                up.dns.set_upstreams(found.clone());
                last = Some(found);
            }
        }
        tokio::time::sleep(RESOLVERS_INTERVAL).await;
    }
}

fn write_lease(path: &Path, lease: &Lease) -> io::Result<()> {
    let text = serde_json::to_vec_pretty(lease)?;
    if std::fs::read(path).is_ok_and(|current| current == text) {
        return Ok(());
    }
    std::fs::create_dir_all(path.parent().unwrap_or(Path::new(".")))?;
    AtomicFile::new(path).write(text)
}

/// Writes the containers' `/etc/resolv.conf` in place, because running containers have the file bind-mounted.
fn write_resolv_conf(path: &Path, gateway: std::net::Ipv4Addr) -> io::Result<()> {
    let host = std::fs::read_to_string(resolv_conf::PATH).unwrap_or_default();
    let text = resolv_conf::for_containers(&host, gateway.into());
    if std::fs::read_to_string(path).is_ok_and(|current| current == text) {
        return Ok(());
    }
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    std::fs::write(path, text)
}
