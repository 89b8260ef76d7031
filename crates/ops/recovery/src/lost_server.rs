//! Brings back one database server whose peers are gone, in a cluster that still has its majority.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use flynn_cluster_client::{Cluster, Host};
use flynn_inventory::{Extent, Loss, PeerData, Server};
use flynn_lifecycle::Lifecycle;
use flynn_types::discoverd::{Instance, ServiceMeta};
use flynn_types::sirenia::ClusterState;
use tokio::time::Instant;

use crate::remains::{Remains, responding_hosts};
use crate::steps::retry;

/// The controller does not answer while the platform's own server takes no writes.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(10);
/// Includes the start of new peers. A large server needs longer, because its new sync first copies all data.
const WRITES_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A primary, its sync and an async, each on a host of its own.
const MIN_HOSTS_FOR_NEW_PEERS: usize = 3;

/// A checked plan to make one peer the primary of a server that takes no writes.
pub struct Promotion {
    cluster: Cluster,
    peers: Remains,
    host: String,
    data: PeerData,
    force: bool,
}

/// A checked plan to replace a shared instance by an empty one.
pub struct Abandonment {
    cluster: Cluster,
    server: Server,
    force: bool,
}

impl Promotion {
    /// With `force`, a peer may be promoted although it may be empty, or although a better peer may come back.
    pub async fn plan(cluster: Cluster, name: &str, host: &str, force: bool) -> anyhow::Result<Self> {
        let peers = Remains::observe(&cluster, name).await?;
        let data = peers.candidate(host, force)?.data;
        Ok(Self { cluster, peers, host: host.to_owned(), data, force })
    }

    /// Whether the peer may lack writes that the server has acknowledged.
    pub fn may_lose_writes(&self) -> bool {
        let server = Server::of_state(&self.peers.server.name, &self.peers.state);
        self.data != PeerData::Current || server.is_none_or(|server| server.extent(|host| host != self.host).is_some())
    }

    /// Returns `None` while the controller does not answer.
    pub async fn losses(&self) -> Option<Vec<Loss>> {
        list_losses(&self.cluster, &self.peers.server.name, Extent::NewestWrites).await.ok()
    }

    /// Passes the name of each step to `report`. Returns whether the server takes writes by now.
    pub async fn run(&self, mut report: impl FnMut(&str)) -> anyhow::Result<bool> {
        let name = &self.peers.server.name;

        // A missing peer may have returned while the operator was reading.
        let current = Remains::observe(&self.cluster, name).await?;
        let chosen = current.candidate(&self.host, self.force).context("nothing was changed")?;
        let is_unchanged = current.index == self.peers.index && chosen.data == self.data;
        ensure!(is_unchanged, "nothing was changed, because the peers of {name} have changed: see flynn-host status");

        report(&format!("making the peer on {} the primary of {name}", self.host));
        make_only_peer(&self.cluster, name, (current.index, &current.state), &chosen.instance).await?;

        // If this command ends here, the daemons replace those peers once their hosts are lost or removed.
        let hosts = responding_hosts(&self.cluster).await?;
        if hosts.iter().filter(|host| !host.is_draining() && !host.is_closed()).count() >= MIN_HOSTS_FOR_NEW_PEERS {
            report("replacing the peers of the hosts that are down");
            retry(async || self.give_up_volumes_outside(&hosts).await).await?;
        }
        Ok(wait_for_writes(&self.cluster, &self.peers.server).await)
    }

    /// The scheduler then starts their peers on other hosts, with new volumes.
    async fn give_up_volumes_outside(&self, hosts: &[Host]) -> anyhow::Result<()> {
        let name = &self.peers.server.name;
        let controller = self.cluster.controller().await?;

        for volume in controller.app_volumes(name).await? {
            let is_absent = volume.host_id != self.host && hosts.iter().all(|host| host.id.as_str() != volume.host_id);
            if is_absent && volume.decommissioned_at.is_none() {
                controller.decommission_volume(name, &volume.id).await?;
            }
        }
        Ok(())
    }
}

impl Abandonment {
    /// With `force`, the peers on hosts that are up are given up too, unless their databases run.
    pub async fn plan(cluster: Cluster, name: &str, force: bool) -> anyhow::Result<Self> {
        let peers = Remains::observe(&cluster, name).await?;
        peers.check_lost(force)?;
        Ok(Self { cluster, server: peers.server, force })
    }

    pub async fn losses(&self) -> anyhow::Result<Vec<Loss>> {
        list_losses(&self.cluster, &self.server.name, Extent::Everything).await
    }

    /// Returns whether the new server takes writes by now.
    pub async fn run(&self) -> anyhow::Result<bool> {
        // A host may have returned while the operator was reading.
        let current = Remains::observe(&self.cluster, &self.server.name).await?;
        current.check_lost(self.force).context("nothing was changed")?;

        match self.cluster.controller().await?.give_up_instance(&self.server.name).await {
            Err(err) if err.is_not_found() => bail!("the controller cannot do this yet: finish the update first"),
            result => result?,
        }
        Ok(wait_for_writes(&self.cluster, &self.server).await)
    }
}

/// Declares a generation in which `peer` is a singleton. Fails if the state has changed since it was read at this index.
pub(crate) async fn make_only_peer(
    cluster: &Cluster,
    service: &str,
    (index, state): (u64, &ClusterState),
    peer: &Instance,
) -> anyhow::Result<()> {
    let alone = flynn_sirenia::continue_alone(state, peer.clone(), chrono::Utc::now().into());

    // Clients find the primary as the service's leader. A peer appoints itself only when it changes the state.
    let data = Some(serde_json::value::to_raw_value(&alone)?);
    cluster.discoverd.set_meta(service, &ServiceMeta { data, index, leader_id: peer.id.clone() }).await?;
    Ok(())
}

/// A copy on a host that is down does not count.
async fn list_losses(cluster: &Cluster, name: &str, extent: Extent) -> anyhow::Result<Vec<Loss>> {
    let lifecycle = Lifecycle::new(cluster.clone());
    let inventory = tokio::time::timeout(INVENTORY_TIMEOUT, lifecycle.inventory()).await;
    let inventory = inventory.context("the controller does not answer")??;
    let server = inventory.server(name).with_context(|| format!("there is no database server {name}"))?;

    let hosts = responding_hosts(cluster).await?;
    Ok(inventory.losses_in(server, extent, &|id| hosts.iter().all(|host| host.id.as_str() != id)))
}

/// Returns whether the server takes writes in time.
async fn wait_for_writes(cluster: &Cluster, server: &Server) -> bool {
    let lifecycle = Lifecycle::new(cluster.clone());
    let deadline = Instant::now() + WRITES_TIMEOUT;
    while !lifecycle.takes_writes(&server.name, server.engine.process).await.unwrap_or(false) {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    true
}
