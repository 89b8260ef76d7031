//! Runs the parts of a peer that all engines share: its membership in the cluster, its HTTP API, and its orderly exit.

use std::io;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use flynn_discoverd_client::{Client, DiscoverdError};
use flynn_http::ServerOptions;
use flynn_identity::Identities;
use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{IdKey, Tunables};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use crate::driver::PeerFailed;
use crate::{
    Backends, Database, Handle, LocalPeer, Peer, Position, Service, State, Volume, VolumeError, VolumeFiles, api,
    switch_over,
};

/// Timeout for stopping the server and deregistering.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(75);

/// How a peer joins its cluster.
#[derive(Clone)]
pub struct Membership {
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

/// An engine's server on its volume.
pub struct LocalServer<P> {
    pub database: Arc<dyn Database<P>>,
    pub files: VolumeFiles,
    pub has_data: bool,
    /// The instance metadata key that holds the peer's id.
    pub key: IdKey,
    pub default_tunables: Tunables,
}

/// A failure of the parts that all engines share.
#[derive(Debug, thiserror::Error)]
pub enum ApplianceError {
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error("register in discoverd")]
    Discovery(#[from] DiscoverdError),
    #[error("serve the peer's API")]
    Serve(#[from] io::Error),
    #[error(transparent)]
    Peer(#[from] PeerFailed),
    #[error("the peer was removed from its cluster, but its job was not stopped: exiting so that it can be restarted")]
    Left,
}

/// Why a peer exited without being shut down. `E` is the error of its engine.
#[derive(Debug, thiserror::Error)]
pub enum RunError<E> {
    #[error(transparent)]
    Appliance(#[from] ApplianceError),
    #[error(transparent)]
    Database(E),
    #[error("the server exited unexpectedly with {0}: see its log")]
    Crashed(ExitStatus),
}

impl<E> From<VolumeError> for RunError<E> {
    fn from(err: VolumeError) -> Self {
        Self::Appliance(err.into())
    }
}

/// A peer that has joined its cluster.
pub struct Appliance<P> {
    peer: Peer,
    service: Arc<Service>,
    api: api::Api<P>,
    identities: Identities,
    linger: Duration,
}

impl<P: Position> Appliance<P> {
    pub async fn join(membership: Membership, server: LocalServer<P>) -> Result<Self, ApplianceError> {
        let Membership { service, singleton, discovery, mut instance, version, linger } = membership;
        let LocalServer { database, files, has_data, key, default_tunables } = server;

        instance.meta.insert(key.0.clone(), files.id().0.clone());
        info!(id = %files.id(), address = instance.addr, service, "starting a peer");
        let service = Arc::new(Service::join(&discovery, &service, instance).await?);

        let me = LocalPeer { id: files.id().clone(), key: key.clone(), singleton };
        let volume = Volume { generation: files.generation(), has_data };
        let backends =
            Backends { discovery: service.clone(), database: database.clone(), generations: Arc::new(files) };
        let peer = Peer::start(State::new(me, volume), service.views(), backends);

        let api = api::Api { peer: peer.handle(), service: service.clone(), database, key, version, default_tunables };
        Ok(Self { peer, service, api, identities: Identities::new(Some(&discovery)), linger })
    }

    pub fn handle(&self) -> Handle {
        self.peer.handle()
    }

    pub fn identities(&self) -> Identities {
        self.identities.clone()
    }

    /// Serves the API with the engine's own `routes`, until `shutdown` is cancelled, the peer fails, the server has `crashed`, or
    /// the engine's `monitor` returns a reason to leave. Then stops the server and deregisters.
    pub async fn serve<E: std::error::Error + 'static>(
        self,
        listener: TcpListener,
        routes: Router,
        shutdown: CancellationToken,
        crashed: impl Future<Output = ExitStatus>,
        monitor: impl Future<Output = E>,
    ) -> Result<(), RunError<E>> {
        let Self { mut peer, service, api, identities, linger } = self;
        let (handle, database) = (peer.handle(), api.database.clone());
        let stop_serving = CancellationToken::new();
        let router = api::router(api, identities).merge(routes);
        let serving = flynn_http::serve(listener, router, stop_serving.clone(), ServerOptions::default());

        // The monitor goes on meanwhile, because clients need what it runs, such as a connection pooler.
        let planned_stop = async {
            shutdown.cancelled().await;
            database.prepare_to_stop().await;
            switch_over::announce(&service, &handle).await;
        };
        let lifecycle = async {
            let result = tokio::select! {
                () = planned_stop => Ok(()),
                status = crashed => Err(RunError::Crashed(status)),
                failed = monitor => Err(RunError::Database(failed)),
                failed = wait_until_stopped(&mut peer, linger) => Err(failed.into()),
                never = service.evict_unreachable_partner(&handle) => match never {},
                never = switch_over::follow_switch_overs(&service, &handle) => match never {},
            };
            if let Err(err) = &result {
                error!(err = err as &dyn std::error::Error, "the peer leaves its cluster");
            }
            if tokio::time::timeout(LEAVE_TIMEOUT, handle.stop()).await.is_err() {
                error!(
                    limit_s = LEAVE_TIMEOUT.as_secs(),
                    "the peer could not leave in time: its registration will expire"
                );
            }
            stop_serving.cancel();
            result
        };
        let (served, result) = tokio::join!(serving, lifecycle);
        result.and(served.map_err(|err| ApplianceError::from(err).into()))
    }
}

/// Waits until the peer stops and returns the reason. A peer stopped through its API keeps serving it for `linger`.
async fn wait_until_stopped(peer: &mut Peer, linger: Duration) -> ApplianceError {
    match peer.wait_until_exited().await {
        Ok(()) => {
            tokio::time::sleep(linger).await;
            ApplianceError::Left
        }
        Err(failed) => failed.into(),
    }
}
