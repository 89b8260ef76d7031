//! The loops that keep a host in its cluster, and that give a cluster of an earlier release its secret.
//!
//! For that switch, every daemon without a secret registers to show that it can encrypt. When all have, and the update has
//! ended, one names itself in the [`Policy`] and creates the secret. The others read that, ask it, and follow.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use flynn_discoverd::{Discoverd, RegistryHandle};
use flynn_discoverd_client::{Client, Registration};
use flynn_network::Leases;
use flynn_types::discoverd::{Instance, MEMBERSHIP_SERVICE};
use flynn_types::error::with_causes;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};
use tracing::{debug, error};

use crate::join_problems::{JoinProblem, Step};
use crate::membership::now;
use crate::{Membership, Policy, storage};

/// A tick reads only memory.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const REPAIR_INTERVAL: Duration = Duration::from_secs(1);
/// A tunnel without peers carries nothing, and is repaired when the first one asks to join.
const LONE_REPAIR_INTERVAL: Duration = Duration::from_secs(5);
/// Between the introductions of a host that has no leader.
const INTRODUCTION_INTERVAL: Duration = Duration::from_secs(1);
const TUNNEL_PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Each attempt to switch interrupts the overlay.
const SWITCH_RETRY_DELAY: Duration = Duration::from_secs(600);
/// Lets all hosts read who creates the secret, before that host stops answering in clear text.
const SWITCH_DELAY: Duration = Duration::from_millis(500);

/// Returns a document of the local registry with its index, or the default and 0.
fn read<T: DeserializeOwned + Default>(registry: &RegistryHandle, service: &str) -> (T, u64) {
    let meta = registry.meta(service).unwrap_or_default();
    (meta.parse().ok().flatten().unwrap_or_default(), meta.index)
}

fn ipv4(addresses: impl IntoIterator<Item = SocketAddr>) -> BTreeSet<Ipv4Addr> {
    let ipv4 = |address: SocketAddr| if let IpAddr::V4(ip) = address.ip() { Some(ip) } else { None };
    addresses.into_iter().filter_map(ipv4).collect()
}

impl Membership {
    /// Runs until it is cancelled. `has_update_ended` says whether no program of an earlier release can return.
    pub async fn run(&self, discoverd: &Discoverd, client: &Client, has_update_ended: impl Fn() -> bool) {
        tokio::join!(
            self.follow_cluster(discoverd),
            self.keep_saved(),
            self.check_new_tunnels(),
            self.introduce_self(discoverd),
            self.keep_policy(discoverd, client, has_update_ended),
        );
    }

    /// Keeps the tunnel's peers equal to the hosts that discovery knows.
    async fn follow_cluster(&self, discoverd: &Discoverd) {
        let registry = discoverd.registry();
        let (mut lease_index, mut applied, mut repaired_at) = (None, BTreeMap::new(), Instant::now());
        let mut changes = registry.changes();
        loop {
            let index = registry.meta_index(flynn_network::lease::SERVICE);
            if index != std::mem::replace(&mut lease_index, index) && index.is_some() {
                self.adopt_leases(&read(&registry, flynn_network::lease::SERVICE).0);
            }
            let (aliases, port) = (self.state.lock().cache.aliases.clone(), self.config.network.discovery_port);
            for (alias, member) in aliases.iter() {
                discoverd.replace_peer((alias, port).into(), (member, port).into());
            }

            let nodes = &ipv4(discoverd.known_addresses()) | &self.config.peers;
            {
                let mut state = self.state.lock();
                state.set_nodes(&nodes);
                state.forget_old_guests(now());
            }
            let hosts = self.other_hosts();
            let interval = if hosts.is_empty() { LONE_REPAIR_INTERVAL } else { REPAIR_INTERVAL };
            if hosts != applied || repaired_at.elapsed() >= interval {
                self.repair_tunnel().await;
                (applied, repaired_at) = (hosts, Instant::now());
            }
            tokio::select! {
                () = self.wait_for_tick() => {}
                _ = changes.changed(), if applied.is_empty() => {}
            }
        }
    }

    /// Waits for the next tick. A lone host that has its secret ticks rarely, because another host begins by asking to join.
    async fn wait_for_tick(&self) {
        let mut has_peers = self.has_peers.subscribe();
        if self.secret().is_none() || *has_peers.borrow() {
            return sleep(POLL_INTERVAL).await;
        }
        let _ = tokio::time::timeout(REPAIR_INTERVAL, has_peers.wait_for(|has_peers| *has_peers)).await;
    }

    fn adopt_leases(&self, leases: &Leases) {
        let mut subnets: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        let mut host_ids = BTreeMap::new();
        for (subnet, lease) in leases.iter() {
            // After a change of address, this host's own lease still has the old one.
            let is_own = lease.host_id.as_ref() == Some(&self.config.network.host_id);
            let address = if is_own { self.own_address() } else { lease.public_ip };
            subnets.entry(address).or_default().insert(subnet);
            host_ids.extend(lease.host_id.map(|id| (id.to_string(), address)));
        }
        let mut state = self.state.lock();
        // A document that was lost lacks this host for a moment, while its containers run on.
        if let Some(own) = state.cache.subnets.remove(&self.own_address()) {
            subnets.entry(self.own_address()).or_insert(own);
        }
        (state.cache.subnets, state.host_ids) = (subnets, host_ids);
        state.forget_old_aliases();
    }

    /// Reports the hosts whose request to join has passed, while the tunnel's packets do not.
    async fn check_new_tunnels(&self) {
        loop {
            // The delay lets both hosts add each other to their tunnels.
            let hosts: Vec<_> = self.state.lock().unproven.keys().copied().collect();
            sleep(REPAIR_INTERVAL).await;
            join_all(hosts.into_iter().map(|host| self.check_tunnel(host))).await;
        }
    }

    async fn check_tunnel(&self, host: Ipv4Addr) {
        let network = &self.config.network;
        if flynn_network::is_reachable((host, network.discovery_port).into(), TUNNEL_PROBE_TIMEOUT).await {
            self.state.lock().unproven.remove(&host);
            self.join_problems.lock().clear(host, Step::Tunnel);
        } else {
            let problem = JoinProblem::silent_tunnel(host, self.endpoint(host), network.vxlan_port);
            self.record_join_problem(host, Step::Tunnel, &problem);
        }
    }

    /// Apart from the other loops, which a stalled disk must not stop.
    async fn keep_saved(&self) {
        let dir = &self.config.state_dir;
        let (mut saved_secret, mut saved_cache) = storage::load(dir).unwrap_or_default();
        loop {
            self.wait_for_tick().await;
            let _saving = self.saving.lock().await;
            let Some(secret) = self.secret() else { continue };
            let cache = self.state.lock().cache.clone();
            let saved = async {
                if saved_secret.is_none() {
                    let rotation = self.state.lock().rotation.clone();
                    storage::save_rotation(dir, &rotation).await?;
                    storage::save_secret(dir, &secret).await?;
                    saved_secret = Some(secret);
                }
                if cache != saved_cache {
                    storage::save_cache(dir, &cache).await?;
                    saved_cache = cache;
                }
                Ok::<_, crate::MembershipError>(())
            };
            let problem = saved.await.err().map(|err| with_causes(&err));
            if problem.is_some() {
                sleep(REPAIR_INTERVAL).await;
            }
            self.report("cannot save the cluster's secret and members", problem);
        }
    }

    /// Asks for the secret while the host may need one. With it, makes this host's address known to each other host.
    async fn introduce_self(&self, discoverd: &Discoverd) {
        let (registry, leader) = (discoverd.registry(), discoverd.leader_addr());
        let mut introduced_to = BTreeSet::new();
        loop {
            let (has_leader, had_secret) = (leader.borrow().is_some(), self.secret().is_some());
            let mut hosts: BTreeSet<_> = self.other_hosts().into_keys().collect();
            if has_leader && had_secret {
                // A silent member may have changed to a new secret, and the others may do so at any moment of a rotation.
                let is_rotating = self.state.lock().rotation.next.is_some();
                let silent = ipv4(discoverd.silent_member_addresses());
                hosts.retain(|host| is_rotating || silent.contains(host) || !introduced_to.contains(host));
            } else if has_leader && !read::<Policy>(&registry, MEMBERSHIP_SERVICE).0.announces_secret() {
                hosts.clear();
            }
            // With a leader, the others know the address anyway. One attempt is enough to end an invitation.
            if had_secret {
                introduced_to.extend(hosts.iter().copied());
            }
            let joining = self.joining.lock().await;
            let answers = self.ask(hosts, discoverd.cluster_id()).await;
            drop(joining);
            let is_refused = !answers.is_empty() && self.secret().is_none();
            sleep(if had_secret || is_refused { INTRODUCTION_INTERVAL } else { POLL_INTERVAL }).await;
        }
    }

    async fn keep_policy(&self, discoverd: &Discoverd, client: &Client, has_update_ended: impl Fn() -> bool) {
        let (registry, document) = (discoverd.registry(), client.document(MEMBERSHIP_SERVICE));
        let own_id = self.config.network.host_id.to_string();
        let mut agreement: Option<Registration> = None;
        loop {
            sleep(REPAIR_INTERVAL).await;
            let (policy, index) = read::<Policy>(&registry, MEMBERSHIP_SERVICE);
            let has_secret = self.secret().is_some();
            if policy.has_secret {
                let mut state = self.state.lock();
                state.expects_secret = true;
                state.cache.rules.networks.clone_from(&policy.join_networks);
            }
            if has_secret || policy.has_secret || !self.can_encrypt() {
                // Not deregistered, which would wait for a leader. The instance expires.
                agreement = None;
            } else if agreement.is_none() && discoverd.members().is_some() {
                let address = format!("{}:{}", self.own_address(), self.config.network.discovery_port);
                let instance = Instance::new("tcp", &address, [("id".to_owned(), own_id.clone())].into());
                agreement = Some(client.register(MEMBERSHIP_SERVICE, instance));
            }
            if policy.has_secret || discoverd.members().is_none() {
                continue;
            }
            let change = if has_secret {
                let join_networks = &self.state.lock().cache.rules.networks | &policy.join_networks;
                Policy { has_secret, join_networks, ..policy }
            } else if has_update_ended() && may_create(&own_id, &policy, &discoverd.hosts(), &agreed(&registry)) {
                Policy { creator: Some(own_id.clone()), ..policy }
            } else {
                continue;
            };
            // A host whose copy of the document is stale fails here.
            match document.compare_and_set(index, change).await {
                Ok(written) if !has_secret => self.switch(discoverd, written.value).await,
                Ok(_) => {}
                Err(err) => debug!(%err, "cannot write the policy of membership"),
            }
        }
    }

    fn can_encrypt(&self) -> bool {
        let has_tun = || File::options().read(true).write(true).open("/dev/net/tun").is_ok();
        self.config.wants_secret && (Path::new("/sys/module/wireguard").exists() || has_tun())
    }

    async fn switch(&self, discoverd: &Discoverd, policy: Policy) {
        sleep(SWITCH_DELAY).await;
        let joining = self.joining.lock().await;
        if self.secret().is_none()
            && let Err(err) = self.create_secret(ipv4(discoverd.member_addresses()), policy.join_networks).await
        {
            error!(err = with_causes(&err), "cannot create the cluster's secret; trying again in ten minutes");
            drop(joining);
            sleep(SWITCH_RETRY_DELAY).await;
        }
    }
}

/// Returns the ids of the hosts that can encrypt and have no secret.
fn agreed(registry: &RegistryHandle) -> BTreeSet<String> {
    registry.instances(MEMBERSHIP_SERVICE).iter().filter_map(|instance| instance.meta.get("id").cloned()).collect()
}

/// Whether this host may create the secret of an existing cluster. Another creator is replaced only after its removal.
fn may_create(own_id: &str, policy: &Policy, members: &BTreeSet<String>, agreed: &BTreeSet<String>) -> bool {
    let is_free = policy.creator.as_ref().is_none_or(|creator| creator == own_id || !members.contains(creator));
    is_free && !policy.has_secret && members.contains(own_id) && members.is_subset(agreed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_host_creates_the_secret_when_all_agree() {
        let ids = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        for (creator, has_secret, members, agreed, expected) in [
            (None, false, "a b", "a b", true),
            (None, false, "a b c", "a b", false),
            (None, false, "", "a", false),
            (None, true, "a", "a", false),
            (Some("a"), false, "a b", "a b", true),
            (Some("b"), false, "a b", "a b", false),
            (Some("c"), false, "a b", "a b", true),
        ] {
            let policy = Policy { creator: creator.map(str::to_owned), has_secret, ..Policy::default() };
            assert_eq!(may_create("a", &policy, &ids(members), &ids(agreed)), expected, "{policy:?} {members}");
        }
    }
}
