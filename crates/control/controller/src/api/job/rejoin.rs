//! Clients that come back to their jobs after their connection broke.

use std::time::Duration;

use axum::extract::{Path, Request, State};
use axum::http::header;
use axum::response::Response;
use flynn_host_client::AttachError;
use flynn_types::controller::{App, JobState};
use flynn_types::error::ApiError;
use flynn_types::host::{AttachRequest, lasting};

use super::{host_of, of_host};
use crate::api::attach;
use crate::error::{Error, Result, invalid};
use crate::shared::Shared;
use crate::store::{self, JobUuid};

/// How long a host may take to find the job, which its daemon may have to do first.
const REATTACH_TIMEOUT: Duration = Duration::from_secs(10);

/// By the id that the answer to the job's request named. Where the job and its client were is between them.
pub(super) async fn rejoin(
    State(shared): State<Shared>,
    Path((app, id)): Path<(String, String)>,
    mut request: Request,
) -> Result<Response> {
    let wanted = request.headers().get(header::UPGRADE).and_then(|value| value.to_str().ok());
    if !wanted.is_some_and(|wanted| wanted.contains(lasting::PROTOCOL)) {
        return Err(invalid("", format!("only with Upgrade: {}", lasting::PROTOCOL)));
    }
    let upgrade = hyper::upgrade::on(&mut request);
    // What follows the request is read behind its body.
    let _ = axum::body::to_bytes(request.into_body(), 1 << 10).await;
    let app = store::app::get(&mut *shared.sql().await?, &app).await?;
    let Some(host) = host_of(&shared, &app, &id).await? else { return Err(without_host(&shared, &app, &id).await?) };
    let request = AttachRequest { job_id: id.clone(), ..AttachRequest::default() };
    let (sender, mut receiver) = host.client.attach_for_client(&request).await.map_err(of_host)?;
    match tokio::time::timeout(REATTACH_TIMEOUT, receiver.attached()).await {
        Ok(Ok(())) => Ok(attach::switch(&shared, &id, (sender, receiver), upgrade)),
        Ok(Err(AttachError::Refused(reason))) => Err(ApiError::object_not_found(reason).into()),
        Ok(Err(err)) => Err(ApiError::unavailable(err.to_string()).into()),
        Err(_) => Err(ApiError::unavailable("the host does not find the job yet").into()),
    }
}

/// A host that is away may come back with its jobs, and nobody waits for one that the scheduler has given up.
async fn without_host(shared: &Shared, app: &App, id: &str) -> Result<Error> {
    let (host, uuid) = id.split_once('-').ok_or(Error::NotFound)?;
    let job = store::job::find(&mut *shared.sql().await?, JobUuid::parse(uuid)?).await?;
    let is_over = |state| matches!(state, JobState::Down | JobState::Crashed | JobState::Failed);
    Ok(match job {
        Some(job) if job.app_id != app.id => Error::NotFound,
        Some(job) if job.state.is_some_and(is_over) => {
            ApiError::object_not_found(format!("host {host} is lost, and the job with it")).into()
        }
        _ => ApiError::unavailable(format!("host {host} is away, and the job with it")).into(),
    })
}
