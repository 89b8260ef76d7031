//! `/host/jobs…`

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::HttpBody as _;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use flynn_http::{Failure, Json, MAX_BODY};
use flynn_types::error::{ApiError, ErrorCode};
use flynn_types::host::{Job, JobIdentity};
use flynn_types::id::JobId;
use flynn_types::roster::moving_tag;
use serde::Deserialize;

use super::error::failure;
use crate::host::Host;
use crate::jobs::StopError;

/// SIGRTMAX, see signal(7).
const MAX_SIGNAL: i32 = 64;

fn unknown() -> Failure {
    ApiError::object_not_found(StopError::Unknown.to_string()).into()
}

/// Parses a job id. A malformed id gets the same 404 as an unknown one.
pub(super) fn parse_id(id: &str) -> Result<JobId, Failure> {
    id.parse().map_err(|_| unknown())
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ListQuery {
    active: String,
}

pub(super) async fn list(
    State(host): State<Arc<Host>>,
    Query(query): Query<ListQuery>,
    headers: HeaderMap,
) -> Response {
    if flynn_http::wants_events(&headers) {
        return host.job_events(None);
    }
    axum::Json(host.runner().registry.list(query.active == "true")).into_response()
}

pub(super) async fn get(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let id = parse_id(&id)?;
    if flynn_http::wants_events(&headers) {
        return Ok(host.job_events(Some(id)));
    }
    let job = host.runner().registry.find(&id).await.ok_or_else(unknown)?;
    Ok(axum::Json(job).into_response())
}

/// Returns the identity of the job at an address. It needs no key, because discovery shows the same data.
pub(super) async fn identify(
    State(host): State<Arc<Host>>,
    Path(ip): Path<IpAddr>,
) -> Result<axum::Json<JobIdentity>, Failure> {
    host.runner().registry.identify(ip).map(axum::Json).ok_or_else(unknown)
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct AddQuery {
    allow_draining: String,
}

pub(super) async fn add(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    Query(query): Query<AddQuery>,
    body: axum::extract::Request,
) -> Result<Response, Failure> {
    // A busy host does not even read the job.
    let slot = host.runner().start_queue.reserve().ok_or_else(busy)?;
    if host.is_stopping() {
        return Ok((StatusCode::INTERNAL_SERVER_ERROR, axum::Json(serde_json::json!({}))).into_response());
    }
    let bytes = body.body().size_hint().upper().unwrap_or(u64::MAX).min(MAX_BODY as u64);
    let _memory = host.runner().start_queue.reserve_request_memory(bytes).await;
    let Json(mut job) = Json::<Job>::read(body).await?;
    if host.settings().get().draining && query.allow_draining != "true" {
        return Err(ApiError::unavailable("host is draining").into());
    }
    // Jobs that can run only here may use the reserve.
    if host.is_disk_full() && !job.is_system() && query.allow_draining != "true" {
        return Err(ApiError::unavailable("not enough space: the rest of the disk is kept for running jobs").into());
    }
    let tags = host.settings().get().tags.clone();
    if let Some(binding) = job.config.volumes.iter().find(|binding| tags.contains_key(&moving_tag(&binding.volume))) {
        return Err(ApiError::unavailable(format!("volume {} is moving to another host", binding.volume)).into());
    }
    let id: JobId =
        id.parse().map_err(|err: flynn_types::id::InvalidJobId| ApiError::validation("", &err.to_string()))?;
    if job.id.is_empty() {
        job.id = id.to_string();
    } else if job.id != id.as_str() {
        let text = format!("{:?} of the body differs from {:?} of the URL", job.id, id.as_str());
        return Err(ApiError::validation("id", &text).into());
    }
    if job.mountspecs.is_empty() {
        return Err(ApiError::validation("mountspecs", "must be set").into());
    }
    if host.restricts_privileges() && !job.is_system() {
        for (requested, name) in
            [(job.config.host_network, "host_network"), (job.config.host_pid_namespace, "host_pid_namespace")]
        {
            if requested {
                return Err(ApiError::validation(name, "only allowed for system jobs").into());
            }
        }
    }
    // Use a separate task: a client that disconnects must not leave a job that is recorded but never started.
    let adding = {
        let host = Arc::clone(&host);
        let id = id.clone();
        async move {
            host.runner().registry.add(&id, job).await?;
            host.runner().spawn(id, Some(slot));
            Ok::<_, crate::jobs::RecordError>(())
        }
    };
    host.runner().tasks.spawn(adding).await.map_err(|err| ApiError::internal(err.to_string()))?.map_err(failure)?;
    Ok(axum::Json(serde_json::json!({})).into_response())
}

fn busy() -> Failure {
    // The text is the Go host's.
    let text = "maximum concurrent AddJob calls running, try again later";
    ApiError::new(ErrorCode::RateLimited, text).retryable().into()
}

pub(super) async fn stop(State(host): State<Arc<Host>>, Path(id): Path<String>) -> Result<(), Failure> {
    let id = parse_id(&id)?;
    let runner = Arc::clone(host.runner());
    let shutdown = host.runner().shutdown.clone();
    // The stop continues if the client disconnects. After a daemon restart, the next daemon completes it.
    let stop = shutdown.run_until_cancelled_owned(async move { runner.stop(&id).await });
    let stopped = host.runner().tasks.spawn(stop).await.map_err(|err| ApiError::internal(err.to_string()))?;
    stopped
        .ok_or_else(|| ApiError::unavailable("the daemon is shutting down; the next daemon will stop the job"))?
        .map_err(failure)
}

pub(super) async fn signal(
    State(host): State<Arc<Host>>,
    Path((id, signal)): Path<(String, String)>,
) -> Result<(), Failure> {
    let id = parse_id(&id)?;
    let signal: i32 = signal.parse().map_err(|_| ApiError::validation("sig", "must be an integer"))?;
    if !(0..=MAX_SIGNAL).contains(&signal) {
        return Err(ApiError::validation("sig", "must be the number of a signal").into());
    }
    host.runner().signal(&id, signal).await.map_err(failure)
}

pub(super) async fn deregister(State(host): State<Arc<Host>>, Path(id): Path<String>) -> Result<(), Failure> {
    host.runner().deregister(&parse_id(&id)?).await.map_err(failure)
}
