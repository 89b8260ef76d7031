//! Login for clusters that use tokens instead of a key (OAuth 2, RFC 6749, with PKCE, RFC 7636).
//!
//! A [`Session`] holds the user's tokens from one [`Issuer`]: a long-lived refresh token, and a short-lived access
//! token per cluster. [`Session::start_login`] returns the URL where the user logs in. [`Login::finish`] takes the
//! resulting code, which the user types or [`Callback`] receives from the browser.
//!
//! **Invariant:** no token is sent to a server without TLS.
//! **Invariant:** only its owner can read the token file, and it is replaced atomically.

mod callback;
mod issuer;
mod login;
mod session;
mod tokens;

use flynn_http_client::ClientError;

pub(crate) use callback::Callback;
pub(crate) use issuer::Issuer;
pub(crate) use login::Login;
pub(crate) use session::{Audience, Session};
pub(crate) use tokens::AccessToken;

/// Why there is no token.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OauthError {
    #[error("{0:?} is not a valid login URL: it must start with https://")]
    InvalidUrl(String),
    #[error(transparent)]
    Request(#[from] ClientError),
    /// Holds the OAuth error code and its description.
    #[error("the login is refused: {0}")]
    Refused(String),
    #[error("you are not logged in at {0}")]
    NotLoggedIn(String),
    #[error("invalid response from the login server: {0}")]
    InvalidResponse(String),
    #[error("access the token file {path}: {source}")]
    File { path: String, source: std::io::Error },
}

impl OauthError {
    /// Whether a new login helps.
    pub(crate) fn needs_login(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::NotLoggedIn(_))
    }
}
