//! Single sign-on: sends the browser to the provider, and finds or creates the account when it returns.

use axum::extract::{Query, State};
use axum::http::HeaderMap;
use axum::response::Redirect;
use axum::{Extension, Json};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use flynn_core::{ApiState, audit};
use flynn_store as store;
use flynn_store::token::Kind;
use flynn_store::{Error, Result};
use flynn_types::access::{AuditKind, Invitation};
use flynn_types::error::{ApiError, with_causes};
use flynn_types::secret::Secret;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sqlx::PgConnection;

use super::cookies::{self, NewCookies};
use super::provider::{Challenge, Profile, Provider, ProviderError};
use super::request::{Origin, record};
use super::{invitation, session};
use crate::email::normalize_email;

pub(super) const CALLBACK_PATH: &str = "/auth/sso/callback";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Start {
    /// The page to show afterwards.
    next: String,
    invitation: Secret,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Callback {
    state: String,
    code: String,
    error: String,
}

#[derive(Debug, thiserror::Error)]
enum SignOnError {
    #[error("the single sign-on did not begin in this browser, or took too long")]
    Expired,
    #[error(transparent)]
    Provider(#[from] ProviderError),
    #[error("{0} has no invitation, and is in no group of OIDC_GROUPS")]
    NotInvited(String),
    #[error("{0} has an account that is not connected to this single sign-on")]
    EmailTaken(String),
    #[error(transparent)]
    Other(#[from] Error),
}

/// The browser keeps the state, so strangers cannot fill the database with logins that they never finish.
pub(super) async fn begin(
    State(api): State<ApiState>,
    Extension(Origin(origin)): Extension<Origin>,
    Json(start): Json<Start>,
) -> Result<(HeaderMap, Json<Value>)> {
    let provider = Provider { settings: api.config.single_sign_on.as_ref().ok_or(Error::NotFound)? };
    let challenge = Challenge::random();
    let url = provider.login_url(&challenge, &format!("{origin}{CALLBACK_PATH}")).await;
    let url = url.map_err(|err| ApiError::unavailable(with_causes(&err)))?;

    let state = BASE64_URL_SAFE_NO_PAD.encode(json!([challenge, start]).to_string());
    let NewCookies(new_cookies) = NewCookies::default().set(cookies::SINGLE_SIGN_ON, &state, Kind::Code.lifetime());
    Ok((new_cookies, Json(json!({ "url": url }))))
}

pub(super) async fn finish(
    State(api): State<ApiState>,
    Extension(Origin(origin)): Extension<Origin>,
    Query(callback): Query<Callback>,
    headers: HeaderMap,
) -> Result<(HeaderMap, Redirect)> {
    let (new_cookies, next) = match sign_on(&api, &origin, &callback, &headers).await {
        Ok(done) => done,
        Err(err) => {
            audit::refuse(&with_causes(&err));
            let code = match err {
                SignOnError::Expired => "expired",
                SignOnError::Provider(_) => "provider",
                SignOnError::NotInvited(_) => "not_invited",
                SignOnError::EmailTaken(_) => "email_taken",
                SignOnError::Other(err) => return Err(err),
            };
            (NewCookies::default(), format!("/login?error={code}"))
        }
    };

    let path =
        next.strip_prefix('/').filter(|path| path.bytes().all(|byte| byte.is_ascii_graphic())).unwrap_or_default();
    Ok((new_cookies.remove(cookies::SINGLE_SIGN_ON).0, Redirect::to(&format!("{origin}/{path}"))))
}

/// Returns the cookies of the new session, and the page to show.
async fn sign_on(
    api: &ApiState,
    origin: &str,
    callback: &Callback,
    headers: &HeaderMap,
) -> Result<(NewCookies, String), SignOnError> {
    let provider = Provider { settings: api.config.single_sign_on.as_ref().ok_or(Error::NotFound)? };
    let state =
        BASE64_URL_SAFE_NO_PAD.decode(cookies::get(headers, cookies::SINGLE_SIGN_ON).expose()).unwrap_or_default();
    let state = serde_json::from_slice::<(Challenge, Start)>(&state).ok();
    let (challenge, start) =
        state.filter(|(challenge, _)| challenge.state == callback.state).ok_or(SignOnError::Expired)?;
    if callback.code.is_empty() {
        return Err(ProviderError::Unexpected(format!("has refused the login: {:.100}", callback.error)).into());
    }
    let profile = provider.profile(&challenge, &format!("{origin}{CALLBACK_PATH}"), &callback.code).await?;

    let mut change = api.change().await?;
    let sql = change.sql();
    let invitation =
        store::invitation::list(sql, Some(&start.invitation)).await?.pop().filter(|invitation| !invitation.is_reset);
    // A colleague may open their invitation in the inviter's browser.
    let logged_in = session::account(sql, headers).await?.filter(|_| start.invitation.expose().is_empty());
    let email = match (store::user::email_of_sso_identity(sql, &profile.identity).await?, logged_in) {
        (Some(email), _) => email,
        (None, Some(account)) => account.user.email,
        (None, None) => create_account(sql, &profile, invitation.as_ref()).await?,
    };
    store::user::set_sso_identity(sql, &email, Some(&profile.identity)).await?;

    for team in profile.roles.keys() {
        store::team::insert(sql, team).await?;
    }
    store::grant::follow_groups(sql, &email, &profile.roles).await?;
    if let Some(invitation) = &invitation {
        invitation::redeem(sql, invitation, &email).await?;
    }

    let new_cookies = session::begin(sql, &email).await?;
    let roles: String = profile.roles.iter().map(|(team, role)| format!(", as {role} of {team}")).collect();
    record(AuditKind::Login, &email, &format!("Log in by single sign-on{roles}"));
    change.commit().await?;
    Ok((new_cookies, start.next))
}

/// Anybody can have an account at a public provider, so that alone admits nobody.
async fn create_account(
    sql: &mut PgConnection,
    profile: &Profile<'_>,
    invitation: Option<&Invitation>,
) -> Result<String, SignOnError> {
    let invited = invitation.map(|invitation| &invitation.email).filter(|email| !email.is_empty());
    let email = normalize_email(invited.unwrap_or(&profile.email))
        .map_err(|_| ProviderError::Unexpected("has sent no verified e-mail address".to_owned()))?;
    if store::user::find(sql, &email).await?.is_none() && invitation.is_none() && profile.roles.is_empty() {
        return Err(SignOnError::NotInvited(email));
    }

    let invited_by = invitation.map_or("", |invitation| &invitation.invited_by);
    if store::user::insert(sql, &email, &profile.name, invited_by).await? {
        Ok(email)
    } else {
        Err(SignOnError::EmailTaken(email))
    }
}
