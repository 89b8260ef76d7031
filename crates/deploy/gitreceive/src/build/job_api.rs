//! A build: its job, and what that asks for (`flynn_types::build`).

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
use crate::git::archive;

/// Where layers of slugs are.
const LAYERS: &str = "/slugs/layers";

/// Listens for the job of one build, until it is dropped.
pub(crate) struct BuildJobApi {
    /// With a secret that only the job gets.
    pub(crate) url: String,
    work: Arc<ApiState>,
    _open: DropGuard,
    _serving: AbortOnDropHandle<io::Result<()>>,
}

/// What a job gets that builds a part of a Dockerfile.
pub(crate) struct StageJob {
    pub(crate) order: Order,
    /// Of the part.
    pub(crate) number: usize,
    /// Where the files are that parts give to later ones.
    pub(crate) files: PathBuf,
    pub(crate) progress: Arc<Mutex<Progress>>,
}

/// How far the job of a part has come.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// Of its file system, bottom first, with those that it has made.
    pub(crate) layers: Vec<ImageLayer>,
    /// The layers after this many steps, where it has made one.
    pub(crate) steps: BTreeMap<usize, Vec<ImageLayer>>,
}

struct ApiState {
    order: BuildOrder,
    container: Option<StageJob>,
    /// A tar.
    source: PathBuf,
    /// That the slug may have: those of the order, and what the job has sent.
    layers: Mutex<Vec<ImageLayer>>,
    config: Config,
    closed: CancellationToken,
    result: Mutex<Option<BuildResult>>,
}

impl BuildJobApi {
    pub(crate) async fn open(
        config: &Config,
        order: BuildOrder,
        container: Option<StageJob>,
        source: &Path,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 0)).await?;
        let address = SocketAddr::new(config.ip, listener.local_addr()?.port());
        let closed = CancellationToken::new();
        let work = Arc::new(ApiState {
            layers: Mutex::new(order.layers.clone()),
            order,
            container,
            source: source.to_owned(),
            config: config.clone(),
            closed: closed.clone(),
            result: Mutex::default(),
        });
        let secret = format!("/{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple());
        let api = Router::new()
            .route("/order", get(order_of))
            .route("/source", get(source_of))
            .route("/cache", get(cache).put(keep))
            .route("/layer/{id}", put(add_layer))
            .route("/result", post(finish))
            .route("/alive", get(alive))
            .route("/dockerfile", get(container_of))
            .route("/image-layer/{id}", put(add_image_layer))
            .route("/files", put(give))
            .route("/files/{part}", get(given))
            .route("/steps", post(done))
            .route("/repository", get(repository))
            .layer(DefaultBodyLimit::disable())
            .with_state(Arc::clone(&work));
        let router = Router::new().nest(&secret, api);
        let serving = flynn_http::serve(listener, router, closed.clone(), ServerOptions::default());
        let serving = AbortOnDropHandle::new(tokio::spawn(serving));
        Ok(Self { url: format!("http://{address}{secret}"), work, _open: closed.drop_guard(), _serving: serving })
    }

    /// What the job made, once it said so.
    pub(crate) fn result(&self) -> Option<BuildResult> {
        self.work.result.lock().take()
    }
}

async fn order_of(State(work): State<Arc<ApiState>>) -> axum::Json<BuildOrder> {
    axum::Json(work.order.clone())
}

async fn source_of(State(work): State<Arc<ApiState>>) -> Result<Response, Failure> {
    let file = tokio::fs::File::open(&work.source).await.map_err(|err| internal("read the source", &err))?;
    Ok(Body::from_stream(ReaderStream::with_capacity(file, 256 << 10)).into_response())
}

/// Where the blob store has what builds of an app keep.
fn cache_of(app_id: &str) -> String {
    format!("/{app_id}-cache.tgz")
}

async fn cache(State(work): State<Arc<ApiState>>) -> Result<Response, Failure> {
    let found = work.config.blobstore.get(&cache_of(&work.order.app_id)).await;
    match found.map_err(|err| internal("fetch the cache", &err))? {
        Some(file) => Ok(Body::from_stream(file.bytes).into_response()),
        None => Err(ApiError::object_not_found("nothing is kept").into()),
    }
}

async fn keep(State(work): State<Arc<ApiState>>, body: Body) -> Result<(), Failure> {
    let kept = work.config.blobstore.put_stream(&cache_of(&work.order.app_id), pieces(body)).await;
    kept.map_err(|err| internal("store the cache", &err).into())
}

fn pieces(body: Body) -> impl Stream<Item = io::Result<Bytes>> + Send {
    body.into_data_stream().map_err(io::Error::other)
}

async fn add_layer(
    State(work): State<Arc<ApiState>>,
    extract::Path(id): extract::Path<String>,
    extract::Query(about): extract::Query<NewLayer>,
    body: Body,
) -> Result<axum::Json<ImageLayer>, Failure> {
    let whole = checked(pieces(body), id.clone(), about.length);
    let stored = work.config.blobstore.put_stream(&format!("{LAYERS}/{id}.squashfs"), whole).await;
    stored.map_err(|err| {
        let failure = internal("store a layer", &err);
        if err.is_retryable() { failure.retryable() } else { failure }
    })?;
    let layer = ImageLayer {
        kind: LAYER_TYPE.into(),
        length: i64::try_from(about.length).unwrap_or(i64::MAX),
        hashes: [("sha512_256".to_owned(), id.clone())].into(),
        meta: (!about.folder.is_empty()).then(|| (FOLDER.to_owned(), about.folder)).into_iter().collect(),
        id,
    };
    work.layers.lock().push(layer.clone());
    Ok(axum::Json(layer))
}

/// Passes bytes on. When they are not those of this digest and length, an error ends them, and nothing is stored.
fn checked(
    pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    id: String,
    length: u64,
) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
    let begin = (Box::pin(pieces), Context::new(&SHA512_256), 0, id);
    futures_util::stream::try_unfold(begin, move |(mut pieces, mut digest, seen, id)| async move {
        if let Some(piece) = pieces.next().await.transpose()? {
            digest.update(&piece);
            let seen = seen + piece.len() as u64;
            return Ok(Some((piece, (pieces, digest, seen, id))));
        }
        let is_whole = seen == length && hex::encode(digest.finish()) == id;
        if is_whole { Ok(None) } else { Err(io::Error::other(format!("it is not the layer {id}"))) }
    })
}

async fn receive(path: &Path, body: Body) -> io::Result<()> {
    let (mut file, mut body) = (tokio::fs::File::create(path).await?, std::pin::pin!(pieces(body)));
    while let Some(piece) = body.next().await.transpose()? {
        file.write_all(&piece).await?;
    }
    file.flush().await
}

/// The layers are those that the receiver knows, whatever the job says of them.
async fn finish(State(work): State<Arc<ApiState>>, Json(mut result): Json<BuildResult>) -> Result<(), Failure> {
    let known = work.layers.lock().clone();
    for layer in &mut result.layers {
        let same = known.iter().find(|known| known.id == layer.id);
        layer.clone_from(same.ok_or_else(|| ApiError::validation("layers", "must have been sent before"))?);
    }
    *work.result.lock() = Some(result);
    Ok(())
}

impl ApiState {
    fn container(&self) -> Result<&StageJob, ApiError> {
        self.container.as_ref().ok_or_else(|| ApiError::object_not_found("this build has no Dockerfile"))
    }
}

async fn container_of(State(work): State<Arc<ApiState>>) -> Result<axum::Json<Order>, Failure> {
    Ok(axum::Json(work.container()?.order.clone()))
}

/// Passes a tar on, which becomes a layer like those of images that people send.
async fn add_image_layer(
    State(work): State<Arc<ApiState>>,
    extract::Path(id): extract::Path<String>,
    body: Body,
) -> Result<(), Failure> {
    let progress = &work.container()?.progress;
    let path = format!("/layer/{}", flynn_http::path_segment(&id));
    let stored = work.config.images.upload_for_json(Method::POST, &path, pieces(body)).await;
    let stored = stored.map_err(|err| internal("store a layer", &err))?;
    progress.lock().layers.push(stored);
    Ok(())
}

async fn done(State(work): State<Arc<ApiState>>, Json(steps): Json<usize>) -> Result<(), Failure> {
    let mut progress = work.container()?.progress.lock();
    let layers = progress.layers.clone();
    progress.steps.insert(steps, layers);
    Ok(())
}

async fn give(State(work): State<Arc<ApiState>>, body: Body) -> Result<(), Failure> {
    let container = work.container()?;
    let received = receive(&container.files.join(container.number.to_string()), body).await;
    received.map_err(|err| internal("receive files", &err).into())
}

async fn given(
    State(work): State<Arc<ApiState>>,
    extract::Path(part): extract::Path<usize>,
) -> Result<Response, Failure> {
    let file = tokio::fs::File::open(work.container()?.files.join(part.to_string())).await;
    let file = file.map_err(|err| internal("read what an earlier stage gave", &err))?;
    Ok(Body::from_stream(ReaderStream::with_capacity(file, 256 << 10)).into_response())
}

/// Fetches with the keys that submodules are fetched with.
async fn repository(
    State(work): State<Arc<ApiState>>,
    extract::Query(wanted): extract::Query<Repository>,
) -> Result<Response, Failure> {
    work.container()?;
    let broken = |err: io::Error| internal("keep a repository", &err);
    let folder = tempfile::tempdir().map_err(broken)?;
    let fetched = archive::fetch_added(&wanted, folder.path(), work.config.ssh()).await;
    let tar = fetched.map_err(|err| ApiError::validation("", &flynn_types::error::with_causes(&err)))?;
    let file = tokio::fs::File::open(tar).await.map_err(broken)?;
    Ok(Body::from_stream(ReaderStream::with_capacity(file, 256 << 10)).into_response())
}

/// An answer that ends when nobody waits for the build any more.
async fn alive(State(work): State<Arc<ApiState>>) -> Body {
    let closed = work.closed.clone().cancelled_owned();
    Body::from_stream(futures_util::stream::once(closed).map(|()| Ok::<_, io::Error>(Bytes::new())))
}

fn internal(what: &str, err: &(dyn std::error::Error + 'static)) -> ApiError {
    ApiError::internal(format!("cannot {what}: {}", flynn_types::error::with_causes(err)))
}

/// The address of a layer for hosts.
pub(crate) fn layer_url(blobstore: &Blobstore) -> String {
    // The braces stay as they are.
    format!("{}/{{id}}.squashfs", blobstore.url(LAYERS))
}
