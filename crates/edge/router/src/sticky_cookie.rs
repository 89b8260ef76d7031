//! The cookie of sticky routes, as the Go router writes and reads it. Pure but for the nonce.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crypto_secretbox::aead::{Aead as _, KeyInit as _};
use crypto_secretbox::{Key, Nonce, XSalsa20Poly1305};
use flynn_types::secret::Secret;
use http::{HeaderMap, HeaderValue, header};

/// Name of the cookie.
pub const NAME: &str = "_backend";
const NONCE_BYTES: usize = 24;

/// The key that all routers of a cluster share, so that each can read the others' cookies.
#[derive(Clone)]
pub struct CookieKey {
    cipher: XSalsa20Poly1305,
    /// Other keys are derived from it.
    secret: Secret<[u8; 32]>,
}

/// Why a cookie key is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCookieKey {
    #[error("COOKIE_KEY is missing: it must be 32 bytes in standard base64")]
    Missing,
    #[error("COOKIE_KEY is not standard base64")]
    Base64,
    #[error("COOKIE_KEY has {0} bytes, it must have 32")]
    Length(usize),
}

impl std::fmt::Debug for CookieKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CookieKey(…)")
    }
}

impl CookieKey {
    pub fn new(key: &[u8; 32]) -> Self {
        Self { cipher: XSalsa20Poly1305::new(Key::from_slice(key)), secret: Secret::new(*key) }
    }

    /// Returns the raw key, for deriving other cluster-wide keys.
    pub(crate) fn secret(&self) -> &[u8; 32] {
        self.secret.expose()
    }

    /// A key that no other router has.
    pub fn random() -> Self {
        Self::new(&rand::random())
    }

    /// Reads the variable `COOKIE_KEY`.
    ///
    /// # Errors
    /// Fails unless `text` is the base64 of exactly 32 bytes.
    pub fn from_base64(text: &str) -> Result<Self, InvalidCookieKey> {
        if text.is_empty() {
            return Err(InvalidCookieKey::Missing);
        }
        let bytes = STANDARD.decode(text).map_err(|_| InvalidCookieKey::Base64)?;
        let key = bytes.as_slice().try_into().map_err(|_| InvalidCookieKey::Length(bytes.len()))?;
        Ok(Self::new(key))
    }

    /// The value of a cookie that pins to `backend`, with a fresh nonce.
    pub fn seal(&self, backend: SocketAddr) -> String {
        self.seal_with(backend, rand::random())
    }

    fn seal_with(&self, backend: SocketAddr, nonce: [u8; NONCE_BYTES]) -> String {
        let plain = backend.to_string();
        let sealed =
            self.cipher.encrypt(Nonce::from_slice(&nonce), plain.as_bytes()).expect("an address is not too long");
        STANDARD.encode([&nonce[..], &sealed].concat())
    }

    /// Returns the backend that a cookie pins to, or `None` if no router of this cluster wrote it.
    pub fn open(&self, value: &str) -> Option<SocketAddr> {
        let bytes = STANDARD.decode(value).ok()?;
        let (nonce, sealed) = bytes.split_at_checked(NONCE_BYTES)?;
        let plain = self.cipher.decrypt(Nonce::from_slice(nonce), sealed).ok()?;
        std::str::from_utf8(&plain).ok()?.parse().ok()
    }
}

/// Returns the still encrypted value of a request's sticky cookie. Of several, clients send the one with the longest path first.
pub fn find(headers: &HeaderMap) -> Option<&str> {
    // The app's own cookies may hold any bytes.
    let pairs =
        headers.get_all(header::COOKIE).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs
        .filter_map(|pair| str::from_utf8(pair).ok())
        .find_map(|pair| pair.trim().strip_prefix(NAME)?.strip_prefix('='))
}

/// Returns the cookie's path for a route's path, so that the sticky routes of a domain do not replace each other's cookie.
///
/// A path that clients would encode cannot be compared with a cookie's path, so its cookie covers the whole domain.
pub(crate) fn path_of(route_path: &str) -> &str {
    let path = route_path.trim_end_matches('/');
    let is_plain = path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte));
    if is_plain && !path.is_empty() { path } else { "/" }
}

/// Returns the `Set-Cookie` header of a session cookie with this value.
pub(crate) fn set_cookie(value: &str, path: &str, is_https: bool) -> HeaderValue {
    // The cookie grants nothing, and a front end on another site needs it too. Browsers allow that only over HTTPS.
    let scope = if is_https { "; Secure; SameSite=None" } else { "" };
    HeaderValue::from_str(&format!("{NAME}={value}; Path={path}; HttpOnly{scope}")).expect("both are plain ASCII")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> CookieKey {
        CookieKey::new(&std::array::from_fn(|n| n as u8))
    }

    #[test]
    fn cookies_are_those_of_the_go_router() {
        let value = "ZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXp7+qpl9W8dL2BpOTyjuaM7rDOJqecLhv7HhNMUrg+0myg=";
        let backend: SocketAddr = "100.100.4.7:8080".parse().unwrap();
        assert_eq!(key().open(value), Some(backend));
        assert_eq!(key().seal_with(backend, std::array::from_fn(|n| 100 + n as u8)), value);
        assert_ne!(key().seal(backend), key().seal(backend), "each cookie has its own nonce");
        assert_eq!(key().open(&key().seal(backend)), Some(backend));
    }

    #[test]
    fn foreign_cookies_are_ignored() {
        let foreign = CookieKey::random().seal("10.0.0.1:80".parse().unwrap());
        for value in ["", "x", "====", "AAAA", &foreign] {
            assert_eq!(key().open(value), None, "{value}");
        }
    }

    #[test]
    fn the_cookie_is_found_among_others() {
        let mut headers = HeaderMap::new();
        headers.append(header::COOKIE, HeaderValue::from_static("a=b; _backendx=no"));
        assert_eq!(find(&headers), None);
        headers.append(header::COOKIE, HeaderValue::from_static("c=d;_backend=abc=; e=f"));
        assert_eq!(find(&headers), Some("abc="));
    }

    #[test]
    fn a_key_is_32_bytes_of_base64() {
        let error = |text: &str| CookieKey::from_base64(text).unwrap_err();
        assert_eq!(error(""), InvalidCookieKey::Missing);
        assert_eq!(error("???"), InvalidCookieKey::Base64);
        assert_eq!(error(&STANDARD.encode([0; 31])), InvalidCookieKey::Length(31));
        assert!(CookieKey::from_base64(&STANDARD.encode([0; 32])).is_ok());
        assert!(error("").to_string().contains("COOKIE_KEY"));
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_values_do_not_open(value in ".*") {
            proptest::prop_assert_eq!(key().open(&value), None);
        }
    }
}
