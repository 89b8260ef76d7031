//! The scheduler's HTTP API: health, debug state, restarts of jobs, hosts for one-off jobs, and the load of services.

use std::collections::BTreeMap;

use axum::extract::{Path, State};
use axum::http::Method;
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use flynn_http::Failure;
use flynn_identity::{Allow, Endpoints, Identities, Rule};
use flynn_types::error::ApiError;
use flynn_types::id::HostId;
use serde_json::json;

use super::Handle;
use crate::Event;

fn endpoints(version: &str) -> Endpoints<Handle> {
    // Always healthy: the scheduler retries everything that it cannot do now.
    let status = json!({ "data": { "status": "healthy", "version": version } });
    Endpoints::default()
        .route(Method::GET, "/.well-known/status", Allow::Anyone, async move || Json(status))
        .route(Method::GET, "/debug/state", Allow::Hosts, state)
        .route(Method::POST, "/jobs/{job}/restart", Allow::HOST_CONTROLLERS, restart)
        .route(Method::GET, "/placement/{memory}", Allow::HOST_CONTROLLERS, placement)
        .route(Method::GET, "/requests-in-flight", Allow::HOST_CONTROLLERS, requests_in_flight)
}

/// Returns the routes. The health endpoint reports `version`.
pub fn router(handle: Handle, version: &str, identities: Identities) -> Router {
    endpoints(version).into_router(handle, identities)
}

/// Returns the access rules of the API.
pub fn rules() -> Vec<Rule> {
    endpoints("").into_rules()
}

async fn state(State(handle): State<Handle>) -> Response {
    match handle.state().await {
        Some(state) => Json(state).into_response(),
        None => Failure(ApiError::unavailable("the scheduler is shutting down")).into_response(),
    }
}

async fn restart(State(handle): State<Handle>, Path(job): Path<String>) -> Result<(), Failure> {
    let job = job.parse().map_err(|_| ApiError::validation("job", "must be a UUID"))?;
    handle.send(Event::Restart(job)).await;
    Ok(())
}

async fn placement(State(handle): State<Handle>, Path(memory): Path<i64>) -> Json<Vec<HostId>> {
    Json(handle.placement(memory).await.unwrap_or_default())
}

async fn requests_in_flight(State(handle): State<Handle>) -> Json<BTreeMap<String, f64>> {
    Json(handle.requests_in_flight().await.unwrap_or_default())
}
