//! Log sinks.

use std::collections::{BTreeMap, VecDeque};

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse as _, Response};
use chrono::{DateTime, Utc};
use flynn_core::ApiState;
use flynn_core::auth::Permission;
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::event::{Filter, StoredEvent};
use flynn_store::{NewEvent, Result, invalid};
use flynn_types::controller::{EventType, Sink};
use uuid::Uuid;

use super::watch::{self, Watchable};

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/sinks", Permission::Cluster, "Log sinks as a list or a stream", list_or_stream)
        .parameter::<String>("since", "A stream starts with the changes after this time")
        .response::<Vec<Sink>>()
        .post("/sinks", Permission::Cluster, "Create a log sink", create)
        .request::<Sink>()
        .get("/sinks/{id}", Permission::Cluster, "A log sink", read)
        .delete("/sinks/{id}", Permission::Cluster, "Delete a log sink", delete)
}

async fn list_or_stream(
    State(api): State<ApiState>,
    Query(parameters): Query<BTreeMap<String, String>>,
    headers: HeaderMap,
) -> Result<Response> {
    if flynn_http::wants_events(&headers) {
        return Ok(watch::stream::<Sinks>(api, parameters.get("since").cloned()));
    }
    Ok(Json(store::sink::list(&mut *api.sql().await?).await?).into_response())
}

struct Sinks;

impl Watchable for Sinks {
    type Object = Sink;

    fn filter() -> Filter {
        Filter::of_kinds(&[EventType::Sink, EventType::SinkDeletion])
    }

    async fn initial(api: &ApiState, since: DateTime<Utc>) -> Result<VecDeque<Self::Object>> {
        Ok(store::sink::since(&mut *api.sql().await?, since).await?.into())
    }

    /// A deleted sink is sent without its configuration.
    async fn changed(_: &ApiState, event: &StoredEvent) -> Result<Option<Self::Object>> {
        let deleted = event.kind == EventType::SinkDeletion.as_str();
        let sink = event.data::<Sink>();
        Ok(sink.map(|sink| if deleted { Sink { config: None, ..sink } } else { sink }))
    }
}

async fn create(State(api): State<ApiState>, Input(input): Input<Sink>) -> Result<Json<Sink>> {
    let config = input.config.filter(|config| config.get().starts_with('{'));
    let config = config.ok_or_else(|| invalid("config", "must be the sink's configuration, an object"))?;
    let id = if input.id.is_empty() {
        Uuid::new_v4()
    } else {
        input.id.parse().map_err(|_| invalid("id", "must be a UUID"))?
    };
    let mut change = api.change().await?;
    let created = store::sink::insert(change.sql(), id, &input.kind, &config).await?;
    change.emit(NewEvent::new(EventType::Sink, &created.id, &created));
    change.commit().await?;
    Ok(Json(created))
}

async fn read(State(api): State<ApiState>, Path(id): Path<String>) -> Result<Json<Sink>> {
    Ok(Json(store::sink::get(&mut *api.sql().await?, store::parse_uuid(&id)?).await?))
}

async fn delete(State(api): State<ApiState>, Path(id): Path<String>) -> Result<Json<Sink>> {
    let mut change = api.change().await?;
    let deleted = store::sink::delete(change.sql(), store::parse_uuid(&id)?).await?;
    change.emit(NewEvent::new(EventType::SinkDeletion, &deleted.id, &deleted));
    change.commit().await?;
    Ok(Json(deleted))
}
