//! The HTTP server: authenticates requests and routes them to git or the builds API.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use flynn_http::{ClientError, ServerOptions};
use flynn_project_types::receiver::FETCH_PATH;
use flynn_types::access::WithAuthor;
use flynn_types::controller::{App, check_app_name};
use flynn_types::error::ApiError;
use flynn_types::id::AppId;
use flynn_types::source::{QUEUE_HINT_PATH, RECEIVER_GRACE_PERIOD};
use flynn_types::status::Status;
use http::{HeaderValue, Method, StatusCode, header};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::access::{AccessCheck, Author, Purpose};
use crate::builds_api;
use crate::config::Config;
use crate::git::http_backend::{self, GitRequest, Push};
use crate::git::push_lock::{Peers, PushLocks};
use crate::git::repository_store::RepositoryStore;
use crate::queue;

/// Git shows these to the user.
const INTERNAL_ERROR: &str =
    "Internal server error: the controller or the blob store does not answer. The app is unchanged. Push again.";
const BUSY: &str = "Another push to this app is being built or deployed. Push again when it is done.";

/// The server's settings.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The controller's URL. Requests to it carry the client's credentials.
    pub controller: String,
    /// For rebuilds, which run in this process instead of the hook.
    pub receiver: Config,
    /// Other instances of this service, if there may be any.
    pub peers: Option<Peers>,
    /// The limit of one push's pack.
    pub max_push_bytes: u64,
    /// For copies of repositories.
    pub work_dir: PathBuf,
    /// The binary to install as git's `pre-receive` hook.
    pub program: PathBuf,
    /// Shown in the status.
    pub version: String,
}

/// Why the server failed.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("install the hook of git in {0}")]
    Hook(PathBuf, #[source] std::io::Error),
    #[error("serve git")]
    Serve(#[from] std::io::Error),
}

struct Shared {
    controller: String,
    receiver: Config,
    repositories: Arc<RepositoryStore>,
    hooks: PathBuf,
    push_locks: PushLocks,
    max_push_bytes: u64,
    version: String,
}

/// Serves until `shutdown` is cancelled.
pub async fn serve(config: ServerConfig, listener: TcpListener, shutdown: CancellationToken) -> Result<(), ServeError> {
    let hooks = config.work_dir.join("hooks");
    install_hook(&hooks, &config.program).map_err(|err| ServeError::Hook(hooks.clone(), err))?;
    info!(address = %listener.local_addr()?, "listening");
    let repositories = Arc::new(RepositoryStore::new(config.receiver.blobstore.clone(), config.work_dir));
    let store = Arc::clone(&repositories);
    let _evicting = AbortOnDropHandle::new(tokio::spawn(async move { store.evict_periodically().await }));
    let shared = Shared {
        controller: config.controller,
        repositories,
        receiver: config.receiver,
        hooks,
        push_locks: PushLocks::new(config.peers),
        max_push_bytes: config.max_push_bytes,
        version: config.version,
    };

    let push_locks = shared.push_locks.clone();
    let hint = Arc::new(Notify::new());
    let building =
        queue::serve(shared.receiver.clone(), shared.push_locks.clone(), Arc::clone(&hint), shutdown.clone());
    let building = AbortOnDropHandle::new(tokio::spawn(building));

    let router = Router::new()
        .route("/.well-known/status", get(status))
        .route(QUEUE_HINT_PATH, post(move || async move { hint.notify_one() }))
        .route(FETCH_PATH, post(project_files))
        .fallback(handle)
        .with_state(Arc::new(shared));
    let options = ServerOptions { grace: RECEIVER_GRACE_PERIOD, log_requests: true, ..ServerOptions::default() };
    flynn_http::serve(listener, router, shutdown, options).await?;

    // A deployment whose client has left has no connection, but still holds its lock.
    let finishing = async { tokio::join!(building, push_locks.wait_until_all_released()) };
    let _ = tokio::time::timeout(RECEIVER_GRACE_PERIOD, finishing).await; // the controller notices a lost build
    Ok(())
}

/// Links `program` as the `pre-receive` hook.
fn install_hook(hooks: &std::path::Path, program: &std::path::Path) -> std::io::Result<()> {
    std::fs::create_dir_all(hooks)?;
    let link = hooks.join("pre-receive");
    match std::fs::remove_file(&link) {
        Err(err) if err.kind() != std::io::ErrorKind::NotFound => Err(err),
        _ => std::os::unix::fs::symlink(program, link),
    }
}

async fn status(State(shared): State<Arc<Shared>>) -> Response {
    flynn_http::status(&Status::healthy(&shared.version))
}

/// This path is as public as the repositories, so the controller has to confirm the caller's key.
async fn project_files(State(shared): State<Arc<Shared>>, request: Request) -> Result<Response, flynn_http::Failure> {
    let key = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let controller = flynn_http::Client::new(&shared.controller).with_authorization(key);
    if controller.send(Method::POST, "/project-fetches").await.is_err() {
        return Ok(Rejection::Unauthorized.response());
    }

    let flynn_http::Json(fetch) = flynn_http::Json::read(request).await?;
    let fetched = queue::project_files::fetch(&shared.receiver, fetch).await;
    let fetched = fetched.map_err(|err| ApiError::validation("", &flynn_types::error::with_causes(&err)))?;
    Ok(axum::Json(fetched).into_response())
}

/// Why a request is rejected.
enum Rejection {
    /// With the explanation of the controller, which git shows.
    NoRight(String),
    Unauthorized,
    Forbidden,
    UnknownApp,
    /// An unknown build, or git's "dumb" protocol, which is unsupported.
    NotFound,
    Internal,
}

impl Rejection {
    fn response(self) -> Response {
        let (status, text) = match &self {
            Self::NoRight(reason) => (StatusCode::FORBIDDEN, reason.as_str()),
            Self::Unauthorized => (StatusCode::UNAUTHORIZED, "Authentication required"),
            Self::Forbidden => (StatusCode::FORBIDDEN, "Forbidden"),
            Self::UnknownApp => (StatusCode::NOT_FOUND, "unknown app"),
            Self::NotFound => (StatusCode::NOT_FOUND, "Not Found"),
            Self::Internal => (StatusCode::INTERNAL_SERVER_ERROR, INTERNAL_ERROR),
        };
        let mut response = (status, format!("{text}\n")).into_response();
        if matches!(self, Self::Unauthorized) {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Basic"));
        }
        response
    }
}

async fn handle(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    match dispatch(&shared, request).await {
        Ok(mut response) => {
            response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
            response
        }
        Err(refused) => refused.response(),
    }
}

async fn dispatch(shared: &Arc<Shared>, request: Request) -> Result<Response, Rejection> {
    let (parts, body) = request.into_parts();
    let (name, path) = parts.uri.path().trim_start_matches('/').split_once('/').unwrap_or_default();
    let name = name.strip_suffix(".git").unwrap_or(name);
    let query = parts.uri.query().unwrap_or_default().to_owned();
    let service = url::form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == "service");
    let service = service.map(|(_, service)| service.into_owned());
    let purpose = match (&parts.method, path, service.as_deref()) {
        (&Method::POST, "git-receive-pack" | "builds", _) | (_, "info/refs", Some("git-receive-pack")) => Purpose::Push,
        (_, "git-upload-pack" | "info/refs", _) => Purpose::Clone,
        _ => Purpose::ReadBuilds,
    };
    let access = AccessCheck::new(&shared.controller, &parts.headers, purpose).ok_or(Rejection::Unauthorized)?;
    let app = authorize(&access, name).await?;

    let endpoint = match (&parts.method, path, service.as_deref()) {
        _ if check_app_name(name).is_err() => return Err(Rejection::Forbidden),
        (&Method::GET, "info/refs", Some("git-receive-pack" | "git-upload-pack")) => Endpoint::Git("/info/refs"),
        (&Method::GET, "info/refs", _) => return Err(Rejection::NotFound),
        (&Method::POST, "git-upload-pack", _) => Endpoint::Git("/git-upload-pack"),
        (&Method::POST, "git-receive-pack", _) => Endpoint::Git("/git-receive-pack"),
        (&Method::GET | &Method::POST, "builds", _) => Endpoint::Builds(""),
        (&Method::GET, path, _) if path.starts_with("builds/") => Endpoint::Builds(&path["builds/".len()..]),
        _ => return Err(Rejection::Forbidden),
    };
    let WithAuthor { object: app, author } = app.ok_or(Rejection::UnknownApp)?;
    let author = Author { name: author, address: access.address.clone() };
    let (path, pushes) = match endpoint {
        Endpoint::Git(path) => (path, path == "/git-receive-pack"),
        Endpoint::Builds(id) => {
            return Ok(access.guard(app.id.clone(), builds(shared, app, &author, parts.method, id).await?));
        }
    };
    let internal = |err: &(dyn std::error::Error + 'static)| {
        let reason = flynn_types::error::with_causes(err);
        warn!(app_id = app.id, reason, "cannot serve a git request");
        Rejection::Internal
    };
    // Lock first, so that the repository includes the previous push.
    let push_lock = if pushes {
        Some(shared.push_locks.acquire(&AppId::new(&app.id)).await.ok_or_else(|| BUSY.to_owned()))
    } else {
        None
    };
    let copy = shared.repositories.open(&AppId::new(&app.id)).await.map_err(|err| internal(&err))?;
    let push = push_lock.map(|push_lock| {
        let repositories = Arc::clone(&shared.repositories);
        let hooks = shared.hooks.clone();
        Push { app_id: AppId::new(&app.id), author, repositories, hooks, push_lock, max_bytes: shared.max_push_bytes }
    });
    let request = GitRequest { method: parts.method, path, query, headers: parts.headers, body };
    let response = http_backend::handle(copy, request, push).await.map_err(|err| internal(&err))?;
    Ok(access.guard(app.id, response))
}

/// The endpoints of a repository.
enum Endpoint<'a> {
    Git(&'static str),
    /// A build's id, or empty for all builds.
    Builds(&'a str),
}

async fn builds(shared: &Shared, app: App, author: &Author, method: Method, id: &str) -> Result<Response, Rejection> {
    let failed = |err: &(dyn std::error::Error + 'static)| {
        warn!(reason = flynn_types::error::with_causes(err), "cannot serve a builds request");
        Rejection::Internal
    };
    if method == Method::POST {
        let Some(push_lock) = shared.push_locks.acquire(&AppId::new(&app.id)).await else {
            return Ok((StatusCode::CONFLICT, BUSY).into_response());
        };
        let copy = shared.repositories.open(&AppId::new(&app.id)).await.map_err(|err| failed(&err))?;
        return Ok(builds_api::rebuild(author.sign(shared.receiver.clone()), app, copy, push_lock));
    }
    if id.is_empty() {
        return builds_api::list(&shared.receiver, &app).await.map_err(|err| failed(&err));
    }
    builds_api::log(&shared.receiver, &app, id).await.map_err(|err| failed(&err))?.ok_or(Rejection::NotFound)
}

/// Looks up the app with the client's credentials, which may be read-only or limited to one app.
async fn authorize(access: &AccessCheck, name: &str) -> Result<Option<WithAuthor<App>>, Rejection> {
    match access.ask(name).await {
        Ok(app) => Ok(Some(app)),
        Err(ClientError::Status { status: 403, error }) if access.is_revocable => {
            Err(Rejection::NoRight(error.message))
        }
        Err(err) if matches!(err.status(), Some(401 | 403)) => Err(Rejection::Unauthorized),
        Err(err) if err.status().is_some_and(|status| status < 500) => Ok(None),
        Err(err) => {
            warn!(%err, "cannot ask the controller for an app");
            Err(Rejection::Internal)
        }
    }
}
