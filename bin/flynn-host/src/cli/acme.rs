//! `flynn-host acme`: automatic certificates of the cluster.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use flynn_acme::LETS_ENCRYPT;
use flynn_controller_client::Client;
use flynn_types::acme::{AcmeConfig, ExternalAccount, WithExternalAccount};
use flynn_types::router::{Route, RouteKind};
use flynn_types::secret::Secret;

use super::cluster::connect;
use super::{Outcome, print};

const STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";
/// The metadata key that marks system apps.
const SYSTEM_APP: &str = "flynn-system-app";

/// Order certificates from Let's Encrypt, or show how they are ordered
#[derive(Args)]
pub(super) struct Acme {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Choose the certificate authority and start ordering certificates
    Configure(Configure),
    /// Resume ordering certificates with the stored configuration
    Enable,
    /// Stop ordering certificates; existing ones are served until they expire
    Disable,
    /// Show how certificates are ordered
    Status,
    /// Order certificates for the routes of system apps
    EnableSystemRoutes,
    /// Restore the previous certificates of the routes of system apps
    DisableSystemRoutes,
}

#[derive(Args)]
struct Configure {
    /// Contact address. Let's Encrypt ignores it; other certificate authorities may report problems to it
    #[arg(long)]
    email: Option<String>,
    /// Agree to the authority's terms of service
    #[arg(long)]
    agree_tos: bool,
    /// Use Let's Encrypt's staging environment, whose certificates no browser trusts
    #[arg(long, conflicts_with = "directory_url")]
    staging: bool,
    /// ACME directory of another certificate authority
    #[arg(long, value_name = "URL")]
    directory_url: Option<String>,
    /// Key id for external account binding, which ZeroSSL and Google require
    #[arg(long, value_name = "ID")]
    eab_kid: Option<String>,
    /// HMAC key of that account [default: the stored key, if the key id is unchanged]
    #[arg(long, value_name = "KEY", requires = "eab_kid")]
    eab_hmac_key: Option<Secret>,
}

impl Acme {
    pub(super) async fn run(self) -> Outcome {
        let controller = controller().await?;
        match self.command.unwrap_or(Command::Status) {
            Command::Configure(command) => {
                let config = command.config()?;
                controller.set_bound_acme_config(&config).await.context("configure the controller")?;
                print(&format!("Certificates are ordered from {}.\n", config.object.directory_url));
            }
            Command::Enable => switch(&controller, true).await?,
            Command::Disable => switch(&controller, false).await?,
            Command::Status => print(&status(&configuration(&controller).await?)),
            Command::EnableSystemRoutes => return system_routes(&controller, true).await,
            Command::DisableSystemRoutes => return system_routes(&controller, false).await,
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl Configure {
    fn config(self) -> anyhow::Result<WithExternalAccount<AcmeConfig>> {
        if !self.agree_tos {
            bail!("accept the certificate authority's terms of service with --agree-tos");
        }
        let standard = if self.staging { STAGING } else { LETS_ENCRYPT };
        let directory_url = self.directory_url.unwrap_or_else(|| standard.to_owned());
        if !directory_url.starts_with("https://") {
            bail!("the directory's URL must begin with https://");
        }
        let config = AcmeConfig {
            enabled: true,
            contact_email: self.email.unwrap_or_default(),
            directory_url,
            terms_of_service_agreed: true,
            ..AcmeConfig::default()
        };
        let external_account = ExternalAccount {
            eab_kid: Some(self.eab_kid.unwrap_or_default()),
            eab_hmac_key: self.eab_hmac_key.unwrap_or_default().expose().clone(),
        };
        Ok(WithExternalAccount { object: config, external_account })
    }
}

/// Returns a controller client, with the key that the controller publishes in discoverd.
async fn controller() -> anyhow::Result<Client> {
    let instances = connect()?.discoverd.instances("controller").await.context("ask discoverd")?;
    let found = instances.iter().find_map(|instance| {
        let key = instance.meta.get("AUTH_KEY")?;
        Some(Client::new(&format!("http://{}", instance.addr), key))
    });
    found.context("no controller runs; flynn-host fix starts one")
}

async fn configuration(controller: &Client) -> anyhow::Result<AcmeConfig> {
    let config = controller.acme_config().await.context("ask the controller")?;
    config.context("this controller is too old to order certificates: update the cluster")
}

async fn switch(controller: &Client, enabled: bool) -> anyhow::Result<()> {
    let config = configuration(controller).await?;
    if enabled && !config.terms_of_service_agreed {
        bail!("ACME is not configured yet: run flynn-host acme configure");
    }
    let config = AcmeConfig { enabled, ..config };
    let config = controller.set_acme_config(&config).await.context("configure the controller")?;
    print(&status(&config));
    Ok(())
}

fn status(config: &AcmeConfig) -> String {
    let or_none = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
    let directory = if config.directory_url.is_empty() { LETS_ENCRYPT } else { &config.directory_url };
    format!(
        "Enabled:    {}\nEmail:      {}\nDirectory:  {directory}\nAccount:    {}\n",
        config.enabled,
        or_none(&config.contact_email),
        if config.has_account_key { "registered with the first order" } else { "none yet" },
    )
}

/// Enables or disables automatic certificates for the HTTP routes of system apps and of the cluster's domain.
async fn system_routes(controller: &Client, enabled: bool) -> Outcome {
    let apps = controller.apps().await.context("list the apps")?;
    let controller_env = controller.current_release("controller").await.map(|release| release.env).unwrap_or_default();
    let domain = controller_env.get("DEFAULT_ROUTE_DOMAIN").cloned().unwrap_or_default();
    let mut counts = BTreeMap::<&str, usize>::new();
    for app in apps {
        let is_system = app.meta.get(SYSTEM_APP).is_some_and(|value| value == "true");
        for route in controller.app_routes(&app.id).await.context("list the routes")? {
            if route.kind == RouteKind::Http && (is_system || route.domain == domain) {
                let (what, why) = switch_route(controller, &app.id, &route, enabled).await;
                print(&format!("[{what}] {}{}{why}\n", route.domain, route.path));
                *counts.entry(what).or_default() += 1;
            }
        }
    }
    let summary: Vec<_> = counts.iter().map(|(what, count)| format!("{count} {what}")).collect();
    print(&format!("{}\n", if summary.is_empty() { "no routes".to_owned() } else { summary.join(", ") }));
    Ok(if counts.contains_key("error") { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Updates one route. Returns the outcome, and the reason if it was skipped or failed.
async fn switch_route(controller: &Client, app: &str, route: &Route, enabled: bool) -> (&'static str, String) {
    let skip = if route.domain.starts_with('*') {
        Some("a wildcard needs the keys of its DNS zone, and flynn route update --auto-tls")
    } else if route.domain.parse::<std::net::IpAddr>().is_ok() {
        Some("an address keeps the cluster's own certificate")
    } else if route.path != "/" {
        Some("the route of the whole domain has the certificate")
    } else if enabled != route.managed_certificate_domain.is_empty() {
        Some("no change needed")
    } else {
        None
    };
    if let Some(why) = skip {
        return ("skip", format!(": {why}"));
    }
    let domain = enabled.then_some(&*route.domain);
    match controller.set_managed_domain(app, route, domain).await {
        Ok(()) if enabled => ("enabled", String::new()),
        Ok(()) => ("disabled", String::new()),
        Err(err) => ("error", format!(": {err}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_authority_is_lets_encrypt_unless_another_one_is_named() {
        let configure = |agree_tos, staging, directory: Option<&str>| {
            let directory_url = directory.map(str::to_owned);
            Configure { email: None, agree_tos, staging, directory_url, eab_kid: None, eab_hmac_key: None }.config()
        };
        let directory =
            |staging, directory| configure(true, staging, directory).expect("no mistake").object.directory_url;
        assert_eq!(directory(false, None), LETS_ENCRYPT);
        assert_eq!(directory(true, None), STAGING);
        assert_eq!(directory(false, Some("https://ca/dir")), "https://ca/dir");
        for (wrong, part) in
            [(configure(false, false, None), "--agree-tos"), (configure(true, false, Some("x")), "https://")]
        {
            assert!(wrong.expect_err("a mistake").to_string().contains(part));
        }
    }
}
