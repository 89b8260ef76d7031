//! The database of a peer, as the state machine sees it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use flynn_sirenia::process::ServerProcess;
use flynn_sirenia::{Database, FenceFailure, LogHold};
use flynn_types::discoverd::Instance;
use flynn_types::error::with_causes;
use flynn_types::sirenia::{Config, DatabaseInfo, IdKey, PeerId, Role, Status};
use tokio::sync::{Mutex, watch};
use tracing::warn;

use crate::error::Result;
use crate::limits::LimitHistory;
use crate::sql::Sql;
use crate::standby::Upstream;
use crate::{Position, Settings};

/// Short, because writes wait during a takeover.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(25);
const STATUS_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a primary that is about to stop may write out its cache.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct MariaDb {
    pub(crate) settings: Settings,
    pub(crate) id: PeerId,
    pub(crate) key: IdKey,
    /// The name under which apps reach the primary.
    pub(crate) host_name: String,
    pub(crate) process: ServerProcess,
    /// Locked by every operation that changes the server or its mode. Holds the downstream's replication user.
    pub(crate) changing: Mutex<Option<String>>,
    pub(crate) mode: watch::Sender<Mode>,
    /// Locked while the rights of tenants change.
    pub(crate) limit_history: Mutex<LimitHistory>,
    /// Only a planned stop waits for transactions. A deposed primary could not commit them.
    pub(crate) is_stop_planned: AtomicBool,
    pub(crate) log_hold: LogHold,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Stopped, fenced, or between two roles.
    #[default]
    Unassigned,
    Primary {
        generation: u64,
        has_sync: bool,
        open: bool,
    },
    Standby(Upstream),
}

pub(crate) fn replica_user(upstream: &PeerId, downstream: &PeerId) -> String {
    format!("replica_{upstream}_{downstream}").replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
}

pub(crate) fn generation(config: &Config) -> u64 {
    config.state.as_ref().map_or(0, |state| state.generation)
}

/// Returns the status of the peer whose API is at `url`, if it has this id.
pub(crate) async fn status_of(url: &str, id: &PeerId) -> Option<DatabaseInfo> {
    let status: Status = flynn_http::Client::new(url).with_timeout(STATUS_TIMEOUT).get_json("/status").await.ok()?;
    status.peer.filter(|peer| peer.id == *id).and(status.database)
}

pub(crate) fn api_url(peer: &Instance) -> String {
    flynn_sirenia_client::Client::of(peer).map(|client| client.base().to_owned()).unwrap_or_default()
}

impl MariaDb {
    pub(crate) fn mode(&self) -> Mode {
        self.mode.borrow().clone()
    }

    /// Lets only this user replicate. Replication users are local to each server.
    pub(crate) async fn admit(&self, admitted: Option<&str>) -> Result<()> {
        let mut sql = self.sql().await?;
        sql.execute("SET sql_log_bin = OFF").await?;

        let others = format!("user RLIKE '^replica_[a-z0-9_]+$' AND user != '{}'", admitted.unwrap_or_default());
        for row in sql.rows(&format!("SELECT user AS name FROM mysql.global_priv WHERE {others}")).await? {
            sql.execute(&format!("DROP USER IF EXISTS '{}'", row.text("name")?)).await?;
        }
        let connected = format!("SELECT user AS name FROM information_schema.processlist WHERE {others}");
        while let Some(row) = sql.rows(&connected).await?.pop() {
            sql.disconnect(&row.text("name")?).await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        if let Some(user) = admitted {
            let password = self.settings.admin_password.expose();
            sql.execute(&format!("GRANT REPLICATION SLAVE ON *.* TO '{user}' IDENTIFIED BY '{password}'")).await?;
        }
        Ok(())
    }

    /// Does the work that lasts for as long as the server keeps a role.
    pub(crate) async fn monitor(&self) -> ! {
        let mut modes = self.mode.subscribe();
        loop {
            let mode = modes.borrow_and_update().clone();
            let work = async {
                let Err(err) = match &mode {
                    Mode::Primary { .. } => self.monitor_primary().await,
                    Mode::Standby(upstream) => self.monitor_standby(upstream).await,
                    Mode::Unassigned => std::future::pending().await,
                };
                warn!(err = with_causes(&err), "cannot maintain the server: retrying");
                tokio::time::sleep(flynn_sirenia::RETRY_DELAY).await;
            };
            tokio::select! {
                biased; // the work of an earlier mode must not continue
                _ = modes.changed() => {}
                () = work => {}
            }
        }
    }

    async fn wait_until_caught_up(&self, config: &Config) -> Result<()> {
        let Some(downstream) = &config.downstream else { return Ok(()) };
        let (url, id) = (api_url(downstream), self.key.peer(downstream));
        while !self.process.is_ready() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        let mut sql = self.sql().await?;
        let target = sql.position().await?;
        loop {
            // A new sync must know its role before it acknowledges a commit: an async discards its relay log at a restart.
            if sql.has_downstream().await?
                && let Some(status) = status_of(&url, &id).await
                && status.config.as_ref().map(generation) >= Some(generation(config))
                && status.xlog.parse().is_ok_and(|position: Position| position >= target)
            {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn fence_server(&self, mut sql: Sql) -> Result<Position> {
        self.mode.send_replace(Mode::Unassigned);
        if sql.waits_for_sync().await? {
            self.cut_off_sync().await;
        } else {
            self.end_writes().await;
            self.apply_relay_log(&mut self.start().await?).await?;
        }
        self.start().await?.position().await
    }

    async fn describe(&self) -> Result<DatabaseInfo> {
        let mut sql = self.sql().await?;
        let xlog = sql.position().await?.to_string();
        Ok(DatabaseInfo { xlog, user_exists: true, read_write: sql.is_writable().await?, ..DatabaseInfo::default() })
    }

    async fn flush_cache(&self) -> Result<()> {
        let dirty_pages = "SELECT modified_database_pages FROM information_schema.innodb_buffer_pool_stats";
        let mut sql = self.sql().await?;
        sql.execute("SET GLOBAL innodb_max_dirty_pages_pct = 0").await?;
        while sql.number(dirty_pages).await? > 1000 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

#[async_trait]
impl Database<Position> for MariaDb {
    async fn configure(&self, config: &Config) -> Result<(), String> {
        let mut downstream = self.changing.lock().await;
        *downstream = config.downstream.as_ref().map(|peer| replica_user(&self.id, &self.key.peer(peer)));
        let result = match config.role {
            Role::Primary => self.run_as_primary(config, downstream.as_deref()).await,
            Role::Sync | Role::Async => self.run_as_standby(config, downstream.as_deref()).await,
            _ => {
                let was_open = matches!(self.mode.send_replace(Mode::Unassigned), Mode::Primary { open: true, .. });
                if was_open && self.is_stop_planned.load(Ordering::Relaxed) {
                    self.drain_and_stop().await;
                } else {
                    self.stop().await;
                }
                Ok(())
            }
        };
        result.map_err(|err| with_causes(&err)).inspect_err(|err| warn!(err, "cannot configure the server"))
    }

    async fn fence(&self, at_least: &Position) -> Result<Position, FenceFailure<Position>> {
        let mut downstream = self.changing.lock().await;
        if !self.process.is_ready() {
            return Err(FenceFailure::Offline);
        }

        let failed = |err| FenceFailure::Failed(with_causes(&err));
        let mut sql = self.sql().await.map_err(failed)?;
        let position = sql.position().await.map_err(failed)?;
        if position < *at_least {
            return Err(FenceFailure::Behind(position));
        }
        *downstream = None;
        self.fence_server(sql).await.map_err(failed)
    }

    async fn caught_up(&self, config: &Config) -> Result<(), String> {
        self.wait_until_caught_up(config).await.map_err(|err| with_causes(&err))
    }

    async fn open(&self) -> Result<(), String> {
        let _changing = self.changing.lock().await;
        if let Mode::Primary { generation, has_sync, open: false } = self.mode() {
            self.accept_writes(has_sync).await.map_err(|err| with_causes(&err))?;
            self.mode.send_replace(Mode::Primary { generation, has_sync, open: true });
        }
        Ok(())
    }

    async fn prepare_to_stop(&self) {
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, self.flush_cache()).await; // the stop only takes longer without it
        self.is_stop_planned.store(true, Ordering::Relaxed);
    }

    async fn info(&self) -> DatabaseInfo {
        if !self.process.is_ready() {
            return DatabaseInfo::default();
        }
        DatabaseInfo { running: true, ..self.describe().await.unwrap_or_default() }
    }
}
