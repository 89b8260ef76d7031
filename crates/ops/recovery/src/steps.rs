//! The steps from a host without a majority to a working cluster of one.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use axum::http::Method;
use flynn_controller_client::Client as Controller;
use flynn_types::controller::{JobState, Release};
use flynn_types::roster::Absence;
use flynn_types::sirenia::ClusterState;
use serde_json::json;
use tokio::time::Instant;

use crate::api::PATH;
use crate::lost_server::make_only_peer;
use crate::survivor::POSTGRES;
use crate::{Losses, Survivor};

const STEP_TIMEOUT: Duration = Duration::from_secs(300);
/// A promotion takes seconds. One broken instance must not keep the recovery from ending.
const INSTANCES_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);

impl Survivor {
    /// Passes the name of each step to `report`, and returns the data that was given up.
    pub async fn recover(&self, mut report: impl FnMut(&str)) -> anyhow::Result<Losses> {
        report("locking the lost hosts out");
        self.api.send(Method::POST, PATH).await?;
        retry(async || self.remove_lost_hosts().await).await?;

        report("making this host's database the only one");
        retry(async || self.promote_database(POSTGRES).await).await?;
        let instances = retry(async || self.surviving_instances().await).await?;
        for (service, _) in &instances {
            retry(async || self.promote_database(service).await).await?;
        }

        report("starting the platform");
        let cluster = &self.cluster;
        flynn_repair::fix(cluster, &flynn_repair::Fix { min_hosts: 1, dry_run: false, images: None }, &mut report)
            .await?;
        let controller = retry(async || Ok(cluster.controller().await?)).await?;

        report("giving up the data of the lost hosts");
        let losses = retry(async || self.losses().await).await?;
        retry(async || self.delete_files(&controller, &losses.files).await).await?;
        retry(async || self.give_up_peers(&controller, POSTGRES, POSTGRES).await).await?;
        for (service, kind) in &instances {
            retry(async || self.give_up_peers(&controller, service, kind).await).await?;
        }

        report("waiting until the cluster is healthy");
        retry(async || cluster.check_health().await.map_err(anyhow::Error::msg)).await?;
        for service in self.wait_for_instances(&instances).await {
            report(&format!("{service} takes no writes yet; flynn-host status shows the reason"));
        }

        self.api.send(Method::DELETE, PATH).await?;
        Ok(losses)
    }

    /// Waits until apps can use their databases, and returns the instances for which that takes too long.
    async fn wait_for_instances<'a>(&self, instances: &'a [(String, &'static str)]) -> Vec<&'a str> {
        let lifecycle = flynn_lifecycle::Lifecycle::new(self.cluster.clone());
        let deadline = Instant::now() + INSTANCES_TIMEOUT;

        let mut late = Vec::new();
        for (service, kind) in instances {
            while !lifecycle.takes_writes(service, kind).await.unwrap_or(false) {
                if Instant::now() >= deadline {
                    late.push(service.as_str());
                    break;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        late
    }

    async fn remove_lost_hosts(&self) -> anyhow::Result<()> {
        let lifecycle = flynn_lifecycle::Lifecycle::new(self.cluster.clone());
        let change = lifecycle.change_roster(|roster| {
            for (node, host) in &self.situation.lost_nodes {
                roster.absences.absent.insert(host.clone(), Absence::Removed);
                roster.absences.removed_nodes.insert(*node);
            }
            roster.patch = None;
        });
        change.await?;

        // No other host could take the jobs of a drain, and the monitor would wait for the others before each repair.
        self.host.undrain().await?;
        self.cluster
            .discoverd
            .document(flynn_repair::SERVICE)
            .update(|_| Some(json!({"enabled": true, "hosts": 1})))
            .await?;
        Ok(())
    }

    /// Returns the database instances that have a peer here. The others stay down, and the status names them.
    async fn surviving_instances(&self) -> anyhow::Result<Vec<(String, &'static str)>> {
        let mut surviving = Vec::new();
        for (service, kind) in
            flynn_lifecycle::Lifecycle::new(self.cluster.clone()).database_servers().await?.split_off(1)
        {
            let state = self.cluster.discoverd.document::<ClusterState>(&service).read().await?;
            if state.is_some_and(|state| self.own_peer(&state.value).is_some()) {
                surviving.push((service, kind));
            }
        }
        Ok(surviving)
    }

    async fn promote_database(&self, service: &str) -> anyhow::Result<()> {
        // A singleton that finds two other peers would take them for new hosts, and wait for them.
        let registered = self.cluster.discoverd.instances(service).await?;
        ensure!(registered.iter().all(|peer| self.runs(peer)), "peers of other hosts are still registered");

        let document = self.cluster.discoverd.document::<ClusterState>(service);
        let state = document.read().await?.context("the database has no state")?;
        if !state.value.singleton {
            let (_, peer) = self.own_peer(&state.value).context("the database's state has no peer on this host")?;
            make_only_peer(&self.cluster, service, (state.index, &state.value), peer).await?;
        }
        Ok(())
    }

    /// Files without content would fail every backup, and keep their apps from being pushed again.
    async fn delete_files(&self, controller: &Controller, files: &[String]) -> anyhow::Result<()> {
        let Release { env, .. } = controller.current_release("blobstore").await?;
        let key = env.get("BLOBSTORE_KEY").and_then(|keys| keys.split(',').next()).unwrap_or_default();
        let blobstore = self.cluster.discoverd.http("http://blobstore.discoverd").with_basic_auth(key);

        for name in files {
            let path =
                name.split('/').map(|part| flynn_http::path_segment(part).to_string()).collect::<Vec<_>>().join("/");
            match blobstore.send(Method::DELETE, &path).await {
                Err(err) if err.status() == Some(404) => {}
                deleted => deleted.with_context(|| format!("delete {name}"))?,
            }
        }
        Ok(())
    }

    /// Scales the database to one peer. `flynn cluster scale-out` later adds peers with new volumes.
    async fn give_up_peers(&self, controller: &Controller, service: &str, kind: &str) -> anyhow::Result<()> {
        // Until the scheduler has given up the lost peers, it might stop the survivor's instead.
        let mut peers = controller.jobs(service).await?;
        peers.retain(|job| job.kind == kind && matches!(job.state, Some(JobState::Starting | JobState::Up)));
        let [peer] = &peers[..] else { anyhow::bail!("the controller lists {} running peers", peers.len()) };
        ensure!(peer.host_id == self.id, "the controller lists a peer on {}", peer.host_id);

        let mut formation =
            controller.counts(service, &peer.release_id).await?.context("the database has no formation")?;
        if formation.processes.insert(kind.to_owned(), 1) != Some(1) {
            controller.force_formation(&formation).await?;
        }

        // A job that still waits for its lost volume would start here with a new one.
        let formation = controller.formation(service, &peer.release_id).await?.unwrap_or_default();
        ensure!(formation.pending_scale_request.is_none(), "the scheduler has not scaled the database yet");
        for volume in controller.app_volumes(service).await? {
            if self.lost_hosts().contains(volume.host_id.as_str()) && volume.decommissioned_at.is_none() {
                controller.decommission_volume(service, &volume.id).await?;
            }
        }
        Ok(())
    }
}

/// Each step depends on components that are still noticing the previous one.
pub(crate) async fn retry<T>(step: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        match step().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_DELAY).await,
            result => return result,
        }
    }
}
