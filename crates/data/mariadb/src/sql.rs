//! The peer's connections to servers, and the questions that all roles ask.

use std::time::Duration;

use sqlx::{AssertSqlSafe, ConnectOptions as _, Executor as _, Row as _};
use sqlx_mysql::{MySqlConnectOptions, MySqlConnection, MySqlRow, MySqlSslMode};

use crate::Position;
use crate::error::{MariaDbError, Result};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection that uses the text protocol. Callers put only checked names and numbers into statements.
pub(crate) struct Sql(MySqlConnection);

pub(crate) struct Row(MySqlRow);

impl Row {
    /// Returns an empty text for NULL.
    pub(crate) fn text(&self, column: &str) -> Result<String> {
        Ok(self.0.try_get_unchecked::<Option<String>, _>(column)?.unwrap_or_default())
    }

    pub(crate) fn number(&self, column: &str) -> Result<u64> {
        parse_number(&self.text(column)?)
    }
}

fn parse_number(text: &str) -> Result<u64> {
    if text.is_empty() { Ok(0) } else { text.parse().map_err(|_| MariaDbError::NotANumber(text.to_owned())) }
}

/// Returns the last part of a GTID such as `0-17-4711`.
pub(crate) fn sequence_number(gtid: &str) -> Result<u64> {
    parse_number(gtid.splitn(3, '-').last().unwrap_or_default())
}

impl Sql {
    pub(crate) async fn connect(options: MySqlConnectOptions) -> Result<Self> {
        // Statements hold passwords.
        let options = options.ssl_mode(MySqlSslMode::Disabled).disable_statement_logging();
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, options.connect()).await;
        Ok(Self(connected.map_err(|elapsed| sqlx::Error::Io(elapsed.into()))??))
    }

    pub(crate) async fn rows(&mut self, query: &str) -> Result<Vec<Row>> {
        Ok(self.0.fetch_all(AssertSqlSafe(query.to_owned())).await?.into_iter().map(Row).collect())
    }

    pub(crate) async fn execute(&mut self, statements: &str) -> Result<()> {
        self.rows(statements).await.map(drop)
    }

    pub(crate) async fn row(&mut self, query: &str) -> Result<Row> {
        Ok(self.rows(query).await?.pop().ok_or(sqlx::Error::RowNotFound)?)
    }

    pub(crate) async fn number(&mut self, expression: &str) -> Result<u64> {
        self.row(&format!("SELECT ({expression}) AS n")).await?.number("n")
    }

    pub(crate) async fn is_true(&mut self, expression: &str) -> Result<bool> {
        Ok(self.number(expression).await? > 0)
    }

    /// Returns the last transaction that the server wrote or applied.
    pub(crate) async fn last_gtid(&mut self) -> Result<String> {
        // A crash can come between a schema change and its entry in `gtid_slave_pos`. A statement that changes nothing on a
        // standby may be missing from its binary log.
        let row = self.row("SELECT @@gtid_binlog_pos AS written, @@gtid_slave_pos AS applied").await?;
        let (written, applied) = (row.text("written")?, row.text("applied")?);
        Ok(if sequence_number(&applied)? > sequence_number(&written)? { applied } else { written })
    }

    pub(crate) async fn position(&mut self) -> Result<Position> {
        let generation = self.number("SELECT generation FROM flynn.generation").await?;
        Ok(Position { generation, offset: sequence_number(&self.last_gtid().await?)? })
    }

    pub(crate) async fn waits_for_sync(&mut self) -> Result<bool> {
        self.is_true("@@rpl_semi_sync_master_enabled").await
    }

    pub(crate) async fn has_downstream(&mut self) -> Result<bool> {
        self.is_true("SELECT COUNT(*) FROM information_schema.processlist WHERE command = 'Binlog Dump'").await
    }

    pub(crate) async fn is_writable(&mut self) -> Result<bool> {
        Ok(!self.is_true("@@read_only").await? && (!self.waits_for_sync().await? || self.has_downstream().await?))
    }

    pub(crate) async fn disconnect(&mut self, user: &str) -> Result<()> {
        self.execute(&format!("KILL CONNECTION USER '{user}'")).await
    }
}
