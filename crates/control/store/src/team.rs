//! `teams`.

use flynn_types::access::Amounts;
use flynn_types::resource::ResourceType;
use flynn_types::team::LoginRule;
use sqlx::PgConnection;
use sqlx::types::Json;

use crate::columns::Columns as _;
use crate::error::{Error, Result};

/// The metadata in which a one-off job keeps its memory limit, which the record of a job otherwise lacks.
pub const MEMORY_META: &str = "flynn-memory-limit";

pub async fn names(sql: &mut PgConnection) -> Result<Vec<String>> {
    Ok(sqlx::query_scalar("SELECT name FROM teams ORDER BY name").fetch_all(sql).await?)
}

pub async fn app_names(sql: &mut PgConnection, team: &str) -> Result<Vec<String>> {
    let names = sqlx::query_scalar(
        "SELECT name FROM apps WHERE team = $1 AND deleted_at IS NULL AND meta->>'flynn-system-app' IS DISTINCT FROM 'true'
         ORDER BY name",
    );
    Ok(names.bind(team).fetch_all(sql).await?)
}

/// Returns `false` if the team exists.
pub async fn insert(sql: &mut PgConnection, name: &str) -> Result<bool> {
    let insert = sqlx::query("INSERT INTO teams (name) VALUES ($1) ON CONFLICT DO NOTHING");
    Ok(insert.bind(name).execute(sql).await?.rows_affected() > 0)
}

pub async fn delete(sql: &mut PgConnection, name: &str) -> Result<()> {
    sqlx::query("DELETE FROM teams WHERE name = $1").bind(name).execute(sql).await?;
    Ok(())
}

/// Makes other changes to the team's usage wait until the transaction ends.
pub async fn lock(sql: &mut PgConnection, name: &str) -> Result<()> {
    sqlx::query("SELECT FROM teams WHERE name = $1 FOR NO KEY UPDATE").bind(name).execute(sql).await?;
    Ok(())
}

pub async fn quota(sql: &mut PgConnection, name: &str) -> Result<Amounts> {
    let found = sqlx::query_scalar("SELECT quota FROM teams WHERE name = $1").bind(name).fetch_optional(sql).await?;
    found.map(|Json(quota)| quota).ok_or(Error::NotFound)
}

pub async fn set_quota(sql: &mut PgConnection, name: &str, quota: Amounts) -> Result<()> {
    sqlx::query("UPDATE teams SET quota = $2 WHERE name = $1").bind(name).bind(Json(quota)).execute(sql).await?;
    Ok(())
}

pub async fn login_rule(sql: &mut PgConnection, name: &str) -> Result<LoginRule> {
    let row = sqlx::query("SELECT login_rule FROM teams WHERE name = $1").bind(name).fetch_one(sql).await?;
    Ok(row.parsed("login_rule")?)
}

pub async fn set_login_rule(sql: &mut PgConnection, name: &str, rule: LoginRule) -> Result<()> {
    sqlx::query("UPDATE teams SET login_rule = $2 WHERE name = $1").bind(name).bind(rule.as_str()).execute(sql).await?;
    Ok(())
}

/// Counts the jobs of all formations, the one-off jobs that run, and the databases, also detached ones.
///
/// The jobs that an operation has stopped count too, because it starts them again without asking the quota.
pub async fn usage(sql: &mut PgConnection, name: &str) -> Result<Amounts> {
    let query = sqlx::query_as(
        "WITH own AS (SELECT app_id FROM apps WHERE team = $1 AND meta->>'flynn-system-app' IS DISTINCT FROM 'true'),
         jobs AS (
           SELECT p.value::numeric AS count, r.processes->p.key#>>'{resources,memory,limit}' AS memory
           FROM formations f JOIN own USING (app_id) JOIN releases r USING (release_id),
             jsonb_each_text(nullif(f.processes, 'null')) p
           WHERE f.deleted_at IS NULL
           UNION ALL SELECT p.value::numeric, r.processes->p.key#>>'{resources,memory,limit}'
           FROM operations o JOIN own USING (app_id), jsonb_array_elements(o.data#>'{pause,before}') f,
             jsonb_each_text(f->'processes') p, releases r
           WHERE o.ended_at IS NULL AND r.release_id = (f->>'release')::uuid
           UNION ALL SELECT 1, substring(meta->>$3 FROM '^[0-9]{1,19}$') FROM job_cache JOIN own USING (app_id)
           WHERE coalesce(process_type, '') = '' AND state IN ('starting', 'up')),
         dedicated AS (
           SELECT coalesce(sum((p.value#>>'{resources,memory,limit}')::numeric), 0)
           FROM apps a JOIN releases r USING (release_id), jsonb_each(nullif(r.processes, 'null')) p
           WHERE a.deleted_at IS NULL AND a.name IN (
             SELECT substring(external_id FROM '^/instances/(.*-[0-9a-f]{8})/')
             FROM app_resources JOIN own USING (app_id) JOIN resources d USING (resource_id) WHERE d.deleted_at IS NULL))
         SELECT least(coalesce(sum(count * coalesce(memory::numeric, $2)), 0) + (TABLE dedicated), 9e18)::bigint,
           coalesce(sum(count), 0)::bigint,
           (SELECT count(DISTINCT resource_id) FROM app_resources JOIN own USING (app_id) JOIN resources r USING (resource_id)
            WHERE r.deleted_at IS NULL)
         FROM jobs",
    );
    let query = query.bind(name).bind(ResourceType::Memory.default_limit()).bind(MEMORY_META);
    let (memory_bytes, jobs, databases) = query.fetch_one(sql).await?;
    Ok(Amounts { memory_bytes, jobs, databases })
}
