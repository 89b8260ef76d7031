//! Registry credentials, as `docker login` and `podman login` store them.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use base64::Engine as _;
use flynn_types::secret::Secret;
use serde::{Deserialize, Serialize};

use crate::reference::canonical_registry;
use crate::{Error, Reference};

/// The environment variable of builds that holds a `config.json` with the [`Logins`] for base images.
pub const AUTH_CONFIG: &str = "DOCKER_AUTH_CONFIG";

/// Credential helpers return this user name with an identity token instead of a password.
const TOKEN_USER: &str = "<token>";

/// A user of a registry.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Login {
    #[serde(rename = "Username")]
    pub user: String,
    #[serde(rename = "Secret")]
    pub password: Secret,
}

impl Login {
    /// Returns the OAuth refresh token that registries such as Azure's issue at `docker login`.
    pub(crate) fn identity_token(&self) -> Option<&Secret> {
        (self.user == TOKEN_USER).then_some(&self.password)
    }
}

/// The files that engines keep logins in (`docs.docker.com/reference/cli/docker/login`, "Credential stores").
#[derive(Clone, Debug, Default)]
pub struct Logins(Vec<ConfigFile>);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct ConfigFile {
    auths: BTreeMap<String, Auth>,
    #[serde(rename = "credsStore", skip_serializing)]
    store: String,
    #[serde(rename = "credHelpers", skip_serializing)]
    helpers: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Auth {
    /// Base64 of `user:password`.
    auth: Secret,
    #[serde(rename = "identitytoken", skip_serializing_if = "Option::is_none")]
    identity_token: Option<Secret>,
}

impl Logins {
    /// Reads the files that exist. Earlier ones take precedence.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid.
    pub fn read(files: impl IntoIterator<Item = PathBuf>) -> Result<Self, Error> {
        let read = |path: &Path| match std::fs::read(path) {
            Ok(text) => {
                let stored = serde_json::from_slice(&text);
                stored.map(Some).map_err(|err| Error::Json { what: path.display().to_string(), err })
            }
            Err(err) if err.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(err) => Err(Error::Read { path: path.to_owned(), err }),
        };
        let found = files.into_iter().filter_map(|path| read(&path).transpose());
        found.collect::<Result<_, _>>().map(Self)
    }

    /// Parses the text of one file. Credential helpers are ignored, because the text is untrusted.
    ///
    /// # Errors
    /// Fails if the text is not a valid `config.json`.
    pub fn parse(text: &str) -> Result<Self, serde_json::Error> {
        let ConfigFile { auths, .. } = serde_json::from_str(text)?;
        Ok(Self(vec![ConfigFile { auths, ..ConfigFile::default() }]))
    }

    /// Returns the login for an image's registry. A registry without TLS needs an entry with `http://`; otherwise an
    /// image name could cause any password to be sent in clear text.
    pub fn of_image(&self, image: &Reference) -> Option<Login> {
        let stored = self.0.iter().flat_map(|stored| &stored.auths);
        let is_for =
            |key: &str| registry_of(key) == image.registry() && key.starts_with(INSECURE_PREFIX) == image.is_insecure();
        stored.filter(|(key, _)| is_for(key)).find_map(|(_, auth)| auth.login())
    }

    /// Returns the text with the login for a registry replaced or removed.
    ///
    /// # Errors
    /// Fails if the text is not a valid `config.json`.
    pub fn change(text: &str, registry: &str, login: Option<&Login>) -> Result<String, serde_json::Error> {
        let mut stored: ConfigFile = if text.is_empty() { ConfigFile::default() } else { serde_json::from_str(text)? };
        let is_insecure = registry.starts_with(INSECURE_PREFIX);
        stored.auths.retain(|key, _| {
            registry_of(key) != registry_of(registry) || key.starts_with(INSECURE_PREFIX) != is_insecure
        });
        stored.auths.extend(login.map(|login| {
            let auth = base64::prelude::BASE64_STANDARD.encode(format!("{}:{}", login.user, login.password.expose()));
            (registry.to_owned(), Auth { auth: auth.into(), identity_token: None })
        }));
        serde_json::to_string(&stored)
    }

    /// Returns the login for a registry. Blocks, because it may run a credential helper.
    pub fn of(&self, registry: &str) -> Option<Login> {
        self.0.iter().find_map(|stored| stored.of(registry))
    }
}

/// The prefix of registries without TLS.
const INSECURE_PREFIX: &str = "http://";

impl Auth {
    fn login(&self) -> Option<Login> {
        if let Some(token) = self.identity_token.as_ref().filter(|token| !token.expose().is_empty()) {
            return Some(Login { user: TOKEN_USER.to_owned(), password: token.clone() });
        }
        let text = String::from_utf8(base64::prelude::BASE64_STANDARD.decode(self.auth.expose()).ok()?).ok()?;
        let (user, password) = text.split_once(':')?;
        Some(Login { user: user.to_owned(), password: password.trim_end_matches('\0').into() })
    }
}

/// The registry that a key stands for: older ones are URLs.
fn registry_of(key: &str) -> &str {
    let host = key.trim_start_matches("https://").trim_start_matches("http://").split('/').next().unwrap_or_default();
    canonical_registry(host)
}

impl ConfigFile {
    fn of(&self, registry: &str) -> Option<Login> {
        let helper = self.helpers.iter().find(|(key, _)| registry_of(key) == registry).map(|(_, helper)| helper);
        let entry = self.auths.iter().find(|(key, _)| registry_of(key) == registry);
        if let (None, Some(login)) = (helper, entry.and_then(|(_, auth)| auth.login())) {
            return Some(login);
        }
        let helper = helper.unwrap_or(&self.store);
        // Helpers look registries up by the exact name used at login.
        let key = match (entry, registry) {
            (Some((key, _)), _) => key,
            (None, "docker.io") => "https://index.docker.io/v1/",
            (None, registry) => registry,
        };
        if helper.is_empty() { None } else { run_helper(helper, key) }
    }
}

/// Runs `docker-credential-NAME get` with the registry on stdin. The helper fails if it has no login.
fn run_helper(helper: &str, registry: &str) -> Option<Login> {
    let mut command = Command::new(format!("docker-credential-{helper}"));
    command.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().ok()?;
    if let Some(mut input) = child.stdin.take() {
        // A helper that exits early yields no login below.
        let _ = input.write_all(registry.as_bytes());
    }
    let output = child.wait_with_output().ok().filter(|output| output.status.success())?;
    serde_json::from_slice(&output.stdout).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_are_found_by_their_registry() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("config.json");
        // "me:a:b" and "you:c"
        let text =
            r#"{"auths":{"https://index.docker.io/v1/":{"auth":"bWU6YTpi"},"ghcr.io":{"auth":"eW91OmM="},"x.io":{}}}"#;
        std::fs::write(&file, text).unwrap();
        let logins = Logins::read([directory.path().join("none"), file]).unwrap();
        let found = |registry| logins.of(registry).map(|login| (login.user, login.password.expose().clone()));
        assert_eq!(found("docker.io"), Some(("me".into(), "a:b".into())));
        assert_eq!(found("ghcr.io"), Some(("you".into(), "c".into())));
        assert_eq!([found("x.io"), found("quay.io")], [None, None]);
        assert!(!format!("{logins:?}").contains("bWU6"));
    }

    #[test]
    fn a_login_applies_to_one_registry_and_scheme() {
        let login = |user: &str| Login { user: user.into(), password: "a:b".into() };
        let mut text = String::new();
        for (registry, user) in
            [("ghcr.io", "old"), ("ghcr.io", "me"), ("http://lan:5000", "you"), ("docker.io", "hub")]
        {
            text = Logins::change(&text, registry, Some(&login(user))).unwrap();
        }
        let found = |text: &str, image: &str| {
            let login = Logins::parse(text).unwrap().of_image(&image.parse().unwrap())?;
            Some((login.user, login.password.expose().clone()))
        };
        let entry = |user: &str| Some((user.to_owned(), "a:b".to_owned()));
        assert_eq!(found(&text, "ghcr.io/acme/shop"), entry("me"));
        assert_eq!(found(&text, "http://lan:5000/shop"), entry("you"));
        assert_eq!(found(&text, "node:24"), entry("hub"));
        assert_eq!([found(&text, "http://ghcr.io/acme/shop"), found(&text, "lan:5000/shop")], [None, None]);
        let text = Logins::change(&text, "ghcr.io", None).unwrap();
        assert_eq!((found(&text, "ghcr.io/a"), found(&text, "node")), (None, entry("hub")));
        let helper = r#"{"credsStore": "evil", "credHelpers": {"ghcr.io": "evil"}}"#;
        assert_eq!(found(helper, "ghcr.io/acme/shop"), None);
    }
}
