//! The provider of databases for apps, `postgres-api`.
//!
//! Each database is owned by a role of its own; the roles of other apps cannot connect to it.

mod api;
mod provision;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use flynn_discoverd_client::{Client, DiscoverdError};
use flynn_http::ServerOptions;
use flynn_identity::{Identities, Rule};
use flynn_tasks::Backoff;
use flynn_types::discoverd::Instance;
use flynn_types::error::with_causes;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::sql::{Passwords, Sql, SqlError};

/// Timeout for looking up the leader in discoverd.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// How the provider is set up.
pub struct ProviderConfig {
    /// The peers' service name in discoverd.
    pub service: String,
    /// Password of the role `flynn`.
    pub password: Passwords,
    pub discovery: Client,
    /// The instance to register for this process.
    pub instance: Instance,
}

/// Why a database could not be created or removed.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error("service {0} has no leader: no peer of the database is ready to take writes")]
    NoLeader(String),
    #[error("the leader's address {0:?} has no host and port")]
    Address(String),
    #[error("the database takes no writes at the moment")]
    ReadOnly,
    #[error("look up the leader in discoverd")]
    Discovery(#[from] DiscoverdError),
    #[error("query the database")]
    Sql(#[from] SqlError),
}

/// Serves the provider's API until `shutdown` is cancelled. Registers once the database accepts writes; until then,
/// requests fail with the reason.
///
/// # Errors
/// Fails if the API cannot be served.
pub async fn run(config: ProviderConfig, listener: TcpListener, shutdown: CancellationToken) -> io::Result<()> {
    let name = format!("{}-api", config.service);
    let database = Arc::new(Database {
        service: config.service,
        password: config.password,
        discovery: config.discovery.clone().with_retry_timeout(LEADER_TIMEOUT),
    });
    let router = api::endpoints().into_router(database.clone(), Identities::new(Some(&config.discovery)));
    let serving = flynn_http::serve(listener, router, shutdown.clone(), ServerOptions::default());
    let registered = async {
        if shutdown.run_until_cancelled(database.wait_until_writable()).await.is_some() {
            info!(service = name, "registering");
            let registration = config.discovery.register(&name, config.instance);
            shutdown.cancelled().await;
            registration.deregister().await;
        }
    };
    let (served, ()) = tokio::join!(serving, registered);
    served
}

/// Returns the access rules of the provider's API.
pub fn rules() -> Vec<Rule> {
    api::endpoints().into_rules()
}

/// Connects to the current primary.
struct Database {
    service: String,
    password: Passwords,
    discovery: Client,
}

impl Database {
    /// Waits until the primary accepts writes.
    async fn wait_until_writable(&self) {
        let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(2));
        loop {
            match self.connect().await {
                Ok(sql) => return sql.close().await,
                Err(err) => info!(reason = with_causes(&err), "the database takes no writes yet"),
            }
            tokio::time::sleep(backoff.pause()).await;
        }
    }

    async fn leader(&self) -> Result<Instance, ProviderError> {
        self.discovery.leader(&self.service).await?.ok_or_else(|| ProviderError::NoLeader(self.service.clone()))
    }

    /// Connects to a writable primary. There is no pool: requests are rare, idle connections cost memory, and after a
    /// failover they would point to the wrong server.
    async fn connect(&self) -> Result<Sql, ProviderError> {
        let leader = self.leader().await?;
        let address = leader.host_port().ok_or_else(|| ProviderError::Address(leader.addr.clone()))?;
        let (mut sql, _) = Sql::connect_to_peer(address.0, address.1, &self.password).await?;
        match sql.query_text("SHOW transaction_read_only").await?.as_deref() {
            Some("off") => Ok(sql),
            _ => Err(ProviderError::ReadOnly),
        }
    }
}
