//! The endpoints of the host API for releases.

use std::collections::BTreeSet;
use std::io::SeekFrom;
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::Method;
use axum::response::{IntoResponse as _, Response};
use flynn_cluster_client::{Cluster, HostReleases};
use flynn_http::Failure;
use flynn_identity::{Allow, Endpoints, Identities, Rule};
use flynn_release::{ReleaseError, Repository, Source, Version};
use flynn_types::error::{ApiError, ErrorCode, with_causes};
use flynn_types::id::is_path_safe;
use flynn_types::parts::{Download, LayerRequest};
use http::{HeaderMap, StatusCode, header};
use tokio::io::AsyncSeekExt as _;
use tokio_util::io::ReaderStream;

use crate::layers::layers_of_hosts;
use crate::{LayerDownloads, Selection, Store};

const CHUNK_SIZE: usize = 256 << 10;

/// The daemon that serves the endpoints.
#[async_trait]
pub trait Daemon: Send + Sync + 'static {
    /// Replaces the daemon by this program, with the same options. Returns once that serves.
    async fn replace(&self, program: PathBuf) -> Result<(), String>;
}

struct ApiState {
    store: Store,
    cluster: Cluster,
    downloads: LayerDownloads,
    daemon: Box<dyn Daemon>,
}

fn endpoints() -> Endpoints<Arc<ApiState>> {
    Endpoints::default()
        .route(Method::GET, "/host/releases", Allow::HOST_CONTROLLERS, list)
        .route(Method::PUT, "/host/releases/{version}", Allow::HOST_CONTROLLERS, download)
        .route(Method::POST, "/host/releases/{version}/start", Allow::HOST_CONTROLLERS, start)
        .route(Method::POST, "/host/releases/{version}/install", Allow::HOST_CONTROLLERS, install)
        .route(Method::GET, "/host/repository/{*path}", Allow::HOST_CONTROLLERS, repository_file)
        .route(Method::GET, "/host/layers", Allow::HOST_CONTROLLERS, list_layers)
        .route(Method::POST, "/host/layers", Allow::HOST_CONTROLLERS, download_layers)
        .route(Method::GET, "/host/layers/{name}", Allow::HOST_CONTROLLERS, layer)
}

pub fn rules() -> Vec<Rule> {
    endpoints().into_rules()
}

/// Returns the endpoints. The caller adds the check of the host's key.
pub fn router(
    store: Store,
    cluster: Cluster,
    downloads: LayerDownloads,
    daemon: impl Daemon,
    identities: Identities,
) -> Router {
    endpoints().into_routes(Arc::new(ApiState { store, cluster, downloads, daemon: Box::new(daemon) }), identities)
}

fn internal(err: impl std::error::Error) -> Failure {
    ApiError::internal(with_causes(&err)).into()
}

async fn list(State(state): State<Arc<ApiState>>) -> Result<axum::Json<HostReleases>, Failure> {
    state.store.releases().map(axum::Json).map_err(internal)
}

/// Runs work that blocks on the disk on a thread of its own. A client that disconnects does not interrupt it.
async fn on_own_thread<F>(work: F) -> Result<(), Failure>
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let runtime = tokio::runtime::Handle::current();
    flynn_tasks::blocking(move || runtime.block_on(work)).await.map_err(internal)?
}

/// Takes the release from the hosts that have it.
async fn download(State(state): State<Arc<ApiState>>, Path(version): Path<Version>) -> Result<(), Failure> {
    on_own_thread(async move {
        let mirrors = state.cluster.mirrors(Some(version)).await;
        let selection = Selection::Layers(layers_of_hosts(&state.cluster).await);
        let mut result = Err(ApiError::object_not_found(format!("no host has downloaded {version}")).into());
        // This host's own metadata may be newer than the others', which it would then refuse.
        for source in [Source::directory(&state.store.mirror_dir())].iter().chain(&mirrors) {
            let attempt = async {
                let repository = Repository::open(source.clone(), &state.store.trust()).await?;
                state.store.download(&repository, version, &selection, &mirrors, &mut |_| {}).await
            };
            match attempt.await {
                Ok(()) => return Ok(()),
                Err(err @ ReleaseError::File { .. }) => return Err(internal(err)),
                Err(err) if !mirrors.is_empty() => result = Err(internal(err)),
                Err(_) => {}
            }
        }
        result
    })
    .await
}

fn check_downloaded(store: &Store, version: Version) -> Result<(), Failure> {
    if store.releases().map_err(internal)?.downloaded.contains(&version) {
        return Ok(());
    }
    Err(ApiError::object_not_found(format!("{version} is not downloaded")).into())
}

async fn start(State(state): State<Arc<ApiState>>, Path(version): Path<Version>) -> Result<(), Failure> {
    check_downloaded(&state.store, version)?;
    state.daemon.replace(state.store.daemon(version)).await.map_err(|reason| ApiError::internal(reason).into())
}

async fn install(State(state): State<Arc<ApiState>>, Path(version): Path<Version>) -> Result<(), Failure> {
    check_downloaded(&state.store, version)?;
    on_own_thread(async move { state.store.install(version).await.map_err(internal) }).await
}

async fn repository_file(
    State(state): State<Arc<ApiState>>,
    Path(path): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let (dir, name) = path.strip_prefix("targets/").map_or(("", &*path), |name| ("targets", name));
    send_file(&state.store.mirror_dir().join(dir), name, &headers).await
}

async fn list_layers(State(state): State<Arc<ApiState>>) -> axum::Json<BTreeSet<String>> {
    axum::Json(state.store.layer_ids())
}

async fn download_layers(
    State(state): State<Arc<ApiState>>,
    flynn_http::Json(request): flynn_http::Json<LayerRequest>,
) -> Result<axum::Json<Download>, Failure> {
    state
        .downloads
        .advance(&request.ids, Duration::from_millis(request.waited_ms))
        .map(axum::Json)
        .map_err(|reason| ApiError::new(ErrorCode::PreconditionFailed, reason).into())
}

async fn layer(
    State(state): State<Arc<ApiState>>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    send_file(&state.store.layers_dir(), &name, &headers).await
}

/// Supports the one kind of range that resuming needs, `bytes=START-`.
async fn send_file(dir: &FilePath, name: &str, headers: &HeaderMap) -> Result<Response, Failure> {
    // The names of targets are longer than ids, so their parts are checked.
    let file = if name.split('.').all(is_path_safe) { tokio::fs::File::open(dir.join(name)).await.ok() } else { None };
    let mut file = file.ok_or_else(|| ApiError::object_not_found("no such file"))?;
    let length = file.metadata().await.map_err(internal)?.len();
    let range = headers.get(header::RANGE).and_then(|range| range.to_str().ok());
    let start = range.and_then(|range| range.strip_prefix("bytes=")?.strip_suffix('-')?.parse::<u64>().ok());
    let start = start.filter(|start| *start < length);
    let offset = file.seek(SeekFrom::Start(start.unwrap_or(0))).await.map_err(internal)?;
    let body = Body::from_stream(ReaderStream::with_capacity(file, CHUNK_SIZE));
    let response = ([(header::CONTENT_LENGTH, length - offset)], body);
    Ok(match start {
        Some(start) => {
            let range = [(header::CONTENT_RANGE, format!("bytes {start}-{}/{length}", length - 1))];
            (StatusCode::PARTIAL_CONTENT, range, response).into_response()
        }
        None => response.into_response(),
    })
}
