//! Runs the builds that the controller has queued. They have no client, so only a request to the controller cancels one.

mod fetch;
pub(crate) mod host_keys;
mod project_code;
pub(crate) mod project_files;
#[cfg(test)]
mod tests;
mod unchanged_folder;

use std::sync::Arc;
use std::time::Duration;

use flynn_project_types::receiver::BUILD_SUFFIX;
use flynn_types::id::AppId;
use flynn_types::source::{BuildAssignment, is_webhook_author};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::access::Author;
use crate::build::reporter::report_while;
use crate::config::Config;
use crate::error::{ReceiveError, controller_error};
use crate::git::export_commit::SourceError;
use crate::git::push_lock::PushLocks;
use crate::pipeline;
use crate::progress_output::Output;

/// Each receiver runs this many builds of any team.
const SHARED_PLACES: usize = 4;
/// These further places are only for teams without a running build, so that one team cannot hold up the others.
const RESERVED_PLACES: usize = 4;
const FETCH_TIMEOUT: Duration = Duration::from_secs(600);
/// Anybody can send hints, so they must not turn into a flood of requests to the controller.
const MIN_CLAIM_INTERVAL: Duration = Duration::from_millis(200);

/// Claims builds after each hint. At shutdown, waits for those that run.
pub(crate) async fn serve(config: Config, locks: PushLocks, hint: Arc<Notify>, shutdown: CancellationToken) {
    let mut builds = JoinSet::new();
    while shutdown.run_until_cancelled(hint.notified()).await.is_some() {
        while builds.try_join_next().is_some() {}
        while builds.len() < SHARED_PLACES + RESERVED_PLACES {
            let claimed = if builds.len() < SHARED_PLACES {
                config.controller.claim_build().await
            } else {
                config.controller.claim_reserved_build().await
            };
            let claimed = claimed.inspect_err(|err| warn!(%err, "cannot claim a build"));
            let Ok(Some(assignment)) = claimed else { break };
            builds.spawn(run(config.clone(), locks.clone(), assignment));
        }
        tokio::time::sleep(MIN_CLAIM_INTERVAL).await;
    }
    while builds.join_next().await.is_some() {}
}

async fn run(config: Config, locks: PushLocks, assignment: BuildAssignment) {
    let config = Author { name: assignment.build.author.clone(), address: String::new() }.sign(config);
    let (out, cancelled) = (Output::plain(std::io::sink()), CancellationToken::new());

    let work = Box::pin(async {
        out.waits_for("another push to this app");
        let lock = loop {
            match locks.acquire(&AppId::new(&assignment.build.app)).await {
                Some(lock) => break lock,
                None if cancelled.is_cancelled() => return Err(ReceiveError::Cancelled),
                None => {}
            }
        };
        let result = fetch_and_deploy(&config, &assignment, &out, &cancelled).await;
        lock.release().await;
        result
    });
    let work = out.explain_silences(work);
    let _ = report_while(&config.controller, &assignment.build.id, &out, &cancelled, work).await; // the report has the error
}

async fn fetch_and_deploy(
    config: &Config,
    assignment: &BuildAssignment,
    out: &Output,
    cancelled: &CancellationToken,
) -> Result<(), ReceiveError> {
    let dir = tempfile::tempdir().map_err(SourceError::from)?;
    out.print_line(&format!("-----> Fetching {}...", assignment.build.source.location));
    out.waits_for("the git server");
    let app = config.controller.app(&assignment.build.app).await.map_err(controller_error("find the app"))?;
    let app = app.ok_or_else(|| ReceiveError::UnknownApp(assignment.build.app.clone()))?;
    if assignment.build.source.location.ends_with(BUILD_SUFFIX) {
        return Box::pin(project_code::build(config, &app, &assignment.build.id, out, cancelled)).await;
    }

    let fetching = tokio::time::timeout(FETCH_TIMEOUT, fetch::request(config, &app, assignment, dir.path(), out));
    let fetched = cancelled.run_until_cancelled(fetching).await.ok_or(ReceiveError::Cancelled)?;
    let request = fetched.map_err(|_| ReceiveError::SlowFetch)??;

    if is_webhook_author(&assignment.build.author)
        && unchanged_folder::is_deployed(&config.controller, &app, &request).await
    {
        out.note_commit(&request.revision, &request.message);
        out.print_line("=====> Nothing to deploy: the app's build.folder has not changed");
        out.print_line("       `flynn deploy git` builds this commit anyway.");
        return Ok(());
    }
    pipeline::run(config, &request, out, cancelled).await
}
