//! `flynn-system valkey`, `mariadb` and `mongodb`, and what the peers of all database engines share.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use flynn_sirenia::Membership;
use tokio::net::TcpListener;

use crate::component::{self, Component, var};

/// How long a peer that a deployment removed from its cluster waits for its job to be stopped.
const LINGER_TIMEOUT: Duration = Duration::from_secs(60);
/// Nothing stops the one-off job with which a deployment tries a release, and a drain of its host would wait for it.
const ONE_OFF_LINGER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Args)]
pub(crate) struct Options {
    /// The volume
    #[arg(long, default_value = "/data")]
    pub(crate) volume: PathBuf,
    /// Address on which server and API listen
    #[arg(long, default_value_t = IpAddr::V4(Ipv4Addr::UNSPECIFIED))]
    pub(crate) listen: IpAddr,
}

impl Options {
    pub(crate) async fn bind(&self, port: u16) -> anyhow::Result<TcpListener> {
        let listener =
            TcpListener::bind((self.listen, port)).await.with_context(|| format!("listen on port {port}"))?;
        flynn_identity::close_to_routers(&listener).context("close the API to routers")?;
        Ok(listener)
    }
}

pub(crate) fn run_valkey(options: &Options) -> anyhow::Result<()> {
    use flynn_valkey::{PORT, Settings, run};
    component::run("valkey", async |component| {
        let settings = Settings::from_vars(options.volume.clone(), options.listen, &var)?;
        let membership = membership(&component, var("FLYNN_REDIS").context("FLYNN_REDIS is missing")?, PORT)?;
        Ok(run(settings, membership, options.bind(PORT + 1).await?, component.shutdown).await?)
    })
}

pub(crate) fn run_mariadb(options: &Options) -> anyhow::Result<()> {
    use flynn_mariadb::{PORT, Settings, run};
    component::run("mariadb", async |component| {
        let settings = Settings::from_vars(options.volume.clone(), options.listen, &var)?;
        let membership = membership(&component, var("FLYNN_MYSQL").context("FLYNN_MYSQL is missing")?, PORT)?;
        Ok(run(settings, membership, options.bind(PORT + 1).await?, component.shutdown).await?)
    })
}

pub(crate) fn run_mongodb(options: &Options) -> anyhow::Result<()> {
    use flynn_mongodb::{PORT, Settings, run};
    component::run("mongodb", async |component| {
        let settings = Settings::from_vars(options.volume.clone(), options.listen, &var)?;
        let membership = membership(&component, var("FLYNN_MONGO").context("FLYNN_MONGO is missing")?, PORT)?;
        Ok(run(settings, membership, options.bind(PORT + 1).await?, component.shutdown).await?)
    })
}

pub(crate) fn membership(component: &Component, service: String, port: u16) -> anyhow::Result<Membership> {
    let is_one_off = var("FLYNN_JOB_ID").is_some() && var("FLYNN_PROCESS_TYPE").unwrap_or_default().is_empty();
    Ok(Membership {
        service,
        singleton: var("SINGLETON").as_deref() == Some("true"),
        discovery: discovery(component)?,
        instance: component.instance("tcp", port)?,
        version: crate::version().to_owned(),
        linger: if is_one_off { ONE_OFF_LINGER_TIMEOUT } else { LINGER_TIMEOUT },
    })
}

pub(crate) fn discovery(component: &Component) -> anyhow::Result<flynn_discoverd_client::Client> {
    component.discovery()?.context("DISCOVERD is missing: it names the servers of discovery")
}
