//! Settings.

mod error;
mod single_sign_on;

pub use error::ConfigError;
pub use single_sign_on::SingleSignOn;

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use flynn_types::secret::Secret;
use flynn_types::setup::address_of_domain;

use crate::credentials::{Keys, TokenKey};
use crate::domain;

/// Longer than the database's statement timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);

const DEFAULT_MAX_OBJECTS: i64 = 100_000;
/// Leaves room to replace a token once a year.
const DEFAULT_MAX_TOKEN_DAYS: i64 = 400;
const DEFAULT_AUDIT_RETENTION_DAYS: i64 = 400;

/// The controller's settings, except for its database.
#[derive(Clone, Debug)]
pub struct Config {
    pub keys: Keys,
    /// Verifies access tokens. Without it, all tokens are refused.
    pub tokens: Option<TokenKey>,
    /// PEM, served at `/ca-cert`.
    pub ca_cert: String,
    /// The cluster's domain; empty for no default routes.
    pub default_route_domain: String,
    /// The name at which people log in; empty for one below the cluster's domain.
    pub dashboard_domain: String,
    /// An address at which that site answers too. A cluster that has begun without a domain has one.
    pub dashboard_address: Option<Ipv4Addr>,
    /// The folder with the pages of that site.
    pub dashboard_dir: PathBuf,
    pub single_sign_on: Option<SingleSignOn>,
    /// Whether downloads for a build follow the app's network rules. By default, they do unless the cluster predates that.
    pub confine_fetches: Option<bool>,
    pub audit_retention_days: i64,
    /// The longest lifetime of a new token.
    pub max_token_days: i64,
    /// The cluster keeps the defaults of the release that has created it. The database says so, and no variable does.
    pub inherits_access: bool,
    /// The operator has seen what the cluster has inherited, so the status no longer lists it.
    pub accepts_inherited_access: bool,
    /// Default routes get automatic certificates while those are enabled.
    pub auto_tls: bool,
    /// Seed for generated app names.
    pub name_seed: Vec<u8>,
    /// Logs every request with its body.
    pub audit: bool,
    /// Origins that browsers may call from, with `*` and `?` as wildcards. `None` allows none, unless the cluster
    /// inherits its access.
    pub cors_origins: Option<Vec<String>>,
    /// HTTP and HTTPS ports that routes may name besides the default ones, and ports that TCP routes may not have.
    pub ports: Ports,
    /// Key of the host API, if hosts require one.
    pub host_key: Option<Secret>,
    /// URL of the log aggregator.
    pub log_aggregator: String,
    /// Reported by the status endpoint; `dev` by default.
    pub version: String,
    pub max_routes_per_app: i64,
    pub max_jobs_per_process_type: i64,
    /// Timeout for requests that depend only on the database.
    pub request_timeout: Duration,
}

/// Ports of the routers.
#[derive(Clone, Debug, Default)]
pub struct Ports {
    pub http: Vec<u16>,
    pub https: Vec<u16>,
}

/// Environment variables that the controller reads.
pub mod vars {
    /// Accepted keys, separated by commas; the first is used for own calls.
    pub const AUTH_KEY: &str = "AUTH_KEY";
    /// Names of the keys in logs, in the same order.
    pub const AUTH_KEY_IDS: &str = "AUTH_KEY_IDS";
    /// Base64url of a PKIX public key (ECDSA).
    pub const ACCESS_TOKEN_KEY: &str = "ACCESS_TOKEN_KEY";
    /// Seconds.
    pub const ACCESS_TOKEN_MAX_VALIDITY: &str = "ACCESS_TOKEN_MAX_VALIDITY";
    pub const CA_CERT: &str = "CA_CERT";
    pub const DEFAULT_ROUTE_DOMAIN: &str = "DEFAULT_ROUTE_DOMAIN";
    pub const DASHBOARD_DOMAIN: &str = "DASHBOARD_DOMAIN";
    pub const DASHBOARD_ADDRESS: &str = "DASHBOARD_ADDRESS";
    pub const AUDIT_RETENTION_DAYS: &str = "AUDIT_RETENTION_DAYS";
    pub const MAX_TOKEN_DAYS: &str = "MAX_TOKEN_DAYS";
    pub const ACCEPT_INHERITED_ACCESS: &str = "ACCEPT_INHERITED_ACCESS";
    pub const CONFINE_BUILD_FETCHES: &str = "CONFINE_BUILD_FETCHES";
    /// `true` for the controller that a restore starts on the database of a backup.
    pub const RESTORE_MODE: &str = "RESTORE_MODE";
    pub const AUTO_TLS: &str = "AUTO_TLS";
    /// Hex of 10 bytes.
    pub const NAME_SEED: &str = "NAME_SEED";
    pub const MAX_ROUTES_PER_APP: &str = "MAX_ROUTES_PER_APP";
    pub const MAX_JOBS_PER_PROCESS_TYPE: &str = "MAX_JOBS_PER_PROCESS_TYPE";
    pub const AUDIT_LOG: &str = "AUDIT_LOG";
    pub const CORS_ALLOWED_ORIGINS: &str = "CORS_ALLOWED_ORIGINS";
    /// Key of the hosts' API.
    pub const FLYNN_HOST_AUTH_KEY: &str = "FLYNN_HOST_AUTH_KEY";
    /// Ports of the router beside 80 and 443, separated by commas.
    pub const ADDITIONAL_HTTP_PORTS: &str = "ADDITIONAL_HTTP_PORTS";
    pub const ADDITIONAL_HTTPS_PORTS: &str = "ADDITIONAL_HTTPS_PORTS";
}

impl Config {
    /// Returns the default settings with a single key.
    pub fn new(key: &str) -> Self {
        Self {
            keys: Keys::new(key, ""),
            tokens: None,
            ca_cert: String::new(),
            default_route_domain: String::new(),
            dashboard_domain: String::new(),
            dashboard_address: None,
            dashboard_dir: "/usr/share/flynn/dashboard".into(),
            confine_fetches: None,
            single_sign_on: None,
            audit_retention_days: DEFAULT_AUDIT_RETENTION_DAYS,
            max_token_days: DEFAULT_MAX_TOKEN_DAYS,
            inherits_access: false,
            accepts_inherited_access: false,
            name_seed: vec![0; 10],
            auto_tls: false,
            audit: false,
            cors_origins: None,
            ports: Ports::default(),
            host_key: None,
            log_aggregator: "http://logaggregator.discoverd".into(),
            version: "dev".into(),
            max_routes_per_app: DEFAULT_MAX_OBJECTS,
            max_jobs_per_process_type: DEFAULT_MAX_OBJECTS,
            request_timeout: REQUEST_TIMEOUT,
        }
    }

    /// Returns the names that the site for logging in may have, the preferred one first.
    pub fn dashboard_domains(&self) -> Vec<String> {
        match (self.dashboard_domain.as_str(), self.default_route_domain.as_str()) {
            ("", "") => Vec::new(),
            ("", cluster) => vec![format!("dashboard.{cluster}"), format!("flynn-dashboard.{cluster}")],
            (own, _) => vec![own.to_owned()],
        }
    }

    /// Returns all values of the header `Host` at which that site answers.
    pub fn dashboard_hosts(&self) -> Vec<String> {
        let mut hosts = self.dashboard_domains();
        hosts.extend(self.dashboard_address.map(|address| address.to_string()));
        hosts
    }

    /// Whether the cluster still has the domain of a wildcard DNS service with which it has begun.
    pub fn is_trial(&self) -> bool {
        self.dashboard_address.is_some() && address_of_domain(&self.default_route_domain).is_some()
    }

    /// Reads the variables; empty ones count as unset.
    pub fn from_vars(vars: impl Fn(&str) -> Option<String>) -> Result<Self, ConfigError> {
        let var = |name: &str| vars(name).unwrap_or_default();
        let keys = Keys::new(&var(vars::AUTH_KEY), &var(vars::AUTH_KEY_IDS));
        if keys.first().is_none() {
            return Err(ConfigError::NoKey);
        }
        let max_validity = match var(vars::ACCESS_TOKEN_MAX_VALIDITY) {
            text if text.is_empty() => TokenKey::DEFAULT_MAX_LIFETIME,
            text => Duration::from_secs(text.parse().map_err(|_| ConfigError::MaxValidity(text))?),
        };
        let tokens = match var(vars::ACCESS_TOKEN_KEY) {
            text if text.is_empty() => None,
            text => Some(TokenKey::parse(&text, max_validity).map_err(ConfigError::TokenKey)?),
        };
        let seed = var(vars::NAME_SEED);
        let name_seed = match hex::decode(&seed) {
            Ok(bytes) if bytes.len() == 10 => bytes,
            Ok(bytes) if bytes.is_empty() => vec![0; 10],
            _ => return Err(ConfigError::NameSeed(seed)),
        };
        let ports = |name: &'static str| -> Result<Vec<u16>, ConfigError> {
            let parts = list(&var(name)).into_iter();
            parts.map(|text| text.parse::<u16>().map_err(|_| ConfigError::Port { name, text })).collect()
        };
        let limit = |name: &'static str, default| match var(name) {
            text if text.is_empty() => Ok(default),
            text => text.parse().ok().filter(|limit| *limit > 0).ok_or(ConfigError::Limit { name, text }),
        };
        let dashboard_domain = var(vars::DASHBOARD_DOMAIN).to_ascii_lowercase();
        // Under the API's own name, the site would hide the API.
        if !dashboard_domain.is_empty()
            && (!domain::is_domain(&dashboard_domain) || dashboard_domain.starts_with("controller."))
        {
            let expected = "a name of its own, such as login.example.com";
            return Err(ConfigError::Invalid { name: vars::DASHBOARD_DOMAIN, text: dashboard_domain, expected });
        }
        let dashboard_address = match var(vars::DASHBOARD_ADDRESS) {
            text if text.is_empty() => None,
            text => Some(text.parse().map_err(|_| ConfigError::Invalid {
                name: vars::DASHBOARD_ADDRESS,
                text,
                expected: "an IPv4 address",
            })?),
        };
        let origins = list(&var(vars::CORS_ALLOWED_ORIGINS));
        Ok(Self {
            keys,
            tokens,
            ca_cert: var(vars::CA_CERT),
            default_route_domain: var(vars::DEFAULT_ROUTE_DOMAIN),
            dashboard_domain,
            dashboard_address,
            confine_fetches: var(vars::CONFINE_BUILD_FETCHES).parse().ok(),
            single_sign_on: SingleSignOn::from_vars(&var)?,
            audit_retention_days: limit(vars::AUDIT_RETENTION_DAYS, DEFAULT_AUDIT_RETENTION_DAYS)?,
            max_token_days: limit(vars::MAX_TOKEN_DAYS, DEFAULT_MAX_TOKEN_DAYS)?,
            accepts_inherited_access: var(vars::ACCEPT_INHERITED_ACCESS) == "true",
            auto_tls: var(vars::AUTO_TLS) == "true",
            name_seed,
            audit: var(vars::AUDIT_LOG) == "true",
            cors_origins: Some(origins).filter(|origins| !origins.is_empty()),
            ports: Ports { http: ports(vars::ADDITIONAL_HTTP_PORTS)?, https: ports(vars::ADDITIONAL_HTTPS_PORTS)? },
            host_key: Some(var(vars::FLYNN_HOST_AUTH_KEY)).filter(|key| !key.is_empty()).map(Secret::new),
            max_routes_per_app: limit(vars::MAX_ROUTES_PER_APP, DEFAULT_MAX_OBJECTS)?,
            max_jobs_per_process_type: limit(vars::MAX_JOBS_PER_PROCESS_TYPE, DEFAULT_MAX_OBJECTS)?,
            ..Self::new("")
        })
    }
}

/// The parts of a list separated by commas.
fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}
