//! Finds the owner of an address in the hosts' subnet leases. Pure.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

/// The service whose metadata is the document.
pub(crate) const SERVICE: &str = "flannel";

/// The part of the network's lease document that tells hosts and their containers apart.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Leases {
    /// Keyed by subnet, such as `100.100.28.0-24`.
    subnets: Option<BTreeMap<String, Lease>>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct Lease {
    #[serde(rename = "PublicIP")]
    public_ip: Option<Ipv4Addr>,
    #[serde(rename = "HostID")]
    host_id: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Owner<'a> {
    Host,
    /// A container of the host with this id.
    ContainerOf(&'a str),
}

impl Leases {
    pub(crate) fn owner(&self, ip: Ipv4Addr) -> Option<Owner<'_>> {
        self.subnets.iter().flatten().find_map(|(subnet, lease)| match offset_in(subnet, ip) {
            // The first two addresses are those of the overlay device and the bridge.
            Some(0 | 1) => Some(Owner::Host),
            Some(_) => lease.host_id.as_deref().map(Owner::ContainerOf),
            None => (lease.public_ip == Some(ip)).then_some(Owner::Host),
        })
    }
}

/// Returns the address's number within the subnet.
fn offset_in(subnet: &str, ip: Ipv4Addr) -> Option<u32> {
    let (base, prefix_len) = subnet.split_once('-')?;
    let last = u32::MAX.checked_shr(prefix_len.parse().ok()?)?;
    ip.to_bits().checked_sub(base.parse::<Ipv4Addr>().ok()?.to_bits()).filter(|offset| *offset <= last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_belong_to_a_host_its_containers_or_nobody() {
        let lease = || Lease { public_ip: Some([10, 0, 0, 1].into()), host_id: Some("one".into()) };
        let leases = Leases { subnets: Some([("100.100.7.0-24".into(), lease()), ("odd".into(), lease())].into()) };
        for (ip, expected) in [
            ([10, 0, 0, 1], Some(Owner::Host)),
            ([100, 100, 7, 0], Some(Owner::Host)),
            ([100, 100, 7, 1], Some(Owner::Host)),
            ([100, 100, 7, 2], Some(Owner::ContainerOf("one"))),
            ([100, 100, 7, 255], Some(Owner::ContainerOf("one"))),
            ([100, 100, 8, 0], None),
            ([100, 100, 6, 1], None),
            ([10, 0, 0, 2], None),
        ] {
            assert_eq!(leases.owner(ip.into()), expected, "{ip:?}");
        }
    }
}
