//! Logins at clusters that want to know who somebody is, instead of a key (OAuth 2, RFC 6749, with
//! PKCE, RFC 7636).
//!
//! [`Session`] is what a person has at an [`Issuer`] of tokens: a refresh token for long, and access tokens for an hour, each
//! for one cluster. [`Session::begin`] gives the address where the person logs in, [`Login::finish`] takes the code that comes
//! of it, by the person or by a browser that [`Callback`] waits for.
//!
//! **Invariant:** no token is sent to a server without TLS.
//! **Invariant:** the file of tokens is readable by its owner only, and is replaced whole.

#![forbid(unsafe_code)]

mod callback;
mod issuer;
mod login;
mod session;
mod tokens;

use flynn_http_client::ClientError;

pub use callback::Callback;
pub use issuer::Issuer;
pub use login::Login;
pub use session::{Audience, Session};
pub use tokens::AccessToken;

/// Why there is no token.
#[derive(Debug, thiserror::Error)]
pub enum OauthError {
    #[error("{0:?} is not the address of a login: that begins with https://")]
    Address(String),
    #[error(transparent)]
    Request(#[from] ClientError),
    /// By its code, and with what else it says.
    #[error("the login is refused: {0}")]
    Refused(String),
    #[error("you are not logged in at {0}")]
    NotLoggedIn(String),
    #[error("the login's answer cannot be used: {0}")]
    Answer(String),
    #[error("keep the login in {path}: {source}")]
    File { path: String, source: std::io::Error },
}

impl OauthError {
    /// Whether a new login helps.
    pub fn wants_login(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::NotLoggedIn(_))
    }
}
