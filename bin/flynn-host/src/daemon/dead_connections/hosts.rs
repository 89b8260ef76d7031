//! Resets the connections with a lost host, and makes other hosts drop the connections that this host no longer has.
//!
//! A host is lost when its registration has expired and its kernel does not answer. The registration alone would not do,
//! because jobs outlive their daemon. If the host was only cut off, it still has its ends of the connections when it
//! returns, so it gets a [`ResetNotice`]. A host that boots sends a notice to all others, which may not have missed it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::{Duration, Instant};

use flynn_cluster_client::{Cluster, Host};
use flynn_discoverd::Discoverd;
use flynn_network::lease::Peer;
use flynn_network::{DeadPeer, Network, ResetNotice};
use flynn_types::discoverd::HOST_SERVICE;
use futures_util::future::join_all;
use tracing::debug;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Spares a host without a daemon whose link has a short gap.
const UNREACHABLE_THRESHOLD: Duration = Duration::from_secs(3);
/// After an election, no registration expires for 20 s. The former leader counts as lost after the usual lifetime of one.
const FORMER_LEADER_THRESHOLD: Duration = Duration::from_secs(10);
/// Until its registration would have expired.
const FORMER_LEADER_PERIOD: Duration = Duration::from_secs(25);
/// A host may stay away for days. After this time, few clients still try its addresses.
const LONG_ABSENCE_THRESHOLD: Duration = Duration::from_secs(30);
const LONG_ABSENCE_INTERVAL: Duration = Duration::from_secs(10);
const NOTICE_TIMEOUT: Duration = Duration::from_secs(2);
/// The receiver counts back from the arrival of a notice. This keeps its travel time from exposing newer connections.
const NOTICE_MARGIN: Duration = Duration::from_millis(500);

/// The state of the other hosts, by their addresses.
#[derive(Default)]
struct Hosts {
    absent: BTreeMap<Ipv4Addr, Absence>,
    /// The notices to send, each with the time since which the dead connections are silent.
    unsent_notices: BTreeMap<Ipv4Addr, Instant>,
    /// The last leader of discovery that was known.
    leader: Option<Ipv4Addr>,
    /// The leader before that one, and when it was replaced.
    former_leader: Option<(Ipv4Addr, Instant)>,
}

/// A host that is not registered, or has just lost the lead of discovery.
struct Absence {
    is_registered: bool,
    /// The start of the first probe in a row that failed.
    unreachable_since: Option<Instant>,
    next_probe_at: Instant,
}

/// Runs until it is cancelled.
pub(super) async fn follow(
    network: &Network,
    discoverd: &Discoverd,
    cluster: &Cluster,
    mut booted_at: Option<Instant>,
) {
    let (registry, leader) = (discoverd.registry(), discoverd.leader_addr());
    let mut hosts = Hosts::default();
    let mut earlier_peers = Vec::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(peers) = network.peers().filter(|_| registry.has_synced()) else { continue };
        let leased: BTreeSet<_> = peers.iter().map(|peer| peer.public_ip).collect();
        let registered = registry.instances(HOST_SERVICE).iter().filter_map(|host| ip_of(&host.addr)).collect();

        if let Some(booted_at) = booted_at.take() {
            hosts.unsent_notices.extend(leased.iter().map(|host| (*host, booted_at)));
        }
        let leader_address = *leader.borrow();
        if let Some(SocketAddr::V4(address)) = leader_address {
            hosts.observe_leader(*address.ip(), Instant::now());
        }
        hosts.observe(&leased, &registered, Instant::now());

        let mut dead_peers = probe_absent_hosts(&mut hosts, &peers).await;
        dead_peers.extend(removed_hosts(&earlier_peers, &peers, &registered));
        earlier_peers = peers;
        if !dead_peers.is_empty() {
            network.reset_connections(dead_peers).await;
        }

        let receivers = hosts.due_for_notice();
        if !receivers.is_empty() {
            for address in send_notices(&receivers, network, cluster).await {
                hosts.unsent_notices.remove(&address);
            }
        }
    }
}

/// Returns the subnets that have left the cluster with their host, which an operator may remove before it counts as lost.
fn removed_hosts(earlier: &[Peer], current: &[Peer], registered: &BTreeSet<Ipv4Addr>) -> Vec<DeadPeer> {
    let subnets: BTreeSet<_> = current.iter().map(|peer| peer.subnet).collect();
    // A registered host gets its subnet back if the document was only lost.
    let removed =
        earlier.iter().filter(|peer| !subnets.contains(&peer.subnet) && !registered.contains(&peer.public_ip));
    removed.map(|peer| DeadPeer { network: peer.subnet, port: None, silent_since: Instant::now() }).collect()
}

fn ip_of(address: &str) -> Option<Ipv4Addr> {
    address.parse::<SocketAddrV4>().ok().map(|address| *address.ip())
}

/// Returns the subnets of the hosts that are lost.
async fn probe_absent_hosts(hosts: &mut Hosts, peers: &[Peer]) -> Vec<DeadPeer> {
    let started_at = Instant::now();
    let mut probes = Vec::new();
    for host in hosts.due_for_probe(started_at) {
        let Some(peer) = peers.iter().find(|peer| peer.public_ip == host) else { continue };
        let address = SocketAddr::from((peer.subnet.address(), peer.status_port));
        probes.push(async move { (host, flynn_network::is_reachable(address, PROBE_TIMEOUT).await) });
    }

    let mut dead_peers = Vec::new();
    for (host, is_reachable) in join_all(probes).await {
        let Some(silent_since) = hosts.record_probe(host, is_reachable, started_at, Instant::now()) else { continue };
        for peer in peers.iter().filter(|peer| peer.public_ip == host) {
            dead_peers.push(DeadPeer { network: peer.subnet, port: None, silent_since });
        }
    }
    dead_peers
}

/// Returns the hosts that need no further attempt.
async fn send_notices(unsent: &BTreeMap<Ipv4Addr, Instant>, network: &Network, cluster: &Cluster) -> Vec<Ipv4Addr> {
    let Ok(registered) = cluster.hosts().await else { return Vec::new() };
    let lease = network.lease().borrow().clone();
    let subnets: Vec<_> = lease.iter().flat_map(|lease| lease.subnets()).collect();

    let mut deliveries = Vec::new();
    for host in registered {
        let Some((&address, silent_since)) = ip_of(&host.addr).and_then(|ip| unsent.get_key_value(&ip)) else {
            continue;
        };
        let silent_for_ms = u64::try_from((silent_since.elapsed() + NOTICE_MARGIN).as_millis()).unwrap_or(u64::MAX);
        let notice = ResetNotice { subnets: subnets.clone(), silent_for_ms };
        deliveries.push(async move { deliver(host, &notice).await.then_some(address) });
    }

    join_all(deliveries).await.into_iter().flatten().collect()
}

/// Returns false if another attempt may succeed. A daemon of an earlier release lacks the endpoint.
async fn deliver(host: Host, notice: &ResetNotice) -> bool {
    let api = host.api.with_timeout(NOTICE_TIMEOUT);
    let Err(err) = api.send_json::<_, ()>(http::Method::POST, ResetNotice::PATH, notice).await else { return true };
    debug!(host_id = %host.id, %err, "a notice of dead connections was not taken");
    err.status().is_some_and(|status| status < 500)
}

impl Hosts {
    fn observe_leader(&mut self, leader: Ipv4Addr, now: Instant) {
        if let Some(previous) = self.leader.replace(leader).filter(|previous| *previous != leader) {
            self.former_leader = Some((previous, now));
        }
    }

    fn observe(&mut self, leased: &BTreeSet<Ipv4Addr>, registered: &BTreeSet<Ipv4Addr>, now: Instant) {
        let recent = self.former_leader.filter(|(_, replaced_at)| now - *replaced_at < FORMER_LEADER_PERIOD);
        let is_absent =
            |host: &Ipv4Addr| !registered.contains(host) || recent.is_some_and(|(former, _)| former == *host);

        self.unsent_notices.retain(|host, _| leased.contains(host));
        self.absent.retain(|host, _| leased.contains(host) && is_absent(host));
        for host in leased.iter().filter(|host| is_absent(host)) {
            let new = Absence { is_registered: false, unreachable_since: None, next_probe_at: now };
            self.absent.entry(*host).or_insert(new).is_registered = registered.contains(host);
        }
    }

    /// Returns the notices for the hosts that are back.
    fn due_for_notice(&self) -> BTreeMap<Ipv4Addr, Instant> {
        let is_back = |absence: &Absence| absence.is_registered && absence.unreachable_since.is_none();
        let mut due = self.unsent_notices.clone();
        due.retain(|host, _| self.absent.get(host).is_none_or(is_back));
        due
    }

    fn due_for_probe(&self, now: Instant) -> Vec<Ipv4Addr> {
        self.absent.iter().filter(|(_, absence)| absence.next_probe_at <= now).map(|(host, _)| *host).collect()
    }

    /// Returns since when the host is unreachable, if it now counts as lost.
    fn record_probe(
        &mut self,
        host: Ipv4Addr,
        is_reachable: bool,
        started_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        let absence = self.absent.get_mut(&host)?;
        if is_reachable {
            absence.unreachable_since = None;
            return None;
        }

        let since = *absence.unreachable_since.get_or_insert(started_at);
        if now - since >= LONG_ABSENCE_THRESHOLD {
            absence.next_probe_at = now + LONG_ABSENCE_INTERVAL;
        }
        let threshold = if absence.is_registered { FORMER_LEADER_THRESHOLD } else { UNREACHABLE_THRESHOLD };
        if now - since < threshold {
            return None;
        }
        self.unsent_notices.insert(host, since);
        Some(since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);

    /// Each letter is a second in which the host is `r`egistered, has only its `k`ernel answering, or is `s`ilent.
    /// Returns an `x` for each second with a reset, and whether the host will get a notice.
    fn resets(history: &str) -> (String, bool) {
        let (mut hosts, mut now) = (Hosts::default(), Instant::now());
        let mut marks = String::new();
        for state in history.chars() {
            let registered = if state == 'r' { [HOST].into() } else { BTreeSet::new() };
            hosts.observe(&[HOST].into(), &registered, now);

            let started_at = now;
            now += Duration::from_secs(1);
            let is_due = !hosts.due_for_probe(started_at).is_empty();
            let is_lost = is_due && hosts.record_probe(HOST, state == 'k', started_at, now).is_some();
            marks.push(if is_lost { 'x' } else { '.' });
        }
        (marks, hosts.unsent_notices.contains_key(&HOST))
    }

    #[test]
    fn only_a_host_that_is_neither_registered_nor_reachable_loses_its_connections() {
        for (history, expected) in [
            ("rrsssssrr", "....xxx.."),
            ("kkkkkkkkk", "........."),
            ("kksskssks", "........."),
            ("ssrssrssr", "........."),
            ("kksssskkk", "....xx..."),
        ] {
            assert_eq!(resets(history), (expected.to_owned(), expected.contains('x')), "{history}");
        }
    }

    #[test]
    fn a_lost_leader_of_discovery_loses_its_connections_before_its_registration() {
        let (mut hosts, start) = (Hosts::default(), Instant::now());
        for leader in [HOST, Ipv4Addr::new(10, 0, 0, 3)] {
            hosts.observe_leader(leader, start);
        }
        hosts.observe(&[HOST].into(), &[HOST].into(), start);

        let is_lost = [9, 10]
            .map(|seconds| hosts.record_probe(HOST, false, start, start + Duration::from_secs(seconds)).is_some());

        assert_eq!(is_lost, [false, true]);
        assert!(hosts.due_for_notice().is_empty());
    }

    #[test]
    fn a_host_that_stays_away_is_probed_rarely() {
        let (marks, _) = resets(&"s".repeat(140));
        assert_eq!(marks[30..].matches('x').count(), 10);
    }
}
