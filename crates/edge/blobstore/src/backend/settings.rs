//! Which backends there are, out of the environment.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use url::Url;

use super::bucket::{self, Azure, Gcs, Provider, S3};
use super::{POSTGRES, volumes};

/// Where a local backend is when nothing says it: where the volume of a blob store is.
const LOCAL_PATH: &str = "/data";
/// How often files are looked for that are not where new ones go. Until the first time, a deployment has normally ended, and no
/// instance with other settings moves them back.
const MOVE_INTERVAL: Duration = Duration::from_secs(60);
/// Variables of form B, and the parameters of form A that they stand for, by the backend's type. Endpoints are ours.
const FORM_B: [(&str, &str, &str); 17] = [
    ("local", "LOCAL_PATH", "path"),
    ("s3", "S3_BUCKET", "bucket"),
    ("s3", "S3_REGION", "region"),
    ("s3", "S3_ENDPOINT", "endpoint"),
    ("s3", "AWS_ACCESS_KEY_ID", "access_key_id"),
    ("s3", "AWS_SECRET_ACCESS_KEY", "secret_access_key"),
    ("s3", "AWS_SESSION_TOKEN", "session_token"),
    ("s3", "S3_EC2_ROLE", "ec2_role"),
    ("s3", "S3_ADDRESSING_STYLE", "addressing_style"),
    ("gcs", "GCS_BUCKET", "bucket"),
    ("gcs", "GCS_CREDENTIALS", "key"),
    ("gcs", "GCS_ENDPOINT", "endpoint"),
    ("gcs", "GCS_ATTACHED_SERVICE_ACCOUNT", "attached_service_account"),
    ("azure", "AZURE_CONTAINER", "container"),
    ("azure", "AZURE_STORAGE_ACCOUNT", "account_name"),
    ("azure", "AZURE_STORAGE_KEY", "account_key"),
    ("azure", "AZURE_ENDPOINT", "endpoint"),
];

/// Backends by name, and the one for new files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub(crate) default: String,
    pub(crate) backends: BTreeMap<String, Definition>,
    /// How often files are moved to the default backend; `None` when only `migrate` does that.
    pub(crate) move_interval: Option<Duration>,
}

/// What is said of a backend besides the database, and what it means.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Definition {
    /// With its keys.
    pub(crate) parameters: Parameters,
    pub(crate) kind: Kind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A folder.
    Local {
        path: PathBuf,
    },
    /// Volumes of all instances.
    Volumes(volumes::Options),
    Bucket(Provider),
}

/// What is said of one backend.
#[derive(Clone, Copy)]
pub(crate) struct ParameterReader<'a> {
    name: &'a str,
    parameters: &'a Parameters,
}

/// What no log may show.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Secret(String);

impl Secret {
    pub(crate) fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    pub(crate) fn text(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

/// Texts are those of the Go implementation where it has them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    #[error("{variable}: {token:?} is not key=value")]
    Token { variable: String, token: String },
    #[error(
        "blobstore: unknown backend {kind:?} for {name}: there are postgres, volumes, local, s3, gcs, azure and minio"
    )]
    UnknownKind { kind: String, name: String },
    #[error("blobstore: the backend {name} has no type: it needs backend=<type>")]
    NoKind { name: String },
    #[error("blobstore: {name} is the name of the backend that is always there")]
    Reserved { name: String },
    #[error("blobstore: the path {path:?} of the backend {name} does not begin with /")]
    RelativePath { name: String, path: String },
    #[error("blobstore: the backend {name} needs {parameter}")]
    Missing { name: String, parameter: &'static str },
    #[error("blobstore: {value:?} is no {parameter} for the backend {name}: it is {possible}")]
    Value { name: String, parameter: &'static str, value: String, possible: &'static str },
    #[error("blobstore: the endpoint {endpoint:?} of the backend {name} is no address of a server")]
    Endpoint { name: String, endpoint: String },
    #[error("error: unknown default backend {0:?}")]
    UnknownDefault(String),
}

pub(crate) type Parameters = BTreeMap<String, String>;

impl Default for Settings {
    fn default() -> Self {
        Self { default: POSTGRES.to_owned(), backends: BTreeMap::new(), move_interval: Some(MOVE_INTERVAL) }
    }
}

impl Settings {
    /// Reads all variables of the environment.
    pub fn from_vars(vars: impl IntoIterator<Item = (String, String)>) -> Result<Self, SettingsError> {
        let vars: BTreeMap<_, _> = vars.into_iter().filter(|(_, value)| !value.is_empty()).collect();
        let mut found = form_a(&vars)?;
        let form_b = vars.get("BACKEND").filter(|kind| *kind != POSTGRES);
        if let Some(kind) = form_b {
            let parameters = found.entry(kind.clone()).or_default();
            for (_, variable, key) in FORM_B.iter().filter(|(of, ..)| of == kind) {
                if let Some(value) = vars.get(*variable) {
                    parameters.entry((*key).to_owned()).or_insert_with(|| value.clone());
                }
            }
            parameters.entry("backend".to_owned()).or_insert_with(|| kind.clone());
        }
        let backends: BTreeMap<_, _> = found
            .into_iter()
            .map(|(name, mut parameters)| {
                bucket::add_platform(&mut parameters, &vars);
                let definition = Definition::read(&name, parameters)?;
                Ok((name, definition))
            })
            .collect::<Result<_, _>>()?;
        let default = vars.get("DEFAULT_BACKEND").or(form_b).map_or(POSTGRES, String::as_str);
        if default != POSTGRES && !backends.contains_key(default) {
            return Err(SettingsError::UnknownDefault(default.to_owned()));
        }
        let move_interval = (vars.get("AUTO_MIGRATE").map(String::as_str) != Some("false")).then_some(MOVE_INTERVAL);
        Ok(Self { default: default.to_owned(), backends, move_interval })
    }

    /// Sets how often files are moved to the default backend.
    #[must_use]
    pub fn with_move_interval(self, interval: Duration) -> Self {
        Self { move_interval: Some(interval), ..self }
    }
}

/// `BACKEND_<NAME>` with a list of parameters, and `BACKEND_<NAME>_<KEY>` with one.
fn form_a(vars: &BTreeMap<String, String>) -> Result<BTreeMap<String, Parameters>, SettingsError> {
    let mut found: BTreeMap<String, Parameters> = BTreeMap::new();
    let ours = || vars.iter().filter_map(|(name, value)| Some((name, name.strip_prefix("BACKEND_")?, value)));
    for (variable, rest, value) in ours().filter(|(_, rest, _)| is_name(rest)) {
        let parameters = found.entry(rest.to_lowercase()).or_default();
        for token in value.split_whitespace() {
            let pair = token.split_once('=');
            let (key, value) =
                pair.ok_or_else(|| SettingsError::Token { variable: variable.clone(), token: token.to_owned() })?;
            parameters.insert(key.to_owned(), value.to_owned());
        }
    }
    for (_, rest, value) in ours() {
        if let Some((name, key)) = rest.split_once('_')
            && let Some(parameters) = found.get_mut(&name.to_lowercase())
        {
            parameters.insert(key.to_lowercase(), value.clone());
        }
    }
    Ok(found)
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit())
}

impl Definition {
    pub(crate) fn read(name: &str, parameters: Parameters) -> Result<Self, SettingsError> {
        let kind = ParameterReader { name, parameters: &parameters }.kind()?;
        Ok(Self { parameters, kind })
    }
}

impl fmt::Debug for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.kind.fmt(f) // which shows no secrets
    }
}

impl Kind {
    /// What the type is called.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Local { .. } => "local",
            Self::Volumes(_) => "volumes",
            Self::Bucket(provider) => provider.kind(),
        }
    }

    /// Whether contents of one are those of the other. Keys may differ.
    pub(crate) fn is_same_place(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Local { path }, Self::Local { path: other }) => path == other,
            // The database says where each content is.
            (Self::Volumes(_), Self::Volumes(_)) => true,
            (Self::Bucket(one), Self::Bucket(other)) => one.is_same_bucket(other) && one.endpoint() == other.endpoint(),
            _ => false,
        }
    }

    /// Whether they differ in nothing but the store's address.
    pub(crate) fn may_be_same_store(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Bucket(one), Self::Bucket(other)) if one.is_same_bucket(other))
    }
}

impl ParameterReader<'_> {
    fn kind(&self) -> Result<Kind, SettingsError> {
        let name = || self.name.to_owned();
        if self.name == POSTGRES {
            return Err(SettingsError::Reserved { name: name() });
        }
        let provider = match self.text("backend") {
            Some("local") => {
                return Ok(Kind::Local { path: self.path()? });
            }
            Some("volumes") => return Ok(Kind::Volumes(volumes::Options::read(self)?)),
            Some("s3") => Provider::S3(S3::read(self)?),
            Some("minio") => Provider::S3(S3::read_minio(self)?),
            Some("gcs") => Provider::Gcs(Gcs::read(self)?),
            Some("azure") => Provider::Azure(Azure::read(self)?),
            Some(kind) => return Err(SettingsError::UnknownKind { kind: kind.to_owned(), name: name() }),
            None => return Err(SettingsError::NoKind { name: name() }),
        };
        Ok(Kind::Bucket(provider))
    }

    /// A parameter; empty ones are none.
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.parameters.get(key).filter(|value| !value.is_empty()).map(String::as_str)
    }

    /// Of a folder.
    pub(crate) fn path(&self) -> Result<PathBuf, SettingsError> {
        let path = self.text("path").unwrap_or(LOCAL_PATH);
        let wrong = || SettingsError::RelativePath { name: self.name.to_owned(), path: path.to_owned() };
        path.starts_with('/').then(|| path.into()).ok_or_else(wrong)
    }

    pub(crate) fn needed(&self, key: &'static str) -> Result<&str, SettingsError> {
        self.text(key).ok_or_else(|| self.misses(key))
    }

    pub(crate) fn misses(&self, parameter: &'static str) -> SettingsError {
        SettingsError::Missing { name: self.name.to_owned(), parameter }
    }

    pub(crate) fn refuses(&self, parameter: &'static str, value: &str, possible: &'static str) -> SettingsError {
        SettingsError::Value { name: self.name.to_owned(), parameter, value: value.to_owned(), possible }
    }

    /// A time from one second on.
    pub(crate) fn seconds(&self, parameter: &'static str, usual: u64) -> Result<Duration, SettingsError> {
        let Some(value) = self.text(parameter) else { return Ok(Duration::from_secs(usual)) };
        let seconds = value.parse().ok().filter(|seconds| *seconds > 0);
        seconds.map(Duration::from_secs).ok_or_else(|| self.refuses(parameter, value, "a number of seconds"))
    }

    /// The server that is not the usual one, with or without a scheme, as Go's client of Minio has it.
    pub(crate) fn endpoint(&self) -> Result<Option<Url>, SettingsError> {
        let Some(told) = self.text("endpoint") else { return Ok(None) };
        let scheme = if self.text("insecure") == Some("true") { "http" } else { "https" };
        let url = if told.contains("://") { told.to_owned() } else { format!("{scheme}://{told}") };
        let parsed = Url::parse(&url).ok().filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host());
        let wrong = || SettingsError::Endpoint { name: self.name.to_owned(), endpoint: told.to_owned() };
        parsed.map(Some).ok_or_else(wrong)
    }
}

#[cfg(test)]
mod tests;
