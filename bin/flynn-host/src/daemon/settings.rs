//! The daemon's validated settings, with defaults filled in.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use anyhow::{Context as _, bail};
use flynn_network::Ipv4Net;
use flynn_release::Stamp;
use flynn_types::id::HostId;
use flynn_types::secret::Secret;
use flynn_volume::ProviderChoice;

use super::container_network;
use super::identity::Identity;
use super::options::DISCOVERD_PORT;
use super::options::{self, Options, Partition};

/// Has no `Debug`, because `arguments` may contain the key.
pub(super) struct Settings {
    pub(super) options: Options,
    /// The command line after `daemon`, for status and replacement.
    pub(super) arguments: Vec<String>,
    pub(super) id: HostId,
    pub(super) external_ip: Ipv4Addr,
    pub(super) listen_ip: Option<IpAddr>,
    pub(super) tags: BTreeMap<String, String>,
    pub(super) partitions: Vec<Partition>,
    pub(super) job_concurrency: usize,
    pub(super) peers: Vec<IpAddr>,
    pub(super) network: Ipv4Net,
    pub(super) provider: ProviderChoice,
    /// Directory of the state file and of the daemon's other persistent data.
    pub(super) state_dir: PathBuf,
    /// Parent of run directories, sockets and mount points. They need not survive a reboot.
    pub(super) run_root: PathBuf,
    pub(super) log_file: PathBuf,
    pub(super) auth_key: Option<Secret>,
    /// Shared by all configurations of the network.
    encrypted: Arc<AtomicBool>,
}

impl Settings {
    pub(super) fn new(options: Options, arguments: Vec<String>, identity: &Identity) -> anyhow::Result<Self> {
        let listen_ip = match options.listen_ip.as_str() {
            "" | "0.0.0.0" => None,
            text => Some(text.parse().with_context(|| format!("invalid --listen-ip {text:?}"))?),
        };
        if options.backend != "libcontainer" {
            bail!("unknown backend {:?}", options.backend);
        }
        let provider = options.provider()?;
        let network = container_network::choose(&options)?;
        let state_dir = options.state_dir();
        let log_file = options.log_file.clone().unwrap_or_else(|| options.log_dir.join("flynn-host.log"));
        let key = options.auth_key.clone().or_else(|| std::env::var("FLYNN_HOST_AUTH_KEY").ok().map(Secret::new));
        Ok(Self {
            tags: options::tags(&options.tags),
            partitions: options::partitions(&options.partitions)?,
            job_concurrency: options::job_concurrency(&options.max_job_concurrency),
            peers: options::peer_ips(&options.peer_ips)?,
            auth_key: key.filter(|key| !key.expose().is_empty()),
            run_root: state_dir.clone(),
            encrypted: Arc::default(),
            arguments,
            id: identity.id.clone(),
            external_ip: identity.external_ip,
            listen_ip,
            network,
            provider,
            state_dir,
            log_file,
            options,
        })
    }

    /// Where this daemon reaches its own servers.
    pub(super) fn own_ip(&self) -> IpAddr {
        self.listen_ip.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
    }

    /// Settings of the network crate.
    pub(super) fn network_config(&self) -> flynn_network::Config {
        let mut defaults = flynn_network::Config::new(self.id.clone(), self.external_ip);
        Stamp::own_version().clone_into(&mut defaults.tunnel_helper.version);
        flynn_network::Config {
            bridge_name: self.options.bridge_name.clone(),
            network: self.network,
            discovery_port: DISCOVERD_PORT,
            host_port: self.options.http_port,
            pins_dir: self.run_root.join("container"),
            encrypted: Arc::clone(&self.encrypted),
            ..defaults
        }
    }
}
