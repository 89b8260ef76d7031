//! Serving the API.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use flynn_discoverd_client::{Client as Discoverd, Registration};
use flynn_http::ServerOptions;
use flynn_types::discoverd::{CONTROLLER_SERVICE, Instance};
use flynn_types::error::with_causes;
use sqlx::postgres::PgConnectOptions;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::config::Config;
use crate::database::{self, Change, MigrateError, SchemaChange, migrate};
use crate::events::Feed;
use crate::state::ApiState;
use crate::{api, backups, builds, cron, instances, login, notify, service_meta, store};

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

/// The controller's registration in discoverd.
#[derive(Clone, Debug)]
pub struct Discovery {
    pub client: Discoverd,
    /// Registered as `controller`. Other components read the key from its metadata.
    pub instance: Instance,
}

/// Runs the API until `shutdown` is cancelled: waits for the database, brings it up to date, serves.
pub async fn serve(
    config: Config,
    database: PgConnectOptions,
    listener: TcpListener,
    discovery: Option<Discovery>,
    shutdown: CancellationToken,
) -> Result<(), ServeError> {
    let changes = SchemaChange::default();
    let pool = database::pool(database, changes.clone());
    let client = discovery.as_ref().map(|discovery| discovery.client.clone());
    let Some(prepared) = shutdown.run_until_cancelled(prepare(&pool, client.as_ref())).await else { return Ok(()) };
    let _following_keys = prepared?;
    if shutdown.run_until_cancelled(adopt_volumes(&pool)).await.is_none() {
        return Ok(());
    }
    let _reencrypting = AbortOnDropHandle::new(tokio::spawn(database::reencrypt::run(pool.clone())));
    // Read before serving, so that no stream misses an event that is committed while the feed starts.
    let newest = async { store::event::newest(&mut *flynn_database::acquire(&pool).await?).await };
    let newest = newest.await.map_err(ServeError::Database)?;
    let state = ApiState::new(
        config,
        Feed::start(pool.clone(), changes, newest, shutdown.clone()),
        pool.clone(),
        client,
        shutdown.clone(),
    );
    let _publishing = AbortOnDropHandle::new(tokio::spawn(service_meta::publish(state.clone())));
    let _scheduling = AbortOnDropHandle::new(tokio::spawn(cron::run(state.clone())));
    let _tidying = AbortOnDropHandle::new(tokio::spawn(login::upkeep::run(state.clone())));
    let _dispatching = AbortOnDropHandle::new(tokio::spawn(builds::dispatch(state.clone())));
    state.tasks.spawn(notify::run(state.clone(), discovery.clone()));
    let router = login::in_front_of(api::router(state.clone()), state.clone());
    let address = listener.local_addr()?;
    let _keeping_instances = AbortOnDropHandle::new(tokio::spawn(instances::start(state.clone(), address)));
    let _backing_up = AbortOnDropHandle::new(tokio::spawn(backups::run(state.clone())));
    let _purging = AbortOnDropHandle::new(tokio::spawn(api::purge_deleted(state.clone())));
    let registration = discovery.map(|discovery| register(&discovery, address));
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
    if tokio::time::timeout(SHUTDOWN_GRACE_PERIOD, state.tasks.wait()).await.is_err() {
        warn!(tasks = state.tasks.len(), "aborting tasks that exceed the shutdown grace period");
    }
    pool.close().await;
    Ok(served?)
}

/// Retries, because a scheduler could give a job the stale data of a volume that is not detached yet.
async fn adopt_volumes(pool: &sqlx::PgPool) {
    while let Err(err) = async { api::adopt_volumes(Change::begin(pool).await?).await }.await {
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
