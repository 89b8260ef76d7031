//! `users`.

use flynn_database::encryption::{decrypt_text, encrypt_text};
use flynn_types::access::User;
use flynn_types::secret::Secret;
use sqlx::{PgConnection, Row as _};

use crate::columns::Columns as _;
use crate::error::Result;
use crate::{grant, invitation};

/// A person with their credentials.
#[derive(Default)]
pub struct Account {
    pub user: User,
    pub password_hash: Option<Secret>,
    /// In base32; empty without one.
    pub totp_key: Secret,
    pub recovery_codes_left: usize,
}

pub async fn find(sql: &mut PgConnection, email: &str) -> Result<Option<Account>> {
    let row = sqlx::query("SELECT * FROM users WHERE email = $1").bind(email).fetch_optional(&mut *sql).await?;
    let Some(row) = row else { return Ok(None) };

    let password_hash = row.try_get::<Option<String>, _>("password_hash")?.map(Secret::new);
    let user = User {
        email: email.to_owned(),
        name: row.try_get("name")?,
        is_admin: row.try_get("is_admin")?,
        has_password: password_hash.is_some(),
        has_second_factor: row.try_get::<Option<i64>, _>("totp_step")?.is_some(),
        has_single_sign_on: row.try_get::<Option<&str>, _>("sso_identity")?.is_some(),
        invited_by: row.try_get("invited_by")?,
        grants: grant::of_user(sql, email).await?,
        created_at: row.time("created_at")?,
    };
    let recovery_codes_left = row.or_default::<Vec<String>>("recovery_codes")?.len();
    Ok(Some(Account { user, password_hash, totp_key: decrypt_text(&row, "totp_key")?.into(), recovery_codes_left }))
}

pub async fn emails(sql: &mut PgConnection) -> Result<Vec<String>> {
    Ok(sqlx::query_scalar("SELECT email FROM users ORDER BY email").fetch_all(sql).await?)
}

/// Returns `false` if somebody has the address.
pub async fn insert(sql: &mut PgConnection, email: &str, name: &str, invited_by: &str) -> Result<bool> {
    let insert = "INSERT INTO users (email, name, invited_by) VALUES ($1, left($2, 200), $3) ON CONFLICT DO NOTHING";
    let name = name.trim().replace(char::is_control, " ");
    Ok(sqlx::query(insert).bind(email).bind(name).bind(invited_by).execute(sql).await?.rows_affected() > 0)
}

/// Also deletes the person's roles, tokens, logins and invitations.
pub async fn delete(sql: &mut PgConnection, email: &str) -> Result<()> {
    sqlx::query("DELETE FROM users WHERE email = $1").bind(email).execute(&mut *sql).await?;
    sqlx::query("DELETE FROM invitations WHERE $1 IN (email, invited_by)").bind(email).execute(sql).await?;
    Ok(())
}

/// Ends every way into the account that a thief may have: the password, single sign-on, logins, tokens and invitations.
///
/// The roles from groups go with single sign-on, because the provider could no longer take them away.
pub async fn revoke_credentials(sql: &mut PgConnection, email: &str) -> Result<()> {
    let update = sqlx::query(
        "WITH revoked AS (DELETE FROM tokens WHERE email = $1), withdrawn AS (DELETE FROM invitations WHERE invited_by = $1),
           no_longer_followed AS (DELETE FROM grants WHERE email = $1 AND is_from_group)
         UPDATE users SET password_hash = NULL, sso_identity = NULL WHERE email = $1",
    );
    update.bind(email).execute(sql).await?;
    Ok(())
}

pub async fn set_admin(sql: &mut PgConnection, email: &str, is_admin: bool) -> Result<()> {
    sqlx::query("UPDATE users SET is_admin = $2 WHERE email = $1")
        .bind(email)
        .bind(is_admin)
        .execute(&mut *sql)
        .await?;
    if is_admin {
        return Ok(());
    }

    sqlx::query("DELETE FROM invitations WHERE email = $1 AND is_admin").bind(email).execute(&mut *sql).await?;
    invitation::delete_unbacked(sql, email).await
}

/// Also ends the person's logins, because somebody else may have known the old password.
pub async fn set_password(sql: &mut PgConnection, email: &str, hash: &Secret) -> Result<()> {
    let update = sqlx::query(
        "WITH ended AS (DELETE FROM tokens WHERE email = $1 AND kind <> 'api')
         UPDATE users SET password_hash = $2 WHERE email = $1",
    );
    update.bind(email).bind(hash.expose()).execute(sql).await?;
    Ok(())
}

/// Turns the second factor off, and stores the key with which a first code turns it on.
pub async fn set_totp_key(sql: &mut PgConnection, email: &str, key: &str) -> Result<()> {
    let update =
        sqlx::query("UPDATE users SET totp_key = $2, totp_step = NULL, recovery_codes = NULL WHERE email = $1");
    update.bind(email).bind(encrypt_text(key)).execute(sql).await?;
    Ok(())
}

/// Returns `false` if the code of this time step, or of a later one, was used before.
pub async fn use_totp_step(sql: &mut PgConnection, email: &str, step: u64) -> Result<bool> {
    let update = sqlx::query("UPDATE users SET totp_step = $2 WHERE email = $1 AND coalesce(totp_step, 0) < $2");
    Ok(update.bind(email).bind(step.cast_signed()).execute(sql).await?.rows_affected() > 0)
}

pub async fn set_recovery_codes(sql: &mut PgConnection, email: &str, hashes: &[String]) -> Result<()> {
    sqlx::query("UPDATE users SET recovery_codes = $2 WHERE email = $1").bind(email).bind(hashes).execute(sql).await?;
    Ok(())
}

/// Returns `false` if the person has no unused code with this hash.
pub async fn use_recovery_code(sql: &mut PgConnection, email: &str, hash: &str) -> Result<bool> {
    let update = sqlx::query(
        "UPDATE users SET recovery_codes = array_remove(recovery_codes, $2) WHERE email = $1 AND $2 = ANY(recovery_codes)",
    );
    Ok(update.bind(email).bind(hash).execute(sql).await?.rows_affected() > 0)
}

pub async fn email_of_sso_identity(sql: &mut PgConnection, identity: &str) -> Result<Option<String>> {
    Ok(sqlx::query_scalar("SELECT email FROM users WHERE sso_identity = $1").bind(identity).fetch_optional(sql).await?)
}

pub async fn set_sso_identity(sql: &mut PgConnection, email: &str, identity: Option<&str>) -> Result<()> {
    sqlx::query("UPDATE users SET sso_identity = $2 WHERE email = $1").bind(email).bind(identity).execute(sql).await?;
    Ok(())
}
