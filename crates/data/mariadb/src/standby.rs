//! The server as a sync or an async.

use std::net::SocketAddr;
use std::time::Duration;

use flynn_types::sirenia::{Config, PeerId, Role};
use sqlx_mysql::MySqlConnectOptions;
use tracing::{info, warn};

use crate::database::{MariaDb, Mode, POLL_INTERVAL, api_url, replica_user, status_of};
use crate::error::{MariaDbError, Result};
use crate::settings::RELAY_LOG_DIR;
use crate::sql::{Sql, sequence_number};
use crate::{Position, relay_log};

/// How long a standby waits for its upstream to admit it. MariaDB itself would retry only after a second.
const ADMISSION_TIMEOUT: Duration = Duration::from_millis(500);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const APPLY_THREADS: u32 = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Upstream {
    pub(crate) id: PeerId,
    pub(crate) api_url: String,
    address: SocketAddr,
}

impl MariaDb {
    /// A standby without a database stays stopped until its monitor has taken a copy.
    pub(crate) async fn run_as_standby(&self, config: &Config, downstream: Option<&str>) -> Result<()> {
        let peer = config.upstream.as_ref().ok_or(MariaDbError::NoUpstream)?;
        let address = peer.addr.parse().map_err(|_| MariaDbError::NoUpstream)?;
        let upstream = Upstream { id: self.key.peer(peer), api_url: api_url(peer), address };
        let mode = Mode::Standby(upstream.clone());
        if self.mode() == mode {
            return if self.process.is_ready() { self.admit(downstream).await } else { Ok(()) };
        }

        self.mode.send_replace(Mode::Unassigned);
        if self.process.is_ready()
            && self.sql().await?.is_true("@@rpl_semi_sync_master_enabled OR NOT @@read_only").await?
        {
            self.stop().await;
        }
        if self.has_database() {
            if config.role == Role::Async && !self.process.is_ready() && !self.process.is_starting() {
                self.start_without_unfinished_commits().await?;
            }
            self.replicate(&upstream, downstream).await?;
        }
        self.mode.send_replace(mode);
        Ok(())
    }

    /// Spares a deposed primary a full copy. Only an async may do this, because it has vouched for no commit.
    async fn start_without_unfinished_commits(&self) -> Result<()> {
        self.discard(RELAY_LOG_DIR).await?;
        match self.start_with(&["--init-rpl-role=SLAVE"]).await {
            // The server refuses if a schema change follows these commits. An ordinary start keeps them.
            Ok(_) | Err(MariaDbError::Exited) => Ok(()),
            Err(err) => Err(err),
        }
    }

    async fn replicate(&self, upstream: &Upstream, downstream: Option<&str>) -> Result<()> {
        let mut sql = self.start().await?;
        self.admit(downstream).await?;
        match self.apply_relay_log(&mut sql).await {
            Err(MariaDbError::RelayLog(reason)) => {
                warn!(reason, "cannot apply the relay log: this peer needs a copy");
                return Ok(());
            }
            result => result?,
        }

        let (host, port) = (upstream.address.ip().to_string(), upstream.address.port());
        let user = replica_user(&upstream.id, &self.id);
        let password = self.settings.admin_password.expose();
        let login = MySqlConnectOptions::new().host(&host).port(port).username(&user).password(password);
        let admitted = async {
            while Sql::connect(login.clone()).await.is_err() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(ADMISSION_TIMEOUT, admitted).await;

        // Separate statements, so that the server does not carry on after this call is cancelled.
        let gtid = sql.last_gtid().await?;
        sql.execute(&format!("SET GLOBAL gtid_slave_pos = '{gtid}'")).await?;
        sql.execute(&format!("SET GLOBAL slave_parallel_threads = {APPLY_THREADS}")).await?;
        sql.execute(&format!(
            "CHANGE MASTER TO MASTER_HOST = '{host}', MASTER_PORT = {port}, MASTER_USER = '{user}', \
             MASTER_PASSWORD = '{password}', MASTER_USE_GTID = slave_pos, MASTER_CONNECT_RETRY = 1, MASTER_SSL = 0"
        ))
        .await?;
        sql.execute("START SLAVE").await
    }

    /// Stops replication, and applies every complete transaction that was received.
    pub(crate) async fn apply_relay_log(&self, sql: &mut Sql) -> Result<()> {
        sql.execute("STOP SLAVE IO_THREAD").await?;
        while let Some(status) = sql.rows("SHOW SLAVE STATUS").await?.pop()
            && status.text("Slave_SQL_Running")? == "Yes"
            && sql.position().await?.offset < sequence_number(&status.text("Gtid_IO_Pos")?)?
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        sql.execute("STOP SLAVE").await?;

        // After a restart, only the files know what was received.
        let applied = sql.position().await?.offset;
        let dir = self.settings.path(RELAY_LOG_DIR);
        let Some(backlog) = flynn_tasks::blocking(move || relay_log::find_backlog(&dir, applied)).await?? else {
            return Ok(());
        };
        if backlog.first != applied + 1 {
            return Err(MariaDbError::RelayLog(format!("transaction {} is missing", applied + 1)));
        }
        info!(from = backlog.first, to = backlog.last, "applying the relay log");

        // Parallel threads crash the server when they start in the middle of a file.
        sql.execute("SET GLOBAL slave_parallel_threads = 0").await?;
        // With GTIDs, the start would delete the log. The host is required, but is never contacted.
        sql.execute(&format!(
            "CHANGE MASTER TO MASTER_HOST = 'localhost', MASTER_USE_GTID = no, RELAY_LOG_FILE = '{}', RELAY_LOG_POS = {}",
            backlog.file.file_name().unwrap_or_default().display(),
            backlog.offset
        ))
        .await?;
        sql.execute("START SLAVE SQL_THREAD").await?;

        loop {
            let status = sql.rows("SHOW SLAVE STATUS").await?.pop().ok_or(sqlx::Error::RowNotFound)?;
            if sql.position().await?.offset >= backlog.last {
                return sql.execute("STOP SLAVE").await;
            }
            if status.text("Slave_SQL_Running")? == "No" {
                return Err(MariaDbError::RelayLog(status.text("Last_SQL_Error")?));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Restarts replication when it fails. Takes a copy if it fails again at the same place although the upstream is ahead:
    /// then the histories differ, or the upstream's log has expired.
    pub(crate) async fn monitor_standby(&self, upstream: &Upstream) -> Result<!> {
        let mut failed_at = None;
        loop {
            let own = if self.process.is_ready() { Some(self.wait_until_replication_fails().await?) } else { None };
            let status = status_of(&upstream.api_url, &upstream.id).await;
            let is_ahead = status.and_then(|status| status.xlog.parse::<Position>().ok()) > own;
            let needs_copy = is_ahead && (!self.has_database() || (own.is_some() && failed_at == own));
            failed_at = own.filter(|_| is_ahead);

            if needs_copy {
                if self.process.is_ready() {
                    // A commit that this server acknowledged from now on would be missing from the copy.
                    self.sql().await?.execute("STOP SLAVE").await?;
                }
                self.download_copy(upstream).await?;
            }

            let downstream = self.changing.lock().await;
            if self.mode() == Mode::Standby(upstream.clone()) {
                if needs_copy {
                    self.install_new_database().await?;
                }
                if self.has_database() {
                    self.replicate(upstream, downstream.as_deref()).await?;
                }
            }
            drop(downstream);
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn wait_until_replication_fails(&self) -> Result<Position> {
        let apps = "SELECT DISTINCT user AS name FROM information_schema.processlist WHERE user RLIKE '^[0-9a-f]{32}$'";
        let mut sql = self.sql().await?;
        while let Some(status) = sql.rows("SHOW SLAVE STATUS").await?.pop()
            && status.text("Slave_IO_Running")? != "No"
            && status.text("Slave_SQL_Running")? != "No"
        {
            // A client that stays connected to a standby can never write, and its locks could block replication.
            for app in sql.rows(apps).await? {
                sql.disconnect(&app.text("name")?).await?;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        sql.position().await
    }
}
