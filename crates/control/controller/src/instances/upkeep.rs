//! Tells the hosts which apps may reach an instance, removes abandoned tenants, and loads the dumps of a restored backup.

use std::time::Duration;

use flynn_database::saved_dumps;
use flynn_types::engine::{DATABASES, Directory, ResourceOptions, TenantId};
use flynn_types::error::{ApiError, with_causes};
use tracing::{info, warn};

use super::{discoverd, request_error, server, tenant};
use crate::error::Result;
use crate::state::ApiState;
use crate::store;

/// Finds the work that another controller has left.
const PASS_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Never returns in a cluster. The controller of a backup, which a restore starts, has no discovery and does nothing.
pub(super) async fn run(api: ApiState) {
    if api.discoverd.is_some() {
        tokio::join!(repeat(&api, || publish(&api)), repeat(&api, || finish_work(&api)));
    }
}

async fn repeat<F: Future<Output = Result<()>>>(api: &ApiState, pass: impl Fn() -> F) {
    let mut changes = api.instances.changes.subscribe();
    loop {
        let result =
            pass().await.inspect_err(|err| warn!(err = with_causes(err), "work on database instances is unfinished"));
        let _ = tokio::time::timeout(if result.is_ok() { PASS_INTERVAL } else { RETRY_DELAY }, changes.changed()).await;
    }
}

async fn publish(api: &ApiState) -> Result<()> {
    // Read first, so that the write fails if another controller has published a later state meanwhile.
    let document = discoverd(api)?.document::<Directory>(DATABASES);
    let stored = document.read().await.map_err(|err| ApiError::unavailable(err.to_string()))?;
    let (index, old) = stored.map(|revision| (revision.index, revision.value)).unwrap_or_default();

    let new = store::instance::directory(&mut *api.sql().await?).await?;
    if new != old {
        document.compare_and_set(index, new).await.map_err(|err| ApiError::unavailable(err.to_string()))?;
    }
    Ok(())
}

async fn finish_work(api: &ApiState) -> Result<()> {
    let mut sql = api.sql().await?;
    if store::instance::due_removals(&mut sql).await?.is_empty() && saved_dumps::waiting(&mut sql).await?.is_empty() {
        return Ok(());
    }
    let sql = &mut sql.detach();
    if !store::instance::try_lock(sql, "upkeep").await? {
        return Ok(());
    }

    // One broken instance must not hold up the others.
    let mut result = Ok(());
    for id in store::instance::due_removals(sql).await? {
        match remove(api, &id).await {
            Ok(()) => drop(store::instance::cancel_removal(sql, &id.to_string()).await?),
            Err(err) => result = Err(err),
        }
    }
    for id in saved_dumps::waiting(sql).await? {
        match load_saved_dump(api, &id).await {
            Ok(()) => store::instance::delete_dump(sql, &id).await?,
            Err(err) => result = Err(err),
        }
    }
    result
}

async fn remove(api: &ApiState, id: &TenantId) -> Result<()> {
    if id.instance.dedicated.is_some() {
        server::delete(api, id.instance).await?;
        api.instances.wake();
    } else if server::exists(api, id.instance).await? {
        let primary = server::primary(api, &id.instance.to_string()).await?;
        primary.tenant(&id.user, &id.database).remove().await.map_err(request_error)?;
    }
    store::instance::delete_dump(&mut *api.sql().await?, &id.to_string()).await
}

async fn load_saved_dump(api: &ApiState, external_id: &str) -> Result<()> {
    if !super::is_bootstrapped(api).await? {
        return Err(ApiError::unavailable("the databases of the backup wait for the end of the bootstrap").into());
    }
    let mut sql = api.sql().await?.detach();
    let resource =
        store::resource::list(&mut sql).await?.into_iter().find(|resource| resource.external_id == external_id);
    let Some((resource, id)) = resource.zip(TenantId::parse(external_id)) else { return Ok(()) };

    let options =
        ResourceOptions::of_instance(id.instance, &server::release_of(&mut sql, &id.instance.to_string()).await?);
    let limits = saved_dumps::limits(&mut sql, external_id).await?;
    tenant::restore(api, &resource, &options, saved_dumps::read(sql, external_id.to_owned())).await?;
    tenant::client(api, &resource).await?.set_limits(&limits).await.map_err(request_error)?;
    info!(resource = resource.id, "restored a database of the backup");
    Ok(())
}
