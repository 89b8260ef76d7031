//! Authentication and authorization.

mod keys;
mod scope;
mod token;

pub use keys::Keys;
pub use token::{TokenError, TokenKey};

use axum::http::{HeaderMap, Method};
use chrono::{DateTime, Utc};
use flynn_http::Authorization;
use flynn_types::secret::Secret;

use crate::config::Config;
use scope::Access;

/// The caller's name for logs, and their permissions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Identity {
    /// The key's or the token's id.
    pub(crate) id: String,
    /// A token's user.
    pub(crate) user: String,
    access: Access,
}

impl Identity {
    pub(crate) fn is_allowed(&self, method: &Method, path: &str) -> bool {
        self.access.allows(method, path)
    }

    /// Whether the caller has full access. Operations that give control over the cluster require it.
    pub(crate) fn is_admin(&self) -> bool {
        self.access == Access::All
    }
}

/// The content of the `Authorization` header.
enum Credentials {
    Key(Secret),
    Token(Secret),
}

/// Whether a request has a key. Requests without one may read the CA certificate.
pub(crate) fn has_password(headers: &HeaderMap) -> bool {
    matches!(credentials(headers), Some(Credentials::Key(key)) if !key.expose().is_empty())
}

/// Authenticates a request. `None` means 401.
pub(crate) fn identify(config: &Config, headers: &HeaderMap, now: DateTime<Utc>) -> Option<Identity> {
    match credentials(headers)? {
        Credentials::Key(key) => {
            let id = config.keys.id_of(key.expose())?;
            Some(Identity { id, ..Identity::default() })
        }
        Credentials::Token(text) => {
            let token = config.tokens.as_ref()?.verify(text.expose(), now);
            let token = token.inspect_err(|err| tracing::debug!(%err, "access token refused")).ok()?;
            Some(Identity { id: token.id, user: token.user, access: Access::from_token(token.scopes, token.grants) })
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
