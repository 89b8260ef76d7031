//! Guards the platform's own APIs against keys in clear text, and against too many requests of one client.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use flynn_catalogue::Catalogue;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use parking_lot::Mutex;
use tracing::warn;

use crate::guard::client;
use crate::http::connection_context::Origin;
use crate::http::error_page::Reason;
use crate::settings::Settings;

const WINDOW_INTERVAL: Duration = Duration::from_secs(60);
/// Further clients are not counted until the window ends.
const MAX_CLIENTS: usize = 100_000;

#[derive(Debug, Default)]
pub(crate) struct PlatformApiGuard(Mutex<Window>);

#[derive(Debug, Default)]
struct Window {
    started_at: Option<Instant>,
    requests: HashMap<IpAddr, u32>,
    has_warned: bool,
}

impl PlatformApiGuard {
    /// Returns the reason for refusing a request to a service, if there is one.
    pub(super) fn check(
        &self,
        settings: &Settings,
        origin: &Origin,
        service: &str,
        headers: &HeaderMap,
    ) -> Option<Reason> {
        let address = origin.peer.ip().to_canonical();
        if !Catalogue::own().takes_cluster_key(service) || settings.is_trusted(address) == Some(true) {
            return None;
        }
        let mut window = self.0.lock();
        if window.count(client(address), Instant::now()) > settings.limits.api_requests_per_minute {
            return Some(Reason::TooManyRequests);
        }
        if origin.is_tls() || !headers.contains_key(AUTHORIZATION) || is_private(address) {
            return None;
        }
        if !std::mem::replace(&mut window.has_warned, true) {
            warn!(%address, service, "a key came over plain HTTP from a public address: use HTTPS, and rotate the key");
        }
        settings.limits.refuses_cleartext_keys.then_some(Reason::CleartextKey)
    }
}

impl Window {
    /// Returns the client's number of requests in this window, including the new one.
    fn count(&mut self, client: IpAddr, now: Instant) -> u32 {
        if self.started_at.is_none_or(|at| now.duration_since(at) >= WINDOW_INTERVAL) {
            *self = Self { started_at: Some(now), ..Self::default() };
        }
        if self.requests.len() >= MAX_CLIENTS && !self.requests.contains_key(&client) {
            return 1;
        }
        let count = self.requests.entry(client).or_default();
        *count = count.saturating_add(1);
        *count
    }
}

fn is_private(address: IpAddr) -> bool {
    match address {
        // The shared addresses of 100.64.0.0/10 are those of containers and of VPNs.
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_private() || matches!(ip.octets(), [100, 64..=127, ..]),
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unique_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_count_starts_again_after_a_minute() {
        let (mut window, client, now) = (Window::default(), IpAddr::from([192, 0, 2, 1]), Instant::now());
        assert_eq!([now, now, now + WINDOW_INTERVAL].map(|at| window.count(client, at)), [1, 2, 1]);
    }
}
