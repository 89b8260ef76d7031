//! `flynn-host database`.

use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use flynn_recovery::{Abandonment, Promotion};

use super::cluster::{confirm, connect};
use super::{Outcome, print};

#[derive(Args)]
pub(super) struct Database {
    #[command(subcommand)]
    command: DatabaseCommand,
}

#[derive(Subcommand)]
enum DatabaseCommand {
    /// Make a surviving peer the primary, after the other peers are gone for good
    Promote {
        /// The server's name, as `flynn-host status` shows it
        server: String,
        /// The id of the peer's host
        host: String,
        /// Go on although this peer may be empty, or a better peer's host is up
        #[arg(long)]
        force: bool,
        /// Do not ask before the other peers are given up
        #[arg(short, long)]
        yes: bool,
    },
    /// Replace a shared server by an empty one, after all of its peers are gone for good
    GiveUp {
        /// The server's name, as `flynn-host status` shows it
        server: String,
        /// Go on although the host of a peer is up
        #[arg(long)]
        force: bool,
        /// Do not ask before its databases are given up
        #[arg(short, long)]
        yes: bool,
    },
}

impl Database {
    pub(super) async fn run(self) -> Outcome {
        match self.command {
            DatabaseCommand::Promote { server, host, force, yes } => promote(&server, &host, force, yes).await,
            DatabaseCommand::GiveUp { server, force, yes } => give_up(&server, force, yes).await,
        }
    }
}

async fn promote(server: &str, host: &str, force: bool, yes: bool) -> Outcome {
    let promotion = Promotion::plan(connect()?, server, host, force).await.context("nothing was changed")?;

    if promotion.may_lose_writes() {
        print(&format!("The peer on {host} may lack the latest writes of every database in {server}.\n"));
        for loss in promotion.losses().await.unwrap_or_default() {
            print(&format!("  {loss}\n"));
        }
    } else {
        print(&format!("The peer on {host} has every acknowledged write.\n"));
    }
    print("If the other peers are only cut off, do not go on: whatever they write meanwhile is lost.\n");
    if !yes {
        confirm(&format!("Continue with the peer on {host}?"))?;
    }

    let takes_writes = promotion.run(|step| print(&format!("{step}\n"))).await?;
    Ok(report_writes(server, takes_writes))
}

async fn give_up(server: &str, force: bool, yes: bool) -> Outcome {
    let abandonment = Abandonment::plan(connect()?, server, force).await.context("nothing was changed")?;
    let losses = abandonment.losses().await.context("nothing was changed")?;

    print(&format!("{server} starts again without any database. Its data is lost even if its hosts return.\n"));
    for loss in &losses {
        print(&format!("  {loss}\n"));
    }
    if !yes {
        confirm(&format!("Give up {server}?"))?;
    }

    let takes_writes = abandonment.run().await?;
    if !losses.is_empty() {
        print("To bring the last copy of a database back, type flynn -a APP resource restore RESOURCE --replace.\n");
    }
    Ok(report_writes(server, takes_writes))
}

fn report_writes(server: &str, takes_writes: bool) -> ExitCode {
    if takes_writes {
        print(&format!("{server} takes writes again.\n"));
        ExitCode::SUCCESS
    } else {
        print(&format!("{server} takes no writes yet; flynn-host status shows the reason.\n"));
        ExitCode::FAILURE
    }
}
