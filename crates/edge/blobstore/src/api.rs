//! The HTTP API.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{ConnectInfo, Path, Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use flynn_http::SendFile;
use flynn_identity::{Allow, Endpoints, Identities, Right, Rule};
use flynn_types::status::{Health, Status};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, header};
use tracing::warn;

use crate::backend::volumes;
use crate::error::Error;
use crate::keys::{self, Keys};
use crate::path;
use crate::respond::plan;
use crate::store::{BlobSource, Store};

const OFFSET: &str = "blobstore-offset";
const COPY_FROM: &str = "blobstore-copy-from";

#[derive(Clone)]
struct Shared {
    store: Arc<Store>,
    keys: Keys,
    identities: Identities,
    version: String,
}

fn endpoints() -> Endpoints<Shared> {
    Endpoints::default()
        .route(Method::GET, "/.well-known/status", Allow::Anyone, status)
        .route(Method::GET, "/.well-known/single-copies/{without}", Allow::Hosts, single_copies)
        .fallback(keys::RULES, handle)
}

/// Returns the endpoints with their callers.
pub fn rules() -> Vec<Rule> {
    [endpoints().into_rules(), volumes::peer_api::endpoints().into_rules()].concat()
}

pub(crate) fn router(store: Store, keys: Keys, version: String, identities: Identities) -> Router {
    let peers = volumes::peer_api::endpoints().into_routes(store.volumes(), identities.clone());
    let shared = Shared { store: Arc::new(store), keys, identities: identities.clone(), version };
    endpoints().into_routes(shared, identities).merge(peers)
}

/// Responds with the number of files that have their last copy on each host, once one host is gone.
async fn single_copies(
    State(shared): State<Shared>,
    Path(without): Path<String>,
) -> Result<Json<BTreeMap<String, i64>>, Error> {
    let mut counts = BTreeMap::new();
    for volumes in shared.store.volumes() {
        for (host, count) in volumes.single_copies(&without).await? {
            *counts.entry(host).or_default() += count;
        }
    }
    Ok(Json(counts))
}

async fn status(State(shared): State<Shared>) -> Response {
    let health = match shared.store.check().await {
        Ok(()) => Health::Healthy,
        Err(err) => {
            warn!(err = &err as &dyn std::error::Error, "the database does not respond");
            Health::Unhealthy
        }
    };
    flynn_http::status(&Status::new(health, &shared.version))
}

async fn handle(State(shared): State<Shared>, request: Request) -> Result<Response, Error> {
    let (parts, body) = request.into_parts();
    let name = path::name_of(parts.uri.path())?;
    if !shared.keys.allow(&parts.method, &name, &parts.headers) && !may_delete_without_key(&shared, &parts).await {
        return Err(Error::Unauthorized);
    }
    let store = &shared.store;
    if name == "/" {
        return root(store, &parts).await;
    }
    match parts.method {
        Method::GET => {
            let send_file = parts.extensions.get().cloned().unwrap_or_default();
            get(store, &name, &parts.headers, &send_file).await
        }
        Method::HEAD => head(store, &name, &parts.headers).await,
        Method::PUT => put(store, &name, &parts.headers, body).await,
        Method::DELETE => {
            store.delete(&name).await?;
            Ok(StatusCode::OK.into_response())
        }
        _ => Ok(StatusCode::METHOD_NOT_ALLOWED.into_response()),
    }
}

/// A caller who cannot be identified at the moment is refused too. Workers retry their deletions.
async fn may_delete_without_key(shared: &Shared, parts: &Parts) -> bool {
    let peer = parts.extensions.get::<ConnectInfo<SocketAddr>>();
    let Some(ConnectInfo(peer)) = peer.filter(|_| parts.method == Method::DELETE) else { return false };
    shared.identities.caller(peer.ip()).await.is_ok_and(|caller| caller.is_granted(Right::DeleteFiles))
}

async fn root(store: &Store, parts: &Parts) -> Result<Response, Error> {
    match parts.method {
        Method::GET => {
            let query = parts.uri.query().unwrap_or_default();
            let mut pairs = url::form_urlencoded::parse(query.as_bytes());
            let directory = pairs.find(|(name, _)| name == "dir").map(|(_, value)| path::clean(&value));
            let names = store.list(&directory.unwrap_or_else(|| "/".to_owned())).await?;
            let list = serde_json::Value::from(names).to_string();
            Ok(([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], list + "\n").into_response())
        }
        Method::HEAD => Ok(StatusCode::OK.into_response()),
        _ => Ok(StatusCode::NOT_FOUND.into_response()),
    }
}

async fn get(store: &Store, name: &str, headers: &HeaderMap, send_file: &SendFile) -> Result<Response, Error> {
    let opened = match store.open(name).await? {
        BlobSource::Direct(opened) => opened,
        // The object store evaluates conditions and ranges: clients repeat these headers after the redirect.
        BlobSource::Redirect(url) => {
            return Ok((StatusCode::FOUND, [(header::LOCATION, url.as_str())]).into_response());
        }
    };
    let plan = plan(&opened.file, headers);
    let body = match plan.length() {
        0 => Body::empty(),
        length => send_file.body(length, opened.stream(plan.parts)),
    };
    Ok((plan.status, plan.headers, body).into_response())
}

async fn head(store: &Store, name: &str, headers: &HeaderMap) -> Result<Response, Error> {
    let plan = plan(&store.find(name).await?, headers);
    Ok((plan.status, plan.headers).into_response())
}

async fn put(store: &Store, name: &str, headers: &HeaderMap, body: Body) -> Result<Response, Error> {
    let text = |name: &str| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
    if let Some(from) = text(COPY_FROM).filter(|from| !from.is_empty()) {
        store.copy(&path::name_of(&from)?, name).await?;
        return Ok(StatusCode::OK.into_response());
    }
    let offset = match text(OFFSET) {
        Some(offset) if !offset.is_empty() => {
            offset.parse::<i64>().map_err(|_| Error::InvalidOffset(offset.into_owned()))?
        }
        _ => 0,
    };
    if offset > 0 {
        store.append(name, offset, body).await?;
    } else {
        let content_type = text(header::CONTENT_TYPE.as_str()).unwrap_or_default();
        store.put(name, &content_type, headers, body).await?;
    }
    Ok(StatusCode::OK.into_response())
}
