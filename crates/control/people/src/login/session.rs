//! A browser's login.

use axum::extract::{FromRequestParts, State};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::{Extension, Json};
use flynn_core::{ApiState, audit, routes};
use flynn_http::SHARED_ADDRESS_HEADER;
use flynn_store as store;
use flynn_store::token::{Kind, LOGIN_NAME_PREFIX, NewToken};
use flynn_store::user::Account;
use flynn_store::{Error, Result};
use flynn_types::access::AuditKind;
use flynn_types::secret::Secret;
use serde::Deserialize;
use serde_json::{Value, json};
use sqlx::PgConnection;

use super::cookies::{self, NewCookies};
use super::pages;
use super::password::{self, unauthorized};
use super::request::{Origin, record};
use super::throttle::{self, Attempt};
use crate::email::normalize_email;

/// The account of the request's cookie.
pub(super) struct LoggedIn(pub(super) Account);

impl FromRequestParts<ApiState> for LoggedIn {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, api: &ApiState) -> Result<Self> {
        let found = account(&mut *api.sql().await?, &parts.headers).await?;
        let account = found.ok_or_else(|| unauthorized("you are not logged in"))?;
        audit::with(|draft| draft.entry.actor.clone_from(&account.user.email));
        Ok(Self(account))
    }
}

pub(super) async fn account(sql: &mut PgConnection, headers: &HeaderMap) -> Result<Option<Account>> {
    match store::token::find(sql, Kind::Session, &cookies::get(headers, cookies::SESSION)).await? {
        Some(session) => store::user::find(sql, &session.email).await,
        None => Ok(None),
    }
}

/// Whether the request's cookie comes from a login by single sign-on.
pub(super) async fn is_from_sso(sql: &mut PgConnection, headers: &HeaderMap) -> Result<bool> {
    let session = store::token::find(sql, Kind::Session, &cookies::get(headers, cookies::SESSION)).await?;
    Ok(session.is_some_and(|session| session.is_from_sso))
}

/// Returns the name by which a person recognises the login that the request begins.
pub(super) fn login_name() -> String {
    format!("{LOGIN_NAME_PREFIX}{}", audit::with(|draft| draft.entry.address.clone()))
}

/// Logs the browser in as this person.
pub(super) async fn begin(sql: &mut PgConnection, email: &str, is_from_sso: bool) -> Result<NewCookies> {
    let name = login_name();
    let mut new_cookies = NewCookies::default();
    for (cookie, kind) in [(cookies::SESSION, Kind::Session), (cookies::DEVICE, Kind::Device)] {
        let new = NewToken { email: Some(email), name: &name, is_from_sso, ..NewToken::default() };
        let (_, secret) = store::token::insert(sql, kind, new).await?;
        new_cookies = new_cookies.set(cookie, secret.expose(), kind.lifetime());
    }
    Ok(new_cookies)
}

pub(super) async fn read(
    State(api): State<ApiState>,
    Extension(Origin(origin)): Extension<Origin>,
    headers: HeaderMap,
) -> Result<Json<Value>> {
    let sql = &mut *api.sql().await?;
    let account = account(sql, &headers).await?;
    let recovery_codes_left = account.as_ref().map_or(0, |account| account.recovery_codes_left);
    let user = account.map(|account| account.user);
    let login_command = match &user {
        Some(_) => {
            let pin = routes::cluster_pin(&api, sql).await?.map(|pin| format!("--tls-pin {pin} "));
            // After a move to a domain, the bare address has another certificate than the API.
            let site = routes::dashboard::preferred(&api, sql).await?.map_or(origin, |host| format!("https://{host}"));
            format!("flynn login {}{site}", pin.unwrap_or_default())
        }
        None => String::new(),
    };

    Ok(Json(json!({
        "user": user,
        "has_sso": api.config.single_sign_on.is_some(),
        "has_mail": flynn_notifications::has_mail_server(sql).await?,
        "recovery_codes_left": recovery_codes_left,
        "login_command": login_command,
        "clients": pages::clients(&api),
    })))
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Credentials {
    email: String,
    password: Secret,
    code: String,
}

pub(super) async fn log_in(
    State(api): State<ApiState>,
    headers: HeaderMap,
    Json(sent): Json<Credentials>,
) -> Result<(HeaderMap, Json<Value>)> {
    let email = normalize_email(&sent.email)?;
    let mut sql = api.sql().await?;
    let account = store::user::find(&mut sql, &email).await?.unwrap_or_default();
    // An unknown address stays out of the log, because it may be a password in the wrong field.
    audit::with(|draft| draft.entry.actor.clone_from(&account.user.email));

    let device = store::token::find(&mut sql, Kind::Device, &cookies::get(&headers, cookies::DEVICE)).await?;
    let device = device.filter(|device| device.email == email);
    let is_behind_balancer = device.is_none() && headers.contains_key(SHARED_ADDRESS_HEADER);
    let attempt = match device {
        Some(device) => Attempt::of_subject(&mut sql, format!("device {}", device.id)).await?,
        None if is_behind_balancer => Attempt::behind_balancer(&mut sql, &email).await?,
        None => Attempt::of_stranger(&mut sql, &email).await?,
    };
    drop(sql);

    let turn = if is_behind_balancer { Some(throttle::BEHIND_BALANCER.acquire().await) } else { None };
    let is_right = password::matches(&account, sent.password).await?;
    drop(turn);
    if !is_right {
        return Err(unauthorized("the address or the password is wrong"));
    }
    attempt.succeed(&mut *api.sql().await?).await?;

    if account.user.has_second_factor {
        if sent.code.is_empty() {
            return Ok((HeaderMap::new(), Json(json!({ "needs_code": true }))));
        }
        password::check_code(&mut *api.sql().await?, &account, &sent.code).await?;
    }

    let mut change = api.change().await?;
    let NewCookies(new_cookies) = begin(change.sql(), &email, false).await?;
    record(AuditKind::Login, &email, "Log in with a password");
    change.commit().await?;
    Ok((new_cookies, Json(json!({ "needs_code": false }))))
}

pub(super) async fn log_out(State(api): State<ApiState>, headers: HeaderMap) -> Result<NewCookies> {
    let mut change = api.change().await?;
    if let Some(session) =
        store::token::find(change.sql(), Kind::Session, &cookies::get(&headers, cookies::SESSION)).await?
    {
        store::token::delete(change.sql(), session.id).await?;
        record(AuditKind::Login, &session.email, "Log out");
    }
    change.commit().await?;
    Ok(NewCookies::default().remove(cookies::SESSION))
}
