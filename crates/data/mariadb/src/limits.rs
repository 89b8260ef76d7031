//! Keeps one app from harming the others. The primary compares each tenant with its limits once a second.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use flynn_sirenia::Disk;
use flynn_sirenia::tenants::Tenant;
use flynn_types::database::{DatabaseLimits, DatabaseUsage, ReachedLimit};
use flynn_types::rotation::{DatabaseLogin, SHARED_SUFFIX_LEN};
use tokio::time::Instant;
use tracing::warn;

use crate::database::MariaDb;
use crate::error::Result;
use crate::settings::DATA_DIR;
use crate::sql::Sql;

/// A tenant that is too large loses these. It can still delete rows, and drop, truncate and rebuild tables.
pub(crate) const GROWTH_RIGHTS: &str = "INSERT, UPDATE, CREATE, INDEX";
/// Even a tenant without a limit gets only half of the server's connections.
const MAX_CONNECTIONS: u64 = 1000;
/// How long the usage mentions a cancelled query.
const CANCELLATION_TTL: Duration = Duration::from_secs(600);

/// A tenant as the server sees it.
pub(crate) struct Account {
    pub(crate) tenant: Tenant,
    own_limits: DatabaseLimits,
    pub(crate) connection_limit: u64,
    pub(crate) may_grow: bool,
    connections: u64,
    temp_bytes: u64,
}

/// Earlier observations, by user.
#[derive(Default)]
pub(crate) struct LimitHistory {
    /// The size that each database may reach while the disk is below its reserve.
    disk_shares: BTreeMap<String, u64>,
    cancellations: BTreeMap<String, Instant>,
}

impl Account {
    /// Returns the accounts whose row `t` of `flynn.tenants` meets the condition.
    pub(crate) async fn select(sql: &mut Sql, condition: &str) -> Result<Vec<Self>> {
        let query = format!(
            "SELECT t.user AS name, t.db AS db, t.limits AS limits, d.insert_priv = 'Y' AS may_grow, connections, temp_bytes,
                 JSON_VALUE(u.priv, '$.max_user_connections') AS connection_limit
             FROM flynn.tenants t
             JOIN mysql.global_priv u ON u.host = '%' AND u.user = t.user
             JOIN mysql.db d ON d.host = '%' AND d.db = t.db AND d.user = t.user
             LEFT JOIN (SELECT RIGHT(user, {SHARED_SUFFIX_LEN}) AS suffix, COUNT(*) AS connections, SUM(tmp_space_used) AS temp_bytes
                 FROM information_schema.processlist GROUP BY 1) p ON p.suffix = RIGHT(t.user, {SHARED_SUFFIX_LEN})
             WHERE {condition}"
        );
        let mut accounts = Vec::new();
        for row in sql.rows(&query).await? {
            accounts.push(Self {
                tenant: Tenant { user: row.text("name")?, database: row.text("db")? },
                own_limits: serde_json::from_str(&row.text("limits")?).unwrap_or_default(),
                connection_limit: row.number("connection_limit")?,
                may_grow: row.number("may_grow")? == 1,
                connections: row.number("connections")?,
                temp_bytes: row.number("temp_bytes")?,
            });
        }
        Ok(accounts)
    }
}

fn exceeds(amount: u64, limit: Option<u64>) -> bool {
    limit.is_some_and(|limit| limit > 0 && amount > limit)
}

impl MariaDb {
    pub(crate) fn connection_limit(&self, own: DatabaseLimits) -> u64 {
        let limit = self.settings.limits_in_force(own).connections;
        limit.filter(|limit| (1..MAX_CONNECTIONS).contains(limit)).unwrap_or(MAX_CONNECTIONS)
    }

    /// Returns the size of a database's files. The server's own statistics lag, and omit free pages.
    async fn size(&self, tenant: &Tenant) -> io::Result<u64> {
        let dir = self.settings.path(DATA_DIR).join(&tenant.database);
        flynn_tasks::blocking(move || {
            // Tables, and the database itself, may be dropped meanwhile.
            let files = std::fs::read_dir(dir).into_iter().flatten();
            files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
        })
        .await
    }

    pub(crate) async fn measure(&self, account: &Account) -> Result<DatabaseUsage> {
        let mut usage = DatabaseUsage::default();
        usage.role.clone_from(&account.tenant.user);
        usage.connections = account.connections;
        usage.size_bytes = self.size(&account.tenant).await?;
        usage.temp_bytes = account.temp_bytes;
        usage.own_limits = account.own_limits;
        usage.limits = self.settings.limits_in_force(account.own_limits);
        usage.query_memory_bytes = self.settings.query_memory_bytes();
        usage.server_memory_bytes = self.settings.memory_bytes;

        let history = self.limit_history.lock().await;
        if account.connections >= account.connection_limit {
            usage.reached_limits.push(ReachedLimit::Connections);
        }
        if !account.may_grow {
            let fills_disk = exceeds(usage.size_bytes, history.disk_shares.get(&usage.role).copied());
            usage.reached_limits.push(if fills_disk { ReachedLimit::Disk } else { ReachedLimit::Size });
        }
        if history.cancellations.contains_key(&usage.role) {
            usage.reached_limits.push(ReachedLimit::TempFiles);
        }
        Ok(usage)
    }

    pub(crate) async fn enforce_limits(&self) -> Result<()> {
        let mut sql = self.sql_if_writable().await?;
        let mut history = self.limit_history.lock().await;
        history.cancellations.retain(|_, at| at.elapsed() < CANCELLATION_TTL);
        let allowance = Disk::measure(&self.settings.volume, self.settings.disk_reserve_bytes)?.allowance();
        if allowance.is_none() {
            history.disk_shares.clear();
        }

        for account in Account::select(&mut sql, "TRUE").await? {
            let user = &account.tenant.user;
            let limits = self.settings.limits_in_force(account.own_limits);

            let connections = self.connection_limit(limits);
            if connections != account.connection_limit {
                sql.execute(&format!("ALTER USER IF EXISTS '{user}' WITH MAX_USER_CONNECTIONS {connections}")).await?;
            }

            let has_size_limit = allowance.is_some() || limits.size_bytes > Some(0);
            let size = if has_size_limit { self.size(&account.tenant).await? } else { 0 };
            let disk_share = allowance.map(|bytes| *history.disk_shares.entry(user.clone()).or_insert(size + bytes));
            let may_grow = !exceeds(size, limits.size_bytes) && !exceeds(size, disk_share);
            if may_grow != account.may_grow {
                set_growth_rights(&mut sql, &account.tenant, may_grow).await?;
            }

            if exceeds(account.temp_bytes, limits.temp_bytes) {
                history.cancellations.insert(user.clone(), Instant::now());
                cancel_largest_query(&mut sql, user).await?;
            }
        }
        Ok(())
    }
}

async fn set_growth_rights(sql: &mut Sql, tenant: &Tenant, may_grow: bool) -> Result<()> {
    let Tenant { user, database } = tenant;
    if !may_grow {
        warn!(database, "a database is too large: refusing its writes");
    }

    // The owner comes last, because its rights tell the next pass whether this change is done.
    let interim = DatabaseLogin::Interim.user(user);
    let has_interim = sql.is_true(&format!("SELECT COUNT(*) FROM mysql.db WHERE user = '{interim}'")).await?;
    for name in has_interim.then_some(&interim).into_iter().chain([user]) {
        if may_grow {
            sql.execute(&format!("GRANT {GROWTH_RIGHTS} ON `{database}`.* TO '{name}'")).await?;
        } else {
            sql.execute(&format!("REVOKE {GROWTH_RIGHTS} ON `{database}`.* FROM '{name}'")).await?;
        }
        // A session keeps the rights that it had when it chose its database.
        sql.disconnect(name).await?;
    }
    Ok(())
}

async fn cancel_largest_query(sql: &mut Sql, user: &str) -> Result<()> {
    // Interrupting a commit would acknowledge the others of its group without the sync.
    let largest = format!(
        "SELECT id FROM information_schema.processlist
         WHERE RIGHT(user, {SHARED_SUFFIX_LEN}) = RIGHT('{user}', {SHARED_SUFFIX_LEN}) AND tmp_space_used > 0
           AND IFNULL(state, '') NOT RLIKE '(?i)commit|semi-sync|binlog'
         ORDER BY tmp_space_used DESC LIMIT 1"
    );
    let id = sql.number(&largest).await?;
    if id > 0 {
        warn!(user, "the temporary files of a user are too large: closing the connection that has most");
        sql.execute(&format!("KILL CONNECTION {id}")).await?;
    }
    Ok(())
}
