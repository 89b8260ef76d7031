//! The limits of teams, and how much of each a team uses.

use std::collections::BTreeMap;

use flynn_types::controller::volume_meta;
use flynn_types::resource::ResourceType;
use flynn_types::team::TeamLimit;
use sqlx::PgConnection;
use sqlx::types::Json;

use crate::error::Result;

/// The limits that a cluster administrator has set for one team, by their names. A later version may add names.
#[derive(Default)]
pub struct Limits(BTreeMap<String, Option<i64>>);

impl Limits {
    /// Returns `None` for no limit.
    pub fn get(&self, limit: TeamLimit) -> Option<i64> {
        self.0.get(limit.as_str()).copied().unwrap_or(limit.default_value())
    }

    pub fn is_default(&self, limit: TeamLimit) -> bool {
        !self.0.contains_key(limit.as_str())
    }
}

pub async fn of_team(sql: &mut PgConnection, team: &str) -> Result<Limits> {
    let found = sqlx::query_scalar("SELECT limits FROM teams WHERE name = $1").bind(team).fetch_optional(sql).await?;
    Ok(found.map(|Json(limits)| Limits(limits)).unwrap_or_default())
}

pub async fn set(sql: &mut PgConnection, team: &str, limit: TeamLimit, value: Option<i64>) -> Result<()> {
    let update = sqlx::query("UPDATE teams SET limits = limits || jsonb_build_object($2, $3) WHERE name = $1");
    update.bind(team).bind(limit.as_str()).bind(value).execute(sql).await?;
    Ok(())
}

pub async fn reset(sql: &mut PgConnection, team: &str, limit: TeamLimit) -> Result<()> {
    let update = sqlx::query("UPDATE teams SET limits = limits - $2 WHERE name = $1");
    update.bind(team).bind(limit.as_str()).execute(sql).await?;
    Ok(())
}

macro_rules! of_own_apps {
    ($query:expr) => {
        concat!(
            "WITH own AS (SELECT app_id, 'controller/apps/' || app_id AS parent_ref FROM apps
               WHERE team = $1 AND deleted_at IS NULL AND meta->>'flynn-system-app' IS DISTINCT FROM 'true') ",
            $query
        )
    };
}

/// Returns `None` for the time of a build, which does not add up.
pub async fn usage(sql: &mut PgConnection, team: &str, limit: TeamLimit) -> Result<Option<i64>> {
    let query = match limit {
        TeamLimit::BuildMinutes => return Ok(None),
        TeamLimit::Disk => return Ok(Some(disk_usage(sql, team).await?.bytes)),
        TeamLimit::TestMessages => return crate::rate_limit::count(sql, &test_messages_of(team)).await.map(Some),
        TeamLimit::Apps => of_own_apps!("SELECT count(*) FROM own"),
        TeamLimit::Routes => of_own_apps!(
            "SELECT (SELECT count(*) FROM http_routes JOIN own USING (parent_ref) WHERE deleted_at IS NULL)
               + (SELECT count(*) FROM tcp_routes JOIN own USING (parent_ref) WHERE deleted_at IS NULL)"
        ),
        TeamLimit::TcpPorts => {
            of_own_apps!("SELECT count(*) FROM tcp_routes JOIN own USING (parent_ref) WHERE deleted_at IS NULL")
        }
        TeamLimit::Services => of_own_apps!(
            "SELECT count(DISTINCT service) FROM releases JOIN own USING (app_id),
               jsonb_path_query(processes, '$.*.ports[*].service.name') service WHERE deleted_at IS NULL"
        ),
        TeamLimit::Builds => of_own_apps!(
            "SELECT count(*) FROM builds JOIN own USING (app_id)
             WHERE ended_at IS NULL AND state = 'running' AND source->>'kind' <> 'push'"
        ),
    };
    Ok(Some(sqlx::query_scalar(query).bind(team).fetch_one(sql).await?))
}

/// Returns the subject under which [`crate::rate_limit`] counts a team's test messages.
pub fn test_messages_of(team: &str) -> String {
    format!("test messages of {team}")
}

#[derive(Clone, Copy, Default)]
pub struct DiskUsage {
    pub bytes: i64,
    /// Each of these can fill its host's disk.
    pub unsized_volumes: i64,
}

/// Counts the space that a team's jobs may fill, not the space that they have filled.
pub async fn disk_usage(sql: &mut PgConnection, team: &str) -> Result<DiskUsage> {
    let query = sqlx::query_as(of_own_apps!(include_str!("disk_usage.sql")));
    let query = query.bind(team).bind(ResourceType::TempDisk.default_limit()).bind(volume_meta::SIZE);
    let (bytes, unsized_volumes) = query.fetch_one(sql).await?;
    Ok(DiskUsage { bytes, unsized_volumes })
}
