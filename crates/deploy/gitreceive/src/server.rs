//! Git over HTTP.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use flynn_http::{Client, ServerOptions, path_segment};
use flynn_types::controller::{App, check_app_name};
use flynn_types::status::Status;
use http::{HeaderValue, Method, StatusCode, header};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::builds_api;
use crate::config::Config;
use crate::git::http_backend::{self, GitRequest, Push};
use crate::git::push_lock::{Peers, PushLocks};
use crate::git::repositories::Repositories;

/// How long requests may go on at the end: a deployment that has begun shall end.
const SHUTDOWN_GRACE_PERIOD: std::time::Duration = std::time::Duration::from_secs(300);
/// Git shows this to whoever pushes.
const BROKEN: &str =
    "Internal server error: the controller or the blob store does not answer. The app goes on as it is. Push again.";
const BUSY: &str = "Another push to this app is being built or deployed. Push again when it is done.";

/// What the server is told.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// URL of the controller. It is asked with the credentials of whoever pushes.
    pub controller: String,
    /// For builds that are no pushes.
    pub receiver: Config,
    /// Other instances of this service, if there may be any.
    pub peers: Option<Peers>,
    /// For copies of repositories.
    pub folder: PathBuf,
    /// The program that becomes git's hook, by the name `pre-receive`.
    pub program: PathBuf,
    /// Shown in the status.
    pub version: String,
}

/// Why there is no server.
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
    repositories: Arc<Repositories>,
    hooks: PathBuf,
    turns: PushLocks,
    version: String,
}

/// Serves until `shutdown` is cancelled.
pub async fn serve(config: ServerConfig, listener: TcpListener, shutdown: CancellationToken) -> Result<(), ServeError> {
    let hooks = config.folder.join("hooks");
    install(&hooks, &config.program).map_err(|err| ServeError::Hook(hooks.clone(), err))?;
    info!(address = %listener.local_addr()?, "listening");
    let repositories = Arc::new(Repositories::new(config.receiver.blobstore.clone(), config.folder));
    let kept = Arc::clone(&repositories);
    let _evicting = AbortOnDropHandle::new(tokio::spawn(async move { kept.evict().await }));
    let shared = Shared {
        controller: config.controller,
        repositories,
        receiver: config.receiver,
        hooks,
        turns: PushLocks::new(config.peers),
        version: config.version,
    };
    let router = Router::new().route("/.well-known/status", get(status)).fallback(answer).with_state(Arc::new(shared));
    let options = ServerOptions { grace: SHUTDOWN_GRACE_PERIOD, log_requests: true, ..ServerOptions::default() };
    Ok(flynn_http::serve(listener, router, shutdown, options).await?)
}

/// Git takes a program of this name.
fn install(hooks: &std::path::Path, program: &std::path::Path) -> std::io::Result<()> {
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

/// Why a request is not answered by git.
#[derive(Clone, Copy)]
enum Refused {
    Unauthorized,
    Forbidden,
    UnknownApp,
    /// Older clients, which fetch files one by one.
    Dumb,
    Broken,
}

impl Refused {
    fn response(self) -> Response {
        let (status, text) = match self {
            Self::Unauthorized => (StatusCode::UNAUTHORIZED, "Authentication required"),
            Self::Forbidden => (StatusCode::FORBIDDEN, "Forbidden"),
            Self::UnknownApp => (StatusCode::NOT_FOUND, "unknown app"),
            Self::Dumb => (StatusCode::NOT_FOUND, "Not Found"),
            Self::Broken => (StatusCode::INTERNAL_SERVER_ERROR, BROKEN),
        };
        let mut response = (status, format!("{text}\n")).into_response();
        if matches!(self, Self::Unauthorized) {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Basic"));
        }
        response
    }
}

async fn answer(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    match exchange(&shared, request).await {
        Ok(mut response) => {
            response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
            response
        }
        Err(refused) => refused.response(),
    }
}

async fn exchange(shared: &Arc<Shared>, request: Request) -> Result<Response, Refused> {
    let (parts, body) = request.into_parts();
    let authorization = parts.headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let authorization = authorization.ok_or(Refused::Unauthorized)?.to_owned();
    let (name, path) = parts.uri.path().trim_start_matches('/').split_once('/').unwrap_or_default();
    let name = name.strip_suffix(".git").unwrap_or(name);
    let query = parts.uri.query().unwrap_or_default().to_owned();
    let service = url::form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == "service");
    let service = service.map(|(_, service)| service.into_owned());
    let deploys = service.as_deref() == Some("git-receive-pack")
        || (parts.method == Method::POST && matches!(path, "git-receive-pack" | "builds"));
    let app = find(&shared.controller, authorization, name, deploys).await?;
    let wanted = match (&parts.method, path, service.as_deref()) {
        _ if check_app_name(name).is_err() => return Err(Refused::Forbidden),
        (&Method::GET, "info/refs", Some("git-receive-pack" | "git-upload-pack")) => Endpoint::Git("/info/refs"),
        (&Method::GET, "info/refs", _) => return Err(Refused::Dumb),
        (&Method::POST, "git-upload-pack", _) => Endpoint::Git("/git-upload-pack"),
        (&Method::POST, "git-receive-pack", _) => Endpoint::Git("/git-receive-pack"),
        (&Method::GET | &Method::POST, "builds", _) => Endpoint::Builds(""),
        (&Method::GET, path, _) if path.starts_with("builds/") => Endpoint::Builds(&path["builds/".len()..]),
        _ => return Err(Refused::Forbidden),
    };
    let app = app.ok_or(Refused::UnknownApp)?;
    let (path, pushes) = match wanted {
        Endpoint::Git(path) => (path, path == "/git-receive-pack"),
        Endpoint::Builds(id) => return builds(shared, app, parts.method, id).await,
    };
    let broken = |err: &(dyn std::error::Error + 'static)| {
        let reason = flynn_types::error::with_causes(err);
        warn!(app_id = app.id, reason, "cannot answer git");
        Refused::Broken
    };
    // First, so that the repository is what the push before has left.
    let push_lock = if pushes { Some(shared.turns.take(&app.id).await.ok_or_else(|| BUSY.to_owned())) } else { None };
    let copy = shared.repositories.open(&app.id).await.map_err(|err| broken(&err))?;
    let push = push_lock.map(|push_lock| {
        let (repositories, hooks) = (Arc::clone(&shared.repositories), shared.hooks.clone());
        Push { app_id: app.id.clone(), repositories, hooks, push_lock }
    });
    let question = GitRequest { method: parts.method, path, query, headers: parts.headers, body };
    http_backend::answer(copy, question, push).await.map_err(|err| broken(&err))
}

/// What a path below a repository stands for.
enum Endpoint<'a> {
    Git(&'static str),
    /// One by its id, or all.
    Builds(&'a str),
}

async fn builds(shared: &Shared, app: App, method: Method, id: &str) -> Result<Response, Refused> {
    let failed = |err: &(dyn std::error::Error + 'static)| {
        warn!(reason = flynn_types::error::with_causes(err), "cannot tell of builds");
        Refused::Broken
    };
    if method == Method::POST {
        let Some(push_lock) = shared.turns.take(&app.id).await else {
            return Ok((StatusCode::CONFLICT, BUSY).into_response());
        };
        let copy = shared.repositories.open(&app.id).await.map_err(|err| failed(&err))?;
        return Ok(builds_api::rebuild(shared.receiver.clone(), app, copy, push_lock));
    }
    if id.is_empty() {
        return builds_api::list(&shared.receiver, &app).await.map_err(|err| failed(&err));
    }
    builds_api::text(&shared.receiver, &app, id).await.map_err(|err| failed(&err))?.ok_or(Refused::Dumb)
}

/// Asks the controller with the credentials of the client, which may be for this one app, and only for reading.
async fn find(controller: &str, authorization: String, name: &str, deploys: bool) -> Result<Option<App>, Refused> {
    let header = (header::AUTHORIZATION.to_string(), authorization);
    let (client, path) = (Client::new(controller).with_headers([(&header.0, &header.1)]), path_segment(name));
    let found = if deploys {
        client.send_json(Method::POST, &format!("/apps/{path}/push"), &()).await
    } else {
        client.get_json(&format!("/apps/{path}")).await
    };
    match found {
        Ok(app) => Ok(Some(app)),
        Err(err) if matches!(err.status(), Some(401 | 403)) => Err(Refused::Unauthorized),
        Err(err) if err.status().is_some_and(|status| status < 500) => Ok(None),
        Err(err) => {
            warn!(%err, "cannot ask the controller for an app");
            Err(Refused::Broken)
        }
    }
}
