//! The OAuth 2 issuer for `flynn login`: the code flow (RFC 6749) with PKCE (RFC 7636), and revocation (RFC 7009).

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use flynn_core::{ApiState, audit, routes};
use flynn_store as store;
use flynn_store::token::{Kind, NewToken};
use flynn_store::{Result, invalid};
use flynn_types::access::AuditKind;
use flynn_types::secret::Secret;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use sqlx::PgConnection;
use url::Url;

use super::request::{Origin, record};
use super::session::{self, LoggedIn};

const CLIENT_ID: &str = "flynn-cli";
/// Clients renew an access token after this time. It stays valid for longer, because a push or a command keeps its token.
const RENEWAL_SECONDS: u32 = 3600;
/// The person types the code into the client.
const OUT_OF_BAND: &str = "urn:ietf:wg:oauth:2.0:oob";
const LOOPBACK: &str = "http://127.0.0.1:8085/";

#[derive(serde::Deserialize)]
pub(crate) struct Parameters(BTreeMap<String, String>);

impl Parameters {
    fn of_form(body: &[u8]) -> Self {
        Self(url::form_urlencoded::parse(body).into_owned().collect())
    }

    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }
}

pub(super) fn challenge_of(verifier: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(verifier))
}

fn controller_url(api: &ApiState) -> String {
    format!("https://controller.{}", api.config.default_route_domain)
}

fn refusal(code: &str, description: &str) -> Response {
    audit::refuse(description);
    (StatusCode::BAD_REQUEST, Json(json!({ "error": code, "error_description": description }))).into_response()
}

pub(super) async fn metadata(Extension(Origin(origin)): Extension<Origin>) -> Json<Value> {
    Json(json!({
        "issuer": origin,
        "authorization_endpoint": format!("{origin}/authorize"),
        "token_endpoint": format!("{origin}/oauth/token"),
        "revocation_endpoint": format!("{origin}/oauth/revoke"),
        "audiences_endpoint": format!("{origin}/oauth/audiences"),
        "response_types_supported": ["code"],
        "grant_types_supported": ["authorization_code", "refresh_token"],
        "code_challenge_methods_supported": ["S256"],
        "token_endpoint_auth_methods_supported": ["none"],
    }))
}

/// Issues a code after the person has agreed on the page `/authorize`.
pub(super) async fn authorize(
    State(api): State<ApiState>,
    LoggedIn(account): LoggedIn,
    headers: HeaderMap,
    Json(request): Json<Parameters>,
) -> Result<Json<Value>> {
    let redirect = request.get("redirect_uri");
    let has_challenge = request.get("code_challenge_method") == "S256" && !request.get("code_challenge").is_empty();
    if request.get("client_id") != CLIENT_ID || ![OUT_OF_BAND, LOOPBACK].contains(&redirect) || !has_challenge {
        return Err(invalid("", "this is not the whole address that flynn login has printed"));
    }

    let data =
        json!({ "challenge": request.get("code_challenge"), "redirect": redirect, "nonce": request.get("nonce") });
    let sql = &mut *api.sql().await?;
    let is_from_sso = session::is_from_sso(sql, &headers).await?;
    let new = NewToken { email: Some(&account.user.email), data, is_from_sso, ..NewToken::default() };
    let (_, code) = store::token::insert(sql, Kind::Code, new).await?;

    let back = Url::parse_with_params(LOOPBACK, [("code", code.expose().as_str()), ("state", request.get("state"))]);
    let back = back.ok().filter(|_| redirect == LOOPBACK).map(String::from).unwrap_or_default();
    Ok(Json(json!({ "code": code, "redirect": back })))
}

pub(super) async fn token(State(api): State<ApiState>, body: Bytes) -> Result<Response> {
    let request = Parameters::of_form(&body);
    // The client sends the token to its audience, so this keeps tokens away from other servers.
    if !is_own_audience(&api, request.get("audience").trim_end_matches('/')).await? {
        return Ok(refusal("invalid_target", &format!("this server issues tokens only for {}", controller_url(&api))));
    }

    let mut change = api.change().await?;
    let sql = change.sql();
    let (refresh_token, nonce) = match request.get("grant_type") {
        "refresh_token" => (request.get("refresh_token").into(), json!("")),
        "authorization_code" => match redeem(sql, &request).await? {
            Some(redeemed) => redeemed,
            None => return Ok(refusal("invalid_grant", "the code is wrong, was used, or is for another login")),
        },
        _ => return Ok(refusal("unsupported_grant_type", "use authorization_code or refresh_token")),
    };
    let Some(login) = store::token::find(sql, Kind::Refresh, &refresh_token).await? else {
        return Ok(refusal("invalid_grant", "the login has ended"));
    };

    let new = NewToken {
        email: Some(&login.email),
        parent_id: Some(login.id),
        is_from_sso: login.is_from_sso,
        ..NewToken::default()
    };
    let (_, access_token) = store::token::insert(sql, Kind::Access, new).await?;
    store::token::mark_used(sql, login.id).await?;
    change.commit().await?;

    let issued = json!({
        "access_token": access_token,
        "token_type": "Bearer",
        "expires_in": RENEWAL_SECONDS,
        "refresh_token": refresh_token,
        "refresh_token_issue_time": login.created_at,
        "refresh_token_expires_in": (login.expires_at - chrono::Utc::now()).num_seconds(),
        "audience": controller_url(&api),
        "nonce": nonce,
    });
    Ok(Json(issued).into_response())
}

/// Clients that have logged in before a move to another domain still use the API's former name.
async fn is_own_audience(api: &ApiState, url: &str) -> Result<bool> {
    if url.is_empty() || url == controller_url(api) {
        return Ok(true);
    }
    let Some(domain) = url.strip_prefix("https://") else { return Ok(false) };
    routes::is_api_domain(&mut *api.sql().await?, domain).await
}

/// Exchanges a code for a refresh token. Also returns the nonce, by which the client recognises its own login.
async fn redeem(sql: &mut PgConnection, request: &Parameters) -> Result<Option<(Secret, Value)>> {
    let Some(code) = store::token::find(sql, Kind::Code, &request.get("code").into()).await? else { return Ok(None) };
    let is_same_client = code.data["challenge"] == challenge_of(request.get("code_verifier"))
        && code.data["redirect"] == request.get("redirect_uri");
    if !is_same_client || !store::token::delete(sql, code.id).await? {
        return Ok(None);
    }

    let name = session::login_name();
    let new = NewToken { email: Some(&code.email), name: &name, is_from_sso: code.is_from_sso, ..NewToken::default() };
    let (_, refresh_token) = store::token::insert(sql, Kind::Refresh, new).await?;
    record(AuditKind::Login, &code.email, "Log in the client");
    Ok(Some((refresh_token, code.data["nonce"].clone())))
}

pub(super) async fn revoke(State(api): State<ApiState>, body: Bytes) -> Result<Json<Value>> {
    let secret = Parameters::of_form(&body).get("token").into();
    let mut change = api.change().await?;
    if let Some(login) = store::token::find(change.sql(), Kind::Refresh, &secret).await? {
        store::token::delete(change.sql(), login.id).await?;
        record(AuditKind::Login, &login.email, "Log out the client");
    }
    change.commit().await?;
    Ok(Json(json!({})))
}

pub(super) async fn audiences(State(api): State<ApiState>, headers: HeaderMap) -> Result<Response> {
    let secret =
        headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("RefreshToken "));
    if store::token::find(&mut *api.sql().await?, Kind::Refresh, &secret.unwrap_or_default().into()).await?.is_none() {
        return Ok(refusal("invalid_grant", "the login has ended"));
    }

    let cluster =
        json!({ "url": controller_url(&api), "name": api.config.default_route_domain, "type": "flynn_controller" });
    Ok(Json(json!({ "audiences": [cluster] })).into_response())
}
