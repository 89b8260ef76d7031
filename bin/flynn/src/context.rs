//! The context of a command: its cluster, its app, and API clients.

use std::cell::OnceCell;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use flynn_controller_client::{Client, ClientError};

use crate::failure::Failure;
use crate::local::{Cluster, Config, Git, Selection, Selector, select};
use crate::oauth::{AccessToken, Issuer, Session};
use crate::output;

/// Replaces the key or the login of the selected cluster.
pub(crate) const TOKEN_VARIABLE: &str = "FLYNN_TOKEN";
/// The value of [`Cluster::oauth_trust`].
pub(crate) const TRUST_BY_PIN: &str = "pin";
/// Overrides [`Timeouts::DEFAULT`], in seconds.
const TIMEOUT_VARIABLE: &str = "FLYNN_TIMEOUT";
/// How long a cluster may take to convert a layer of an image.
const LAYER_CONVERSION_TIMEOUT: Duration = Duration::from_secs(1800);
/// After this delay, an unresponsive cluster is reported to the user.
const WAITING_NOTICE_DELAY: Duration = Duration::from_secs(2);
/// Timeout of the probe for that report. It is longer than one connection attempt.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Lets the message for a 401 name the kind of credential.
pub(crate) static USES_TOKEN: AtomicBool = AtomicBool::new(false);

/// Timeouts for requests to a cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// How long connecting is retried.
    connect: Duration,
    /// How long retryable errors are retried.
    retry: Duration,
    /// Per response. It is long, because some requests wait for jobs to exit.
    pub(crate) response: Duration,
}

impl Timeouts {
    const DEFAULT: Self =
        Self { connect: Duration::from_secs(30), retry: Duration::from_secs(10), response: Duration::from_secs(120) };

    pub(crate) fn from_env() -> Result<Self, Failure> {
        let Some(text) = variable(TIMEOUT_VARIABLE) else { return Ok(Self::DEFAULT) };
        let seconds = text.parse::<u32>().ok().filter(|seconds| *seconds > 0);
        let seconds = seconds.ok_or_else(|| {
            Failure::new(format!("{TIMEOUT_VARIABLE} is {text:?}, which is not a positive number of seconds"))
        })?;
        let limit = Duration::from_secs(seconds.into());
        Ok(Self { connect: limit, retry: limit.min(Self::DEFAULT.retry), response: limit })
    }
}

/// The state of one invocation.
#[derive(Debug)]
pub(crate) struct Context {
    selector: Selector,
    pub(crate) git: Git,
    selection: OnceCell<Selection>,
}

/// Returns an environment variable. An empty one counts as unset.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the user's home directory, or `%APPDATA%` on Windows.
fn home() -> PathBuf {
    let variable = if cfg!(windows) { "APPDATA" } else { "HOME" };
    std::env::var_os(variable).map(PathBuf::from).unwrap_or_default()
}

impl Context {
    /// Takes the global options `-a` and `-c`.
    pub(crate) fn new(app: Option<String>, cluster: Option<String>) -> Self {
        let cluster = cluster.or_else(|| variable("FLYNN_CLUSTER"));
        let selector = Selector { app, app_variable: variable("FLYNN_APP"), cluster };
        Self { selector, git: Git::in_current_directory(), selection: OnceCell::new() }
    }

    fn config_path() -> PathBuf {
        let own = if cfg!(windows) { "flynn/flynnrc" } else { ".flynnrc" };
        variable("FLYNNRC").map_or_else(|| home().join(own), PathBuf::from)
    }

    /// Returns the directory for tokens and CA certificates.
    pub(crate) fn directory() -> PathBuf {
        home().join(if cfg!(windows) { "flynn" } else { ".flynn" })
    }

    pub(crate) fn config(&self) -> Result<Config, Failure> {
        Ok(Config::read(&Self::config_path())?)
    }

    pub(crate) fn save(&self, config: &Config) -> Result<(), Failure> {
        Ok(config.write(&Self::config_path())?)
    }

    /// Replaces the saved cluster of this name.
    pub(crate) fn save_cluster(&self, changed: &Cluster) -> Result<(), Failure> {
        let mut config = self.config()?;
        if let Some(stored) = config.clusters.iter_mut().find(|stored| stored.name == changed.name) {
            stored.clone_from(changed);
        }
        self.save(&config)
    }

    fn selection(&self) -> Result<&Selection, Failure> {
        if let Some(selection) = self.selection.get() {
            return Ok(selection);
        }
        let selection = select(&self.config()?, &self.selector, &self.git)?;
        Ok(self.selection.get_or_init(|| selection))
    }

    pub(crate) fn cluster(&self) -> Result<&Cluster, Failure> {
        Ok(&self.selection()?.cluster)
    }

    /// Whether the app was chosen with `-a`, and not by the directory or the environment.
    pub(crate) fn has_app_option(&self) -> bool {
        self.selector.app.is_some()
    }

    /// Name or id of the app.
    pub(crate) fn app(&self) -> Result<&str, Failure> {
        match &self.selection()?.app {
            Ok(app) => Ok(app),
            Err(err) => Err(err.clone().into()),
        }
    }

    /// A client of the cluster's API. It asks for no secrets, because the audit log records each one that a person gets.
    pub(crate) async fn controller(&self) -> Result<Client, Failure> {
        let cluster = self.cluster()?;
        let http = client(cluster, &cluster.controller_url).await?;
        report_if_unresponsive(&http, Timeouts::from_env()?);
        Ok(Client::authorized(http).without_secrets())
    }
}

/// Returns the user's session with a cluster's issuer.
pub(crate) fn session(cluster: &Cluster) -> Result<Session, Failure> {
    Ok(Session::new(Issuer::parse(&cluster.oauth_url)?, trusted_pin(cluster)?, &Context::directory()))
}

/// Returns the token of the environment or of the login, or `None` for a cluster with a key.
pub(crate) async fn token(cluster: &Cluster) -> Result<Option<AccessToken>, Failure> {
    if let Some(token) = variable(TOKEN_VARIABLE) {
        return Ok(Some(AccessToken { access_token: token.trim().into(), ..AccessToken::default() }));
    }
    if cluster.oauth_url.is_empty() {
        return Ok(None);
    }
    Ok(Some(session(cluster)?.access(&cluster.controller_url).await?))
}

/// The tokens of an outside issuer go only to servers with a certificate of a trusted authority.
fn trusted_pin(cluster: &Cluster) -> Result<Option<[u8; 32]>, Failure> {
    Ok(pin(&cluster.tls_pin)?.filter(|_| cluster.oauth_url.is_empty() || cluster.oauth_trust == TRUST_BY_PIN))
}

/// A client of a cluster's API that asks for no secrets.
pub(crate) async fn controller(cluster: &Cluster) -> Result<Client, Failure> {
    Ok(Client::authorized(client(cluster, &cluster.controller_url).await?).without_secrets())
}

/// Returns a client of the cluster's git receiver.
pub(crate) async fn receiver(cluster: &Cluster) -> Result<flynn_http_client::Client, Failure> {
    if cluster.git_url.is_empty() {
        let text = format!("cluster {:?} has no git URL in its configuration", cluster.name);
        return Err(Failure::new(text).hint("add the cluster again, with `--git-url`"));
    }
    client(cluster, &cluster.git_url).await
}

/// Returns a client of the cluster's image receiver. Older clients did not store its URL.
pub(crate) async fn images(cluster: &Cluster) -> Result<flynn_http_client::Client, Failure> {
    let url = if cluster.image_url.is_empty() {
        cluster.controller_url.replacen("controller", "images", 1)
    } else {
        cluster.image_url.clone()
    };
    Ok(client(cluster, &url).await?.with_stall_limit(LAYER_CONVERSION_TIMEOUT))
}

/// Returns a client for one of the cluster's URLs. They share one certificate and accept the same key or token.
async fn client(cluster: &Cluster, url: &str) -> Result<flynn_http_client::Client, Failure> {
    let http = match (address(cluster)?, trusted_pin(cluster)?) {
        (Some(address), pin) => flynn_http_client::Client::at_address(url, address, pin),
        (None, Some(pin)) => flynn_http_client::Client::with_pin(url, pin),
        (None, None) => flynn_http_client::Client::new(url),
    };
    let token = token(cluster).await?;
    USES_TOKEN.store(token.is_some(), Ordering::Relaxed);
    let http = match token {
        Some(token) => http.with_authorization(&token.authorization()),
        None => http.with_basic_auth(cluster.key.expose()),
    };

    let timeouts = Timeouts::from_env()?;
    let http = http.with_connect_retry_timeout(timeouts.connect).with_retry_timeout(timeouts.retry);
    Ok(http.with_timeout(timeouts.response))
}

/// Returns the address that takes the place of DNS for this cluster.
pub(crate) fn address(cluster: &Cluster) -> Result<Option<IpAddr>, Failure> {
    let text = Some(&cluster.address).filter(|text| !text.is_empty());
    let parsed = text.map(|text| text.parse()).transpose();
    parsed.map_err(|_| Failure::new(format!("the cluster's address must be an IP address, not {:?}", cluster.address)))
}

fn pin(text: &str) -> Result<Option<[u8; 32]>, Failure> {
    if text.is_empty() {
        return Ok(None);
    }
    let bytes = base64::prelude::BASE64_STANDARD.decode(text).map_err(|err| err.to_string());
    let pin = bytes.and_then(|bytes| {
        let length = bytes.len();
        <[u8; 32]>::try_from(bytes).map_err(|_| format!("it has {length} bytes, not the 32 of a SHA-256"))
    });
    pin.map(Some).map_err(|reason| Failure::new(format!("error decoding tls pin: {reason}")))
}

/// Probes the cluster in the background and, on a terminal, reports why the command is waiting.
fn report_if_unresponsive(http: &flynn_http_client::Client, timeouts: Timeouts) {
    let url = url::Url::parse(http.base()).ok();
    let address = url.and_then(|url| Some((url.host_str()?.to_owned(), url.port_or_known_default()?)));
    let Some((host, port)) = address.filter(|_| output::stderr_is_terminal()) else { return };
    let http = http.clone().with_connect_retry_timeout(Duration::ZERO).with_retry_timeout(Duration::ZERO);
    let probe = Client::authorized(http.with_timeout(PROBE_TIMEOUT));
    tokio::spawn(async move {
        tokio::time::sleep(WAITING_NOTICE_DELAY).await;
        match probe.status().await {
            Err(ClientError::Connect { reason, .. }) => {
                let limit = timeouts.connect.as_secs();
                output::message(&format!("{host}:{port} cannot be reached ({reason}); trying for {limit} s"));
            }
            Err(ClientError::Timeout { .. }) => {
                let limit = timeouts.response.as_secs();
                output::message(&format!("{host}:{port} does not answer; waiting for {limit} s"));
            }
            // Either the cluster is up and the command is slow, or the command will report the error.
            _ => {}
        }
    });
}
