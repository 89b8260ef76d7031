//! Requests, refreshes and stores tokens.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use chrono::{DateTime, TimeDelta, Utc};
use flynn_http_client::Client;
use flynn_types::secret::Secret;
use http::{Request, StatusCode, header};
use serde::{Deserialize, Deserializer};
use url::form_urlencoded::Serializer;

use super::tokens::{TokenFile, Tokens};
use super::{AccessToken, Issuer, OauthError};

const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// The issuer's metadata (RFC 8414).
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Endpoints {
    pub(super) authorization_endpoint: String,
    pub(super) token_endpoint: String,
    audiences_endpoint: String,
    revocation_endpoint: String,
}

/// A cluster that the user may access.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct Audience {
    /// The URL of its API.
    #[serde(alias = "URL", alias = "Url")]
    pub(crate) url: String,
    #[serde(alias = "Name")]
    pub(crate) name: String,
    /// `flynn_controller` for clusters.
    #[serde(rename = "type", alias = "Type")]
    pub(crate) kind: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct TokenResponse {
    access_token: Secret,
    token_type: String,
    expires_in: Option<i64>,
    refresh_token: Secret,
    refresh_token_issue_time: Option<DateTime<Utc>>,
    refresh_token_expires_in: Option<i64>,
    pub(super) nonce: String,
}

/// The user's session with one issuer.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(super) issuer: Issuer,
    path: PathBuf,
    http: Client,
}

impl Session {
    /// Stores tokens below `directory`, the client's data directory.
    pub(crate) fn new(issuer: Issuer, pin: Option<[u8; 32]>, directory: &Path) -> Self {
        let path = directory
            .join("tokens")
            .join(crate::local::file_name(&issuer.host()))
            .join(format!("{}.json", crate::local::file_name(issuer.client_id())));
        let base = format!("https://{}", issuer.host());
        let http = pin.map_or_else(|| Client::new(&base), |pin| Client::with_pin(&base, pin));
        Self { issuer, path, http }
    }

    /// Returns an access token for the cluster whose API is at `audience`. Refreshes it if the stored one has expired.
    ///
    /// # Errors
    /// Fails if the user has to log in, or the issuer is unreachable.
    pub(crate) async fn access(&self, audience: &str) -> Result<AccessToken, OauthError> {
        let file = self.file(TokenFile::open)?;
        let mut tokens = self.file(|_| file.read())?;
        if let Some(token) = tokens.access(audience, Utc::now()) {
            return Ok(token.clone());
        }
        if !tokens.can_refresh(Utc::now()) {
            return Err(OauthError::NotLoggedIn(self.issuer.host()));
        }
        let endpoint = self.endpoints().await?.token_endpoint;
        let fields =
            [("grant_type", "refresh_token"), ("refresh_token", tokens.refresh_token.expose()), ("audience", audience)];
        let issued = self.request_tokens(&endpoint, &fields).await?;
        let token = update_tokens(&mut tokens, issued, audience)?;
        self.file(|_| file.write(&tokens))?;
        Ok(token)
    }

    /// Returns the clusters that the user may access.
    ///
    /// # Errors
    /// Fails if the user has to log in, or the issuer does not list clusters.
    pub(crate) async fn audiences(&self) -> Result<Vec<Audience>, OauthError> {
        #[derive(Deserialize)]
        struct AudienceList {
            #[serde(alias = "Audiences", deserialize_with = "audiences")]
            audiences: Vec<Audience>,
        }
        let tokens = self.file(TokenFile::open)?;
        let tokens = self.file(|_| tokens.read())?;
        let url = self.endpoints().await?.audiences_endpoint;
        let request = Request::get(self.require_https(&url)?).header(header::ACCEPT, "application/json");
        let request = request.header(header::AUTHORIZATION, format!("RefreshToken {}", tokens.refresh_token.expose()));
        let response: AudienceList = self.send(request.body(Bytes::new())).await?;
        Ok(response.audiences)
    }

    /// Forgets the tokens, and then ends the login at an issuer that supports this (RFC 7009).
    pub(crate) async fn log_out(&self) -> Result<(), OauthError> {
        let file = self.file(TokenFile::open)?;
        let tokens = self.file(|_| file.read())?;
        self.file(|_| file.write(&Tokens::default()))?;
        if tokens.refresh_token.expose().is_empty() {
            return Ok(());
        }

        let endpoint = self.endpoints().await?.revocation_endpoint;
        if !endpoint.is_empty() {
            self.request_tokens(&endpoint, &[("token", tokens.refresh_token.expose())]).await?;
        }
        Ok(())
    }

    pub(super) async fn endpoints(&self) -> Result<Endpoints, OauthError> {
        Ok(self.http.get_json(&self.issuer.metadata()).await?)
    }

    /// Stores the tokens of a new login.
    pub(super) fn store(&self, issued: TokenResponse, audience: &str) -> Result<(), OauthError> {
        let file = self.file(TokenFile::open)?;
        let mut tokens = self.file(|_| file.read())?;
        // The latest login wins: the old tokens may belong to another user.
        tokens = Tokens { access_tokens: Default::default(), refresh_token_issue_time: None, ..tokens };
        update_tokens(&mut tokens, issued, audience)?;
        self.file(|_| file.write(&tokens))
    }

    pub(super) async fn request_tokens(
        &self,
        endpoint: &str,
        fields: &[(&str, &str)],
    ) -> Result<TokenResponse, OauthError> {
        let body = Serializer::new(String::new())
            .append_pair("client_id", self.issuer.client_id())
            .extend_pairs(fields)
            .finish();
        let request = Request::post(self.require_https(endpoint)?).header(header::ACCEPT, "application/json");
        let request = request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        self.send(request.body(body.into())).await
    }

    async fn send<T: serde::de::DeserializeOwned>(
        &self,
        request: http::Result<Request<Bytes>>,
    ) -> Result<T, OauthError> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct ErrorResponse {
            error: String,
            error_description: String,
        }
        let request = request.map_err(|err| OauthError::InvalidResponse(err.to_string()))?;
        let response = self.http.send_as_is(request, MAX_RESPONSE_BYTES).await?;
        if response.status() == StatusCode::OK {
            // The response to a revocation may be empty.
            let body: &[u8] = if response.body().is_empty() { b"{}" } else { response.body() };
            return serde_json::from_slice(body).map_err(|err| OauthError::InvalidResponse(err.to_string()));
        }
        let ErrorResponse { error, error_description } = serde_json::from_slice(response.body()).unwrap_or_default();
        Err(match (error.as_str(), error_description.as_str()) {
            ("", _) => OauthError::InvalidResponse(format!("status {}", response.status())),
            (code, "") => OauthError::Refused(code.to_owned()),
            (code, text) => OauthError::Refused(format!("{code}: {text}")),
        })
    }

    /// Tokens go to servers with TLS only.
    pub(super) fn require_https<'a>(&self, url: &'a str) -> Result<&'a str, OauthError> {
        if url.starts_with("https://") { Ok(url) } else { Err(OauthError::InvalidUrl(url.to_owned())) }
    }

    fn file<T>(&self, work: impl FnOnce(&Path) -> io::Result<T>) -> Result<T, OauthError> {
        work(&self.path).map_err(|source| OauthError::File { path: self.path.display().to_string(), source })
    }
}

/// Deserializes the audiences that are Flynn clusters.
fn audiences<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Audience>, D::Error> {
    let mut audiences = Vec::<Audience>::deserialize(deserializer)?;
    audiences.retain(|audience| audience.kind == "flynn_controller");
    Ok(audiences)
}

fn update_tokens(tokens: &mut Tokens, issued: TokenResponse, audience: &str) -> Result<AccessToken, OauthError> {
    let after =
        |seconds: Option<i64>| seconds.and_then(|seconds| Utc::now().checked_add_signed(TimeDelta::seconds(seconds)));
    let issue_time = issued.refresh_token_issue_time;
    let expiry = after(issued.refresh_token_expires_in);
    tokens.renew(issued.refresh_token, issue_time, expiry);
    let token = AccessToken {
        access_token: issued.access_token,
        expiry: after(issued.expires_in),
        token_type: issued.token_type,
    };
    if audience.is_empty() {
        return Ok(token);
    }
    if token.access_token.expose().is_empty() {
        return Err(OauthError::InvalidResponse("there is no token in it".to_owned()));
    }
    tokens.access_tokens.insert(audience.to_owned(), token.clone());
    Ok(token)
}
