//! A fake receiver (`flynn_types::build`) that serves one build of a directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::{self, DefaultBodyLimit, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use flynn_types::build::{BuildOrder, BuildResult, FOLDER, NewLayer};
use flynn_types::image::{ImageLayer, LAYER_TYPE};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

/// Serves until it is dropped.
pub(crate) struct Receiver {
    pub(crate) url: String,
    /// Cancels the build.
    pub(crate) cancelled: CancellationToken,
    build: Arc<Build>,
    server: tokio::task::JoinHandle<()>,
}

struct Build {
    order: BuildOrder,
    source: PathBuf,
    /// Holds the layers as `ID.squashfs`, and the `cache` between builds.
    store: PathBuf,
    cancelled: CancellationToken,
    result: Mutex<Option<BuildResult>>,
}

impl Receiver {
    pub(crate) async fn start(order: BuildOrder, source: &Path, store: &Path) -> Self {
        let cancelled = CancellationToken::new();
        let source = source.to_owned();
        let store = store.to_owned();
        let build = Arc::new(Build { order, source, store, cancelled: cancelled.clone(), result: Mutex::default() });
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("there is a free port");
        let address = listener.local_addr().expect("it listens");
        let router = Router::new()
            .route("/secret/order", get(get_order))
            .route("/secret/source", get(source_tar))
            .route("/secret/cache", get(cache).put(save))
            .route("/secret/layer/{id}", put(layer))
            .route("/secret/secrets", post(StatusCode::OK))
            .route("/secret/result", post(result))
            .route("/secret/alive", get(alive))
            .layer(DefaultBodyLimit::disable())
            .with_state(Arc::clone(&build));
        let server = tokio::spawn(async move { axum::serve(listener, router).await.expect("serves") });
        Self { url: format!("http://{address}/secret"), cancelled, build, server }
    }

    pub(crate) fn result(&self) -> Option<BuildResult> {
        self.build.result.lock().clone()
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.server.abort();
    }
}

async fn get_order(State(build): State<Arc<Build>>) -> Json<BuildOrder> {
    Json(build.order.clone())
}

async fn source_tar(State(build): State<Arc<Build>>) -> Vec<u8> {
    // As git archive does it: every file has the time of the commit.
    let mut tar = tokio::process::Command::new("tar");
    tar.args(["--mtime=@1700000000", "--sort=name", "-cC"]).arg(&build.source).arg(".");
    tar.output().await.expect("tar runs").stdout
}

async fn cache(State(build): State<Arc<Build>>) -> Response {
    match std::fs::read(build.store.join("cache")) {
        Ok(bytes) => bytes.into_response(),
        Err(_) => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn save(State(build): State<Arc<Build>>, body: Bytes) {
    std::fs::write(build.store.join("cache"), body).expect("the store can be written to");
}

async fn layer(
    State(build): State<Arc<Build>>,
    extract::Path(id): extract::Path<String>,
    Query(params): Query<NewLayer>,
    body: Bytes,
) -> Json<ImageLayer> {
    std::fs::write(build.store.join(format!("{id}.squashfs")), &body).expect("the store can be written to");
    let length = i64::try_from(body.len()).expect("it is in memory");
    assert_eq!(u64::try_from(length), Ok(params.length));
    let meta = [(FOLDER.to_owned(), params.folder)].into();
    Json(ImageLayer { id, kind: LAYER_TYPE.into(), length, meta, ..ImageLayer::default() })
}

async fn result(State(build): State<Arc<Build>>, Json(result): Json<BuildResult>) {
    *build.result.lock() = Some(result);
}

async fn alive(State(build): State<Arc<Build>>) -> Body {
    let cancelled = build.cancelled.clone().cancelled_owned();
    Body::from_stream(futures_util::stream::once(async move {
        cancelled.await;
        Ok::<_, std::io::Error>(Bytes::new())
    }))
}
