//! The first steps of a cluster: its domain, its certificates, and the DNS zones in which it proves its names.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::overview::{CertificateState, DnsState};

/// The public DNS service below which a cluster without a domain of its own gets its names.
pub const DEFAULT_WILDCARD_DNS: &str = "sslip.io";

/// Returns the domain that a wildcard DNS service resolves to this address, such as `192-0-2-1.sslip.io`.
pub fn domain_of_address(address: Ipv4Addr, service: &str) -> String {
    format!("{}.{service}", address.to_string().replace('.', "-"))
}

/// The inverse of [`domain_of_address`], for any service.
pub fn address_of_domain(domain: &str) -> Option<Ipv4Addr> {
    domain.split_once('.')?.0.replace('-', ".").parse().ok()
}

/// How far the cluster's domain and certificates are set up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterSetup {
    pub domain: String,
    /// The domain is one of a wildcard DNS service, which stands in until the cluster gets its own.
    pub is_trial: bool,
    /// The domain to which the cluster is moving.
    pub next_domain: Option<String>,
    /// Why the last attempt of that move has failed. The cluster tries again.
    pub move_error: String,
    /// The address at which people should log in.
    pub dashboard_url: String,
    /// The certificate of the platform's own names.
    pub certificate: CertificateState,
    pub certificate_error: String,
    /// One wildcard certificate serves the platform and all apps' default domains.
    pub has_wildcard: bool,
    /// The platform's database has no replicas. With three hosts, a scale-out adds them.
    pub is_singleton: bool,
}

/// Where the names below a domain point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DomainCheck {
    pub dns: DnsState,
    pub addresses: Vec<String>,
    /// The addresses at which the cluster is known.
    pub cluster_addresses: Vec<String>,
}

/// Orders certificates for the platform, and for the default domains of all present and later apps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PlatformCertificates {
    pub contact_email: String,
    /// Empty keeps the present certificate authority, which is Let's Encrypt at first.
    pub directory_url: String,
    pub terms_of_service_agreed: bool,
}

/// A zone in which the cluster may write the records of DNS challenges.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DnsZone {
    /// Such as `example.com`. A request takes it from the path.
    pub name: String,
    /// The name of a provider of `GET /dns-providers`.
    pub provider: String,
    /// The provider's settings. Responses leave them out.
    pub env: BTreeMap<String, String>,
    /// The servers, as `IP` or `IP:PORT`, that must have a record before it counts as published. By default, the zone's NS
    /// records name them.
    pub name_servers: Vec<String>,
}

/// Omits the settings, which hold keys.
impl std::fmt::Debug for DnsZone {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DnsZone").field("name", &self.name).field("provider", &self.provider).finish_non_exhaustive()
    }
}

/// A service or a protocol with which a zone can be changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DnsProvider {
    pub name: String,
    pub title: String,
    pub settings: Vec<DnsSetting>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DnsSetting {
    /// The key in a zone's `env`.
    pub name: String,
    pub description: String,
    pub is_secret: bool,
    /// Null if the setting is required.
    pub default: Option<String>,
}

/// The controller's answer to the router that orders a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DnsChallengeStatus {
    /// Why the domain cannot be proven by DNS. Empty if it can.
    pub obstacle: String,
    /// The name servers that have answered with the record.
    pub confirmed_by: Vec<String>,
    /// The name servers that have answered without it.
    pub missing_at: Vec<String>,
}

/// A new key for a backup destination. The cluster does not store it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupKey {
    /// The single line of the key's file.
    pub line: String,
}

/// Returns the wildcard that covers a name: `*.example.com` for `shop.example.com`. A wildcard stands for exactly one label.
pub fn covering_wildcard(name: &str) -> Option<String> {
    let (label, parent) = name.split_once('.')?;
    (label != "*" && parent.contains('.')).then(|| format!("*.{parent}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_domain_that_begins_with_an_address_has_one() {
        let address = Ipv4Addr::new(192, 0, 2, 1);
        assert_eq!(address_of_domain(&domain_of_address(address, "nip.io")), Some(address));

        for domain in ["example.com", "ec2-192-0-2-1.example.com", "192-0-2.sslip.io", "192.0.2.1", "192-0-2-1", ""] {
            assert_eq!(address_of_domain(domain), None, "{domain}");
        }
    }

    #[test]
    fn a_wildcard_covers_one_label_below_a_domain() {
        assert_eq!(covering_wildcard("a.b.example.com").as_deref(), Some("*.b.example.com"));
        for name in ["example.com", "*.example.com", "localhost"] {
            assert_eq!(covering_wildcard(name), None, "{name}");
        }
    }
}
