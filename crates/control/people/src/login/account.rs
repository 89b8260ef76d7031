//! A person changes their own password, second factor and recovery codes.

use axum::extract::State;
use axum::http::HeaderMap;
use axum::{Extension, Json};
use flynn_core::ApiState;
use flynn_store as store;
use flynn_store::Result;
use flynn_store::user::Account;
use flynn_types::access::AuditKind;
use flynn_types::error::ApiError;
use flynn_types::secret::Secret;
use serde::Deserialize;
use serde_json::{Value, json};

use super::cookies::NewCookies;
use super::password;
use super::request::{Origin, record};
use super::session::{self, LoggedIn};
use super::throttle::Attempt;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Form {
    password: Secret,
    new_password: Secret,
    code: String,
}

/// An unattended browser must not be enough to take over the account.
async fn check_password(api: &ApiState, account: &Account, sent: Secret) -> Result<()> {
    let attempt = Attempt::of_subject(&mut *api.sql().await?, format!("settings {}", account.user.email)).await?;
    if !password::matches(account, sent).await? {
        return Err(password::unauthorized("the password is wrong"));
    }
    attempt.succeed(&mut *api.sql().await?).await
}

/// Checks the password, and the code of a person who has a second factor.
pub(super) async fn check_password_and_code(api: &ApiState, account: &Account, form: Form) -> Result<()> {
    check_password(api, account, form.password).await?;
    if account.user.has_second_factor {
        password::check_code(&mut *api.sql().await?, account, &form.code).await?;
    }
    Ok(())
}

pub(super) async fn change_password(
    State(api): State<ApiState>,
    LoggedIn(account): LoggedIn,
    headers: HeaderMap,
    Json(form): Json<Form>,
) -> Result<NewCookies> {
    check_password(&api, &account, form.password).await?;
    let hash = password::hash(form.new_password).await?;

    let email = &account.user.email;
    let mut change = api.change().await?;
    let is_from_sso = session::is_from_sso(change.sql(), &headers).await?;
    store::user::set_password(change.sql(), email, &hash).await?;
    let new_cookies = session::begin(change.sql(), email, is_from_sso).await?;
    record(AuditKind::Change, email, "Change the password");
    change.commit().await?;
    Ok(new_cookies)
}

pub(super) async fn begin_totp(
    State(api): State<ApiState>,
    Extension(Origin(origin)): Extension<Origin>,
    LoggedIn(account): LoggedIn,
    Json(form): Json<Form>,
) -> Result<Json<Value>> {
    check_password(&api, &account, form.password).await?;
    if account.user.has_second_factor {
        return Err(ApiError::conflict("you have a second factor: turn it off first").into());
    }

    let key = password::new_totp_key();
    store::user::set_totp_key(&mut *api.sql().await?, &account.user.email, &key).await?;
    let (issuer, name) = (origin.trim_start_matches("https://"), flynn_http::path_segment(&account.user.email));
    Ok(Json(json!({ "secret": key, "url": format!("otpauth://totp/{issuer}:{name}?secret={key}&issuer={issuer}") })))
}

pub(super) async fn confirm_totp(
    State(api): State<ApiState>,
    LoggedIn(account): LoggedIn,
    Json(form): Json<Form>,
) -> Result<Json<Value>> {
    // This request has no password, so it must not yield new recovery codes later on.
    if account.user.has_second_factor {
        return Err(ApiError::conflict("your second factor is on already").into());
    }
    password::check_code(&mut *api.sql().await?, &account, &form.code).await?;
    issue_recovery_codes(&api, &account, "Turn on the second factor").await
}

pub(super) async fn replace_recovery_codes(
    State(api): State<ApiState>,
    LoggedIn(account): LoggedIn,
    Json(form): Json<Form>,
) -> Result<Json<Value>> {
    if !account.user.has_second_factor {
        return Err(ApiError::conflict("recovery codes stand in for a second factor: turn that on first").into());
    }
    check_password_and_code(&api, &account, form).await?;
    issue_recovery_codes(&api, &account, "Replace the recovery codes").await
}

async fn issue_recovery_codes(api: &ApiState, account: &Account, description: &str) -> Result<Json<Value>> {
    let mut change = api.change().await?;
    let codes = password::issue_recovery_codes(change.sql(), &account.user.email).await?;
    record(AuditKind::Change, &account.user.email, description);
    change.commit().await?;
    Ok(Json(json!({ "recovery_codes": codes })))
}

pub(super) async fn disable_totp(
    State(api): State<ApiState>,
    LoggedIn(account): LoggedIn,
    Json(form): Json<Form>,
) -> Result<NewCookies> {
    check_password(&api, &account, form.password).await?;
    password::check_code(&mut *api.sql().await?, &account, &form.code).await?;

    let mut change = api.change().await?;
    store::user::set_totp_key(change.sql(), &account.user.email, "").await?;
    record(AuditKind::Change, &account.user.email, "Turn off the second factor");
    change.commit().await?;
    Ok(NewCookies::default())
}
