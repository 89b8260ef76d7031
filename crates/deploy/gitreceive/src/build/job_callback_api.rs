//! The HTTP API that a build job calls to fetch its inputs and upload its results (`flynn_types::build`).

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA512_256};
use axum::Router;
use axum::body::Body;
use axum::extract::{self, DefaultBodyLimit, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post, put};
use bytes::Bytes;
use flynn_blobstore_client::Blobstore;
use flynn_dockerfile::{Order, Repository};
use flynn_http::{Failure, Json, ServerOptions};
use flynn_types::build::{BuildOrder, BuildResult, FOLDER, NewLayer};
use flynn_types::error::ApiError;
use flynn_types::image::{ImageLayer, LAYER_TYPE};
use flynn_types::parts::Parts;
use flynn_types::secret::Secret;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use http::Method;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;
use tokio_util::io::ReaderStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::config::Config;
use crate::deploy_request::DeployRequest;
use crate::git::export_commit;
use crate::git::folder_changes::FolderChanges;
use crate::git::large_folders::LargeFolders;

/// The slug layers' directory in the blob store.
const LAYERS: &str = "/slugs/layers";

/// Serves one build job until it is dropped.
pub(crate) struct BuildJobApi {
    /// Contains a token that only the job receives.
    pub(crate) url: Secret,
    state: Arc<ApiState>,
    _open: DropGuard,
    _serving: AbortOnDropHandle<io::Result<()>>,
}

/// The outcome of a build.
pub(crate) struct Report {
    pub(crate) result: BuildResult,
    /// The variables that the app needs with random values.
    pub(crate) secrets: Vec<String>,
}

/// The state of a job that builds a Dockerfile stage.
pub(crate) struct StageJob {
    pub(crate) order: Order,
    /// The stage's index in the plan.
    pub(crate) number: usize,
    /// The directory with the outputs of all stages.
    pub(crate) files: PathBuf,
    pub(crate) progress: Arc<Mutex<Progress>>,
}

/// The progress of a stage's job.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The layers of its file system, including new ones, bottom first.
    pub(crate) layers: Vec<ImageLayer>,
    /// The layers at each checkpoint, by the number of finished steps.
    pub(crate) steps: BTreeMap<usize, Vec<ImageLayer>>,
}

struct ApiState {
    order: BuildOrder,
    stage_job: Option<StageJob>,
    /// A tar.
    source: PathBuf,
    large_folders: Option<LargeFolders>,
    /// The layers that the slug may use: those in the order and those that the job uploaded.
    layers: Mutex<Vec<ImageLayer>>,
    config: Config,
    closed: CancellationToken,
    result: Mutex<Option<BuildResult>>,
    secrets: Mutex<Vec<String>>,
    /// The parts of the stack that the job lacks.
    absent_parts: Parts,
    requested_parts: Mutex<Parts>,
}

impl BuildJobApi {
    pub(crate) async fn open(
        config: &Config,
        order: BuildOrder,
        stage_job: Option<StageJob>,
        absent_parts: Parts,
        request: &DeployRequest,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 0)).await?;
        let address = SocketAddr::new(config.ip, listener.local_addr()?.port());
        let closed = CancellationToken::new();
        let state = Arc::new(ApiState {
            layers: Mutex::new(order.layers.clone()),
            order,
            stage_job,
            source: request.source.clone(),
            large_folders: request.large_folders.clone(),
            config: config.clone(),
            closed: closed.clone(),
            result: Mutex::default(),
            secrets: Mutex::default(),
            absent_parts,
            requested_parts: Mutex::default(),
        });
        let secret = format!("/{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple());
        let api = Router::new()
            .route("/order", get(get_order))
            .route("/source", get(get_source))
            .route("/folders", get(get_folders))
            .route("/folders/{id}/changes", get(get_changes))
            .route("/folders/{id}/files", get(get_changed_files))
            .route("/cache", get(get_cache).put(put_cache))
            .route("/layer/{id}", put(add_layer))
            .route("/parts", get(get_absent_parts).post(ask_for_parts))
            .route("/secrets", post(ask_for_secrets))
            .route("/result", post(finish))
            .route("/alive", get(alive))
            .route("/dockerfile", get(get_stage_order))
            .route("/image-layer/{id}", put(add_image_layer))
            .route("/files", put(put_outputs))
            .route("/files/{stage}", get(get_outputs))
            .route("/steps", post(record_steps))
            .route("/repository", get(get_repository))
            .layer(DefaultBodyLimit::disable())
            .with_state(Arc::clone(&state));
        let router = Router::new().nest(&secret, api);
        let serving = flynn_http::serve(listener, router, closed.clone(), ServerOptions::default());
        let serving = AbortOnDropHandle::new(tokio::spawn(serving));
        Ok(Self {
            url: format!("http://{address}{secret}").into(),
            state,
            _open: closed.drop_guard(),
            _serving: serving,
        })
    }

    /// Returns the absent parts that the job has asked for.
    pub(crate) fn requested_parts(&self) -> Parts {
        &*self.state.requested_parts.lock() & &self.state.absent_parts
    }

    /// Takes the result that the job reported.
    pub(crate) fn report(&self) -> Option<Report> {
        let result = self.state.result.lock().take()?;
        Some(Report { result, secrets: self.state.secrets.lock().clone() })
    }
}

async fn get_order(State(state): State<Arc<ApiState>>) -> axum::Json<BuildOrder> {
    axum::Json(state.order.clone())
}

async fn get_absent_parts(State(state): State<Arc<ApiState>>) -> axum::Json<Parts> {
    axum::Json(state.absent_parts.clone())
}

async fn ask_for_parts(State(state): State<Arc<ApiState>>, Json(parts): Json<Parts>) {
    *state.requested_parts.lock() = parts;
}

async fn get_folders(State(state): State<Arc<ApiState>>) -> axum::Json<BTreeMap<String, String>> {
    axum::Json(state.large_folders.as_ref().map(|folders| folders.ids.clone()).unwrap_or_default())
}

async fn get_changes(
    State(state): State<Arc<ApiState>>,
    extract::Path(id): extract::Path<String>,
) -> Result<Response, Failure> {
    let (_, changes) = state.changes_since(&id).await?;
    Ok(axum::Json(changes.paths).into_response())
}

async fn get_changed_files(
    State(state): State<Arc<ApiState>>,
    extract::Path(id): extract::Path<String>,
) -> Result<Body, Failure> {
    let (folders, changes) = state.changes_since(&id).await?;
    if changes.new_files.is_empty() {
        return Ok(Body::empty());
    }
    Ok(Body::from_stream(folders.stream_files(&changes.new_files).map_err(|err| internal("export the source", &err))?))
}

async fn get_source(
    State(state): State<Arc<ApiState>>,
    extract::Query(query): extract::Query<BTreeMap<String, String>>,
) -> Result<Response, Failure> {
    let without: Vec<_> = query.get("without").iter().flat_map(|ids| ids.split(',')).collect();
    if let Some(folders) = &state.large_folders
        && folders.ids.values().any(|id| !without.contains(&id.as_str()))
    {
        let tar = folders.stream_without(&without).map_err(|err| internal("export the source", &err))?;
        return Ok(Body::from_stream(tar).into_response());
    }

    let file = tokio::fs::File::open(&state.source).await.map_err(|err| internal("read the source", &err))?;
    Ok(Body::from_stream(ReaderStream::with_capacity(file, 256 << 10)).into_response())
}

/// Returns the blob that holds an app's cache directory.
fn cache_blob(app_id: &str) -> String {
    format!("/{app_id}-cache.tgz")
}

async fn get_cache(State(state): State<Arc<ApiState>>) -> Result<Response, Failure> {
    let found = state.config.blobstore.get(&cache_blob(&state.order.app_id)).await;
    match found.map_err(|err| internal("fetch the cache", &err))? {
        Some(file) => Ok(Body::from_stream(file.bytes).into_response()),
        None => Err(ApiError::object_not_found("the app has no build cache").into()),
    }
}

async fn put_cache(State(state): State<Arc<ApiState>>, body: Body) -> Result<(), Failure> {
    let stored = state.config.blobstore.put_stream(&cache_blob(&state.order.app_id), body_stream(body)).await;
    stored.map_err(|err| internal("store the cache", &err).into())
}

fn body_stream(body: Body) -> impl Stream<Item = io::Result<Bytes>> + Send {
    body.into_data_stream().map_err(io::Error::other)
}

async fn add_layer(
    State(state): State<Arc<ApiState>>,
    extract::Path(id): extract::Path<String>,
    extract::Query(params): extract::Query<NewLayer>,
    body: Body,
) -> Result<axum::Json<ImageLayer>, Failure> {
    let verified = verify(body_stream(body), id.clone(), params.length);
    let stored = state.config.blobstore.put_stream(&format!("{LAYERS}/{id}.squashfs"), verified).await;
    stored.map_err(|err| {
        let failure = internal("store a layer", &err);
        if err.is_retryable() { failure.retryable() } else { failure }
    })?;
    let layer = ImageLayer {
        kind: LAYER_TYPE.into(),
        length: i64::try_from(params.length).unwrap_or(i64::MAX),
        hashes: [("sha512_256".to_owned(), id.clone())].into(),
        meta: (!params.folder.is_empty()).then(|| (FOLDER.to_owned(), params.folder)).into_iter().collect(),
        id,
    };
    state.layers.lock().push(layer.clone());
    Ok(axum::Json(layer))
}

/// Forwards a stream. It ends with an error if the digest or length differs, so that nothing is stored.
fn verify(
    chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    id: String,
    length: u64,
) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
    let initial = (Box::pin(chunks), Context::new(&SHA512_256), 0, id);
    futures_util::stream::try_unfold(initial, move |(mut chunks, mut digest, received, id)| async move {
        if let Some(chunk) = chunks.next().await.transpose()? {
            digest.update(&chunk);
            let received = received + chunk.len() as u64;
            return Ok(Some((chunk, (chunks, digest, received, id))));
        }
        let is_valid = received == length && hex::encode(digest.finish()) == id;
        if is_valid { Ok(None) } else { Err(io::Error::other(format!("it is not the layer {id}"))) }
    })
}

async fn receive(path: &Path, body: Body) -> io::Result<()> {
    let mut file = tokio::fs::File::create(path).await?;
    let mut body = std::pin::pin!(body_stream(body));
    while let Some(chunk) = body.next().await.transpose()? {
        file.write_all(&chunk).await?;
    }
    file.flush().await
}

/// A variable with another kind of name could change what the platform does, such as `FLYNN_STACK`.
async fn ask_for_secrets(State(state): State<Arc<ApiState>>, Json(names): Json<Vec<String>>) -> Result<(), Failure> {
    let is_plain = |name: &str| name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    if !names.iter().all(|name| is_plain(name) && (name.contains("KEY") || name.contains("SECRET"))) {
        return Err(ApiError::validation("secrets", "must be names in capitals with KEY or SECRET").into());
    }
    *state.secrets.lock() = names;
    Ok(())
}

/// Replaces the reported layers with the receiver's own records, because the job is untrusted.
async fn finish(State(state): State<Arc<ApiState>>, Json(mut result): Json<BuildResult>) -> Result<(), Failure> {
    let allowed = state.layers.lock().clone();
    for layer in &mut result.layers {
        let same = allowed.iter().find(|allowed| allowed.id == layer.id);
        layer.clone_from(same.ok_or_else(|| ApiError::validation("layers", "must have been sent before"))?);
    }
    *state.result.lock() = Some(result);
    Ok(())
}

impl ApiState {
    async fn changes_since(&self, folder_id: &str) -> Result<(&LargeFolders, FolderChanges), ApiError> {
        let not_found = || ApiError::object_not_found("this folder has to be fetched whole");
        let folders = self.large_folders.as_ref().ok_or_else(not_found)?;
        Ok((folders, folders.changes_since(folder_id).await.ok_or_else(not_found)?))
    }

    fn stage_job(&self) -> Result<&StageJob, ApiError> {
        self.stage_job.as_ref().ok_or_else(|| ApiError::object_not_found("this build has no Dockerfile"))
    }
}

async fn get_stage_order(State(state): State<Arc<ApiState>>) -> Result<axum::Json<Order>, Failure> {
    Ok(axum::Json(state.stage_job()?.order.clone()))
}

/// Forwards a tar to docker-receive, which converts it to a layer.
async fn add_image_layer(
    State(state): State<Arc<ApiState>>,
    extract::Path(id): extract::Path<String>,
    body: Body,
) -> Result<(), Failure> {
    let progress = &state.stage_job()?.progress;
    let path = format!("/layer/{}", flynn_http::path_segment(&id));
    let stored = state.config.images.upload_for_json(Method::POST, &path, body_stream(body)).await;
    let stored = stored.map_err(|err| internal("store a layer", &err))?;
    progress.lock().layers.push(stored);
    Ok(())
}

async fn record_steps(State(state): State<Arc<ApiState>>, Json(steps): Json<usize>) -> Result<(), Failure> {
    let mut progress = state.stage_job()?.progress.lock();
    let layers = progress.layers.clone();
    progress.steps.insert(steps, layers);
    Ok(())
}

async fn put_outputs(State(state): State<Arc<ApiState>>, body: Body) -> Result<(), Failure> {
    let stage_job = state.stage_job()?;
    let received = receive(&stage_job.files.join(stage_job.number.to_string()), body).await;
    received.map_err(|err| internal("receive files", &err).into())
}

async fn get_outputs(
    State(state): State<Arc<ApiState>>,
    extract::Path(stage): extract::Path<usize>,
) -> Result<Response, Failure> {
    let file = tokio::fs::File::open(state.stage_job()?.files.join(stage.to_string())).await;
    let file = file.map_err(|err| internal("read an earlier stage's outputs", &err))?;
    Ok(Body::from_stream(ReaderStream::with_capacity(file, 256 << 10)).into_response())
}

/// Fetches a repository for `ADD`, with the same SSH key as submodules.
async fn get_repository(
    State(state): State<Arc<ApiState>>,
    extract::Query(repository): extract::Query<Repository>,
) -> Result<Response, Failure> {
    state.stage_job()?;
    let broken = |err: io::Error| internal("store a fetched repository", &err);
    let dir = tempfile::tempdir().map_err(broken)?;
    let fetched =
        export_commit::fetch_added(&repository, dir.path(), state.config.remote_access(Some(&state.order.app_id)))
            .await;
    let tar = fetched.map_err(|err| ApiError::validation("", &flynn_types::error::with_causes(&err)))?;
    let file = tokio::fs::File::open(tar).await.map_err(broken)?;
    Ok(Body::from_stream(ReaderStream::with_capacity(file, 256 << 10)).into_response())
}

/// Sends a response that stays open until the build is cancelled or finished.
async fn alive(State(state): State<Arc<ApiState>>) -> Body {
    let closed = state.closed.clone().cancelled_owned();
    Body::from_stream(futures_util::stream::once(closed).map(|()| Ok::<_, io::Error>(Bytes::new())))
}

fn internal(operation: &str, err: &(dyn std::error::Error + 'static)) -> ApiError {
    ApiError::internal(format!("cannot {operation}: {}", flynn_types::error::with_causes(err)))
}

/// Returns the URL template from which hosts download slug layers.
pub(crate) fn layer_url(blobstore: &Blobstore) -> String {
    // Appended afterwards, so that the braces are not escaped.
    format!("{}/{{id}}.squashfs", blobstore.url(LAYERS))
}
