//! The list of DNS providers, with their settings. The crate `dns-update` speaks their protocols.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use dns_update::DnsUpdater;
use dns_update::providers::rfc2136::DnsAddress;
use dns_update::providers::route53::Route53Config;
use flynn_types::setup::{DnsProvider, DnsSetting};

const REQUEST_TIMEOUT: Option<Duration> = Some(Duration::from_secs(10));

fn secret(name: &str, description: &str) -> DnsSetting {
    DnsSetting { is_secret: true, ..plain(name, description) }
}

fn plain(name: &str, description: &str) -> DnsSetting {
    DnsSetting { name: name.to_owned(), description: description.to_owned(), ..DnsSetting::default() }
}

fn optional(name: &str, description: &str, default: &str) -> DnsSetting {
    DnsSetting { default: Some(default.to_owned()), ..plain(name, description) }
}

/// [`connect`] gets the values in the order of each provider's settings.
pub(crate) fn all() -> Vec<DnsProvider> {
    let provider = |name: &str, title: &str, settings| DnsProvider { name: name.into(), title: title.into(), settings };
    vec![
        provider("bunny", "Bunny", vec![secret("BUNNY_API_KEY", "API key")]),
        provider(
            "cloudflare",
            "Cloudflare",
            vec![secret("CLOUDFLARE_DNS_API_TOKEN", "API token that may read the zone and edit its DNS")],
        ),
        provider("desec", "deSEC", vec![secret("DESEC_TOKEN", "Token")]),
        provider("digitalocean", "DigitalOcean", vec![secret("DO_AUTH_TOKEN", "Personal access token")]),
        provider(
            "dnsimple",
            "DNSimple",
            vec![secret("DNSIMPLE_OAUTH_TOKEN", "Account token"), plain("DNSIMPLE_ACCOUNT_ID", "Account id")],
        ),
        provider("gandi", "Gandi", vec![secret("GANDIV5_PERSONAL_ACCESS_TOKEN", "Personal access token")]),
        provider(
            "godaddy",
            "GoDaddy",
            vec![secret("GODADDY_API_KEY", "API key"), secret("GODADDY_API_SECRET", "API secret")],
        ),
        provider("hetzner", "Hetzner", vec![secret("HETZNER_API_TOKEN", "API token")]),
        provider("ionos", "IONOS", vec![secret("IONOS_API_KEY", "API key, as PREFIX.SECRET")]),
        provider("linode", "Linode", vec![secret("LINODE_TOKEN", "Personal access token")]),
        provider(
            "ovh",
            "OVHcloud",
            vec![
                plain("OVH_APPLICATION_KEY", "Application key"),
                secret("OVH_APPLICATION_SECRET", "Application secret"),
                secret("OVH_CONSUMER_KEY", "Consumer key"),
                optional("OVH_ENDPOINT", "Region: ovh-eu, ovh-ca or ovh-us", "ovh-eu"),
            ],
        ),
        provider(
            "porkbun",
            "Porkbun",
            vec![secret("PORKBUN_API_KEY", "API key"), secret("PORKBUN_SECRET_API_KEY", "Secret key")],
        ),
        provider(
            "rfc2136",
            "Your own name server (RFC 2136)",
            vec![
                plain("RFC2136_NAMESERVER", "Primary name server, as HOST or HOST:PORT"),
                plain("RFC2136_TSIG_KEY", "Name of the TSIG key"),
                secret("RFC2136_TSIG_SECRET", "Secret of the TSIG key, in base64"),
                optional("RFC2136_TSIG_ALGORITHM", "Algorithm of the TSIG key", "hmac-sha256"),
            ],
        ),
        provider(
            "route53",
            "Amazon Route 53",
            vec![
                plain("AWS_ACCESS_KEY_ID", "Access key id"),
                secret("AWS_SECRET_ACCESS_KEY", "Secret access key"),
                // The library would otherwise choose by the name, and may take a private zone.
                plain("AWS_HOSTED_ZONE_ID", "Id of the public hosted zone"),
            ],
        ),
        provider("scaleway", "Scaleway", vec![secret("SCW_SECRET_KEY", "Secret key")]),
        provider("vultr", "Vultr", vec![secret("VULTR_API_KEY", "API key")]),
    ]
}

/// Returns the values of a provider's settings. People paste keys with a line break at the end.
pub(crate) fn values<'a>(provider: &'a DnsProvider, env: &'a BTreeMap<String, String>) -> Result<Vec<&'a str>, String> {
    let mut values = Vec::new();
    for setting in &provider.settings {
        let given = env.get(&setting.name).map(|value| value.trim()).filter(|value| !value.is_empty());
        let missing = || format!("{} needs {} ({})", provider.name, setting.name, setting.description);
        let value = given.or(setting.default.as_deref()).ok_or_else(missing)?;

        // The library puts the values into headers.
        if !value.chars().all(|c| c.is_ascii_graphic()) {
            return Err(format!("{} has a space, or a character outside of ASCII", setting.name));
        }
        values.push(value);
    }
    Ok(values)
}

pub(crate) async fn connect(provider: &str, values: &[&str]) -> Result<DnsUpdater, String> {
    let timeout = REQUEST_TIMEOUT;
    let updater = match (provider, values) {
        ("bunny", [key]) => DnsUpdater::new_bunny(key, timeout),
        ("cloudflare", [token]) => DnsUpdater::new_cloudflare(token, timeout),
        ("desec", [token]) => DnsUpdater::new_desec(token, timeout),
        ("digitalocean", [token]) => DnsUpdater::new_digitalocean(token, timeout),
        ("dnsimple", [token, account]) => DnsUpdater::new_dnsimple(token, account, timeout),
        ("gandi", [token]) => DnsUpdater::new_gandiv5(token, timeout),
        ("godaddy", [key, secret]) => DnsUpdater::new_godaddy(key, secret, timeout),
        ("hetzner", [token]) => DnsUpdater::new_hetzner(token, timeout),
        ("ionos", [key]) => DnsUpdater::new_ionos(key, timeout),
        ("linode", [token]) => DnsUpdater::new_linode(token, timeout),
        ("ovh", [key, secret, consumer, region]) => {
            region.parse().and_then(|region| DnsUpdater::new_ovh(key, secret, consumer, region, timeout))
        }
        ("porkbun", [key, secret]) => DnsUpdater::new_porkbun(key, secret, timeout),
        ("rfc2136", [server, key_name, secret, algorithm]) => {
            let secret = BASE64_STANDARD.decode(secret).map_err(|_| "RFC2136_TSIG_SECRET is not base64")?;
            let algorithm = algorithm.to_ascii_lowercase();
            let algorithm =
                algorithm.trim_end_matches('.').parse().map_err(|()| format!("{algorithm} is no TSIG algorithm"))?;
            DnsUpdater::new_rfc2136_tsig(DnsAddress::Tcp(resolve(server).await?), key_name, secret, algorithm)
        }
        ("route53", [id, secret, zone]) => DnsUpdater::new_route53(Route53Config {
            access_key_id: (*id).to_owned(),
            secret_access_key: (*secret).to_owned(),
            session_token: None,
            region: None,
            hosted_zone_id: Some((*zone).to_owned()),
            private_zone_only: None,
            endpoint: None,
        }),
        ("scaleway", [key]) => DnsUpdater::new_scaleway(key, timeout),
        ("vultr", [key]) => DnsUpdater::new_vultr(key, timeout),
        _ => return Err(format!("{provider} is not a DNS provider of this version")),
    };
    updater.map_err(|err| err.to_string())
}

async fn resolve(server: &str) -> Result<SocketAddr, String> {
    if let Some(address) = crate::propagation::parse_server(server) {
        return Ok(address);
    }

    let with_port = if server.contains(':') { server.to_owned() } else { format!("{server}:53") };
    let found = tokio::net::lookup_host(with_port).await.map_err(|err| format!("cannot find {server}: {err}"))?;
    // Containers have only IPv4.
    found.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| format!("{server} has no address"))
}
