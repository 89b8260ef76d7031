//! Events.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use flynn_core::auth::secrets::{self, Clearance};
use flynn_core::auth::{Caller, Component, Permission};
use flynn_core::{ApiState, events};
use flynn_endpoints::Endpoints;
use flynn_store as store;
use flynn_store::event::{Bounds, Filter};
use flynn_store::{Error, Result, invalid};
use flynn_types::access::{Action, WithAuthor};
use flynn_types::controller::{Event, EventType};
use futures_util::TryStreamExt as _;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get(
            "/events",
            Permission::AnyCaller,
            "Events as a list (Accept: application/json) or a stream",
            list_or_stream,
        )
        .parameter::<String>("app_id", "The id or name of one app")
        .parameter::<String>("object_types", "Types of events, separated by commas")
        .parameter::<String>("object_id", "The id of one object")
        .parameter::<bool>("past", "A stream starts with the stored events")
        .parameter::<i64>("count", "The most stored events to return")
        .parameter::<i64>("before_id", "A list has only earlier events")
        .parameter::<i64>("since_id", "A list has only later events")
        .response::<Vec<WithAuthor<Event>>>()
        .get("/events/{id}", Permission::AnyCaller, "An event", read)
}

type Parameters = BTreeMap<String, String>;

async fn list_or_stream(
    State(api): State<ApiState>,
    caller: Caller,
    Query(parameters): Query<Parameters>,
    headers: HeaderMap,
) -> Result<Response> {
    let filter = filter(&api, &caller, &parameters).await?;
    let count = number(&parameters, "count")?;
    // Anything else streams.
    if headers.get(header::ACCEPT).is_some_and(|accept| accept == "application/json") {
        let before = number(&parameters, "before_id")?;
        let since = number(&parameters, "since_id")?;
        let bounds = Bounds { before, since, count: count.filter(|count| *count > 0) };
        let mut events = store::event::list(&mut *api.sql().await?, &filter, &bounds).await?;
        events.iter_mut().for_each(|event| hide_secrets(&caller, &mut event.object));
        return Ok(Json(events).into_response());
    }
    let last = last_event_id(&headers)?;
    let past = parameters.get("past").is_some_and(|past| past == "true");
    let after = if past || last > 0 { Some(last) } else { None };
    let count = count.filter(|count| *count > 0);
    let items = events::resumed(&api.pool, &api.feed, filter, after, count).await?;

    Ok(flynn_http::sse_items(items.try_filter_map(move |mut item| {
        let (api, caller) = (api.clone(), caller.clone());
        async move {
            hide_secrets(&caller, &mut item.data.object);
            let is_visible = is_visible(&api, &caller, &item.data.object).await.map_err(|err| err.to_string())?;
            Ok(is_visible.then_some(item))
        }
    })))
}

/// Events without an app are about the cluster.
async fn is_visible(api: &ApiState, caller: &Caller, event: &Event) -> Result<bool> {
    if caller.is_admin() {
        return Ok(true);
    }
    let Ok(app_id) = event.app_id.parse() else { return Ok(false) };
    Ok(caller.may(Action::Read, &store::access::get(&mut *api.sql().await?, app_id).await?))
}

/// Events keep their secrets only for the cluster's key, because existing programs read them there.
fn hide_secrets(caller: &Caller, event: &mut Event) {
    let keeps_secrets = match caller.component() {
        Some(Component::Router) => event.object_type == Some(EventType::Route),
        Some(_) => false,
        None => !caller.is_revocable(),
    };
    // The secrets of these have no shape by which they could be found.
    if !keeps_secrets && matches!(event.object_type, Some(EventType::Artifact | EventType::Provider | EventType::Sink))
    {
        event.data = None;
    }
    if let Some(data) = event.data.take_if(|data| !keeps_secrets && secrets::may_be_in(data.get())) {
        let mut document = serde_json::from_str(data.get()).unwrap_or_default();
        secrets::hide(&mut document, Clearance::Nothing);
        event.data = serde_json::value::to_raw_value(&document).ok();
    }
}

async fn filter(api: &ApiState, caller: &Caller, parameters: &Parameters) -> Result<Filter> {
    let text = |name: &str| parameters.get(name).filter(|text| !text.is_empty());
    let sql = &mut *api.sql().await?;
    let (mut app_id, mut visible_apps) = (None, None);
    if let Some(app) = text("app_id") {
        let owned = store::access::find(sql, app).await?;
        caller.require_on(sql, Action::Read, &owned).await?;
        app_id = Some(owned.id);
    } else if !caller.is_admin() {
        let mut apps = caller.apps(sql, Action::Read).await?;

        // A client that has deleted an app waits for its last event, when no list has the app any more.
        if let Some(id) = text("object_id").and_then(|id| id.parse().ok()) {
            match store::access::get(sql, id).await {
                Ok(owned) if caller.may(Action::Read, &owned) => apps.push(owned),
                Ok(_) | Err(Error::NotFound) => {}
                Err(err) => return Err(err),
            }
        }
        visible_apps = Some(apps.iter().map(|owned| owned.id).collect());
    }

    let kinds = text("object_types").map(|kinds| kinds.split(',').map(str::to_owned).collect()).unwrap_or_default();
    Ok(Filter { app_id, visible_apps, kinds, object_id: text("object_id").cloned() })
}

fn number(parameters: &Parameters, name: &str) -> Result<Option<i64>> {
    let text = parameters.get(name).filter(|text| !text.is_empty());
    text.map(|text| text.parse().map_err(|_| invalid("", format!("{name} is invalid")))).transpose()
}

/// Fails if the header is malformed, before the stream starts.
fn last_event_id(headers: &HeaderMap) -> Result<i64> {
    let Some(value) = headers.get("last-event-id").filter(|value| !value.is_empty()) else { return Ok(0) };
    let id = value.to_str().ok().and_then(|text| text.parse().ok());
    id.ok_or_else(|| invalid("", "Last-Event-Id is invalid"))
}

async fn read(State(api): State<ApiState>, caller: Caller, Path(id): Path<String>) -> Result<Json<WithAuthor<Event>>> {
    let id = id.parse().map_err(|_| Error::NotFound)?;
    let mut event = store::event::get(&mut *api.sql().await?, id).await?.ok_or(Error::NotFound)?;
    hide_secrets(&caller, &mut event.object);
    if is_visible(&api, &caller, &event.object).await? { Ok(Json(event)) } else { Err(Error::Concealed) }
}
