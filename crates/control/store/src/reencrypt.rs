//! Encrypts the secrets that were stored without a key, with an earlier key, or with that of a backup's cluster.
//!
//! One controller does so, row by row while the API serves. An interrupted pass starts over.

use flynn_keyring::{Keyring, KeyringError};
use serde_json::Value;
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, PgConnection, PgPool, raw_sql};
use tracing::{info, warn};

const PAGE_SIZE: i64 = 200;

/// A table, its primary key with the type, and its columns with secrets.
struct Table(&'static str, (&'static str, &'static str), &'static [&'static str]);

const TABLES: [Table; 21] = [
    Table("backup_settings", ("id", "int"), &["settings"]),
    Table("stored_backups", ("id", "text"), &["place"]),
    Table("backup_copies", ("id", "uuid"), &["place"]),
    Table("deleted_objects", ("id", "uuid"), &["data"]),
    Table("database_authority", ("id", "uuid"), &["key"]),
    Table("repositories", ("id", "uuid"), &["private_key", "signing_key", "account_key"]),
    Table("notification_channels", ("id", "uuid"), &["secret_target", "signing_key"]),
    Table("notification_settings", ("id", "uuid"), &["settings"]),
    Table("users", ("id", "uuid"), &["totp_key"]),
    Table("releases", ("release_id", "uuid"), &["env", "processes"]),
    Table("pending_changes", ("id", "uuid"), &["env"]),
    Table("resources", ("resource_id", "uuid"), &["env"]),
    Table("resource_credentials", ("resource_id", "uuid"), &["database_passwords"]),
    Table("certificates", ("id", "uuid"), &["key"]),
    Table("managed_certificates", ("id", "uuid"), &["key"]),
    Table("acme_config", ("id", "int"), &["account_key", "eab_hmac_key"]),
    Table("dns_zones", ("id", "uuid"), &["env"]),
    Table("projects", ("id", "uuid"), &["env", "applied", "pending", "branch"]),
    Table("project_builds", ("id", "uuid"), &["request", "result"]),
    Table("domain_migrations", ("migration_id", "uuid"), &["old_tls_cert", "tls_cert"]),
    Table("events", ("event_id", "bigint"), &["data"]),
];

/// Returns the id of the key of the last complete pass.
pub async fn completed_key_id(sql: &mut PgConnection) -> sqlx::Result<Option<String>> {
    sqlx::query_scalar("SELECT key_id FROM encrypted_with").fetch_optional(sql).await
}

/// Does nothing if that was done for this key. The caller keeps other controllers from doing the same.
pub async fn encrypt_all(pool: &PgPool, keyring: &Keyring) -> sqlx::Result<()> {
    let key_id = keyring.current.as_ref().map(flynn_keyring::Key::id);
    // Not returned to the pool: it loses its timeout, because rewriting a large table takes long.
    let sql = &mut flynn_database::acquire(pool).await?.detach();
    raw_sql("SET statement_timeout = 0").execute(&mut *sql).await?;
    let is_done = "SELECT EXISTS (SELECT FROM encrypted_with WHERE key_id = $1) AND NOT EXISTS (TABLE former_keys)";
    if sqlx::query_scalar(is_done).bind(key_id).fetch_one(&mut *sql).await? {
        return Ok(());
    }
    for table in &TABLES {
        let mut changed = 0;
        for column in table.2 {
            changed += reencrypt_column(sql, keyring, table, column).await?;
        }
        if changed > 0 {
            // The old versions of the rows, and samples in the statistics, would stay in the files.
            raw_sql(AssertSqlSafe(format!("VACUUM (FULL, ANALYZE) {}", table.0))).execute(&mut *sql).await?;
            info!(table = table.0, changed, "encrypted stored secrets");
        }
    }
    raw_sql("TRUNCATE former_keys, encrypted_with").execute(&mut *sql).await?;
    sqlx::query("INSERT INTO encrypted_with VALUES ($1)").bind(key_id).execute(sql).await.map(drop)
}

/// Returns the number of changed rows.
async fn reencrypt_column(sql: &mut PgConnection, keyring: &Keyring, table: &Table, column: &str) -> sqlx::Result<u64> {
    let Table(name, (id, id_type), _) = table;
    let select = format!(
        "SELECT {id}::text AS position, to_jsonb({column}) FROM {name}
         WHERE {column} IS NOT NULL AND {id} >= $1::{id_type} ORDER BY {id} LIMIT {PAGE_SIZE}"
    );
    // A row that was changed meanwhile is encrypted already.
    let update = format!(
        "UPDATE {name} SET {column} = (jsonb_populate_record(NULL::{name}, jsonb_build_object('{column}', $2))).{column}
         WHERE {id} = $1::{id_type} AND to_jsonb({column}) = $3"
    );
    let mut from = if *id_type == "uuid" { uuid::Uuid::nil().to_string() } else { "0".to_owned() };
    let mut changed = 0;
    loop {
        let page = sqlx::query_as::<_, (String, Json<Value>)>(AssertSqlSafe(select.as_str())).bind(&from);
        let page = page.fetch_all(&mut *sql).await?;
        for (position, Json(stored)) in &page {
            match reencrypted(keyring, column, stored.clone()) {
                Ok(new) if new == *stored => {}
                Ok(new) => {
                    let update = sqlx::query(AssertSqlSafe(update.as_str())).bind(position).bind(Json(new));
                    changed += update.bind(Json(stored)).execute(&mut *sql).await?.rows_affected();
                }
                Err(err) => warn!(%err, table = name, id = position, "leaving a row as it is"),
            }
        }
        match page.into_iter().next_back() {
            Some((last, _)) if last != from => from = last,
            _ => return Ok(changed),
        }
    }
}

fn reencrypted(keyring: &Keyring, column: &str, mut value: Value) -> Result<Value, KeyringError> {
    keyring.decrypt_json(column, &mut value)?;
    keyring.encrypt_json(column, &mut value);
    Ok(value)
}
