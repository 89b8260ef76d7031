//! `grants`: the roles of people.

use std::collections::BTreeMap;

use flynn_types::access::{Grant, Role};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};

use crate::columns::{Columns as _, all};
use crate::error::Result;
use crate::id::AppUuid;

/// The team or the app for which a role holds.
#[derive(Clone, Debug)]
pub enum Target {
    Team(String),
    App(AppUuid),
}

impl Target {
    /// Returns the values of `team` and `app_id`.
    pub(crate) fn columns(&self) -> (Option<&str>, Option<AppUuid>) {
        match self {
            Self::Team(name) => (Some(name), None),
            Self::App(id) => (None, Some(*id)),
        }
    }
}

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
        delete_invitations_involving(sql, email).await?;
    }
    Ok(previous)
}

/// A person who leaves a team also loses their roles in its single apps.
pub async fn delete_in_apps_of(sql: &mut PgConnection, email: &str, team: &str) -> Result<()> {
    let delete =
        sqlx::query("DELETE FROM grants WHERE email = $1 AND app_id IN (SELECT app_id FROM apps WHERE team = $2)");
    delete.bind(email).bind(team).execute(sql).await?;
    Ok(())
}

/// Replaces the roles that come from the groups of single sign-on. A role that was given by hand wins.
pub async fn follow_groups(sql: &mut PgConnection, email: &str, roles: &BTreeMap<&str, Role>) -> Result<()> {
    let (teams, roles): (Vec<_>, Vec<_>) = roles.iter().map(|(team, role)| (*team, role.as_str())).unzip();
    let delete = sqlx::query(
        "DELETE FROM grants WHERE email = $1 AND is_from_group
           AND (team, role) NOT IN (SELECT * FROM unnest($2::text[], $3::text[]))",
    );
    if delete.bind(email).bind(&teams).bind(&roles).execute(&mut *sql).await?.rows_affected() > 0 {
        delete_invitations_involving(sql, email).await?;
    }

    let insert = sqlx::query(
        "INSERT INTO grants (email, team, role, is_from_group)
         SELECT $1, team, role, true FROM unnest($2::text[], $3::text[]) mapped (team, role) ON CONFLICT DO NOTHING",
    );
    insert.bind(email).bind(teams).bind(roles).execute(sql).await?;
    Ok(())
}

/// A person who loses a right must not get it back by a link that they have kept.
pub(crate) async fn delete_invitations_involving(sql: &mut PgConnection, email: &str) -> Result<()> {
    sqlx::query("DELETE FROM invitations WHERE $1 IN (email, invited_by)").bind(email).execute(sql).await?;
    Ok(())
}
