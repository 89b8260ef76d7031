//! The HTTP API.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::Method;
use flynn_http::Failure;
use flynn_identity::{Allow, Endpoints, Right};
use flynn_sirenia_client::{Client as PeerClient, PeerError};
use flynn_types::database::{DatabaseLimits, DatabaseUsage, WORKER_ROLE_PREFIX, WorkerLogin};
use flynn_types::error::{ApiError, with_causes};
use flynn_types::secret::Secret;
use serde::{Deserialize, Serialize};

use super::provision::{Credentials, ResourceId, create, ensure_login, is_plain, remove};
use super::{Database, ProviderError};
use crate::sql::SqlError;

pub(super) fn endpoints() -> Endpoints<Arc<Database>> {
    Endpoints::default()
        .route(Method::GET, "/ping", Allow::Anyone, ping)
        .route(Method::POST, "/databases", Allow::HostsAnd(Right::ManageDatabases), provision)
        .route(Method::DELETE, "/databases", Allow::HostsAnd(Right::ManageDatabases), deprovision)
        .route(Method::GET, "/databases/usage", Allow::HostsAnd(Right::ManageDatabases), usage)
        .route(Method::PUT, "/databases/limits", Allow::HostsAnd(Right::ManageDatabases), set_limits)
        .route(Method::PUT, "/worker-role", Allow::HostsAnd(Right::ManageDatabases), put_worker_role)
}

/// A resource for the controller.
#[derive(Serialize)]
struct Resource {
    id: String,
    env: Env,
}

#[derive(Serialize)]
struct Env {
    #[serde(rename = "FLYNN_POSTGRES")]
    service: String,
    #[serde(rename = "PGHOST")]
    host: String,
    #[serde(rename = "PGUSER")]
    user: String,
    #[serde(rename = "PGPASSWORD")]
    password: Secret,
    #[serde(rename = "PGDATABASE")]
    database: String,
    #[serde(rename = "DATABASE_URL")]
    url: Secret,
    #[serde(rename = "PGPORT")]
    port: &'static str,
    #[serde(rename = "JDBC_DATABASE_URL")]
    jdbc_url: Secret,
}

impl Resource {
    fn new(service: &str, credentials: Credentials) -> Self {
        let id = credentials.id().to_string();
        let Credentials { user, password, database } = credentials;
        let host = format!("leader.{service}.discoverd");
        let url = format!("postgres://{user}:{}@{host}:5432/{database}", password.expose()).into();
        let jdbc_url =
            format!("jdbc:postgresql://{host}:5432/{database}?user={user}&password={}", password.expose()).into();
        Self {
            id,
            env: Env { service: service.to_owned(), port: "5432", jdbc_url, host, user, password, database, url },
        }
    }
}

async fn provision(State(database): State<Arc<Database>>) -> Result<Json<Resource>, Failure> {
    // Run in a separate task, so that a client disconnect cannot leave a half-created resource.
    let resource = tokio::spawn(async move {
        let mut sql = database.connect().await?;
        let credentials = Credentials::random();
        create(&mut sql, &credentials).await?;
        sql.close().await;
        Ok::<_, ProviderError>(Resource::new(&database.service, credentials))
    });
    Ok(Json(resource.await.map_err(|err| failure(&err.to_string()))??))
}

#[derive(Deserialize)]
struct ResourceQuery {
    #[serde(default)]
    id: String,
}

impl ResourceQuery {
    fn resource(&self) -> Result<ResourceId, ApiError> {
        ResourceId::parse(&self.id).ok_or_else(|| ApiError::validation("id", "is invalid"))
    }
}

async fn usage(
    State(database): State<Arc<Database>>,
    Query(query): Query<ResourceQuery>,
) -> Result<Json<DatabaseUsage>, Failure> {
    let role = query.resource()?.user;
    let primary = PeerClient::of(&database.leader().await?).map_err(peer_failure)?;
    primary.usage(&role).await.map(Json).map_err(peer_failure)
}

async fn set_limits(
    State(database): State<Arc<Database>>,
    Query(query): Query<ResourceQuery>,
    flynn_http::Json(limits): flynn_http::Json<DatabaseLimits>,
) -> Result<Json<DatabaseUsage>, Failure> {
    let role = query.resource()?.user;
    let primary = PeerClient::of(&database.leader().await?).map_err(peer_failure)?;
    primary.set_limits(&role, &limits).await.map(Json).map_err(peer_failure)
}

fn peer_failure(err: PeerError) -> Failure {
    ApiError::unavailable(format!("ask the primary: {}", with_causes(&err))).into()
}

async fn deprovision(State(database): State<Arc<Database>>, Query(query): Query<ResourceQuery>) -> Result<(), Failure> {
    let id = query.resource()?;
    let removal = tokio::spawn(async move {
        let mut sql = database.connect().await?;
        remove(&mut sql, &id).await?;
        sql.close().await;
        Ok::<_, ProviderError>(())
    });
    Ok(removal.await.map_err(|err| failure(&err.to_string()))??)
}

/// Creates the role of the controller's workers, or sets its password. The controller grants that role its rights.
async fn put_worker_role(
    State(database): State<Arc<Database>>,
    flynn_http::Json(login): flynn_http::Json<WorkerLogin>,
) -> Result<(), Failure> {
    if !login.user.starts_with(WORKER_ROLE_PREFIX) || !is_plain(&login.user) || !is_plain(login.password.expose()) {
        return Err(ApiError::validation("", "the name or the password of the role is invalid").into());
    }

    let mut sql = database.connect().await?;
    ensure_login(&mut sql, &login.user, &login.password).await?;
    sql.close().await;
    Ok(())
}

async fn ping(State(database): State<Arc<Database>>) -> Result<(), Failure> {
    let mut sql = database.connect().await.map_err(|err| failure(&with_causes(&err)))?;
    sql.execute("SELECT 1").await.map_err(|err| failure(&err.to_string()))?;
    sql.close().await;
    Ok(())
}

fn failure(text: &str) -> Failure {
    ApiError::internal(text).into()
}

/// Errors during a failover, and connection timeouts, are reported as retryable.
impl From<ProviderError> for Failure {
    fn from(err: ProviderError) -> Self {
        let text = with_causes(&err);
        match err {
            ProviderError::NoLeader(_) | ProviderError::ReadOnly | ProviderError::Discovery(_) => {
                ApiError::unavailable(text).into()
            }
            ProviderError::Sql(SqlError::ConnectTimeout) => ApiError::unavailable(text).into(),
            ProviderError::Sql(_) | ProviderError::Address(_) => failure(&text),
        }
    }
}

impl From<SqlError> for Failure {
    fn from(err: SqlError) -> Self {
        ProviderError::from(err).into()
    }
}
