//! The host's resolvers.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

/// Where the host's resolvers are configured.
pub const PATH: &str = "/etc/resolv.conf";
/// Lists the resolvers behind systemd-resolved's stub on the loopback interface.
const SYSTEMD_RESOLVED_PATH: &str = "/run/systemd/resolve/resolv.conf";
const PORT: u16 = 53;

/// Returns the name servers in `/etc/resolv.conf`, except those at `own` addresses. An unreadable file counts as empty.
pub fn upstreams(own: &[IpAddr]) -> Vec<SocketAddr> {
    let read = |path: &str| std::fs::read_to_string(Path::new(path)).unwrap_or_default();
    with_servers_behind_stub(&read(PATH), &read(SYSTEMD_RESOLVED_PATH), own)
}

/// systemd-resolved's stub comes first, because only it knows the domains of VPNs. Its servers help while it is down.
fn with_servers_behind_stub(host: &str, resolved: &str, own: &[IpAddr]) -> Vec<SocketAddr> {
    let servers = name_servers(host, own);
    let is_stub = servers.iter().all(|address| address.ip().is_loopback());
    if is_stub { name_servers(&format!("{host}\n{resolved}"), own) } else { servers }
}

/// Returns the containers' file: the search list of the host's file, and one name server.
pub fn for_containers(host: &str, server: IpAddr) -> String {
    let domains = search_domains(host);
    let search = if domains.is_empty() { String::new() } else { format!("search {}\n", domains.join(" ")) };
    format!("{search}nameserver {server}\n")
}

/// Parses the last `search` line of a resolv.conf(5) file.
pub fn search_domains(text: &str) -> Vec<&str> {
    let search = text.lines().rev().find_map(|line| line.strip_prefix("search ")).unwrap_or_default();
    // systemd-resolved writes a dot for an empty list, which musl's resolver fails on.
    search.split_whitespace().filter(|domain| *domain != ".").collect()
}

/// Parses the `nameserver` lines of a resolv.conf(5) file, in order and without duplicates. Skips invalid lines. IPv6
/// zones are not supported.
pub fn name_servers(text: &str, own: &[IpAddr]) -> Vec<SocketAddr> {
    let mut servers = Vec::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        if words.next() != Some("nameserver") {
            continue;
        }
        let Some(ip) = words.next().and_then(|word| word.parse::<IpAddr>().ok()) else { continue };
        let address = SocketAddr::new(ip, PORT);
        if !ip.is_unspecified() && !own.contains(&ip) && !servers.contains(&address) {
            servers.push(address);
        }
    }
    servers
}

#[derive(Debug, thiserror::Error)]
#[error("discoverd: unable to resolve recursor address {entry}: {err}")]
pub struct UnresolvableUpstream {
    pub entry: String,
    pub err: io::Error,
}

/// Resolves upstreams that an operator configured: addresses or host names, with or without a port.
pub async fn resolve(entries: &[String]) -> Result<Vec<SocketAddr>, UnresolvableUpstream> {
    let mut servers = Vec::new();
    for entry in entries.iter().map(|entry| entry.trim()).filter(|entry| !entry.is_empty()) {
        let error = |err| UnresolvableUpstream { entry: entry.to_owned(), err };
        let bare = entry.trim_start_matches('[').trim_end_matches(']');
        let address = if let Ok(ip) = bare.parse::<IpAddr>() {
            SocketAddr::new(ip, PORT)
        } else {
            let with_port = if entry.contains(':') { entry.to_owned() } else { format!("{entry}:{PORT}") };
            let mut addresses = tokio::net::lookup_host(with_port).await.map_err(error)?;
            addresses.next().ok_or_else(|| error(io::Error::from(io::ErrorKind::NotFound)))?
        };
        servers.push(address);
    }
    Ok(servers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_addresses_and_invalid_lines_are_skipped() {
        let text = "# generated\nsearch a b\nnameserver 10.0.0.1\n nameserver  10.0.0.2 # second\nnameserver\n\
                    nameserver nonsense\nnameserver 100.100.1.1\nnameserver 10.0.0.1\nnameserver ::1\nnameserver 0.0.0.0\n";
        let own = ["100.100.1.1".parse().unwrap()];
        let expected: Vec<SocketAddr> =
            ["10.0.0.1:53", "10.0.0.2:53", "[::1]:53"].iter().map(|text| text.parse().unwrap()).collect();
        assert_eq!(name_servers(text, &own), expected);
    }

    #[tokio::test]
    async fn upstreams_need_no_port() {
        let entries = ["127.0.0.1", "::1", "[::1]", "127.0.0.1:5353", " ", "[::1]:99"].map(str::to_owned);
        let resolved: Vec<String> = resolve(&entries).await.unwrap().iter().map(ToString::to_string).collect();
        assert_eq!(resolved, ["127.0.0.1:53", "[::1]:53", "[::1]:53", "127.0.0.1:5353", "[::1]:99"]);
        let err = resolve(&["127.0.0.1:x".to_owned()]).await.unwrap_err();
        assert!(err.to_string().starts_with("discoverd: unable to resolve recursor address 127.0.0.1:x: "), "{err}");
    }

    #[test]
    fn jobs_resolve_names_as_a_host_with_systemd_resolved_does() {
        let (stub, behind) = ("nameserver 127.0.0.53\noptions edns0\nsearch .", "nameserver 10.0.0.1\n");
        assert_eq!(format!("{:?}", with_servers_behind_stub(stub, behind, &[])), "[127.0.0.53:53, 10.0.0.1:53]");
        assert_eq!(format!("{:?}", with_servers_behind_stub("nameserver 10.0.0.2", behind, &[])), "[10.0.0.2:53]");
        let gateway = [10, 213, 0, 1].into();
        assert_eq!(for_containers(stub, gateway), "nameserver 10.213.0.1\n");
        assert_eq!(
            for_containers("search a.test . b.test\n", gateway),
            "search a.test b.test\nnameserver 10.213.0.1\n"
        );
    }
}
