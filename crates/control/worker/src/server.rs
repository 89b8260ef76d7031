//! Starts and shuts down the worker process, and serves its health endpoint.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use flynn_controller_client::Client;
use flynn_discoverd_client::Client as Discoverd;
use flynn_http::ServerOptions;
use flynn_types::discoverd::Instance;
use flynn_types::secret::Secret;
use serde_json::json;
use sqlx::PgPool;
use sqlx::postgres::PgConnectOptions;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::info;

use crate::queue::{Dispatcher, FAILED_QUEUE, NotifyListener};
use crate::{Context, history_retention, login};

/// The default number of concurrent jobs.
pub const SLOTS: usize = 10;
/// Limits job classes that wait for other jobs, which need slots too.
const CLASS_LIMITS: [(&str, usize); 1] = [("app_deletion", SLOTS / 2)];
/// The controller's migration that this version needs: it gives events their author.
const REQUIRED_MIGRATION: i64 = 1040;
/// How often to check whether the controller has migrated the database.
const SCHEMA_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of the health check's query.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the blob store may be unreachable before a job fails and is retried later.
const BLOBSTORE_TIMEOUT: Duration = Duration::from_secs(30);

/// The settings of a worker, apart from its database.
#[derive(Clone, Debug)]
pub struct Config {
    pub controller: Client,
    /// Whether the controller names the user of the database.
    pub asks_for_login: bool,
    /// The URL of the blob store, such as `http://blobstore.discoverd`.
    pub blobstore: String,
    /// The key for deleting files, if the blob store requires one.
    pub blobstore_key: Option<Secret>,
    /// The maximum number of concurrent jobs.
    pub slots: usize,
    /// Reported by the health endpoint.
    pub version: String,
}

/// The worker's registration in service discovery.
#[derive(Clone, Debug)]
pub struct Discovery {
    pub client: Discoverd,
    /// The instance to register as `controller-worker`.
    pub instance: Instance,
}

/// Why a worker does not run.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("the database is not ready")]
    Database(#[source] sqlx::Error),
    #[error("cannot serve the health endpoint")]
    Serve(#[from] io::Error),
}

/// Returns a client that retries connecting, because the blob store starts after the workers after a power cut.
fn blobstore_client(url: &str, key: Option<&Secret>) -> flynn_http::Client {
    let client =
        flynn_http::Client::new(url).with_connect_retry_timeout(BLOBSTORE_TIMEOUT).with_timeout(BLOBSTORE_TIMEOUT * 2);
    key.into_iter().fold(client, |client, key| client.with_basic_auth(key.expose()))
}

/// Runs jobs until `shutdown` is cancelled, then waits until the running jobs finish or can be handed over.
pub async fn serve(
    config: Config,
    database: PgConnectOptions,
    listener: TcpListener,
    discovery: Option<Discovery>,
    shutdown: CancellationToken,
) -> Result<(), ServeError> {
    let pool = flynn_database::pool(database, "worker");
    let serving = tokio::spawn(flynn_http::serve(
        listener,
        axum::Router::new()
            .route("/.well-known/status", get(status))
            .with_state(Arc::new(Status { pool: pool.clone(), version: config.version })),
        shutdown.clone(),
        ServerOptions::default(),
    ));
    let discoverd = discovery.as_ref().map(|discovery| discovery.client.clone());
    let prepare = async {
        let mut renewal = None;
        if config.asks_for_login {
            let login = login::wait(&config.controller, &pool).await;
            let renewing = login::keep_current(config.controller.clone(), pool.clone(), login, shutdown.clone());
            renewal = Some(AbortOnDropHandle::new(tokio::spawn(renewing)));
        }
        wait_until_migrated(&pool).await.map(|()| renewal)
    };
    let result = match shutdown.run_until_cancelled(prepare).await {
        Some(Ok(_renewal_of_login)) => {
            let registration =
                discovery.map(|discovery| discovery.client.register("controller-worker", discovery.instance));
            info!("working");
            let context = Arc::new(Context {
                pool: pool.clone(),
                controller: config.controller,
                blobstore: blobstore_client(&config.blobstore, config.blobstore_key.as_ref()),
                notifications: NotifyListener::start(pool.clone()),
                discovery: discoverd,
            });
            let _pruning = AbortOnDropHandle::new(tokio::spawn(history_retention::run(pool.clone())));
            let stop = shutdown.clone();
            let dispatch =
                Dispatcher { pool: pool.clone(), slots: config.slots, limits: &CLASS_LIMITS, shutdown: stop.clone() };
            let working = dispatch.run(&context.notifications, |job, lease| {
                let context = Arc::clone(&context);
                let stop = stop.clone();
                async move { context.work(job, lease, stop).await }
            });
            working.await;
            if let Some(registration) = registration {
                registration.deregister().await;
            }
            Ok(())
        }
        Some(Err(err)) => Err(ServeError::Database(err)),
        None => Ok(()),
    };
    if result.is_err() {
        serving.abort();
        return result;
    }
    let served = serving.await.map_err(io::Error::other)?;
    flynn_database::close(&pool).await;
    Ok(served?)
}

/// Waits until the database takes writes and the controller has brought it up to date.
async fn wait_until_migrated(pool: &PgPool) -> Result<(), sqlx::Error> {
    let mut logged = false;
    loop {
        drop(flynn_database::wait_writable(pool).await?);
        match is_migrated(pool).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            // The database may stop at any moment, as in its own deployment.
            Err(err) => info!(%err, "cannot read the version of the schema"),
        }
        if !std::mem::replace(&mut logged, true) {
            info!(migration = REQUIRED_MIGRATION, "waiting for the controller to migrate the database");
        }
        tokio::time::sleep(SCHEMA_POLL_INTERVAL).await;
    }
}

async fn is_migrated(pool: &PgPool) -> Result<bool, sqlx::Error> {
    let table_exists = "SELECT to_regclass('schema_migrations') IS NOT NULL";
    let migrated = "SELECT EXISTS (SELECT FROM schema_migrations WHERE id = $1)";
    let has_table = sqlx::query_scalar(table_exists).fetch_one(pool).await?;
    Ok(has_table && sqlx::query_scalar(migrated).bind(REQUIRED_MIGRATION).fetch_one(pool).await?)
}

struct Status {
    pool: PgPool,
    version: String,
}

async fn status(State(status): State<Arc<Status>>) -> Response {
    let abandoned = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM que_jobs WHERE queue = $1").bind(FAILED_QUEUE);
    let result = tokio::time::timeout(PING_TIMEOUT, abandoned.fetch_one(&status.pool));
    let mut data = json!({ "status": "healthy", "version": status.version });
    let code = match result.await {
        Ok(Ok(0)) => StatusCode::OK,
        // Abandoned jobs do not make the worker unhealthy.
        Ok(Ok(jobs)) => {
            data["detail"] = format!("{jobs} jobs failed too often and are given up: see que_jobs").into();
            StatusCode::OK
        }
        _ => {
            data["status"] = "unhealthy".into();
            StatusCode::INTERNAL_SERVER_ERROR
        }
    };
    (code, [(header::CONTENT_TYPE, "application/json")], json!({ "data": data }).to_string()).into_response()
}
