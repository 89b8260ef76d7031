//! Reads the `Authorization` header.

use base64::Engine as _;
use http::{HeaderMap, header};

/// Has no `Debug`, so that it cannot reach a log.
pub enum Authorization {
    Basic { user: String, password: String },
    Bearer(String),
}

impl Authorization {
    /// Returns `None` if the header is missing, is malformed, or has another scheme.
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        let (scheme, rest) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self::Bearer(rest.trim().to_owned()));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }

        let decoded = String::from_utf8(base64::prelude::BASE64_STANDARD.decode(rest.trim()).ok()?).ok()?;
        let (user, password) = decoded.split_once(':')?;
        Some(Self::Basic { user: user.to_owned(), password: password.to_owned() })
    }

    /// Returns the password of Basic authentication, whatever the user.
    pub fn basic_password(headers: &HeaderMap) -> Option<String> {
        match Self::of(headers)? {
            Self::Basic { password, .. } => Some(password),
            Self::Bearer(_) => None,
        }
    }
}
