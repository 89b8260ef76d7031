//! The authorization code flow.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use flynn_types::secret::Secret;
use sha2::{Digest as _, Sha256};
use url::Url;

use super::{OauthError, Session};

/// The redirect URI that makes the issuer show the code to the user.
const OUT_OF_BAND_URI: &str = "urn:ietf:wg:oauth:2.0:oob";

/// A login that waits for its authorization code.
pub(crate) struct Login<'a> {
    session: &'a Session,
    /// Where the user logs in.
    pub(crate) url: String,
    token_endpoint: String,
    redirect: String,
    audience: String,
    verifier: Secret,
    nonce: String,
    /// The browser's redirect must carry this value. Empty for an out-of-band login.
    pub(crate) state: String,
}

fn random() -> String {
    BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

impl Session {
    /// Starts a login for the cluster whose API is at `audience`, which may be empty. The issuer sends the code to
    /// `redirect`; without one, the user has to type it.
    ///
    /// # Errors
    /// Fails if the issuer's metadata cannot be fetched or has no HTTPS authorization endpoint.
    pub(crate) async fn start_login(&self, redirect: Option<&str>, audience: &str) -> Result<Login<'_>, OauthError> {
        let endpoints = self.endpoints().await?;
        let mut url = Url::parse(self.require_https(&endpoints.authorization_endpoint)?)
            .map_err(|_| OauthError::InvalidUrl(endpoints.authorization_endpoint.clone()))?;
        let verifier = Secret::new(random());
        let nonce = random();
        let state = if redirect.is_some() { random() } else { String::new() };
        let redirect = redirect.unwrap_or(OUT_OF_BAND_URI);
        let challenge = BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(verifier.expose()));
        let fields = [
            ("response_type", "code"),
            ("client_id", self.issuer.client_id()),
            ("redirect_uri", redirect),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
            ("nonce", &nonce),
            ("state", &state),
            ("audience", audience),
        ];
        url.query_pairs_mut().extend_pairs(fields.iter().filter(|(_, value)| !value.is_empty()));
        Ok(Login {
            session: self,
            url: url.into(),
            token_endpoint: endpoints.token_endpoint,
            redirect: redirect.to_owned(),
            audience: audience.to_owned(),
            verifier,
            nonce,
            state,
        })
    }
}

impl Login<'_> {
    /// Exchanges the code for tokens and stores them.
    ///
    /// # Errors
    /// Fails if the issuer rejects the code, or its response has the nonce of another login.
    pub(crate) async fn finish(self, code: &str) -> Result<(), OauthError> {
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code.trim()),
            ("redirect_uri", &self.redirect),
            ("code_verifier", self.verifier.expose()),
            ("audience", &self.audience),
        ];
        let fields: Vec<_> = fields.into_iter().filter(|(_, value)| !value.is_empty()).collect();
        let issued = self.session.request_tokens(&self.token_endpoint, &fields).await?;
        if issued.nonce != self.nonce {
            return Err(OauthError::InvalidResponse("it is for another login".to_owned()));
        }
        self.session.store(issued, &self.audience)
    }
}
