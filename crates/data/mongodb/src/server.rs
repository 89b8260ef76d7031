//! Starts and stops the server on a peer's volume.

use std::time::Duration;

use bson::doc;
use flynn_sirenia::process::{ServerProcess, User, remove_dir};
use flynn_types::error::with_causes;
use tracing::{info, warn};

use crate::error::{MongoError, Result};
use crate::replica_set::ReplicaSet;
use crate::{Connection, Settings};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(15);
const STOP_TIMEOUT: Duration = Duration::from_secs(40);
/// The allocator's per-processor caches crash on Linux 6.19 to 7.0.13. They stay off while glibc owns the restartable
/// sequences that they need. The server warns of that in its log, and advises the value 0.
const WITHOUT_PER_CPU_CACHES: (&str, &str) = ("GLIBC_TUNABLES", "glibc.pthread.rseq=1");

pub(crate) struct Server {
    pub(crate) settings: Settings,
    pub(crate) process: ServerProcess,
}

impl Server {
    pub(crate) async fn lock(settings: Settings) -> Result<Self> {
        Ok(Self { process: ServerProcess::lock(&settings.volume).await?, settings })
    }

    pub(crate) fn has_files(&self) -> bool {
        self.settings.data_dir().join("WiredTiger").exists()
    }

    /// Logs in as the members do. That works before there is any user, so the server never runs without authentication.
    pub(crate) async fn connect(&self) -> Result<Connection> {
        Connection::open(self.settings.local_address(), "local", "__system", &self.settings.member_key()).await
    }

    /// Waits without a timeout, because the recovery after a crash may take long.
    pub(crate) async fn start(&self) -> Result<()> {
        let settings = &self.settings;
        remove_dir(&settings.scratch_dir()).await?;
        User::TOOLS.create_dir(&settings.scratch_dir())?;
        User::SERVER.create_dir(&settings.data_dir())?;
        User::SERVER.write(&settings.key_file(), &settings.member_key())?;

        let mut command = User::SERVER.command("mongod");
        command.envs([WITHOUT_PER_CPU_CACHES]);
        self.process.spawn(command.args(settings.server_options())).map_err(MongoError::Spawn)?;
        while self.process.is_starting() && self.connect().await.is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        self.process.mark_ready();
        if self.process.is_ready() { Ok(()) } else { Err(MongoError::Exited) }
    }

    /// Starts again without data. The other members then send their configuration, and the server copies their data.
    pub(crate) async fn restart_empty(&self) -> Result<()> {
        self.process.kill().await;

        // The data is moved in one step, so that a crash cannot leave a part of it in place.
        tokio::fs::rename(self.settings.data_dir(), self.settings.scratch_dir().join("stale")).await?;
        self.start().await
    }

    pub(crate) async fn stop(&self) {
        if self.process.is_ready() {
            match tokio::time::timeout(HAND_OVER_TIMEOUT, self.hand_over()).await {
                Ok(Ok(())) => {}
                Ok(Err(err)) => warn!(err = with_causes(&err), "cannot hand over to another member"),
                Err(_) => warn!("no other member has taken over in time"),
            }
        }
        self.process.stop(STOP_TIMEOUT).await;
    }

    /// Makes a primary pause its writes until a secondary has them all, and ask that secondary to take over at once.
    async fn hand_over(&self) -> Result<()> {
        let mut connection = self.connect().await?;
        let Some(set) = ReplicaSet::read(&mut connection).await? else { return Ok(()) };
        if !set.me.is_primary() || !set.others.iter().any(|member| member.votes && member.is_secondary()) {
            return Ok(());
        }

        info!("handing over to another member");
        connection.run("admin", doc! { "replSetStepDown": 60, "secondaryCatchUpPeriodSecs": 10 }).await?;

        // The successor may need this member's vote.
        while !connection.run("admin", doc! { "hello": 1 }).await?.contains_key("primary") {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
