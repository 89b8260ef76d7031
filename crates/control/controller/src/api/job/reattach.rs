//! Reattaches a client to its job after the connection broke.

use std::time::Duration;

use axum::extract::{Path, Request, State};
use axum::http::header;
use axum::response::Response;
use flynn_core::ApiState;
use flynn_core::auth::{Authorized, Revocation};
use flynn_core::hosts::host_error;
use flynn_host_client::AttachError;
use flynn_store as store;
use flynn_store::{Error, JobUuid, Result, invalid};
use flynn_types::controller::{App, JobState};
use flynn_types::error::ApiError;
use flynn_types::host::{AttachRequest, resumable};

use super::lookup::host_of;
use crate::api::attach;

/// How long a host may take to find the job, which a restarted daemon has to recover first.
const REATTACH_TIMEOUT: Duration = Duration::from_secs(10);

/// Reattaches by the job id from the first response. Client and job negotiate where to resume.
pub(super) async fn reattach(
    State(api): State<ApiState>,
    revocation: Revocation,
    Authorized(app): Authorized,
    Path((_, id)): Path<(String, String)>,
    mut request: Request,
) -> Result<Response> {
    let protocols = request.headers().get(header::UPGRADE).and_then(|value| value.to_str().ok());
    if !protocols.is_some_and(|protocols| protocols.contains(resumable::PROTOCOL)) {
        return Err(invalid("", format!("only with Upgrade: {}", resumable::PROTOCOL)));
    }
    let upgrade = hyper::upgrade::on(&mut request);
    // The upgraded connection starts after the body, so the body has to be read.
    let _ = axum::body::to_bytes(request.into_body(), 1 << 10).await;
    let Some(host) = host_of(&api, &app, &id).await? else { return Err(missing_host_error(&api, &app, &id).await?) };
    let request = AttachRequest { job_id: id.clone(), ..AttachRequest::default() };
    let (sender, mut receiver) = host.client.attach_for_client(&request).await.map_err(host_error)?;
    match tokio::time::timeout(REATTACH_TIMEOUT, receiver.attached()).await {
        Ok(Ok(())) => Ok(attach::upgrade_and_relay(&api, revocation, &id, (sender, receiver), upgrade)),
        Ok(Err(AttachError::Refused(reason))) => Err(ApiError::object_not_found(reason).into()),
        Ok(Err(err)) => Err(ApiError::unavailable(err.to_string()).into()),
        Err(_) => Err(ApiError::unavailable("the host does not find the job yet").into()),
    }
}

/// Returns 503 while the job's host may still come back, and 404 once the scheduler has marked it as lost.
async fn missing_host_error(api: &ApiState, app: &App, id: &str) -> Result<Error> {
    let (host, uuid) = id.split_once('-').ok_or(Error::NotFound)?;
    let job = store::job::find(&mut *api.sql().await?, JobUuid::parse(uuid)?).await?;
    let is_terminal = |state| matches!(state, JobState::Down | JobState::Crashed | JobState::Failed);
    Ok(match job {
        Some(job) if job.app_id != app.id => Error::NotFound,
        Some(job) if job.state.is_some_and(is_terminal) => {
            ApiError::object_not_found(format!("host {host} is lost, and the job with it")).into()
        }
        _ => ApiError::unavailable(format!("host {host} is unreachable, and the job with it")).into(),
    })
}
