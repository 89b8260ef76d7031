//! `flynn-system postgres` and `flynn-system postgres-api`.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use flynn_postgres::provider::{self, ProviderConfig};
use flynn_postgres::{Account, Passwords, PeerConfig, Quotas, Settings};
use flynn_sirenia::Membership;
use tokio::net::TcpListener;

use crate::component::{self, Component, var};

/// Ports of the server, of the peer's API after it, and of the provider's API without `PORT`.
const SERVER_PORT: u16 = 5432;
const PEER_PORT: u16 = SERVER_PORT + 1;
const PROVIDER_PORT: u16 = 3000;
/// How long a peer that a deployment removed from its cluster waits for its job to be stopped.
const LINGER_TIMEOUT: Duration = Duration::from_secs(60);
/// Service of the peers without `FLYNN_POSTGRES`.
const SERVICE: &str = "postgres";

#[derive(Args)]
pub(crate) struct Options {
    /// The volume
    #[arg(long, default_value = "/data")]
    volume: PathBuf,
    /// Address on which server and API listen
    #[arg(long, default_value_t = IpAddr::V4(Ipv4Addr::UNSPECIFIED))]
    listen: IpAddr,
}

/// Runs a peer until shutdown, or until its server crashes.
pub(crate) fn run_peer(options: &Options) -> anyhow::Result<()> {
    component::run("postgres", |component| start_peer(options, component))
}

async fn start_peer(options: &Options, component: Component) -> anyhow::Result<()> {
    let port = var("HTTP_PORT").map_or(Ok(PEER_PORT), |text| text.parse()).context("HTTP_PORT is not a port number")?;
    let listener = TcpListener::bind((options.listen, port)).await;
    let listener = listener.with_context(|| format!("listen on port {port}"))?;
    let settings = Settings {
        volume: options.volume.clone(),
        listen: options.listen,
        port: SERVER_PORT,
        password: passwords()?,
        account: Account::of_server()?,
    };
    let config = PeerConfig {
        settings,
        quotas: Quotas::from_vars(&var)?,
        membership: membership(&component, service(), SERVER_PORT)?,
    };
    Ok(flynn_postgres::run(config, listener, component.shutdown).await?)
}

pub(crate) fn membership(component: &Component, service: String, port: u16) -> anyhow::Result<Membership> {
    Ok(Membership {
        service,
        singleton: var("SINGLETON").as_deref() == Some("true"),
        discovery: discovery(component)?,
        instance: component.instance("tcp", port)?,
        version: crate::version().to_owned(),
        linger: LINGER_TIMEOUT,
    })
}

/// Serves the provider of databases.
pub(crate) fn run_provider() -> anyhow::Result<()> {
    component::run("postgres-api", start_provider)
}

async fn start_provider(component: Component) -> anyhow::Result<()> {
    let listener = component.listen(PROVIDER_PORT).await?;
    let config = ProviderConfig {
        service: service(),
        password: passwords()?,
        discovery: discovery(&component)?,
        instance: component.instance("http", listener.local_addr()?.port())?,
    };
    Ok(provider::run(config, listener, component.shutdown).await?)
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

fn discovery(component: &Component) -> anyhow::Result<flynn_discoverd_client::Client> {
    component.discovery()?.context("DISCOVERD is missing: it names the servers of discovery")
}
