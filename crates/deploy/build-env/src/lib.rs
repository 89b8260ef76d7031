//! The cluster's settings for all builds, from `flynn cluster build-env`: proxy, certificate authority and mirrors.
//!
//! [`BuildEnv::variables`] prepares them for the programs that a build runs, and [`BuildEnv::egress`] for our own
//! downloads.
//!
//! **Invariant:** the settings are never part of the environment of an app or an image, nor of a cache key.

#![forbid(unsafe_code)]

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::{fs, io};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use flynn_http_client::Egress;
use flynn_types::build::{BUILD_ENV_PREFIX, CA_CERTIFICATE};

/// Tools disagree on the case of these names.
const PROXY_VARIABLES: [&str; 3] = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];
/// No proxy outside of the cluster can reach these.
pub const DIRECT_HOSTS: &str = "localhost,127.0.0.1,.discoverd";
/// The variables in which tools look for a file with all certificate authorities.
const BUNDLE_VARIABLES: [&str; 8] = [
    "CARGO_HTTP_CAINFO",
    "COMPOSER_CAFILE",
    "CURL_CA_BUNDLE",
    "GIT_SSL_CAINFO",
    "NODE_EXTRA_CA_CERTS",
    "PIP_CERT",
    "REQUESTS_CA_BUNDLE",
    "SSL_CERT_FILE",
];
/// The file with the authorities of Debian and Alpine, and that of Red Hat.
const SYSTEM_BUNDLES: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

/// The settings, by name.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct BuildEnv(pub BTreeMap<String, String>);

/// Omits the values, because URLs may have passwords.
impl std::fmt::Debug for BuildEnv {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl BuildEnv {
    /// Picks the settings out of an environment, in which their names have a prefix.
    pub fn from_prefixed(env: impl IntoIterator<Item = (String, String)>) -> Self {
        let settings =
            env.into_iter().filter_map(|(name, value)| Some((name.strip_prefix(BUILD_ENV_PREFIX)?.to_owned(), value)));
        Self(settings.collect())
    }

    /// Like [`Self::from_prefixed`], for the environment of this process.
    pub fn of_process() -> Self {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            name.into_string().ok().zip(value.into_string().ok())
        };
        Self::from_prefixed(std::env::vars_os().filter_map(text))
    }

    /// Returns the environment that [`Self::from_prefixed`] reads.
    pub fn to_prefixed(&self) -> BTreeMap<String, String> {
        self.0.iter().map(|(name, value)| (format!("{BUILD_ENV_PREFIX}{name}"), value.clone())).collect()
    }

    /// Returns the way to outside servers for our own HTTP client.
    pub fn egress(&self) -> Egress {
        let [http, https, exceptions] = self.proxies();
        let authorities = self.0.get(CA_CERTIFICATE).map_or("", String::as_str);
        Egress::default().with_proxies(&http, &https, &exceptions).with_pem_roots(authorities)
    }

    /// Returns the environment for a build's programs. Files that it names are written to `dir`.
    ///
    /// # Errors
    /// Fails if such a file cannot be written.
    pub fn variables(&self, dir: &Path) -> io::Result<BTreeMap<String, String>> {
        let mut variables = self.0.clone();
        for (name, value) in PROXY_VARIABLES.into_iter().zip(self.proxies()).filter(|(_, value)| !value.is_empty()) {
            variables.extend([(name.to_ascii_lowercase(), value.clone()), (name.to_owned(), value)]);
        }
        let Some(authorities) = self.0.get(CA_CERTIFICATE) else { return Ok(variables) };
        let bundle = dir.join("ca-certificates.crt").display().to_string();
        fs::write(&bundle, format!("{}\n{authorities}\n", public_authorities()))?;
        let apt = dir.join("apt.conf").display().to_string();
        fs::write(&apt, format!("Acquire::https::CAInfo \"{bundle}\";\n"))?;
        for (name, file) in BUNDLE_VARIABLES.map(|name| (name, &bundle)).into_iter().chain([("APT_CONFIG", &apt)]) {
            variables.entry(name.to_owned()).or_insert_with(|| file.clone());
        }
        Ok(variables)
    }

    /// Returns the values of [`PROXY_VARIABLES`], which are empty if unset.
    fn proxies(&self) -> [String; 3] {
        let value = |name: &str| self.0.get(name).or_else(|| self.0.get(&name.to_ascii_lowercase())).cloned();
        let [http, https, mut exceptions] = PROXY_VARIABLES.map(|name| value(name).unwrap_or_default());
        // `*` is understood only alone.
        if !(http.is_empty() && https.is_empty()) && exceptions != "*" {
            exceptions = format!("{DIRECT_HOSTS},{exceptions}").trim_end_matches(',').to_owned();
        }
        [http, https, exceptions]
    }
}

/// Returns the system's authorities. An image without any gets the usual ones, which its tools may have built in.
fn public_authorities() -> String {
    SYSTEM_BUNDLES.iter().find_map(|path| fs::read_to_string(path).ok()).unwrap_or_else(|| {
        let mut pem = String::new();
        for root in webpki_root_certs::TLS_SERVER_ROOT_CERTS {
            // 48 bytes make a line of 64 characters.
            let lines: Vec<_> = root.chunks(48).map(|bytes| BASE64_STANDARD.encode(bytes)).collect();
            let _ = writeln!(pem, "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----", lines.join("\n"));
        }
        pem
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(env: &[(&str, &str)], dir: &Path) -> BTreeMap<String, String> {
        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        BuildEnv::from_prefixed(env).variables(dir).unwrap()
    }

    #[test]
    fn a_proxy_is_set_in_both_cases_and_never_used_inside_the_cluster() {
        let env = [("BUILD_ENV_https_proxy", "http://p:1"), ("BUILD_ENV_NO_PROXY", ".corp"), ("CONTROLLER_KEY", "k")];
        let lines: Vec<_> =
            variables(&env, Path::new("")).iter().map(|(name, value)| format!("{name}={value}")).collect();
        let expected = [
            "HTTPS_PROXY=http://p:1",
            "NO_PROXY=localhost,127.0.0.1,.discoverd,.corp",
            "https_proxy=http://p:1",
            "no_proxy=localhost,127.0.0.1,.discoverd,.corp",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn a_companys_authority_is_trusted_beside_the_public_ones() {
        let dir = tempfile::tempdir().unwrap();
        let variables = variables(&[("BUILD_ENV_CA_CERTIFICATE", "ours")], dir.path());
        let bundle = fs::read_to_string(&variables["SSL_CERT_FILE"]).unwrap();
        assert!(bundle.contains("-----BEGIN CERTIFICATE-----") && bundle.ends_with("\nours\n"));
    }
}
