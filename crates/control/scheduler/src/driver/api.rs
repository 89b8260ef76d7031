//! The scheduler's HTTP API: health and debug state.

use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Json, Router};
use flynn_http::{Failure, with_text_fallbacks};
use flynn_types::error::ApiError;
use serde_json::json;

use super::Handle;

/// Returns the routes. The health endpoint reports `version`.
pub fn router(handle: Handle, version: &str) -> Router {
    // Always healthy: the scheduler retries everything that it cannot do now.
    let status = json!({ "data": { "status": "healthy", "version": version } });
    let routes = Router::new()
        .route("/.well-known/status", get(async move || Json(status)))
        .route("/debug/state", get(state))
        .with_state(handle);
    with_text_fallbacks(routes)
}

async fn state(State(handle): State<Handle>) -> Response {
    match handle.state().await {
        Some(state) => Json(state).into_response(),
        None => Failure(ApiError::unavailable("the scheduler is shutting down")).into_response(),
    }
}
