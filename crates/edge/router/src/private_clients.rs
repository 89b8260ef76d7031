//! Distinguishes clients on private networks from load balancers, whose private address all visitors share.
//!
//! A private address stands for itself if it belongs to the cluster, comes from a PROXY header or a trusted proxy, or is
//! listed in [`Settings::private_clients`]. Any other is *unlisted*, and gets nothing that is meant for private clients.
//!
//! A cluster of an earlier release has no list, and its clients must keep working. Until it gets one, only the addresses that
//! check the router's health are taken for load balancers, and the router reports the addresses that it is unsure about.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use http::HeaderMap;
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::warn;

use crate::headers::X_FORWARDED_FOR;
use crate::http::Origin;
use crate::settings::Settings;

/// Far more than a cloud's load balancer has addresses.
const MAX_HEALTH_CHECKERS: usize = 4096;
/// Enough for a warning.
const MAX_DOUBTFUL: usize = 8;

/// A router's knowledge about private addresses.
#[derive(Debug, Default)]
pub struct PrivateClients {
    cluster_networks: ArcSwap<Vec<IpNet>>,
    health_checkers: Mutex<BTreeSet<IpAddr>>,
    doubtful: watch::Sender<BTreeSet<IpAddr>>,
}

impl PrivateClients {
    /// Sets the addresses of the cluster's hosts and containers.
    pub fn set_cluster_networks(&self, networks: Vec<IpNet>) {
        self.doubtful.send_if_modified(|doubtful| {
            let count = doubtful.len();
            doubtful.retain(|address| !contains(&networks, *address));
            doubtful.len() != count
        });
        self.cluster_networks.store(Arc::new(networks));
    }

    /// Watches the unlisted addresses that have asked for something private, in a router without a list.
    pub fn doubtful(&self) -> watch::Receiver<BTreeSet<IpAddr>> {
        self.doubtful.subscribe()
    }

    /// Whether the request's address is private, and may be that of a load balancer.
    pub(crate) fn is_unlisted(&self, settings: &Settings, origin: &Origin, headers: &HeaderMap) -> bool {
        let address = origin.peer.ip().to_canonical();
        let is_listed = settings.private_clients.as_ref().is_some_and(|networks| contains(networks, address));
        if is_listed || origin.is_from_proxy_header || !may_pass_for_private(address) {
            return false;
        }
        if settings.is_trusted(address) == Some(true) {
            return !headers.contains_key(X_FORWARDED_FOR);
        }

        let is_own = address.is_loopback() || contains(&self.cluster_networks.load(), address);
        !is_own && !flynn_identity::is_local_address(address)
    }

    /// Whether a request for something private must be treated like one from the internet, in spite of its address.
    pub(crate) fn withholds_trust(&self, settings: &Settings, origin: &Origin, headers: &HeaderMap) -> bool {
        if !self.is_unlisted(settings, origin, headers) {
            return false;
        }
        if settings.private_clients.is_some() {
            return true;
        }

        let address = origin.peer.ip().to_canonical();
        if self.doubtful.send_if_modified(|doubtful| doubtful.len() < MAX_DOUBTFUL && doubtful.insert(address)) {
            warn!(%address, "a private address may be a load balancer: name the real clients in PRIVATE_CLIENTS");
        }
        self.health_checkers.lock().contains(&address)
    }

    pub(crate) fn record_health_check(&self, settings: &Settings, origin: &Origin, headers: &HeaderMap) {
        if settings.private_clients.is_none() && self.is_unlisted(settings, origin, headers) {
            let mut checkers = self.health_checkers.lock();
            if checkers.len() < MAX_HEALTH_CHECKERS {
                checkers.insert(origin.peer.ip().to_canonical());
            }
        }
    }
}

fn contains(networks: &[IpNet], address: IpAddr) -> bool {
    networks.iter().any(|network| network.contains(&address))
}

pub(crate) fn is_private(address: IpAddr) -> bool {
    match address {
        // The shared addresses of 100.64.0.0/10 are those of containers and of VPNs.
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_private() || matches!(ip.octets(), [100, 64..=127, ..]),
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unique_local(),
    }
}

/// The status service also counts the networks for documentation as private.
fn may_pass_for_private(address: IpAddr) -> bool {
    is_private(address) || matches!(address, IpAddr::V4(ip) if ip.is_documentation())
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;
    use crate::headers::{Forwarded, ForwardedPolicy};
    use crate::sticky_cookie::CookieKey;

    const BALANCER: &str = "10.255.0.5";
    const MONITOR: &str = "10.255.0.9";

    fn networks(text: &str) -> Vec<IpNet> {
        text.split_whitespace().map(|network| network.parse().unwrap()).collect()
    }

    fn settings(private_clients: Option<&str>) -> Settings {
        Settings { private_clients: private_clients.map(networks), ..Settings::new(CookieKey::random()) }
    }

    fn origin(address: &str) -> Origin {
        let empty = || HeaderValue::from_static("");
        let via = Forwarded { client: empty(), proto: empty(), port: empty(), policy: ForwardedPolicy::Append };
        Origin { via, peer: (address.parse::<IpAddr>().unwrap(), 1).into(), port_key: 0, is_from_proxy_header: false }
    }

    #[test]
    fn only_the_cluster_and_the_listed_networks_are_private_clients() {
        let (clients, settings) = (PrivateClients::default(), settings(Some("10.255.0.8/29")));
        clients.set_cluster_networks(networks("10.255.1.1/32 10.213.0.0/16"));
        let is_withheld = |origin: &Origin| clients.withholds_trust(&settings, origin, &HeaderMap::new());

        for address in [MONITOR, "10.255.1.1", "10.213.7.2", "127.0.0.1", "8.8.8.8"] {
            assert!(!is_withheld(&origin(address)), "{address}");
        }
        for address in [BALANCER, "::ffff:10.255.0.5", "fd00::5", "203.0.113.5"] {
            assert!(is_withheld(&origin(address)), "{address}");
        }
        assert!(!is_withheld(&Origin { is_from_proxy_header: true, ..origin(BALANCER) }));
        assert!(clients.doubtful().borrow().is_empty());
    }

    #[test]
    fn an_updated_cluster_keeps_its_clients_and_shuts_out_the_load_balancer_that_checks_its_health() {
        let (clients, settings, headers) = (PrivateClients::default(), settings(None), HeaderMap::new());
        clients.record_health_check(&settings, &origin(BALANCER), &headers);

        let is_withheld =
            [BALANCER, MONITOR].map(|address| clients.withholds_trust(&settings, &origin(address), &headers));

        assert_eq!(is_withheld, [true, false]);
        assert_eq!(clients.doubtful().borrow().len(), 2);
    }

    #[test]
    fn a_trusted_proxy_must_name_its_client() {
        let settings = Settings { trusted_proxies: networks("10.255.0.5/32"), ..settings(Some("")) };
        let named = HeaderMap::from_iter([(X_FORWARDED_FOR, HeaderValue::from_static(MONITOR))]);

        let is_withheld = |headers| PrivateClients::default().withholds_trust(&settings, &origin(BALANCER), &headers);

        assert_eq!([named, HeaderMap::new()].map(is_withheld), [false, true]);
    }
}
