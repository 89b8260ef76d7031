//! Leases: which subnet belongs to which host. Pure: no clock, no I/O; chance comes in as an argument.
//!
//! The document is the Go implementation's with `HostID` added to every lease, so that
//! a restored backup keeps its subnets.

mod document;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use flynn_types::id::HostId;
use serde::{Deserialize, Serialize};

pub use document::{InvalidSettings, LeaseEntry, Leases, Settings};

use crate::{Ipv4Net, MacAddr};

/// Free subnets that are considered when choosing one. One of many is taken by chance, so that hosts that
/// start together rarely want the same.
const CANDIDATES: usize = 100;

/// A host's part of the network, as the host itself remembers it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub host_id: HostId,
    pub subnet: Ipv4Net,
    /// Further subnets, each leased when those before were nearly full.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub additional: Vec<Ipv4Net>,
    /// Network of all hosts.
    pub network: Ipv4Net,
    pub vni: u32,
    /// UDP port of the overlay.
    pub vxlan_port: u16,
}

impl Lease {
    fn new(host_id: &HostId, subnet: Ipv4Net, additional: Vec<Ipv4Net>, settings: &Settings) -> Self {
        Self {
            host_id: host_id.clone(),
            subnet,
            additional,
            network: settings.network,
            vni: settings.vni,
            vxlan_port: settings.vxlan_port,
        }
    }

    /// All subnets of the host, the first one first.
    pub fn subnets(&self) -> impl Iterator<Item = Ipv4Net> + '_ {
        std::iter::once(self.subnet).chain(self.additional.iter().copied())
    }

    /// The bridge's address: the subnet's first. In each further subnet it has the first address, too.
    pub fn gateway(&self) -> Ipv4Addr {
        self.subnet.first_host()
    }

    /// The subnet of one of this host's addresses.
    pub(crate) fn subnet_of(&self, ip: Ipv4Addr) -> Ipv4Net {
        self.subnets().find(|subnet| subnet.contains(ip)).unwrap_or(self.subnet)
    }

    /// The overlay device's hardware address. It follows from the subnet and not from the host's IP address: when that
    /// changes, the other hosts' neighbour entries stay right.
    pub fn vtep_mac(&self) -> MacAddr {
        vtep_mac(self.subnet)
    }
}

pub(crate) fn vtep_mac(subnet: Ipv4Net) -> MacAddr {
    let [a, b, c, d] = subnet.address().octets();
    MacAddr([0x02, 0x42, a, b, c, d])
}

/// What a host asks for.
#[derive(Clone, Debug)]
pub struct Claim<'a> {
    pub host_id: &'a HostId,
    pub external_ip: Ipv4Addr,
    pub status_port: u16,
    /// Taken if it is free: the subnet that the host remembers.
    pub preferred: Option<Ipv4Net>,
    /// Further subnets that the host remembers, kept unless another host has them.
    pub additional: &'a [Ipv4Net],
    /// Whether the host needs one more subnet.
    pub grows: bool,
    /// Written if the document has no settings yet.
    pub settings: &'a Settings,
}

/// What to do about a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The document already says so.
    Keep(Lease),
    /// The lease holds once this document is written.
    Write(Lease, Leases),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    #[error(transparent)]
    Settings(#[from] InvalidSettings),
    #[error(transparent)]
    OutOfSubnets(#[from] OutOfSubnets),
}

/// The network is full.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "out of subnets: all {leases} subnets of {network} are leased; that of a host that is gone is free when the cluster has \
     not heard of it for a day"
)]
pub struct OutOfSubnets {
    pub network: Ipv4Net,
    pub leases: usize,
}

/// Decides which subnet the claiming host has. `choose` picks an index below its argument.
///
/// In this order: the lease with its host id; a lease of the Go implementation (without host id) with its address; the
/// preferred subnet; any free one. Of a network without another free subnet, a host that grows gets none.
pub fn decide(
    leases: &Leases,
    claim: &Claim<'_>,
    mut choose: impl FnMut(usize) -> usize,
) -> Result<Decision, ClaimError> {
    let mut document = leases.clone();
    if document.config.is_empty() {
        document.config = claim.settings.to_config();
    }
    let settings = document.settings()?;
    let subnet = match leases.of_host(claim.host_id).or_else(|| leases.of_unnamed_host(claim.external_ip)) {
        Some(subnet) => subnet,
        None => free_subnet(leases, &settings, claim.preferred, &mut choose)?,
    };
    let own = LeaseEntry::new(claim, subnet);
    document.set(subnet, own.clone());
    let mut additional = document.additional_of_host(claim.host_id);
    for remembered in claim.additional {
        if settings.allows(*remembered) && document.is_free(*remembered) {
            additional.push(*remembered);
            document.set(*remembered, own.clone().additional());
        }
    }
    if claim.grows
        && let Some(further) = further_subnet(&document, &settings, subnet, &additional, choose)
    {
        additional.push(further);
    }
    for subnet in &additional {
        document.set(*subnet, own.clone().additional());
    }
    // A second first lease of the same host: written by two daemons with one id, or by hand. One is enough.
    let is_kept = |other: Ipv4Net| other == subnet || additional.contains(&other);
    document.retain(|other, entry| is_kept(other) || entry.host_id.as_ref() != Some(claim.host_id));
    additional.sort_unstable();
    let lease = Lease::new(claim.host_id, subnet, additional, &settings);
    Ok(if document == *leases { Decision::Keep(lease) } else { Decision::Write(lease, document) })
}

fn free_subnet(
    leases: &Leases,
    settings: &Settings,
    preferred: Option<Ipv4Net>,
    choose: impl FnOnce(usize) -> usize,
) -> Result<Ipv4Net, OutOfSubnets> {
    if let Some(preferred) = preferred.filter(|subnet| settings.allows(*subnet) && leases.is_free(*subnet)) {
        return Ok(preferred);
    }
    let free = free_subnets(leases, settings);
    let chosen = choose_of(free.take(CANDIDATES).collect(), choose);
    chosen.ok_or_else(|| OutOfSubnets { network: settings.network, leases: leases.iter().count() })
}

fn free_subnets(leases: &Leases, settings: &Settings) -> impl Iterator<Item = Ipv4Net> {
    let taken: Vec<Ipv4Net> = leases.iter().map(|(subnet, _)| subnet).collect();
    settings.subnets().filter(move |subnet| !taken.iter().any(|other| other.overlaps(*subnet)))
}

fn choose_of(candidates: Vec<Ipv4Net>, choose: impl FnOnce(usize) -> usize) -> Option<Ipv4Net> {
    let count = candidates.len();
    (count > 0).then(|| candidates[choose(count) % count])
}

/// One more subnet for a host that has these.
fn further_subnet(
    leases: &Leases,
    settings: &Settings,
    first: Ipv4Net,
    additional: &[Ipv4Net],
    choose: impl FnOnce(usize) -> usize,
) -> Option<Ipv4Net> {
    // The names of containers' interfaces hold the last two bytes of their addresses.
    let last_bytes = |subnet: Ipv4Net| subnet.address().to_bits() & 0xffff;
    let is_named_apart =
        |subnet: &Ipv4Net| additional.iter().chain([&first]).all(|own| last_bytes(*own) != last_bytes(*subnet));
    let free: Vec<Ipv4Net> = free_subnets(leases, settings).filter(is_named_apart).collect();
    // A daemon of an earlier version takes the first one in the document for its only one.
    let behind: Vec<Ipv4Net> =
        free.iter().copied().filter(|subnet| document::key(*subnet) > document::key(first)).collect();
    let mut candidates = if behind.is_empty() { free } else { behind };
    candidates.truncate(CANDIDATES);
    choose_of(candidates, choose)
}

/// A host that the cluster has forgotten, and that has a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Departed {
    pub(crate) host_id: HostId,
    /// Its address, unless somebody else is there now.
    pub(crate) last_seen_at: Option<Ipv4Addr>,
}

/// The hosts whose subnets may be another's when no other is free. `hosts` are those of the cluster, the silent ones
/// included; `external_ip` is the address of the host that looks for a subnet.
pub(crate) fn departed(leases: &Leases, hosts: &BTreeSet<HostId>, external_ip: Ipv4Addr) -> Vec<Departed> {
    let is_known = |entry: &LeaseEntry| entry.host_id.as_ref().is_none_or(|id| hosts.contains(id));
    let (known, gone): (Vec<_>, Vec<_>) = leases.iter().map(|(_, entry)| entry).partition(is_known);
    let is_taken = |ip: Ipv4Addr| ip == external_ip || known.iter().any(|entry| entry.public_ip == ip);
    gone.into_iter()
        .filter_map(|entry| {
            Some(Departed { host_id: entry.host_id?, last_seen_at: Some(entry.public_ip).filter(|ip| !is_taken(*ip)) })
        })
        .collect()
}

/// Another host, as seen from one that sends it packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Peer {
    pub(crate) subnet: Ipv4Net,
    pub(crate) public_ip: Ipv4Addr,
    pub(crate) vtep_mac: MacAddr,
    pub(crate) status_port: u16,
}

/// The hosts that `mine` shares the overlay with. Left out: leases of other kinds of overlay, outside of the network,
/// overlapping mine, or with my address (a host that had it before me and has not come back yet).
pub(crate) fn peers(leases: &Leases, mine: &Lease, external_ip: Ipv4Addr) -> Vec<Peer> {
    leases
        .iter()
        .filter(|(subnet, entry)| {
            entry.backend_type.eq_ignore_ascii_case(LeaseEntry::VXLAN)
                && mine.network.contains_net(*subnet)
                && !mine.subnets().any(|own| own.overlaps(*subnet))
                && entry.public_ip != external_ip
        })
        .filter_map(|(subnet, entry)| {
            Some(Peer {
                subnet,
                public_ip: entry.public_ip,
                vtep_mac: entry.vtep_mac()?,
                status_port: entry.status_port().unwrap_or(5002),
            })
        })
        .collect()
}
