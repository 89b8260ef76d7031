//! `invitations`.

use flynn_types::access::Invitation;
use flynn_types::secret::Secret;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};

use crate::columns::{Columns as _, all};
use crate::error::Result;
use crate::id::{AppUuid, parse_uuid};
use crate::token;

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

fn invitation(row: &PgRow) -> sqlx::Result<Invitation> {
    Ok(Invitation {
        id: row.id("id")?,
        email: row.try_get("email")?,
        is_admin: row.try_get("is_admin")?,
        is_reset: row.try_get("is_reset")?,
        role: row.parsed("role")?,
        team: row.or_default("team")?,
        app: row.or_default("app")?,
        invited_by: row.try_get("invited_by")?,
        expires_at: row.time("expires_at")?,
        url: String::new(),
    })
}

/// Returns the open invitations, or the one with a secret.
pub async fn list(sql: &mut PgConnection, secret: Option<&Secret>) -> Result<Vec<Invitation>> {
    let rows = sqlx::query(
        "SELECT i.*, a.name AS app FROM invitations i LEFT JOIN apps a USING (app_id)
         WHERE expires_at > now() AND a.deleted_at IS NULL AND hash = coalesce($1, hash) ORDER BY expires_at",
    );
    Ok(all(&rows.bind(secret.map(token::hash)).fetch_all(sql).await?, invitation)?)
}

/// Replaces an earlier invitation of the same person to the same team or app.
pub async fn insert(sql: &mut PgConnection, new: &Invitation, target: Option<&Target>) -> Result<Secret> {
    let secret = token::new_secret();
    let (team, app_id) = target.map(Target::columns).unwrap_or_default();
    let insert = sqlx::query(
        "WITH replaced AS (DELETE FROM invitations WHERE (email, team, app_id) IS NOT DISTINCT FROM ($2, $6, $7))
         INSERT INTO invitations (hash, email, is_admin, is_reset, role, team, app_id, invited_by, expires_at)
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8, now() + interval '7 days')",
    );
    let insert = insert.bind(token::hash(&secret)).bind(&new.email).bind(new.is_admin).bind(new.is_reset);
    insert.bind(new.role.as_str()).bind(team).bind(app_id).bind(&new.invited_by).execute(sql).await?;
    Ok(secret)
}

/// Returns `false` if another request was first.
pub async fn delete(sql: &mut PgConnection, id: &str) -> Result<bool> {
    Ok(sqlx::query("DELETE FROM invitations WHERE id = $1").bind(parse_uuid(id)?).execute(sql).await?.rows_affected()
        > 0)
}

pub async fn delete_of_app(sql: &mut PgConnection, id: AppUuid) -> Result<()> {
    sqlx::query("DELETE FROM invitations WHERE app_id = $1").bind(id).execute(sql).await?;
    Ok(())
}

/// Deletes a person's invitations that they could not make any more. They must not get a right back by a link that they have kept.
pub(crate) async fn delete_unbacked(sql: &mut PgConnection, inviter: &str) -> Result<()> {
    let delete = sqlx::query(
        "DELETE FROM invitations i WHERE invited_by = $1 AND NOT EXISTS (SELECT FROM users WHERE email = $1 AND is_admin)
           AND (is_admin OR is_reset OR NOT EXISTS (SELECT FROM grants g WHERE g.email = $1 AND g.role = 'admin'
             AND (g.app_id = i.app_id OR g.team = coalesce(i.team, (SELECT team FROM apps WHERE app_id = i.app_id)))))",
    );
    delete.bind(inviter).execute(sql).await?;
    Ok(())
}

/// Deletes the invitations with which a person could get back into a team or an app.
pub(crate) async fn delete_for_person(sql: &mut PgConnection, email: &str, target: &Target) -> Result<()> {
    let (team, app_id) = target.columns();
    let delete = sqlx::query(
        "DELETE FROM invitations WHERE email = $1 AND (team = $2 OR app_id = $3 OR app_id IN (SELECT app_id FROM apps WHERE team = $2))",
    );
    delete.bind(email).bind(team).bind(app_id).execute(sql).await?;
    Ok(())
}

/// Withdraws the link that bootstrap has printed, which anybody can use. Call this before a person becomes an
/// administrator. Once the cluster has one, a link without an address was made on purpose, and stays.
pub async fn delete_bootstrap_link(sql: &mut PgConnection) -> Result<()> {
    let delete =
        sqlx::query("DELETE FROM invitations WHERE email = '' AND NOT EXISTS (SELECT FROM users WHERE is_admin)");
    delete.execute(sql).await?;
    Ok(())
}
