//! Serving the API.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use flynn_background::Driver;
use flynn_core::config::Config;
use flynn_core::events::Feed;
use flynn_core::{ApiState, Discovery, Mode, volumes};
use flynn_discoverd_client::{Client as Discoverd, Registration};
use flynn_http::ServerOptions;
use flynn_store as store;
use flynn_store::{Change, MigrateError, SchemaChange, migrate};
use flynn_types::discoverd::CONTROLLER_SERVICE;
use flynn_types::error::with_causes;
use sqlx::postgres::PgConnectOptions;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::{api, tasks};

/// How long running requests may continue during shutdown.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(20);

/// Why the API does not run.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("the database is not ready")]
    Database(#[source] sqlx::Error),
    #[error("bring the database up to date")]
    Migrate(#[from] MigrateError),
    #[error("serve the API")]
    Serve(#[from] io::Error),
}

/// Runs the API until `shutdown` is cancelled: waits for the database, brings it up to date, serves.
pub async fn serve(
    mut config: Config,
    database: PgConnectOptions,
    listener: TcpListener,
    mode: Mode,
    shutdown: CancellationToken,
) -> Result<(), ServeError> {
    let changes = SchemaChange::default();
    let pool = store::pool(database, changes.clone());
    let client = mode.discovery().map(|discovery| &discovery.client);
    let Some(prepared) = shutdown.run_until_cancelled(prepare(&pool, client)).await else { return Ok(()) };
    let _following_keys = prepared?;
    if shutdown.run_until_cancelled(adopt_volumes(&pool)).await.is_none() {
        return Ok(());
    }

    let inherits = async { store::cluster::inherits_access(&mut *flynn_database::acquire(&pool).await?).await };
    config.inherits_access = inherits.await.map_err(ServeError::Database)?;

    // Read before serving, so that no stream misses an event that is committed while the feed starts.
    let newest = async { store::event::newest(&mut *flynn_database::acquire(&pool).await?).await };
    let newest = newest.await.map_err(ServeError::Database)?;
    let feed = Feed::start(pool.clone(), changes, newest, shutdown.clone());
    let state = ApiState::new(config, feed, pool.clone(), mode, shutdown.clone());
    let driver = Driver::start(tasks::of_mode(&state), &state.task_results, &shutdown);

    let router = flynn_people::in_front_of(api::router(state.clone()), state.clone());
    let address = listener.local_addr()?;
    let registration = state.mode.discovery().map(|discovery| register(discovery, address));
    info!(%address, "listening");

    let heartbeats = &["/acme/lease"];
    let options =
        ServerOptions { grace: SHUTDOWN_GRACE_PERIOD, log_requests: true, heartbeats, ..ServerOptions::default() };
    let serving = flynn_http::serve(listener, router, shutdown.clone(), options);
    let deregistering = async {
        shutdown.cancelled().await;
        if let Some(registration) = registration {
            registration.deregister().await;
        }
    };
    let (served, ()) = tokio::join!(serving, deregistering);

    state.tasks.close();
    let finishing = async { tokio::join!(state.tasks.wait(), driver.wait()) };
    if tokio::time::timeout(SHUTDOWN_GRACE_PERIOD, finishing).await.is_err() {
        warn!(tasks = state.tasks.len(), "aborting tasks that exceed the shutdown grace period");
    }
    flynn_database::close(&pool).await;
    Ok(served?)
}

/// Retries, because a scheduler could give a job the stale data of a volume that is not detached yet.
async fn adopt_volumes(pool: &sqlx::PgPool) {
    while let Err(err) = async { volumes::adopt(Change::begin(pool).await?).await }.await {
        warn!(err = with_causes(&err), "cannot number the volumes of apps: trying again");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn register(discovery: &Discovery, address: SocketAddr) -> Registration {
    info!(%address, "registering as controller");
    discovery.client.register(CONTROLLER_SERVICE, discovery.instance.clone())
}

/// Waits until the database takes writes, migrates it, and loads its keys.
async fn prepare(
    pool: &sqlx::PgPool,
    discovery: Option<&Discoverd>,
) -> Result<Option<AbortOnDropHandle<()>>, ServeError> {
    let connection = flynn_database::wait_writable(pool).await.map_err(ServeError::Database)?;
    // Not returned to the pool, because migrating removes its timeouts.
    migrate(&mut connection.detach()).await?;
    flynn_database::encryption::load_keys(pool, discovery).await.map_err(ServeError::Database)
}
