//! Where the router's routes come from: a file, or the controller of the cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use flynn_discoverd_client::Client;
use flynn_router::Router;
use flynn_router::source::controller::{Endpoint, Endpoints, RouteCache, follow, locate};
use flynn_router::source::{Change, file};
use flynn_types::secret::Secret;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{error, info, warn};

use super::Vars;

/// How long a router with cached routes waits for the controller before it serves them.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(3);

/// Options for the route source. Environment variables supply the defaults.
#[derive(Args, Debug)]
pub(crate) struct RouteOptions {
    /// JSON file with routes and services, watched for changes; without it routes come from the cluster's controller
    #[arg(long, value_name = "FILE")]
    routes: Option<PathBuf>,
    /// Controller to use instead of those in DISCOVERD [variable: CONTROLLER_URL]
    #[arg(long, value_name = "URL", conflicts_with = "routes")]
    controller: Option<String>,
    /// File that caches the routes, for a start while the controller is unreachable [variable: ROUTES_KEPT]
    #[arg(long, value_name = "FILE", conflicts_with = "routes")]
    routes_kept: Option<PathBuf>,
}

/// Where routes come from.
#[derive(Debug)]
pub(crate) enum RouteSource {
    File(PathBuf),
    Controller {
        /// `None` uses the controllers in discoverd, with the key from their metadata unless `key` is set.
        fixed: Option<Endpoint>,
        key: Option<Secret>,
        cache: Option<RouteCache>,
    },
}

impl RouteOptions {
    /// Combines options and environment variables.
    pub(crate) fn source(&self, vars: Vars<'_>) -> anyhow::Result<RouteSource> {
        if let Some(path) = &self.routes {
            return Ok(RouteSource::File(path.clone()));
        }
        let key =
            ["CONTROLLER_KEY", "AUTH_KEY"].into_iter().find_map(vars).as_deref().and_then(crate::component::first_key);
        let cache = self.routes_kept.clone().or_else(|| vars("ROUTES_KEPT").map(PathBuf::from)).map(RouteCache::new);
        let fixed = match self.controller.clone().or_else(|| vars("CONTROLLER_URL")) {
            Some(url) => {
                let key = key.as_deref().context("CONTROLLER_URL needs a key of that controller: CONTROLLER_KEY")?;
                Some(Endpoint::new(&url, key))
            }
            None if vars("DISCOVERD").is_none() => {
                bail!("no route source: pass --routes FILE, or set DISCOVERD to use the cluster's controller")
            }
            None => None,
        };
        Ok(RouteSource::Controller { fixed, key: key.map(Secret::new), cache })
    }
}

impl RouteSource {
    /// Returns the controllers if routes come from them, and starts following those in discoverd.
    pub(super) fn endpoints(&self, discovery: Option<&Client>, sources: &mut JoinSet<()>) -> Option<Endpoints> {
        let Self::Controller { fixed, key, .. } = self else { return None };
        let (sender, endpoints) = watch::channel(fixed.clone().into_iter().collect());
        if let (None, Some(client)) = (fixed, discovery) {
            flynn_app_log::forward(client.clone());
            sources.spawn(locate(client.clone(), key.clone(), sender));
        } else {
            // Keep the sender alive as long as it has receivers.
            sources.spawn(async move { sender.closed().await });
        }
        Some(endpoints)
    }

    /// Returns the directory next to the route cache in which automatic certificates are cached.
    pub(super) fn certificate_cache_dir(&self) -> Option<PathBuf> {
        match self {
            Self::Controller { cache: Some(cache), .. } => Some(cache.path().with_extension("certificates")),
            _ => None,
        }
    }
}

/// Starts the route source and waits for the first full list. `endpoints` comes from [`RouteSource::endpoints`].
///
/// # Errors
/// Fails if the route file is invalid at start-up. Later errors leave the last valid routes in place.
pub(super) async fn start(
    source: RouteSource,
    endpoints: Option<Endpoints>,
    router: &Router,
    sources: &mut JoinSet<()>,
) -> anyhow::Result<()> {
    match source {
        RouteSource::File(path) => {
            router.changes().send(file::read(&path).await?).await.context("load the initial routes")?;
            sources.spawn(file::follow(path, router.changes()));
        }
        RouteSource::Controller { cache, .. } => {
            let has_cached_routes = match &cache {
                Some(cache) => load_cached(cache, router).await?,
                None => false,
            };
            let endpoints = endpoints.context("routes come from controllers")?;
            let controller_status = router.controller_status();
            sources.spawn(follow(endpoints, router.changes(), cache, Arc::clone(&controller_status)));
            if has_cached_routes
                && tokio::time::timeout(CONTROLLER_TIMEOUT, controller_status.wait_until_first_connected())
                    .await
                    .is_err()
            {
                warn!("no controller is reachable: serving the cached routes");
            }
        }
    }
    router.wait_until_synced().await;
    Ok(())
}

/// Sends the cached routes to the router and returns whether there were any. An unreadable cache is only logged.
async fn load_cached(cache: &RouteCache, router: &Router) -> anyhow::Result<bool> {
    let routes = cache.read().await.unwrap_or_else(|err| {
        error!(err = &err as &dyn std::error::Error, "cannot read the route cache");
        None
    });
    let Some((routes, policies)) = routes else { return Ok(false) };
    info!(routes = routes.len(), "loaded the cached routes");
    router.changes().send(Change::Policies(policies)).await.context("load the cached policies")?;
    router.changes().send(Change::Routes(routes)).await.context("load the cached routes")?;
    Ok(true)
}

/// Converts a Go-style flag with one dash to the form with two.
pub(crate) fn with_two_dashes(argument: std::ffi::OsString) -> std::ffi::OsString {
    match argument.to_str() {
        Some(text) if is_long_with_one_dash(text) => format!("-{text}").into(),
        _ => argument,
    }
}

fn is_long_with_one_dash(text: &str) -> bool {
    let name = text.strip_prefix('-').unwrap_or_default();
    let name = name.split_once('=').map_or(name, |(name, _)| name);
    name.len() > 1
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.chars().all(|letter| letter.is_ascii_lowercase() || letter == '-' || letter.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        options: RouteOptions,
    }

    fn source(arguments: &[&str], variables: &[(&str, &str)]) -> anyhow::Result<RouteSource> {
        let options = Command::try_parse_from(["router"].iter().chain(arguments))?.options;
        options.source(&|name| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned()))
    }

    #[test]
    fn routes_come_from_a_file_or_a_controller() {
        let file = source(&["--routes", "r.json"], &[("DISCOVERD", "http://10.0.0.1:1111")]).expect("no mistake");
        assert!(matches!(file, RouteSource::File(path) if path.as_os_str() == "r.json"));
        let discovered = source(&[], &[("DISCOVERD", "http://10.0.0.1:1111"), ("ROUTES_KEPT", "/kept")]);
        let RouteSource::Controller { fixed: None, key: None, cache: Some(_) } = discovered.expect("no mistake") else {
            panic!("the controllers of discovery are asked");
        };
        let fixed = source(&["--controller", "http://a"], &[("CONTROLLER_KEY", "k"), ("AUTH_KEY", "other")]);
        let RouteSource::Controller { fixed: Some(endpoint), .. } = fixed.expect("no mistake") else {
            panic!("this controller is asked");
        };
        assert_eq!(endpoint, Endpoint::new("http://a", "k"));
        for (variables, name) in [(&[][..], "DISCOVERD"), (&[("CONTROLLER_URL", "http://a")], "CONTROLLER_KEY")] {
            assert!(source(&[], variables).expect_err("a mistake").to_string().contains(name));
        }
    }

    #[test]
    fn options_of_the_go_implementation_mean_the_same() {
        for (one, two) in [
            ("-http-port", "--http-port"),
            ("-https-port=443", "--https-port=443"),
            ("--api-port", "--api-port"),
            ("-h", "-h"),
            ("-V", "-V"),
            ("-", "-"),
            ("80", "80"),
            ("-1", "-1"),
            ("-/path", "-/path"),
        ] {
            assert_eq!(with_two_dashes(one.into()), two);
        }
    }
}
