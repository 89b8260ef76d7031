//! `flynn-host recover`.

use std::process::ExitCode;

use anyhow::Context as _;
use clap::Args;
use flynn_recovery::Survivor;

use super::cluster::{confirm, connect};
use super::{Outcome, print};
use crate::daemon;

const UNKNOWN_LOSSES: &str =
    "This host's database does not run, so the apps that lose data can only be named afterwards.
Any app may lose its code, and its volumes on the lost hosts.
";

#[derive(Args)]
pub(super) struct Recover {
    /// Do not ask before the other hosts are given up
    #[arg(short, long)]
    yes: bool,
}

impl Recover {
    pub(super) async fn run(self) -> Outcome {
        let options = daemon::configured_options()?;
        let ip = if options.listen_ip.is_empty() { "127.0.0.1" } else { &options.listen_ip };
        let cluster = connect()?;
        let address = format!("{ip}:{}", options.http_port);
        let survivor = Survivor::inspect(&address, cluster).await.context("nothing was changed")?;

        if survivor.has_begun() {
            print("continuing an interrupted recovery\n");
        } else {
            self.explain_and_ask(&survivor).await?;
        }

        let recovered = survivor.recover(|step| print(&format!("{step}\n"))).await;
        let losses = recovered.context("the recovery is not complete; type this command again to continue")?;
        print(&format!("\n{} is now a cluster of one host.\n{losses}", survivor.id));
        print("Make a backup now. To survive failures again, add two hosts and type flynn cluster scale-out.\n");
        Ok(ExitCode::SUCCESS)
    }

    async fn explain_and_ask(&self, survivor: &Survivor) -> anyhow::Result<()> {
        print(&format!("This host, {}, has:\n", survivor.id));
        for line in survivor.describe_holdings().await? {
            print(&format!("  {line}\n"));
        }
        print(&survivor.losses().await.map_or_else(|_| UNKNOWN_LOSSES.to_owned(), |losses| losses.to_string()));

        let lost = Vec::from_iter(survivor.lost_hosts()).join(", ");
        print(&format!(
            "\nThese hosts are removed for good: {lost}. If they are only cut off from this host, do not go on:\n"
        ));
        print("they stop all their jobs when they reach it again, and the cluster lacks what they wrote meanwhile.\n");
        if self.yes { Ok(()) } else { confirm("Continue with this host alone?") }
    }
}
