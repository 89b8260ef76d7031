//! The site's cookies. An app on a sibling domain cannot set one whose name starts with `__Host-`.

use axum::Json;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use chrono::TimeDelta;
use flynn_types::secret::Secret;

pub(super) const SESSION: &str = "__Host-flynn-session";
pub(super) const DEVICE: &str = "__Host-flynn-device";
pub(super) const SINGLE_SIGN_ON: &str = "__Host-flynn-sso";

/// Returns an empty value for an absent cookie.
pub(super) fn get(headers: &HeaderMap, name: &str) -> Secret {
    // The cookies of sibling domains need not be valid text.
    let mut pairs = headers.get_all(header::COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let value = pairs.find_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="));
    String::from_utf8_lossy(value.unwrap_or_default()).into_owned().into()
}

/// The cookies that a response sets. On its own, it is a response with an empty object.
#[derive(Default)]
pub(super) struct NewCookies(pub(super) HeaderMap);

impl NewCookies {
    /// `Lax` lets the cookie come along on the return from single sign-on.
    pub(super) fn set(mut self, name: &str, value: &str, lifetime: TimeDelta) -> Self {
        let line =
            format!("{name}={value}; Max-Age={}; Path=/; Secure; HttpOnly; SameSite=Lax", lifetime.num_seconds());
        self.0.append(header::SET_COOKIE, HeaderValue::try_from(line).expect("values are hex or base64"));
        self
    }

    pub(super) fn remove(self, name: &str) -> Self {
        self.set(name, "", TimeDelta::zero())
    }
}

impl IntoResponse for NewCookies {
    fn into_response(self) -> Response {
        (self.0, Json(serde_json::json!({}))).into_response()
    }
}
