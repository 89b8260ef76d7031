//! Finds the owner of an address in the hosts' subnet leases. Pure.

use std::net::Ipv4Addr;

use flynn_lease::Leases;
use flynn_types::id::HostId;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Host,
    ContainerOf(HostId),
}

pub(crate) fn owner(leases: &Leases, ip: Ipv4Addr) -> Option<Owner> {
    for (subnet, lease) in leases.iter() {
        if subnet.contains(ip) {
            // The first two addresses belong to the overlay device and the bridge.
            let is_container = ip.to_bits() - subnet.address().to_bits() >= 2;
            return if is_container { lease.host_id.map(Owner::ContainerOf) } else { Some(Owner::Host) };
        }
        if lease.public_ip == ip {
            return Some(Owner::Host);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_belong_to_a_host_its_containers_or_nobody() {
        let lease = serde_json::json!({"PublicIP": "10.0.0.1", "HostID": "one"});
        let leases =
            serde_json::from_value(serde_json::json!({"subnets": {"100.100.7.0-24": lease, "odd": lease}})).unwrap();
        for (ip, expected) in [
            ([10, 0, 0, 1], Some(Owner::Host)),
            ([100, 100, 7, 0], Some(Owner::Host)),
            ([100, 100, 7, 1], Some(Owner::Host)),
            ([100, 100, 7, 2], Some(Owner::ContainerOf("one".parse().unwrap()))),
            ([100, 100, 7, 255], Some(Owner::ContainerOf("one".parse().unwrap()))),
            ([100, 100, 8, 0], None),
            ([100, 100, 6, 1], None),
            ([10, 0, 0, 2], None),
        ] {
            assert_eq!(owner(&leases, ip.into()), expected, "{ip:?}");
        }
    }
}
