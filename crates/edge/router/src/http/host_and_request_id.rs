//! Reads the host and the id of a request.

use http::header::HOST;
use http::{HeaderMap, HeaderValue, Request};

use crate::headers::{X_REQUEST_ID, is_acceptable_request_id};

/// The host of a request as the client wrote it: the target's, where that has one, else that of the header.
pub(super) fn host<B>(request: &Request<B>) -> &str {
    match request.uri().authority() {
        Some(authority) => without_user(authority.as_str()),
        None => request.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default(),
    }
}

/// Strips the user info from an authority.
pub(super) fn without_user(authority: &str) -> &str {
    authority.rsplit_once('@').map_or(authority, |(_, host)| host)
}

/// The client's request id when it is acceptable, else a new one.
pub(super) fn request_id(headers: &HeaderMap) -> HeaderValue {
    match headers.get(X_REQUEST_ID) {
        Some(id) if is_acceptable_request_id(id.as_bytes()) => id.clone(),
        _ => fresh_request_id(),
    }
}

/// A random UUID of version 4.
pub(super) fn fresh_request_id() -> HeaderValue {
    let uuid = uuid::Builder::from_random_bytes(rand::random()).into_uuid();
    let mut text = [0; uuid::fmt::Hyphenated::LENGTH];
    HeaderValue::from_str(uuid.hyphenated().encode_lower(&mut text)).expect("a UUID is a header value")
}
