//! The records from which drains and removals learn where the cluster's data is.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::Permission;
use flynn_core::{ApiState, volumes};
use flynn_endpoints::Endpoints;
use flynn_store as store;
use flynn_store::{AppUuid, Result};
use flynn_types::controller::Volume;
use flynn_types::inventory::DataRecords;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/inventory", Permission::Cluster, "All volumes and databases, with their last good copies", read)
        .put(
            "/volumes/{id}/decommission",
            Permission::Cluster,
            "Decommission a volume, even if its app is deleted",
            decommission,
        )
}

async fn read(State(api): State<ApiState>) -> Result<Json<DataRecords>> {
    Ok(Json(flynn_database::inventory::read(&mut *api.sql().await?).await?))
}

async fn decommission(State(api): State<ApiState>, Path(id): Path<String>) -> Result<Json<Volume>> {
    let id = store::parse_uuid(&id)?;
    let mut change = api.change().await?;
    let app_id = AppUuid::parse(&store::volume::get(change.sql(), id).await?.app_id)?;

    let stored = store::volume::decommission(change.sql(), id, app_id).await?;
    change.emit(volumes::event(&stored));
    change.commit().await?;
    Ok(Json(stored))
}
