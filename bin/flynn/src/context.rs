//! What all commands have: whom they are for, and how that is reached.

use std::cell::OnceCell;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use flynn_controller_client::{Client, ClientError};
use flynn_local::{Choice, Cluster, Config, Git, Wish, choose};
use flynn_oauth::{AccessToken, Issuer, Session};

use crate::failure::Failure;
use crate::output;

/// Says in seconds how long clusters are waited for, instead of [`Limits::USUAL`].
const TIMEOUT: &str = "FLYNN_TIMEOUT";
/// Longest time that a cluster may take to pack a layer of an image.
const PACKING_TIMEOUT: Duration = Duration::from_secs(1800);
/// After this silence people are told why nothing happens.
const WAITING_NOTICE_DELAY: Duration = Duration::from_secs(2);
/// Longest wait for the answer that tells why: longer than an attempt to connect.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long clusters are waited for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Until one can be reached.
    connect: Duration,
    /// Until it takes what it refuses for now.
    retry: Duration,
    /// For each answer: some requests wait for jobs to end.
    pub(crate) answer: Duration,
}

impl Limits {
    const USUAL: Self =
        Self { connect: Duration::from_secs(30), retry: Duration::from_secs(10), answer: Duration::from_secs(120) };

    pub(crate) fn wanted() -> Result<Self, Failure> {
        let Some(text) = variable(TIMEOUT) else { return Ok(Self::USUAL) };
        let seconds = text.parse::<u32>().ok().filter(|seconds| *seconds > 0);
        let seconds =
            seconds.ok_or_else(|| Failure::new(format!("{TIMEOUT} is {text:?}, and no number of seconds")))?;
        let limit = Duration::from_secs(seconds.into());
        Ok(Self { connect: limit, retry: limit.min(Self::USUAL.retry), answer: limit })
    }
}

/// Of one run of the program.
#[derive(Debug)]
pub(crate) struct Context {
    wish: Wish,
    pub(crate) git: Git,
    choice: OnceCell<Choice>,
}

/// A variable of the environment; empty ones count as unset.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// A folder of the person's own.
fn home() -> PathBuf {
    let variable = if cfg!(windows) { "APPDATA" } else { "HOME" };
    std::env::var_os(variable).map(PathBuf::from).unwrap_or_default()
}

impl Context {
    /// With the options that stand before the command.
    pub(crate) fn new(app: Option<String>, cluster: Option<String>) -> Self {
        let cluster = cluster.or_else(|| variable("FLYNN_CLUSTER"));
        let wish = Wish { app, app_variable: variable("FLYNN_APP"), cluster };
        Self { wish, git: Git::here(), choice: OnceCell::new() }
    }

    /// The file with the clusters.
    fn config_path() -> PathBuf {
        let own = if cfg!(windows) { "flynn/flynnrc" } else { ".flynnrc" };
        variable("FLYNNRC").map_or_else(|| home().join(own), PathBuf::from)
    }

    /// The folder for everything else.
    pub(crate) fn folder() -> PathBuf {
        home().join(if cfg!(windows) { "flynn" } else { ".flynn" })
    }

    pub(crate) fn config(&self) -> Result<Config, Failure> {
        Ok(Config::read(&Self::config_path())?)
    }

    pub(crate) fn save(&self, config: &Config) -> Result<(), Failure> {
        Ok(config.write(&Self::config_path())?)
    }

    fn choice(&self) -> Result<&Choice, Failure> {
        if let Some(choice) = self.choice.get() {
            return Ok(choice);
        }
        let choice = choose(&self.config()?, &self.wish, &self.git)?;
        Ok(self.choice.get_or_init(|| choice))
    }

    pub(crate) fn cluster(&self) -> Result<&Cluster, Failure> {
        Ok(&self.choice()?.cluster)
    }

    /// Name or id of the app.
    pub(crate) fn app(&self) -> Result<&str, Failure> {
        match &self.choice()?.app {
            Ok(app) => Ok(app),
            Err(err) => Err(err.clone().into()),
        }
    }

    /// A client of the cluster's API.
    pub(crate) async fn controller(&self) -> Result<Client, Failure> {
        let cluster = self.cluster()?;
        let http = client(cluster, &cluster.controller_url).await?;
        tell_if_silent(&http, Limits::wanted()?);
        Ok(Client::authorized(http))
    }
}

/// What this machine has of who issues a cluster's tokens.
pub(crate) fn session(issuer: Issuer) -> Session {
    Session::new(issuer, &Context::folder())
}

/// What a cluster takes that wants people to log in; `None` for one with a key.
pub(crate) async fn token(cluster: &Cluster) -> Result<Option<AccessToken>, Failure> {
    if cluster.oauth_url.is_empty() {
        return Ok(None);
    }
    Ok(Some(session(Issuer::parse(&cluster.oauth_url)?).access(&cluster.controller_url).await?))
}

/// A client of a cluster's API.
pub(crate) async fn controller(cluster: &Cluster) -> Result<Client, Failure> {
    Ok(Client::authorized(client(cluster, &cluster.controller_url).await?))
}

/// A client of what receives a cluster's pushes.
pub(crate) async fn receiver(cluster: &Cluster) -> Result<flynn_http_client::Client, Failure> {
    if cluster.git_url.is_empty() {
        let text = format!("cluster {:?} takes no pushes, as far as its configuration says", cluster.name);
        return Err(Failure::new(text).hint("add the cluster again, with `--git-url`"));
    }
    client(cluster, &cluster.git_url).await
}

/// A client of what takes images in. Clusters that were added by older clients may have no address of it.
pub(crate) async fn images(cluster: &Cluster) -> Result<flynn_http_client::Client, Failure> {
    let url = if cluster.image_url.is_empty() {
        cluster.controller_url.replacen("controller", "images", 1)
    } else {
        cluster.image_url.clone()
    };
    Ok(client(cluster, &url).await?.with_stall_limit(PACKING_TIMEOUT))
}

/// A client of one of a cluster's own names: they have one certificate, and take the same key or token.
async fn client(cluster: &Cluster, url: &str) -> Result<flynn_http_client::Client, Failure> {
    let http = match (token(cluster).await?, pin(&cluster.tls_pin)?) {
        // Tokens go only to servers with a certificate of a trusted authority; the pin is not used.
        (Some(token), _) => flynn_http_client::Client::new(url).with_authorization(&token.authorization()),
        (None, Some(pin)) => flynn_http_client::Client::with_pin(url, pin).with_basic_auth(&cluster.key),
        (None, None) => flynn_http_client::Client::new(url).with_basic_auth(&cluster.key),
    };
    let limits = Limits::wanted()?;
    let http = http.with_connect_patience(limits.connect).with_retry_patience(limits.retry);
    Ok(http.with_timeout(limits.answer))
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

/// For people: says why nothing happens while a cluster is still waited for.
fn tell_if_silent(http: &flynn_http_client::Client, limits: Limits) {
    let url = url::Url::parse(http.base()).ok();
    let address = url.and_then(|url| Some((url.host_str()?.to_owned(), url.port_or_known_default()?)));
    let Some((host, port)) = address.filter(|_| output::is_watched()) else { return };
    let http = http.clone().with_connect_patience(Duration::ZERO).with_retry_patience(Duration::ZERO);
    let asking = Client::authorized(http.with_timeout(PROBE_TIMEOUT));
    tokio::spawn(async move {
        tokio::time::sleep(WAITING_NOTICE_DELAY).await;
        match asking.status().await {
            Err(ClientError::Connect { reason, .. }) => {
                let limit = limits.connect.as_secs();
                output::say(&format!("{host}:{port} cannot be reached ({reason}); trying for {limit} s"));
            }
            Err(ClientError::Timeout { .. }) => {
                let limit = limits.answer.as_secs();
                output::say(&format!("{host}:{port} does not answer; waiting for {limit} s"));
            }
            // It is there, and whatever takes long takes long. Or the command will say what is wrong.
            _ => {}
        }
    });
}
