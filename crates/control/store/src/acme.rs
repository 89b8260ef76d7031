//! `acme_config` and `acme_lease`.

use flynn_database::encryption::{decrypt_text, encrypt_text};
use flynn_types::acme::{AcmeAccount, AcmeConfig, ExternalAccount, WithExternalAccount};
use flynn_types::time::GoTime;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};
use uuid::Uuid;

use crate::columns::Columns as _;
use crate::error::Result;

fn external_account(row: &PgRow) -> Result<ExternalAccount> {
    let kid: String = row.try_get("eab_kid")?;
    Ok(ExternalAccount {
        eab_kid: Some(kid).filter(|kid| !kid.is_empty()),
        eab_hmac_key: decrypt_text(row, "eab_hmac_key")?,
    })
}

/// Returns the configuration, including its keys.
pub async fn config(sql: &mut PgConnection) -> Result<WithExternalAccount<AcmeConfig>> {
    let row = sqlx::query("SELECT * FROM acme_config WHERE id = 1").fetch_one(sql).await?;
    let account_key: String = decrypt_text(&row, "account_key")?;
    let config = AcmeConfig {
        enabled: row.try_get("enabled")?,
        contact_email: row.or_default("contact_email")?,
        directory_url: row.or_default("directory_url")?,
        terms_of_service_agreed: row.try_get("terms_of_service_agreed")?,
        has_account_key: !account_key.is_empty(),
        account_key,
        created_at: row.time("created_at")?.unwrap_or(GoTime::UNSET),
        updated_at: row.time("updated_at")?.unwrap_or(GoTime::UNSET),
    };
    Ok(WithExternalAccount { object: config, external_account: external_account(&row)? })
}

/// An empty key keeps the stored one. A different key or external account resets the account's registration.
pub async fn set_config(sql: &mut PgConnection, new: &WithExternalAccount<AcmeConfig>) -> Result<()> {
    let update = sqlx::query(
        "UPDATE acme_config SET enabled = $1, contact_email = $2, directory_url = $3, terms_of_service_agreed = $4,
            account_key = coalesce(nullif($5, ''), account_key),
            account_directory = CASE WHEN $5 IN ('', account_key) AND coalesce($6, eab_kid) = eab_kid THEN account_directory END,
            eab_kid = coalesce($6, eab_kid),
            eab_hmac_key = CASE WHEN $7 = '' AND coalesce($6, eab_kid) = eab_kid THEN eab_hmac_key ELSE $7 END,
            updated_at = now()
         WHERE id = 1",
    );
    let WithExternalAccount { object: new, external_account: external } = new;
    let update = update.bind(new.enabled).bind(&new.contact_email).bind(&new.directory_url);
    let update = update.bind(new.terms_of_service_agreed).bind(encrypt_text(&new.account_key));
    update.bind(&external.eab_kid).bind(encrypt_text(&external.eab_hmac_key)).execute(sql).await?;
    Ok(())
}

/// Returns the account, which may not be registered yet.
pub async fn account(sql: &mut PgConnection) -> Result<WithExternalAccount<AcmeAccount>> {
    let row = sqlx::query("SELECT * FROM acme_config WHERE id = 1").fetch_one(sql).await?;
    let account = AcmeAccount {
        key: decrypt_text(&row, "account_key")?,
        directory: row.or_default("account_directory")?,
        url: row.or_default("account_url")?,
        email: row.or_default("account_email")?,
    };
    Ok(WithExternalAccount { object: account, external_account: external_account(&row)? })
}

/// The external account stays as it was configured.
pub async fn set_account(sql: &mut PgConnection, new: &AcmeAccount) -> Result<()> {
    let update = sqlx::query(
        "UPDATE acme_config SET account_key = $1, account_directory = $2, account_url = $3, account_email = $4
         WHERE id = 1",
    );
    update.bind(encrypt_text(&new.key)).bind(&new.directory).bind(&new.url).bind(&new.email).execute(sql).await?;
    Ok(())
}

/// Acquires or renews the lease for `seconds`. Returns the term, or `None` if another router holds the lease.
pub async fn acquire_lease(sql: &mut PgConnection, holder: Uuid, seconds: f64) -> Result<Option<i64>> {
    // The holder keeps its term even after expiry, unless another router took the lease in between.
    let update = sqlx::query_scalar(
        "UPDATE acme_lease SET term = term + CASE WHEN holder = $1 THEN 0 ELSE 1 END, holder = $1,
            expires_at = clock_timestamp() + make_interval(secs => $2)
         WHERE holder = $1 OR expires_at < clock_timestamp() RETURNING term",
    );
    Ok(update.bind(holder).bind(seconds).fetch_optional(sql).await?)
}

/// Releases the lease, so that other routers need not wait for it to expire.
pub async fn release_lease(sql: &mut PgConnection, holder: Uuid) -> Result<()> {
    let update = sqlx::query("UPDATE acme_lease SET holder = NULL, expires_at = '-infinity' WHERE holder = $1");
    update.bind(holder).execute(sql).await?;
    Ok(())
}

/// Whether `term` is current. No new term can start until this transaction ends.
pub async fn is_current_term(sql: &mut PgConnection, term: i64) -> Result<bool> {
    let present = sqlx::query_scalar("SELECT term = $1 AND holder IS NOT NULL FROM acme_lease WHERE id = 1 FOR SHARE");
    Ok(present.bind(term).fetch_one(sql).await?)
}
