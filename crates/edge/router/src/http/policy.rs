//! The optional rules of a route: allowed addresses, basic authentication, and a redirect to another domain. Pure.

use std::net::IpAddr;

use base64::Engine as _;
use flynn_types::router::RoutePolicy;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use ipnet::IpNet;

use crate::headers::X_FORWARDED_FOR;
use crate::settings::Settings;

/// An entry that cannot be read matches nobody, so a damaged list never opens a route.
#[derive(Debug)]
pub(crate) struct Policy {
    networks: Option<Vec<IpNet>>,
    users: Vec<String>,
    redirect_to: String,
    pub(super) compresses: bool,
}

impl Policy {
    pub(crate) fn new(policy: &RoutePolicy) -> Self {
        let networks = policy.allowed_networks.iter().filter_map(|network| network.parse().ok());
        Self {
            networks: (!policy.allowed_networks.is_empty()).then(|| networks.collect()),
            users: policy.users.clone(),
            redirect_to: policy.redirect_to.trim_end_matches('/').to_owned(),
            compresses: policy.compress,
        }
    }

    /// Whether the route keeps some visitors out.
    pub(super) fn is_private(&self) -> bool {
        self.networks.is_some() || !self.users.is_empty()
    }

    pub(super) fn allows_client(&self, settings: &Settings, peer: IpAddr, headers: &HeaderMap) -> bool {
        let Some(networks) = &self.networks else { return true };
        client_address(settings, peer, headers)
            .is_some_and(|client| networks.iter().any(|network| network.contains(&client)))
    }

    /// Whether the route has a list of networks that does not name exactly this address. An operator who lists a network
    /// rarely means the load balancer in it.
    pub(super) fn allows_only_by_network(&self, peer: IpAddr) -> bool {
        self.networks.as_ref().is_some_and(|networks| !networks.contains(&peer.to_canonical().into()))
    }

    pub(super) fn allows_user(&self, headers: &HeaderMap) -> bool {
        if self.users.is_empty() {
            return true;
        }
        let credentials = basic_credentials(headers).unwrap_or_default();
        let Some((name, password)) = credentials.split_once(':') else { return false };

        // The time of the comparison tells nothing to a client that does not know the salt.
        let mut entries =
            self.users.iter().filter_map(|user| user.strip_prefix(name)?.strip_prefix(':')?.split_once(':'));
        entries.any(|(salt, hash)| RoutePolicy::password_hash(salt, password) == hash)
    }

    /// A target without a scheme keeps that of the request.
    pub(super) fn redirect(&self, is_tls: bool, path_and_query: &str) -> Option<HeaderValue> {
        let scheme = match self.redirect_to.as_str() {
            "" => return None,
            target if target.contains("://") => "",
            _ if is_tls => "https://",
            _ => "http://",
        };
        let path = if path_and_query.starts_with('/') { path_and_query } else { "/" };
        HeaderValue::from_bytes(format!("{scheme}{}{path}", self.redirect_to).as_bytes()).ok()
    }
}

/// Follows `X-Forwarded-For` from its end, for as long as a trusted proxy has written the entry.
fn client_address(settings: &Settings, peer: IpAddr, headers: &HeaderMap) -> Option<IpAddr> {
    let lines = headers.get_all(X_FORWARDED_FOR).into_iter().rev();
    let mut hops = lines.flat_map(|line| line.to_str().unwrap_or_default().rsplit(','));
    let mut client = peer.to_canonical();
    while settings.is_trusted(client) == Some(true)
        && let Some(hop) = hops.next()
    {
        client = hop.trim().parse::<IpAddr>().ok()?.to_canonical();
    }
    Some(client)
}

fn basic_credentials(headers: &HeaderMap) -> Option<String> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = base64::prelude::BASE64_STANDARD.decode(encoded.trim()).ok()?;
    String::from_utf8(decoded).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))
}
