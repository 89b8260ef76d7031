//! `tokens`: every random secret that stands for a person or a script. Only its SHA-256 is stored.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_types::access::{Action, Role, TOKEN_PREFIX, Token};
use flynn_types::secret::Secret;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row as _};
use uuid::Uuid;

use crate::access::OwnedApp;
use crate::columns::{Columns as _, all};
use crate::error::Result;

/// The part of its owner's rights that a token has. The default is all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    pub app_ids: Option<Vec<Uuid>>,
    pub actions: Vec<Action>,
}

impl Scope {
    pub fn is_unlimited(&self) -> bool {
        *self == Self::default()
    }

    pub fn has_action(&self, action: Action) -> bool {
        action == Action::Read || self.actions.is_empty() || self.actions.contains(&action)
    }

    /// A system app controls the cluster, so a limited token has to name it.
    pub fn has_app(&self, owned: &OwnedApp) -> bool {
        match &self.app_ids {
            Some(ids) => ids.contains(&owned.id.0),
            None => self.is_unlimited() || !owned.app.is_system(),
        }
    }
}

/// The purpose of a token. No token is accepted for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Created by `flynn token`.
    Api,
    /// The authorization code of `flynn login`, which yields a refresh token, which yields access tokens.
    Code,
    Refresh,
    Access,
    /// A browser's login.
    Session,
    /// Marks a browser in which the person has logged in before.
    Device,
}

impl Kind {
    fn as_str(self) -> &'static str {
        match self {
            Self::Api => "api",
            Self::Code => "code",
            Self::Refresh => "refresh",
            Self::Access => "access",
            Self::Session => "session",
            Self::Device => "device",
        }
    }

    pub fn lifetime(self) -> TimeDelta {
        match self {
            Self::Code => TimeDelta::minutes(10),
            Self::Access => TimeDelta::days(1),
            Self::Session => TimeDelta::days(7),
            Self::Refresh => TimeDelta::days(30),
            Self::Api => TimeDelta::days(90),
            Self::Device => TimeDelta::days(365),
        }
    }
}

#[derive(Default)]
pub struct NewToken<'a> {
    pub email: Option<&'a str>,
    pub parent_id: Option<Uuid>,
    pub name: &'a str,
    pub scope: Scope,
    pub data: Value,
    /// The default is the lifetime of the kind.
    pub expires_at: Option<DateTime<Utc>>,
}

/// A token that belongs to a person's login.
pub struct LoginToken {
    pub id: Uuid,
    pub email: String,
    pub data: Value,
    pub created_at: DateTime<Utc>,
    pub expires_at: DateTime<Utc>,
}

/// A token that the API accepts, with its owner's present roles.
pub struct TokenWithRoles {
    pub id: Uuid,
    pub name: String,
    pub email: Option<String>,
    /// The token is one of `flynn token`, and not that of a login.
    pub is_api: bool,
    pub is_admin: bool,
    /// By the name of the team.
    pub team_roles: BTreeMap<String, Role>,
    /// By the id of the app.
    pub app_roles: BTreeMap<String, Role>,
    pub scope: Scope,
    pub has_expired: bool,
    pub was_just_used: bool,
}

pub fn new_secret() -> Secret {
    format!("{TOKEN_PREFIX}{}", hex::encode(rand::random::<[u8; 24]>())).into()
}

pub(crate) fn hash(secret: &Secret) -> [u8; 32] {
    Sha256::digest(secret.expose()).into()
}

pub async fn insert(sql: &mut PgConnection, kind: Kind, new: NewToken<'_>) -> Result<(Uuid, Secret)> {
    let secret = new_secret();
    let insert = sqlx::query_scalar(
        "INSERT INTO tokens (hash, kind, email, parent_id, name, app_ids, actions, data, expires_at)
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9) RETURNING id",
    );
    let insert = insert.bind(hash(&secret)).bind(kind.as_str()).bind(new.email).bind(new.parent_id).bind(new.name);
    let insert = insert.bind(new.scope.app_ids).bind(Json(new.scope.actions)).bind(Json(new.data));
    let id = insert.bind(new.expires_at.unwrap_or_else(|| Utc::now() + kind.lifetime())).fetch_one(sql).await?;
    Ok((id, secret))
}

/// Finds a token with its owner's present roles, in one query because every request makes it.
pub async fn find_with_roles(
    sql: &mut PgConnection,
    secret: &Secret,
    is_session: bool,
) -> Result<Option<TokenWithRoles>> {
    let query = sqlx::query(
        "SELECT t.id, t.kind, t.email, t.name, t.app_ids, t.actions, u.is_admin, t.expires_at <= now() AS has_expired,
           t.last_used_at > now() - interval '1 minute' AS was_just_used,
           (SELECT json_object_agg(team, role) FROM grants WHERE email = t.email AND team IS NOT NULL) AS teams,
           (SELECT json_object_agg(app_id, role) FROM grants WHERE email = t.email AND team IS NULL) AS apps
         FROM tokens t LEFT JOIN users u USING (email) WHERE hash = $1 AND kind IN ('api', 'access', 'session') AND (kind = 'session') = $2",
    );
    let Some(row) = query.bind(hash(secret)).bind(is_session).fetch_optional(sql).await? else {
        return Ok(None);
    };

    Ok(Some(TokenWithRoles {
        id: row.try_get("id")?,
        name: row.try_get("name")?,
        email: row.try_get("email")?,
        is_api: row.try_get::<&str, _>("kind")? == Kind::Api.as_str(),
        is_admin: row.or_default("is_admin")?,
        team_roles: row.json("teams")?,
        app_roles: row.json("apps")?,
        scope: Scope { app_ids: row.try_get("app_ids")?, actions: row.json("actions")? },
        has_expired: row.try_get("has_expired")?,
        was_just_used: row.or_default("was_just_used")?,
    }))
}

/// Finds a token unless it has expired.
pub async fn find(sql: &mut PgConnection, kind: Kind, secret: &Secret) -> Result<Option<LoginToken>> {
    let query = "SELECT id, email, data, created_at, expires_at FROM tokens WHERE hash = $1 AND kind = $2 AND expires_at > now()";
    let row = sqlx::query_as(query).bind(hash(secret)).bind(kind.as_str()).fetch_optional(sql).await?;
    Ok(row.map(|(id, email, data, created_at, expires_at)| LoginToken { id, email, data, created_at, expires_at }))
}

fn token(row: &PgRow) -> sqlx::Result<Token> {
    Ok(Token {
        id: row.id("id")?,
        name: row.try_get("name")?,
        owner: row.or_default("email")?,
        apps: row.try_get("apps")?,
        actions: row.json("actions")?,
        expires_at: row.time("expires_at")?,
        last_used_at: row.time("last_used_at")?,
        created_at: row.time("created_at")?,
        secret: String::new(),
    })
}

/// Returns the tokens for scripts and the client's logins: all, those of one person, or the one with an id.
pub async fn list(sql: &mut PgConnection, email: Option<&str>, id: Option<Uuid>) -> Result<Vec<Token>> {
    let rows = sqlx::query(
        "SELECT *, ARRAY(SELECT name FROM apps WHERE app_id = ANY(app_ids) ORDER BY name) AS apps FROM tokens
         WHERE kind IN ('api', 'refresh') AND ($1::text IS NULL OR email = $1) AND id = coalesce($2, id) ORDER BY created_at",
    );
    Ok(all(&rows.bind(email).bind(id).fetch_all(sql).await?, token)?)
}

pub async fn mark_used(sql: &mut PgConnection, id: Uuid) -> Result<()> {
    sqlx::query("UPDATE tokens SET last_used_at = now() WHERE id = $1").bind(id).execute(sql).await?;
    Ok(())
}

/// Returns `false` if another request was first.
pub async fn delete(sql: &mut PgConnection, id: Uuid) -> Result<bool> {
    Ok(sqlx::query("DELETE FROM tokens WHERE id = $1").bind(id).execute(sql).await?.rows_affected() > 0)
}
