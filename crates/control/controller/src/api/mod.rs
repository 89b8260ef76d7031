//! The HTTP API: a file per resource.

mod acme;
mod admission;
mod app;
mod artifact;
mod attach;
mod backup;
mod build;
mod cluster;
mod cors;
mod deleted;
mod deployment;
mod endpoints;
mod environment;
mod event;
mod formation;
mod go_client;
mod history;
mod job;
mod log;
mod log_search;
mod managed_certificate;
mod metrics;
mod network;
mod notification;
mod openapi;
mod overview;
mod people;
mod platform_guard;
mod release;
mod repository;
mod request_log;
mod resource;
mod route;
mod schedule;
mod sink;
mod status;
mod stored_backup;
mod volume;
mod watch;

use axum::Router;
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::middleware;
use axum::response::{IntoResponse as _, Response};

use crate::state::ApiState;
pub(crate) use backup::apps as described_apps;
pub(crate) use cluster::is_domain;
pub(crate) use deleted::purge_deleted;
use endpoints::Endpoints;
pub(crate) use job::{JobPlan, host_error, run_attached};
pub(crate) use network::policy as network_policy;
pub(crate) use people::normalize_email;
pub(crate) use route::dashboard;
pub(crate) use status::HealthCheck;
pub(crate) use volume::adopt_volumes;

/// Returns all endpoints, wrapped in the authentication and CORS middleware.
pub(crate) fn router(api: ApiState) -> Router {
    endpoints().into_router(api.clone()).layer(middleware::from_fn_with_state(api.clone(), cors::cors)).with_state(api)
}

fn endpoints() -> Endpoints {
    Endpoints::new()
        .merge(acme::endpoints())
        .merge(app::endpoints())
        .merge(artifact::endpoints())
        .merge(backup::endpoints())
        .merge(stored_backup::endpoints())
        .merge(deleted::endpoints())
        .merge(build::endpoints())
        .merge(environment::endpoints())
        .merge(log_search::endpoints())
        .merge(metrics::endpoints())
        .merge(notification::endpoints())
        .merge(overview::endpoints())
        .merge(repository::endpoints())
        .merge(cluster::endpoints())
        .merge(deployment::endpoints())
        .merge(event::endpoints())
        .merge(formation::endpoints())
        .merge(job::endpoints())
        .merge(history::endpoints())
        .merge(schedule::endpoints())
        .merge(log::endpoints())
        .merge(managed_certificate::endpoints())
        .merge(network::endpoints())
        .merge(people::endpoints())
        .merge(release::endpoints())
        .merge(resource::endpoints())
        .merge(route::endpoints())
        .merge(sink::endpoints())
        .merge(status::endpoints())
        .merge(volume::endpoints())
}

/// Handles unknown paths: redirects to the path without extra slashes, or returns 404.
async fn unknown(request: Request) -> Response {
    let path = request.uri().path();
    let clean = format!("/{}", path.split('/').filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/"));
    if clean == path {
        return flynn_http::not_found().await.into_response();
    }
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    let is_get = request.method() == Method::GET;
    let status = if is_get { StatusCode::MOVED_PERMANENTLY } else { StatusCode::TEMPORARY_REDIRECT };
    (status, [(header::LOCATION, format!("{clean}{query}"))]).into_response()
}
