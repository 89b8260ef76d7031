//! `POST /host/update`

use std::sync::Arc;
use std::time::Duration;

use axum::Json as JsonResponse;
use axum::extract::State;
use flynn_http::{Failure, Json};
use flynn_types::error::ApiError;
use flynn_types::host::Command;
use tokio::process::Command as Process;

use crate::host::Host;

/// Replaces the daemon with a new process, and responds once that process is serving.
pub(super) async fn update(
    State(host): State<Arc<Host>>,
    Json(command): Json<Command>,
) -> Result<JsonResponse<Command>, Failure> {
    if command.path.is_empty() {
        return Err(ApiError::validation("path", "must be set").into());
    }
    let replacer = host.replacer().cloned().ok_or_else(|| ApiError::unavailable("the daemon is still starting"))?;
    // Use a separate task, so that a client that disconnects cannot interrupt the replacement.
    let replacement = tokio::spawn(async move { replacer.replace(command).await });
    let replaced = replacement.await.map_err(|err| ApiError::internal(err.to_string()))?;
    replaced.map(JsonResponse).map_err(|reason| ApiError::internal(reason).into())
}

/// Lets the response reach the client before the daemon exits.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// Asks systemd to restart the daemon. Jobs keep running.
pub(super) async fn restart(State(host): State<Arc<Host>>) -> JsonResponse<serde_json::Value> {
    let shutdown = host.runner().shutdown.clone();
    let restart = async {
        tokio::time::sleep(RESTART_DELAY).await;
        // `--no-block` lets the command exit before systemd stops this process.
        let command = Process::new("systemctl").args(["restart", "--no-block", "flynn-host"]).status().await;
        match command {
            Ok(status) if status.success() => {}
            Ok(status) => tracing::warn!(%status, "systemctl failed to restart the daemon"),
            Err(err) => tracing::warn!(%err, "systemctl cannot be run"),
        }
    };
    host.runner().tasks.spawn(shutdown.run_until_cancelled_owned(restart));
    JsonResponse(serde_json::json!({ "status": "restarting" }))
}
