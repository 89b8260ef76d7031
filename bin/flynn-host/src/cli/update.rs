//! `flynn-host update`. The daemons carry the update out; this command starts and follows it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::Args;
use flynn_cluster_client::Cluster;
use flynn_lifecycle::Lifecycle;
use flynn_membership::api::OUTSIDE_CALLERS_PATH;
use flynn_release::Version;
use flynn_update::State;

use super::cluster::{all_hosts, connect};
use super::download::{ReleaseOptions, Request, download, read_usage};
use super::{Outcome, print};
use crate::daemon;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const HEALTH_TIMEOUT: Duration = Duration::from_mins(1);

/// Update all hosts and system apps, one at a time. The cluster goes on if this command is interrupted; run it again to watch
#[derive(Args)]
pub(super) struct Update {
    #[command(flatten)]
    release: ReleaseOptions,
}

impl Update {
    pub(super) async fn run(self) -> Outcome {
        let cluster = connect()?;
        let document = State::document(&cluster);
        let revision = document.read().await.context("ask discoverd")?;
        let (mut index, state) = revision.map_or_else(Default::default, |it| (it.index, it.value));
        if let Some(running) = state.running() {
            let is_other =
                matches!(self.release.version, Some(Request::Exactly(version)) if version != running.version);
            ensure!(!is_other, "the update to {} is still running: watch it with flynn-host update", running.version);
            print(&format!("The update to {} is running.\n", running.version));
        } else {
            let roster = Lifecycle::new(connect()?).roster().await?;
            ensure!(roster.running_patch().is_none(), "a patch is running: see flynn-host patch");
            let Some(version) = self.prepare(&cluster, &state).await? else { return Ok(ExitCode::SUCCESS) };
            let state = State { update: Some(flynn_update::Update::to(version)), ..state };
            let started = document.compare_and_set(index, state).await;
            index = started.context("start the update; another one may have started meanwhile")?.index;
        }
        tokio::select! {
            outcome = follow(&cluster, index) => outcome,
            outcome = list_outside_callers() => outcome,
        }
    }

    /// Checks the cluster and downloads the release. Returns `None` if there is nothing to do.
    async fn prepare(&self, cluster: &Cluster, state: &State) -> anyhow::Result<Option<Version>> {
        let unchanged = |reason: String| anyhow!("nothing was updated: {reason}");
        wait_until_healthy(cluster).await.map_err(unchanged)?;
        let store = daemon::store(&daemon::configured_options()?)?;
        let (repository, version) = self.release.resolve(&store).await?;
        if !state.needs_update(cluster, version, self.release.version.is_some()).await.map_err(unchanged)? {
            let reason = if store.pinned()?.is_some() { ", to which this host is pinned" } else { "" };
            print(&format!("The cluster already runs {version}{reason}.\n"));
            return Ok(None);
        }
        Lifecycle::new(cluster.clone()).check_databases_can_be_updated().await.context("nothing was updated")?;

        download(&store, &repository, version, read_usage(cluster).await?).await?;
        Ok(Some(version))
    }
}

/// Fails with the last reason. On a busy server, a healthy component may miss a probe, so one failure does not count.
async fn wait_until_healthy(cluster: &Cluster) -> Result<(), String> {
    let deadline = Instant::now() + HEALTH_TIMEOUT;
    let mut shown = String::new();
    loop {
        match cluster.check_health().await {
            Err(reason) if Instant::now() < deadline => {
                if reason != shown {
                    print(&format!("waiting: {reason}\n"));
                    shown = reason;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            result => return result,
        }
    }
}

/// Prints the steps from the document's revision `index` on, until the update ends.
async fn follow(cluster: &Cluster, index: u64) -> Outcome {
    let mut revisions = State::document(cluster).watch();
    let mut shown = [String::new(), String::new(), String::new()];
    loop {
        let revision = revisions.next().await?;
        let Some(update) = revision.value.update.filter(|_| revision.index >= index) else { continue };
        match (update.is_finished, &update.failure) {
            (true, Some(reason)) => bail!("the update to {} failed and was undone: {reason}", update.version),
            (true, None) => {
                print(&format!("The cluster runs {}.\n", update.version));
                return Ok(ExitCode::SUCCESS);
            }
            (false, _) => {}
        }
        let failure = update.failure.map(|reason| format!("returning to the old version: {reason}"));
        let error = update.last_error.map(|err| format!("  failed: {err}"));
        for (shown, line) in
            shown.iter_mut().zip([failure, Some(update.progress), error].map(Option::unwrap_or_default))
        {
            if *shown != line && !line.is_empty() {
                print(&format!("{line}\n"));
            }
            *shown = line;
        }
    }
}

/// Prints the addresses that lose their access if the cluster gets its secret after the update. Daemons of earlier releases
/// record none, so they appear in the course of the update.
async fn list_outside_callers() -> Outcome {
    let (cluster, mut shown) = (connect()?, BTreeSet::new());
    loop {
        for host in all_hosts(&cluster).await.unwrap_or_default() {
            let callers: Vec<IpAddr> = host.api.get_json(OUTSIDE_CALLERS_PATH).await.unwrap_or_default();
            for caller in callers.into_iter().filter(|caller| shown.insert((host.id.clone(), *caller))) {
                print(&format!(
                    "{caller} uses the ports of host {}, which close after the update. To keep its access, type there: \
                     flynn-host allow {caller}\n",
                    host.id
                ));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
