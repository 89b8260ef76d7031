//! Keeps a team within its quota. Only growth is refused, so a team above a lowered quota can still deploy and scale down.

use flynn_store as store;
use flynn_store::{HasUuid as _, Result, forbidden};
use flynn_types::access::Amounts;
use flynn_types::controller::{App, Processes, Release};
use flynn_types::resource::{ResourceType, Resources, format_value};
use sqlx::PgConnection;

/// The part of a quota that something takes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Demand {
    pub memory_bytes: i64,
    jobs: i64,
    databases: i64,
    /// These run on every host, so their number has no bound.
    omni_jobs: i64,
}

impl Demand {
    /// The memory of a dedicated instance counts once, however many peers it has.
    pub fn of_database(memory_bytes: i64) -> Self {
        Self { memory_bytes, databases: 1, ..Self::default() }
    }

    pub fn of_job(resources: &Resources) -> Self {
        let limit = resources.0.get(&ResourceType::Memory).and_then(|memory| memory.limit);
        let memory_bytes =
            limit.or(ResourceType::Memory.default_limit()).filter(|limit| *limit > 0).unwrap_or(i64::MAX);
        Self { memory_bytes, jobs: 1, ..Self::default() }
    }

    pub fn of_formation(release: &Release, counts: &Processes) -> Self {
        let mut demand = Self::default();
        for (kind, count) in counts {
            let Some(process) = release.processes.get(kind) else { continue };
            let memory_bytes = Self::of_job(&process.resources).memory_bytes.saturating_mul(*count);
            demand.memory_bytes = demand.memory_bytes.saturating_add(memory_bytes);
            demand.jobs += count;
            demand.omni_jobs += if process.omni { *count } else { 0 };
        }
        demand
    }

    pub fn of_usage(usage: Amounts) -> Self {
        let [memory_bytes, jobs, databases] =
            [usage.memory_bytes, usage.jobs, usage.databases].map(Option::unwrap_or_default);
        Self { memory_bytes, jobs, databases, omni_jobs: 0 }
    }

    /// Returns how much more this is than what it replaces.
    pub fn beyond(self, old: Self) -> Self {
        Self {
            memory_bytes: self.memory_bytes - old.memory_bytes,
            jobs: self.jobs - old.jobs,
            databases: self.databases - old.databases,
            omni_jobs: self.omni_jobs - old.omni_jobs,
        }
    }
}

/// Fails if the app's team has no room for the growth.
pub async fn check(sql: &mut PgConnection, app: &App, growth: Demand) -> Result<()> {
    let team = store::access::get(sql, app.uuid()?).await?.team;
    if team.is_empty() {
        return Ok(());
    }
    let quota = store::team::quota(sql, &team).await?;
    if quota == Amounts::default() {
        return Ok(());
    }

    store::team::lock(sql, &team).await?;
    compare(&team, quota, Demand::of_usage(store::team::usage(sql, &team).await?), growth)
}

/// Fails if what the transaction has added since this usage exceeds the team's quota.
pub async fn check_growth_since(sql: &mut PgConnection, team: &str, before: Amounts) -> Result<()> {
    store::team::lock(sql, team).await?;
    let (before, after) = (Demand::of_usage(before), Demand::of_usage(store::team::usage(sql, team).await?));
    compare(team, store::team::quota(sql, team).await?, before, after.beyond(before))
}

pub fn compare(team: &str, quota: Amounts, usage: Demand, growth: Demand) -> Result<()> {
    if growth.omni_jobs > 0 && quota.jobs.or(quota.memory_bytes).is_some() {
        return Err(forbidden(&format!(
            "the team {team} has a quota, so only a cluster administrator can scale an omni type"
        )));
    }
    for (name, limit, used, added) in [
        ("jobs", quota.jobs, usage.jobs, growth.jobs),
        ("memory", quota.memory_bytes, usage.memory_bytes, growth.memory_bytes),
        ("databases", quota.databases, usage.databases, growth.databases),
    ] {
        let needed = used.saturating_add(added);
        let Some(limit) = limit.filter(|limit| added > 0 && needed > *limit) else { continue };
        let [limit, needed] = [limit, needed].map(|amount| {
            if name == "memory" { format_value(ResourceType::Memory, amount) } else { amount.to_string() }
        });
        return Err(forbidden(&format!(
            "the team {team} has a quota of {name}={limit}; a cluster administrator can raise it: flynn team quota {team} {name}={needed}"
        )));
    }
    Ok(())
}
