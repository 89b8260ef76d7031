//! Connects the cluster's membership to this daemon's settings, and to the state of updates.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use flynn_discoverd::Discoverd;
use flynn_discoverd_client::Client;
use flynn_membership::{Config, Membership, Policy};
use flynn_network::Ipv4Net;
use flynn_release::Stamp;

use super::allow_list;
use super::settings::Settings;

pub(super) async fn open(settings: &Settings) -> anyhow::Result<Arc<Membership>> {
    let ipv4 = |peer: &IpAddr| if let IpAddr::V4(ip) = peer { Some(*ip) } else { None };
    let routes = flynn_check::routes().into_iter();
    let routes = routes.filter_map(|(_, route)| Ipv4Net::containing(route.addr(), route.prefix_len()));
    let local_network = private_network(settings.external_ip, routes);
    let config = Config {
        network: settings.network_config(),
        state_dir: settings.state_dir.clone(),
        peers: settings.peers.iter().filter_map(ipv4).collect(),
        subnet: local_network.filter(|network| !Policy::may_be_shared(*network)),
        local_network,
        token: settings.options.join_token.clone(),
        wants_secret: !settings.options.no_encryption,
    };
    let membership = Membership::open(config).await?;
    membership.set_allowed(allow_list::read().ok().flatten().unwrap_or_default());
    Ok(Arc::new(membership))
}

pub(super) async fn run(membership: Arc<Membership>, discoverd: Discoverd, client: Client) {
    let has_update_ended = || {
        // A program that belongs to no release takes part in no update.
        let Some(stamp) = Stamp::own() else { return true };
        let meta = discoverd.registry().meta(flynn_cluster_client::UPDATE_SERVICE).unwrap_or_default();
        let state = meta.parse::<flynn_update::State>().ok().flatten();
        state.is_some_and(|state| state.completed >= Some(stamp.version) && state.running().is_none())
    };
    membership.run(&discoverd, &client, has_update_ended).await;
}

/// Returns the smallest private network around an address.
/// Some clouds give an interface a /32, and a route to its network.
fn private_network(address: Ipv4Addr, routes: impl Iterator<Item = Ipv4Net>) -> Option<Ipv4Net> {
    let around = routes.filter(|route| route.contains(address) && route.prefix_len() < 32);
    around.filter(|route| allow_list::is_private(*route)).max_by_key(|route| route.prefix_len())
}

#[cfg(test)]
mod tests {
    #[test]
    fn hosts_join_by_themselves_only_from_a_private_subnet() {
        for (address, routes, expected) in [
            ("10.0.1.5", "0.0.0.0/0 10.0.0.0/8 10.0.1.0/24", Some("10.0.1.0/24")),
            ("10.0.1.5", "0.0.0.0/0 10.0.1.5/32 10.0.0.0/20", Some("10.0.0.0/20")),
            ("10.0.1.5", "0.0.0.0/0 10.0.0.0/19", None),
            ("192.168.140.5", "0.0.0.0/0 192.168.128.0/17", None),
            ("10.0.1.5", "0.0.0.0/0 0.0.0.0/1 10.0.0.0/7", None),
            ("203.0.113.5", "0.0.0.0/0 203.0.113.0/24 10.0.0.0/16", None),
        ] {
            let routes = routes.split(' ').map(|route| route.parse().unwrap());
            let subnet = super::private_network(address.parse().unwrap(), routes);
            let subnet = subnet.filter(|network| !super::Policy::may_be_shared(*network));
            assert_eq!(subnet.map(String::from).as_deref(), expected, "{address}");
        }
    }
}
