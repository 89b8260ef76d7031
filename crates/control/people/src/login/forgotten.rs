//! A person who has forgotten their password gets a link by mail. The mailbox alone does not replace the second factor.

use axum::extract::State;
use axum::http::HeaderMap;
use axum::{Extension, Json};
use flynn_core::{ApiState, audit};
use flynn_store as store;
use flynn_store::token::{Kind, NewToken};
use flynn_store::{Error, Result};
use flynn_types::access::AuditKind;
use flynn_types::error::{ApiError, ErrorCode, with_causes};
use flynn_types::secret::Secret;
use serde::Deserialize;
use serde_json::{Value, json};
use tracing::warn;

use super::cookies::NewCookies;
use super::request::{Origin, record};
use super::{password, session, throttle};
use crate::email::normalize_email;
use crate::mail;

/// Each for one hour. An office shares one address.
const MAX_MAILS_PER_ACCOUNT: i64 = 3;
const MAX_REQUESTS_PER_ADDRESS: i64 = 30;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Form {
    email: String,
    secret: Secret,
    password: Secret,
    code: String,
}

/// Responds before it looks for the account, so that neither the answer nor its time tells who has one.
pub(super) async fn request_link(
    State(api): State<ApiState>,
    Extension(Origin(origin)): Extension<Origin>,
    Json(form): Json<Form>,
) -> Result<NewCookies> {
    let email = normalize_email(&form.email)?;
    let sql = &mut *api.sql().await?;
    if !flynn_notifications::has_mail_server(sql).await? {
        return Err(ApiError::conflict("the cluster sends no mail: ask a cluster administrator for a link").into());
    }

    let network = throttle::network(&audit::with(|draft| draft.entry.address.clone()));
    if !store::rate_limit::admit(sql, &format!("resets from {network}"), MAX_REQUESTS_PER_ADDRESS).await? {
        return Err(ApiError::new(ErrorCode::RateLimited, "too many links were requested: try again in an hour").into());
    }

    let task_api = api.clone();
    api.tasks.spawn(async move {
        if let Err(err) = send_link(&task_api, &origin, &email).await {
            warn!(err = with_causes(&err), "cannot mail the link for a forgotten password");
        }
    });
    Ok(NewCookies::default())
}

async fn send_link(api: &ApiState, origin: &str, email: &str) -> Result<()> {
    let mut sql = api.sql().await?;

    // A password would be a way around the provider, which may have disabled a person who comes only by single sign-on.
    let has_password = store::user::find(&mut sql, email).await?.is_some_and(|account| account.user.has_password);
    if !has_password
        || !store::rate_limit::admit(&mut sql, &format!("resets of {email}"), MAX_MAILS_PER_ACCOUNT).await?
    {
        return Ok(());
    }

    let new = NewToken { email: Some(email), ..NewToken::default() };
    let (_, secret) = store::token::insert(&mut sql, Kind::Reset, new).await?;
    drop(sql);

    // Browsers send no fragment, so the secret reaches no log.
    let sent = mail::send_password_link(api, email, &format!("{origin}/reset#{}", secret.expose())).await;
    Ok(sent.map_err(ApiError::unavailable)?)
}

fn not_open() -> Error {
    ApiError::object_not_found("this link was used or has expired: ask for a new one").into()
}

pub(super) async fn set_password(
    State(api): State<ApiState>,
    Json(form): Json<Form>,
) -> Result<(HeaderMap, Json<Value>)> {
    let mut sql = api.sql().await?;
    let link = store::token::find(&mut sql, Kind::Reset, &form.secret).await?.ok_or_else(not_open)?;
    let account = store::user::find(&mut sql, &link.email).await?.ok_or_else(not_open)?;
    drop(sql);
    audit::with(|draft| draft.entry.actor.clone_from(&link.email));

    // A password that is too short must not use up a code.
    let hash = password::hash(form.password).await?;
    if account.user.has_second_factor {
        if form.code.is_empty() {
            return Ok((HeaderMap::new(), Json(json!({ "needs_code": true }))));
        }
        password::check_code(&mut *api.sql().await?, &account, &form.code).await?;
    }

    let mut change = api.change().await?;
    if !store::token::delete(change.sql(), link.id).await? {
        return Err(not_open());
    }
    store::user::revoke_credentials(change.sql(), &link.email).await?;
    store::user::set_password(change.sql(), &link.email, &hash).await?;

    let NewCookies(new_cookies) = session::begin(change.sql(), &link.email, false).await?;
    record(AuditKind::Login, &link.email, "Set a password by a link from a mail");
    change.commit().await?;
    Ok((new_cookies, Json(json!({ "needs_code": false }))))
}
