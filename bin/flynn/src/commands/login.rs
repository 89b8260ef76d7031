//! `flynn login`

use std::io::BufRead as _;
use std::net::Ipv4Addr;

use flynn_types::setup::address_of_domain;

use super::cluster::git;
use crate::context::{self, Context, TRUST_BY_PIN};
use crate::failure::Failure;
use crate::local::{Cluster, ClusterSelectionError, Config};
use crate::oauth::{Audience, Callback, Issuer, Login, Session};
use crate::usage::Arguments;
use crate::{browser, output};

pub(super) const HELP: &str = "usage: flynn login [-p] [-n <cluster-name>] [-c <controller-url>] [--oob-code] [-f]
         [--tls-pin <pin>] [<issuer-or-cluster>]

Log in to a cluster as yourself, through a browser

With the address at which you log in, `https://dashboard.example.com`, this adds a cluster. That
page shows the whole command. With the name of a configured cluster, or without an argument, it
logs you in there. On a machine without a browser, it prints an address and asks for a code.

Options:
  -p, --prompt                 choose among the clusters that you may use
  -n, --cluster-name=<cluster-name>  local name of the cluster
  -c, --controller-url=<controller-url>  the cluster, if the login server has several:
                               https://controller.<domain>
  --tls-pin=<pin>              trust a cluster that has issued its own certificate
  --oob-code                   type the code instead of using a browser redirect
  -f, --force                  replace a cluster of this name or address
";

const CONTROLLER_URL_PREFIX: &str = "https://controller.";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let mut config = context.config()?;
    let mut cluster = find_cluster(context, &config, arguments.value("<issuer-or-cluster>")).await?;
    if let Some(pin) = arguments.value("--tls-pin") {
        (cluster.tls_pin, cluster.oauth_trust) = (pin.to_owned(), TRUST_BY_PIN.to_owned());
    }
    let session = context::session(&cluster)?;

    let wants_new = ["--prompt", "--cluster-name", "--controller-url"].iter().any(|option| arguments.has(option));
    if !cluster.name.is_empty() && !wants_new {
        log_in(&session, &cluster.controller_url, arguments.has("--oob-code")).await?;
        if arguments.has("--tls-pin") {
            git::set_up(context, &cluster, &context::controller(&cluster).await?.ca_cert().await?)?;
        }
        context.git.erase_credentials(&cluster.git_url);
        context.save_cluster(&cluster)?;
        output::message(&format!("Logged in to cluster {:?}.", cluster.name));
        return Ok(());
    }

    let requested = arguments.value("--controller-url").map(|url| url.trim_end_matches('/'));
    check(requested.unwrap_or(CONTROLLER_URL_PREFIX))?;
    log_in(&session, requested.unwrap_or_default(), arguments.has("--oob-code")).await?;
    let audience = match requested {
        Some(url) => Audience { url: url.to_owned(), ..Audience::default() },
        None => choose(session.audiences().await?, arguments.has("--prompt"))?,
    };
    let cluster = new_cluster(cluster, audience, arguments)?;

    // Verify that the cluster exists.
    let controller = context::controller(&cluster).await?;
    controller.status().await?;
    let ca_cert = if cluster.tls_pin.is_empty() { String::new() } else { controller.ca_cert().await? };
    config.add(cluster.clone(), arguments.has("--force"))?;
    if config.clusters.len() == 1 {
        config.default.clone_from(&cluster.name);
    }
    git::set_up(context, &cluster, &ca_cert)?;
    context.save(&config)?;
    output::message(&format!("Logged in to cluster {:?}.", cluster.name));
    Ok(())
}

/// Returns the configured cluster with its issuer. For an unknown issuer, the cluster has nothing else.
async fn find_cluster(context: &Context, config: &Config, requested: Option<&str>) -> Result<Cluster, Failure> {
    let cluster = match requested {
        Some(address) if address.contains("://") || address.starts_with("http") && address.contains(':') => {
            return Ok(cluster_of_issuer(config, &Issuer::parse(address)?));
        }
        Some(name) => config.find(name).ok_or_else(|| ClusterSelectionError::Unknown(name.to_owned()))?,
        None => context.cluster()?,
    };
    if let Some(url) = [&cluster.oauth_url, &cluster.dashboard_url].into_iter().find(|url| !url.is_empty()) {
        return Ok(Cluster { oauth_url: Issuer::parse(url)?.to_string(), ..cluster.clone() });
    }

    let controller = context::controller(cluster).await?;
    let has_accounts = match controller.users().await {
        Err(err) if err.is_not_found() => false,
        users => !users?.is_empty(),
    };
    let routes = if has_accounts { controller.app_routes("controller").await? } else { Vec::new() };
    let sites = routes.iter().filter(|route| route.https_redirect && !route.domain.starts_with("controller."));
    // The bare address has the API's certificate only as long as the client uses that address too, with a pin.
    let address = if cluster.tls_pin.is_empty() { "" } else { cluster.address.as_str() };
    let site = sites.min_by_key(|route| (route.domain != address, route.domain.parse::<Ipv4Addr>().is_ok()));
    let site = site.ok_or_else(|| {
        Failure::new(format!("cluster {:?} is used with its key, and has no login", cluster.name))
            .hint("`flynn user invite --admin YOUR-ADDRESS` prints a link that gives you an account")
    })?;
    Ok(with_own_issuer(cluster, &Issuer::parse(&format!("https://{}", site.domain))?))
}

fn cluster_of_issuer(config: &Config, issuer: &Issuer) -> Cluster {
    let is_issuer = |url: &str| Issuer::parse(url).is_ok_and(|parsed| parsed == *issuer);
    if let Some(cluster) = config.clusters.iter().find(|cluster| is_issuer(&cluster.oauth_url)) {
        return cluster.clone();
    }

    // The first administrator has usually added the cluster with its key before.
    for cluster in &config.clusters {
        let sites = ["dashboard", "flynn-dashboard"].map(|name| cluster.controller_url.replacen("controller", name, 1));
        if sites.iter().any(|site| is_issuer(site)) || is_issuer(&format!("https://{}", cluster.address)) {
            return with_own_issuer(cluster, issuer);
        }
    }
    Cluster { oauth_url: issuer.to_string(), ..Cluster::default() }
}

fn with_own_issuer(cluster: &Cluster, issuer: &Issuer) -> Cluster {
    Cluster { oauth_url: issuer.to_string(), oauth_trust: TRUST_BY_PIN.to_owned(), ..cluster.clone() }
}

/// Logs in through a local browser, or with a code that the user types.
async fn log_in(session: &Session, audience: &str, out_of_band: bool) -> Result<(), Failure> {
    let callback = if out_of_band { None } else { Callback::listen().await.ok() };
    if let Some(callback) = callback {
        let login = session.start_login(Some(Callback::URL), audience).await?;
        if let Some(code) = by_browser(&login, callback).await? {
            return Ok(login.finish(&code).await?);
        }
    }
    let login = session.start_login(None, audience).await?;
    output::message(&format!("Log in at this address, and type the code that you get there:\n\n{}\n", login.url));
    let code = prompt_line("Code")?;
    if code.is_empty() {
        return Err(Failure::new("nothing was done: there was no code"));
    }
    Ok(login.finish(&code).await?)
}

/// Waits for the code from the browser. Returns `None` if no browser can be opened.
async fn by_browser(login: &Login<'_>, callback: Callback) -> Result<Option<String>, Failure> {
    let url = login.url.clone();
    // On some systems the opener returns only when the browser exits.
    let opening = tokio::task::spawn_blocking(move || browser::open(&url));
    let mut code = std::pin::pin!(callback.code(&login.state));
    tokio::select! {
        code = &mut code => return Ok(Some(code?)),
        opened = opening => if !opened.unwrap_or_default() {
            return Ok(None);
        }
    }
    output::message("Your browser was opened: log in there.");
    Ok(Some(code.await?))
}

/// Prompts for a line. Returns an empty string at EOF.
fn prompt_line(question: &str) -> Result<String, Failure> {
    output::print(&format!("{question}: "))?;
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line)?;
    Ok(line.trim().to_owned())
}

/// Lets the user choose a cluster. A single one is chosen without a prompt unless `always` is set.
fn choose(mut audiences: Vec<Audience>, always: bool) -> Result<Audience, Failure> {
    if audiences.is_empty() {
        return Err(Failure::new("there is no cluster that you may use").hint("ask an administrator for access"));
    }
    if audiences.len() == 1 && !always {
        return Ok(audiences.remove(0));
    }
    for (at, audience) in audiences.iter().enumerate() {
        output::print_line(&format!("{}. {} ({})", at + 1, audience.name, audience.url))?;
    }
    let answer = prompt_line("Cluster, by its number or name")?;
    let is_match =
        |(at, it): &(usize, Audience)| answer == (at + 1).to_string() || [&it.name, &it.url].contains(&&answer);
    let found = audiences.into_iter().enumerate().find(is_match);
    found
        .map(|(_, audience)| audience)
        .ok_or_else(|| Failure::new(format!("{answer:?} is not one of the listed clusters")))
}

fn check(url: &str) -> Result<(), Failure> {
    if url.starts_with(CONTROLLER_URL_PREFIX) {
        return Ok(());
    }
    Err(Failure::new(format!("{url:?} is not a controller URL: it must start with {CONTROLLER_URL_PREFIX}")))
}

fn new_cluster(login: Cluster, audience: Audience, arguments: &Arguments) -> Result<Cluster, Failure> {
    check(&audience.url)?;
    let domain = audience.url.strip_prefix(CONTROLLER_URL_PREFIX).unwrap_or_default();
    let default_name = if audience.name.is_empty() { domain.to_owned() } else { audience.name };
    let name = match arguments.value("--cluster-name") {
        Some(name) => name.to_owned(),
        None if arguments.has("--prompt") => Some(prompt_line(&format!("Name of the cluster here [{default_name}]"))?)
            .filter(|name| !name.is_empty())
            .unwrap_or(default_name),
        None => default_name,
    };

    // A cluster without a domain has its dashboard at its address, and its names need no DNS then.
    let issuer_host = url::Url::parse(&login.oauth_url).ok().and_then(|url| url.host_str().map(str::to_owned));
    let is_trial = address_of_domain(domain).is_some();
    let address = issuer_host.filter(|host| is_trial && host.parse::<Ipv4Addr>().is_ok());
    Ok(Cluster {
        name,
        address: address.unwrap_or_default(),
        oauth_url: login.oauth_url,
        tls_pin: if login.oauth_trust.is_empty() { String::new() } else { login.tls_pin },
        oauth_trust: login.oauth_trust,
        git_url: format!("https://git.{domain}"),
        image_url: format!("https://images.{domain}"),
        controller_url: audience.url,
        ..Cluster::default()
    })
}
