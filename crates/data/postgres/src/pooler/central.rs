//! The primary's part of the pool: it runs the central pooler, and disconnects clients at all poolers.

use std::io;
use std::net::SocketAddr;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use flynn_catalogue::pooler;
use flynn_discoverd_client::Client;
use flynn_sirenia::{Handle, Membership, PeerSnapshot, RETRY_DELAY};
use flynn_types::discoverd::Instance;
use flynn_types::secret::Secret;
use futures_util::future::try_join_all;
use tokio::net::TcpStream;
use tracing::warn;

use super::PROGRAM;
use super::configuration::{self, Configuration, SETTINGS_FILE, USERS_FILE};
use super::console::{Console, SILENCE_TIMEOUT};
use crate::database::Postgres;
use crate::tls::CERTIFICATE_FILE;

const RESTART_DELAY: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(crate) struct Pool {
    /// The address of the central pooler while this peer is the primary.
    address: SocketAddr,
    discovery: Client,
    /// The service of the local poolers.
    service: String,
}

impl Pool {
    /// Returns `None` for the platform's own server, which has no pool.
    pub(crate) fn of(membership: &Membership) -> Option<Self> {
        let instance = pooler::pooled_instance(&membership.service)?;
        let server: SocketAddr = membership.instance.addr.parse().ok()?;
        Some(Self {
            address: SocketAddr::new(server.ip(), instance.engine.pool_port?),
            discovery: membership.discovery.clone(),
            service: pooler::service(instance),
        })
    }

    /// Closes a role's connections to all poolers. `password` is that of the peers.
    pub(crate) async fn disconnect(&self, role: &str, password: &Secret) -> io::Result<()> {
        let poolers = self.discovery.instances(&self.service).await.map_err(io::Error::other)?;
        let disconnecting = poolers.iter().map(|pooler| self.disconnect_or_evict(pooler, role, password));
        try_join_all(disconnecting).await?;

        if TcpStream::connect(self.address).await.is_err() {
            return Ok(());
        }
        Console::open(self.address, password)?.disconnect(role).await
    }

    /// A pooler that cannot be reached loses its registration, and so all of its clients.
    async fn disconnect_or_evict(&self, pooler: &Instance, role: &str, password: &Secret) -> io::Result<()> {
        let address = pooler.addr.parse().map_err(io::Error::other)?;
        let deadline = Instant::now() + SILENCE_TIMEOUT;
        while Instant::now() < deadline {
            if Console::open(address, password)?.disconnect(role).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }

        warn!(%address, "cannot close the connections of a role at a pooler: deregistering the pooler");
        match self.discovery.remove_instance(&self.service, &pooler.id).await {
            Err(err) if !err.is_not_found() => Err(io::Error::other(err)),
            _ => Ok(()),
        }
    }
}

/// Runs the pooler only while the peer is the primary, so that its clients look for the new one after a failover.
pub(crate) async fn run(database: &Postgres, peer: &Handle, pool: Option<&Pool>) -> ! {
    let Some(pool) = pool else { std::future::pending().await };
    let mut snapshots = peer.watch();

    while snapshots.wait_for(PeerSnapshot::runs_as_primary).await.is_ok() {
        let outcome = tokio::select! {
            _ = snapshots.wait_for(|snapshot| !snapshot.runs_as_primary()) => None,
            outcome = serve(database, pool.address) => Some(outcome),
        };
        if let Some(outcome) = outcome {
            warn!(?outcome, "the connection pooler has ended: starting it again");
        }
        tokio::time::sleep(RESTART_DELAY).await;
    }
    std::future::pending().await
}

async fn serve(database: &Postgres, address: SocketAddr) -> io::Result<ExitStatus> {
    // A new server gets its certificate only after `initdb`, and the pooler cannot start without one.
    let certificate_dir = database.volume_dir.database();
    while !certificate_dir.join(CERTIFICATE_FILE).try_exists()? {
        tokio::time::sleep(RESTART_DELAY).await;
    }

    let settings = &database.settings;
    let [users_file, settings_file] = [USERS_FILE, SETTINGS_FILE].map(|name| settings.volume.join(name));
    let configuration = Configuration {
        listen: address,
        // The pooler connects to the job's own address, because the server trusts its superuser on loopback.
        primary_host: &address.ip().to_string(),
        server_port: settings.port,
        upstream_port: settings.port,
        login_retry_delay: Duration::from_secs(1),
        authority_file: None,
        users_file: &users_file,
        certificate_dir: &certificate_dir,
    };

    database.volume_dir.write_unsynced(&users_file, &configuration::users(&settings.password.current))?;
    database.volume_dir.write_unsynced(&settings_file, &configuration.settings())?;
    database.programs.command(PROGRAM).arg(settings_file).status().await
}
