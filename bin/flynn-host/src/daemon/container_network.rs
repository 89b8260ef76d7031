//! Chooses the network that this host proposes for the containers. Only the proposal of a cluster's first host counts.

use anyhow::Context as _;
use flynn_network::Ipv4Net;

use super::options::Options;
use super::saved_lease::load_lease;

/// The first two avoid 100.64.0.0/10, whose packets Tailscale drops.
const CANDIDATES: [&str; 3] = ["10.213.0.0/16", "172.29.0.0/16", "100.100.0.0/16"];

/// Returns the network of the host's lease, else `--network`, else one to which the machine has no route.
pub(super) fn choose(options: &Options) -> anyhow::Result<Ipv4Net> {
    let named =
        options.network.as_ref().map(|text| text.parse().with_context(|| format!("invalid --network {text:?}")));
    let known = load_lease(options).map(|lease| lease.network).or(named.transpose()?);
    Ok(known.unwrap_or_else(|| {
        let routes = flynn_check::routes().into_iter().filter(|(device, _)| *device != options.bridge_name);
        first_free(
            &routes.filter_map(|(_, route)| Ipv4Net::containing(route.addr(), route.prefix_len())).collect::<Vec<_>>(),
        )
    }))
}

fn first_free(routes: &[Ipv4Net]) -> Ipv4Net {
    let candidates = CANDIDATES.map(|text| text.parse::<Ipv4Net>().expect("a valid network"));
    // VPNs replace the default route by two halves.
    let is_free = |network: &Ipv4Net| routes.iter().all(|route| route.prefix_len() <= 1 || !route.overlaps(*network));
    candidates.into_iter().find(is_free).unwrap_or(candidates[0])
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_new_cluster_avoids_the_networks_of_its_first_host() {
        for (routes, expected) in [
            ("0.0.0.0/0 0.0.0.0/1 10.0.0.0/16", "10.213.0.0/16"),
            ("10.0.0.0/8", "172.29.0.0/16"),
            ("10.213.4.0/24 172.16.0.0/12", "100.100.0.0/16"),
        ] {
            let routes: Vec<_> = routes.split(' ').map(|route| route.parse().unwrap()).collect();
            assert_eq!(super::first_free(&routes).to_string(), expected);
        }
    }
}
