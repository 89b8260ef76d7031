//! The optional key of the host API.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use flynn_http::Authorization;
use flynn_http::Failure;
use flynn_types::error::{ApiError, ErrorCode};
use parking_lot::Mutex;

use crate::host::Host;

/// Requests without a valid key that one address may send in [`WINDOW`].
const MAX_FAILURES: u32 = 100;
const WINDOW: Duration = Duration::from_secs(60);
/// Maximum number of tracked addresses. Beyond it, all counts are reset.
const MAX_ADDRESSES: usize = 10_000;

/// Counts failures per address in fixed windows.
#[derive(Debug, Default)]
pub(crate) struct AuthFailureLimiter {
    windows: Mutex<HashMap<IpAddr, (Instant, u32)>>,
}

impl AuthFailureLimiter {
    /// Counts a failure. Returns `false` if the address has exceeded its limit.
    fn admit(&self, address: IpAddr, now: Instant) -> bool {
        let mut windows = self.windows.lock();
        if windows.len() >= MAX_ADDRESSES {
            windows.retain(|_, (window_start, _)| now.duration_since(*window_start) < WINDOW);
            if windows.len() >= MAX_ADDRESSES {
                windows.clear();
            }
        }
        let (window_start, count) = windows.entry(address).or_insert((now, 0));
        if now.duration_since(*window_start) >= WINDOW {
            *window_start = now;
            *count = 0;
        }
        *count += 1;
        *count <= MAX_FAILURES
    }
}

/// Refuses requests without the key, when one is configured.
pub(super) async fn require_key(State(host): State<Arc<Host>>, request: Request, next: Next) -> Response {
    let Some(key) = host.auth_key() else { return next.run(request).await };
    if request_key(request.headers()).is_some_and(|candidate| constant_time_eq(candidate.as_bytes(), key.as_bytes())) {
        return next.run(request).await;
    }
    let address = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|info| info.0.ip());
    let admitted = address.is_none_or(|address| host.auth_failures().admit(address, Instant::now()));
    if !admitted {
        let error =
            ApiError::new(ErrorCode::RateLimited, "too many requests without a valid key, try again in a minute");
        return Failure::from(error.retryable()).into_response();
    }
    let mut response = Failure::from(ApiError::new(ErrorCode::Unauthorized, "authentication required")).into_response();
    let challenge = HeaderValue::from_static("Basic realm=\"flynn-host\"");
    response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    response
}

/// The key in `Auth-Key`, or the password of HTTP Basic.
fn request_key(headers: &HeaderMap) -> Option<String> {
    if let Some(key) = headers.get("auth-key") {
        return key.to_str().ok().map(str::to_owned);
    }
    Authorization::basic_password(headers)
}

/// Compares in a time that depends on the lengths only.
fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |differs, (x, y)| differs | (x ^ y)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_101st_failure_within_a_minute_is_one_too_many() {
        let limit = AuthFailureLimiter::default();
        let now = Instant::now();
        let one = IpAddr::from([127, 0, 0, 1]);
        let other = IpAddr::from([127, 0, 0, 2]);
        assert!((0..MAX_FAILURES).all(|_| limit.admit(one, now)));
        assert!(!limit.admit(one, now) && limit.admit(other, now));
        assert!(limit.admit(one, now + WINDOW));
    }

    #[test]
    fn the_key_comes_as_a_header_or_as_a_password() {
        let headers = |name: &'static str, value: &'static str| {
            HeaderMap::from_iter([(name.parse().unwrap(), HeaderValue::from_static(value))])
        };
        assert_eq!(request_key(&headers("auth-key", "k")), Some("k".into()));
        assert_eq!(request_key(&headers("authorization", "Basic OnNlY3JldA==")), Some("secret".into()));
        assert_eq!(request_key(&headers("authorization", "Bearer x")), None);
        assert!(constant_time_eq(b"a", b"a") && !constant_time_eq(b"a", b"b") && !constant_time_eq(b"a", b"aa"));
    }
}
