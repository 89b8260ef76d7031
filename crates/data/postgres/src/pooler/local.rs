//! Runs the pooler of one host for one instance.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;
use std::{fs, io};

use flynn_catalogue::pooler;
use flynn_discoverd_client::{Client, Registration};
use flynn_types::controller::TlsCert;
use flynn_types::discoverd::Instance;
use flynn_types::engine::InstanceName;
use flynn_types::secret::Secret;
use tokio::net::TcpStream;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::PROGRAM;
use super::configuration::{self, Configuration, SETTINGS_FILE, USERS_FILE};
use super::console::Console;
use super::follower::Follower;
use crate::sql::POLL_INTERVAL;
use crate::tls::{CERTIFICATE_FILE, KEY_FILE};
use crate::{Account, ProgramError, Programs};

const AUTHORITY_FILE: &str = "authority.crt";
/// How often a replaced pooler looks for clients. By the first check, those who got its address have connected.
const RETIREMENT_CHECK_INTERVAL: Duration = Duration::from_secs(10);

pub struct LocalPooler {
    pub database: InstanceName,
    pub address: SocketAddr,
    /// The id of the host that the pooler serves.
    pub host: String,
    pub discovery: Client,
    /// The registration in discovery.
    pub instance: Instance,
    /// The password of the peers.
    pub password: Secret,
    pub certificate: TlsCert,
    /// A folder for the configuration that no other job can read.
    pub dir: PathBuf,
}

/// Why a pooler exited before its time. The controller then starts another one.
#[derive(Debug, thiserror::Error)]
pub enum PoolerError {
    #[error(transparent)]
    Programs(#[from] ProgramError),
    #[error("run PgBouncer")]
    Io(#[from] io::Error),
    #[error("PgBouncer exited unexpectedly with {0}: see its log")]
    Crashed(ExitStatus),
}

impl LocalPooler {
    /// Runs until `shutdown` is cancelled, the registration is lost, or a newer pooler has all of the host's clients.
    pub async fn run(&self, shutdown: CancellationToken) -> Result<(), PoolerError> {
        fs::write(self.dir.join(USERS_FILE), configuration::users(&self.password))?;
        fs::write(self.dir.join(CERTIFICATE_FILE), &self.certificate.cert)?;
        fs::write(self.dir.join(KEY_FILE), &self.certificate.key)?;
        fs::write(self.dir.join(AUTHORITY_FILE), &self.certificate.ca_cert)?;
        let follower = Follower::start(self.discovery.watch(&self.database.to_string()), self.address.port()).await;
        self.write_settings(follower.primary_ip())?;

        let programs = Programs::newest(Account::of_server()?)?;
        let mut process = programs.command(PROGRAM).arg(self.dir.join(SETTINGS_FILE)).spawn()?;
        while TcpStream::connect(self.address).await.is_err() {
            if let Some(status) = process.try_wait()? {
                return Err(PoolerError::Crashed(status));
            }
            sleep(POLL_INTERVAL).await;
        }

        let registration = self.discovery.register(&pooler::service(self.database), self.instance.clone());
        let result = tokio::select! {
            () = shutdown.cancelled() => Ok(()),
            () = self.wait_until_retired() => Ok(()),
            status = process.wait() => Err(PoolerError::Crashed(status?)),
            Err(err) = self.follow_primaries(follower, &registration) => Err(err.into()),
        };

        // No client may stay at a pooler that the primary cannot find.
        drop(process);
        registration.deregister().await;
        result
    }

    async fn follow_primaries(&self, mut follower: Follower, registration: &Registration) -> io::Result<!> {
        loop {
            follower.wait_for_change().await;

            // This session logs in during the pause, and so does not prolong it.
            let console = self.console()?;
            tokio::select! {
                () = follower.wait_for_primary() => {}
                Err(err) = self.pause(registration) => return Err(err),
            }

            registration.update(self.instance.clone());
            self.write_settings(follower.primary_ip())?;
            console.reload_and_resume().await?;
        }
    }

    /// Pauses, and tells the primary when the open transactions have ended. Returns only if that fails.
    async fn pause(&self, registration: &Registration) -> io::Result<!> {
        self.console()?.pause().await?;

        let mut paused = self.instance.clone();
        paused.meta.insert(pooler::PAUSED.to_owned(), "true".to_owned());
        registration.update(paused);
        std::future::pending().await
    }

    async fn wait_until_retired(&self) {
        let mut poolers = self.discovery.watch(&pooler::service(self.database));
        let mut first_index = None;
        // Events must not restart this wait, because a pooler that keeps crashing causes one every few seconds.
        let mut unused = Box::pin(self.wait_until_unused());
        poolers.wait_until_current().await;

        loop {
            // A former pooler may still be registered at this address, so the job's id has to match.
            let registered = &poolers.view().instances;
            let own =
                registered.get(&self.instance.id).filter(|own| pooler::job_id(own) == pooler::job_id(&self.instance));
            let index = own.map(|own| own.index);
            first_index = first_index.or(index);
            if index != first_index {
                info!("the pooler has lost its registration: closing all connections");
                return;
            }

            let is_replaced = own.is_some() && pooler::newest_on(&self.host, registered.values()) != own;
            if !is_replaced {
                unused.set(self.wait_until_unused());
            }
            tokio::select! {
                _ = poolers.next() => {}
                () = &mut unused, if is_replaced => {
                    info!("a newer pooler serves this host, and the last client has left");
                    return;
                }
            }
        }
    }

    async fn wait_until_unused(&self) {
        loop {
            sleep(RETIREMENT_CHECK_INTERVAL).await;
            if let Ok(mut console) = self.console()
                && console.clients().await.is_ok_and(|clients| clients.is_empty())
            {
                return;
            }
        }
    }

    fn write_settings(&self, primary: Option<IpAddr>) -> io::Result<()> {
        let configuration = Configuration {
            listen: self.address,
            primary_host: &primary.map_or_else(|| self.database.host(), |ip| ip.to_string()),
            server_port: self.database.engine.port,
            upstream_port: self.address.port(),
            login_retry_delay: Duration::from_millis(100),
            authority_file: Some(&self.dir.join(AUTHORITY_FILE)),
            users_file: &self.dir.join(USERS_FILE),
            certificate_dir: &self.dir,
        };
        fs::write(self.dir.join(SETTINGS_FILE), configuration.settings())
    }

    fn console(&self) -> io::Result<Console> {
        Console::open(self.address, &self.password)
    }
}
