//! Applies the limits while this peer's server takes writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use flynn_database::owners::{self, Owner};
use flynn_discoverd_client::Client as Discoverd;
use flynn_sirenia::{Disk, Handle};
use flynn_types::database::{DatabaseLimits, DatabaseUsage, ReachedLimit};
use flynn_types::error::with_causes;
use flynn_types::sirenia::Role;
use futures_util::future::join_all;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::check::{Check, History, Server};
use super::memory::MemoryGuard;
use super::plan;
use super::tenants::{self, Record, Tenant};
use super::{Quotas, api};
use crate::sql::{Sql, SqlError};
use crate::{Postgres, PostgresError};

/// Between two looks at the free space and the number of processes, which need no connection.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Between two passes on a server where neither changes much.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The same on a server that has only the platform's own databases, to which no limit applies.
const PLATFORM_IDLE_INTERVAL: Duration = Duration::from_secs(30);
/// How often such a server checks for a new database.
const PLATFORM_POLL_INTERVAL: Duration = Duration::from_secs(1);
const NOTABLE_BYTES: u64 = 8 << 20;
const NOTABLE_PROCESSES: usize = 10;
/// The owners are read again after this time, or sooner if a role has none.
const MAX_OWNERS_AGE: Duration = Duration::from_secs(60);
const MIN_OWNERS_AGE: Duration = Duration::from_secs(1);
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(1);
/// How many bytes of the log the sync has yet to receive.
const LAG_QUERY: &str = "SELECT greatest(max(pg_current_wal_lsn() - write_lsn), 0)::text \
    FROM pg_stat_replication WHERE state = 'streaming'";

pub(crate) struct Enforcer {
    database: Arc<Postgres>,
    peer: Handle,
    discovery: Discoverd,
    quotas: Quotas,
    memory: MemoryGuard,
    /// Locked during a pass.
    state: tokio::sync::Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Both by role.
    histories: BTreeMap<String, History>,
    owners: BTreeMap<String, Owner>,
    owners_read_at: Option<Instant>,
    /// By address.
    standby_disks: BTreeMap<String, Disk>,
    has_only_platform: bool,
}

impl Enforcer {
    pub(crate) fn new(database: Arc<Postgres>, peer: Handle, discovery: Discoverd, quotas: Quotas) -> Self {
        let memory = MemoryGuard::start(&database, quotas);
        let discovery = discovery.with_retry_timeout(Duration::ZERO).with_request_timeout(DISCOVERY_TIMEOUT);
        Self { database, peer, discovery, quotas, memory, state: tokio::sync::Mutex::default() }
    }

    pub(crate) async fn run(&self) -> ! {
        loop {
            let started_at = Instant::now();
            let free_bytes = self.free_bytes();
            let processes = self.memory.process_count();
            let has_no_apps = self.pass_if_primary().await && self.state.lock().await.has_only_platform;

            if has_no_apps && !self.may_have_new_database() {
                self.wait_without_apps(started_at).await;
                continue;
            }
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                if started_at.elapsed() >= IDLE_INTERVAL
                    || self.free_bytes().abs_diff(free_bytes) >= NOTABLE_BYTES
                    || self.memory.process_count().abs_diff(processes) >= NOTABLE_PROCESSES
                {
                    break;
                }
            }
        }
    }

    /// Returns whether a pass has succeeded.
    async fn pass_if_primary(&self) -> bool {
        if self.peer.snapshot().peer.role != Role::Primary {
            return false;
        }
        let result = self.pass(None).await;
        result.inspect_err(|err| debug!(err = with_causes(err), "cannot check the limits of apps")).is_ok()
    }

    async fn wait_without_apps(&self, last_pass: Instant) {
        self.memory.set_slow_polling(true);
        while last_pass.elapsed() < PLATFORM_IDLE_INTERVAL && !self.may_have_new_database() {
            tokio::time::sleep(PLATFORM_POLL_INTERVAL).await;
        }
        self.memory.set_slow_polling(false);
    }

    /// A database has its folder some time before a pass can see it.
    fn may_have_new_database(&self) -> bool {
        let folders = self.database.volume_dir.database().join("base");
        let age = folders.metadata().ok().and_then(|metadata| metadata.modified().ok()?.elapsed().ok());
        age.is_none_or(|age| age < PLATFORM_IDLE_INTERVAL)
    }

    fn free_bytes(&self) -> u64 {
        self.database.volume_dir.free_bytes().unwrap_or_default()
    }

    pub(super) fn own_disk(&self) -> std::io::Result<Disk> {
        Disk::measure(&self.database.settings.volume, self.quotas.disk_reserve_bytes)
    }

    /// Stores the limits of a role, if it exists. The next pass applies them.
    pub(crate) async fn set_limits(&self, role: &str, limits: DatabaseLimits) -> Result<(), PostgresError> {
        let _pass = self.state.lock().await;
        let mut sql = self.database.sql_if_writable().await?;
        sql.execute("SET synchronous_commit = on").await?;
        if let Some(tenant) = tenants::list(&mut sql).await?.iter().find(|tenant| tenant.role == role) {
            tenant.save(&mut sql, Record { limits, ..tenant.record() }).await?;
        }
        sql.close().await;
        Ok(())
    }

    /// Applies the limits, and returns the usage of all roles. The size of `exact_role` does not come from the cache.
    pub(crate) async fn pass(&self, exact_role: Option<&str>) -> Result<Vec<DatabaseUsage>, PostgresError> {
        let state = &mut *self.state.lock().await;
        let mut sql = self.database.sql_if_writable().await?;
        let disk = self.fullest_disk(state, &mut sql).await?;
        let tenants = tenants::list(&mut sql).await?;
        self.refresh_owners(state, &tenants).await?;

        let max_connections = sql.query_number("SHOW max_connections").await?;
        let connection_budget = self.quotas.connection_budget(max_connections);
        let apps =
            tenants.iter().filter(|tenant| state.owners.get(&tenant.role).is_none_or(|owner| !owner.is_platform));
        state.has_only_platform = !tenants.is_empty() && apps.clone().next().is_none();
        let server = Server {
            disk,
            connection_budget,
            connection_share: plan::fair_share(apps.map(Tenant::connections).collect(), connection_budget),
            temp_bytes_by_pid: tenants::temp_bytes_by_pid(&self.database.volume_dir.database()),
        };

        let mut usages = Vec::new();
        for tenant in &tenants {
            let history = state.histories.entry(tenant.role.clone()).or_default();
            if exact_role == Some(&tenant.role) {
                history.measured_at = None;
            }
            let owner = state.owners.get(&tenant.role).cloned().unwrap_or_default();
            let mut check = Check {
                database: &self.database,
                sql: &mut sql,
                server: &server,
                tenant,
                history,
                is_platform: owner.is_platform,
                usage: self.usage_of(tenant, owner),
            };
            // A database may be dropped at any moment, which must not keep the others from their turn.
            if let Err(err) = check.run().await {
                warn!(role = tenant.role, err = with_causes(&err), "cannot apply the limits of a database");
            }
            usages.push(check.usage);
        }

        if state.histories.len() > tenants.len() {
            state.histories.retain(|role, _| tenants.iter().any(|tenant| tenant.role == *role));
        }

        // While anything writes to the disk, passes follow each other closely, and a login costs more than a pass.
        self.database.background_sessions.put(sql);
        Ok(usages)
    }

    /// Returns the size and the limits of a role without applying them, which a server that takes no writes can do too.
    pub(crate) async fn measure(&self, role: &str) -> Result<Option<DatabaseUsage>, PostgresError> {
        let mut sql = self.database.sql_in("postgres").await?;
        let tenants = tenants::list(&mut sql).await?;
        let Some(tenant) = tenants.iter().find(|tenant| tenant.role == role) else { return Ok(None) };

        let mut usage = self.usage_of(tenant, Owner::default());
        usage.size_bytes = tenant.measure_size(&mut sql).await?;
        sql.close().await;
        Ok(Some(usage))
    }

    /// Standbys store the same data, so the fullest disk counts. For a standby that is slow to respond, which is likely
    /// while an app floods it, its last answer counts.
    async fn fullest_disk(&self, state: &mut State, sql: &mut Sql) -> Result<Disk, PostgresError> {
        let cluster = self.peer.snapshot().peer.state.unwrap_or_default();
        let standbys: Vec<_> = cluster.sync.iter().chain(&cluster.asyncs).collect();
        let answers = join_all(standbys.iter().copied().map(api::disk_of)).await;

        let mut earlier = std::mem::take(&mut state.standby_disks);
        for (standby, answer) in standbys.into_iter().zip(answers) {
            if let Some(disk) = answer.or(earlier.remove(&standby.addr)) {
                state.standby_disks.insert(standby.addr.clone(), disk);
            }
        }

        let lag_bytes = sql.query_number(LAG_QUERY).await?;
        let disks = state.standby_disks.values().map(|disk| disk.after_replaying(lag_bytes));
        Ok(disks.fold(self.own_disk()?, Disk::tighter))
    }

    /// Fails only if the owners were never read, because the platform's own databases must not be taken for those of apps.
    async fn refresh_owners(&self, state: &mut State, tenants: &[Tenant]) -> Result<(), PostgresError> {
        let has_stranger = tenants.iter().any(|tenant| !state.owners.contains_key(&tenant.role));
        let max_age = if has_stranger { MIN_OWNERS_AGE } else { MAX_OWNERS_AGE };
        if state.owners_read_at.is_some_and(|at| at.elapsed() < max_age) {
            return Ok(());
        }

        match self.read_owners().await {
            Ok(owners) => state.owners = owners,
            Err(err) if state.owners_read_at.is_none() => return Err(err),
            Err(err) => debug!(err = with_causes(&err), "cannot read which apps have which databases"),
        }
        state.owners_read_at = Some(Instant::now());
        Ok(())
    }

    async fn read_owners(&self) -> Result<BTreeMap<String, Owner>, PostgresError> {
        let Some(name) = owners::controller_database(&self.discovery).await? else { return Ok(BTreeMap::new()) };
        // An instance for apps has no database of the platform, and does not know the names of the apps.
        let mut server = self.database.sql().await?;
        let has_controller = server.has_database(&name).await?;
        self.database.admin_sessions.put(server);
        if !has_controller {
            return Ok(BTreeMap::new());
        }

        let mut sql = self.database.sql_in_app_database(&name).await?;
        let owners = owners::by_role(sql.connection()).await.map_err(SqlError::from)?;
        sql.close().await;
        Ok(owners)
    }

    /// Returns the part of the usage that needs no further query.
    fn usage_of(&self, tenant: &Tenant, owner: Owner) -> DatabaseUsage {
        let own = tenant.record().limits;
        let mut usage = DatabaseUsage::default();
        usage.role.clone_from(&tenant.role);
        usage.apps = owner.apps;
        usage.connections = tenant.connections();
        usage.own_limits = own;
        usage.query_memory_bytes = self.quotas.query_memory_bytes;
        usage.server_memory_bytes = self.quotas.server_memory_bytes;

        if !owner.is_platform {
            usage.limits.connections = own.connections.or(Some(self.quotas.app_connections));
            usage.limits.size_bytes = own.size_bytes.or(Some(self.quotas.app_size_bytes));
            usage.limits.temp_bytes = own.temp_bytes.or(Some(self.quotas.app_temp_bytes));
        }
        if self.memory.has_limited(&tenant.role) {
            usage.reached_limits.push(ReachedLimit::Memory);
        }
        usage
    }
}
