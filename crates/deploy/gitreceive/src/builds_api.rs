//! Builds for who asks over HTTP (`flynn_types::build::PastBuild`): what earlier ones said, and what runs once more.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use flynn_types::controller::{App, release_meta};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use crate::build::log_store;
use crate::config::Config;
use crate::deploy::release;
use crate::git;
use crate::git::archive::{GitLocation, Origin};
use crate::git::push_lock::PushLock;
use crate::git::repositories::Copy;
use crate::output::Output;
use crate::pipeline::receive;
use crate::source::Delivery;

/// Pieces of output on their way to the client.
const PIECES: usize = 64;

/// The last builds of an app, newest first.
pub(crate) async fn list(config: &Config, app: &App) -> Result<Response, flynn_controller_client::ClientError> {
    Ok(axum::Json(log_store::list(&config.blobstore, &app.id).await?).into_response())
}

/// What a build said; `None` if there was none of this id.
pub(crate) async fn text(
    config: &Config,
    app: &App,
    id: &str,
) -> Result<Option<Response>, flynn_controller_client::ClientError> {
    let found = log_store::text(&config.blobstore, &app.id, id).await?;
    Ok(found.map(|file| Body::from_stream(file.bytes).into_response()))
}

/// Builds and deploys the commit that runs, or else the newest one. The answer is its output, as events.
pub(crate) fn rebuild(config: Config, app: App, copy: Arc<Copy>, push_lock: PushLock) -> Response {
    let (pieces, events) = mpsc::channel(PIECES);
    tokio::spawn(async move {
        let left = CancellationToken::new();
        let out = Output::plain(Pieces(pieces.clone()));
        let building = deliver(&config, app, &copy, &out, &left);
        let mut building = std::pin::pin!(building);
        let built = tokio::select! {
            built = &mut building => built,
            () = pieces.closed() => {
                left.cancel();
                building.await
            }
        };
        push_lock.end().await;
        if let Err(reason) = built {
            let _ = pieces.send(Err(reason)).await; // or nobody reads any more
        }
    });
    flynn_http::sse(ReceiverStream::new(events))
}

async fn deliver(config: &Config, app: App, copy: &Copy, out: &Output, left: &CancellationToken) -> Result<(), String> {
    let words = |err: &(dyn std::error::Error + 'static)| flynn_types::error::with_causes(err);
    let release = config.controller.app_release(&app.id).await.map_err(|err| words(&err))?;
    let meta = release.map(|release| release.meta).unwrap_or_default();
    let folder = tempfile::tempdir().map_err(|err| words(&err))?;
    let delivery = match origin(&meta) {
        Some(origin) => Delivery::of_origin(config, &app.id, &origin, "", folder.path()).await,
        None => {
            let known = meta.get(release_meta::COMMIT).map_or("HEAD", String::as_str);
            let commit = ["rev-parse", "--verify", "--quiet", &format!("{known}^{{commit}}")];
            let commit = git::output(copy.folder(), &commit).await;
            let commit = commit.map_err(|_| format!("nothing was pushed to {} yet", app.name))?;
            Delivery::of_commit(config, &app.id, &commit, &GitLocation::below(copy.folder()), folder.path()).await
        }
    };
    receive(config, &delivery.map_err(|err| words(&err))?, out, left).await.map_err(|err| words(&err))
}

/// Where the code was fetched that runs, if it was.
fn origin(meta: &BTreeMap<String, String>) -> Option<Origin> {
    let value = |key: &str| meta.get(key).cloned();
    let (url, branch) = value(release::CLONE_URL).zip(value(release::BRANCH))?;
    Some(Origin { url, branch, revision: value(release::REVISION)? })
}

/// Passes text on. Where a client is slow, what it cannot take is left out: it is kept with the build.
struct Pieces(mpsc::Sender<Result<String, String>>);

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let _ = self.0.try_send(Ok(String::from_utf8_lossy(bytes).into_owned()));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
