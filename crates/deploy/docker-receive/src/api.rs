//! The HTTP API.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Query, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use flynn_blobstore_client::Blobstore;
use flynn_http::{Client, Json, MAX_BODY, ServerOptions, not_found, with_text_fallbacks};
use flynn_oci::Login;
use flynn_types::image::{Artifact, ImageLayer, ImageManifest};
use flynn_types::status::Status;
use futures_util::TryStreamExt as _;
use http::{Method, header};
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::error::Error;
use crate::layers::Layers;
use crate::{fetch, image};

/// For uploads that are under way when the service is replaced.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(300);
/// No artifact has it: whoever may ask for it gets "not found".
const NO_ARTIFACT: &str = "/artifacts/00000000-0000-0000-0000-000000000000";

/// What the service is told.
#[derive(Clone, Debug)]
pub struct Config {
    pub blobstore: Blobstore,
    /// Address of the controller.
    pub controller: String,
    /// For layers on their way: needs twice the space of the longest.
    pub folder: PathBuf,
    /// Shown in the status.
    pub version: String,
}

struct Shared {
    config: Config,
    controller: Client,
    layers: Layers,
}

/// Serves until `shutdown` is cancelled.
///
/// # Errors
/// Nobody can connect.
pub async fn serve(config: Config, listener: TcpListener, shutdown: CancellationToken) -> io::Result<()> {
    info!(address = %listener.local_addr()?, "listening");
    let layers = Layers::new(config.blobstore.clone(), config.folder.clone());
    let shared = Arc::new(Shared { controller: Client::new(&config.controller), layers, config });
    let router = Router::new()
        .route("/layer/{id}", get(find).post(receive))
        .route("/artifact", post(create))
        .route("/fetch", post(fetch_image));
    let router = with_text_fallbacks(router)
        .layer(middleware::from_fn_with_state(Arc::clone(&shared), authorize))
        .route("/.well-known/status", get(status))
        .with_state(shared);
    let options = ServerOptions { grace: SHUTDOWN_GRACE_PERIOD, ..ServerOptions::default() };
    flynn_http::serve(listener, router, shutdown, options).await
}

async fn status(State(shared): State<Arc<Shared>>) -> Response {
    flynn_http::status(&Status::healthy(&shared.config.version))
}

impl Shared {
    /// The controller, with what a client showed us.
    fn controller(&self, request: &http::HeaderMap) -> Result<Client, Error> {
        let shown = request.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        Ok(self.controller.clone().with_authorization(shown.ok_or(Error::Unauthorized)?))
    }
}

/// Whoever may use the controller may send images.
async fn authorize(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Result<Response, Error> {
    match shared.controller(request.headers())?.get_text(NO_ARTIFACT).await {
        Err(err) if matches!(err.status(), Some(401 | 403)) => Err(Error::Unauthorized),
        Err(err) if !err.is_not_found() => Err(Error::request("ask the controller who this is")(err)),
        _ => Ok(next.run(request).await),
    }
}

async fn find(State(shared): State<Arc<Shared>>, Path(id): Path<String>) -> Result<Response, Error> {
    // Go's client takes only a 404 without JSON for "not there".
    match shared.layers.find(&id).await? {
        Some(stored) => Ok(axum::Json(stored.layer).into_response()),
        None => Ok(not_found().await.into_response()),
    }
}

async fn receive(
    State(shared): State<Arc<Shared>>,
    Path(id): Path<String>,
    body: Body,
) -> Result<axum::Json<ImageLayer>, Error> {
    let body = body.into_data_stream().map_err(io::Error::other);
    // In a task of its own: a client that leaves must not leave half a layer behind, and the next one finds it whole.
    let receiving = tokio::spawn(async move { shared.layers.receive(&id, body).await });
    let stored = receiving.await.map_err(|_| Error::Ending)??;
    Ok(axum::Json(stored.layer))
}

#[derive(Deserialize)]
struct FetchParams {
    /// Its name, as `FROM` of a Dockerfile has it.
    image: String,
}

/// Takes an image of a registry in, for builds on top of it. The body is the login for it, or null.
async fn fetch_image(
    State(shared): State<Arc<Shared>>,
    Query(wanted): Query<FetchParams>,
    axum::Json(login): axum::Json<Option<Login>>,
) -> Result<axum::Json<flynn_dockerfile::Image>, Error> {
    // In a task of its own, as above.
    let fetching = tokio::spawn(async move { fetch::fetch(&wanted.image, login, &shared.layers).await });
    Ok(axum::Json(fetching.await.map_err(|_| Error::Ending)??))
}

#[derive(Deserialize)]
pub(crate) struct Options {
    /// What the image's `USER` says. Older clients do not, and their images run as root.
    pub(crate) user: Option<String>,
    /// The id of an app whose builds alone need the image.
    pub(crate) builds_of: Option<String>,
}

async fn create(
    State(shared): State<Arc<Shared>>,
    Query(options): Query<Options>,
    request: Request,
) -> Result<Response, Error> {
    let controller = shared.controller(request.headers())?;
    let manifest: ImageManifest = match Json::read_untyped(request, MAX_BODY).await {
        Ok(Json(manifest)) => manifest,
        Err(failure) => return Ok(failure.into_response()),
    };
    let artifact = image::store(manifest, &options, &shared.layers, &shared.config.blobstore).await?;
    let created = controller.send_json::<_, Artifact>(Method::POST, "/artifacts", &artifact).await;
    Ok(axum::Json(created.map_err(Error::request("create the image's artifact"))?).into_response())
}
