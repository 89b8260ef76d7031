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

use super::tokens::{Locked, Tokens};
use super::{AccessToken, Issuer, OauthError};

const MAX_ANSWER: usize = 1 << 20;

/// The issuer's metadata (RFC 8414).
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Endpoints {
    pub(super) authorization_endpoint: String,
    pub(super) token_endpoint: String,
    audiences_endpoint: String,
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
pub(super) struct Issued {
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
    pub(crate) fn new(issuer: Issuer, folder: &Path) -> Self {
        let no_name: &[char] = if cfg!(windows) { &['/', '\\', ':'] } else { &['/'] };
        let plain = |text: &str| text.replace(no_name, "_");
        let path = folder.join("tokens").join(plain(&issuer.host())).join(format!("{}.json", plain(issuer.client())));
        let http = Client::new(&format!("https://{}", issuer.host()));
        Self { issuer, path, http }
    }

    /// Returns an access token for the cluster whose API is at `audience`. Refreshes it if the stored one has expired.
    ///
    /// # Errors
    /// Fails if the user has to log in, or the issuer is unreachable.
    pub(crate) async fn access(&self, audience: &str) -> Result<AccessToken, OauthError> {
        let file = self.file(Locked::open)?;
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
        let issued = self.ask(&endpoint, &fields).await?;
        let token = take(&mut tokens, issued, audience)?;
        self.file(|_| file.write(&tokens))?;
        Ok(token)
    }

    /// Returns the clusters that the user may access.
    ///
    /// # Errors
    /// Fails if the user has to log in, or the issuer does not list clusters.
    pub(crate) async fn audiences(&self) -> Result<Vec<Audience>, OauthError> {
        #[derive(Deserialize)]
        struct Answer {
            #[serde(alias = "Audiences", deserialize_with = "audiences")]
            audiences: Vec<Audience>,
        }
        let tokens = self.file(Locked::open)?;
        let tokens = self.file(|_| tokens.read())?;
        let url = self.endpoints().await?.audiences_endpoint;
        let request = Request::get(self.checked(&url)?).header(header::ACCEPT, "application/json");
        let request = request.header(header::AUTHORIZATION, format!("RefreshToken {}", tokens.refresh_token.expose()));
        let answer: Answer = self.send(request.body(Bytes::new())).await?;
        Ok(answer.audiences)
    }

    pub(super) async fn endpoints(&self) -> Result<Endpoints, OauthError> {
        Ok(self.http.get_json(&self.issuer.metadata()).await?)
    }

    /// Stores the tokens of a new login.
    pub(super) fn keep(&self, issued: Issued, audience: &str) -> Result<(), OauthError> {
        let file = self.file(Locked::open)?;
        let mut tokens = self.file(|_| file.read())?;
        // The latest login wins: the old tokens may belong to another user.
        tokens = Tokens { access_tokens: Default::default(), refresh_token_issue_time: None, ..tokens };
        take(&mut tokens, issued, audience)?;
        self.file(|_| file.write(&tokens))
    }

    pub(super) async fn ask(&self, endpoint: &str, fields: &[(&str, &str)]) -> Result<Issued, OauthError> {
        let body =
            Serializer::new(String::new()).append_pair("client_id", self.issuer.client()).extend_pairs(fields).finish();
        let request = Request::post(self.checked(endpoint)?).header(header::ACCEPT, "application/json");
        let request = request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        self.send(request.body(body.into())).await
    }

    async fn send<T: serde::de::DeserializeOwned>(
        &self,
        request: http::Result<Request<Bytes>>,
    ) -> Result<T, OauthError> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Refusal {
            error: String,
            error_description: String,
        }
        let request = request.map_err(|err| OauthError::Answer(err.to_string()))?;
        let answer = self.http.send_as_is(request, MAX_ANSWER).await?;
        if answer.status() == StatusCode::OK {
            return serde_json::from_slice(answer.body()).map_err(|err| OauthError::Answer(err.to_string()));
        }
        let Refusal { error, error_description } = serde_json::from_slice(answer.body()).unwrap_or_default();
        Err(match (error.as_str(), error_description.as_str()) {
            ("", _) => OauthError::Answer(format!("status {}", answer.status())),
            (code, "") => OauthError::Refused(code.to_owned()),
            (code, text) => OauthError::Refused(format!("{code}: {text}")),
        })
    }

    /// Tokens go to servers with TLS only.
    pub(super) fn checked<'a>(&self, url: &'a str) -> Result<&'a str, OauthError> {
        if url.starts_with("https://") { Ok(url) } else { Err(OauthError::Address(url.to_owned())) }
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

fn take(tokens: &mut Tokens, issued: Issued, audience: &str) -> Result<AccessToken, OauthError> {
    let after =
        |seconds: Option<i64>| seconds.and_then(|seconds| Utc::now().checked_add_signed(TimeDelta::seconds(seconds)));
    let (issue_time, expiry) = (issued.refresh_token_issue_time, after(issued.refresh_token_expires_in));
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
        return Err(OauthError::Answer("there is no token in it".to_owned()));
    }
    tokens.access_tokens.insert(audience.to_owned(), token.clone());
    Ok(token)
}
