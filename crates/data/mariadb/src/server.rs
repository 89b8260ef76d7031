//! Creates, starts and stops the server.

use std::io;
use std::process::Output;
use std::time::Duration;

use flynn_durable::AtomicFile;
use flynn_sirenia::process::{User, remove_dir, sync_dir};
use sqlx_mysql::MySqlConnectOptions;
use tracing::warn;

use crate::database::{MariaDb, POLL_INTERVAL};
use crate::error::{MariaDbError, Result};
use crate::settings::{
    BINARY_LOG_DIR, CERTIFICATE_FILE, CONFIGURATION_FILE, DATA_DIR, DATABASE_DIR, KEY_FILE, NEW_DATA_DIR,
    NEW_DATABASE_DIR, OLD_DATABASE_DIR, RELAY_LOG_DIR, RUN_DIR, SOCKET_FILE, TRASH_DIR, USED_FILE,
};
use crate::sql::Sql;

pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long running writes may take to finish before the server is killed.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_MESSAGE_BYTES: usize = 2000;

/// Fails with the end of a program's messages.
pub(crate) fn check_output(action: &'static str, output: io::Result<Output>) -> Result<()> {
    let message = match output {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(Output { status, stderr, .. }) => {
            format!("{status}: {}", String::from_utf8_lossy(&stderr[stderr.len().saturating_sub(MAX_MESSAGE_BYTES)..]))
        }
        Err(err) => err.to_string(),
    };
    Err(MariaDbError::Program { action, message })
}

impl MariaDb {
    pub(crate) fn has_database(&self) -> bool {
        self.settings.path(DATA_DIR).exists()
    }

    /// Whether the volume has, or had, a database.
    pub(crate) fn has_data(&self) -> bool {
        self.has_database() || self.settings.path(USED_FILE).exists()
    }

    /// Connects with all rights, including that to write while the server is read-only.
    pub(crate) async fn sql(&self) -> Result<Sql> {
        self.sql_as("root").await
    }

    /// Connects for work beside the apps. Fails unless apps may write, and stops writing when they must.
    pub(crate) async fn sql_if_writable(&self) -> Result<Sql> {
        let mut sql = self.sql_as("manager").await?;
        if sql.is_writable().await? { Ok(sql) } else { Err(MariaDbError::NotWritable) }
    }

    async fn sql_as(&self, user: &str) -> Result<Sql> {
        Sql::connect(MySqlConnectOptions::new().socket(self.settings.path(SOCKET_FILE)).username(user)).await
    }

    pub(crate) async fn create_database(&self) -> Result<()> {
        self.clear_new_database().await?;
        let mut command = User::SERVER.command("bash");
        command.args(["-c", include_str!("create.sh"), "-"]).arg(self.settings.path(NEW_DATA_DIR));
        check_output("create the database", command.output().await)?;
        self.install_new_database().await
    }

    /// Removes a directory. It is moved first, because a cancelled removal goes on and would hit its successor.
    pub(crate) async fn discard(&self, name: &str) -> io::Result<()> {
        let (dir, trash) = (self.settings.path(name), self.settings.path(TRASH_DIR));
        std::fs::create_dir_all(&trash)?;
        if dir.exists() {
            std::fs::rename(dir, trash.join(rand::random::<u64>().to_string()))?;
        }
        for entry in std::fs::read_dir(trash)? {
            remove_dir(&entry?.path()).await?;
        }
        Ok(())
    }

    pub(crate) async fn clear_new_database(&self) -> io::Result<()> {
        self.discard(OLD_DATABASE_DIR).await?;
        self.discard(NEW_DATABASE_DIR).await?;
        User::SERVER.create_dir(&self.settings.path(NEW_DATABASE_DIR))?;
        User::SERVER.create_dir(&self.settings.path(NEW_DATA_DIR))
    }

    /// Replaces the database and its logs. A standby that dies between the two renames takes another copy.
    pub(crate) async fn install_new_database(&self) -> Result<()> {
        let [new, current, old] =
            [NEW_DATABASE_DIR, DATABASE_DIR, OLD_DATABASE_DIR].map(|name| self.settings.path(name));
        sync_dir(new.clone()).await?;
        self.process.kill().await;

        if current.exists() {
            std::fs::rename(&current, &old)?;
        }
        std::fs::rename(&new, &current)?;
        AtomicFile::new(&self.settings.path(USED_FILE)).write("")?; // also syncs the renames
        Ok(self.discard(OLD_DATABASE_DIR).await?)
    }

    pub(crate) async fn start(&self) -> Result<Sql> {
        self.start_with(&[]).await
    }

    /// Starts the server unless it runs, and waits until it has recovered.
    pub(crate) async fn start_with(&self, options: &[&str]) -> Result<Sql> {
        if self.process.is_ready() {
            return self.sql().await;
        }
        if !self.process.is_starting() {
            self.process.stop(STOP_TIMEOUT).await; // an earlier stop may have been cancelled
            self.spawn(options).await?;
        }
        while self.process.is_starting() {
            if let Ok(mut sql) = self.sql().await {
                self.adopt_position_of_copy(&mut sql).await?;

                // A copy gets its position from `gtid_current_pos`, which ignores what earlier server ids have written.
                let gtid = sql.last_gtid().await?;
                sql.execute(&format!("SET GLOBAL gtid_slave_pos = '{gtid}'")).await?;
                self.process.mark_ready();
                return Ok(sql);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(MariaDbError::Exited)
    }

    async fn spawn(&self, options: &[&str]) -> Result<()> {
        let settings = &self.settings;
        self.discard(RUN_DIR).await?;
        for dir in [RUN_DIR, BINARY_LOG_DIR, RELAY_LOG_DIR] {
            User::SERVER.create_dir(&settings.path(dir))?;
        }
        flynn_durable::sync_parent(&settings.path(RELAY_LOG_DIR))?;

        // Without a certificate, the server spends up to seconds of each start on an RSA key.
        let issued = flynn_certificate::issue(std::slice::from_ref(&self.host_name)).map_err(io::Error::other)?;
        User::SERVER.write(&settings.path(KEY_FILE), &issued.key)?;
        User::SERVER.write(&settings.path(CERTIFICATE_FILE), &issued.cert)?;
        User::SERVER.write(&settings.path(CONFIGURATION_FILE), &settings.configuration())?;

        let mut command = User::SERVER.command("mariadbd");
        command.arg(settings.path_option("defaults-file", CONFIGURATION_FILE)).args(options);
        let spawned = self.process.spawn(&mut command);
        spawned.map_err(|err| MariaDbError::Program { action: "start mariadbd", message: err.to_string() })
    }

    /// Leaves the server either read-only with no commit in progress, or dead.
    pub(crate) async fn end_writes(&self) {
        if !self.process.is_ready() {
            return;
        }
        let drained = async {
            // The statement waits for all running writes and commits.
            let mut sql = self.sql().await?;
            sql.execute("SET GLOBAL read_only = ON").await
        };
        if !matches!(tokio::time::timeout(DRAIN_TIMEOUT, drained).await, Ok(Ok(()))) {
            warn!("writes do not finish: killing the server, so that none of them is acknowledged");
            self.process.kill().await;
        }
    }

    pub(crate) async fn stop(&self) {
        self.end_writes().await;
        self.process.stop(STOP_TIMEOUT).await;
    }
}
