//! `flynn-host remove`.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use flynn_lifecycle::Lifecycle;
use flynn_lifecycle::Removal;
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
    fn check(&self, removal: &Removal) -> anyhow::Result<()> {
        let id = &self.host;
        ensure!(removal.remaining_hosts > 0, "{id} is the last host");
        if let Some(shortage) = &removal.shortage {
            bail!("{id} cannot be removed, because {shortage}");
        }
        if let Some(obstacle) = &removal.obstacle {
            bail!("{id} is running, and cannot be removed yet ({obstacle}): type flynn-host drain {id}");
        }
        ensure!(removal.is_running || self.force, "{id} is down: start and drain it, or add --force");
        Ok(())
    }

    pub(super) async fn run(self) -> Outcome {
        let id = &self.host;
        let cluster = connect()?;
        let lifecycle = Lifecycle::new(cluster.clone());
        let is_registered = async || anyhow::Ok(cluster.hosts().await?.iter().any(|host| host.id.as_str() == id));
        let absences = lifecycle.roster().await?.absences;
        ensure!(
            absences.absent.contains_key(id) || is_registered().await?,
            "unknown host {id:?}: see flynn-host status"
        );
        let removal = lifecycle
            .removal(id)
            .await
            .context("nothing was changed, because the cluster does not respond; see flynn-host status")?;
        if !absences.is_removed(id) {
            self.check(&removal)?;
            let files = lifecycle.single_copies(id).await.context("ask the blob store")?.remove(id);
            let files = files.map(|count| format!("{count} files of the blob store, unless its disk comes back"));
            let losses: String = removal.losses.iter().chain(&files).map(|loss| format!("  {loss}\n")).collect();
            if !losses.is_empty() {
                print(&format!("Only {id} has this data. Jobs that used a volume start with an empty one.\n{losses}"));
                if !self.yes {
                    confirm(&format!("Remove {id}?"))?;
                }
            }

            // Another command may have taken a host away while the operator was reading.
            let begin = async {
                let current = lifecycle.removal(id).await?;
                self.check(&current)?;
                if let Some(loss) = current.losses.iter().find(|loss| !removal.losses.contains(loss)) {
                    bail!("nothing was changed, because the list has changed ({loss}): type the command again");
                }
                lifecycle
                    .change_roster(|roster| roster.absences.absent.extend([(id.clone(), Absence::Removing)]))
                    .await?;
                anyhow::Ok(())
            };
            lifecycle.exclusively(begin).await??;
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
