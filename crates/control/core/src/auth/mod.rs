//! Authentication and authorization.

mod caller;
mod component;
mod extract;
mod permission;
mod require;
pub mod secrets;

pub use caller::{Caller, Rights};
pub use component::Component;
pub use extract::{Authorized, Revocation};
pub use permission::{PathParameters, Permission};

use std::collections::BTreeMap;

use axum::extract::Request;
use axum::http::HeaderMap;
use chrono::{DateTime, Utc};
use flynn_http::Authorization;
use flynn_store as store;
use flynn_store::Result;
use flynn_types::access::{Role, TOKEN_PREFIX};
use flynn_types::secret::Secret;
use sqlx::PgConnection;

use crate::config::Config;
use crate::credentials::{Access, CLUSTER_KEY};

/// The content of the `Authorization` header.
enum Credentials {
    Key(Secret),
    Token(Secret),
}

/// Whether a request has a key. Requests without one may read the CA certificate.
pub fn has_password(headers: &HeaderMap) -> bool {
    matches!(credentials(headers), Some(Credentials::Key(key)) if !key.expose().is_empty())
}

/// A credential that the controller has issued.
#[derive(Clone)]
pub struct IssuedToken {
    pub secret: Secret,
    /// A browser's login counts only where the dashboard's site has attached it to the request.
    pub is_session: bool,
}

/// Returns the request's credential if it is one that the controller issues. Git may send it with any user name.
pub fn issued_token(request: &Request) -> Option<IssuedToken> {
    if let Some(session) = request.extensions().get::<IssuedToken>() {
        return Some(session.clone());
    }
    let (Credentials::Key(text) | Credentials::Token(text)) = credentials(request.headers())?;
    let text = text.expose().trim_start_matches("Bearer ");
    text.starts_with(TOKEN_PREFIX).then(|| IssuedToken { secret: text.into(), is_session: false })
}

/// Authenticates a request by a key, or by the token of an outside issuer. Neither needs the database.
pub fn identify(config: &Config, headers: &HeaderMap, now: DateTime<Utc>) -> Option<Caller> {
    match credentials(headers)? {
        Credentials::Key(key) => {
            if let Some(id) = config.keys.id_of(key.expose()) {
                return Some(Caller::new(CLUSTER_KEY, id, Rights::Everything));
            }
            let name = config.keys.component_of(key.expose())?;
            Some(Caller::new(name, name.to_owned(), Rights::Component(Component::named(name)?)))
        }
        Credentials::Token(text) => {
            let token = config.tokens.as_ref()?.verify(text.expose(), now);
            let token = token.inspect_err(|err| tracing::debug!(%err, "access token refused")).ok()?;
            let rights = match Access::from_token(token.scopes, token.grants) {
                Access::All => Rights::Everything,
                limited => Rights::Outside(limited),
            };
            Some(Caller::new(&token.user, token.id, rights))
        }
    }
}

fn credentials(headers: &HeaderMap) -> Option<Credentials> {
    Some(match Authorization::of(headers)? {
        Authorization::Bearer(token) => Credentials::Token(token.into()),
        // Clients that support only Basic authentication send the token as this user's password.
        Authorization::Basic { user, password } if user == "Bearer" => Credentials::Token(password.into()),
        Authorization::Basic { password, .. } => Credentials::Key(password.into()),
    })
}

/// The caller behind a token that the controller has issued.
pub struct Bearer {
    pub caller: Caller,
    pub has_expired: bool,
    pub was_just_used: bool,
}

/// Returns `None` if the token is unknown or was revoked.
pub async fn find_bearer(sql: &mut PgConnection, issued: &IssuedToken) -> Result<Option<Bearer>> {
    let Some(token) = store::token::find_with_roles(sql, &issued.secret, issued.is_session).await? else {
        return Ok(None);
    };

    let mut unmet_rules = token.login_rules;
    unmet_rules.retain(|_, rule| *rule > token.login_strength && !token.is_admin);

    let (name, rights) = match (&token.email, token.team) {
        // Its scope keeps such a token from acting for the team itself.
        (None, Some(team)) => {
            let name = format!("token {} of {team}", token.name);
            (name, Rights::Member { teams: [(team, Role::Admin)].into(), apps: BTreeMap::new() })
        }
        // Only the cluster's key creates tokens without an owner.
        (None, None) if token.is_api => (format!("token {}", token.name), Rights::Everything),
        (None, None) => return Ok(None),
        (Some(email), _) if token.is_admin => (email.clone(), Rights::Everything),
        (Some(email), _) => (email.clone(), Rights::Member { teams: token.team_roles, apps: token.app_roles }),
    };
    let caller = Caller {
        name,
        credential: if token.is_api { token.name } else { String::new() },
        email: token.email,
        api_token: token.is_api.then_some(token.id),
        login: (!token.is_api).then_some(token.login_id),
        login_strength: token.login_strength,
        unmet_rules,
        rights,
        scope: token.scope,
    };
    Ok(Some(Bearer { caller, has_expired: token.has_expired, was_just_used: token.was_just_used }))
}

#[cfg(test)]
mod tests;
