//! Authentication and authorization.

mod caller;
mod component;
mod extract;
mod keys;
mod permission;
mod require;
mod scope;
pub(crate) mod secrets;
mod token;

pub(crate) use caller::{Caller, Rights, Scope};
pub(crate) use component::Component;
pub(crate) use extract::{Authorized, Revocation};
pub use keys::Keys;
pub(crate) use permission::{PathParameters, Permission};
pub use token::{TokenError, TokenKey};

use axum::extract::Request;
use axum::http::HeaderMap;
use chrono::{DateTime, Utc};
use flynn_http::Authorization;
use flynn_types::access::TOKEN_PREFIX;
use flynn_types::secret::Secret;

use crate::config::Config;
use scope::Access;

/// The name of all callers with the cluster's key.
pub(crate) const CLUSTER_KEY: &str = "cluster key";

/// The content of the `Authorization` header.
enum Credentials {
    Key(Secret),
    Token(Secret),
}

/// Whether a request has a key. Requests without one may read the CA certificate.
pub(crate) fn has_password(headers: &HeaderMap) -> bool {
    matches!(credentials(headers), Some(Credentials::Key(key)) if !key.expose().is_empty())
}

/// A credential that the controller has issued.
#[derive(Clone)]
pub(crate) struct IssuedToken {
    pub(crate) secret: Secret,
    /// A browser's login counts only where the dashboard's site has attached it to the request.
    pub(crate) is_session: bool,
}

/// Returns the request's credential if it is one that the controller issues. Git may send it with any user name.
pub(crate) fn issued_token(request: &Request) -> Option<IssuedToken> {
    if let Some(session) = request.extensions().get::<IssuedToken>() {
        return Some(session.clone());
    }
    let (Credentials::Key(text) | Credentials::Token(text)) = credentials(request.headers())?;
    let text = text.expose().trim_start_matches("Bearer ");
    text.starts_with(TOKEN_PREFIX).then(|| IssuedToken { secret: text.into(), is_session: false })
}

/// Authenticates a request by a key, or by the token of an outside issuer. Neither needs the database.
pub(crate) fn identify(config: &Config, headers: &HeaderMap, now: DateTime<Utc>) -> Option<Caller> {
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

#[cfg(test)]
mod tests;
