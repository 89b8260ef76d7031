//! `flynn-system postgres`, `flynn-system postgres-pooler` and `flynn-system postgres-api`.

use anyhow::Context as _;
use flynn_catalogue::pooler;
use flynn_postgres::provider::{self, ProviderConfig};
use flynn_postgres::{Account, LocalPooler, Passwords, PeerConfig, Quotas, ServerSize, Settings};
use flynn_types::controller::TlsCert;
use flynn_types::engine::InstanceName;

use crate::appliance::{Options, discovery, membership};
use crate::component::{self, Component, var};

/// Ports of the server, of the peer's API after it, and of the provider's API without `PORT`.
const SERVER_PORT: u16 = 5432;
const PEER_PORT: u16 = SERVER_PORT + 1;
const PROVIDER_PORT: u16 = 3000;
/// All that the server has for apps by default.
const DEDICATED_CONNECTIONS: u64 = 400;
/// Service of the peers without `FLYNN_POSTGRES`.
const SERVICE: &str = "postgres";

/// Runs a peer until shutdown, or until its server crashes.
pub(crate) fn run_peer(options: &Options) -> anyhow::Result<()> {
    component::run("postgres", |component| start_peer(options, component))
}

async fn start_peer(options: &Options, component: Component) -> anyhow::Result<()> {
    let port = var("HTTP_PORT").map_or(Ok(PEER_PORT), |text| text.parse()).context("HTTP_PORT is not a port number")?;
    let listener = options.bind(port).await?;

    let mut quotas = Quotas::from_vars(&var)?;
    let instance = InstanceName::parse(&service());
    let is_dedicated = instance.is_some_and(|name| name.dedicated.is_some());
    if is_dedicated && var("APP_CONNECTIONS").is_none() {
        quotas.app_connections = DEDICATED_CONNECTIONS;
    }

    let membership = membership(&component, service(), SERVER_PORT)?;
    let settings = Settings {
        volume: options.volume.clone(),
        listen: options.listen,
        port: SERVER_PORT,
        password: passwords()?,
        account: Account::of_server()?,
        certificate: certificate(),
        size: server_size(instance, membership.singleton, quotas.server_memory_bytes),
    };
    let config = PeerConfig { settings, quotas, membership };
    Ok(flynn_postgres::run(config, listener, component.shutdown).await?)
}

fn server_size(instance: Option<InstanceName>, is_singleton: bool, limit_bytes: u64) -> ServerSize {
    match instance {
        Some(name) if name.dedicated.is_some() => ServerSize::Instance { memory_bytes: limit_bytes },
        Some(_) => ServerSize::of_shared_instance(limit_bytes, flynn_sirenia::variables::host_memory()),
        None if is_singleton && var("SMALL_SERVER").as_deref() == Some("true") => ServerSize::Small,
        None => ServerSize::Standard,
    }
}

/// Runs the pooler of one host for an instance.
pub(crate) fn run_pooler() -> anyhow::Result<()> {
    component::run("postgres-pooler", start_pooler)
}

async fn start_pooler(component: Component) -> anyhow::Result<()> {
    let database = InstanceName::parse(&service()).context("FLYNN_POSTGRES names no database instance")?;
    let port = database.engine.pool_port.context("the instance's engine has no pool")?;

    let mut instance = component.instance("tcp", port)?;
    for name in [pooler::HOST, pooler::REVISION] {
        instance.meta.insert(name.to_owned(), var(name).with_context(|| format!("{name} is missing"))?);
    }

    let local_pooler = LocalPooler {
        database,
        address: instance.addr.parse()?,
        host: instance.meta[pooler::HOST].clone(),
        discovery: discovery(&component)?,
        instance,
        password: passwords()?.current,
        certificate: TlsCert {
            ca_cert: var("TLS_AUTHORITY").context("TLS_AUTHORITY is missing")?,
            ..certificate().context("TLS_CERTIFICATE or TLS_KEY is missing")?
        },
        // This folder is in memory, so the pooler can still follow the primary when the host's disk is full.
        dir: "/dev/shm".into(),
    };
    Ok(local_pooler.run(component.shutdown).await?)
}

/// Serves the provider of databases.
pub(crate) fn run_provider() -> anyhow::Result<()> {
    component::run("postgres-api", start_provider)
}

async fn start_provider(component: Component) -> anyhow::Result<()> {
    let listener = component.listen_without_routers(PROVIDER_PORT).await?;
    let config = ProviderConfig {
        service: service(),
        password: passwords()?,
        discovery: discovery(&component)?,
        instance: component.instance("http", listener.local_addr()?.port())?,
    };
    Ok(provider::run(config, listener, component.shutdown).await?)
}

fn certificate() -> Option<TlsCert> {
    Some(TlsCert { cert: var("TLS_CERTIFICATE")?, key: var("TLS_KEY")?, ..TlsCert::default() })
}

fn service() -> String {
    var("FLYNN_POSTGRES").unwrap_or_else(|| SERVICE.to_owned())
}

/// `flynn cluster rotate-database-password` sets the other two variables.
fn passwords() -> anyhow::Result<Passwords> {
    let current = var("PGPASSWORD").context("PGPASSWORD is missing: it is the password of the role flynn")?;
    anyhow::ensure!(!current.contains(['\n', '\r']), "PGPASSWORD must not contain a line break");
    let fallback = var("NEXT_PGPASSWORD").or_else(|| var("PREVIOUS_PGPASSWORD"));
    Ok(Passwords { current: current.into(), fallback: fallback.map(Into::into) })
}
