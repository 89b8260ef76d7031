//! Runs a peer: its volume, its server, its cluster membership and its HTTP API.

use std::sync::Arc;

use flynn_identity::Rule;
use flynn_sirenia::process::ServerProcess;
use flynn_sirenia::{Appliance, LocalServer, LogHold, Membership, VolumeFiles, api, log_archive, tenants};
use flynn_types::engine::Engine;
use flynn_types::sirenia::Tunables;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::database::MariaDb;
use crate::{MariaDbError, Position, Settings, copy};

/// Why a peer exited without being shut down.
pub type RunError = flynn_sirenia::RunError<MariaDbError>;

/// Runs a peer until `shutdown` is cancelled, the peer fails, or its server crashes. Then stops the server and
/// deregisters.
pub async fn run(
    settings: Settings,
    membership: Membership,
    listener: TcpListener,
    shutdown: CancellationToken,
) -> Result<(), RunError> {
    let process = ServerProcess::lock(&settings.volume).await.map_err(|err| RunError::Database(err.into()))?;
    let files = VolumeFiles::open(&settings.volume).await?;
    let key = Engine::MARIADB.id_key();
    let database = Arc::new(MariaDb {
        log_hold: LogHold::new(&settings.volume),
        settings,
        id: files.id().clone(),
        key: key.clone(),
        host_name: format!("leader.{}.discoverd", membership.service),
        process,
        changing: Default::default(),
        is_stop_planned: Default::default(),
        mode: Default::default(),
        limit_history: Default::default(),
    });

    let has_data = database.has_data();
    let server = LocalServer::<Position> {
        database: database.clone(),
        files,
        has_data,
        key,
        default_tunables: Tunables::default(),
    };
    let appliance = Appliance::join(membership, server).await?;
    let routes = tenants::endpoints().into_routes(database.clone(), appliance.identities());
    let routes = routes.merge(log_archive::endpoints().into_routes(database.clone(), appliance.identities()));
    let routes = routes.merge(copy::endpoints().into_routes(database.clone(), appliance.identities()));

    let crashed = database.process.wait_until_crashed();
    let monitor = async {
        tokio::select! {
            never = database.monitor() => match never {},
            never = database.purge_logs() => match never {},
        }
    };
    appliance.serve(listener, routes, shutdown, crashed, monitor).await
}

/// Returns the access rules of a peer's API.
pub fn rules() -> Vec<Rule> {
    let mut rules = api::rules::<Position>();
    rules.extend(tenants::endpoints().into_rules());
    rules.extend(log_archive::endpoints().into_rules());
    rules.extend(copy::endpoints().into_rules());
    rules
}
