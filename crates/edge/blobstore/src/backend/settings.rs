//! Reads the backend settings from environment variables.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use url::Url;

use super::bucket::{self, Provider};
use super::{POSTGRES, volumes};

/// The default path of a local backend: the mount point of the blob store's volume.
const DEFAULT_LOCAL_PATH: &str = "/data";
/// How often to look for files outside of the default backend. A deployment has normally finished before the first
/// pass, so no instance with the old settings moves them back.
const MOVE_INTERVAL: Duration = Duration::from_secs(60);
/// The shorthand `BACKEND=<type>`: type, environment variable, and the parameter it sets. Endpoints are our addition.
const SHORTHAND_VARS: [(&str, &str, &str); 17] = [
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

/// The raw and the parsed settings of a backend other than the database.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Definition {
    /// Includes credentials.
    pub(crate) parameters: Parameters,
    pub(crate) kind: Kind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A directory.
    Local {
        path: PathBuf,
    },
    /// Volumes of all instances.
    Volumes(volumes::Options),
    Bucket(Provider),
}

/// Parses the parameters of one backend.
#[derive(Clone, Copy)]
pub(crate) struct ParameterReader<'a> {
    name: &'a str,
    parameters: &'a Parameters,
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
    #[error("blobstore: {name} is reserved for the built-in backend")]
    Reserved { name: String },
    #[error("blobstore: the path {path:?} of the backend {name} does not begin with /")]
    RelativePath { name: String, path: String },
    #[error("blobstore: the backend {name} needs {parameter}")]
    Missing { name: String, parameter: &'static str },
    #[error("blobstore: {value:?} is not a valid {parameter} for the backend {name}: use {possible}")]
    Value { name: String, parameter: &'static str, value: String, possible: &'static str },
    #[error("blobstore: the endpoint {endpoint:?} of the backend {name} is not a valid HTTP address")]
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
    /// Reads the settings from the complete environment.
    pub fn from_vars(vars: impl IntoIterator<Item = (String, String)>) -> Result<Self, SettingsError> {
        let vars: BTreeMap<_, _> = vars.into_iter().filter(|(_, value)| !value.is_empty()).collect();
        let mut by_name = named_backends(&vars)?;
        let shorthand = vars.get("BACKEND").filter(|kind| *kind != POSTGRES);
        if let Some(kind) = shorthand {
            let parameters = by_name.entry(kind.clone()).or_default();
            for (_, variable, key) in SHORTHAND_VARS.iter().filter(|(var_kind, ..)| var_kind == kind) {
                if let Some(value) = vars.get(*variable) {
                    parameters.entry((*key).to_owned()).or_insert_with(|| value.clone());
                }
            }
            parameters.entry("backend".to_owned()).or_insert_with(|| kind.clone());
        }
        let backends: BTreeMap<_, _> = by_name
            .into_iter()
            .map(|(name, mut parameters)| {
                bucket::add_role_parameters(&mut parameters, &vars);
                let definition = Definition::read(&name, parameters)?;
                Ok((name, definition))
            })
            .collect::<Result<_, _>>()?;
        let default = vars.get("DEFAULT_BACKEND").or(shorthand).map_or(POSTGRES, String::as_str);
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

/// Parses `BACKEND_<NAME>` with a list of parameters, and `BACKEND_<NAME>_<KEY>` with one.
fn named_backends(vars: &BTreeMap<String, String>) -> Result<BTreeMap<String, Parameters>, SettingsError> {
    let mut by_name: BTreeMap<String, Parameters> = BTreeMap::new();
    let backend_vars = || vars.iter().filter_map(|(name, value)| Some((name, name.strip_prefix("BACKEND_")?, value)));
    for (variable, rest, value) in backend_vars().filter(|(_, rest, _)| is_name(rest)) {
        let parameters = by_name.entry(rest.to_lowercase()).or_default();
        for token in value.split_whitespace() {
            let pair = token.split_once('=');
            let (key, value) =
                pair.ok_or_else(|| SettingsError::Token { variable: variable.clone(), token: token.to_owned() })?;
            parameters.insert(key.to_owned(), value.to_owned());
        }
    }
    for (_, rest, value) in backend_vars() {
        if let Some((name, key)) = rest.split_once('_')
            && let Some(parameters) = by_name.get_mut(&name.to_lowercase())
        {
            parameters.insert(key.to_lowercase(), value.clone());
        }
    }
    Ok(by_name)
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
    /// Returns the name of the backend's type.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Local { .. } => "local",
            Self::Volumes(_) => "volumes",
            Self::Bucket(provider) => provider.kind(),
        }
    }

    /// Whether both refer to the same blobs. Credentials may differ.
    pub(crate) fn is_same_location(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Local { path }, Self::Local { path: other }) => path == other,
            // The database says where each blob is.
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
            Some("s3") => Provider::read_s3(self)?,
            Some("minio") => Provider::read_minio(self)?,
            Some("gcs") => Provider::read_gcs(self)?,
            Some("azure") => Provider::read_azure(self)?,
            Some(kind) => return Err(SettingsError::UnknownKind { kind: kind.to_owned(), name: name() }),
            None => return Err(SettingsError::NoKind { name: name() }),
        };
        Ok(Kind::Bucket(provider))
    }

    /// Returns a parameter, unless it is missing or empty.
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.parameters.get(key).filter(|value| !value.is_empty()).map(String::as_str)
    }

    /// Returns the parameter `path`, which must be absolute.
    pub(crate) fn path(&self) -> Result<PathBuf, SettingsError> {
        let path = self.text("path").unwrap_or(DEFAULT_LOCAL_PATH);
        let invalid = || SettingsError::RelativePath { name: self.name.to_owned(), path: path.to_owned() };
        path.starts_with('/').then(|| path.into()).ok_or_else(invalid)
    }

    pub(crate) fn required(&self, key: &'static str) -> Result<&str, SettingsError> {
        self.text(key).ok_or_else(|| self.missing(key))
    }

    pub(crate) fn missing(&self, parameter: &'static str) -> SettingsError {
        SettingsError::Missing { name: self.name.to_owned(), parameter }
    }

    pub(crate) fn invalid_value(&self, parameter: &'static str, value: &str, possible: &'static str) -> SettingsError {
        SettingsError::Value { name: self.name.to_owned(), parameter, value: value.to_owned(), possible }
    }

    /// Parses a duration of at least one second.
    pub(crate) fn seconds(&self, parameter: &'static str, default: u64) -> Result<Duration, SettingsError> {
        let Some(value) = self.text(parameter) else { return Ok(Duration::from_secs(default)) };
        let seconds = value.parse().ok().filter(|seconds| *seconds > 0);
        seconds.map(Duration::from_secs).ok_or_else(|| self.invalid_value(parameter, value, "a number of seconds"))
    }

    /// Parses a custom endpoint. The scheme is optional, as in Go's Minio client.
    pub(crate) fn endpoint(&self) -> Result<Option<Url>, SettingsError> {
        let Some(endpoint) = self.text("endpoint") else { return Ok(None) };
        let scheme = if self.text("insecure") == Some("true") { "http" } else { "https" };
        let Some(url) = flynn_bucket::parse_endpoint(endpoint, scheme) else {
            return Err(SettingsError::Endpoint { name: self.name.to_owned(), endpoint: endpoint.to_owned() });
        };
        Ok(Some(url))
    }
}

#[cfg(test)]
mod tests;
