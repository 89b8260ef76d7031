//! Image references (`github.com/distribution/reference`).

use std::fmt;
use std::str::FromStr;

use crate::Digest;

/// The default registry.
const DOCKER_HUB: &str = "docker.io";
/// The host that serves its API.
const DOCKER_HUB_HOST: &str = "registry-1.docker.io";

/// `[REGISTRY/]NAME[:TAG][@DIGEST]`; with `http://` before it, the registry is asked without TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    registry: String,
    repository: String,
    /// A digest or a tag.
    version: String,
    insecure: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("{text:?} is not a valid image name: {reason}")]
pub struct InvalidReference {
    text: String,
    reason: &'static str,
}

impl Reference {
    /// Name or address of the registry, with its port.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    /// Returns the registry as the user writes it, with `http://` if it has no TLS.
    pub(crate) fn named_registry(&self) -> String {
        format!("{}{}", if self.insecure { "http://" } else { "" }, self.registry)
    }

    /// Whether the reference starts with `http://`.
    pub(crate) fn is_insecure(&self) -> bool {
        self.insecure
    }

    pub(crate) fn repository(&self) -> &str {
        &self.repository
    }

    pub(crate) fn version(&self) -> &str {
        &self.version
    }

    /// Returns the registry's URL. Local registries use HTTP: they have no certificate, and their traffic stays on the
    /// machine.
    pub(crate) fn base(&self) -> String {
        let host = if self.registry == DOCKER_HUB { DOCKER_HUB_HOST } else { &self.registry };
        let scheme = if self.insecure || is_local(host) { "http" } else { "https" };
        format!("{scheme}://{host}")
    }
}

/// Returns one name for all of Docker Hub's names.
pub(crate) fn canonical_registry(host: &str) -> &str {
    if ["index.docker.io", DOCKER_HUB_HOST].contains(&host) { DOCKER_HUB } else { host }
}

fn is_local(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(address) => address.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    let address = name.parse::<std::net::IpAddr>();
    name == "localhost" || name.ends_with(".localhost") || address.is_ok_and(|address| address.is_loopback())
}

impl FromStr for Reference {
    type Err = InvalidReference;

    fn from_str(text: &str) -> Result<Self, InvalidReference> {
        let invalid = |reason| InvalidReference { text: text.to_owned(), reason };
        let (insecure, name) = match text.strip_prefix("http://") {
            Some(name) => (true, name),
            None => (false, text.strip_prefix("https://").unwrap_or(text)),
        };
        let (name, digest) = match name.split_once('@') {
            Some((name, digest)) => {
                (name, Some(digest.parse::<Digest>().map_err(|_| invalid("its digest is not sha256:…"))?))
            }
            None => (name, None),
        };
        // A colon before the last slash belongs to the registry's port.
        let (name, tag) = match name.rsplit_once(':') {
            Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
            _ => (name, None),
        };
        if tag.is_some_and(|tag| !is_tag(tag)) {
            return Err(invalid("its tag has other characters than letters, digits, `_`, `.` and `-`, or too many"));
        }
        let is_registry = |first: &str| insecure || first.contains(['.', ':']) || first == "localhost";
        let (registry, repository) = match name.split_once('/') {
            Some((first, rest)) if is_registry(first) => (canonical_registry(first), rest),
            _ => (DOCKER_HUB, name),
        };
        let is_official = registry == DOCKER_HUB && !repository.contains('/');
        let repository = if is_official { format!("library/{repository}") } else { repository.to_owned() };
        if !repository.split('/').all(is_component) {
            return Err(invalid("it has other characters than lower-case letters, digits, `_`, `.`, `-` and `/`"));
        }
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | ':' | '[' | ']');
        if !registry.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '[') || !registry.chars().all(allowed) {
            return Err(invalid("its registry is not a valid host name"));
        }
        let version = digest.map_or_else(|| tag.unwrap_or("latest").to_owned(), |digest| digest.to_string());
        Ok(Self { registry: registry.to_owned(), repository, version, insecure })
    }
}

fn is_tag(tag: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    (1..=128).contains(&tag.len()) && tag.chars().all(allowed) && !tag.starts_with(['.', '-'])
}

fn is_component(part: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    part.starts_with(is_alphanumeric)
        && part.ends_with(is_alphanumeric)
        && part.chars().all(|c| is_alphanumeric(c) || matches!(c, '_' | '.' | '-'))
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.version.contains(':') { '@' } else { ':' };
        write!(f, "{}/{}{separator}{}", self.registry, self.repository, self.version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_docker_reads_them() {
        let digest = Digest::of(b"");
        for (text, whole, base) in [
            ("busybox", "docker.io/library/busybox:latest", "https://registry-1.docker.io"),
            ("docker.io/python:3.12", "docker.io/library/python:3.12", "https://registry-1.docker.io"),
            ("index.docker.io/node", "docker.io/library/node:latest", "https://registry-1.docker.io"),
            ("registry-1.docker.io/node", "docker.io/library/node:latest", "https://registry-1.docker.io"),
            ("registry.k8s.io/pause", "registry.k8s.io/pause:latest", "https://registry.k8s.io"),
            ("acme/shop:v2", "docker.io/acme/shop:v2", "https://registry-1.docker.io"),
            ("ghcr.io/acme/shop", "ghcr.io/acme/shop:latest", "https://ghcr.io"),
            ("localhost/shop", "localhost/shop:latest", "http://localhost"),
            ("127.0.0.1:5000/a/b/c:1.0", "127.0.0.1:5000/a/b/c:1.0", "http://127.0.0.1:5000"),
            ("[::1]:5000/a", "[::1]:5000/a:latest", "http://[::1]:5000"),
            ("http://registry:5000/a", "registry:5000/a:latest", "http://registry:5000"),
        ] {
            let reference: Reference = text.parse().unwrap();
            assert_eq!((reference.to_string().as_str(), reference.base().as_str()), (whole, base), "{text}");
        }
        let pinned: Reference = format!("ghcr.io/acme/shop:v2@{digest}").parse().unwrap();
        assert_eq!(pinned.to_string(), format!("ghcr.io/acme/shop@{digest}"));
        for text in ["", "Shop", "a//b", "../a", "shop:", "shop:a b", "shop@sha256:12", "a b.c/d", "http:///a"] {
            assert!(text.parse::<Reference>().is_err(), "{text}");
        }
    }
}
