//! The addresses of the proxies and mirrors in `flynn cluster build-env`.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::{Duration, Instant};

use flynn_types::build::BUILD_ENV_PREFIX;
use flynn_types::host::ActiveJob;
use futures_util::future::join_all;
use url::Url;

use super::directory::is_receiver;

const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);
/// All other changes of the rules wait meanwhile.
const RESOLVE_TIMEOUT: Duration = Duration::from_millis(500);

/// Resolves the servers' names, and keeps the results while the settings stay the same: a build may still use an earlier
/// answer.
#[derive(Debug, Default)]
pub(super) struct BuildEndpoints {
    servers: BTreeSet<(String, u16)>,
    addresses: BTreeSet<SocketAddrV4>,
    resolved_at: Option<Instant>,
}

impl BuildEndpoints {
    /// Reads the settings from the receivers among the jobs. A build's own environment is not to be trusted.
    pub(super) async fn of(&mut self, jobs: &[(Ipv4Addr, ActiveJob)]) -> BTreeSet<SocketAddrV4> {
        let env =
            jobs.iter().filter(|(_, active)| is_receiver(&active.job)).flat_map(|(_, active)| &active.job.config.env);
        let settings = env.filter_map(|(name, value)| Some((name.strip_prefix(BUILD_ENV_PREFIX)?, value)));
        let servers: BTreeSet<_> = settings.flat_map(|(name, value)| servers_in(name, value)).collect();
        if servers != self.servers {
            *self = Self { servers, ..Self::default() };
        }
        if self.resolved_at.is_none_or(|at| at.elapsed() > RESOLVE_INTERVAL) {
            let resolve = |server| tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(server));
            let answers = join_all(self.servers.iter().cloned().map(resolve)).await;
            self.addresses.extend(answers.into_iter().flatten().flatten().flatten().filter_map(
                |address| match address {
                    SocketAddr::V4(address) => Some(address),
                    SocketAddr::V6(_) => None,
                },
            ));
            self.resolved_at = Some(Instant::now());
        }
        self.addresses.clone()
    }
}

/// Returns host and port of each URL in a setting.
fn servers_in(name: &str, value: &str) -> Vec<(String, u16)> {
    let is_proxy = ["http_proxy", "https_proxy"].contains(&name.to_ascii_lowercase().as_str());
    let server = |word: &str| {
        let url =
            Url::parse(&if is_proxy && !word.contains("://") { format!("http://{word}") } else { word.to_owned() });
        url.ok().and_then(|url| Some((url.host_str()?.to_owned(), url.port_or_known_default()?)))
    };
    // Cargo's `sparse+https` is no known scheme.
    let words = value.split([',', '|', ' ', '\n']).map(|word| word.trim_start_matches("sparse+"));
    words.filter_map(server).collect()
}

#[cfg(test)]
mod tests {
    use super::servers_in;

    #[test]
    fn settings_name_their_servers_in_many_ways() {
        for (name, value, expected) in [
            ("https_proxy", "me:secret@proxy.corp:3128", &[("proxy.corp", 3128)][..]),
            ("GOPROXY", "https://go.corp,http://10.0.0.1:81|direct", &[("go.corp", 443), ("10.0.0.1", 81)]),
            ("CARGO_REGISTRIES_CORP_INDEX", "sparse+https://crates.corp/index/", &[("crates.corp", 443)]),
            ("NO_PROXY", "10.0.0.1,.corp,db:5432", &[]),
        ] {
            let found = servers_in(name, value);
            assert_eq!(found.iter().map(|(host, port)| (host.as_str(), *port)).collect::<Vec<_>>(), expected);
        }
    }
}
