//! Replaces a shared instance whose data is lost by an empty one of the same name.
//!
//! The app stays, with the operator's settings and with the archive of its log. Nothing is deleted: the old volumes are only
//! decommissioned. After an interruption the instance still takes no writes, so the operator can repeat the request.

use std::time::Duration;

use flynn_background::Lock;
use flynn_core::{ApiState, volumes};
use flynn_inventory::{PeerData, members, registration_of};
use flynn_sirenia_client::Client as PeerClient;
use flynn_store::{self as store, Error, HasUuid as _, ReleaseUuid, Result, invalid};
use flynn_types::controller::App;
use flynn_types::discoverd::Instance;
use flynn_types::engine::InstanceName;
use flynn_types::error::ApiError;
use flynn_types::sirenia::{ClusterState, DatabaseInfo};
use tokio::time::Instant;

use crate::cluster::{self, discoverd};
use crate::server;

/// Peers without data stop at once, and the scheduler gives up the jobs of a dead host after ten seconds.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) async fn give_up(api: &ApiState, name: InstanceName) -> Result<()> {
    if name.dedicated.is_some() {
        let text = format!("{name} is a dedicated server: restore its resource, and then remove the old resource");
        return Err(invalid("", text));
    }

    // A new resource must not start the instance in between.
    let mut sql = Lock::new(cluster::LOCK_CLASS, &name.to_string()).acquire(&api.pool).await?;
    let app = server::find_app(&mut sql, &name.to_string()).await?.ok_or(Error::NotFound)?;
    check_no_member_has_data(api, name).await?;

    // A peer that keeps running would remember the old generation, and refuse to be part of a new server.
    let formations = store::formation::of_app(&mut sql, app.uuid()?).await?;
    if server::has_started(&formations) {
        server::set_running(api, name, false).await?;
        wait_until_stopped(api, &app).await?;
    }

    retire_data(api, name, &app).await?;
    server::forget_state(api, name).await?;
    server::start_empty(api, &mut sql, name, &app).await
}

/// Only the operator can judge a peer whose database does not run, so `flynn-host` asks about such peers.
async fn check_no_member_has_data(api: &ApiState, name: InstanceName) -> Result<()> {
    let discoverd = discoverd(api)?;
    let service = name.to_string();

    let state = discoverd.document::<Option<ClusterState>>(&service).read().await;
    let state = state.map_err(|err| ApiError::unavailable(err.to_string()))?;
    let Some(state) = state.and_then(|revision| revision.value) else { return Ok(()) };
    let registered = discoverd.instances(&service).await.map_err(|err| ApiError::unavailable(err.to_string()))?;

    for (role, member) in members(&state) {
        let Some(peer) = registration_of(&name.engine.id_key(), member, &registered) else { continue };
        if PeerData::of(role, &state, database_of(peer).await.as_ref()) != PeerData::Unconfirmed {
            let text = format!("the {role} of {name} still has its data: see `flynn-host status`");
            return Err(ApiError::conflict(text).into());
        }
    }
    Ok(())
}

async fn database_of(peer: &Instance) -> Option<DatabaseInfo> {
    let client = PeerClient::of(peer).ok()?;
    tokio::time::timeout(server::STATUS_TIMEOUT, client.status()).await.ok()?.ok()?.database
}

async fn wait_until_stopped(api: &ApiState, app: &App) -> Result<()> {
    let deadline = Instant::now() + STOP_TIMEOUT;
    let release_id = ReleaseUuid::parse(&app.release_id)?;
    loop {
        let stored = store::formation::find(&mut *api.sql().await?, app.uuid()?, release_id).await?;
        if stored.is_none_or(|stored| stored.pending_request.is_none()) {
            return Ok(());
        }
        if Instant::now() > deadline {
            let text = format!("the jobs of {0} do not stop: see `flynn -a {0} ps`, and try again", app.name);
            return Err(ApiError::conflict(text).into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// In one transaction, so that a tenant counts as lost exactly if no peer will ever get its data again.
async fn retire_data(api: &ApiState, name: InstanceName, app: &App) -> Result<()> {
    let mut change = api.change().await?;
    store::instance::mark_tenants_lost(change.sql(), name).await?;

    for volume in store::volume::of_app(change.sql(), app.uuid()?).await? {
        if volume.decommissioned_at.is_none() {
            let stored = store::volume::decommission(change.sql(), store::parse_uuid(&volume.id)?, app.uuid()?).await?;
            change.emit(volumes::event(&stored));
        }
    }
    change.commit().await
}
