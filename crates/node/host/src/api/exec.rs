//! `POST /host/jobs/{id}/exec`

use std::io::ErrorKind;
use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use flynn_http::Failure;
use flynn_types::error::ApiError;
use flynn_types::host::exec::PROTOCOL;
use hyper_util::rt::TokioIo;

use super::error::failure;
use super::jobs::parse_id;
use crate::host::Host;

/// Connects the caller to the init of a running job, which starts a command beside the job's main process.
pub(super) async fn exec(
    State(host): State<Arc<Host>>,
    Path(id): Path<String>,
    mut request: Request,
) -> Result<Response, Failure> {
    let upgrade = hyper::upgrade::on(&mut request);
    // The upgraded connection starts after the body, so the body has to be read.
    let _ = axum::body::to_bytes(request.into_body(), 1 << 10).await;

    let runner = host.runner();
    let job = runner.container_of(&parse_id(&id)?).await.map_err(failure)?;
    let mut init = job.container.connect_for_exec().await.map_err(|err| match err.kind() {
        ErrorKind::NotFound => ApiError::conflict(format!("an earlier version has started job {id}: restart it first")),
        _ => ApiError::conflict(format!("job {id} takes no commands: {err}")),
    })?;

    runner.tasks.spawn(runner.shutdown.clone().run_until_cancelled_owned(async move {
        if let Ok(client) = upgrade.await {
            let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut init).await; // either side may hang up
        }
    }));
    Ok((StatusCode::SWITCHING_PROTOCOLS, [(header::CONNECTION, "upgrade"), (header::UPGRADE, PROTOCOL)])
        .into_response())
}
