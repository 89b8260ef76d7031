//! `flynn-host remove`.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use flynn_lifecycle::{Lifecycle, LifecycleError, check_removal};
use flynn_types::maintenance::NewRemoval;
use flynn_types::roster::Absence;

use super::cluster::{confirm, connect};
use super::{Outcome, print};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A cluster with fewer hosts survives no failure.
const MIN_HOSTS: usize = 3;

#[derive(Args)]
pub(super) struct Remove {
    /// The host's id, as `flynn-host status` shows it
    host: String,
    /// Remove a host that is down
    #[arg(long)]
    force: bool,
    /// Do not ask before data is lost
    #[arg(short, long)]
    yes: bool,
}

impl Remove {
    pub(super) async fn run(self) -> Outcome {
        let id = &self.host;
        let cluster = connect()?;
        let lifecycle = Lifecycle::new(cluster.clone());
        let is_registered = async || anyhow::Ok(cluster.hosts().await?.iter().any(|host| host.id.as_str() == id));
        let removal = match lifecycle.preview_removal(id).await {
            Err(LifecycleError::Refused(reason)) => bail!(reason),
            preview => {
                preview.context("nothing was changed, because the cluster does not respond; see flynn-host status")?
            }
        };

        if !lifecycle.roster().await?.absences.is_removed(id) {
            check_removal(id, &removal, self.force)?;
            let losses: String = removal.losses.iter().map(|loss| format!("  {loss}\n")).collect();
            if !losses.is_empty() {
                print(&format!("Only {id} has this data. Jobs that used a volume start with an empty one.\n{losses}"));
                if !self.yes {
                    confirm(&format!("Remove {id}?"))?;
                }
            }

            let request = NewRemoval { force: self.force, accepted_losses: removal.losses.clone() };
            lifecycle.start_removal(id, &request).await?;
        }

        print(&format!("removing {id}\n"));
        while lifecycle.roster().await?.absences.absent.get(id) == Some(&Absence::Removing) || is_registered().await? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if removal.remaining_hosts > 1 {
            wait_for_second_copies(&lifecycle, id).await;
        }
        print(&format!("{id} is removed. Its disk keeps its volumes; flynn-host init there lets it join again.\n"));
        if removal.has_newest_backups {
            print(&format!("warning: {id} had the newest backup of some data; type flynn backup run\n"));
        }
        if removal.remaining_hosts < MIN_HOSTS {
            print(&format!(
                "warning: with {} hosts left, the cluster survives no failure; add one\n",
                removal.remaining_hosts
            ));
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Waits until the next removal or failure can lose no file.
async fn wait_for_second_copies(lifecycle: &Lifecycle, removed: &str) {
    let mut shown = None;
    loop {
        let counts = lifecycle.single_copies(removed).await.ok();
        let left = counts
            .map(|counts| counts.iter().filter(|(host, _)| *host != removed).map(|(_, count)| count).sum::<u64>());
        match left {
            Some(0) => return,
            Some(count) if left != shown => print(&format!("waiting: {count} files need a second copy\n")),
            _ => {}
        }
        shown = left.or(shown);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
