//! The peer's HTTP API, on the port after the database's.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use flynn_http::Failure;
use flynn_identity::{Allow, Endpoints, Identities, Right, Rule};
use flynn_types::error::ApiError;
use flynn_types::sirenia::{DatabaseInfo, IdKey, Role, Status, Tunables};
use serde_json::json;

use crate::driver::{Database, Handle};
use crate::{Service, health, switch_over};

/// The timeout for querying the database's status.
const INFO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for new tunables to appear in the cluster state.
const TUNE_TIMEOUT: Duration = Duration::from_secs(15);

const PEER_MISSING: &str = "2 of 3 peers, so the next failure stops writes: start the missing host, or add one";

/// The shared state of the request handlers.
pub struct Api<P> {
    pub peer: Handle,
    pub service: Arc<Service>,
    pub database: Arc<dyn Database<P>>,
    pub key: IdKey,
    /// The program's version, for `GET /.well-known/status`.
    pub version: String,
    /// The names of all tunables, with their default values.
    pub default_tunables: Tunables,
}

type Shared<P> = State<Arc<Api<P>>>;

fn endpoints<P: crate::Position>() -> Endpoints<Arc<Api<P>>> {
    Endpoints::default()
        .route(Method::GET, "/.well-known/status", Allow::Anyone, well_known::<P>)
        .route(Method::GET, "/status", Allow::Anyone, status::<P>)
        .route(Method::POST, "/stop", Allow::HostsAnd(Right::StopDatabasePeers), stop::<P>)
        .route(Method::GET, "/tunables", Allow::Hosts, tunables::<P>)
        .route(Method::POST, "/tunables", Allow::Hosts, tune::<P>)
}

/// The API's routes.
pub fn router<P: crate::Position>(api: Api<P>, identities: Identities) -> Router {
    endpoints().into_router(Arc::new(api), identities)
}

/// Returns the access rules of the API.
pub fn rules<P: crate::Position>() -> Vec<Rule> {
    endpoints::<P>().into_rules()
}

impl<P: crate::Position> Api<P> {
    async fn status(&self) -> Status {
        let snapshot = self.peer.snapshot();
        let info = tokio::time::timeout(INFO_TIMEOUT, self.database.info()).await;
        let info = info.unwrap_or_default(); // after a timeout, the fields keep their defaults
        let database = DatabaseInfo { config: snapshot.config, synced_downstream: snapshot.synced_downstream, ..info };
        Status { peer: Some(snapshot.peer), database: Some(database) }
    }

    fn tunables(&self) -> Tunables {
        let cluster = self.peer.snapshot().peer.state;
        cluster.and_then(|cluster| cluster.tunables).unwrap_or_else(|| self.default_tunables.clone())
    }
}

async fn status<P: crate::Position>(State(api): Shared<P>) -> Json<Status> {
    Json(api.status().await)
}

async fn well_known<P: crate::Position>(State(api): Shared<P>) -> Response {
    let (code, data) = match health(&api.status().await, &api.key) {
        Ok(()) if api.peer.snapshot().peer.state.is_some_and(|it| !it.singleton && it.asyncs.is_empty()) => {
            (StatusCode::OK, json!({"status": "healthy", "version": api.version, "detail": PEER_MISSING}))
        }
        Ok(()) => (StatusCode::OK, json!({"status": "healthy", "version": api.version})),
        Err(reason) => {
            let detail = reason.to_string();
            (
                StatusCode::INTERNAL_SERVER_ERROR,
                json!({"status": "unhealthy", "version": api.version, "detail": detail}),
            )
        }
    };
    (code, Json(json!({ "data": data }))).into_response()
}

async fn stop<P: crate::Position>(State(api): Shared<P>) {
    api.database.prepare_to_stop().await;
    // In its own task: a client that hangs up must not leave a database that runs without a registration.
    let stopping = tokio::spawn(async move {
        switch_over::announce(&api.service, &api.peer).await;
        api.peer.stop().await;
    });
    let _ = stopping.await;
}

async fn tunables<P: crate::Position>(State(api): Shared<P>) -> Json<Tunables> {
    Json(api.tunables())
}

async fn tune<P: crate::Position>(
    State(api): Shared<P>,
    flynn_http::Json(desired): flynn_http::Json<Tunables>,
) -> Result<Json<Tunables>, Failure> {
    let refuse = |text: String| Failure(ApiError::validation("", &text));
    if api.peer.snapshot().peer.role != Role::Primary {
        return Err(refuse("peer is not primary, can't update tunables".into()));
    }
    let current = api.tunables().version;
    if desired.version <= current {
        return Err(refuse(format!("new tunables version must be greater than current version: {current}")));
    }
    let defaults = &api.default_tunables.data;
    if let Some(unknown) = desired.data.keys().find(|name| !defaults.contains_key(*name)) {
        return Err(refuse(format!("unknown tunable: {unknown}")));
    }
    if !api.peer.tune(desired.clone()) {
        return Err(refuse("concurrent tunable updates not allowed".into()));
    }
    let mut watch = api.peer.watch();
    let applied = watch.wait_for(|snapshot| {
        snapshot.peer.state.as_ref().is_some_and(|cluster| cluster.tunables.as_ref() == Some(&desired))
    });
    match tokio::time::timeout(TUNE_TIMEOUT, applied).await {
        Ok(Ok(_)) => Ok(Json(desired)),
        _ => {
            Err(ApiError::unavailable("timed out writing the tunables: check their current values, then retry").into())
        }
    }
}
