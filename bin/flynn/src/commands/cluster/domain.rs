//! `flynn cluster migrate-domain`

use std::time::Duration;

use flynn_controller_client::Client;
use flynn_types::controller::{DomainMigration, DomainMigrationEvent};
use flynn_types::setup::address_of_domain;

use super::git;
use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{deploy, output, prompt};

const MIGRATION_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let cluster = context.cluster()?.clone();
    let domain = arguments.value("<domain>").unwrap_or_default();
    let release = controller.with_secrets(&["DEFAULT_ROUTE_DOMAIN"]).current_release("controller").await?;
    let old = release.env.get("DEFAULT_ROUTE_DOMAIN").cloned().unwrap_or_default();
    let question = format!("Migrate cluster domain from {old:?} to {domain:?}?");
    if !arguments.has("--yes") && !prompt::confirm(&question)? {
        output::message("Aborted");
        return Ok(());
    }
    output::print_line("Migrating cluster domain (this can take up to 2m0s)...")?;
    let newest = controller.newest_event().await?;
    let request = DomainMigration { old_domain: old.clone(), domain: domain.to_owned(), ..DomainMigration::default() };
    let id = controller.migrate_domain(&request).await?.id;
    let migrated = tokio::time::timeout(MIGRATION_TIMEOUT, wait_until_migrated(&controller, newest, &id)).await;
    let migrated = migrated.map_err(|_| Failure::new("timed out waiting for domain migration to complete"))??;
    output::print_line(&format!("Changed cluster domain from {old:?} to {domain:?}"))?;

    let mut changed = cluster.clone();
    for url in [&mut changed.controller_url, &mut changed.git_url, &mut changed.image_url, &mut changed.docker_push_url]
    {
        if let Some(prefix) = url.strip_suffix(&old) {
            *url = format!("{prefix}{domain}");
        }
    }
    let former_address = std::mem::take(&mut changed.address);
    let new_address = address_of_domain(domain).filter(|_| !former_address.is_empty());
    changed.address = new_address.map(|address| address.to_string()).unwrap_or_default();

    let new_site = new_address.map_or_else(|| format!("dashboard.{domain}"), |address| address.to_string());
    let former_sites = [format!("//dashboard.{old}/"), format!("//{former_address}/")];
    if let Some(site) = former_sites.iter().find(|site| changed.oauth_url.contains(*site))
        && !changed.oauth_trust.is_empty()
    {
        changed.oauth_url = changed.oauth_url.replacen(site, &format!("//{new_site}/"), 1);
        output::message("People now log in at the new domain. Run `flynn login` again.");
    }

    // A client without a pin trusts the authorities of its system, and so must its git.
    let certificate = migrated.tls_cert.filter(|_| !changed.tls_pin.is_empty()).unwrap_or_default();
    changed.tls_pin = certificate.pin;

    // Save first: the client cannot reach the cluster with the old URLs any more.
    context.save_cluster(&changed)?;
    if !cluster.git_url.is_empty() {
        git::remove_config(context, &cluster);
        git::set_up(context, &changed, &certificate.ca_cert)?;
    }
    if changed.git_url != cluster.git_url {
        git::redirect_remotes(context, &cluster.git_url, &changed.git_url)?;
    }
    output::print_line("Updated local CLI configuration")
}

/// Waits until the migration has finished. The cluster retries failed attempts.
async fn wait_until_migrated(controller: &Client, mut after: i64, id: &str) -> Result<DomainMigration, Failure> {
    loop {
        for event in controller.events_since("object_types=domain_migration", after).await? {
            after = event.id;
            let Some(event) = deploy::data::<DomainMigrationEvent>(&event) else { continue };
            if !event.error.is_empty() {
                output::print_line(&event.error)?;
            }
            let finished =
                |migration: &DomainMigration| migration.id == id && migration.finished_at.is_some_and(|at| at.is_set());
            if let Some(migration) = event.domain_migration.filter(finished) {
                return Ok(migration);
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
