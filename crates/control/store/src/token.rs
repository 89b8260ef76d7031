//! `tokens`: every random secret that stands for a person or a script. Only its SHA-256 is stored.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_types::access::{Action, Role, TOKEN_PREFIX, Token};
use flynn_types::account::Login;
use flynn_types::secret::Secret;
use flynn_types::team::LoginRule;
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
    /// Like `Api`, but belongs to a team instead of a person.
    Team,
    /// The authorization code of `flynn login`, which yields a refresh token, which yields access tokens.
    Code,
    Refresh,
    Access,
    /// A browser's login.
    Session,
    /// Marks a browser in which the person has logged in before.
    Device,
    /// Shows that a person has given their password and code before connecting single sign-on.
    Connection,
    /// The link in the mail about a forgotten password.
    Reset,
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
            Self::Team => "team",
            Self::Connection => "connection",
            Self::Reset => "reset",
        }
    }

    pub fn lifetime(self) -> TimeDelta {
        match self {
            Self::Code | Self::Connection => TimeDelta::minutes(10),
            Self::Reset => TimeDelta::hours(1),
            Self::Access => TimeDelta::days(1),
            Self::Session => TimeDelta::days(7),
            Self::Refresh => TimeDelta::days(30),
            Self::Api | Self::Team => TimeDelta::days(90),
            Self::Device => TimeDelta::days(365),
        }
    }
}

#[derive(Default)]
pub struct NewToken<'a> {
    pub email: Option<&'a str>,
    pub team: Option<&'a str>,
    pub parent_id: Option<Uuid>,
    /// The token comes from a login by single sign-on.
    pub is_from_sso: bool,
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
    pub is_from_sso: bool,
    pub created_at: DateTime<Utc>,
    pub expires_at: DateTime<Utc>,
}

/// A token that the API accepts, with its owner's present roles.
pub struct TokenWithRoles {
    pub id: Uuid,
    pub name: String,
    pub email: Option<String>,
    pub team: Option<String>,
    /// The id of the browser's or the client's login, unless `is_api`.
    pub login_id: Uuid,
    /// The strictest rule that the token meets.
    pub login_strength: LoginRule,
    /// The rules of the teams in which the owner has a role, by their names.
    pub login_rules: BTreeMap<String, LoginRule>,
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
        "INSERT INTO tokens (hash, kind, email, parent_id, name, app_ids, actions, data, team, is_from_sso, expires_at)
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11) RETURNING id",
    );
    let insert = insert.bind(hash(&secret)).bind(kind.as_str()).bind(new.email).bind(new.parent_id).bind(new.name);
    let insert = insert.bind(new.scope.app_ids).bind(Json(new.scope.actions)).bind(Json(new.data));
    let insert = insert.bind(new.team).bind(new.is_from_sso);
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
           (SELECT json_object_agg(app_id, role) FROM grants WHERE email = t.email AND team IS NULL) AS apps,
           t.team, coalesce(t.parent_id, t.id) AS login_id,
           CASE WHEN u.sso_identity IS NOT NULL AND t.is_from_sso IS NOT false THEN 'single-sign-on'
             WHEN u.totp_step IS NOT NULL THEN 'second-factor' ELSE 'any' END AS login_strength,
           (SELECT json_object_agg(name, login_rule) FROM teams WHERE login_rule <> 'any' AND name IN (
             SELECT coalesce(g.team, (SELECT team FROM apps WHERE app_id = g.app_id)) FROM grants g WHERE g.email = t.email
           )) AS login_rules
         FROM tokens t LEFT JOIN users u USING (email)
         WHERE hash = $1 AND kind IN ('api', 'team', 'access', 'session') AND (kind = 'session') = $2",
    );
    let Some(row) = query.bind(hash(secret)).bind(is_session).fetch_optional(sql).await? else {
        return Ok(None);
    };

    Ok(Some(TokenWithRoles {
        id: row.try_get("id")?,
        name: row.try_get("name")?,
        email: row.try_get("email")?,
        team: row.try_get("team")?,
        login_id: row.try_get("login_id")?,
        login_strength: row.parsed("login_strength")?,
        login_rules: row.json("login_rules")?,
        is_api: [Kind::Api.as_str(), Kind::Team.as_str()].contains(&row.try_get("kind")?),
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
    let query = sqlx::query(
        "SELECT t.*, coalesce(is_from_sso, sso_identity IS NOT NULL) AS has_sso FROM tokens t JOIN users USING (email)
         WHERE hash = $1 AND kind = $2 AND expires_at > now()",
    );
    let Some(row) = query.bind(hash(secret)).bind(kind.as_str()).fetch_optional(sql).await? else { return Ok(None) };

    Ok(Some(LoginToken {
        id: row.try_get("id")?,
        email: row.try_get("email")?,
        data: row.try_get("data")?,
        is_from_sso: row.try_get("has_sso")?,
        created_at: row.try_get("created_at")?,
        expires_at: row.try_get("expires_at")?,
    }))
}

fn token(row: &PgRow) -> sqlx::Result<Token> {
    Ok(Token {
        id: row.id("id")?,
        name: row.try_get("name")?,
        owner: match row.try_get::<Option<&str>, _>("team")? {
            Some(team) => format!("team {team}"),
            None => row.or_default("email")?,
        },
        apps: row.try_get("apps")?,
        actions: row.json("actions")?,
        expires_at: row.time("expires_at")?,
        last_used_at: row.time("last_used_at")?,
        created_at: row.time("created_at")?,
        secret: String::new(),
    })
}

/// Selects the tokens of a person and of some teams. The default selects all.
#[derive(Default)]
pub struct Owners<'a> {
    pub email: Option<&'a str>,
    pub teams: Vec<&'a str>,
}

/// Returns the tokens for scripts and the client's logins, or the one among them that has an id.
pub async fn list(sql: &mut PgConnection, owners: &Owners<'_>, id: Option<Uuid>) -> Result<Vec<Token>> {
    let rows = sqlx::query(
        "SELECT *, ARRAY(SELECT DISTINCT name FROM apps WHERE app_id = ANY(app_ids) ORDER BY name) AS apps FROM tokens
         WHERE kind IN ('api', 'team', 'refresh') AND ($1::text IS NULL OR email = $1 OR team = ANY($3)) AND id = coalesce($2, id)
         ORDER BY created_at",
    );
    Ok(all(&rows.bind(owners.email).bind(id).bind(&owners.teams).fetch_all(sql).await?, token)?)
}

/// Begins the name of a login, which ends with its IP address.
pub const LOGIN_NAME_PREFIX: &str = "login from ";

fn login(row: &PgRow) -> sqlx::Result<Login> {
    Ok(Login {
        id: row.id("id")?,
        is_browser: row.try_get::<&str, _>("kind")? == Kind::Session.as_str(),
        is_single_sign_on: row.or_default("is_from_sso")?,
        is_current: false,
        address: row.try_get::<&str, _>("name")?.trim_start_matches(LOGIN_NAME_PREFIX).to_owned(),
        created_at: row.time("created_at")?,
        expires_at: row.time("expires_at")?,
    })
}

/// Returns a person's browsers and clients, oldest first.
pub async fn logins(sql: &mut PgConnection, email: &str) -> Result<Vec<Login>> {
    let rows = sqlx::query(
        "SELECT * FROM tokens WHERE email = $1 AND kind IN ('session', 'refresh') AND expires_at > now() ORDER BY created_at",
    );
    Ok(all(&rows.bind(email).fetch_all(sql).await?, login)?)
}

/// Also ends the logins that are under way. The tokens for scripts stay, and so do the marks of known browsers.
pub async fn delete_logins(sql: &mut PgConnection, email: &str) -> Result<()> {
    let delete = sqlx::query("DELETE FROM tokens WHERE email = $1 AND kind NOT IN ('api', 'device')");
    delete.bind(email).execute(sql).await?;
    Ok(())
}

pub async fn mark_used(sql: &mut PgConnection, id: Uuid) -> Result<()> {
    sqlx::query("UPDATE tokens SET last_used_at = now() WHERE id = $1").bind(id).execute(sql).await?;
    Ok(())
}

/// Returns `false` if another request was first.
pub async fn delete(sql: &mut PgConnection, id: Uuid) -> Result<bool> {
    Ok(sqlx::query("DELETE FROM tokens WHERE id = $1").bind(id).execute(sql).await?.rows_affected() > 0)
}
