//! Moves the cluster to a new domain, in steps that a worker asks for. The steps run here because they handle private keys and the
//! controller's own release.
//!
//! Every step is safe to repeat, so an interrupted migration resumes: it reuses the stored certificate, and skips updated apps and
//! existing routes.

mod copy_routes;
mod redeploy_system_apps;

use flynn_store as store;
use flynn_store::{NewEvent, Op, Result, invalid};
use flynn_types::controller::{Deployment, DomainMigration, DomainMigrationEvent, EventType, TlsCert};
use uuid::Uuid;

use crate::state::ApiState;

/// Does what can be done now. Returns the deployment that must end before the next step, or `None` once the migration has finished.
pub async fn advance(api: &ApiState, id: Uuid) -> Result<Option<Deployment>> {
    let Some(migration) = store::cluster::unfinished_migration(&mut *api.sql().await?, id).await? else {
        return Ok(None);
    };
    let certificate = certificate(api, id, &migration).await?;

    for change in redeploy_system_apps::changes(&migration.domain, &certificate) {
        if let Some(deployment) = redeploy_system_apps::redeploy(api, &change).await? {
            return Ok(Some(deployment));
        }
    }

    copy_routes::replace_former_certificates(api, &migration.domain, &certificate).await?;
    copy_routes::add_routes(api, &migration, &certificate).await?;
    finish(api, id).await?;
    Ok(None)
}

/// Returns the new domain's certificate. Issues and stores one if the migration has none.
async fn certificate(api: &ApiState, id: Uuid, migration: &DomainMigration) -> Result<TlsCert> {
    if let Some(existing) = &migration.tls_cert {
        return Ok(existing.clone());
    }

    let names = [migration.domain.clone(), format!("*.{}", migration.domain)];
    let issued = flynn_certificate::issue(&names).map_err(|err| invalid("", err.to_string()))?;
    store::cluster::set_migration_certificate(&mut *api.sql().await?, id, &issued).await
}

async fn finish(api: &ApiState, id: Uuid) -> Result<()> {
    let mut change = api.change().await?;
    if let Some(finished) = store::cluster::finish_migration(change.sql(), id).await? {
        let data = DomainMigrationEvent { domain_migration: Some(finished), error: String::new() };
        change.emit(NewEvent::new(EventType::DomainMigration, id, &data).op(Op::Update));
    }
    change.commit().await
}
