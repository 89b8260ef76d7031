//! Runs a peer: its volume, its server, its registration and its HTTP API.

use std::process::ExitStatus;
use std::sync::Arc;

use flynn_http::ServerOptions;
use flynn_identity::{Identities, Rule};
use flynn_sirenia::{ApplianceError, Discovery as _, Membership, Service, VolumeFiles, tenants};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::api::{self, Api};
use crate::driver::Driver;
use crate::plan::{ID_KEY, World};
use crate::server::Server;
use crate::tenants::Accounts;
use crate::{MongoError, Settings, UnsupportedHost, host};

/// Why a peer exited without being shut down.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Host(#[from] UnsupportedHost),
    #[error(transparent)]
    Appliance(#[from] ApplianceError),
    #[error(transparent)]
    Database(#[from] MongoError),
    #[error("the server exited unexpectedly with {0}: see its log")]
    Crashed(ExitStatus),
    #[error("the volume has lost the server's files: replace the volume, or restore a backup")]
    DataLost,
    #[error("the database was recovered without this volume, so its data is out of date: replace the volume")]
    GivenUp,
}

/// Runs a peer until `shutdown` is cancelled, the peer fails, or its server crashes. Then stops the server and
/// deregisters.
pub async fn run(
    settings: Settings,
    membership: Membership,
    listener: TcpListener,
    shutdown: CancellationToken,
) -> Result<(), RunError> {
    host::check_processor()?;

    let driver = join(settings, &membership).await?;
    let accounts = Arc::new(Accounts::new(driver.server.clone()));
    let api = Arc::new(Api {
        world: driver.world.subscribe(),
        version: membership.version.clone(),
        stop_requested: shutdown.child_token(),
        stopped: CancellationToken::new(),
    });

    // A deployment takes a response for proof that a new release works, so the API waits for the server's start.
    let (started, finished) = (CancellationToken::new(), CancellationToken::new());
    let serving = async {
        if finished.run_until_cancelled(started.cancelled()).await.is_none() {
            return Ok(());
        }
        let identities = Identities::new(Some(&membership.discovery));
        let routes = tenants::endpoints().into_routes(accounts.clone(), identities.clone());
        let router = api::endpoints().into_router(api.clone(), identities).merge(routes);
        flynn_http::serve(listener, router, finished.clone(), ServerOptions::default()).await
    };

    let lifecycle = async {
        let _finish = finished.drop_guard_ref();
        let result = tokio::select! {
            () = api.stop_requested.cancelled() => Ok(()),
            () = driver.follow_service() => Err(RunError::GivenUp),
            failure = run_member(&driver, &accounts, &membership.instance.addr, &started) => Err(failure),
        };

        // The member's name must resolve until the server has handed over.
        driver.world.send_modify(|world| world.set = None);
        driver.server.stop().await;
        driver.service.deregister().await;
        api.stopped.cancel();

        result?;
        tokio::time::timeout(membership.linger, shutdown.cancelled()).await.map_err(|_| ApplianceError::Left.into())
    };
    let (served, result) = tokio::join!(serving, lifecycle);
    result.and(served.map_err(|err| ApplianceError::from(err).into()))
}

/// Opens the volume and registers the peer.
async fn join(settings: Settings, membership: &Membership) -> Result<Driver, RunError> {
    let server = Arc::new(Server::lock(settings).await?);
    let files = VolumeFiles::open(&server.settings.volume).await.map_err(ApplianceError::from)?;

    // A voter that has forgotten the writes that it acknowledged could help to elect a primary that lacks them.
    if files.generation() > 0 && !server.has_files() {
        return Err(RunError::DataLost);
    }

    let (id, service_name) = (files.id().clone(), membership.service.clone());
    let mut instance = membership.instance.clone();
    instance.meta.insert(ID_KEY.0.clone(), id.0.clone());
    instance.meta.insert("DNS_NAME".to_owned(), id.0.clone());
    info!(%id, address = instance.addr, service = service_name, "starting a peer");
    let service = Service::join(&membership.discovery, &service_name, instance).await.map_err(ApplianceError::from)?;

    let world =
        World { id, singleton: membership.singleton, volume_generation: files.generation(), ..World::default() };
    Ok(Driver { server, files, service, service_name, world: watch::Sender::new(world) })
}

async fn run_member(driver: &Driver, accounts: &Accounts, address: &str, started: &CancellationToken) -> RunError {
    driver.wait_until_named(address).await;
    if let Err(err) = driver.server.start().await {
        return err.into();
    }
    started.cancel();

    tokio::select! {
        status = driver.server.process.wait_until_crashed() => RunError::Crashed(status),
        Err(err) = driver.reconcile() => err.into(),
        never = driver.follow_server() => match never {},
        never = accounts.enforce_limits() => match never {},
    }
}

/// Returns the access rules of a peer's API.
pub fn rules() -> Vec<Rule> {
    let mut rules = api::endpoints().into_rules();
    rules.extend(tenants::endpoints().into_rules());
    rules
}
