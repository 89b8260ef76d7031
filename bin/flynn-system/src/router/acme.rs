//! Configures and starts the router's automatic certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use flynn_acme::store::Store;
use flynn_acme::store::controller::{ControllerStore, directory};
use flynn_acme::store::file_system::FileSystemStore;
use flynn_acme::{ChallengeKind, Engine, ExternalAccount, LETS_ENCRYPT, Settings, Timing, View};
use flynn_controller_client::Endpoints;
use flynn_router::Router;
use flynn_router::source::{Change, acme};
use flynn_telemetry::Metrics;
use flynn_types::secret::Secret;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::warn;

/// How long start-up waits for the controller's certificates once the routes are loaded.
const CERTIFICATES_TIMEOUT: Duration = Duration::from_secs(1);

/// Options for automatic certificates. Each defaults to the environment variable of the same name.
#[derive(Args, Debug)]
pub(crate) struct AcmeOptions {
    /// Directory for automatic certificates, which routers may share; enables them with a route file, and replaces the
    /// controller as their store [variable: ACME_FOLDER]
    #[arg(long, value_name = "DIR")]
    acme_folder: Option<PathBuf>,
    /// Directory of the certificate authority [variable: ACME_DIRECTORY] [default: Let's Encrypt's]
    #[arg(long, value_name = "URL")]
    acme_directory: Option<String>,
    /// Contact address for the certificate authority; Let's Encrypt does not use it [variable: ACME_EMAIL]
    #[arg(long, value_name = "EMAIL")]
    acme_email: Option<String>,
    /// Key id of the external account binding, if the certificate authority requires one [variable: ACME_EAB_KID]
    #[arg(long, value_name = "ID")]
    acme_eab_kid: Option<String>,
    /// Its HMAC key [variable: ACME_EAB_HMAC_KEY]
    #[arg(long, value_name = "KEY")]
    acme_eab_hmac_key: Option<Secret>,
    /// Agree to the certificate authority's terms of service [variable: ACME_AGREE_TOS=true]
    #[arg(long)]
    acme_agree_tos: bool,
    /// PEM file or text of root certificates to trust for the ACME server, instead of the system's [variable: ACME_CA]
    #[arg(long, value_name = "FILE")]
    acme_ca: Option<PathBuf>,
    /// Challenge to try first: http-01 or tls-alpn-01 [variable: ACME_CHALLENGE] [default: http-01]
    #[arg(long, value_name = "KIND")]
    acme_challenge: Option<String>,
}

/// Where certificates are stored, and how they are ordered.
#[derive(Debug)]
pub(crate) enum AcmeStorage {
    FileSystem {
        folder: PathBuf,
        external_account: Option<ExternalAccount>,
        settings: Settings,
    },
    /// In the controller, whose configuration enables ordering and names the certificate authority.
    Controller {
        settings: Settings,
    },
}

impl AcmeOptions {
    /// Combines options and environment variables. Returns `None` if automatic certificates are disabled. `in_cluster`
    /// means that routes come from a controller.
    pub(crate) fn automatic(
        &self,
        vars: &impl Fn(&str) -> Option<String>,
        router: &flynn_router::Settings,
        in_cluster: bool,
    ) -> anyhow::Result<Option<AcmeStorage>> {
        let folder = self.acme_folder.clone().or_else(|| vars("ACME_FOLDER").map(PathBuf::from));
        if folder.is_none() && !in_cluster {
            return Ok(None);
        }
        let roots = self.acme_ca.clone().or_else(|| vars("ACME_CA").map(PathBuf::from));
        let roots = roots.map(|path| roots_of(&path)).transpose()?;
        let preferred = self.acme_challenge.clone().or_else(|| vars("ACME_CHALLENGE"));
        let preferred: Option<ChallengeKind> = preferred
            .map(|text| text.parse().map_err(anyhow::Error::msg).context("read ACME_CHALLENGE"))
            .transpose()?;
        let challenges = challenges(preferred, router);
        let settings =
            Settings { directory: LETS_ENCRYPT.to_owned(), email: None, roots, challenges, timing: Timing::default() };
        let Some(folder) = folder else { return Ok(Some(AcmeStorage::Controller { settings })) };
        if !self.acme_agree_tos && vars("ACME_AGREE_TOS").is_none_or(|text| text != "true") {
            bail!(
                "automatic certificates need your consent to the authority's terms: --acme-agree-tos, or ACME_AGREE_TOS=true"
            );
        }
        let email = self.acme_email.clone().or_else(|| vars("ACME_EMAIL"));
        let directory = self.acme_directory.clone().or_else(|| vars("ACME_DIRECTORY"));
        let directory = directory.unwrap_or(settings.directory);
        if !directory.starts_with("https://") {
            bail!("ACME_DIRECTORY is {directory:?}, it must begin with https://");
        }
        let external_account = self.external_account(vars)?;
        Ok(Some(AcmeStorage::FileSystem {
            folder,
            external_account,
            settings: Settings { directory, email, ..settings },
        }))
    }

    fn external_account(&self, vars: &impl Fn(&str) -> Option<String>) -> anyhow::Result<Option<ExternalAccount>> {
        let kid = self.acme_eab_kid.clone().or_else(|| vars("ACME_EAB_KID"));
        let key = self.acme_eab_hmac_key.clone().or_else(|| vars("ACME_EAB_HMAC_KEY").map(Secret::new));
        match (kid, key) {
            (None, None) => Ok(None),
            (Some(kid), Some(key)) => {
                ExternalAccount::new(&kid, key.expose()).context("ACME_EAB_HMAC_KEY is not valid base64url").map(Some)
            }
            _ => bail!(
                "an account on the authority's website has a key id and a key: ACME_EAB_KID and ACME_EAB_HMAC_KEY"
            ),
        }
    }
}

/// Returns the challenges that the router's ports can serve, the preferred one first.
fn challenges(preferred: Option<ChallengeKind>, router: &flynn_router::Settings) -> Vec<ChallengeKind> {
    let served = |tls| router.http.iter().any(|port| port.default && port.tls == tls);
    let mut challenges = Vec::new();
    for (kind, tls) in [(ChallengeKind::Http01, false), (ChallengeKind::TlsAlpn01, true)] {
        if served(tls) {
            challenges.push(kind);
        }
    }
    challenges.sort_by_key(|kind| preferred != Some(*kind));
    challenges
}

fn roots_of(path: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    // A router in a cluster has no files of the operator's, so it takes the text itself.
    let text = match path.to_str().filter(|text| text.contains("-----BEGIN")) {
        Some(text) => text.into(),
        None => std::fs::read(path).with_context(|| format!("read {}", path.display()))?,
    };
    let roots: Vec<_> = CertificateDer::pem_slice_iter(&text).collect::<Result<_, _>>().unwrap_or_default();
    if roots.is_empty() {
        bail!("{} holds no certificates in PEM", path.display());
    }
    Ok(roots)
}

/// An open store and its last view.
pub(crate) struct Certificates {
    store: Arc<dyn Store>,
    /// Set if the store is the controller.
    controller: Option<Arc<ControllerStore>>,
    settings: Settings,
    view: Arc<View>,
}

impl Certificates {
    /// Opens the store and sends its certificates to the router. Call this before loading routes, so that the first
    /// connection finds them. `cache_dir` is the disk cache of the controller store.
    pub(crate) async fn open(
        automatic: AcmeStorage,
        endpoints: Option<&Endpoints>,
        cache_dir: Option<PathBuf>,
        router: &Router,
    ) -> anyhow::Result<Self> {
        let mut this = match automatic {
            AcmeStorage::FileSystem { folder, external_account, settings } => {
                let store = FileSystemStore::open(folder).await.context("open the folder of automatic certificates")?;
                let store = store.with_external_account(external_account);
                let contents = store.read().await.context("read the automatic certificates")?;
                let view = Arc::new(View::of(&contents));
                Self { store: Arc::new(store), controller: None, settings, view }
            }
            AcmeStorage::Controller { settings } => {
                let endpoints = endpoints.context("automatic certificates are kept by a controller")?.clone();
                let store =
                    ControllerStore::start(endpoints, cache_dir).await.context("open the automatic certificates")?;
                let (store, view) = (Arc::new(store), Arc::default());
                Self { store: Arc::clone(&store) as _, controller: Some(store), settings, view }
            }
        };
        this.send_view(router).await?;
        Ok(this)
    }

    /// Sends the current view to the router.
    async fn send_view(&mut self, router: &Router) -> anyhow::Result<()> {
        if let Some(controller) = &self.controller {
            self.view = Arc::new(controller.view());
        }
        let view = Change::Acme(Arc::clone(&self.view));
        router.changes().send(view).await.context("load the automatic certificates")
    }

    /// Starts ordering certificates and sending them to the router. The routes must be loaded.
    pub(crate) async fn start(
        mut self,
        router: &Router,
        metrics: &Metrics,
        sources: &mut JoinSet<()>,
    ) -> anyhow::Result<Engine> {
        let (sender, receiver) = watch::channel(None);
        match self.controller.clone() {
            Some(controller) => {
                // The controller has just sent the routes, or it is unreachable and the disk cache must do.
                let _ = tokio::time::timeout(CERTIFICATES_TIMEOUT, controller.ready()).await;
                self.send_view(router).await?;
                sources.spawn(follow_config(controller, self.settings, sender));
            }
            None => drop(sender.send_replace(Some(self.settings))),
        }
        let engine = Engine::start(receiver, self.store, self.view, router.automatic_domains(), metrics);
        sources.spawn(acme::follow(engine.view(), router.changes()));
        Ok(engine)
    }
}

/// Publishes new settings whenever the controller's ACME configuration changes.
async fn follow_config(controller: Arc<ControllerStore>, settings: Settings, sender: watch::Sender<Option<Settings>>) {
    let mut last = None;
    loop {
        let config = controller.wait_for_config_change(last.as_ref()).await;
        let email = Some(config.contact_email.clone()).filter(|email| !email.is_empty());
        let now = Settings { directory: directory(Some(&config)), email, ..settings.clone() };
        let now = config.enabled.then_some(now);
        sender.send_if_modified(|current| {
            let is_changed = *current != now;
            *current = now;
            is_changed
        });
        last = Some(config);
    }
}

/// Warns once if a route needs an automatic certificate while they are disabled.
pub(crate) fn warn_if_needed(router: &Router, sources: &mut JoinSet<()>) {
    let mut domains = router.automatic_domains();
    sources.spawn(async move {
        if domains.wait_for(|domains| !domains.is_empty()).await.is_ok() {
            warn!("routes want automatic certificates, which are off: --acme-folder switches them on");
        }
    });
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        options: AcmeOptions,
    }

    /// Parses these arguments and environment variables for a router with these default ports.
    fn automatic(arguments: &[&str], variables: &[(&str, &str)], tls: &[bool]) -> anyhow::Result<Option<Settings>> {
        Ok(parse(arguments, variables, tls, false)?.map(|automatic| match automatic {
            AcmeStorage::FileSystem { folder, settings, .. } if folder.as_os_str() == "/acme" => settings,
            other => panic!("{other:?}"),
        }))
    }

    fn parse(
        arguments: &[&str],
        variables: &[(&str, &str)],
        tls: &[bool],
        in_cluster: bool,
    ) -> anyhow::Result<Option<AcmeStorage>> {
        let options = Command::try_parse_from(["router"].iter().chain(arguments))?.options;
        let port = |tls: &bool| flynn_router::HttpPort { port: 0, tls: *tls, default: true };
        let defaults = flynn_router::Settings::new(flynn_router::CookieKey::random());
        let router = flynn_router::Settings { http: tls.iter().map(port).collect(), ..defaults };
        let variable =
            |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
        options.automatic(&variable, &router, in_cluster)
    }

    const ALL: [(&str, &str); 3] =
        [("ACME_FOLDER", "/acme"), ("ACME_EMAIL", "a@example.com"), ("ACME_AGREE_TOS", "true")];

    #[test]
    fn automatic_certificates_are_off_unless_there_is_a_folder() {
        assert!(automatic(&["--acme-email", "a@example.com", "--acme-agree-tos"], &[], &[true]).unwrap().is_none());
        let options = ["--acme-folder", "/acme", "--acme-email", "a@example.com", "--acme-agree-tos"];
        for on in [automatic(&options, &[], &[false, true]), automatic(&[], &ALL, &[false, true])] {
            let on = on.expect("no mistake").expect("they are on");
            assert_eq!((&*on.directory, on.email.as_deref()), (LETS_ENCRYPT, Some("a@example.com")));
            assert_eq!(on.challenges, [ChallengeKind::Http01, ChallengeKind::TlsAlpn01]);
        }
    }

    #[test]
    fn in_a_cluster_the_controller_keeps_them_unless_there_is_a_folder() {
        let cluster = |variables| parse(&[], variables, &[false, true], true).expect("no mistake");
        assert!(matches!(cluster(&[]), Some(AcmeStorage::Controller { settings }) if settings.challenges.len() == 2));
        assert!(matches!(cluster(&ALL), Some(AcmeStorage::FileSystem { .. })));
    }

    #[test]
    fn the_preferred_challenge_comes_first_and_each_needs_a_port() {
        use ChallengeKind::{Http01, TlsAlpn01};
        let challenges = |preferred: &[&str], tls: &[bool]| {
            automatic(preferred, &ALL, tls).expect("no mistake").expect("they are on").challenges
        };
        assert_eq!(challenges(&["--acme-challenge", "tls-alpn-01"], &[false, true]), [TlsAlpn01, Http01]);
        assert_eq!(challenges(&[], &[true]), [TlsAlpn01]);
        assert_eq!(challenges(&["--acme-challenge", "http-01"], &[true]), [TlsAlpn01]);
    }

    #[test]
    fn errors_name_their_variable() {
        for (name, value) in [
            ("ACME_AGREE_TOS", "no"),
            ("ACME_DIRECTORY", "http://ca"),
            ("ACME_CHALLENGE", "dns-01"),
            ("ACME_CA", "/nowhere.pem"),
            ("ACME_EAB_KID", "without a key"),
        ] {
            let variables: Vec<_> = [(name, value)].into_iter().chain(ALL).collect();
            let err = format!("{:#}", automatic(&[], &variables, &[true]).expect_err("this is a mistake"));
            assert!(err.contains(name) || err.contains(value), "{name}: {err}");
        }
    }

    #[test]
    fn an_address_is_not_needed_and_an_account_on_the_authoritys_website_can_be_named() {
        let options = ["--acme-folder", "/acme", "--acme-agree-tos"];
        let settings = automatic(&options, &[], &[true]).expect("no mistake").expect("they are on");
        assert_eq!(settings.email, None);
        let account = [("ACME_EAB_KID", "kid"), ("ACME_EAB_HMAC_KEY", "c2VjcmV0LWtleQ==")];
        let bound = parse(&options, &account, &[true], false).expect("no mistake");
        assert!(
            matches!(bound, Some(AcmeStorage::FileSystem { external_account: Some(account), .. }) if account.kid == "kid")
        );
        let wrong = [("ACME_EAB_KID", "kid"), ("ACME_EAB_HMAC_KEY", "no key!")];
        let err = parse(&options, &wrong, &[true], false).expect_err("a mistake");
        assert!(err.to_string().contains("base64url"), "{err}");
    }
}
