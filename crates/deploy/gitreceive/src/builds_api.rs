//! HTTP endpoints that list past builds (`flynn_types::build::PastBuild`), return their logs, and rebuild an app.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use flynn_types::controller::{App, release_meta};
use flynn_types::id::AppId;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use crate::build::log_store;
use crate::config::Config;
use crate::deploy::next_release;
use crate::deploy_request::DeployRequest;
use crate::git;
use crate::git::export_commit::{GitLocation, Origin};
use crate::git::push_lock::PushLock;
use crate::git::repository_store::LocalCopy;
use crate::pipeline::receive;
use crate::progress_output::Output;

/// Output chunks that may wait for a slow client.
const MAX_QUEUED_CHUNKS: usize = 64;

/// The last builds of an app, newest first.
pub(crate) async fn list(config: &Config, app: &App) -> Result<Response, flynn_controller_client::ClientError> {
    Ok(axum::Json(log_store::list(&config.blobstore, &AppId::new(&app.id)).await?).into_response())
}

/// Returns a build's log, or `None` for an unknown id.
pub(crate) async fn log(
    config: &Config,
    app: &App,
    id: &str,
) -> Result<Option<Response>, flynn_controller_client::ClientError> {
    let found = log_store::open(&config.blobstore, &AppId::new(&app.id), id).await?;
    Ok(found.map(|file| Body::from_stream(file.bytes).into_response()))
}

/// Builds and deploys the current release's commit, or else `HEAD`. The response streams the output as events.
pub(crate) fn rebuild(config: Config, app: App, copy: Arc<LocalCopy>, push_lock: PushLock) -> Response {
    let (chunks, events) = mpsc::channel(MAX_QUEUED_CHUNKS);
    tokio::spawn(async move {
        let cancelled = CancellationToken::new();
        let out = Output::plain(ChannelWriter { chunks: chunks.clone(), incomplete: Vec::new() });
        let building = rebuild_and_deploy(&config, app, &copy, &out, &cancelled);
        let mut building = std::pin::pin!(building);
        let built = tokio::select! {
            built = &mut building => built,
            () = chunks.closed() => {
                cancelled.cancel();
                building.await
            }
        };
        push_lock.release().await;
        if let Err(reason) = built {
            let _ = chunks.send(Err(reason)).await; // the client may have disconnected
        }
    });
    flynn_http::sse(ReceiverStream::new(events))
}

async fn rebuild_and_deploy(
    config: &Config,
    app: App,
    copy: &LocalCopy,
    out: &Output,
    cancelled: &CancellationToken,
) -> Result<(), String> {
    let describe = |err: &(dyn std::error::Error + 'static)| flynn_types::error::with_causes(err);
    let release = config.controller.app_release(&app.id).await.map_err(|err| describe(&err))?;
    let meta = release.map(|release| release.meta).unwrap_or_default();
    if let Some(source) = meta.get(release_meta::SOURCE) {
        let command = format!("deploy {source}");
        return Err(format!("the running code was not pushed: fetch and build it again with `flynn {command}`"));
    }
    let dir = tempfile::tempdir().map_err(|err| describe(&err))?;
    let request = match origin(&meta) {
        Some(origin) => DeployRequest::from_origin(config, &app.id, &origin, "", dir.path()).await,
        None => {
            let revision = meta.get(release_meta::COMMIT).map_or("HEAD", String::as_str);
            let commit = ["rev-parse", "--verify", "--quiet", &format!("{revision}^{{commit}}")];
            let commit = git::output(copy.dir(), &commit).await;
            let commit = commit.map_err(|_| format!("nothing was pushed to {} yet", app.name))?;
            DeployRequest::from_commit(config, &app.id, &commit, &GitLocation::in_dir(copy.dir()), dir.path()).await
        }
    };
    receive(config, &request.map_err(|err| describe(&err))?, out, cancelled).await.map_err(|err| describe(&err))
}

/// Returns the remote repository that a release was fetched from, if any.
fn origin(meta: &BTreeMap<String, String>) -> Option<Origin> {
    let value = |key: &str| meta.get(key).cloned();
    let (url, branch) = value(next_release::CLONE_URL).zip(value(next_release::BRANCH))?;
    Some(Origin { url, branch, revision: value(next_release::REVISION)? })
}

/// Sends output to the client. A slow client misses chunks, but the stored log has them.
struct ChannelWriter {
    chunks: mpsc::Sender<Result<String, String>>,
    /// The first bytes of a character that the next write completes.
    incomplete: Vec<u8>,
}

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let mut text = std::mem::take(&mut self.incomplete);
        text.extend_from_slice(bytes);
        let incomplete = text.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len());
        self.incomplete = text.split_off(text.len() - incomplete);
        let _ = self.chunks.try_send(Ok(String::from_utf8_lossy(&text).into_owned()));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_character_that_spans_two_writes_arrives_whole() {
        let (chunks, mut received) = mpsc::channel(MAX_QUEUED_CHUNKS);
        let mut writer = ChannelWriter { chunks, incomplete: Vec::new() };
        "grüß 🚀\n".bytes().for_each(|byte| writer.write_all(&[byte]).unwrap());
        assert_eq!(std::iter::from_fn(|| received.try_recv().ok()?.ok()).collect::<String>(), "grüß 🚀\n");
    }
}
