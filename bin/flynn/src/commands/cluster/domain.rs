//! `flynn cluster migrate-domain`

use std::time::Duration;

use flynn_controller_client::Client;
use flynn_types::controller::{DomainMigration, DomainMigrationEvent};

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
    if !changed.oauth_trust.is_empty() && changed.oauth_url.contains(&format!("dashboard.{old}/")) {
        changed.oauth_url =
            changed.oauth_url.replacen(&format!("dashboard.{old}/"), &format!("dashboard.{domain}/"), 1);
        output::message("People now log in at the new domain. Run `flynn login` again.");
    }
    let certificate = migrated.tls_cert.unwrap_or_default();
    if !changed.tls_pin.is_empty() {
        changed.tls_pin = certificate.pin;
    }
    // Save first: the client cannot reach the cluster with the old URLs any more.
    context.save_cluster(&changed)?;
    if !cluster.git_url.is_empty() {
        git::remove_config(context, &cluster);
        git::set_up(context, &changed, &certificate.ca_cert)?;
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
