//! `flynn-host drain`. The daemons carry the drain out; this command starts and follows it.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use flynn_lifecycle::Lifecycle;
use flynn_lifecycle::Outcome as DrainOutcome;

use super::cluster::{connect, named_host};
use super::{Outcome, print};

/// The leading daemon reports a first step much sooner, unless it cannot observe the cluster.
const FIRST_STEP_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Args)]
pub(super) struct Drain {
    /// The host's id, as `flynn-host list` shows it
    host: String,
    /// Let the host take jobs again
    #[arg(long)]
    undo: bool,
}

impl Drain {
    pub(super) async fn run(self) -> Outcome {
        let cluster = connect()?;
        let (id, host) = (&self.host, named_host(&cluster, &self.host).await?.client);
        if self.undo {
            host.undrain().await?;
            print(&format!("{id} takes jobs again\n"));
            return Ok(ExitCode::SUCCESS);
        }
        let lifecycle = Lifecycle::new(cluster.clone());
        let started = lifecycle.start_drain(id, "flynn-host drain").await;
        let (handover, index) = started.with_context(|| format!("the drain of {id} was not started"))?;
        if let Some(handover) = handover {
            print(&format!("{handover}\n"));
        }

        let mut revisions = lifecycle.document().watch();
        let mut shown = String::new();
        loop {
            let Ok(revision) = tokio::time::timeout(FIRST_STEP_TIMEOUT, revisions.next()).await else {
                if shown.is_empty() {
                    print("waiting: the controller does not respond\n");
                }
                continue;
            };
            let mut revision = revision?;
            let Some(progress) = revision.value.drains.remove(id).filter(|_| revision.index >= index) else {
                if !shown.is_empty() && !host.status().await.is_ok_and(|status| status.draining) {
                    bail!("the drain of {id} was undone");
                }
                continue;
            };
            if matches!(progress.outcome, DrainOutcome::Blocked | DrainOutcome::Failed) {
                bail!("{}\n{id} takes no new jobs; flynn-host drain --undo {id} ends that", progress.text);
            }
            if progress.text != shown {
                print(&format!("{}\n", progress.text));
            }
            if progress.outcome == DrainOutcome::Done {
                return Ok(ExitCode::SUCCESS);
            }
            shown = progress.text;
        }
    }
}
