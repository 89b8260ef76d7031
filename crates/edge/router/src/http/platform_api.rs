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
use crate::headers::X_FORWARDED_PROTO;
use crate::http::connection_context::Origin;
use crate::http::error_page::Reason;
use crate::private_clients::{PrivateClients, is_private};
use crate::settings::Settings;

/// Shows private clients the cluster's state without a key.
const STATUS_SERVICE: &str = "status-web";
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
        private_clients: &PrivateClients,
        origin: &Origin,
        service: &str,
        headers: &HeaderMap,
    ) -> Option<Reason> {
        let address = origin.peer.ip().to_canonical();
        if !Catalogue::own().takes_cluster_key(service) || settings.is_trusted(address) == Some(true) {
            return None;
        }

        // At a load balancer's address, one visitor would use up the requests of all.
        let count = self.0.lock().count(client(address), Instant::now());
        if count > settings.limits.api_requests_per_minute && !private_clients.is_unlisted(settings, origin, headers) {
            return Some(Reason::TooManyRequests);
        }

        if origin.is_tls() || !headers.contains_key(AUTHORIZATION) {
            return None;
        }
        if is_private(address)
            && (has_come_over_https(headers) || !private_clients.withholds_trust(settings, origin, headers))
        {
            return None;
        }
        if !std::mem::replace(&mut self.0.lock().has_warned, true) {
            warn!(%address, service, "a key came over plain HTTP, and not from a private client: use HTTPS, and rotate the key");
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

/// Whether a proxy says that it has received the request over HTTPS. Any client can claim that, but the guard is against
/// mistakes, and a client that has the key gains nothing by sending it in clear text.
fn has_come_over_https(headers: &HeaderMap) -> bool {
    headers.get(X_FORWARDED_PROTO).is_some_and(|proto| proto == "https")
}

/// Returns whether a request to one of the platform's services gets the mark of a shared address, or `None` for an app.
pub(super) fn has_shared_address(
    settings: &Settings,
    private_clients: &PrivateClients,
    origin: &Origin,
    service: &str,
    headers: &HeaderMap,
) -> Option<bool> {
    if service == STATUS_SERVICE {
        return Some(private_clients.withholds_trust(settings, origin, headers));
    }
    // Here the mark closes nothing. It keeps one visitor's wrong passwords from counting against all others.
    Catalogue::own().takes_cluster_key(service).then(|| private_clients.is_unlisted(settings, origin, headers))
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
