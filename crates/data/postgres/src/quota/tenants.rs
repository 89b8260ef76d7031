//! The roles that own databases, as the server's catalogues and files show them.

use std::collections::BTreeMap;
use std::path::Path;

use flynn_types::database::DatabaseLimits;
use serde::{Deserialize, Serialize};

use super::plan::WriteBlock;
use crate::sql::{Sql, SqlError};

/// Names with `~` belong to a restore that is under way. The sessions of a tenant's further users count as its own, by the
/// end that their names share (`SHARED_SUFFIX_LEN`).
const LIST: &str = "SELECT to_json(tenant)::text FROM (
    SELECT rolname AS role, quote_ident(rolname) AS quoted_role, rolconnlimit AS connection_limit, databases, written_rows,
        shobj_description(pg_roles.oid, 'pg_authid') AS comment,
        coalesce(rolconfig, '{}') AS settings,
        pg_has_role(pg_roles.oid, 'pg_stat_scan_tables', 'MEMBER') AS may_scan_tables,
        coalesce(sessions, '[]') AS sessions
    FROM pg_roles
    JOIN (
        SELECT datdba, array_agg(pg_database.datname) AS databases, sum(tup_inserted + tup_updated + tup_deleted) AS written_rows
        FROM pg_database JOIN pg_stat_database ON datid = oid WHERE pg_database.datname NOT LIKE '%~%' GROUP BY datdba
    ) owned ON datdba = pg_roles.oid
    LEFT JOIN (
        SELECT right(usename, 28) AS suffix, json_agg(json_build_object(
            'pid', pid, 'is_client', leader_pid IS NULL, 'is_writing', backend_xid IS NOT NULL
        ) ORDER BY state <> 'idle', backend_start DESC) AS sessions
        FROM pg_stat_activity GROUP BY 1
    ) active ON suffix = right(rolname, 28)
    WHERE NOT rolsuper
) tenant";

#[derive(Debug, Deserialize)]
pub(super) struct Tenant {
    pub(super) role: String,
    pub(super) quoted_role: String,
    /// -1 for none.
    pub(super) connection_limit: i64,
    pub(super) databases: Vec<String>,
    /// A counter that changes shortly after each write.
    pub(super) written_rows: u64,
    comment: Option<String>,
    /// Each is `name=value`.
    pub(super) settings: Vec<String>,
    pub(super) may_scan_tables: bool,
    /// Idle sessions come first, and among them the newest.
    pub(super) sessions: Vec<Session>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Session {
    pub(super) pid: u32,
    /// False for the worker of a parallel query.
    is_client: bool,
    pub(super) is_writing: bool,
}

/// The comment of a role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    pub(super) limits: DatabaseLimits,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) write_block: Option<WriteBlock>,
}

pub(super) async fn list(sql: &mut Sql) -> Result<Vec<Tenant>, SqlError> {
    let rows = sql.query_texts(LIST).await?;
    rows.into_iter().map(|row| serde_json::from_str(&row).map_err(|_| SqlError::UnexpectedResult(row))).collect()
}

impl Tenant {
    pub(super) fn record(&self) -> Record {
        if let Some(record) = self.comment.as_deref().and_then(|comment| serde_json::from_str(comment).ok()) {
            return record;
        }

        // This role is older than the limits, and may need more than their defaults. The server's reserves still apply.
        let mut record = Record::default();
        record.limits.connections = Some(0);
        record.limits.temp_bytes = Some(0);
        record
    }

    pub(super) async fn save(&self, sql: &mut Sql, record: Record) -> Result<(), SqlError> {
        let comment = sql.quote_literal(&serde_json::json!(record).to_string()).await?;
        sql.execute(format!("COMMENT ON ROLE {} IS {comment}", self.quoted_role)).await
    }

    pub(super) fn clients(&self) -> impl Iterator<Item = &Session> {
        self.sessions.iter().filter(|session| session.is_client)
    }

    pub(super) fn connections(&self) -> u64 {
        self.clients().count() as u64
    }

    /// Takes as long as the databases have files.
    pub(super) async fn measure_size(&self, sql: &mut Sql) -> Result<u64, SqlError> {
        let mut bytes = 0;
        for database in &self.databases {
            let name = sql.quote_literal(database).await?;
            bytes += sql.query_number(&format!("SELECT pg_database_size({name})::text")).await?;
        }
        Ok(bytes)
    }
}

/// Returns the size of the temporary files of each server process.
pub(super) fn temp_bytes_by_pid(data_dir: &Path) -> BTreeMap<u32, u64> {
    let mut sizes = BTreeMap::new();
    for entry in std::fs::read_dir(data_dir.join("base/pgsql_tmp")).into_iter().flatten().flatten() {
        // The names are `pgsql_tmpPID.N`. Parallel queries have a directory of such a name.
        let name = entry.file_name();
        let pid = name.to_str().and_then(|name| name.strip_prefix("pgsql_tmp")?.split('.').next()?.parse().ok());
        let Some(pid) = pid else { continue };

        let files = std::fs::read_dir(entry.path()).into_iter().flatten().flatten().chain([entry]);
        *sizes.entry(pid).or_default() +=
            files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum::<u64>();
    }
    sizes
}
