//! Hashes and checks passwords with Argon2id, and checks the codes of the second factor (TOTP, RFC 6238) and its
//! recovery codes.

use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher as _, PasswordVerifier as _};
use flynn_core::audit;
use flynn_store as store;
use flynn_store::user::Account;
use flynn_store::{Error, Result, invalid};
use flynn_types::access::AuditKind;
use flynn_types::error::{ApiError, ErrorCode};
use flynn_types::secret::Secret;
use sha2::{Digest as _, Sha256};
use sqlx::PgConnection;
use tokio::sync::Semaphore;

use super::throttle::Attempt;

const MIN_LENGTH: usize = 12;
const RECOVERY_CODE_COUNT: usize = 10;

/// Each hash takes 19 MiB.
static HASHING: Semaphore = Semaphore::const_new(2);

pub(super) fn unauthorized(text: &str) -> Error {
    ApiError::new(ErrorCode::Unauthorized, text).into()
}

async fn in_turn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    let permit = HASHING.acquire().await;
    // The thread holds the permit, because it runs on when the client disconnects.
    let running = tokio::task::spawn_blocking(move || (work(), permit).0);
    Ok(running.await.map_err(|err| ApiError::internal(format!("cannot hash the password: {err}")))?)
}

fn hash_now(password: &Secret) -> Result<Secret> {
    let hash = Argon2::default().hash_password_with_salt(password.expose().as_bytes(), &rand::random::<[u8; 16]>());
    Ok(hash.map_err(|err| ApiError::internal(format!("cannot hash the password: {err}")))?.to_string().into())
}

/// Hashes a new password, unless it is too short.
pub(super) async fn hash(password: Secret) -> Result<Secret> {
    if password.expose().chars().count() < MIN_LENGTH {
        return Err(invalid("password", format!("must have at least {MIN_LENGTH} characters")));
    }
    in_turn(move || hash_now(&password)).await?
}

/// Takes equally long without a password, so that the time does not tell who has an account.
pub(super) async fn matches(account: &Account, password: Secret) -> Result<bool> {
    let stored = account.password_hash.as_ref().and_then(|hash| PasswordHash::new(hash.expose()).ok());
    in_turn(move || match stored {
        Some(stored) => Ok(Argon2::default().verify_password(password.expose().as_bytes(), &stored).is_ok()),
        None => hash_now(&password).map(|_| false),
    })
    .await?
}

pub(super) fn new_totp_key() -> String {
    totp_rs::Secret::new_stack(rand::random()).to_base32()
}

/// Returns the time step of a right code. Authenticators show codes with a space.
fn step_of(account: &Account, code: &str) -> Option<u64> {
    let key = totp_rs::Secret::try_from_base32(account.totp_key.expose()).ok()?;
    totp_rs::Builder::new().with_secret(key).with_skew(1).build().ok()?.check_current(&code.replace(' ', ""))
}

/// A recovery code has 80 random bits, so a fast hash is enough. People type it in either case, with or without its dashes.
fn hash_recovery_code(code: &str) -> String {
    hex::encode(Sha256::digest(code.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "")))
}

/// Replaces the person's recovery codes, and returns the new ones.
pub(super) async fn issue_recovery_codes(sql: &mut PgConnection, email: &str) -> Result<Vec<String>> {
    let mut codes = Vec::new();
    for groups in rand::random::<[[[u8; 2]; 5]; RECOVERY_CODE_COUNT]>() {
        codes.push(groups.map(hex::encode).join("-"));
    }

    let hashes: Vec<_> = codes.iter().map(|code| hash_recovery_code(code)).collect();
    store::user::set_recovery_codes(sql, email, &hashes).await?;
    Ok(codes)
}

/// Accepts each code once, of the authenticator or for recovery. Run this outside of a transaction, which would forget a failure.
pub(super) async fn check_code(sql: &mut PgConnection, account: &Account, code: &str) -> Result<()> {
    let email = &account.user.email;
    let attempt = Attempt::of_subject(sql, format!("code {email}")).await?;
    if let Some(step) = step_of(account, code) {
        if !store::user::use_totp_step(sql, email, step).await? {
            return Err(unauthorized("the code was used before: wait for the next one"));
        }
    } else if account.user.has_second_factor
        && store::user::use_recovery_code(sql, email, &hash_recovery_code(code)).await?
    {
        let mut entry = audit::with(|draft| draft.entry.clone());
        entry.kind = AuditKind::Login;
        entry.description = "Use a recovery code".to_owned();
        store::audit::insert(sql, &entry, None).await?;
    } else {
        return Err(unauthorized("the code is wrong"));
    }
    attempt.succeed(sql).await
}
