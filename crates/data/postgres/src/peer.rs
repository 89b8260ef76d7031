//! Runs a peer: its volume, its server, its cluster membership and its HTTP API.

use std::sync::Arc;
use std::time::Duration;

use flynn_catalogue::pooler;
use flynn_identity::Rule;
use flynn_sirenia::{
    Appliance, ApplianceError, Handle, LocalServer, Membership, VolumeFiles, api, log_archive, tenants,
};
use flynn_types::engine::Engine;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::database::{Postgres, Settings};
use crate::error::PostgresError;
use crate::lsn::WalPosition;
use crate::pooler::central::{self, Pool};
use crate::quota::{self, Enforcer, Quotas};
use crate::tenants::PostgresTenants;
use crate::{tunables, upgrade};

const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How a peer is set up.
pub struct PeerConfig {
    pub settings: Settings,
    pub quotas: Quotas,
    pub membership: Membership,
}

/// Why a peer exited without being shut down.
pub type RunError = flynn_sirenia::RunError<PostgresError>;

/// Runs a peer until `shutdown` is cancelled, the peer fails, or its server crashes. Then stops the server and
/// deregisters.
///
/// # Errors
/// Fails on problems that need a repair or a restart of the process.
pub async fn run(mut config: PeerConfig, listener: TcpListener, shutdown: CancellationToken) -> Result<(), RunError> {
    std::fs::create_dir_all(&config.settings.volume).map_err(ApplianceError::from)?;
    let files = VolumeFiles::open(&config.settings.volume).await?;
    let key = Engine::POSTGRES.id_key();
    let database = Postgres::open(config.settings, files.id().clone(), key.clone()).await;
    let database = Arc::new(database.map_err(RunError::Database)?);
    if !config.membership.singleton {
        database.check_free_space().map_err(RunError::Database)?; // before other peers depend on this one
    }

    let pool = Pool::of(&config.membership);
    if pool.is_some() {
        config.membership.instance.meta.insert(pooler::SUPPORTED.to_owned(), "true".to_owned());
    }

    let mut default_tunables = tunables::defaults();
    default_tunables.data.extend(database.settings.size.tunables());

    let discovery = config.membership.discovery.clone();
    let has_data = database.has_data();
    let server = LocalServer::<WalPosition> { database: database.clone(), files, has_data, key, default_tunables };
    let appliance = Appliance::join(config.membership, server).await?;
    let handle = appliance.handle();
    let reserve_bytes = config.quotas.disk_reserve_bytes;
    let enforcer = Arc::new(Enforcer::new(database.clone(), handle.clone(), discovery, config.quotas));
    let routes = quota::api::endpoints().into_routes(enforcer.clone(), appliance.identities());
    let manager =
        Arc::new(PostgresTenants { database: database.clone(), enforcer: enforcer.clone(), pool: pool.clone() });
    let routes = routes.merge(tenants::endpoints().into_routes(manager, appliance.identities()));
    let routes = routes.merge(log_archive::endpoints().into_routes(database.clone(), appliance.identities()));
    let routes = routes.merge(upgrade::endpoints().into_routes(database.clone(), appliance.identities()));

    let monitor = async {
        tokio::select! {
            failed = database.monitor_standby() => failed,
            failed = monitor_primary(&database, &handle) => failed,
            never = database.end_long_holds() => match never {},
            never = enforcer.run() => match never {},
            never = database.maintain_archive_slot(reserve_bytes) => match never {},
            never = central::run(&database, &handle, pool.as_ref()) => match never {},
        }
    };
    appliance.serve(listener, routes, shutdown, database.wait_until_crashed(), monitor).await
}

/// Returns the access rules of a peer's API.
pub fn rules() -> Vec<Rule> {
    let mut rules = api::rules::<WalPosition>();
    rules.extend(quota::api::endpoints().into_rules());
    rules.extend(tenants::endpoints().into_rules());
    rules.extend(log_archive::endpoints().into_rules());
    rules.extend(upgrade::endpoints().into_rules());
    rules
}

/// Returns when the primary's volume is full while a sync and an async can take over.
async fn monitor_primary(database: &Postgres, peer: &Handle) -> PostgresError {
    loop {
        tokio::time::sleep(SPACE_CHECK_INTERVAL).await;
        let can_hand_over = peer.snapshot().successor().is_some();
        if can_hand_over && let Err(full @ PostgresError::Full { .. }) = database.check_free_space() {
            return full;
        }
    }
}
