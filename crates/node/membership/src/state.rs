//! Decides who is a member, and who may become one. Pure: times are passed in, as seconds since 1970.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use flynn_network::{Ipv4Net, JOIN_SOURCE_PORT};
use serde::{Deserialize, Serialize};

use crate::addresses::Aliases;
use crate::join::Request;
use crate::rotation::Rotation;
use crate::secret::{ClusterSecret, JoinToken};

/// How long tokens and invitations hold.
pub(crate) const INVITATION_SECONDS: i64 = 24 * 3600;
/// How long a host stays a peer of the tunnel without discovery knowing of it.
const GUEST_SECONDS: i64 = 60;
/// More than any cluster has hosts. Further guests and callers are not recorded.
const MAX_ADDRESSES: usize = 1024;

/// The addresses that join without a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct JoinRules {
    pub(crate) networks: BTreeSet<Ipv4Net>,
    /// The first host's `--peer-ips`, or the members of a cluster that had no secret. Each is invited until it has joined,
    /// because a cloud gives the address of a removed server to a stranger.
    pub(crate) invited: BTreeSet<Ipv4Addr>,
    pub(crate) invited_until: i64,
}

/// The copy of the cluster's documents with which a host starts, before it reaches discovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Cache {
    pub(crate) rules: JoinRules,
    /// By the address of their host.
    pub(crate) subnets: BTreeMap<Ipv4Addr, BTreeSet<Ipv4Net>>,
    #[serde(skip_serializing_if = "Aliases::is_empty")]
    pub(crate) aliases: Aliases,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) secret: Option<ClusterSecret>,
    pub(crate) rotation: Rotation,
    /// Whether the host refuses strangers even before it has the secret: it has a token, or its cluster has a secret.
    pub(crate) expects_secret: bool,
    pub(crate) cache: Cache,
    pub(crate) host_ids: BTreeMap<String, Ipv4Addr>,
    /// The addresses that discovery talks to. None is an alias, because the tunnel does not guard those.
    nodes: BTreeSet<Ipv4Addr>,
    /// Hosts that discovery may not know yet, with the time when they were last heard of.
    guests: BTreeMap<Ipv4Addr, i64>,
    /// The hosts that have not answered through the tunnel since their last request or welcome, with the time of that.
    pub(crate) unproven: BTreeMap<Ipv4Addr, i64>,
    /// The list of `flynn-host allow`.
    pub(crate) allowed: BTreeSet<Ipv4Net>,
    /// The addresses that have used the ports while there was no secret.
    callers: BTreeSet<IpAddr>,
}

/// Why a host does not get the secret. The message is for its log.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the token is not one of this cluster, or the secret was rotated: type flynn-host join-token on a member")]
    WrongToken,
    #[error("the token has expired: type flynn-host join-token on a member")]
    ExpiredToken,
    #[error("{0} may not join by itself: on a member, type flynn-host join-token, or flynn-host allow-join CIDR")]
    WrongNetwork(Ipv4Addr),
}

impl State {
    pub(crate) fn new(secret: Option<ClusterSecret>, cache: Cache, expects_secret: bool) -> Self {
        Self { secret, cache, expects_secret, ..Self::default() }
    }

    /// Returns the hosts that are more than guests.
    pub(crate) fn established_hosts(&self) -> BTreeSet<Ipv4Addr> {
        self.cache.subnets.keys().chain(&self.nodes).copied().collect()
    }

    /// Returns the addresses to which the tunnel leads, with their subnets. This host's own may be among them.
    pub(crate) fn hosts(&self) -> BTreeMap<Ipv4Addr, BTreeSet<Ipv4Net>> {
        let mut hosts = self.cache.subnets.clone();
        for address in self.nodes.iter().chain(self.guests.keys()) {
            hosts.entry(*address).or_default();
        }
        hosts
    }

    pub(crate) fn set_nodes(&mut self, nodes: &BTreeSet<Ipv4Addr>) {
        self.nodes = nodes.iter().map(|node| self.cache.aliases.resolve(*node)).collect();
    }

    /// Records that `member` has answered at `address`.
    pub(crate) fn add_alias(&mut self, address: Ipv4Addr, member: Ipv4Addr) {
        self.cache.aliases.record(address, member);
        if address != member {
            self.guests.remove(&address);
            self.set_nodes(&self.nodes.clone());
        }
    }

    /// Forgets the aliases of former members, and those that have become a member's own address.
    pub(crate) fn forget_old_aliases(&mut self) {
        let Cache { aliases, subnets, .. } = &mut self.cache;
        aliases.retain(|alias, member| {
            !subnets.contains_key(&alias) && (subnets.contains_key(&member) || self.guests.contains_key(&member))
        });
    }

    pub(crate) fn add_guest(&mut self, address: Ipv4Addr, now: i64) {
        if self.guests.len() < MAX_ADDRESSES {
            self.guests.insert(self.cache.aliases.resolve(address), now);
        }
    }

    pub(crate) fn expect_in_tunnel(&mut self, address: Ipv4Addr, now: i64) {
        if self.unproven.len() < MAX_ADDRESSES {
            self.unproven.insert(address, now);
        }
    }

    pub(crate) fn forget_old_guests(&mut self, now: i64) {
        for hosts in [&mut self.guests, &mut self.unproven] {
            hosts.retain(|_, heard_at| now.abs_diff(*heard_at) < GUEST_SECONDS.unsigned_abs());
        }
    }

    /// Whether a client may use this host's ports. `local` is the address that it has connected to.
    pub(crate) fn admit(&mut self, peer: SocketAddr, local: IpAddr) -> bool {
        let ip = peer.ip();
        if ip.is_loopback() || ip == local {
            return true;
        }
        if self.secret.is_none() && !self.expects_secret {
            if self.callers.len() < MAX_ADDRESSES && peer.port() != JOIN_SOURCE_PORT && !self.is_known(ip, true) {
                self.callers.insert(ip);
            }
            return true;
        }
        self.is_known(ip, self.secret.is_some() && peer.port() != JOIN_SOURCE_PORT)
    }

    /// The addresses of hosts count only `through_tunnel`, because anyone can forge them elsewhere.
    fn is_known(&self, ip: IpAddr, through_tunnel: bool) -> bool {
        let IpAddr::V4(ip) = ip else { return false };
        let is_host = self.nodes.contains(&ip) || self.guests.contains_key(&ip) || self.cache.subnets.contains_key(&ip);
        let mut networks = self.cache.subnets.values().flatten().chain(&self.allowed);
        (is_host && through_tunnel) || networks.any(|network| network.contains(ip))
    }

    /// Whether a container may have this address. The first two of a subnet are those of its host.
    pub(crate) fn is_container(&self, ip: Ipv4Addr) -> bool {
        self.cache.subnets.values().flatten().any(|subnet| subnet.contains(ip) && ip > subnet.first_host())
    }

    /// Returns the callers that a secret would lock out.
    pub(crate) fn outside_callers(&self) -> BTreeSet<IpAddr> {
        self.callers.iter().copied().filter(|ip| !self.is_known(*ip, true)).collect()
    }

    /// Returns the token with which to encrypt the answer, if the caller has one. `caller` is the address that the request
    /// came from, which decides without a token. A token is bound to the address that the request names.
    pub(crate) fn check_join(
        &self,
        secret: &ClusterSecret,
        caller: Ipv4Addr,
        request: &Request,
        now: i64,
    ) -> Result<Option<JoinToken>, Refusal> {
        if request.proof.is_some() {
            let token = request.token(secret, request.address.unwrap_or(caller)).ok_or(Refusal::WrongToken)?;
            return if now < token.expires_at { Ok(Some(token)) } else { Err(Refusal::ExpiredToken) };
        }
        let JoinRules { networks, invited, invited_until } = &self.cache.rules;
        let is_container = self.cache.subnets.values().flatten().any(|subnet| subnet.contains(caller));
        let is_invited = invited.contains(&caller) && now < *invited_until;
        if !is_container && (is_invited || networks.iter().any(|network| network.contains(caller))) {
            return Ok(None);
        }
        Err(Refusal::WrongNetwork(caller))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::join::Exchange;

    fn ip(text: &str) -> Ipv4Addr {
        text.parse().unwrap()
    }

    fn state(secret: Option<ClusterSecret>) -> State {
        let rules = JoinRules {
            networks: ["10.0.0.0/8".parse().unwrap()].into(),
            invited: [ip("203.0.113.2")].into(),
            invited_until: 100,
        };
        let subnets = [(ip("10.0.0.2"), ["10.213.7.0/24".parse().unwrap()].into())].into();
        State {
            allowed: [ip("198.51.100.1").into()].into(),
            ..State::new(secret, Cache { rules, subnets, ..Cache::default() }, false)
        }
    }

    #[test]
    fn hosts_join_from_named_networks_by_invitation_or_with_a_token() {
        let secret = ClusterSecret::generate();
        let state = state(Some(secret.clone()));
        let outside = |address| Err(Refusal::WrongNetwork(ip(address)));
        for (caller, token, now, expected) in [
            ("10.0.0.9", None, 0, Ok(())),
            ("10.213.7.5", None, 0, outside("10.213.7.5")),
            ("192.168.0.9", None, 0, outside("192.168.0.9")),
            ("198.51.100.1", None, 0, outside("198.51.100.1")),
            ("203.0.113.2", None, 99, Ok(())),
            ("203.0.113.2", None, 100, outside("203.0.113.2")),
            ("203.0.113.9", Some(secret.token(50)), 49, Ok(())),
            ("203.0.113.9", Some(secret.token(50)), 50, Err(Refusal::ExpiredToken)),
            ("10.0.0.9", Some(ClusterSecret::generate().token(50)), 0, Err(Refusal::WrongToken)),
        ] {
            let request = Exchange::new(token).request(ip(caller), None);
            assert_eq!(state.check_join(&secret, ip(caller), &request, now).map(drop), expected, "{caller} at {now}");
        }
    }

    #[test]
    fn behind_nat_only_a_token_vouches_for_a_hosts_own_address() {
        let secret = ClusterSecret::generate();
        let (state, gateway) = (state(Some(secret.clone())), ip("198.51.100.9"));
        for (token, expected) in [(Some(secret.token(50)), Ok(())), (None, Err(Refusal::WrongNetwork(gateway)))] {
            let request = Exchange::new(token).request(ip("10.0.0.9"), None);
            assert_eq!(state.check_join(&secret, gateway, &request, 0).map(drop), expected);
        }
    }

    #[test]
    fn an_alias_does_not_count_as_a_member() {
        let mut state = state(Some(ClusterSecret::generate()));
        let (alias, member) = (ip("10.0.0.7"), ip("203.0.113.7"));
        state.set_nodes(&[alias].into());
        state.add_guest(alias, 0);

        state.add_alias(alias, member);

        let admits = |address| state.admit((address, 40000).into(), ip("10.0.0.1").into());
        assert_eq!([alias, member].map(admits), [false, true]);
    }

    #[test]
    fn only_members_and_allowed_addresses_use_the_ports() {
        let mut state = state(Some(ClusterSecret::generate()));
        state.add_guest(ip("10.0.0.3"), 0);
        state.add_guest(ip("10.0.0.4"), 50);
        state.forget_old_guests(70);
        for (peer, expected) in [
            ("127.0.0.1:40000", true),
            ("10.0.0.1:40000", true),
            ("10.0.0.2:40000", true),
            ("10.0.0.2:1112", false),
            ("10.0.0.3:40000", false),
            ("10.0.0.4:40000", true),
            ("10.213.7.5:40000", true),
            ("10.213.8.5:40000", false),
            ("198.51.100.1:40000", true),
            ("[2001:db8::1]:40000", false),
        ] {
            assert_eq!(state.admit(peer.parse().unwrap(), ip("10.0.0.1").into()), expected, "{peer}");
        }
    }

    #[test]
    fn a_cluster_without_a_secret_admits_everyone_and_notes_the_outsiders() {
        let mut state = state(None);
        for peer in ["10.0.0.2:40000", "10.0.0.8:40000", "10.0.0.9:40000", "198.51.100.1:40000"] {
            assert!(state.admit(peer.parse().unwrap(), ip("10.0.0.1").into()), "{peer}");
        }
        state.nodes.insert(ip("10.0.0.9"));
        assert_eq!(state.outside_callers(), [ip("10.0.0.8").into()].into());
        state.expects_secret = true;
        assert!(!state.admit("10.0.0.2:40000".parse().unwrap(), ip("10.0.0.1").into()));
    }
}
