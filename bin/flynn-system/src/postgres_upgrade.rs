//! `flynn-system postgres-upgrade`: the steps of `flynn cluster upgrade-database`, each in a one-off job of the server's app.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use clap::Subcommand;
use flynn_postgres::upgrade::RemoteServer;
use flynn_sirenia_client::Client as PeerClient;
use flynn_types::engine::PLATFORM_SERVER;

use crate::component::{self, Component, var};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Subcommand)]
pub(crate) enum Step {
    /// Prints the primary's major version
    Version,
    /// Copies all databases into a scratch server of this version
    Rehearse { major: u32 },
    /// Takes the primary to this version, and waits for the other peers
    Switch { major: u32 },
    /// Rebuilds the indexes after a change of the image
    Reindex,
}

pub(crate) fn run(step: Step) -> anyhow::Result<()> {
    component::run("postgres-upgrade", async |component| {
        component.shutdown.run_until_cancelled(take_step(step, &component)).await.context("the job was stopped")?
    })
}

async fn take_step(step: Step, component: &Component) -> anyhow::Result<()> {
    let server = RemoteServer {
        host: var("PGHOST").context("PGHOST is missing")?,
        password: var("PGPASSWORD").context("PGPASSWORD is missing")?,
    };
    match step {
        Step::Version => writeln!(std::io::stdout(), "{}", server.version().await?)?,
        Step::Rehearse { major } => server.rehearse(major, Path::new("/data")).await?,
        Step::Switch { major } => switch(component, &server, major).await?,
        Step::Reindex => server.refresh_collations().await?,
    }
    Ok(())
}

async fn switch(component: &Component, server: &RemoteServer, major: u32) -> anyhow::Result<()> {
    let discovery = component.discovery()?.context("DISCOVERD is missing")?;
    let primary = discovery.leader(PLATFORM_SERVER).await?.context("the database has no primary")?;
    PeerClient::of(&primary)?.change_version(major).await?;

    loop {
        let mut is_done = true;
        for peer in discovery.instances(PLATFORM_SERVER).await? {
            let host = peer.host_port().context("a peer has no address")?.0.to_owned();
            is_done &= RemoteServer { host, password: server.password.clone() }.version().await.ok() == Some(major);
        }
        if is_done {
            return Ok(());
        }

        anyhow::ensure!(server.version().await? == major, "a peer of the former version has taken over");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
