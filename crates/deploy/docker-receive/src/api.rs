//! The HTTP API.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, Query, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use flynn_blobstore_client::Blobstore;
use flynn_build_env::BuildEnv;
use flynn_http::{Authorization, ClientError, Failure};
use flynn_http::{Client, Egress, Json, MAX_BODY, ServerOptions, not_found, with_text_fallbacks};
use flynn_identity::{Allow, Endpoints, Identities, Rule};
use flynn_oci::Login;
use flynn_types::access::TOKEN_PREFIX;
use flynn_types::build::BUILD_ENV_APP;
use flynn_types::controller::Release;
use flynn_types::error::{ApiError, ErrorCode};
use flynn_types::id::AppId;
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

/// Lets uploads in progress finish when the service is replaced.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(300);
const FORWARDED_FOR: &str = "x-forwarded-for";

/// The service's settings.
#[derive(Clone, Debug)]
pub struct Config {
    pub blobstore: Blobstore,
    /// Address of the controller.
    pub controller: String,
    /// The limit of an uncompressed layer.
    pub max_layer_bytes: u64,
    /// For temporary files. Needs twice the size of the largest layer.
    pub work_dir: PathBuf,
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
/// Fails if the listener fails.
pub async fn serve(config: Config, listener: TcpListener, shutdown: CancellationToken) -> io::Result<()> {
    info!(address = %listener.local_addr()?, "listening");
    let layers = Layers::new(config.blobstore.clone(), config.work_dir.clone(), config.max_layer_bytes);
    let shared = Arc::new(Shared { controller: Client::new(&config.controller), layers, config });
    let [open, guarded] = endpoints().map(|it| it.into_routes(Arc::clone(&shared), Identities::new(None)));
    let router = with_text_fallbacks(guarded).layer(middleware::from_fn_with_state(shared, authorize)).merge(open);
    let options = ServerOptions { grace: SHUTDOWN_GRACE_PERIOD, ..ServerOptions::default() };
    flynn_http::serve(listener, router, shutdown, options).await
}

/// Returns the open endpoints, and those that need credentials of the controller.
fn endpoints() -> [Endpoints<Arc<Shared>>; 2] {
    let open = Endpoints::default().route(Method::GET, "/.well-known/status", Allow::Anyone, status);
    let guarded = Endpoints::default()
        .route(Method::GET, "/layer/{id}", Allow::KeyHolders, find)
        .route(Method::POST, "/layer/{id}", Allow::KeyHolders, receive)
        .route(Method::POST, "/artifact", Allow::KeyHolders, create)
        .route(Method::POST, "/fetch", Allow::KeyHolders, fetch_image);
    [open, guarded]
}

/// Returns the endpoints with their callers.
pub fn rules() -> Vec<Rule> {
    endpoints().into_iter().flat_map(Endpoints::into_rules).collect()
}

async fn status(State(shared): State<Arc<Shared>>) -> Response {
    flynn_http::status(&Status::healthy(&shared.config.version))
}

impl Shared {
    /// Returns a controller client with the request's credentials.
    fn controller(&self, request: &http::HeaderMap) -> Result<Client, Error> {
        let credentials = request.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let address = request.get(FORWARDED_FOR).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let controller = self.controller.clone().with_headers([(&FORWARDED_FOR.to_owned(), &address.to_owned())]);
        Ok(controller.with_authorization(credentials.ok_or(Error::Unauthorized)?))
    }
}

/// Admits every client that may deploy to some app.
async fn authorize(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Result<Response, Error> {
    let controller = shared.controller(request.headers())?;
    let is_issued = matches!(Authorization::of(request.headers()),
        Some(Authorization::Bearer(secret) | Authorization::Basic { password: secret, .. }) if secret.contains(TOKEN_PREFIX));

    // A fetch reaches other servers from inside the cluster. Only builds need it.
    if is_issued && request.uri().path() == "/fetch" {
        let refusal = ApiError::new(ErrorCode::Forbidden, "fetching an image requires a cluster key");
        return Ok(Failure(refusal).into_response());
    }
    // A controller of an earlier version responds with 404 to the credentials that it accepts.
    match controller.get_text("/upload-permission").await {
        Err(ClientError::Status { status: 403, error }) if is_issued => Ok(Failure(error).into_response()),
        Err(err) if matches!(err.status(), Some(401 | 403)) => Err(Error::Unauthorized),
        Err(err) if !err.is_not_found() => Err(Error::request("check the credentials with the controller")(err)),
        _ => Ok(next.run(request).await),
    }
}

async fn find(State(shared): State<Arc<Shared>>, Path(id): Path<String>) -> Result<Response, Error> {
    // The Go client recognizes a missing layer only by a 404 without JSON.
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
    // A separate task finishes the layer even if the client disconnects, so that the next client finds it complete.
    let receiving = tokio::spawn(async move { shared.layers.receive(&id, body).await });
    let stored = receiving.await.map_err(|_| Error::ShuttingDown)??;
    Ok(axum::Json(stored.layer))
}

#[derive(Deserialize)]
struct FetchParams {
    /// An image reference, as in a Dockerfile's `FROM`.
    image: String,
    /// The app whose network rules hold for the download.
    app: Option<String>,
}

/// Pulls a base image from a registry. The body is the registry login, or null.
async fn fetch_image(
    State(shared): State<Arc<Shared>>,
    Query(params): Query<FetchParams>,
    headers: http::HeaderMap,
    axum::Json(login): axum::Json<Option<Login>>,
) -> Result<axum::Json<flynn_dockerfile::Image>, Error> {
    let path = format!("/apps/{BUILD_ENV_APP}/release");
    let mut egress = match shared.controller(&headers)?.get_json::<Release>(&path).await {
        Ok(release) => BuildEnv::from_prefixed(release.env).egress(),
        Err(err) if err.is_not_found() => Egress::default(),
        Err(err) => return Err(Error::request("read the cluster's build settings")(err)),
    };
    if let Some(app) = &params.app {
        egress = flynn_controller_client::Client::authorized(shared.controller(&headers)?).confine(egress, app);
    }

    // A separate task, for the same reason as in `receive`.
    let fetching = tokio::spawn(async move { fetch::fetch(&params.image, login, &egress, &shared.layers).await });
    Ok(axum::Json(fetching.await.map_err(|_| Error::ShuttingDown)??))
}

#[derive(Deserialize)]
pub(crate) struct ArtifactParams {
    /// The image's `USER`. Older clients omit it, and their images run as root.
    pub(crate) user: Option<String>,
    /// Marks the image as used only by this app's builds.
    pub(crate) builds_of: Option<AppId>,
}

async fn create(
    State(shared): State<Arc<Shared>>,
    Query(options): Query<ArtifactParams>,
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
