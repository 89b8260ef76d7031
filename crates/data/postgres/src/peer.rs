//! Runs a peer: its volume, its server, its cluster membership and its HTTP API.

use std::io;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use flynn_discoverd_client::{Client, DiscoverdError};
use flynn_http::ServerOptions;
use flynn_identity::{Identities, Rule};
use flynn_sirenia::driver::PeerFailed;
use flynn_sirenia::{
    Backends, Database as _, Handle, LocalPeer, Peer, Service, State, Volume, VolumeError, VolumeFiles, api,
};
use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{IdKey, Role};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use crate::database::{Postgres, Settings};
use crate::error::PostgresError;
use crate::lsn::WalPosition;
use crate::quota::{self, Enforcer, Quotas};
use crate::tunables;

/// The instance metadata key that holds the peer's id.
const ID_KEY: &str = "POSTGRES_ID";

/// Timeout for stopping the server and deregistering.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(75);

const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How a peer is set up.
pub struct PeerConfig {
    pub settings: Settings,
    pub quotas: Quotas,
    /// The peers' service name in discoverd.
    pub service: String,
    /// Run a single peer without replication.
    pub singleton: bool,
    pub discovery: Client,
    /// The instance to register; the peer's id is added to it.
    pub instance: Instance,
    /// The program's version, for the health check.
    pub version: String,
    /// How long a peer that was removed from its cluster waits for its job to be stopped. After that, it assumes that
    /// its replacement was abandoned and exits, so that the scheduler can restart it.
    pub linger: Duration,
}

/// Why a peer exited without being shut down.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Database(#[from] PostgresError),
    #[error("register in discoverd")]
    Discovery(#[from] DiscoverdError),
    #[error("serve the peer's API")]
    Serve(#[from] io::Error),
    #[error(transparent)]
    Peer(#[from] PeerFailed),
    #[error("the server exited unexpectedly with {0}: see its log")]
    Crashed(ExitStatus),
    #[error("the peer was removed from its cluster, but its job was not stopped: exiting so that it can be restarted")]
    Left,
}

/// Runs a peer until `shutdown` is cancelled, the peer fails, or its server crashes. Then stops the server and
/// deregisters.
///
/// # Errors
/// Fails on problems that need a repair or a restart of the process.
pub async fn run(config: PeerConfig, listener: TcpListener, shutdown: CancellationToken) -> Result<(), RunError> {
    std::fs::create_dir_all(&config.settings.volume)?;
    let files = VolumeFiles::open(&config.settings.volume).await?;
    let key = IdKey(ID_KEY.to_owned());
    let database = Arc::new(Postgres::open(config.settings, files.id().clone(), key.clone()).await?);
    if !config.singleton {
        database.check_free_space()?; // before other peers depend on this one
    }
    let mut instance = config.instance;
    instance.meta.insert(ID_KEY.to_owned(), files.id().0.clone());
    info!(id = %files.id(), address = instance.addr, service = config.service, "starting a peer");
    let service = Arc::new(Service::join(&config.discovery, &config.service, instance).await?);
    let me = LocalPeer { id: files.id().clone(), key: key.clone(), singleton: config.singleton };
    let volume = Volume { generation: files.generation(), has_data: database.has_data() };
    let backends = Backends::<WalPosition> {
        discovery: service.clone(),
        database: database.clone(),
        generations: Arc::new(files),
    };
    let mut peer = Peer::start(State::new(me, volume), service.views(), backends);
    let handle = peer.handle();
    let api = api::Api {
        peer: handle.clone(),
        database: database.clone(),
        key,
        version: config.version,
        default_tunables: tunables::defaults(),
    };
    let stop_serving = CancellationToken::new();
    let identities = Identities::new(Some(&config.discovery));
    let enforcer = Arc::new(Enforcer::new(database.clone(), handle.clone(), config.discovery, config.quotas));
    let router =
        api::router(api, identities.clone()).merge(quota::api::endpoints().into_routes(enforcer.clone(), identities));
    let serving = flynn_http::serve(listener, router, stop_serving.clone(), ServerOptions::default());
    let lifecycle = async {
        let result = tokio::select! {
            () = shutdown.cancelled() => Ok(()),
            status = database.wait_until_crashed() => Err(RunError::Crashed(status)),
            failed = wait_until_stopped(&mut peer, config.linger) => Err(failed),
            failed = database.monitor_standby() => Err(failed.into()),
            failed = monitor_primary(&database, &handle) => Err(failed.into()),
            never = enforcer.run() => match never {},
            never = service.evict_unreachable_partner(&handle) => match never {},
        };
        match &result {
            Ok(()) => database.prepare_to_stop().await,
            Err(err) => error!(err = err as &dyn std::error::Error, "the peer leaves its cluster"),
        }
        if tokio::time::timeout(LEAVE_TIMEOUT, handle.stop()).await.is_err() {
            error!(limit_s = LEAVE_TIMEOUT.as_secs(), "the peer could not leave in time: its registration will expire");
        }
        stop_serving.cancel();
        result
    };
    let (served, result) = tokio::join!(serving, lifecycle);
    result.and(served.map_err(RunError::from))
}

/// Returns the access rules of a peer's API.
pub fn rules() -> Vec<Rule> {
    let mut rules = api::rules::<WalPosition>();
    rules.extend(quota::api::endpoints().into_rules());
    rules
}

/// Returns when the primary's volume is full while a sync and an async can take over.
async fn monitor_primary(database: &Postgres, peer: &Handle) -> PostgresError {
    loop {
        tokio::time::sleep(SPACE_CHECK_INTERVAL).await;
        let info = peer.snapshot().peer;
        let can_hand_over =
            info.role == Role::Primary && info.state.is_some_and(|it| !it.asyncs.is_empty() && it.freeze.is_none());
        if can_hand_over && let Err(full @ PostgresError::Full { .. }) = database.check_free_space() {
            return full;
        }
    }
}

/// Waits until the peer stops and returns the reason. A peer stopped through its API keeps serving it for `linger`.
async fn wait_until_stopped(peer: &mut Peer, linger: Duration) -> RunError {
    match peer.wait_until_exited().await {
        Ok(()) => {
            tokio::time::sleep(linger).await;
            RunError::Left
        }
        Err(failed) => failed.into(),
    }
}
