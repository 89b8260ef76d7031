//! SQL queries and commands for the local server and other peers.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_types::secret::Secret;
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection as _, Executor as _, PgConnection};
use tokio::time::Instant;

use crate::lsn::{Lsn, WalPosition};

/// Short, because all servers are in the local network.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A process that waits for a stalled disk does not exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Short, because a takeover polls about twenty times in a row while writes wait.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(4);
/// Generations are stored as replication origins named `flynn:<number>:<start>`.
const GENERATION_PREFIX: &str = "flynn:";
/// Older generations are dropped.
const MAX_GENERATIONS: usize = 100;

/// Has the prefix of the standbys' slots, so that a peer of an earlier release drops it.
pub(crate) const ARCHIVE_SLOT: &str = "flynn_archive";

/// PostgreSQL's error code.
const INVALID_PASSWORD: &str = "28P01";

/// The passwords of the superuser `flynn`.
#[derive(Clone)]
pub struct Passwords {
    /// A peer sets this password when it becomes the primary.
    pub current: Secret,
    /// While a deployment changes the password, the primary may be a peer of the other release, with this password.
    pub fallback: Option<Secret>,
}

impl From<&str> for Passwords {
    fn from(password: &str) -> Self {
        Self { current: password.into(), fallback: None }
    }
}

/// Why a query failed.
#[derive(Debug, thiserror::Error)]
pub enum SqlError {
    #[error("connecting to the server timed out after {} s", CONNECT_TIMEOUT.as_secs())]
    ConnectTimeout,
    #[error(transparent)]
    Sql(#[from] sqlx::Error),
    #[error("the server returned the unexpected result {0:?}")]
    UnexpectedResult(String),
}

/// Describes a server's WAL: its database system, where each generation starts, and where it ends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct History {
    /// Assigned by `initdb`; the same in all copies.
    pub(crate) system: i64,
    /// A primary records a generation before any other write in it.
    pub(crate) generations: BTreeMap<u64, Lsn>,
    pub(crate) end: Lsn,
}

impl History {
    pub(crate) fn position(&self) -> WalPosition {
        let generation = self.generations.last_key_value().map_or(0, |(generation, _)| *generation);
        WalPosition { generation, offset: self.end }
    }
}

/// A connection to a server.
#[derive(Debug)]
pub(crate) struct Sql {
    connection: PgConnection,
    pub(crate) connected_at: Instant,
}

/// Options of connections as the platform's user.
pub(crate) fn options(host: &str, port: u16) -> PgConnectOptions {
    let options = PgConnectOptions::new_without_pgpass().host(host).port(port).database("postgres").username("flynn");
    let options = options.ssl_mode(PgSslMode::Disable).application_name("flynn-postgres");
    // Some statements have a password, and the server would log those that fail or take long.
    options
        .options([("log_min_error_statement", "panic"), ("log_min_duration_statement", "-1")])
        .disable_statement_logging()
}

impl Sql {
    pub(crate) async fn connect(options: &PgConnectOptions) -> Result<Self, SqlError> {
        let connecting = flynn_database::connect(options);
        let connection =
            tokio::time::timeout(CONNECT_TIMEOUT, connecting).await.map_err(|_| SqlError::ConnectTimeout)??;
        Ok(Self { connection, connected_at: Instant::now() })
    }

    /// Connects as the superuser, and returns the password that the server accepted.
    pub(crate) async fn connect_to_peer<'a>(
        host: &str,
        port: u16,
        passwords: &'a Passwords,
    ) -> Result<(Self, &'a Secret), SqlError> {
        let first_attempt = Self::connect(&options(host, port).password(passwords.current.expose())).await;
        match (first_attempt, &passwords.fallback) {
            (Err(SqlError::Sql(sqlx::Error::Database(err))), Some(fallback))
                if err.code().as_deref() == Some(INVALID_PASSWORD) =>
            {
                Ok((Self::connect(&options(host, port).password(fallback.expose())).await?, fallback))
            }
            (result, _) => Ok((result?, &passwords.current)),
        }
    }

    pub(crate) async fn close(self) {
        let _ = tokio::time::timeout(CONNECT_TIMEOUT, self.connection.close()).await; // best effort
    }

    pub(crate) async fn execute(&mut self, sql: impl Into<String>) -> Result<(), SqlError> {
        self.connection.execute(AssertSqlSafe(sql.into())).await?;
        Ok(())
    }

    /// Changes a role or a database, also while another session does.
    pub(crate) async fn change_catalog(&mut self, statement: &str) -> Result<(), SqlError> {
        Ok(crate::catalog::change(&mut self.connection, statement).await?)
    }

    /// Returns one value, or `None` for no row or NULL.
    pub(crate) async fn query_text(&mut self, sql: &str) -> Result<Option<String>, SqlError> {
        let row: Option<Option<String>> =
            sqlx::query_scalar(AssertSqlSafe(sql.to_owned())).fetch_optional(&mut self.connection).await?;
        Ok(row.flatten())
    }

    /// The query must return its number as text.
    pub(crate) async fn query_number(&mut self, sql: &str) -> Result<u64, SqlError> {
        let text = self.query_text(sql).await?.unwrap_or_default();
        text.parse().map_err(|_| SqlError::UnexpectedResult(text))
    }

    pub(crate) fn connection(&mut self) -> &mut PgConnection {
        &mut self.connection
    }

    pub(crate) async fn query_bool(&mut self, sql: &str) -> Result<bool, SqlError> {
        Ok(sqlx::query_scalar(AssertSqlSafe(sql.to_owned())).fetch_one(&mut self.connection).await?)
    }

    pub(crate) async fn has_database(&mut self, name: &str) -> Result<bool, SqlError> {
        let name = self.quote_literal(name).await?;
        self.query_bool(&format!("SELECT EXISTS (SELECT FROM pg_database WHERE datname = {name})")).await
    }

    pub(crate) async fn query_texts(&mut self, sql: &str) -> Result<Vec<String>, SqlError> {
        Ok(sqlx::query_scalar(AssertSqlSafe(sql.to_owned())).fetch_all(&mut self.connection).await?)
    }

    async fn lsn(&mut self, sql: &str) -> Result<Lsn, SqlError> {
        let text = self.query_text(sql).await?.unwrap_or_default();
        text.parse().map_err(|_| SqlError::UnexpectedResult(text))
    }

    pub(crate) async fn major_version(&mut self) -> Result<u32, SqlError> {
        Ok((self.query_number("SHOW server_version_num").await? / 10_000) as u32)
    }

    pub(crate) async fn in_recovery(&mut self) -> Result<bool, SqlError> {
        self.query_bool("SELECT pg_is_in_recovery()").await
    }

    /// The end of what a standby has replayed, or of what a primary has on disk.
    pub(crate) async fn end(&mut self) -> Result<Lsn, SqlError> {
        self.lsn(
            "SELECT (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END)::text",
        )
        .await
    }

    /// Returns the start of the oldest WAL segment on disk.
    pub(crate) async fn oldest_wal(&mut self) -> Result<Lsn, SqlError> {
        // A file name has three groups of eight digits: the timeline, the 4 GB range, and the segment within it.
        let oldest = "SELECT min(substr(name, 9)) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'";
        let size = "SELECT setting FROM pg_settings WHERE name = 'wal_segment_size'";
        let (name, size) =
            (self.query_text(oldest).await?.unwrap_or_default(), self.query_text(size).await?.unwrap_or_default());
        segment_start(&name, &size).ok_or_else(|| SqlError::UnexpectedResult(name))
    }

    /// Creates this slot if necessary, and drops the slots of other standbys after disconnecting these.
    pub(crate) async fn keep_only_slot(&mut self, slot: Option<&str>) -> Result<(), SqlError> {
        let slots = "SELECT slot_name || ' ' || coalesce(active_pid, 0) || ' ' || coalesce(wal_status, 'lost') \
                     FROM pg_replication_slots WHERE slot_type = 'physical' AND starts_with(slot_name, 'flynn_')";
        let mut found = false;
        for line in self.query_texts(slots).await? {
            let parts: Vec<&str> = line.split(' ').collect();
            let [name, pid, status] = parts[..] else { return Err(SqlError::UnexpectedResult(line)) };
            if name == ARCHIVE_SLOT {
                continue;
            }
            if Some(name) == slot && status != "lost" {
                found = true;
                continue;
            }
            if pid != "0" {
                self.terminate(pid).await?;
            }
            self.execute(format!("SELECT pg_drop_replication_slot('{name}')")).await?;
        }
        if let Some(slot) = slot.filter(|_| !found) {
            self.execute(format!("SELECT pg_create_physical_replication_slot('{slot}', true)")).await?;
        }
        Ok(())
    }

    /// Ends a process of the server, and waits a while for its exit. The server's own wait would check only ten times a second.
    pub(crate) async fn terminate(&mut self, pid: &str) -> Result<(), SqlError> {
        self.execute(format!("SELECT pg_terminate_backend({pid})")).await?;

        // A process leaves this list after it has released its replication slot.
        let is_listed = format!("SELECT EXISTS (SELECT FROM pg_stat_get_activity({pid}))");
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while self.query_bool(&is_listed).await? && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Reads the history. If the WAL grows meanwhile, the result describes a prefix of it.
    pub(crate) async fn history(&mut self) -> Result<History, SqlError> {
        let generations = self.generations().await?; // read first, so that they all start before `end`
        let system =
            self.query_text("SELECT system_identifier::text FROM pg_control_system()").await?.unwrap_or_default();
        let system = system.parse().map_err(|_| SqlError::UnexpectedResult(system))?;
        Ok(History { system, generations, end: self.end().await? })
    }

    pub(crate) async fn position(&mut self) -> Result<WalPosition, SqlError> {
        let generations = self.generations().await?;
        Ok(History { system: 0, generations, end: self.end().await? }.position())
    }

    /// Returns the generations in the WAL, each with its start position.
    ///
    /// They are stored as names of replication origins: the only shared catalog that is replicated, accepts arbitrary
    /// short strings, and is not part of dumps. With a table, a restore would bring in another cluster's generations.
    async fn generations(&mut self) -> Result<BTreeMap<u64, Lsn>, SqlError> {
        let sql = format!("SELECT roname FROM pg_replication_origin WHERE starts_with(roname, '{GENERATION_PREFIX}')");
        let names = self.query_texts(&sql).await?;
        names.iter().map(|name| generation(name).ok_or_else(|| SqlError::UnexpectedResult(name.clone()))).collect()
    }

    /// Records the start of a generation, unless it is already recorded.
    pub(crate) async fn record_generation(&mut self, number: u64, start: Lsn) -> Result<(), SqlError> {
        let recorded = self.generations().await?;
        if !recorded.contains_key(&number) {
            self.execute(format!("SELECT pg_replication_origin_create('{GENERATION_PREFIX}{number}:{start}')")).await?;
        }
        for (old, start) in recorded.iter().rev().skip(MAX_GENERATIONS) {
            self.execute(format!("SELECT pg_replication_origin_drop('{GENERATION_PREFIX}{old}:{start}')")).await?;
        }
        Ok(())
    }

    /// Quotes text as an SQL literal.
    pub(crate) async fn quote_literal(&mut self, text: &str) -> Result<String, SqlError> {
        Ok(sqlx::query_scalar("SELECT quote_literal($1)").bind(text).fetch_one(&mut self.connection).await?)
    }
}

fn segment_start(name: &str, segment_size: &str) -> Option<Lsn> {
    let part = |range| u64::from_str_radix(name.get(range)?, 16).ok();
    let (step, segment) = (part(0..8)?, part(8..16)?);
    Some(Lsn((step << 32).checked_add(segment.checked_mul(segment_size.parse().ok()?)?)?))
}

fn generation(name: &str) -> Option<(u64, Lsn)> {
    let (number, start) = name.strip_prefix(GENERATION_PREFIX)?.split_once(':')?;
    Some((number.parse().ok()?, start.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_name_gives_its_start_position() {
        assert_eq!(segment_start("0000000A00000003", "16777216"), Some(Lsn(0xA_0300_0000)));
        for (name, size) in [("", "16777216"), ("0000000A", "16777216"), ("0000000A00000003", "")] {
            assert_eq!(segment_start(name, size), None, "{name} {size}");
        }
    }

    #[test]
    fn origin_names_hold_a_generation_and_its_start() {
        assert_eq!(generation("flynn:7:0/3000060"), Some((7, Lsn(0x300_0060))));
        for wrong in ["flynn:7", "flynn:x:0/0", "flynn:7:0", "pg:7:0/0"] {
            assert_eq!(generation(wrong), None, "{wrong}");
        }
        let history = History { system: 1, generations: [(2, Lsn(5)), (9, Lsn(7))].into(), end: Lsn(8) };
        assert_eq!(history.position(), WalPosition { generation: 9, offset: Lsn(8) });
        assert_eq!(History::default().position(), WalPosition::default());
    }
}
