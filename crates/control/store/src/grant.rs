//! `grants`: the roles of people.

use std::collections::BTreeMap;

use flynn_types::access::{Grant, Role};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};

use crate::columns::{Columns as _, all};
use crate::error::Result;
use crate::id::AppUuid;
use crate::invitation;
pub use crate::invitation::Target;

macro_rules! select {
    ($condition:literal) => {
        concat!(
            "SELECT g.*, a.name AS app FROM grants g LEFT JOIN apps a USING (app_id) WHERE a.deleted_at IS NULL AND (",
            $condition,
            ") ORDER BY email, g.team, a.name"
        )
    };
}

fn grant(row: &PgRow) -> sqlx::Result<Grant> {
    Ok(Grant {
        email: row.try_get("email")?,
        role: row.parsed("role")?,
        team: row.or_default("team")?,
        app: row.or_default("app")?,
    })
}

/// Returns the roles in a team, and in one of its apps.
pub async fn list(sql: &mut PgConnection, team: &str, app_id: Option<AppUuid>) -> Result<Vec<Grant>> {
    let rows = sqlx::query(select!("g.team = $1 OR app_id = $2")).bind(team).bind(app_id);
    Ok(all(&rows.fetch_all(sql).await?, grant)?)
}

pub async fn of_user(sql: &mut PgConnection, email: &str) -> Result<Vec<Grant>> {
    Ok(all(&sqlx::query(select!("email = $1")).bind(email).fetch_all(sql).await?, grant)?)
}

pub async fn role_in(sql: &mut PgConnection, email: &str, target: &Target) -> Result<Option<Role>> {
    let (team, app_id) = target.columns();
    let select = sqlx::query("SELECT role FROM grants WHERE email = $1 AND (team = $2 OR app_id = $3)");
    let row = select.bind(email).bind(team).bind(app_id).fetch_optional(sql).await?;
    Ok(row.map(|row| row.parsed("role")).transpose()?)
}

/// Grants, changes or revokes a role. Returns the previous one.
pub async fn set(sql: &mut PgConnection, email: &str, target: &Target, role: Option<Role>) -> Result<Option<Role>> {
    let (team, app_id) = target.columns();
    let delete = sqlx::query("DELETE FROM grants WHERE email = $1 AND (team = $2 OR app_id = $3) RETURNING role");
    let previous = delete.bind(email).bind(team).bind(app_id).fetch_optional(&mut *sql).await?;
    let previous = previous.map(|row| row.parsed("role")).transpose()?;

    if let Some(role) = role {
        let insert = sqlx::query("INSERT INTO grants (email, team, app_id, role) VALUES ($1, $2, $3, $4)");
        insert.bind(email).bind(team).bind(app_id).bind(role.as_str()).execute(&mut *sql).await?;
    }
    if role < previous {
        invitation::delete_unbacked(sql, email).await?;
        invitation::delete_for_person(sql, email, target).await?;
    }
    Ok(previous)
}

/// A person who leaves a team also loses their roles in its single apps. Returns whether they had any.
pub async fn delete_in_apps_of(sql: &mut PgConnection, email: &str, team: &str) -> Result<bool> {
    let delete =
        sqlx::query("DELETE FROM grants WHERE email = $1 AND app_id IN (SELECT app_id FROM apps WHERE team = $2)");
    let deleted = delete.bind(email).bind(team).execute(&mut *sql).await?;
    invitation::delete_unbacked(sql, email).await?;
    Ok(deleted.rows_affected() > 0)
}

pub async fn delete_of_app(sql: &mut PgConnection, app_id: AppUuid) -> Result<()> {
    sqlx::query("DELETE FROM grants WHERE app_id = $1").bind(app_id).execute(&mut *sql).await?;
    invitation::delete_of_app(sql, app_id).await
}

/// Replaces the roles that come from the groups of single sign-on. A role that was given by hand wins.
pub async fn follow_groups(sql: &mut PgConnection, email: &str, roles: &BTreeMap<&str, Role>) -> Result<()> {
    let (teams, roles): (Vec<_>, Vec<_>) = roles.iter().map(|(team, role)| (*team, role.as_str())).unzip();
    let delete = sqlx::query_scalar(
        "DELETE FROM grants WHERE email = $1 AND is_from_group
           AND (team, role) NOT IN (SELECT * FROM unnest($2::text[], $3::text[])) RETURNING team",
    );
    let changed_teams: Vec<String> = delete.bind(email).bind(&teams).bind(&roles).fetch_all(&mut *sql).await?;

    let insert = sqlx::query(
        "INSERT INTO grants (email, team, role, is_from_group)
         SELECT $1, team, role, true FROM unnest($2::text[], $3::text[]) mapped (team, role) ON CONFLICT DO NOTHING",
    );
    insert.bind(email).bind(teams).bind(roles).execute(&mut *sql).await?;

    for team in changed_teams {
        invitation::delete_unbacked(sql, email).await?;
        invitation::delete_for_person(sql, email, &Target::Team(team)).await?;
    }
    Ok(())
}
