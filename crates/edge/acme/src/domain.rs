//! Names that a certificate can be ordered for.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// A lower-case DNS name without a final dot, such as `shop.example.com` or `*.example.com`. Safe to use as a file name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Domain(Arc<str>);

/// Why no certificate can be ordered for a name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDomain {
    #[error("{0:?} is an address: give the route a certificate, or name a domain")]
    Address(String),
    #[error("{0:?} is not a DNS name of at least two labels")]
    Name(String),
}

impl Domain {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn is_wildcard(&self) -> bool {
        self.0.starts_with("*.")
    }

    /// Returns the wildcard whose certificate is valid for this name too.
    pub fn covering_wildcard(&self) -> Option<Self> {
        flynn_types::setup::covering_wildcard(&self.0).map(|name| Self(name.into()))
    }
}

impl FromStr for Domain {
    type Err = InvalidDomain;

    fn from_str(text: &str) -> Result<Self, InvalidDomain> {
        let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        if name.parse::<IpAddr>().is_ok() {
            return Err(InvalidDomain::Address(text.to_owned()));
        }

        let mut labels = name.strip_prefix("*.").unwrap_or(&name).split('.');
        if labels.clone().count() < 2 || name.len() > 253 || !labels.all(is_label) {
            return Err(InvalidDomain::Name(text.to_owned()));
        }
        Ok(Self(name.into()))
    }
}

/// Letters, digits and inner hyphens (RFC 1123 section 2.1), at most 63.
fn is_label(label: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    !label.is_empty()
        && label.len() <= 63
        && !label.starts_with('-')
        && !label.ends_with('-')
        && label.bytes().all(inner)
}

impl TryFrom<String> for Domain {
    type Error = InvalidDomain;

    fn try_from(text: String) -> Result<Self, InvalidDomain> {
        text.parse()
    }
}

impl From<Domain> for String {
    fn from(domain: Domain) -> Self {
        domain.0.as_ref().to_owned()
    }
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_canonical() {
        assert_eq!("Shop.Example.COM.".parse::<Domain>().unwrap().as_str(), "shop.example.com");
        assert_eq!("xn--bcher-kva.example".parse::<Domain>().unwrap().as_str(), "xn--bcher-kva.example");
    }

    #[test]
    fn unsupported_names_are_refused_with_a_reason() {
        for (text, reason) in [
            ("*.com", "DNS name"),
            ("a.*.example.com", "DNS name"),
            ("*", "DNS name"),
            ("10.0.0.1", "address"),
            ("::1", "address"),
            ("localhost", "DNS name"),
            ("", "DNS name"),
            ("a..b", "DNS name"),
            ("a_b.c", "DNS name"),
            ("-a.b", "DNS name"),
            ("../a.b", "DNS name"),
            ("bücher.example", "DNS name"),
        ] {
            let err = text.parse::<Domain>().unwrap_err().to_string();
            assert!(err.contains(reason), "{text}: {err}");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_domain_is_a_safe_file_name(text in ".*") {
            if let Ok(domain) = text.parse::<Domain>() {
                let name = domain.as_str();
                proptest::prop_assert!(!name.starts_with('.') && !name.contains('/') && name.is_ascii());
                proptest::prop_assert_eq!(name.parse::<Domain>().unwrap(), domain);
            }
        }
    }
}
