//! Sends requests to a registry: follows redirects, authenticates and retries.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use base64::Engine as _;
use bytes::Bytes;
use flynn_http_client::{ByteStream, Client, ClientError, Egress};
use flynn_types::secret::Secret;
use futures_util::TryStreamExt as _;
use http::{HeaderMap, Request, Response, StatusCode, header};
use parking_lot::Mutex;
use serde::Deserialize;
use url::{Origin, Url, form_urlencoded};

use crate::challenge::Challenge;
use crate::login::Login;
use crate::manifest::{ACCEPTED, MAX_LENGTH};
use crate::{Error, Reference, retry};

/// Limits the redirects and authentications of one download.
const MAX_REQUESTS: usize = 20;
/// How much of an error response is quoted.
const SHOWN_CHARACTERS: usize = 300;

/// The connections and tokens for pulling one image.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) reference: Reference,
    login: Option<Login>,
    client: Client,
    /// The current `Authorization` header for each server. Tokens expire within minutes.
    authorizations: Mutex<HashMap<Origin, Secret>>,
    /// Until a server has responded, a failure to connect more likely means a typo than an outage.
    has_responded: AtomicBool,
}

/// Servers send one of these fields or both, and one of the two may be empty.
#[derive(Deserialize)]
struct TokenResponse {
    token: Option<Secret>,
    access_token: Option<Secret>,
}

impl Session {
    pub(crate) fn new(reference: Reference, login: Option<Login>, egress: &Egress) -> Self {
        let client = Client::with_egress(&reference.base(), egress);
        Self { reference, login, client, authorizations: Mutex::default(), has_responded: AtomicBool::new(false) }
    }

    /// Requests a path of the image's repository from the byte at `offset` on. `what` names it in errors.
    pub(crate) async fn get(&self, path: &str, offset: u64, what: &str) -> Result<Response<ByteStream>, Error> {
        let failed = |err| Error::Registry { what: what.to_owned(), err };
        let invalid = |url: &str| failed(ClientError::Url(url.to_owned()));
        let text = format!("{}/v2/{}/{path}", self.client.base(), self.reference.repository());
        let mut url = Url::parse(&text).map_err(|_| invalid(&text))?;
        let registry = url.origin();
        let mut has_authenticated = false;
        for _ in 0..MAX_REQUESTS {
            let response = self.send(self.request(&url, offset).map_err(failed)?).await.map_err(failed)?;
            let location = response.headers().get(header::LOCATION).and_then(|location| location.to_str().ok());
            if let Some(location) = location.filter(|_| response.status().is_redirection()) {
                url = url.join(location).map_err(|_| invalid(location))?;
                has_authenticated = false;
            } else if response.status() == StatusCode::UNAUTHORIZED && !has_authenticated {
                // The login is the registry's. A server that it redirects to gets an anonymous token at most.
                let login = self.login.as_ref().filter(|_| url.origin() == registry);
                let headers = response.into_parts().0.headers;
                let authorization = self.authenticate(&headers, login).await?;
                self.authorizations.lock().insert(url.origin(), authorization);
                has_authenticated = true;
            } else if response.status() == StatusCode::NOT_FOUND && path.starts_with("manifests/") {
                return Err(Error::NotFound(self.reference.to_string()));
            } else {
                return self.check_status(response, what).await;
            }
        }
        Err(self.unexpected(what, "it redirects in a circle".into()))
    }

    fn request(&self, url: &Url, offset: u64) -> Result<Request<Bytes>, ClientError> {
        let mut request = Request::get(url.as_str()).header(header::ACCEPT, ACCEPTED);
        if offset > 0 {
            request = request.header(header::RANGE, format!("bytes={offset}-"));
        }
        let authorization = self.authorizations.lock().get(&url.origin()).cloned();
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization.expose());
        }
        request.body(Bytes::new()).map_err(|_| ClientError::Url(url.to_string()))
    }

    /// Sends a request, and repeats it after transient failures.
    async fn send(&self, request: Request<Bytes>) -> Result<Response<ByteStream>, ClientError> {
        let mut failures = 0;
        loop {
            let result = self.client.open_as_is(request.clone()).await;
            let has_responded = self.has_responded.fetch_or(result.is_ok(), Ordering::Relaxed);
            let retry_after = match &result {
                Ok(response) if retry::is_transient(response.status()) => {
                    response.headers().get(header::RETRY_AFTER).and_then(|value| value.to_str().ok())
                }
                Err(err) if err.is_retryable() && has_responded => None,
                _ => return result,
            };
            failures += 1;
            let Some(delay) = retry::delay(failures, retry_after, SystemTime::now()) else { return result };
            drop(result);
            tokio::time::sleep(delay).await;
        }
    }

    async fn check_status(&self, response: Response<ByteStream>, what: &str) -> Result<Response<ByteStream>, Error> {
        match response.status() {
            status if status.is_success() => Ok(response),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Err(self.refused()),
            StatusCode::TOO_MANY_REQUESTS => Err(Error::RateLimited { registry: self.reference.named_registry() }),
            status => {
                let body = read_body(response, what).await.unwrap_or_default();
                let text: String = String::from_utf8_lossy(&body).trim().chars().take(SHOWN_CHARACTERS).collect();
                Err(self.unexpected(what, format!("it answered {status} {text}")))
            }
        }
    }

    fn unexpected(&self, what: &str, reason: String) -> Error {
        let err = ClientError::Decode { url: self.client.base().to_owned(), reason };
        Error::Registry { what: what.to_owned(), err }
    }

    fn refused(&self) -> Error {
        let registry = self.reference.named_registry();
        let image = self.reference.to_string();
        Error::Refused { registry, image, with_login: self.login.is_some() }
    }

    /// Returns the `Authorization` header that a 401 response demands.
    async fn authenticate(&self, refusal: &HeaderMap, login: Option<&Login>) -> Result<Secret, Error> {
        let challenges = refusal.get_all(header::WWW_AUTHENTICATE).iter();
        let challenge = challenges.filter_map(|header| Challenge::parse(header.to_str().ok()?)).next();
        match (challenge, login) {
            (Some(Challenge::Basic), Some(login)) => Ok(basic(login).into()),
            (Some(Challenge::Bearer { realm, service, scope }), login) => {
                let scope = scope.unwrap_or_else(|| format!("repository:{}:pull", self.reference.repository()));
                let token = self.token(&realm, service.as_deref(), &scope, login).await?;
                Ok(format!("Bearer {}", token.expose()).into())
            }
            _ => Err(self.refused()),
        }
    }

    async fn token(
        &self,
        realm: &str,
        service: Option<&str>,
        scope: &str,
        login: Option<&Login>,
    ) -> Result<Secret, Error> {
        const WHAT: &str = "a token";
        let failed = |err| Error::Registry { what: WHAT.into(), err };
        // Never send the password of a TLS registry in clear text.
        let is_safe = |url: &Url| url.scheme() == "https" || !self.client.base().starts_with("https");
        let request = Url::parse(realm).ok().filter(is_safe).and_then(|url| token_request(url, service, scope, login));
        let request = request.ok_or_else(|| failed(ClientError::Url(realm.to_owned())))?;
        let response = self.send(request).await.map_err(failed)?;
        if response.status().is_client_error() && !retry::is_transient(response.status()) {
            return Err(self.refused());
        }
        let body = read_body(self.check_status(response, WHAT).await?, WHAT).await?;
        let TokenResponse { token, access_token } =
            serde_json::from_slice(&body).map_err(|err| Error::Json { what: format!("a token of {realm}"), err })?;
        let token = [token, access_token].into_iter().flatten().find(|token| !token.expose().is_empty());
        token.ok_or_else(|| self.unexpected(WHAT, format!("{realm} sent none")))
    }
}

/// Builds the request for a token: an OAuth refresh for an identity token, and else a GET with the password, if any.
fn token_request(mut url: Url, service: Option<&str>, scope: &str, login: Option<&Login>) -> Option<Request<Bytes>> {
    let parameters = service.map(|service| ("service", service)).into_iter().chain([("scope", scope)]);
    if let Some(token) = login.and_then(Login::identity_token) {
        let grant = [("grant_type", "refresh_token"), ("refresh_token", token.expose()), ("client_id", "flynn")];
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters.chain(grant)).finish();
        let request = Request::post(url.as_str()).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        return request.body(form.into()).ok();
    }
    url.query_pairs_mut().extend_pairs(parameters);
    let mut request = Request::get(url.as_str());
    if let Some(login) = login {
        request = request.header(header::AUTHORIZATION, basic(login));
    }
    request.body(Bytes::new()).ok()
}

fn basic(login: &Login) -> String {
    let pair = format!("{}:{}", login.user, login.password.expose());
    format!("Basic {}", base64::prelude::BASE64_STANDARD.encode(pair))
}

/// Reads a small response into memory.
pub(crate) async fn read_body(response: Response<ByteStream>, what: &str) -> Result<Vec<u8>, Error> {
    let mut body = response.into_body();
    let mut bytes = Vec::new();
    while let Some(chunk) = body.try_next().await.map_err(|err| Error::Registry { what: what.to_owned(), err })? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MAX_LENGTH {
            return Err(Error::InvalidImage(format!("{what} is longer than {MAX_LENGTH} bytes")));
        }
    }
    Ok(bytes)
}
