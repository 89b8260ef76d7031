//! Brings back one database server whose peers are gone, in a cluster that still has its majority.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use flynn_cluster_client::{Cluster, Host};
use flynn_inventory::{Extent, Loss, Server, host_of, members};
use flynn_lifecycle::Lifecycle;
use flynn_types::discoverd::{Instance, ServiceMeta};
use flynn_types::engine::PLATFORM_SERVER;
use flynn_types::sirenia::{ClusterState, Role};
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::steps::retry;

/// The controller does not answer while the platform's own server takes no writes.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(10);
/// Even a busy host answers within this time.
const HOST_TIMEOUT: Duration = Duration::from_secs(5);
/// Includes the start of new peers. A large server needs longer, because its new sync first copies all data.
const WRITES_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A primary, its sync and an async, each on a host of its own.
const MIN_HOSTS_FOR_NEW_PEERS: usize = 3;

/// A server as discovery shows it.
struct Peers {
    server: Server,
    /// The index at which `state` was read.
    index: u64,
    /// Has no members if the server has no state.
    state: ClusterState,
    registered: Vec<Instance>,
}

/// A checked plan to make one peer the primary of a server that takes no writes.
pub struct Promotion {
    cluster: Cluster,
    peers: Peers,
    host: String,
}

/// A checked plan to replace a shared instance by an empty one.
pub struct Abandonment {
    cluster: Cluster,
    server: Server,
}

impl Peers {
    async fn observe(cluster: &Cluster, name: &str) -> anyhow::Result<Self> {
        let unknown = || anyhow!("there is no database server {name:?}: see flynn-host status");
        let server = Server::named(name).ok_or_else(unknown)?;

        let revision = cluster.discoverd.document::<Option<ClusterState>>(name).read().await?;
        let (index, state) = revision.map(|revision| (revision.index, revision.value)).unwrap_or_default();
        let registered = cluster.discoverd.instances(name).await?;
        Ok(Self { server, index, state: state.unwrap_or_default(), registered })
    }

    /// Returns the role and the present registration of each member that runs, those with the newest data first.
    fn survivors(&self) -> Vec<(Role, &Instance)> {
        let key = self.server.engine.id_key();
        let mut survivors = Vec::new();
        for (role, member) in members(&self.state) {
            // A peer that has just restarted is registered twice. The newer instance is the live one.
            let running = self.registered.iter().filter(|peer| key.same(peer, member)).max_by_key(|peer| peer.index);
            survivors.extend(running.map(|peer| (role, peer)));
        }
        survivors
    }

    /// Returns the peer on this host, or the reason why promoting it would lose data for nothing.
    fn candidate(&self, host: &str) -> anyhow::Result<&Instance> {
        let name = &self.server.name;
        let survivors = self.survivors();
        let Some((best_role, best)) = survivors.first() else {
            bail!("no peer of {name} runs with its data: start the hosts of its peers, or see flynn-host status");
        };
        ensure!(!self.state.singleton, "the peer on {} is the only peer of {name} already", host_of(best));

        let has_writer = matches!(best_role, Role::Primary | Role::Sync);
        ensure!(
            !has_writer || survivors.len() == 1,
            "{name} still has its {best_role} and another peer, which continue by themselves: see flynn -a {name} log"
        );

        let chosen = survivors.iter().find(|(_, peer)| host_of(peer) == host);
        let (_, peer) = chosen.with_context(|| {
            format!("no peer of {name} runs with its data on {host}, but the {best_role} runs on {}", host_of(best))
        })?;
        Ok(peer)
    }

    /// Fails unless the server can be given up without losing data that is still within reach.
    fn check_lost(&self) -> anyhow::Result<()> {
        let name = &self.server.name;
        ensure!(
            name != PLATFORM_SERVER,
            "the cluster cannot work without {name}: use flynn-host bootstrap --from-backup"
        );
        ensure!(
            !self.server.is_dedicated,
            "{name} belongs to one resource: type flynn resource restore --replace for its app, and remove the old resource"
        );
        if let Some((role, peer)) = self.survivors().first() {
            bail!("the {role} of {name} still runs with its data on {}: see flynn-host status", host_of(peer));
        }
        Ok(())
    }
}

impl Promotion {
    pub async fn plan(cluster: Cluster, name: &str, host: &str) -> anyhow::Result<Self> {
        let peers = Peers::observe(&cluster, name).await?;
        peers.candidate(host)?;
        Ok(Self { cluster, peers, host: host.to_owned() })
    }

    /// Whether the peer may lack writes that the server has acknowledged.
    pub fn may_lose_writes(&self) -> bool {
        let server = Server::of_state(&self.peers.server.name, &self.peers.state);
        server.is_none_or(|server| server.extent(|host| host != self.host).is_some())
    }

    /// Returns `None` while the controller does not answer.
    pub async fn losses(&self) -> Option<Vec<Loss>> {
        list_losses(&self.cluster, &self.peers.server.name, Extent::NewestWrites).await.ok()
    }

    /// Passes the name of each step to `report`. Returns whether the server takes writes by now.
    pub async fn run(&self, mut report: impl FnMut(&str)) -> anyhow::Result<bool> {
        let name = &self.peers.server.name;

        // A missing peer may have returned while the operator was reading.
        let current = Peers::observe(&self.cluster, name).await?;
        let is_unchanged =
            current.index == self.peers.index && current.survivors().len() == self.peers.survivors().len();
        ensure!(is_unchanged, "nothing was changed, because the peers of {name} have changed: see flynn-host status");

        report(&format!("making the peer on {} the primary of {name}", self.host));
        make_only_peer(&self.cluster, name, (current.index, &current.state), current.candidate(&self.host)?).await?;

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
    pub async fn plan(cluster: Cluster, name: &str) -> anyhow::Result<Self> {
        let peers = Peers::observe(&cluster, name).await?;
        peers.check_lost()?;
        Ok(Self { cluster, server: peers.server })
    }

    pub async fn losses(&self) -> anyhow::Result<Vec<Loss>> {
        list_losses(&self.cluster, &self.server.name, Extent::Everything).await
    }

    /// Returns whether the new server takes writes by now. The controller checks again that no peer has returned.
    pub async fn run(&self) -> anyhow::Result<bool> {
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

/// A dead host stays registered for some seconds longer than its peers do, so this asks each host.
async fn responding_hosts(cluster: &Cluster) -> anyhow::Result<Vec<Host>> {
    let probes = cluster.hosts().await?.into_iter().map(async |host| {
        tokio::time::timeout(HOST_TIMEOUT, host.client.status()).await.ok()?.ok()?;
        Some(host)
    });
    Ok(join_all(probes).await.into_iter().flatten().collect())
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

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(host: char, id: char) -> Instance {
        let meta = [("FLYNN_JOB_ID".to_owned(), format!("{host}-1")), ("POSTGRES_ID".to_owned(), id.to_string())];
        Instance::new("tcp", "10.0.0.1:5432", meta.into())
    }

    /// The primary was on `a`, the sync on `b`, and the asyncs on `c` and `d`.
    fn peers(name: &str, running: &str) -> Peers {
        let [primary, sync, first, second] = ['a', 'b', 'c', 'd'].map(|host| peer(host, host));
        let state = ClusterState {
            primary: Some(primary),
            sync: Some(sync),
            asyncs: vec![first, second],
            ..ClusterState::default()
        };
        let registered = running.chars().map(|host| peer(host, host)).collect();
        Peers { server: Server::named(name).unwrap(), index: 1, state, registered }
    }

    #[test]
    fn an_operator_promotes_only_a_peer_that_no_better_one_makes_needless() {
        for (running, host, refusal) in [
            ("c", "c", ""),
            ("cd", "d", ""),
            ("a", "a", ""),
            ("b", "b", ""),
            ("abcd", "c", "still has its primary and another peer"),
            ("bc", "c", "still has its sync and another peer"),
            ("c", "a", "but the async runs on c"),
            ("", "c", "no peer of flynn-postgres-17 runs"),
        ] {
            let outcome = peers("flynn-postgres-17", running).candidate(host).map(|peer| host_of(peer).to_owned());
            match outcome {
                Ok(chosen) => assert_eq!((chosen.as_str(), refusal), (host, "")),
                Err(err) => assert!(!refusal.is_empty() && err.to_string().contains(refusal), "{running}: {err}"),
            }
        }
    }

    #[test]
    fn a_peer_on_an_empty_volume_is_not_promoted_and_prevents_no_new_start() {
        let mut peers = peers("flynn-postgres-17", "");
        peers.registered.push(peer('a', 'x'));

        assert!(peers.candidate("a").is_err());
        peers.check_lost().unwrap();
    }

    #[test]
    fn an_operator_gives_up_only_a_shared_instance_without_survivors() {
        for (name, running, refusal) in [
            ("flynn-postgres-17", "d", "still runs with its data on d"),
            ("flynn-postgres-17-0000000a", "", "flynn resource restore --replace"),
            ("postgres", "", "--from-backup"),
        ] {
            assert!(peers(name, running).check_lost().unwrap_err().to_string().contains(refusal), "{name}");
        }
    }
}
