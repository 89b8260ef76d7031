//! `flynn-host patch`. The daemons carry the patch out; this command starts and follows it.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{bail, ensure};
use clap::Args;
use flynn_cluster_client::Cluster;
use flynn_lifecycle::Lifecycle;
use flynn_lifecycle::{Outcome as PatchOutcome, Progress};

use super::cluster::{all_hosts, confirm, connect, named_host};
use super::{Outcome, print};

#[derive(Args)]
pub(super) struct Patch {
    /// Only these hosts
    hosts: Vec<String>,
    /// Reboot even if the updates do not ask for it
    #[arg(long)]
    reboot: bool,
    /// Do not ask before the apps of a single host pause
    #[arg(short, long)]
    yes: bool,
    /// End the running patch where it is
    #[arg(long, conflicts_with_all = ["hosts", "reboot"])]
    cancel: bool,
}

impl Patch {
    pub(super) async fn run(self) -> Outcome {
        let cluster = connect()?;
        let lifecycle = Lifecycle::new(cluster.clone());
        let is_running = lifecycle.roster().await?.running_patch().is_some();
        if self.cancel {
            ensure!(is_running, "no patch is running");
            let progress = Progress { text: "the patch was cancelled".to_owned(), outcome: PatchOutcome::Failed };
            lifecycle
                .change_roster(|roster| roster.patch.iter_mut().for_each(|patch| patch.progress = progress.clone()))
                .await?;
            print("The patch is cancelled. flynn-host status shows whether a host still drains.\n");
            return Ok(ExitCode::SUCCESS);
        }
        let mut index = None;
        if !is_running {
            let patch = flynn_lifecycle::Patch::of(self.choose_hosts(&cluster).await?, self.reboot);
            let start = |roster: &mut flynn_lifecycle::Roster| {
                if roster.running_patch().is_none() {
                    roster.patch = Some(patch.clone());
                }
            };
            index = lifecycle.change_roster(start).await?;
        }
        follow(&lifecycle, index.unwrap_or_default()).await
    }

    async fn choose_hosts(&self, cluster: &Cluster) -> anyhow::Result<Vec<String>> {
        ensure!(cluster.running_update().await?.is_none(), "an update is running: see flynn-host update");
        let all = all_hosts(cluster).await?;
        if let Some(host) = all.iter().find(|host| host.is_draining()) {
            bail!("{0} drains: remove it, or type flynn-host drain --undo {0}", host.id);
        }
        for id in &self.hosts {
            named_host(cluster, id).await?;
        }
        if all.len() == 1 && !self.yes {
            confirm("This is the only host, so all apps pause if it reboots. Go on?")?;
        }
        Ok(all
            .into_iter()
            .map(|host| host.id.to_string())
            .filter(|id| self.hosts.is_empty() || self.hosts.contains(id))
            .collect())
    }
}

/// Prints the steps from the roster's revision `index` on, until the patch ends.
async fn follow(lifecycle: &Lifecycle, index: u64) -> Outcome {
    let mut revisions = lifecycle.document().watch();
    let mut shown = BTreeSet::new();
    loop {
        let revision = revisions.next().await?;
        let Some(patch) = revision.value.patch.filter(|_| revision.index >= index) else { continue };
        let Progress { text, outcome } = patch.progress;
        ensure!(outcome != PatchOutcome::Failed, "{text}");
        let drains = revision.value.drains.into_values().map(|progress| format!("  {}", progress.text));
        let lines: Vec<_> = [text].into_iter().chain(drains).filter(|line| !line.is_empty()).collect();
        lines.iter().filter(|line| !shown.contains(*line)).for_each(|line| print(&format!("{line}\n")));
        if outcome == PatchOutcome::Done {
            return Ok(ExitCode::SUCCESS);
        }
        shown = lines.into_iter().collect();
    }
}
