//! Resolves host names.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;

/// The addresses of a name, in the order to try. Their ports apply if the URL has no port.
pub type Addresses = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

type Lookup = Arc<dyn Fn(&str) -> Option<Addresses> + Send + Sync>;

/// Resolves a name below `localhost` without DNS (RFC 6761 section 6.3), from `/etc/hosts` or else to loopback.
/// Browsers and curl do this, but not every system resolver does. Returns `None` for other names.
fn local(name: &str) -> Option<Vec<SocketAddr>> {
    if !name.ends_with(".localhost") {
        return None;
    }
    let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
    let named = hosts.lines().filter_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address: IpAddr = words.next()?.parse().ok()?;
        words.any(|word| word == name).then_some(address)
    });
    let mut found: Vec<_> = named.collect();
    if found.is_empty() {
        found = vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    }
    Some(found.into_iter().map(|address| (address, 0).into()).collect())
}

/// An optional custom lookup that falls back to the system's resolver.
#[derive(Clone, Default)]
pub(super) struct Resolver {
    lookup: Option<Lookup>,
}

impl Resolver {
    pub(super) fn with(lookup: impl Fn(&str) -> Option<Addresses> + Send + Sync + 'static) -> Self {
        Self { lookup: Some(Arc::new(lookup)) }
    }

    /// Resolves the host of `url` to this address. A redirect to another host needs DNS as usual.
    pub(super) fn fixed(url: &str, address: IpAddr) -> Self {
        let host = url::Url::parse(url).ok().and_then(|url| url.host_str().map(str::to_owned));
        Self::with(move |name| {
            let found: Addresses = Box::pin(std::future::ready(Ok(vec![SocketAddr::new(address, 0)])));
            (host.as_deref() == Some(name)).then_some(found)
        })
    }

    /// Returns the addresses of a URL's host. The URL's port takes precedence over ports from the lookup.
    pub(super) async fn addresses(&self, host: &str, port: Option<u16>, is_https: bool) -> io::Result<Vec<SocketAddr>> {
        let default_port = if is_https { 443 } else { 80 };
        let mut found = match host.parse::<IpAddr>() {
            Ok(address) => vec![SocketAddr::new(address, 0)],
            Err(_) => self.look_up(host).await?,
        };
        for address in &mut found {
            if port.is_some() || address.port() == 0 {
                address.set_port(port.unwrap_or(default_port));
            }
        }
        Ok(found)
    }

    async fn look_up(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        if let Some(found) = local(name) {
            return Ok(found);
        }
        match self.lookup.as_ref().and_then(|lookup| lookup(name)) {
            Some(found) => found.await,
            None => Ok(tokio::net::lookup_host((name, 0)).await?.collect()),
        }
    }
}

impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Names").field("lookup", &self.lookup.is_some()).finish_non_exhaustive()
    }
}
