//! Volumes.

mod mounts;
mod snapshots;

use std::collections::{BTreeMap, VecDeque};

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse as _, Response};
use chrono::{DateTime, Utc};
use flynn_core::auth::{Authorized, Permission};
use flynn_core::hosts::{self, Host};
use flynn_core::{ApiState, volumes};
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::event::{Filter, StoredEvent};
use flynn_store::{Error, HasUuid as _, Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::{DETACHED, EventType, Volume};
use flynn_types::error::ApiError;
use flynn_types::roster::moving_tag;

use super::watch::{self, Watchable};

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/volumes", Permission::Cluster, "Volumes as a list or a stream", list_or_stream)
        .parameter::<String>("since", "A stream starts with the changes after this time")
        .response::<Vec<Volume>>()
        .put("/volumes/{id}", Permission::Platform, "Record the state of a volume", record)
        .request::<Volume>()
        .get("/apps/{app}/volumes", Permission::App(Action::Read), "Volumes of an app", list_of_app)
        .get("/apps/{app}/volumes/{id}", Permission::App(Action::Read), "A volume", read)
        .put(
            "/apps/{app}/volumes/{id}/decommission",
            Permission::App(Action::Deploy),
            "Decommission a volume",
            decommission,
        )
        .put(
            "/apps/{app}/volumes/{id}/number/{number}",
            Permission::App(Action::Deploy),
            "Give a volume to the job with this number",
            attach,
        )
        .merge(mounts::endpoints())
        .merge(snapshots::endpoints())
}

async fn list_or_stream(
    State(api): State<ApiState>,
    Query(parameters): Query<BTreeMap<String, String>>,
    headers: HeaderMap,
) -> Result<Response> {
    if flynn_http::wants_events(&headers) {
        return Ok(watch::stream::<Volumes>(api, parameters.get("since").cloned()));
    }
    Ok(Json(store::volume::list(&mut *api.sql().await?).await?).into_response())
}

struct Volumes;

impl Watchable for Volumes {
    type Object = StreamItem;

    fn filter() -> Filter {
        Filter::of_kinds(&[EventType::Volume])
    }

    async fn initial(api: &ApiState, since: DateTime<Utc>) -> Result<VecDeque<Self::Object>> {
        let volumes = store::volume::since(&mut *api.sql().await?, since).await?;
        Ok(volumes.into_iter().map(|volume| StreamItem(Some(volume))).collect())
    }

    async fn changed(_: &ApiState, event: &StoredEvent) -> Result<Option<Self::Object>> {
        Ok(event.data().map(|volume| StreamItem(Some(volume))))
    }
}

/// A volume, or the end of the initial list. That marker has an empty type and state, which `Volume` cannot hold.
#[derive(Default)]
struct StreamItem(Option<Volume>);

impl serde::Serialize for StreamItem {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Some(volume) => volume.serialize(serializer),
            None => serializer.collect_map([("id", ""), ("host_id", ""), ("type", ""), ("state", "")]),
        }
    }
}

/// Records a volume's state for the scheduler. The id in the body overrides the one in the path.
async fn record(
    State(api): State<ApiState>,
    Path(id): Path<String>,
    Input(input): Input<Volume>,
) -> Result<Json<Volume>> {
    let id = if input.id.is_empty() { &id } else { &input.id };
    let id = id.parse().map_err(|_| invalid("id", "must be a UUID"))?;
    let mut change = api.change().await?;
    let stored = store::volume::upsert(change.sql(), id, &input).await?;
    change.emit(volumes::event(&stored));
    change.commit().await?;
    Ok(Json(stored))
}

async fn list_of_app(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Vec<Volume>>> {
    let mut sql = api.sql().await?;
    Ok(Json(store::volume::of_app(&mut sql, app.uuid()?).await?))
}

async fn read(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id)): Path<(String, String)>,
) -> Result<Json<Volume>> {
    let mut sql = api.sql().await?;
    let volume = store::volume::get(&mut sql, store::parse_uuid(&id)?).await?;
    if volume.app_id == app.id { Ok(Json(volume)) } else { Err(Error::NotFound) }
}

async fn decommission(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id)): Path<(String, String)>,
) -> Result<Json<Volume>> {
    let mut change = api.change().await?;
    let stored = store::volume::decommission(change.sql(), store::parse_uuid(&id)?, app.uuid()?).await?;
    change.emit(volumes::event(&stored));
    change.commit().await?;
    Ok(Json(stored))
}

/// The scheduler restarts the job on this volume. The volume that the job had is detached, and keeps its data.
async fn attach(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id, number)): Path<(String, String, String)>,
) -> Result<Json<Volume>> {
    let number = number.parse::<u16>().ok().map(u32::from).filter(|number| *number != DETACHED);
    let number = number.ok_or_else(|| invalid("number", "must be the number of a job, from 1"))?;
    let hosts = hosts::all_if_any(&api).await?;
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    let volumes = volumes::managed(change.sql(), &app).await?;
    let volume = volumes::find(&volumes, &id)?;
    if volume.decommissioned_at.is_some() {
        return Err(invalid("", format!("volume {id} is decommissioned: take a snapshot of it, and restore that")));
    }
    if volume.job_id.is_some() && volume.number().is_some_and(|its| its != number && its != DETACHED) {
        return Err(ApiError::conflict(format!("another job uses volume {id}: scale it down first")).into());
    }
    check_not_moving(&hosts, &id)?;

    // In this order, the scheduler never sees the job without a volume.
    let attached = store::volume::set_number(change.sql(), &id, number).await?;
    change.emit(volumes::event(&attached));
    for other in volumes.iter().filter(|other| other.id != id && other.owner() == attached.owner()) {
        check_not_moving(&hosts, &other.id)?;
        if other.path == attached.path {
            let detached = store::volume::set_number(change.sql(), &other.id, DETACHED).await?;
            change.emit(volumes::event(&detached));
        } else if other.host_id != attached.host_id {
            let text =
                format!("the job's volume for {} is on {}: restore a snapshot instead", other.path, other.host_id);
            return Err(ApiError::conflict(text).into());
        }
    }
    change.commit().await?;
    Ok(Json(attached))
}

/// A drain's copy keeps the number that its volume had when the copying began, so the move would undo a change.
fn check_not_moving(hosts: &[Host], volume_id: &str) -> Result<()> {
    let tag = moving_tag(volume_id);
    if hosts.iter().any(|host| host.tags.contains_key(&tag)) {
        let text = format!("volume {volume_id} is moving to another host: try again when the drain has ended");
        return Err(ApiError::conflict(text).into());
    }
    Ok(())
}
