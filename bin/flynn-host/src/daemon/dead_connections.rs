//! Decides which connections of this host's jobs are dead, and resets them. Each daemon does so for its own host.
//!
//! Three events end connections without a word: a database's primary is replaced (`primaries`), a host is lost, and a host
//! boots again (`hosts`). A connection that has received data since the event is never reset.

mod hosts;
mod primaries;

use std::sync::Arc;
use std::time::Instant;

use flynn_cluster_client::Cluster;
use flynn_discoverd::Discoverd;
use flynn_network::Network;
use tokio::sync::watch;

/// Returns the present time if this host has no bridge yet, which means that it has no connections of an earlier daemon's
/// jobs either. Call it before the network starts.
pub(super) fn time_of_boot(bridge: &str) -> Option<Instant> {
    let lookup = nix::net::if_::if_nametoindex(bridge);
    (lookup == Err(nix::errno::Errno::ENODEV)).then(Instant::now)
}

/// Runs until it is cancelled.
pub(super) async fn reset(
    mut network: watch::Receiver<Option<Arc<Network>>>,
    discoverd: Discoverd,
    cluster: Cluster,
    booted_at: Option<Instant>,
) {
    let Some(network) = network.wait_for(Option::is_some).await.ok().and_then(|network| network.clone()) else {
        return;
    };
    let registry = discoverd.registry();
    tokio::join!(primaries::follow(&network, &registry), hosts::follow(&network, &discoverd, &cluster, booted_at));
}
