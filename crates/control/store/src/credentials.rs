//! `resource_credentials`: the passwords of a database beside the present one of its owner, which its resource has.

use flynn_database::encryption::{decrypt_text, encrypt_text};
use serde::{Deserialize, Serialize};
use sqlx::PgConnection;
use sqlx::postgres::PgRow;

use crate::error::Result;
use crate::id::parse_uuid;

/// A stored format. An empty password stands for none.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Credentials {
    /// The owner's password that a rotation is about to set.
    pub next: String,
    pub interim: String,
    /// New jobs log in as the interim user.
    pub is_on_interim: bool,
    /// The earlier passwords that a Redis still accepts, oldest first.
    pub overlapping: Vec<String>,
    /// All earlier passwords of the owner and of the interim user. Stored releases still have them.
    pub retired: Vec<String>,
    pub read_only: String,
    pub retired_read_only: Vec<String>,
}

pub(crate) fn credentials(row: &PgRow) -> sqlx::Result<Credentials> {
    match decrypt_text(row, "database_passwords")?.as_str() {
        "" => Ok(Credentials::default()),
        json => serde_json::from_str(json).map_err(|err| sqlx::Error::Decode(err.into())),
    }
}

pub async fn get(sql: &mut PgConnection, resource_id: &str) -> Result<Credentials> {
    let query = sqlx::query("SELECT * FROM resource_credentials WHERE resource_id = $1").bind(parse_uuid(resource_id)?);
    Ok(query.fetch_optional(sql).await?.as_ref().map(credentials).transpose()?.unwrap_or_default())
}

/// Like [`get`]. Other changes to the resource and its passwords wait until the transaction ends.
pub async fn lock(sql: &mut PgConnection, resource_id: &str) -> Result<Credentials> {
    let lock = sqlx::query("SELECT FROM resources WHERE resource_id = $1 FOR NO KEY UPDATE");
    lock.bind(parse_uuid(resource_id)?).execute(&mut *sql).await?;
    get(sql, resource_id).await
}

pub async fn save(sql: &mut PgConnection, resource_id: &str, changed: &Credentials) -> Result<()> {
    let upsert = sqlx::query(
        "INSERT INTO resource_credentials VALUES ($1, $2) ON CONFLICT (resource_id) DO UPDATE SET database_passwords = $2",
    );
    let json = serde_json::json!(changed).to_string();
    upsert.bind(parse_uuid(resource_id)?).bind(encrypt_text(&json)).execute(sql).await?;
    Ok(())
}

/// Returns the ids of the Redis resources that have ever begun a rotation, and that are not deleted.
pub async fn of_redis(sql: &mut PgConnection) -> Result<Vec<uuid::Uuid>> {
    let ids = sqlx::query_scalar(
        "SELECT resource_id FROM resource_credentials JOIN resources USING (resource_id)
         WHERE deleted_at IS NULL AND starts_with(external_id, '/instances/flynn-valkey-')",
    );
    Ok(ids.fetch_all(sql).await?)
}
