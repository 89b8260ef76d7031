//! Starts clusters and waits until their hosts agree.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use flynn_harness::{Cluster, ClusterOptions, Host, wait_until};
use flynn_types::id::HostId;

use crate::{Node, SETTLE_TIMEOUT, block_on};

const LEADER_FOUND: &str = r#"msg="the cluster has a leader""#;
const LEADER_LOST: &str = r#"msg="no leader is known""#;

/// Starts a cluster and waits until all hosts have their network and agree on the Raft leader.
pub fn cluster(options: ClusterOptions) -> anyhow::Result<Cluster> {
    let voters = options.hosts.min(3);
    let cluster = Cluster::up(options)?;
    let ready = wait_until_networked(&cluster, SETTLE_TIMEOUT)
        .and_then(|()| wait_until_formed(&cluster, voters, SETTLE_TIMEOUT));
    match ready {
        Ok(()) => Ok(cluster),
        Err(err) => Err(err.context(cluster.logs())),
    }
}

/// Waits until every running host has its network and discovery, and shows all of them as registered.
pub fn wait_until_networked(cluster: &Cluster, limit: Duration) -> anyhow::Result<()> {
    for host in cluster.hosts().filter(|host| host.is_up()) {
        wait_until(limit, &format!("{} has its network", host.id()), || match Node::of(host).status() {
            Ok(status) if status.network.is_some() && status.discoverd.is_some() => Ok(()),
            Ok(status) => Err(format!("network {:?}, discoverd {:?}", status.network, status.discoverd)),
            Err(err) => Err(err.to_string()),
        })?;
    }
    for host in cluster.hosts().filter(|host| host.is_up()) {
        wait_until(limit, &format!("{} knows all hosts", host.id()), || {
            let instances =
                block_on(Node::of(host).discoverd().instances("flynn-host")).map_err(|err| err.to_string())?;
            let is_registered =
                |host: &Host<'_>| addresses_of(*host, 1113).any(|addr| instances.iter().any(|it| it.addr == addr));
            let absent = cluster.hosts().filter(|host| host.is_up() && !is_registered(host));
            let missing: Vec<_> = absent.map(|host| host.id()).collect();
            if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?} are missing")) }
        })?;
    }
    Ok(())
}

/// Returns the addresses that a host's daemon may have chosen.
fn addresses_of(host: Host<'_>, port: u16) -> impl Iterator<Item = String> + use<> {
    std::iter::once(host.ip()).chain(host.public_ip()).map(move |ip| format!("{ip}:{port}"))
}

/// The consensus leader and members that a host knows.
fn consensus(node: Node<'_>) -> Result<(String, Vec<String>), String> {
    let client = node.discoverd().with_retry_timeout(Duration::ZERO);
    block_on(async {
        let leader = client.raft_leader().await.map_err(|err| format!("{}: leader: {err}", node.host.id()))?;
        let mut peers = client.raft_peers().await.map_err(|err| format!("{}: peers: {err}", node.host.id()))?;
        peers.sort();
        Ok((leader, peers))
    })
}

/// Address of the consensus leader that a host knows.
pub fn raft_leader(node: Node<'_>) -> Result<String, String> {
    consensus(node).map(|(leader, _)| leader)
}

fn daemon_log(host: Host<'_>) -> String {
    std::fs::read_to_string(host.dir().join("log/flynn-host.log")).unwrap_or_default()
}

/// Waits until no host is a candidate. This reads the logs, because a candidate's API names the leader of the other hosts.
pub fn wait_until_elections_end(cluster: &Cluster, limit: Duration) -> anyhow::Result<()> {
    wait_until(limit, "every host follows a leader", || {
        for host in cluster.hosts() {
            let log = daemon_log(host);
            if log.rfind(LEADER_FOUND) <= log.rfind(LEADER_LOST) {
                return Err(format!("{} has none", host.id()));
            }
        }
        Ok(())
    })
}

/// Returns the Raft terms that had a leader, according to the daemons' logs.
pub fn elections(cluster: &Cluster) -> BTreeSet<u64> {
    let logs = cluster.hosts().map(daemon_log);
    let term = |line: &str| {
        let led = line.contains(LEADER_FOUND) && line.contains(" leads=true ");
        let term = line.split(" term=").nth(1)?.split_whitespace().next()?;
        if led { term.parse().ok() } else { None }
    };
    logs.flat_map(|log| log.lines().filter_map(term).collect::<Vec<_>>()).collect()
}

/// Waits until every running host knows the same leader and this many members, all of them running.
pub fn wait_until_formed(cluster: &Cluster, voters: usize, limit: Duration) -> anyhow::Result<()> {
    wait_until(limit, &format!("all hosts agree on a leader of {voters}"), || {
        let up: Vec<Node<'_>> = cluster.hosts().filter(|host| host.is_up()).map(Node::of).collect();
        let views = up.iter().map(|node| consensus(*node)).collect::<Result<Vec<_>, _>>()?;
        let running: Vec<String> = up.iter().flat_map(|node| addresses_of(node.host, 1111)).collect();
        let same = views.windows(2).all(|pair| pair[0] == pair[1]);
        let healthy = views.iter().all(|(leader, peers)| {
            let is_running = |peer: &String| running.contains(&peer.trim_start_matches("http://").to_owned());
            peers.len() == voters && peers.iter().all(is_running) && is_running(leader)
        });
        if same && healthy { Ok(()) } else { Err(format!("{views:?}")) }
    })
}

/// Every host's subnet as the cluster's lease document has it.
pub fn subnets(node: Node<'_>) -> anyhow::Result<BTreeMap<HostId, String>> {
    let meta = block_on(node.discoverd().meta("flannel"))?;
    let text = meta.and_then(|meta| meta.data).map_or_else(|| "{}".to_owned(), |data| data.get().to_owned());
    let document: serde_json::Value = serde_json::from_str(&text)?;
    let subnets = document["subnets"].as_object().cloned().unwrap_or_default();
    let owned =
        subnets.into_iter().filter_map(|(subnet, entry)| Some((entry["HostID"].as_str()?.parse().ok()?, subnet)));
    Ok(owned.collect())
}
