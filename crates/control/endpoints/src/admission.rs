//! Middleware for every request: shutdown, `/ping`, authentication, authorization and timeouts.

mod disclosure;
mod revocation;

use std::sync::Arc;
use std::time::Duration;

use axum::RequestExt as _;
use axum::extract::{MatchedPath, Path, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use flynn_core::ApiState;
use flynn_core::audit::{self, Recording};
use flynn_core::auth::{self, Caller, IssuedToken, PathParameters, Permission, Rights};
use flynn_store as store;
use flynn_store::{Error, Result, forbidden};
use flynn_types::access::AUTHOR_HEADER;
use flynn_types::error::ApiError;

use crate::openapi::Operation;
use crate::{fallback, go_client, request_log};

/// Headers that identify the caller to other components. Values from clients are never trusted.
const IDENTITY_HEADERS: [&str; 2] = ["flynn-auth-id", "flynn-auth-user"];

/// For requests that depend on hosts, providers, git servers or image stores.
const LONG_REQUEST_TIMEOUT: Duration = Duration::from_secs(900);
/// For requests that copy a whole database.
const COPY_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

pub(crate) async fn admit(
    State((api, operations)): State<(ApiState, Arc<[Operation]>)>,
    request: Request,
    next: Next,
) -> Response {
    if api.shutdown.is_cancelled() {
        return Error::from(ApiError::unavailable("controller: shutting down")).into_response();
    }
    let path = request.uri().path();
    if path == "/ping" {
        return StatusCode::OK.into_response();
    }

    let method = if request.method() == Method::HEAD { &Method::GET } else { request.method() };
    let pattern = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    let operation = operations.iter().find(|operation| Some(operation.path) == pattern && operation.method == method);
    // Clients try their key by asking for the CA certificate.
    let tries_key = path == "/ca-cert" && auth::has_password(request.headers());
    if operation.is_some_and(|operation| operation.permission == Permission::Public) && !tries_key {
        return next.run(request).await;
    }

    // A database whose host is down never responds. The timeout also drops the request's connections.
    let timeout = timeout_for(&api, request.method(), path);
    let recording = Recording::of(&request);
    let handling = async { handle(&api, operation, request, next).await.into_response() };
    tokio::time::timeout(timeout, recording.record(&api, handling)).await.unwrap_or_else(|_| {
        let text = format!("not done within {} seconds: the database does not answer", timeout.as_secs());
        Error::from(ApiError::unavailable(text)).into_response()
    })
}

async fn handle(api: &ApiState, operation: Option<&Operation>, mut request: Request, next: Next) -> Result<Response> {
    for name in IDENTITY_HEADERS {
        request.headers_mut().remove(name);
    }
    let token = auth::issued_token(&request);
    let Some(caller) = authenticate(api, request.headers(), token.as_ref()).await? else {
        if request.headers().contains_key(header::AUTHORIZATION) {
            audit::refuse("the key or token is wrong, has expired, or was revoked");
        }
        return Ok(StatusCode::UNAUTHORIZED.into_response());
    };
    let Some(operation) = operation else { return Ok(fallback::unknown(request).await) };
    begin_entry(&caller, operation, request.headers());

    let may_call = match &caller.rights {
        Rights::Outside(access) => access.allows(request.method(), request.uri().path()),
        Rights::Component(component) => component.may_call(&operation.method, operation.path),
        Rights::Everything | Rights::Member { .. } => true,
    };
    if !may_call {
        return Err(forbidden("this credential is not allowed to perform this operation on the controller"));
    }
    let Path(parameters) = request.extract_parts::<Path<PathParameters>>().await.map_err(|_| Error::NotFound)?;
    name_target(operation, &parameters);
    let app = match operation.permission.check(api, &caller, &parameters).await {
        Err(Error::NotFound) if caller.is_admin() && go_client::is_sender(request.headers()) => {
            return go_client::placeholder(operation, &parameters).ok_or(Error::NotFound);
        }
        app => app?,
    };

    let revocation = revocation::watch(api, &caller, token, operation.permission, app.as_ref());
    request.extensions_mut().insert(revocation.clone());
    request.extensions_mut().insert(caller.clone());
    if let Some(app) = app {
        request.extensions_mut().insert(app);
    }
    let selection = disclosure::Selection::of(request.headers());
    let response =
        if api.config.audit { request_log::log_request(&caller, request, next).await } else { next.run(request).await };

    let response = disclosure::review(api, &caller, operation, &selection, response).await?;
    Ok(if caller.is_revocable() { revocation::guard_stream(&revocation, response) } else { response })
}

async fn authenticate(api: &ApiState, headers: &HeaderMap, token: Option<&IssuedToken>) -> Result<Option<Caller>> {
    if let Some(caller) = auth::identify(&api.config, headers, chrono::Utc::now()) {
        return Ok(Some(caller));
    }
    let Some(token) = token else { return Ok(None) };
    let found = auth::find_bearer(&mut *api.sql().await?, token).await?;
    let Some(bearer) = found.filter(|bearer| !bearer.has_expired) else { return Ok(None) };

    if let Some(id) = bearer.caller.api_token.filter(|_| !bearer.was_just_used) {
        let task_api = api.clone();
        api.tasks.spawn(async move { store::token::mark_used(&mut *task_api.sql().await?, id).await });
    }
    Ok(Some(bearer.caller))
}

fn begin_entry(caller: &Caller, operation: &Operation, headers: &HeaderMap) {
    let is_component = caller.component().is_some();
    let author =
        headers.get(AUTHOR_HEADER).filter(|_| is_component).map(|name| String::from_utf8_lossy(name.as_bytes()));

    audit::with(|draft| {
        draft.is_authenticated = true;
        draft.is_platform = (is_component && author.is_none())
            || (operation.permission == Permission::Platform && !caller.is_revocable());
        draft.is_due = operation.method != Method::GET && !draft.is_platform;
        draft.entry.actor = author.map_or_else(|| caller.name.clone(), Into::into);
        draft.entry.token.clone_from(&caller.credential);
        draft.entry.description = operation.title().to_owned();
    });
}

/// Adds the objects in the path to the endpoint's title, as in `Stop a job: 7f3a`. The entry has the app anyway.
fn name_target(operation: &Operation, parameters: &PathParameters) {
    let names = operation.path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let values: Vec<_> = names.filter(|name| *name != "app").filter_map(|name| parameters.get(name).cloned()).collect();
    if !values.is_empty() {
        audit::describe(format!("{}: {:.300}", operation.title(), values.join(" ")));
    }
}

/// Returns the time limit for the response, or for the start of a stream.
fn timeout_for(api: &ApiState, method: &Method, path: &str) -> Duration {
    if (*method == Method::POST && ["/resources", "/copy", "/log-replays"].iter().any(|end| path.ends_with(end)))
        || (*method == Method::PUT && path.ends_with("/dump"))
    {
        return COPY_TIMEOUT;
    }
    let waits_for_others = ["/jobs", "/artifacts", "/projects", "/project-plans"].iter().any(|end| path.ends_with(end));
    let deletes = *method == Method::DELETE && (path.contains("/resources/") || path.contains("/jobs/"));
    let transfers =
        *method == Method::PUT && (path.starts_with("/catalogues/") || path.starts_with("/project-uploads/"));
    if (waits_for_others && *method == Method::POST) || deletes || transfers {
        LONG_REQUEST_TIMEOUT
    } else {
        api.config.request_timeout
    }
}
