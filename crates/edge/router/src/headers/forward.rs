//! Rewriting for the next hop.

use bytes::{BufMut as _, BytesMut};
use http::header::{CONNECTION, CONTENT_LENGTH, COOKIE, Entry, HOST, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::{
    X_FORWARDED_FOR, X_FORWARDED_PORT, X_FORWARDED_PROTO, X_REQUEST_ID, X_REQUEST_START, connection_tokens, has_token,
    is_acceptable_request_id, wants_upgrade,
};

const TRAILERS: HeaderName = HeaderName::from_static("trailers");
const ADDED_HEADERS: usize = 5;

/// The `X-Forwarded-*` values of a client, computed once per connection.
#[derive(Clone, Debug)]
pub(crate) struct Forwarded {
    /// The client's address without a port.
    pub(crate) client: HeaderValue,
    /// `http` or `https`
    pub(crate) proto: HeaderValue,
    /// The router's port.
    pub(crate) port: HeaderValue,
    pub(crate) policy: ForwardedPolicy,
}

/// How to treat `X-Forwarded-*` headers that a client sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ForwardedPolicy {
    /// Append the address of the client, which may be a proxy.
    Append,
    /// The client is a trusted proxy: keep its values and add only missing headers.
    Trust,
    /// Replace them with our values.
    Replace,
}

/// Turns a client's headers into those that the backend gets.
///
/// Returns the request id. `fresh_id` generates one if the client sent no acceptable id.
pub(crate) fn rewrite_request(
    headers: &mut HeaderMap,
    via: &Forwarded,
    unix_ms: u64,
    fresh_id: impl FnOnce() -> HeaderValue,
) -> HeaderValue {
    if headers.keys().any(is_hop_by_hop) {
        let accepts_trailers = has_token(headers, TE, "trailers");
        strip_hop_by_hop(headers);
        if accepts_trailers {
            headers.insert(TE, HeaderValue::from_static("trailers"));
        }
    }

    headers.reserve(ADDED_HEADERS);
    for (name, value) in
        [(X_FORWARDED_FOR, &via.client), (X_FORWARDED_PROTO, &via.proto), (X_FORWARDED_PORT, &via.port)]
    {
        match (via.policy, headers.entry(name)) {
            (_, Entry::Vacant(entry)) => drop(entry.insert(value.clone())),
            (ForwardedPolicy::Trust, Entry::Occupied(_)) => {}
            // Servers expect one scheme and one port. Those of a proxy that terminates TLS are the ones that the visitor used.
            (ForwardedPolicy::Append, Entry::Occupied(mut entry)) if entry.key() != X_FORWARDED_FOR => {
                let first = entry.get().to_str().unwrap_or_default().split(',').next().unwrap_or_default().trim();
                let is_kept =
                    if entry.key() == X_FORWARDED_PROTO { first == "https" } else { first.parse::<u16>().is_ok() };
                let kept = HeaderValue::from_str(first).ok().filter(|_| is_kept);
                entry.insert(kept.unwrap_or_else(|| value.clone()));
            }
            (ForwardedPolicy::Append, Entry::Occupied(mut entry)) => {
                let joined = join(entry.iter().chain([value]), b", ");
                entry.insert(joined.unwrap_or_else(|| value.clone()));
            }
            (ForwardedPolicy::Replace, Entry::Occupied(mut entry)) => drop(entry.insert(value.clone())),
        }
    }
    headers.insert(X_REQUEST_START, HeaderValue::from(unix_ms));
    match headers.entry(X_REQUEST_ID) {
        Entry::Occupied(entry) if is_acceptable_request_id(entry.get().as_bytes()) => entry.get().clone(),
        Entry::Occupied(mut entry) => {
            let id = fresh_id();
            entry.insert(id.clone());
            id
        }
        Entry::Vacant(entry) => entry.insert(fresh_id()).clone(),
    }
}

/// Turns a backend's headers into those that the client gets.
pub(crate) fn rewrite_response(headers: &mut HeaderMap) {
    if has_only_keep_alive(headers) {
        headers.remove(CONNECTION);
    } else if headers.keys().any(is_hop_by_hop) {
        strip_hop_by_hop(headers);
    }
}

/// Whether the message has no hop-by-hop header but `Connection: keep-alive`, as most responses do.
fn has_only_keep_alive(headers: &HeaderMap) -> bool {
    headers.iter().all(|(name, value)| {
        if name == CONNECTION { value == "keep-alive" } else { !is_hop_by_hop(name) && name.as_str() != "keep-alive" }
    })
}

/// One pass over the names is cheaper than a lookup for each of these, which most messages do not have.
fn is_hop_by_hop(name: &HeaderName) -> bool {
    matches!(name.as_str(), "connection" | "upgrade" | "te" | "transfer-encoding" | "trailers")
}

/// Removes hop-by-hop headers. An upgrade keeps them, except for those about framing.
fn strip_hop_by_hop(headers: &mut HeaderMap) {
    let upgrade = wants_upgrade(headers);
    if !upgrade {
        if headers.contains_key(CONNECTION) {
            let named: Vec<HeaderName> = connection_tokens(headers)
                .filter_map(|token| HeaderName::from_bytes(token.as_bytes()).ok())
                // A peer that could remove these could change the routing or framing of the message.
                .filter(|name| *name != HOST && *name != CONTENT_LENGTH)
                .collect();
            for name in named {
                headers.remove(name);
            }
            headers.remove(CONNECTION);
        }
        headers.remove(UPGRADE);
    }
    headers.remove(TE);
    headers.remove(TRAILERS);
    headers.remove(TRANSFER_ENCODING);
}

/// Joins `Cookie` headers: HTTP/2 allows several, but backends expect one.
pub(crate) fn fold_cookies(headers: &mut HeaderMap) {
    if headers.get_all(COOKIE).iter().nth(1).is_some()
        && let Some(joined) = join(headers.get_all(COOKIE).iter(), b"; ")
    {
        headers.insert(COOKIE, joined);
    }
}

/// Joins the non-empty values with a separator.
fn join<'a>(values: impl Iterator<Item = &'a HeaderValue>, by: &[u8]) -> Option<HeaderValue> {
    let mut joined = BytesMut::new();
    for value in values {
        if value.is_empty() {
            continue;
        }
        if !joined.is_empty() {
            joined.put_slice(by);
        }
        joined.put_slice(value.as_bytes());
    }
    HeaderValue::from_maybe_shared(joined.freeze()).ok()
}
