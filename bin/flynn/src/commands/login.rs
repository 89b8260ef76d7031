//! `flynn login`

use std::io::BufRead as _;

use super::cluster::git;
use crate::context::{self, Context};
use crate::failure::Failure;
use crate::local::{Cluster, ClusterSelectionError, Config};
use crate::oauth::{Audience, Callback, Issuer, Login, Session};
use crate::usage::Arguments;
use crate::{browser, output};

pub(super) const HELP: &str = "usage: flynn login [-p] [-n <cluster-name>] [-c <controller-url>] [--oob-code] [-f]
         [<issuer-or-cluster>]

Log in to a cluster that uses OAuth instead of a key

With the address of a login server, `https://login.example.com`, this adds a cluster; with the
name of a cluster that is configured, or without an argument, it renews the login there.

Options:
  -p, --prompt                 choose among the clusters that you may use
  -n, --cluster-name=<cluster-name>  local name of the cluster
  -c, --controller-url=<controller-url>  the cluster, if the login server has several:
                               https://controller.<domain>
  --oob-code                   type the code instead of using a browser redirect
  -f, --force                  replace a cluster of this name or address
";

const CONTROLLER_URL_PREFIX: &str = "https://controller.";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let mut config = context.config()?;
    let (issuer, existing) = find_issuer(context, &config, arguments.value("<issuer-or-cluster>"))?;
    let session = context::session(issuer.clone());
    let wants_new = ["--prompt", "--cluster-name", "--controller-url"].iter().any(|option| arguments.has(option));
    if let Some(cluster) = existing.filter(|_| !wants_new) {
        log_in(&session, &cluster.controller_url, arguments.has("--oob-code")).await?;
        if let Some(cluster) = config.clusters.iter_mut().find(|it| it.name == cluster.name && it.oauth_url.is_empty())
        {
            cluster.oauth_url = issuer.to_string();
            context.save(&config)?;
        }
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
    let cluster = cluster(&issuer, audience, arguments)?;
    // Verify that the cluster exists.
    context::controller(&cluster).await?.status().await?;
    config.add(cluster.clone(), arguments.has("--force"))?;
    if config.clusters.len() == 1 {
        config.default.clone_from(&cluster.name);
    }
    git::set_up(context, &cluster, "")?;
    context.save(&config)?;
    output::message(&format!("Logged in to cluster {:?}.", cluster.name));
    Ok(())
}

/// Returns the token issuer, and the configured cluster that uses it.
fn find_issuer(
    context: &Context,
    config: &Config,
    requested: Option<&str>,
) -> Result<(Issuer, Option<Cluster>), Failure> {
    let cluster = match requested {
        Some(address) if address.contains("://") || address.starts_with("http") && address.contains(':') => {
            let issuer = Issuer::parse(address)?;
            let is_same =
                |cluster: &&Cluster| Issuer::parse(&cluster.oauth_url).is_ok_and(|existing| existing == issuer);
            let existing = config.clusters.iter().find(is_same).cloned();
            return Ok((issuer, existing));
        }
        Some(name) => config.find(name).ok_or_else(|| ClusterSelectionError::Unknown(name.to_owned()))?,
        None => context.cluster()?,
    };
    let url = [&cluster.oauth_url, &cluster.dashboard_url].into_iter().find(|url| !url.is_empty());
    let url = url.ok_or_else(|| {
        Failure::new(format!("cluster {:?} is used with its key, and has no login", cluster.name))
            .hint("`flynn login https://…` takes the address of a login server")
    })?;
    Ok((Issuer::parse(url)?, Some(cluster.clone())))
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

fn cluster(issuer: &Issuer, audience: Audience, arguments: &Arguments) -> Result<Cluster, Failure> {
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
    Ok(Cluster {
        name,
        oauth_url: issuer.to_string(),
        git_url: format!("https://git.{domain}"),
        image_url: format!("https://images.{domain}"),
        controller_url: audience.url,
        ..Cluster::default()
    })
}
