//! The router's own API: status, events, metrics. Plain HTTP, for the cluster only.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Query, State};
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use flynn_identity::{Allow, Caller, Endpoints, Identities, Rule, is_local_address};
use flynn_router_snapshot::Item;
use flynn_telemetry::{METRICS_CONTENT_TYPE, Metrics};
use futures_util::{StreamExt as _, stream};
use serde::Deserialize;

use crate::shared_state::Shared;

#[derive(Clone)]
struct Api {
    shared: Arc<Shared>,
    metrics: Metrics,
    version: Arc<str>,
}

fn endpoints() -> Endpoints<Api> {
    Endpoints::default()
        .route(Method::GET, "/.well-known/status", Allow::Anyone, status)
        .route(Method::GET, "/metrics", Allow::Anyone, serve_metrics)
        .route(Method::GET, "/events", Allow::Hosts, events)
        .route(Method::POST, "/traffic", Allow::Hosts, take_traffic)
}

/// Returns the endpoints of the router's own API with their callers.
pub fn rules() -> Vec<Rule> {
    endpoints().into_rules()
}

pub(crate) fn api(shared: Arc<Shared>, metrics: Metrics, version: &str) -> Router {
    let api = Api { shared, metrics, version: version.into() };
    // Bootstrap treats a 404 as the sign that the router is up.
    endpoints().into_routes(api, Identities::local(identify)).fallback(not_found).method_not_allowed_fallback(not_found)
}

/// Only this machine counts as a host, because any job of another host has that host's address.
fn identify(ip: IpAddr) -> Caller {
    if is_local_address(ip) { Caller::Host } else { Caller::Stranger }
}

async fn status(State(api): State<Api>) -> Response {
    let reason = unhealthy_reason(&api.shared);
    let mut data = serde_json::json!({
        "status": if reason.is_none() { "healthy" } else { "unhealthy" },
        "version": &*api.version,
    });
    let status = if reason.is_none() { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR };
    if let Some(reason) = reason {
        data["detail"] = serde_json::json!({ "reason": reason });
    }
    let text = serde_json::to_string_pretty(&serde_json::json!({ "data": data })).unwrap_or_default() + "\n";
    (status, [(header::CONTENT_TYPE, "application/json")], text).into_response()
}

/// Returns why the router is unhealthy, or `None` if it is healthy.
fn unhealthy_reason(shared: &Shared) -> Option<String> {
    if !shared.snapshot.load().synced {
        return Some("the routes are not known yet".into());
    }
    if shared.is_draining() {
        return Some("the router is shutting down".into());
    }
    let outage =
        shared.controller_status.disconnected_for().filter(|lost| *lost >= shared.settings.limits.controller_outage)?;
    Some(format!("no controller has answered for {} s: routes may be old", outage.as_secs()))
}

async fn take_traffic(State(api): State<Api>) -> impl IntoResponse {
    axum::Json(api.shared.metrics.traffic.take())
}

async fn serve_metrics(State(api): State<Api>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, METRICS_CONTENT_TYPE)], api.metrics.encode())
}

#[derive(Deserialize)]
struct EventParams {
    /// Comma-separated event names.
    #[serde(default)]
    types: String,
    /// The digest of the snapshot that the subscriber has, or empty. See [`flynn_router_snapshot`].
    snapshot: Option<String>,
    /// The subscriber also gets the reports of demand.
    #[serde(default)]
    demand: bool,
}

/// Streams events of the requested types. Without any type, it sends only keep-alives.
async fn events(State(api): State<Api>, Query(params): Query<EventParams>) -> Response {
    let types: Vec<String> = params.types.split(',').map(|name| name.trim().to_owned()).collect();
    let (opening, events) = match params.snapshot {
        Some(known_digest) => {
            let (snapshot, events) = api.shared.events.subscribe_from_snapshot();
            (Some(Item::Opening(snapshot.into_opening(&known_digest))), events.left_stream())
        }
        None => (None, api.shared.events.subscribe().right_stream()),
    };

    let matching =
        events.filter(move |event| std::future::ready(types.iter().any(|name| name == event.event.as_str())));
    let events = matching.map(|event| Item::Event(Box::new(event)));
    let (first_report, reports) = params.demand.then(|| api.shared.demand_reports.subscribe()).unzip();
    let reports = stream::iter(reports).flatten().map(Item::Demand);

    // The events end when the subscriber lags. The reports must not keep the response open then.
    let live = stream::select(events.map(Some).chain(stream::iter([None])), reports.map(Some));
    let live = live.scan((), |(), item| std::future::ready(item));
    let items = stream::iter(first_report.map(Item::Demand).into_iter().chain(opening)).chain(live);
    flynn_http::sse_every(items.map(Ok::<_, Infallible>), api.shared.settings.limits.event_keep_alive)
}

async fn not_found() -> impl IntoResponse {
    (StatusCode::NOT_FOUND, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], "404 page not found\n")
}
