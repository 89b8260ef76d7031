//! Decides which subnet belongs to which host. Pure: no clock, no I/O; randomness is passed in.
//!
//! The document is the Go implementation's with `HostID` added to every lease, so that
//! a restored backup keeps its subnets.
//!
//! **Invariant:** entries and fields that this version does not know survive every change of the document.

#![forbid(unsafe_code)]

mod document;
mod net;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use flynn_types::id::HostId;
use serde::{Deserialize, Serialize};

pub use document::{InvalidSettings, LeaseEntry, Leases, Settings};

pub use net::{InvalidNet, Ipv4Net, MacAddr};

/// The service whose metadata is the [`Leases`].
pub const SERVICE: &str = "flannel";

/// A host picks at random among this many free subnets, so that hosts that start together rarely collide.
const MAX_CANDIDATES: usize = 100;

/// A host's part of the network, as the host saves it on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub host_id: HostId,
    pub subnet: Ipv4Net,
    /// Additional subnets, each leased when the previous ones were nearly full.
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

    /// Returns the host's first subnet, then the additional ones.
    pub fn subnets(&self) -> impl Iterator<Item = Ipv4Net> + '_ {
        std::iter::once(self.subnet).chain(self.additional.iter().copied())
    }

    /// Returns the bridge's address in the first subnet. The bridge has the first host address of every subnet.
    pub fn gateway(&self) -> Ipv4Addr {
        self.subnet.first_host()
    }

    /// The subnet of one of this host's addresses.
    pub fn subnet_of(&self, ip: Ipv4Addr) -> Ipv4Net {
        self.subnets().find(|subnet| subnet.contains(ip)).unwrap_or(self.subnet)
    }

    /// The overlay device's MAC address. It follows from the subnet and not from the host's IP address: when that
    /// changes, the other hosts' neighbour entries stay right.
    pub fn vtep_mac(&self) -> MacAddr {
        vtep_mac(self.subnet)
    }
}

pub fn vtep_mac(subnet: Ipv4Net) -> MacAddr {
    let [a, b, c, d] = subnet.address().octets();
    MacAddr([0x02, 0x42, a, b, c, d])
}

/// A host's request for a lease.
#[derive(Clone, Debug)]
pub struct Claim<'a> {
    pub host_id: &'a HostId,
    pub external_ip: Ipv4Addr,
    pub status_port: u16,
    /// The subnet of the host's saved lease, used if it is free.
    pub preferred: Option<Ipv4Net>,
    /// The additional subnets of the saved lease. The host keeps them unless another host has leased them.
    pub additional: &'a [Ipv4Net],
    /// Whether the host needs one more subnet.
    pub needs_subnet: bool,
    /// Written if the document has no settings yet.
    pub settings: &'a Settings,
}

/// The result of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The document already contains this lease.
    Keep(Lease),
    /// The lease is valid once this document is written.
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
    "out of subnets: all {leases} subnets of {network} are leased; a host's subnet is reclaimed once the host has \
     been unreachable for a day"
)]
pub struct OutOfSubnets {
    pub network: Ipv4Net,
    pub leases: usize,
}

/// Decides which subnet the claiming host has. `choose` picks an index below its argument.
///
/// In order of preference: the lease with its host id; a lease of the Go implementation (without host id) with its
/// address; the preferred subnet; any free one. If the network is full, a request for an additional subnet is ignored.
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
    let subnet = match leases.of_host(claim.host_id).or_else(|| leases.of_legacy_host(claim.external_ip)) {
        Some(subnet) => subnet,
        None => free_subnet(leases, &settings, claim.preferred, &mut choose)?,
    };
    let own = LeaseEntry::new(claim, subnet);
    document.set(subnet, own.clone());
    let mut additional = document.additional_of_host(claim.host_id);
    for saved in claim.additional {
        if settings.allows(*saved) && document.is_free(*saved) {
            additional.push(*saved);
            document.set(*saved, own.clone().additional());
        }
    }
    if claim.needs_subnet
        && let Some(added) = pick_additional_subnet(&document, &settings, subnet, &additional, choose)
    {
        additional.push(added);
    }
    for subnet in &additional {
        document.set(*subnet, own.clone().additional());
    }
    // Remove duplicate first leases of this host, written by two daemons with one id or by hand.
    let is_own = |other: Ipv4Net| other == subnet || additional.contains(&other);
    document.retain(|other, entry| is_own(other) || entry.host_id.as_ref() != Some(claim.host_id));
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
    let chosen = pick(free.take(MAX_CANDIDATES).collect(), choose);
    chosen.ok_or_else(|| OutOfSubnets { network: settings.network, leases: leases.iter().count() })
}

fn free_subnets(leases: &Leases, settings: &Settings) -> impl Iterator<Item = Ipv4Net> {
    let leased: Vec<Ipv4Net> = leases.iter().map(|(subnet, _)| subnet).collect();
    settings.subnets().filter(move |subnet| !leased.iter().any(|other| other.overlaps(*subnet)))
}

fn pick(candidates: Vec<Ipv4Net>, choose: impl FnOnce(usize) -> usize) -> Option<Ipv4Net> {
    let count = candidates.len();
    (count > 0).then(|| candidates[choose(count) % count])
}

/// Picks one more subnet for a host that has `first` and `additional`.
fn pick_additional_subnet(
    leases: &Leases,
    settings: &Settings,
    first: Ipv4Net,
    additional: &[Ipv4Net],
    choose: impl FnOnce(usize) -> usize,
) -> Option<Ipv4Net> {
    // The names of containers' interfaces hold the last two bytes of their addresses.
    let last_bytes = |subnet: Ipv4Net| subnet.address().to_bits() & 0xffff;
    let has_unique_veth_names =
        |subnet: &Ipv4Net| additional.iter().chain([&first]).all(|own| last_bytes(*own) != last_bytes(*subnet));
    let free: Vec<Ipv4Net> = free_subnets(leases, settings).filter(has_unique_veth_names).collect();
    // Prefer subnets that sort after `first`: a daemon of an earlier version uses only its first entry in the document.
    let after_first: Vec<Ipv4Net> =
        free.iter().copied().filter(|subnet| document::key(*subnet) > document::key(first)).collect();
    let mut candidates = if after_first.is_empty() { free } else { after_first };
    candidates.truncate(MAX_CANDIDATES);
    pick(candidates, choose)
}

/// A host that still has a lease but is no longer a member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DepartedHost {
    pub host_id: HostId,
    /// Its last address, unless another host uses that now.
    pub last_seen_at: Option<Ipv4Addr>,
}

/// Returns the hosts whose subnets may be reclaimed when no other is free. `hosts` are the cluster's members, including
/// unreachable ones; `external_ip` is the address of the host that needs a subnet.
pub fn departed(leases: &Leases, hosts: &BTreeSet<HostId>, external_ip: Ipv4Addr) -> Vec<DepartedHost> {
    let is_member = |entry: &LeaseEntry| entry.host_id.as_ref().is_none_or(|id| hosts.contains(id));
    let (members, former_members): (Vec<_>, Vec<_>) = leases.iter().map(|(_, entry)| entry).partition(is_member);
    let is_taken = |ip: Ipv4Addr| ip == external_ip || members.iter().any(|entry| entry.public_ip == ip);
    former_members
        .into_iter()
        .filter_map(|entry| {
            Some(DepartedHost {
                host_id: entry.host_id?,
                last_seen_at: Some(entry.public_ip).filter(|ip| !is_taken(*ip)),
            })
        })
        .collect()
}

/// A subnet of another host, and where to send its packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    pub subnet: Ipv4Net,
    pub public_ip: Ipv4Addr,
    pub vtep_mac: MacAddr,
    pub status_port: u16,
}

/// Returns the overlay peers of the host that holds `own_lease`. Skips leases that use another backend, lie outside the
/// network, overlap our subnets, or have our address (its previous owner has not updated its lease yet).
pub fn peers(leases: &Leases, own_lease: &Lease, external_ip: Ipv4Addr) -> Vec<Peer> {
    leases
        .iter()
        .filter(|(subnet, entry)| {
            entry.backend_type.eq_ignore_ascii_case(LeaseEntry::VXLAN)
                && own_lease.network.contains_net(*subnet)
                && !own_lease.subnets().any(|own| own.overlaps(*subnet))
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
