//! Volumes.

use std::collections::{BTreeMap, VecDeque};

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse as _, Response};
use chrono::{DateTime, Utc};
use flynn_types::controller::{EventType, Volume};

use super::watch::{self, Watchable};
use crate::api::endpoints::Endpoints;
use crate::database::NewEvent;
use crate::error::{Error, Result, invalid};
use crate::events::{Filter, StoredEvent};
use crate::input::Input;
use crate::state::ApiState;
use crate::store::{self, HasUuid as _};

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/volumes", "Volumes as a list or a stream (?since=)", list_or_stream)
        .response::<Vec<Volume>>()
        .put("/volumes/{id}", "Record the state of a volume", record)
        .request::<Volume>()
        .get("/apps/{app}/volumes", "Volumes of an app", list_of_app)
        .get("/apps/{app}/volumes/{id}", "A volume", read)
        .put("/apps/{app}/volumes/{id}/decommission", "Decommission a volume", decommission)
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
    change.emit(event(&stored));
    change.commit().await?;
    Ok(Json(stored))
}

fn event(volume: &Volume) -> NewEvent {
    NewEvent::new(EventType::Volume, &volume.id, volume).app_str(&volume.app_id)
}

async fn list_of_app(State(api): State<ApiState>, Path(app): Path<String>) -> Result<Json<Vec<Volume>>> {
    let mut sql = api.sql().await?;
    let app = store::app::get(&mut sql, &app).await?;
    Ok(Json(store::volume::of_app(&mut sql, app.uuid()?).await?))
}

async fn read(State(api): State<ApiState>, Path((app, id)): Path<(String, String)>) -> Result<Json<Volume>> {
    let mut sql = api.sql().await?;
    let app = store::app::get(&mut sql, &app).await?;
    let volume = store::volume::get(&mut sql, store::parse_uuid(&id)?).await?;
    if volume.app_id == app.id { Ok(Json(volume)) } else { Err(Error::NotFound) }
}

async fn decommission(State(api): State<ApiState>, Path((app, id)): Path<(String, String)>) -> Result<Json<Volume>> {
    let mut change = api.change().await?;
    let app = store::app::get(change.sql(), &app).await?;
    let stored = store::volume::decommission(change.sql(), store::parse_uuid(&id)?, app.uuid()?).await?;
    change.emit(event(&stored));
    change.commit().await?;
    Ok(Json(stored))
}
