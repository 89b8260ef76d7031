//! Single sign-on: sends the browser to the provider, and finds or creates the account when it returns.

use std::collections::BTreeMap;

use axum::extract::{Query, State};
use axum::http::HeaderMap;
use axum::response::Redirect;
use axum::{Extension, Json};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use flynn_core::config::Config;
use flynn_core::{ApiState, audit};
use flynn_store as store;
use flynn_store::token::{Kind, NewToken};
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
use super::session::LoggedIn;
use super::{account, invitation, session};
use crate::email::normalize_email;

pub(super) const CALLBACK_PATH: &str = "/auth/sso/callback";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Start {
    /// The page to show afterwards.
    next: String,
    invitation: Secret,
    /// Set if the person is connecting their account, for which they have given their password and code.
    connection: Secret,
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
    #[error(
        "the provider has not verified the address {0:?}; if it checks addresses in another way, set OIDC_TRUST_EMAIL=true"
    )]
    UnverifiedEmail(String),
    #[error("this identity at the provider, or this account, is connected to another one already")]
    AlreadyConnected,
    #[error("the invitation is for {invited}, but the provider has logged in {found}")]
    OtherInvitee { invited: String, found: String },
    #[error(transparent)]
    Other(#[from] Error),
}

/// The browser keeps the state, so strangers cannot fill the database with logins that they never finish.
pub(super) async fn begin(
    State(api): State<ApiState>,
    Extension(Origin(origin)): Extension<Origin>,
    Json(start): Json<Start>,
) -> Result<(HeaderMap, Json<Value>)> {
    send_to_provider(&api, &origin, start).await
}

/// The identity logs in without password and code from then on, so an unattended browser must not be enough to connect one.
pub(super) async fn begin_connection(
    State(api): State<ApiState>,
    Extension(Origin(origin)): Extension<Origin>,
    LoggedIn(account): LoggedIn,
    Json(form): Json<account::Form>,
) -> Result<(HeaderMap, Json<Value>)> {
    if account.user.has_single_sign_on {
        return Err(ApiError::conflict("your account is connected to single sign-on: disconnect it first").into());
    }
    account::check_password_and_code(&api, &account, form).await?;

    let new = NewToken { email: Some(&account.user.email), ..NewToken::default() };
    let (_, connection) = store::token::insert(&mut *api.sql().await?, Kind::Connection, new).await?;
    send_to_provider(&api, &origin, Start { next: "/account".to_owned(), connection, ..Start::default() }).await
}

/// Also ends all other logins, because the identity may have been a stranger's.
pub(super) async fn disconnect(
    State(api): State<ApiState>,
    LoggedIn(account): LoggedIn,
    Json(form): Json<account::Form>,
) -> Result<NewCookies> {
    account::check_password_and_code(&api, &account, form).await?;

    let email = &account.user.email;
    let mut change = api.change().await?;
    store::user::set_sso_identity(change.sql(), email, None).await?;
    store::grant::follow_groups(change.sql(), email, &BTreeMap::new()).await?;
    store::token::delete_logins(change.sql(), email).await?;

    let new_cookies = session::begin(change.sql(), email, false).await?;
    record(AuditKind::Change, email, "Disconnect single sign-on");
    change.commit().await?;
    Ok(new_cookies)
}

async fn send_to_provider(api: &ApiState, origin: &str, start: Start) -> Result<(HeaderMap, Json<Value>)> {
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
                SignOnError::Provider(ProviderError::TooManyGroups) => "too_many_groups",
                SignOnError::UnverifiedEmail(_) => "unverified_email",
                SignOnError::AlreadyConnected => "already_connected",
                SignOnError::OtherInvitee { .. } => "other_invitee",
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
    let is_connecting = !start.connection.expose().is_empty();
    let email = match store::user::email_of_sso_identity(sql, &profile.identity).await? {
        Some(_) if is_connecting => return Err(SignOnError::AlreadyConnected),
        Some(email) => email,
        None if is_connecting => account_to_connect(sql, &start.connection, headers).await?,
        None => create_account(api, sql, &profile, invitation.as_ref()).await?,
    };
    if let Some(other) = invitation.as_ref().filter(|it| !it.email.is_empty() && it.email != email) {
        return Err(SignOnError::OtherInvitee { invited: other.email.clone(), found: email });
    }
    store::user::set_sso_identity(sql, &email, Some(&profile.identity)).await?;

    for team in profile.roles.keys() {
        store::team::insert(sql, team).await?;
    }
    store::grant::follow_groups(sql, &email, &profile.roles).await?;
    if let Some(invitation) = &invitation {
        invitation::redeem(sql, invitation, &email).await?;
    }

    let new_cookies = session::begin(sql, &email, true).await?;
    let roles: String = profile.roles.iter().map(|(team, role)| format!(", as {role} of {team}")).collect();
    if is_connecting {
        record(
            AuditKind::Change,
            &email,
            &format!("Connect single sign-on to the identity {}{roles}", profile.identity),
        );
    } else {
        record(AuditKind::Login, &email, &format!("Log in by single sign-on{roles}"));
    }
    change.commit().await?;
    Ok((new_cookies, start.next))
}

/// Uses up the proof of password and code. Returns the address of its person, who must still be logged in.
async fn account_to_connect(
    sql: &mut PgConnection,
    proof: &Secret,
    headers: &HeaderMap,
) -> Result<String, SignOnError> {
    let proof = store::token::find(sql, Kind::Connection, proof).await?.ok_or(SignOnError::Expired)?;
    let account = session::account(sql, headers).await?.filter(|account| account.user.email == proof.email);
    let user = account.ok_or(SignOnError::Expired)?.user;

    if user.has_single_sign_on || !store::token::delete(sql, proof.id).await? {
        return Err(SignOnError::AlreadyConnected);
    }
    Ok(user.email)
}

/// Whether the provider's address may name a new account, which gets every role that is later given to that address.
fn is_email_trusted(config: &Config, profile: &Profile<'_>) -> bool {
    match config.single_sign_on.as_ref().and_then(|settings| settings.trusts_email) {
        Some(true) => true,
        Some(false) => profile.is_email_verified == Some(true),
        None => profile.is_email_verified.unwrap_or(config.inherits_access),
    }
}

/// Anybody can have an account at a public provider, so that alone admits nobody.
async fn create_account(
    api: &ApiState,
    sql: &mut PgConnection,
    profile: &Profile<'_>,
    invitation: Option<&Invitation>,
) -> Result<String, SignOnError> {
    let invited = invitation.map(|invitation| &invitation.email).filter(|email| !email.is_empty());
    let email = normalize_email(invited.unwrap_or(&profile.email))
        .map_err(|_| ProviderError::Unexpected("has sent no e-mail address".to_owned()))?;
    if invited.is_none() && !is_email_trusted(&api.config, profile) {
        return Err(SignOnError::UnverifiedEmail(email));
    }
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
