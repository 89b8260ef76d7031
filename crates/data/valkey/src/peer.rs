//! Runs a peer: its volume, its server, its cluster membership and its HTTP API.

use std::sync::Arc;

use flynn_identity::Rule;
use flynn_sirenia::process::ServerProcess;
use flynn_sirenia::{Appliance, LocalServer, Membership, VolumeFiles, api, tenants};
use flynn_types::engine::Engine;
use flynn_types::sirenia::Tunables;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::database::Valkey;
use crate::{Settings, ValkeyError, departure};

/// Why a peer exited without being shut down.
pub type RunError = flynn_sirenia::RunError<ValkeyError>;

/// Runs a peer until `shutdown` is cancelled, the peer fails, or its server crashes. Then stops the server and
/// deregisters.
pub async fn run(
    settings: Settings,
    mut membership: Membership,
    listener: TcpListener,
    shutdown: CancellationToken,
) -> Result<(), RunError> {
    let process = ServerProcess::lock(&settings.volume).await.map_err(|err| RunError::Database(err.into()))?;
    let mut files = VolumeFiles::open(&settings.volume).await?;
    if settings.cache {
        membership.singleton = true;
        files = files.interchangeable();
    }
    let key = Engine::VALKEY.id_key();
    let database =
        Arc::new(Valkey::new(settings, process, files.id().clone(), key.clone()).await.map_err(RunError::Database)?);

    let has_data = database.has_data();
    let server =
        LocalServer::<u64> { database: database.clone(), files, has_data, key, default_tunables: Tunables::default() };
    let discovery = membership.discovery.clone();
    let service = membership.service.clone();
    let appliance = Appliance::join(membership, server).await?;
    let routes = tenants::endpoints().into_routes(database.clone(), appliance.identities());
    let routes = routes.merge(departure::endpoints().into_routes(database.clone(), appliance.identities()));

    let crashed = database.process.wait_until_crashed();
    let passwords = database.follow_passwords(&discovery, &service);
    let monitor = async { match tokio::join!(database.monitor(), database.end_long_holds(), passwords).0 {} };
    appliance.serve(listener, routes, shutdown, crashed, monitor).await
}

/// Returns the access rules of a peer's API.
pub fn rules() -> Vec<Rule> {
    let mut rules = api::rules::<u64>();
    rules.extend(tenants::endpoints().into_rules());
    rules.extend(departure::endpoints().into_rules());
    rules
}
