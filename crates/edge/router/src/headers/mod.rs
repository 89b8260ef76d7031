//! Rewrites the headers of proxied messages. Pure.

mod forward;
mod request_id;
mod trailers;

pub(crate) use forward::{Forwarded, ForwardedPolicy, fold_cookies, rewrite_request, rewrite_response};
pub(crate) use request_id::is_acceptable as is_acceptable_request_id;
pub(crate) use trailers::strip_trailers;

use http::header::{CONNECTION, UPGRADE};
use http::{HeaderMap, HeaderName};

pub(crate) const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub(crate) const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
pub(crate) const X_REQUEST_START: HeaderName = HeaderName::from_static("x-request-start");

/// Tokens of all lines of a header, without blanks and empty items.
fn tokens(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    // The request validator splits bytes too, and both must find the same tokens.
    let parts = headers.get_all(name).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    parts.filter_map(|part| str::from_utf8(part.trim_ascii()).ok()).filter(|token| !token.is_empty())
}

pub(crate) fn connection_tokens(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    tokens(headers, CONNECTION)
}

fn has_token(headers: &HeaderMap, name: HeaderName, expected: &str) -> bool {
    tokens(headers, name).any(|token| token.eq_ignore_ascii_case(expected))
}

/// Whether `Connection` asks for another protocol.
pub(crate) fn offers_upgrade(headers: &HeaderMap) -> bool {
    headers.contains_key(CONNECTION) && has_token(headers, CONNECTION, "upgrade")
}

/// Whether a message asks for an upgrade that the router passes on.
///
/// Java's clients offer cleartext HTTP/2 with every request. Some servers then drop the request's body, and if one accepted,
/// all later requests would bypass the routes and their policies.
pub(crate) fn wants_upgrade(headers: &HeaderMap) -> bool {
    offers_upgrade(headers) && !has_token(headers, UPGRADE, "h2c")
}

#[cfg(test)]
mod tests;
