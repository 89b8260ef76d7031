//! Moves the cluster to a new domain, in steps that a worker asks for. The steps run here because they handle private keys and the
//! controller's own release.
//!
//! Every step is safe to repeat, so an interrupted migration resumes: it reuses the stored certificate, and skips updated apps and
//! existing routes.

mod copy_routes;

use std::net::Ipv4Addr;

use flynn_store as store;
use flynn_store::{NewEvent, Op, Result, invalid};
use flynn_types::controller::{Deployment, DomainMigration, DomainMigrationEvent, EventType, TlsCert};
use flynn_types::setup::address_of_domain;
use uuid::Uuid;

use crate::config::vars;
use crate::routes::platform_certificates;
use crate::state::ApiState;
use crate::system_env;

/// Does what can be done now. Returns the deployment that must end before the next step, or `None` once the migration has finished.
pub async fn advance(api: &ApiState, id: Uuid) -> Result<Option<Deployment>> {
    let Some(migration) = store::cluster::unfinished_migration(&mut *api.sql().await?, id).await? else {
        return Ok(None);
    };
    let certificate = certificate(api, id, &migration).await?;

    // Clients of a cluster with automatic certificates trust a public authority, and get none from the controller.
    let has_public_authority = api.config.auto_tls && api.config.ca_cert.is_empty();
    let ca_cert = if has_public_authority { "" } else { &certificate.ca_cert };
    let address = new_address(api, &migration).map(|address| address.to_string());
    let mut of_controller = vec![(vars::DEFAULT_ROUTE_DOMAIN, migration.domain.as_str()), (vars::CA_CERT, ca_cert)];
    of_controller.extend(address.as_deref().map(|address| (vars::DASHBOARD_ADDRESS, address)));
    let of_router = vec![("TLSCERT", certificate.cert.as_str()), ("TLSKEY", certificate.key.as_str())];

    // The routes of new apps get the new domain before the router gets its certificate.
    for (app, env) in [("controller", of_controller), ("router", of_router)] {
        if let Some(deployment) = system_env::deploy(api, app, &env).await? {
            return Ok(Some(deployment));
        }
    }

    copy_routes::replace_former_certificates(api, &migration.domain, &certificate).await?;
    copy_routes::add_routes(api, &migration, &certificate).await?;
    if let Some(address) = &address {
        copy_routes::replace_certificate_at(api, address, &certificate).await?;
    }
    finish(api, id).await?;
    Ok(None)
}

/// Returns the dashboard's address if the cluster moves from one domain of a wildcard DNS service to another.
fn new_address(api: &ApiState, migration: &DomainMigration) -> Option<Ipv4Addr> {
    api.config.dashboard_address.and(address_of_domain(&migration.domain))
}

/// Returns the new domain's certificate. Issues and stores one if the migration has none.
async fn certificate(api: &ApiState, id: Uuid, migration: &DomainMigration) -> Result<TlsCert> {
    if let Some(existing) = &migration.tls_cert {
        return Ok(existing.clone());
    }

    let mut names = vec![migration.domain.clone(), format!("*.{}", migration.domain)];
    names.extend(new_address(api, migration).map(|address| address.to_string()));
    let issued = flynn_certificate::issue(&names).map_err(|err| invalid("", err.to_string()))?;
    store::cluster::set_migration_certificate(&mut *api.sql().await?, id, &issued).await
}

async fn finish(api: &ApiState, id: Uuid) -> Result<()> {
    let mut change = api.change().await?;
    store::route::lock_all(change.sql()).await?;
    platform_certificates::choose_wildcards(&mut change).await?;
    if let Some(finished) = store::cluster::finish_migration(change.sql(), id).await? {
        let data = DomainMigrationEvent { domain_migration: Some(finished), error: String::new() };
        change.emit(NewEvent::new(EventType::DomainMigration, id, &data).op(Op::Update));
    }
    change.commit().await
}
