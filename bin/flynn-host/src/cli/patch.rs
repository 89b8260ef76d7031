//! `flynn-host patch`. The daemons carry the patch out; this command starts and follows it.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::ensure;
use clap::Args;
use flynn_lifecycle::Lifecycle;
use flynn_lifecycle::{Outcome as PatchOutcome, Progress};

use super::cluster::{all_hosts, confirm, connect};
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
        if self.cancel {
            lifecycle.cancel_patch().await?;
            print("The patch is cancelled. flynn-host status shows whether a host still drains.\n");
            return Ok(ExitCode::SUCCESS);
        }

        let mut index = None;
        if lifecycle.roster().await?.running_patch().is_none() {
            let hosts = lifecycle.hosts_to_patch(&self.hosts).await?;
            if all_hosts(&cluster).await?.len() == 1 && !self.yes {
                confirm("This is the only host, so all apps pause if it reboots. Go on?")?;
            }
            index = lifecycle.start_patch(hosts, self.reboot).await?;
        }
        follow(&lifecycle, index.unwrap_or_default()).await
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
