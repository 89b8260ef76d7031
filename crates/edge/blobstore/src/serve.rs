//! Running the blob store.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use flynn_discoverd_client::{Client, DiscoverdError, Document};
use flynn_http::ServerOptions;
use flynn_types::discoverd::Instance;
use flynn_types::roster::{self, Absences};
use futures_util::future::join_all;
use sqlx::postgres::PgConnectOptions;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::backend::settings::Settings;
use crate::backend::volumes::{Member, Volumes};
use crate::backend::{BackendError, Backends};
use crate::files::OldBlobPolicy;
use crate::keys::Keys;
use crate::migrate::migrate_periodically;
use crate::schema::{SchemaError, migrate_schema};
use crate::store::Store;
use crate::{api, backup};

/// How long uploads and downloads may continue during shutdown.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(60);
/// How often to retry removing orphaned blobs, for example after a bucket was unreachable.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);
/// How often to look at the replicas of lost and removed hosts while some are left.
const REPLACE_INTERVAL: Duration = Duration::from_secs(3);
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
pub(crate) const SERVICE: &str = "blobstore";

/// The configuration of a blob store.
#[derive(Clone, Debug)]
pub struct Config {
    pub database: PgConnectOptions,
    /// Where blobs are.
    pub backends: Settings,
    /// The keys that authorize writes and private reads.
    pub keys: Keys,
    /// Shown in the status.
    pub version: String,
}

/// How others find this process.
#[derive(Clone, Debug)]
pub struct Discovery {
    pub client: Client,
    pub instance: Instance,
}

/// Why the blob store failed to start or run.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("the database is not ready")]
    Database(#[source] sqlx::Error),
    #[error("bring the database up to date")]
    Schema(#[from] SchemaError),
    #[error(transparent)]
    Backend(#[from] BackendError),
    #[error("publish the database name for backups")]
    Announce(#[from] DiscoverdError),
    #[error("look for contents")]
    Contents(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("serve the API")]
    Serve(#[from] io::Error),
}

/// Waits for the database, migrates its schema, and opens the backends. Returns `None` if `shutdown` is cancelled
/// first.
pub(crate) async fn open(config: &Config, shutdown: &CancellationToken) -> Result<Option<Store>, ServeError> {
    let opening = async {
        let pool = flynn_database::pool(config.database.clone(), SERVICE);
        let connection = flynn_database::wait_writable(&pool).await.map_err(ServeError::Database)?;
        // Detached from the pool, because migrations use other timeouts than requests.
        migrate_schema(&mut connection.detach()).await?;
        let backends = Backends::open(&config.backends, &pool).await?;
        Ok(Store::new(pool, backends))
    };
    shutdown.run_until_cancelled(opening).await.transpose()
}

/// Runs until `shutdown` is cancelled: waits for the database, brings it up to date, serves, registers.
pub async fn serve(
    config: Config,
    listener: TcpListener,
    discovery: Option<Discovery>,
    shutdown: CancellationToken,
) -> Result<(), ServeError> {
    let Some(store) = open(&config, &shutdown).await? else { return Ok(()) };
    let Some(joined) = shutdown.run_until_cancelled(store.join(&member(&listener, discovery.as_ref())?)).await else {
        return Ok(());
    };
    joined?;
    let volumes = store.volumes();
    if let Some(discovery) = discovery.as_ref().filter(|_| !volumes.is_empty()) {
        let database = config.database.get_database().unwrap_or_default();
        backup::announce(&discovery.client, SERVICE, database).await?;
    }
    info!(address = %listener.local_addr()?, "listening");
    let roster = discovery.as_ref().map(|discovery| discovery.client.document(roster::SERVICE));
    let identities = flynn_identity::Identities::new(discovery.as_ref().map(|discovery| &discovery.client));
    let registration = discovery.map(|discovery| discovery.client.register(SERVICE, discovery.instance));
    let options = ServerOptions { grace: SHUTDOWN_GRACE_PERIOD, log_requests: true, ..ServerOptions::default() };
    let router = api::router(store.clone(), config.keys, config.version, identities);
    let serving = flynn_http::serve(listener, router, shutdown.clone(), options);
    let leaving = async {
        shutdown.cancelled().await;
        join_all(volumes.iter().map(Volumes::leave)).await;
        if let Some(registration) = registration {
            registration.deregister().await;
        }
    };
    let moving = async {
        if let Some(interval) = config.backends.move_interval {
            migrate_periodically(&store, interval).await;
        }
    };
    let maintenance = join_all(volumes.iter().map(Volumes::maintain));
    let background = async {
        tokio::join!(clean_up(&store), moving, maintenance, follow_absences(roster, &volumes), make_room(&store))
    };
    let (served, (), _) = tokio::join!(serving, leaving, shutdown.run_until_cancelled(background));
    store.close().await;
    Ok(served?)
}

/// Returns the host and address by which peers know this instance.
fn member(listener: &TcpListener, discovery: Option<&Discovery>) -> io::Result<Member> {
    let job = discovery.and_then(|discovery| discovery.instance.meta.get("FLYNN_JOB_ID"));
    let host = job.and_then(|job| Some(job.split_once('-')?.0.to_owned()));
    let address = match discovery {
        Some(discovery) => discovery.instance.addr.clone(),
        None => {
            let mut address = listener.local_addr()?;
            if address.ip().is_unspecified() {
                address.set_ip(Ipv4Addr::LOCALHOST.into());
            }
            address.to_string()
        }
    };
    Ok(Member { host, address })
}

/// Replaces the replicas of lost and removed hosts. Never returns in a cluster.
async fn follow_absences(roster: Option<Document<Absences>>, volumes: &[Volumes]) {
    let Some(roster) = roster.filter(|_| !volumes.is_empty()) else { return };
    let mut revisions = roster.watch();
    let (mut gone, mut has_work) = (Vec::new(), false);
    loop {
        tokio::select! {
            revision = revisions.next() => {
                gone = revision.map_or(gone, |revision| revision.value.gone().map(str::to_owned).collect());
            }
            () = tokio::time::sleep(REPLACE_INTERVAL), if has_work => {}
        }
        has_work = false;
        for backend in volumes.iter().filter(|_| !gone.is_empty()) {
            let result = backend.replace_hosts(&gone).await;
            has_work |= result
                .inspect_err(|err| warn!(%err, "cannot replace the files of a lost host: retrying"))
                .unwrap_or(true);
        }
    }
}

/// Deletes build caches from a full disk. Never returns.
async fn make_room(store: &Store) {
    loop {
        tokio::time::sleep(SPACE_CHECK_INTERVAL).await;
        for volumes in store.volumes() {
            for name in volumes.files_to_evict().await.unwrap_or_default() {
                warn!(name, "the disk is full: deleting a build cache");
                let _ = store.delete(&name).await; // the next round tries again
            }
        }
    }
}

/// Periodically refreshes the backend records and removes orphaned blobs.
async fn clean_up(store: &Store) {
    let mut interval = tokio::time::interval(CLEANUP_INTERVAL);
    loop {
        interval.tick().await;
        if let Err(err) = store.refresh_backends().await {
            let reason = flynn_types::error::with_causes(&err);
            warn!(reason, "settings of backends cannot be kept up to date now");
        }
        match store.clean_up(OldBlobPolicy::Keep, 1).await {
            Ok((0, _)) => {}
            Ok((contents, _)) => info!(contents, "removed orphaned blobs"),
            Err(err) => {
                let reason = flynn_types::error::with_causes(&err);
                warn!(reason, "cannot remove orphaned blobs: retrying");
            }
        }
    }
}
