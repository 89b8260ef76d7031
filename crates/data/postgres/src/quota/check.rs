//! Applies the limits of one role.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_sirenia::Disk;
use flynn_types::database::{DatabaseUsage, ReachedLimit};
use tokio::time::Instant;
use tracing::info;

use super::memory::REPORT_PERIOD;
use super::plan::{self, Size, WriteBlock};
use super::tenants::{Record, Session, Tenant};
use crate::sql::{Sql, SqlError};
use crate::{Postgres, PostgresError};

/// The age at which a database is measured again without a sign of a write.
const MAX_SIZE_AGE: Duration = Duration::from_secs(600);
/// A blocked database that grows by more loses its connections.
const MAX_BLOCKED_GROWTH_BYTES: u64 = 64 << 20;

/// The results of earlier passes for one role.
#[derive(Default)]
pub(super) struct History {
    size_bytes: u64,
    pub(super) measured_at: Option<Instant>,
    written_rows: u64,
    baseline_bytes: Option<u64>,
    /// The size at which sessions were last ended for the current write block.
    blocked_bytes: Option<u64>,
    /// The processes whose queries the last pass cancelled.
    cancelled: Vec<u32>,
    cancelled_at: Option<Instant>,
}

/// The state of the whole server during one pass.
pub(super) struct Server {
    /// The fullest of the peers' disks.
    pub(super) disk: Disk,
    pub(super) connection_budget: u64,
    pub(super) connection_share: u64,
    pub(super) temp_bytes_by_pid: BTreeMap<u32, u64>,
}

/// One role's turn in a pass.
pub(super) struct Check<'a> {
    pub(super) database: &'a Postgres,
    pub(super) sql: &'a mut Sql,
    pub(super) server: &'a Server,
    pub(super) tenant: &'a Tenant,
    pub(super) history: &'a mut History,
    pub(super) is_platform: bool,
    pub(super) usage: DatabaseUsage,
}

impl Check<'_> {
    pub(super) async fn run(&mut self) -> Result<(), PostgresError> {
        // A role can lock its own row, by changing its password in a transaction. That must not suspend its other limits.
        let results = [self.limit_size().await, self.limit_temp_files().await, self.limit_connections().await];
        results.into_iter().collect::<Result<(), _>>()?;

        // The extension pgstattuple needs this. A role can only connect to its own database, so it scans no others.
        if !self.tenant.may_scan_tables {
            self.sql.execute(format!("GRANT pg_stat_scan_tables TO {}", self.tenant.quoted_role)).await?;
        }
        Ok(())
    }

    async fn limit_connections(&mut self) -> Result<(), PostgresError> {
        let Server { connection_share, connection_budget, .. } = *self.server;
        let used = self.usage.connections;
        let limit = self
            .usage
            .limits
            .connections
            .map(|limit| plan::connection_limit(used, limit, connection_share, connection_budget));
        self.usage.limits.connections = limit;
        if limit.is_some_and(|limit| used >= limit) {
            self.usage.reached_limits.push(ReachedLimit::Connections);
        }

        let setting = limit.map_or(-1, u64::cast_signed);
        let mut altered = Ok(());
        if setting != self.tenant.connection_limit {
            altered = self.alter_role(&format!("CONNECTION LIMIT {setting}")).await;
        }

        // Open connections are closed only when the others need them, not because an operator has lowered a limit.
        let surplus = limit.map_or(0, |limit| used.saturating_sub(limit.max(connection_share)));
        for (session, _) in self.tenant.clients().zip(0..surplus) {
            self.terminate(session).await?;
        }
        Ok(altered?)
    }

    async fn limit_temp_files(&mut self) -> Result<(), PostgresError> {
        let sizes = &self.server.temp_bytes_by_pid;
        let mut users: Vec<_> =
            self.tenant.sessions.iter().filter_map(|session| Some((*sizes.get(&session.pid)?, session))).collect();
        users.sort_by_key(|(bytes, _)| *bytes);
        self.usage.temp_bytes = users.iter().map(|(bytes, _)| bytes).sum();

        let limit = self.usage.limits.temp_bytes.filter(|limit| *limit > 0);
        let allowance = self.server.disk.allowance().filter(|_| !self.is_platform);
        let mut surplus =
            self.usage.temp_bytes.saturating_sub(limit.into_iter().chain(allowance).min().unwrap_or(u64::MAX));
        let cancelled_before = std::mem::take(&mut self.history.cancelled);
        while surplus > 0
            && let Some((bytes, session)) = users.pop()
        {
            // An open cursor keeps its files without a query that could be cancelled.
            if cancelled_before.contains(&session.pid) {
                self.terminate(session).await?;
            } else {
                // Cancelling a wait for the sync would acknowledge the commit.
                let query = format!("pid = {} AND wait_event IS DISTINCT FROM 'SyncRep'", session.pid);
                self.sql.execute(format!("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE {query}")).await?;
            }
            self.history.cancelled.push(session.pid);
            self.history.cancelled_at = Some(Instant::now());
            surplus = surplus.saturating_sub(bytes);
        }
        if self.history.cancelled_at.is_some_and(|at| at.elapsed() < REPORT_PERIOD) {
            self.usage.reached_limits.push(ReachedLimit::TempFiles);
        }

        // With the server's own limit for each process, a single query stops exactly, and with a message that says why.
        let kilobytes = limit.map_or(-1, |bytes| i32::try_from(bytes >> 10).unwrap_or(i32::MAX));
        let setting = format!("temp_file_limit={kilobytes}");
        if !self.tenant.settings.contains(&setting) {
            self.alter_role(&format!("SET {setting}")).await?;
        }
        Ok(())
    }

    async fn limit_size(&mut self) -> Result<(), PostgresError> {
        let record = self.tenant.record();
        let size = self.measure(record.write_block.is_some()).await?;
        let write_block = plan::write_block(record.write_block, size, self.server.disk).filter(|_| !self.is_platform);
        self.usage.size_bytes = size.bytes;
        self.usage.reached_limits.extend(write_block.map(WriteBlock::limit));

        // The record is there before the triggers and until they are harmless, so that the next primary finishes either change.
        if write_block != record.write_block {
            info!(apps = ?self.usage.apps, role = self.tenant.role, ?write_block, size_bytes = size.bytes, "the write block of a database changes");
            if write_block.is_none() {
                self.in_each_database(&[include_str!("allow_writes.sql")]).await?;
                self.history.blocked_bytes = None;
            }
            self.tenant.save(self.sql, Record { write_block, ..record }).await?;
        }
        match write_block {
            Some(block) => self.block_writes(block.limit(), size.bytes).await,
            None => Ok(()),
        }
    }

    async fn measure(&mut self, is_blocked: bool) -> Result<Size, SqlError> {
        let history = &mut *self.history;
        let has_written = self.tenant.written_rows != history.written_rows
            || self.tenant.sessions.iter().any(|session| session.is_writing);
        if is_blocked || has_written || history.measured_at.is_none_or(|at| at.elapsed() > MAX_SIZE_AGE) {
            history.size_bytes = self.tenant.measure_size(self.sql).await?;
            history.measured_at = Some(Instant::now());
            history.written_rows = self.tenant.written_rows;
        }

        let bytes = history.size_bytes;
        let baseline_bytes = match history.baseline_bytes {
            Some(baseline) if self.server.disk.allowance().is_some() => baseline.min(bytes),
            _ => bytes,
        };
        history.baseline_bytes = Some(baseline_bytes);
        Ok(Size { bytes, baseline_bytes, limit_bytes: self.usage.limits.size_bytes.unwrap_or_default() })
    }

    async fn block_writes(&mut self, limit: ReachedLimit, size_bytes: u64) -> Result<(), PostgresError> {
        // Triggers stop neither a statement that is running, nor writes to temporary tables and large objects.
        let still_grows =
            self.history.blocked_bytes.is_some_and(|before| size_bytes > before + MAX_BLOCKED_GROWTH_BYTES);
        if still_grows || self.history.blocked_bytes.is_none() {
            for session in self.tenant.clients().filter(|session| still_grows || session.is_writing) {
                self.terminate(session).await?;
            }
            self.history.blocked_bytes = Some(size_bytes);
        }

        let app = self.usage.apps.first().map_or("APP", String::as_str);
        let problem = self.sql.quote_literal(&format!("this database {}", limit.problem())).await?;
        let remedy = self.sql.quote_literal(&limit.remedy(app)).await?;
        let message = format!("SET flynn.problem = {problem}; SET flynn.remedy = {remedy}");
        self.in_each_database(&[&message, include_str!("block_writes.sql")]).await
    }

    async fn in_each_database(&self, statements: &[&str]) -> Result<(), PostgresError> {
        for database in &self.tenant.databases {
            let mut sql = self.database.sql_in_app_database(database).await?;
            for statement in statements {
                sql.execute(*statement).await?;
            }
            sql.close().await;
        }
        Ok(())
    }

    async fn alter_role(&mut self, change: &str) -> Result<(), SqlError> {
        self.sql.execute(format!("ALTER ROLE {} {change}", self.tenant.quoted_role)).await
    }

    async fn terminate(&mut self, session: &Session) -> Result<(), SqlError> {
        self.sql.execute(format!("SELECT pg_terminate_backend({})", session.pid)).await
    }
}
