//! Access control. Hosts fetch layers without a key, by URLs that cannot be guessed.

use std::fmt;

use flynn_http::Authorization;
use flynn_identity::{Allow, Rule};
use flynn_types::secret::Secret;
use http::{HeaderMap, Method};

/// The requests for files, as [`Keys::allow`] decides them. Workers also delete without a key.
pub(crate) const RULES: [Rule; 7] = [
    Rule { method: Method::GET, path: "/{name}", allow: Allow::Anyone },
    Rule { method: Method::GET, path: "/", allow: Allow::KeyHolders },
    Rule { method: Method::GET, path: "/repos/{name}", allow: Allow::KeyHolders },
    Rule { method: Method::GET, path: "/builds/{name}", allow: Allow::KeyHolders },
    Rule { method: Method::GET, path: "/{name}-cache.tgz", allow: Allow::KeyHolders },
    Rule { method: Method::PUT, path: "/{name}", allow: Allow::KeyHolders },
    Rule { method: Method::DELETE, path: "/{name}", allow: Allow::KeyHolders },
];

/// Keys with full access. An empty list allows every request.
#[derive(Clone, Default)]
pub struct Keys(Vec<Secret>);

/// Prints only the number of keys.
impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} keys", self.0.len())
    }
}

impl Keys {
    /// Parses a comma-separated list. It has two keys during a rotation.
    pub fn new(list: &str) -> Self {
        Self(list.split(',').map(str::trim).filter(|key| !key.is_empty()).map(Secret::from).collect())
    }

    /// Whether a request is authorized. The key is the HTTP Basic password or a bearer token.
    pub(crate) fn allow(&self, method: &Method, name: &str, headers: &HeaderMap) -> bool {
        let reads = !matches!(*method, Method::PUT | Method::DELETE);
        if self.0.is_empty() || reads && !is_private(method, name) {
            return true;
        }
        let Some(presented) = request_key(headers) else { return false };
        // Compares in constant time.
        self.0.iter().fold(false, |allowed, key| {
            allowed
                | aws_lc_rs::constant_time::verify_slices_are_equal(key.expose().as_bytes(), presented.as_bytes())
                    .is_ok()
        })
    }
}

/// Source code, build caches and build logs are private. So are listings, which would reveal all other names.
fn is_private(method: &Method, name: &str) -> bool {
    let directories = ["/repos/", "/builds/"];
    name == "/" && method == Method::GET
        || directories.iter().any(|directory| name.starts_with(directory))
        || name.ends_with("-cache.tgz")
}

fn request_key(headers: &HeaderMap) -> Option<String> {
    let (Authorization::Bearer(key) | Authorization::Basic { password: key, .. }) = Authorization::of(headers)?;
    Some(key)
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use http::HeaderValue;
    use http::header;

    use super::*;

    #[test]
    fn writers_need_a_key_when_there_is_one() {
        let basic = |text: &str| format!("Basic {}", base64::prelude::BASE64_STANDARD.encode(text));
        let keys = Keys::new("old, new,");
        let file = "/slugs/layers/1.squashfs";
        for (keys, method, authorization, allowed) in [
            (&Keys::new(" , "), Method::PUT, None, true),
            (&keys, Method::GET, None, true),
            (&keys, Method::HEAD, None, true),
            (&keys, Method::PUT, None, false),
            (&keys, Method::DELETE, None, false),
            (&keys, Method::PUT, Some(basic(":new")), true),
            (&keys, Method::DELETE, Some(basic("anybody:old")), true),
            (&keys, Method::PUT, Some(basic(":")), false),
            (&keys, Method::PUT, Some(basic(":newer")), false),
            (&keys, Method::PUT, Some(basic("new")), false),
            (&keys, Method::PUT, Some("Bearer new".to_owned()), true),
            (&keys, Method::PUT, Some("Bearer old, new".to_owned()), false),
            (&keys, Method::PUT, Some("Digest new".to_owned()), false),
        ] {
            let header = authorization.iter().map(|text| (header::AUTHORIZATION, HeaderValue::from_str(text).unwrap()));
            assert_eq!(keys.allow(&method, file, &header.collect()), allowed, "{method} {authorization:?}");
        }
        for (method, name, allowed) in [
            (Method::GET, "/repos/1.tar", false),
            (Method::HEAD, "/repos/1/manifest.json", false),
            (Method::GET, "/builds/1/2", false),
            (Method::GET, "/1-cache.tgz", false),
            (Method::GET, "/", false),
            (Method::HEAD, "/", true),
            (Method::GET, "/slugs/images/1.json", true),
        ] {
            assert_eq!(keys.allow(&method, name, &HeaderMap::new()), allowed, "{method} {name}");
            assert!(Keys::default().allow(&method, name, &HeaderMap::new()));
        }
        assert_eq!(format!("{keys:?}"), "2 keys");
    }
}
