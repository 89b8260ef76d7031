//! The scheduler's HTTP API: health and debug state.

use axum::extract::State;
use axum::http::Method;
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use flynn_http::Failure;
use flynn_identity::{Allow, Endpoints, Identities, Rule};
use flynn_types::error::ApiError;
use serde_json::json;

use super::Handle;

fn endpoints(version: &str) -> Endpoints<Handle> {
    // Always healthy: the scheduler retries everything that it cannot do now.
    let status = json!({ "data": { "status": "healthy", "version": version } });
    Endpoints::default().route(Method::GET, "/.well-known/status", Allow::Anyone, async move || Json(status)).route(
        Method::GET,
        "/debug/state",
        Allow::Hosts,
        state,
    )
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
