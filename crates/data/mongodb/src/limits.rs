//! Keeps one app from filling the disk. MongoDB has no quotas, so the primary's peer measures databases and changes roles.

use std::collections::BTreeMap;
use std::time::Duration;

use bson::{Document, doc};
use flynn_sirenia::Disk;
use flynn_sirenia::tenants::Tenant;
use flynn_types::database::{DatabaseUsage, ReachedLimit};
use flynn_types::error::with_causes;
use tracing::warn;

use crate::Connection;
use crate::connection::{documents, number};
use crate::error::{MongoError, Result, code, tolerate};
use crate::roles::Role;
use crate::tenants::Accounts;

/// The collection in `admin` that has the limits, by database.
const LIMITS: &str = "flynn_limits";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The size that each database may reach while the disk is below its reserve.
pub(crate) type DiskShares = BTreeMap<String, u64>;

/// A tenant as the server sees it.
pub(crate) struct Account {
    tenant: Tenant,
    own_size_limit: Option<u64>,
    role: Role,
}

impl Account {
    /// Returns the tenants whose users match the filter.
    pub(crate) async fn list(connection: &mut Connection, filter: Document) -> Result<Vec<Self>> {
        let mut limits = BTreeMap::new();
        for limit in connection.query("admin", doc! { "find": LIMITS }).await? {
            limits.insert(limit.get_str("_id")?.to_owned(), number(&limit, "size_bytes").cast_unsigned());
        }

        let mut accounts = Vec::new();
        let query = doc! { "find": "system.users", "filter": filter, "projection": { "credentials": 0 } };
        for user in connection.query("admin", query).await? {
            let tenant = Tenant { user: user.get_str("user")?.to_owned(), database: user.get_str("db")?.to_owned() };

            // The administrator has neither role, nor has a user that is being dropped.
            let granted: Vec<_> = documents(&user, "roles").cloned().collect();
            let role = Role::ALL.into_iter().find(|role| granted.contains(&role.reference(&tenant.database)));
            let Some(role) = role else { continue };
            accounts.push(Self { own_size_limit: limits.get(&tenant.database).copied(), tenant, role });
        }
        Ok(accounts)
    }
}

impl Accounts {
    pub(crate) async fn measure(&self, connection: &mut Connection, account: &Account) -> Result<DatabaseUsage> {
        let Tenant { user, database } = &account.tenant;
        let pipeline = vec![
            doc! { "$currentOp": { "allUsers": true, "idleConnections": true, "idleSessions": false } },
            doc! { "$match": { "effectiveUsers": { "$elemMatch": { "user": user, "db": database } } } },
            doc! { "$count": "connections" },
        ];
        let counts = connection.query("admin", doc! { "aggregate": 1, "pipeline": pipeline, "cursor": {} }).await?;

        let mut usage = DatabaseUsage::default();
        usage.role.clone_from(user);
        usage.connections = counts.first().map_or(0, |count| number(count, "connections").unsigned_abs());
        usage.size_bytes = size(connection, database).await?;
        usage.own_limits.size_bytes = account.own_size_limit;
        usage.limits.size_bytes = Some(self.size_limit(account));
        usage.server_memory_bytes = self.server.settings.memory_bytes;

        if account.role == Role::Shrink {
            let fills_disk = self.disk_shares.lock().await.get(database).is_some_and(|share| usage.size_bytes > *share);
            usage.reached_limits.push(if fills_disk { ReachedLimit::Disk } else { ReachedLimit::Size });
        }
        Ok(usage)
    }

    pub(crate) async fn enforce_limits(&self) -> ! {
        loop {
            let Err(err) = self.enforce_until_failure().await;
            warn!(err = with_causes(&err), "cannot check the limits of the databases");
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn enforce_until_failure(&self) -> Result<!> {
        let mut connection = self.server.connect().await?;
        loop {
            match self.enforce_once(&mut connection).await {
                Ok(()) | Err(MongoError::NotPrimary) => tokio::time::sleep(CHECK_INTERVAL).await,
                Err(err) => return Err(err),
            }
        }
    }

    async fn enforce_once(&self, connection: &mut Connection) -> Result<()> {
        self.require_primary(connection).await?;
        let mut disk_shares = self.disk_shares.lock().await;
        let settings = &self.server.settings;
        let allowance = Disk::measure(&settings.volume, settings.disk_reserve_bytes)?.allowance();
        if allowance.is_none() {
            disk_shares.clear();
        }

        for account in Account::list(connection, doc! {}).await? {
            let (database, limit) = (&account.tenant.database, self.size_limit(&account));
            let measured = if limit > 0 || allowance.is_some() { size(connection, database).await } else { Ok(0) };

            // One database that is locked must not hold up the others.
            let Some(size) = tolerate(code::TIME_LIMIT_EXCEEDED, measured)? else { continue };
            let share = allowance.map(|bytes| *disk_shares.entry(database.clone()).or_insert(size + bytes));
            let may_grow = (limit == 0 || size <= limit) && share.is_none_or(|share| size <= share);
            let role = if may_grow { Role::Full } else { Role::Shrink };
            if role != account.role {
                set_role(connection, &account.tenant, role).await?;
            }
        }
        Ok(())
    }

    /// Returns 0 for no limit.
    fn size_limit(&self, account: &Account) -> u64 {
        account.own_size_limit.unwrap_or(self.server.settings.default_size_bytes)
    }
}

pub(crate) async fn store_size_limit(connection: &mut Connection, tenant: &Tenant, bytes: Option<u64>) -> Result<()> {
    let key = doc! { "_id": &tenant.database };
    let command = match bytes.map(u64::cast_signed) {
        Some(bytes) => {
            doc! { "update": LIMITS, "updates": [{ "q": key, "u": { "size_bytes": bytes }, "upsert": true }] }
        }
        None => doc! { "delete": LIMITS, "deletes": [{ "q": key, "limit": 1 }] },
    };
    connection.write("admin", command).await.map(drop)
}

/// Counts documents before compression, and indexes. The files of documents do not shrink when an app deletes some.
async fn size(connection: &mut Connection, database: &str) -> Result<u64> {
    let statistics = connection.run(database, doc! { "dbStats": 1, "maxTimeMS": 5000 }).await?;
    Ok((number(&statistics, "dataSize") + number(&statistics, "indexSize")).unsigned_abs())
}

/// The change applies to open connections too.
async fn set_role(connection: &mut Connection, tenant: &Tenant, role: Role) -> Result<()> {
    let Tenant { user, database } = tenant;
    if role == Role::Shrink {
        warn!(database, "a database is too large: refusing its writes");
    }
    connection.write(database, doc! { "updateUser": user, "roles": [role.reference(database)] }).await.map(drop)
}
