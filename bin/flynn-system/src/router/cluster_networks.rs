//! Passes the addresses of the cluster's own hosts and containers to the router.

use std::sync::Arc;

use flynn_discoverd_client::Client;
use flynn_lease::{Ipv4Net, Leases};
use flynn_router::PrivateClients;
use ipnet::IpNet;
use tracing::warn;

/// Follows the document of the hosts' subnets, until it is cancelled.
pub(super) async fn follow(client: Client, private_clients: Arc<PrivateClients>) {
    let mut revisions = client.document::<Leases>(flynn_lease::SERVICE).watch();
    loop {
        match revisions.next().await {
            Ok(revision) => private_clients.set_cluster_networks(networks_of(&revision.value)),
            Err(err) => warn!(%err, "cannot read the addresses of the cluster's hosts"),
        }
    }
}

fn networks_of(leases: &Leases) -> Vec<IpNet> {
    let networks = leases.iter().flat_map(|(subnet, lease)| [subnet, Ipv4Net::from(lease.public_ip)]);
    networks.filter_map(|network| IpNet::new(network.address().into(), network.prefix_len()).ok()).collect()
}
