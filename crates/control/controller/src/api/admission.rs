//! Middleware for every request: shutdown, `/ping`, authentication, authorization and timeouts.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use flynn_types::error::ApiError;

use super::{audit, status};
use crate::auth;
use crate::error::{Error, forbidden};
use crate::state::ApiState;

/// Headers that identify the caller to other components. Values from clients are never trusted.
const IDENTITY_HEADERS: [&str; 2] = ["flynn-auth-id", "flynn-auth-user"];

/// For requests that depend on hosts, providers or image stores.
const LONG_REQUEST_TIMEOUT: Duration = Duration::from_secs(900);

pub(super) async fn admit(State(api): State<ApiState>, mut request: Request, next: Next) -> Response {
    if api.shutdown.is_cancelled() {
        return Error::from(ApiError::unavailable("controller: shutting down")).into_response();
    }
    let path = request.uri().path().to_owned();
    if path == "/ping" {
        return StatusCode::OK.into_response();
    }
    // Load balancers have no key. Credentials are ignored here, so this path cannot be used to guess keys.
    if path == status::PUBLIC_STATUS && matches!(*request.method(), Method::GET | Method::HEAD) {
        return next.run(request).await;
    }
    for name in IDENTITY_HEADERS {
        request.headers_mut().remove(name);
    }
    // The CA certificate is public, but a wrong key is still refused.
    if path == "/ca-cert" && request.method() == Method::GET && !auth::has_password(request.headers()) {
        return next.run(request).await;
    }
    let Some(identity) = auth::identify(&api.config, request.headers(), chrono::Utc::now()) else {
        return StatusCode::UNAUTHORIZED.into_response();
    };
    if !identity.is_allowed(request.method(), &path) {
        let text = "this credential is not allowed to perform this operation on the controller";
        return forbidden(text).into_response();
    }
    request.extensions_mut().insert(identity.clone());
    let timeout = timeout_for(&api, request.method(), &path);
    let response = async {
        if api.config.audit { audit::log_request(identity, request, next).await } else { next.run(request).await }
    };
    // A database whose host is down never responds. The timeout also drops the request's connections.
    let response = tokio::time::timeout(timeout, response).await;
    response.unwrap_or_else(|_| {
        let text = format!("not done within {} seconds: the database does not answer", timeout.as_secs());
        Error::from(ApiError::unavailable(text)).into_response()
    })
}

/// Returns the time limit for the response, or for the start of a stream.
fn timeout_for(api: &ApiState, method: &Method, path: &str) -> Duration {
    let waits_for_others = ["/jobs", "/artifacts", "/resources"].iter().any(|end| path.ends_with(end));
    let deletes = *method == Method::DELETE && (path.contains("/resources/") || path.contains("/jobs/"));
    if (waits_for_others && *method == Method::POST) || deletes {
        LONG_REQUEST_TIMEOUT
    } else {
        api.config.request_timeout
    }
}
