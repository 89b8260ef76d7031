//! `repositories`.

use flynn_database::encryption::{decrypt_text, encrypt_text};
use flynn_types::preview::PreviewSettings;
use flynn_types::secret::Secret;
use flynn_types::source::RepositorySettings;
use flynn_types::time::GoTime;
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row as _};
use uuid::Uuid;

use crate::columns::Columns as _;
use crate::error::Result;
use crate::id::AppUuid;

pub struct DeployKey {
    /// A line for `authorized_keys`.
    pub public: String,
    pub private: Secret,
}

/// An app's connection to a repository.
pub struct Connection {
    pub id: Uuid,
    pub app_id: AppUuid,
    pub settings: RepositorySettings,
    pub is_from_admin: bool,
    pub deploy_key: DeployKey,
    pub signing_key: Secret,
    pub last_delivery_at: Option<GoTime>,
    pub last_delivery: String,
    /// The repository's web address, at which previews show their states. Empty without a token.
    pub status_url: String,
    pub status_token: Secret,
    /// The settings for previews that an admin has last set.
    pub approved_previews: PreviewSettings,
}

fn connection(row: &PgRow) -> sqlx::Result<Connection> {
    Ok(Connection {
        id: row.try_get("id")?,
        app_id: row.try_get("app_id")?,
        settings: row.json("settings")?,
        is_from_admin: row.try_get("is_from_admin")?,
        deploy_key: DeployKey { public: row.try_get("deploy_key")?, private: decrypt_text(row, "private_key")?.into() },
        signing_key: decrypt_text(row, "signing_key")?.into(),
        last_delivery_at: row.time("last_delivery_at")?,
        last_delivery: row.try_get("last_delivery")?,
        status_url: row.or_default("status_url")?,
        status_token: decrypt_text(row, "account_key")?.into(),
        approved_previews: row.or_default::<Json<_>>("approved_previews")?.0,
    })
}

pub async fn of_app(sql: &mut PgConnection, app_id: AppUuid) -> Result<Option<Connection>> {
    let row = sqlx::query("SELECT * FROM repositories WHERE app_id = $1").bind(app_id).fetch_optional(sql).await?;
    Ok(row.as_ref().map(connection).transpose()?)
}

pub async fn get(sql: &mut PgConnection, id: Uuid) -> Result<Connection> {
    Ok(connection(&sqlx::query("SELECT * FROM repositories WHERE id = $1").bind(id).fetch_one(sql).await?)?)
}

/// An existing connection keeps its keys and its webhook.
pub async fn upsert(
    sql: &mut PgConnection,
    app_id: AppUuid,
    settings: &RepositorySettings,
    is_from_admin: bool,
    key: &DeployKey,
) -> Result<Connection> {
    let upsert = sqlx::query(
        "INSERT INTO repositories (app_id, settings, is_from_admin, deploy_key, private_key, signing_key) VALUES ($1, $2, $3, $4, $5, $6)
         ON CONFLICT (app_id) DO UPDATE SET settings = $2, is_from_admin = $3 RETURNING *",
    );
    let upsert = upsert.bind(app_id).bind(Json(settings)).bind(is_from_admin).bind(&key.public);
    let signing_key = hex::encode(rand::random::<[u8; 24]>());
    Ok(connection(
        &upsert.bind(encrypt_text(key.private.expose())).bind(encrypt_text(&signing_key)).fetch_one(sql).await?,
    )?)
}

pub async fn delete(sql: &mut PgConnection, app_id: AppUuid) -> Result<()> {
    sqlx::query("DELETE FROM repositories WHERE app_id = $1").bind(app_id).execute(sql).await?;
    Ok(())
}

pub async fn record_delivery(sql: &mut PgConnection, id: Uuid, outcome: &str) -> Result<()> {
    let update = sqlx::query("UPDATE repositories SET last_delivery_at = now(), last_delivery = $2 WHERE id = $1");
    update.bind(id).bind(outcome).execute(sql).await?;
    Ok(())
}

pub async fn set_status_token(sql: &mut PgConnection, app_id: AppUuid, url: &str, token: &str) -> Result<()> {
    let update = sqlx::query("UPDATE repositories SET status_url = $2, account_key = $3 WHERE app_id = $1");
    update.bind(app_id).bind(url).bind(encrypt_text(token)).execute(sql).await?;
    Ok(())
}

pub async fn approve_previews(
    sql: &mut PgConnection,
    app_id: AppUuid,
    settings: Option<&PreviewSettings>,
) -> Result<()> {
    let update = sqlx::query("UPDATE repositories SET approved_previews = $2 WHERE app_id = $1");
    update.bind(app_id).bind(settings.map(Json)).execute(sql).await?;
    Ok(())
}
