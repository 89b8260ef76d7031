//! Reads and writes the encrypted columns of the controller's database.
//!
//! The keys belong to the process, which serves one database: rows are converted in many places that have no other
//! state. The cluster's keys come from the host. Those of a restored backup are in the table `former_keys`.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use flynn_discoverd_client::Client as Discoverd;
use flynn_keyring::{Key, Keyring, PREFIX};
use parking_lot::RwLock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgPool, Row as _};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// When a running cluster gets a new key, all processes can read with it before one writes with it.
pub const WRITE_DELAY: Duration = Duration::from_secs(5);

static KEYRING: LazyLock<RwLock<Arc<Keyring>>> = LazyLock::new(RwLock::default);

pub fn keyring() -> Arc<Keyring> {
    Arc::clone(&KEYRING.read())
}

fn change_keyring(change: impl FnOnce(&mut Keyring)) {
    change(Arc::make_mut(&mut KEYRING.write()));
}

/// Loads the keys. The returned task follows the cluster when that gets its first secret, or a new one.
///
/// A database that is encrypted already is useless without its key, so this then waits until discovery answers.
pub async fn load_keys(pool: &PgPool, discovery: Option<&Discoverd>) -> sqlx::Result<Option<AbortOnDropHandle<()>>> {
    let mut sql = crate::acquire(pool).await?;
    let former: Vec<String> = sqlx::query_scalar("SELECT key FROM former_keys").fetch_all(&mut *sql).await?;
    let is_encrypted: bool = sqlx::query_scalar("SELECT EXISTS (TABLE encrypted_with)").fetch_one(&mut *sql).await?;
    drop(sql);
    let former: Result<Vec<Key>, _> = former.iter().map(|key| key.parse()).collect();
    let former = former.map_err(|err| sqlx::Error::Decode(err.into()))?;
    change_keyring(|keyring| keyring.others.extend(former));
    let Some(discovery) = discovery.map(|client| client.clone().with_retry_timeout(POLL_INTERVAL)) else {
        return Ok(None);
    };
    loop {
        match fetch(&discovery).await {
            Ok(keys) => {
                add_keys(&keys);
                change_keyring(|keyring| keyring.current = keys.first().cloned());
                break;
            }
            Err(err) if is_encrypted => warn!(%err, "cannot get the key of the database"),
            Err(_) => break,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(Some(AbortOnDropHandle::new(tokio::spawn(follow_keys(discovery)))))
}

/// Returns the current key first.
async fn fetch(discovery: &Discoverd) -> Result<Vec<Key>, Box<dyn std::error::Error + Send + Sync>> {
    Ok(discovery.database_keys().await?.iter().map(|key| key.expose().parse()).collect::<Result<_, _>>()?)
}

fn add_keys(keys: &[Key]) {
    for key in keys {
        if !keyring().others.contains(key) {
            change_keyring(|keyring| keyring.others.push(key.clone()));
        }
    }
}

async fn follow_keys(discovery: Discoverd) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Ok(keys) = fetch(&discovery).await else { continue };
        add_keys(&keys);

        if let Some(key) = keys.into_iter().next().filter(|key| keyring().current.as_ref() != Some(key)) {
            tokio::time::sleep(WRITE_DELAY).await;
            info!(key_id = key.id(), "encrypting secrets in the database with this key from now on");
            change_keyring(|keyring| keyring.current = Some(key));
        }
    }
}

/// Returns a value for a JSON column, with its secrets encrypted.
pub fn encrypt_json(column: &str, value: &(impl Serialize + ?Sized)) -> Json<Value> {
    let mut document = serde_json::to_value(value).expect("wire types have string keys only");
    keyring().encrypt_json(column, &mut document);
    Json(document)
}

fn undecodable(column: &str, err: impl Into<sqlx::error::BoxDynError>) -> sqlx::Error {
    sqlx::Error::ColumnDecode { index: column.to_owned(), source: err.into() }
}

/// Returns a JSON column with its secrets decrypted, or `None` for NULL.
pub fn decrypt_raw_json(row: &PgRow, column: &str) -> sqlx::Result<Option<Box<RawValue>>> {
    let Some(Json(stored)) = row.try_get::<Option<Json<Box<RawValue>>>, _>(column)? else { return Ok(None) };
    if !stored.get().contains(PREFIX) {
        return Ok(Some(stored));
    }
    let mut document = serde_json::from_str(stored.get()).map_err(|err| undecodable(column, err))?;
    keyring().decrypt_json(column, &mut document).map_err(|err| undecodable(column, err))?;
    serde_json::value::to_raw_value(&document).map(Some).map_err(|err| undecodable(column, err))
}

/// Like [`decrypt_raw_json`]. Returns the default for SQL NULL and for JSON `null`.
pub fn decrypt_json<T: DeserializeOwned + Default>(row: &PgRow, column: &str) -> sqlx::Result<T> {
    let Some(plain) = decrypt_raw_json(row, column)? else { return Ok(T::default()) };
    Ok(serde_json::from_str::<Option<T>>(plain.get()).map_err(|err| undecodable(column, err))?.unwrap_or_default())
}

pub fn encrypt_text(text: &str) -> String {
    keyring().encrypt(text)
}

/// Returns empty text for NULL.
pub fn decrypt_text(row: &PgRow, column: &str) -> sqlx::Result<String> {
    let stored = row.try_get::<Option<&str>, _>(column)?.unwrap_or_default();
    keyring().decrypt(stored).map_err(|err| undecodable(column, err))
}
