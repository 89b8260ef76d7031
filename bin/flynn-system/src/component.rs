//! Start-up shared by all components: logging, the runtime, service discovery and shutdown on a signal.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::Context as _;
use flynn_discoverd_client::{Client, own_instance};
use flynn_telemetry::LogConfig;
use flynn_types::discoverd::Instance;
use flynn_types::resource::{ResourceType, parse_value};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing::info;

/// An unoptimised build copies large futures on the stack, and the controller's deepest calls come close to the default of 2 MiB.
/// Only the pages that are used take memory.
const STACK_BYTES: usize = 8 << 20;

/// The context of a running component.
#[derive(Clone, Debug)]
pub(crate) struct Component {
    /// Cancelled by SIGTERM and SIGINT.
    pub(crate) shutdown: CancellationToken,
}

/// Runs a component until it returns or is shut down. `name` identifies it in the log.
pub(crate) fn run<F: Future<Output = anyhow::Result<()>>>(
    name: &'static str,
    start: impl FnOnce(Component) -> F,
) -> anyhow::Result<()> {
    flynn_telemetry::init(LogConfig::from_vars(name, var)?).context("set up the log")?;
    let runtime = tokio::runtime::Builder::new_multi_thread().thread_stack_size(STACK_BYTES).enable_all().build()?;
    let result = runtime.block_on(async {
        let shutdown = CancellationToken::new();
        let signals = Signals::new()?;
        tokio::spawn(signals.cancel(shutdown.clone()));
        start(Component { shutdown }).await
    });
    // Do not wait for blocking tasks such as DNS lookups.
    runtime.shutdown_background();
    result
}

/// Reads an environment variable. An empty one counts as unset.
pub(crate) fn var(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Reads a size such as `8GB` from an environment variable, in bytes.
pub(crate) fn size(name: &str, default: u64) -> anyhow::Result<u64> {
    let Some(text) = var(name) else { return Ok(default) };
    let bytes = parse_value(ResourceType::TempDisk, &text).ok().and_then(|bytes| u64::try_from(bytes).ok());
    bytes.filter(|bytes| *bytes > 0).with_context(|| format!("{name} is {text:?}, it must be a size such as 8GB"))
}

/// Returns the keys of a comma-separated list. There are several while one is rotated; the first is the new one.
pub(crate) fn keys(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|key| !key.is_empty())
}

pub(crate) fn first_key(list: &str) -> Option<String> {
    keys(list).next().map(str::to_owned)
}

/// Returns the address at which other processes reach this one.
pub(crate) fn address() -> anyhow::Result<IpAddr> {
    let ip = ["EXTERNAL_IP", "LISTEN_IP"].into_iter().find_map(var);
    let ip = ip.context("neither EXTERNAL_IP nor LISTEN_IP is set to this process's address")?;
    ip.parse().with_context(|| format!("{ip:?} is not an IP address"))
}

impl Component {
    /// Listens on `PORT` of all addresses.
    pub(crate) async fn listen(&self, default_port: u16) -> anyhow::Result<TcpListener> {
        self.listen_at("PORT", default_port).await
    }

    /// Like [`Self::listen`], for an API that trusts the addresses of hosts.
    pub(crate) async fn listen_without_routers(&self, default_port: u16) -> anyhow::Result<TcpListener> {
        let listener = self.listen(default_port).await?;
        flynn_identity::close_to_routers(&listener).context("close the API to routers")?;
        Ok(listener)
    }

    /// Listens on the port in the environment variable `name`.
    pub(crate) async fn listen_at(&self, name: &str, default_port: u16) -> anyhow::Result<TcpListener> {
        let port = var(name).map_or(Ok(default_port), |text| text.parse());
        let port = port.with_context(|| format!("{name} is not a port number"))?;
        let listener = TcpListener::bind(SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port)).await;
        listener.with_context(|| format!("listen on port {port}"))
    }

    /// Returns a client for the servers in `DISCOVERD`, or `None` if it is unset.
    pub(crate) fn discovery(&self) -> anyhow::Result<Option<Client>> {
        var("DISCOVERD").map(|servers| Client::from_list(&servers).context("read DISCOVERD")).transpose()
    }

    /// Returns the discoverd instance for a port of this process.
    pub(crate) fn instance(&self, proto: &str, port: u16) -> anyhow::Result<Instance> {
        Ok(own_instance(proto, &SocketAddr::new(address()?, port).to_string(), var))
    }
}

struct Signals {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
}

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    async fn cancel(mut self, shutdown: CancellationToken) {
        tokio::select! {
            _ = self.terminate.recv() => info!("SIGTERM"),
            _ = self.interrupt.recv() => info!("SIGINT"),
        }
        shutdown.cancel();
    }
}
