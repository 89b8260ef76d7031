//! Images of a registry (OCI distribution specification, "Pull").

use base64::Engine as _;
use bytes::Bytes;
use flynn_http_client::{Client, ClientError};
use flynn_types::secret::Secret;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, Method, Request, StatusCode, header};
use parking_lot::Mutex;
use serde::Deserialize;

use crate::challenge::Challenge;
use crate::image::Content;
use crate::login::Login;
use crate::manifest::{ACCEPTED, Descriptor, MAX_DEPTH, MAX_LENGTH, Manifest, choose};
use crate::{Config, Digest, Error, Reference};

/// A registry client for one image.
#[derive(Debug)]
pub(crate) struct Registry {
    reference: Reference,
    login: Option<Login>,
    client: Client,
    /// The current `Authorization` header. Tokens expire within minutes.
    authorization: Mutex<Option<Secret>>,
}

#[derive(Deserialize)]
struct Token {
    #[serde(alias = "access_token")]
    token: Secret,
}

impl Registry {
    pub(crate) fn new(reference: Reference, login: Option<Login>) -> Self {
        Self { client: Client::new(&reference.base()), reference, login, authorization: Mutex::default() }
    }

    /// Configuration and layers of the image for a platform.
    pub(crate) async fn image(&self, architecture: &str) -> Result<(Config, Vec<Descriptor>), Error> {
        let mut version = self.reference.version().to_owned();
        for _ in 0..MAX_DEPTH {
            match self.manifest(&version).await? {
                Manifest::Image { config, layers } => {
                    let bytes = self.read_blob(config.digest).await?;
                    let config = serde_json::from_slice(&bytes)
                        .map_err(|err| Error::Json { what: format!("the configuration of {}", self.reference), err })?;
                    return Ok((config, layers));
                }
                Manifest::Index { manifests } => version = choose(&manifests, architecture)?.to_string(),
            }
        }
        Err(Error::InvalidImage(format!("{} is a list of lists of images", self.reference)))
    }

    async fn manifest(&self, version: &str) -> Result<Manifest, Error> {
        let path = format!("/v2/{}/manifests/{version}", self.reference.repository());
        let what = || format!("image {}", self.reference);
        let mut has_authenticated = false;
        let response = loop {
            let response = self.get(&path).await.map_err(|err| Error::Registry { what: what(), err })?;
            if response.status() != StatusCode::UNAUTHORIZED || has_authenticated {
                break response;
            }
            self.authenticate(response.headers()).await?;
            has_authenticated = true;
        };
        match response.status() {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND => return Err(Error::NotFound(self.reference.to_string())),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => return Err(self.refused()),
            status => {
                let text = String::from_utf8_lossy(response.body()).into_owned();
                let reason = format!("it answered {status} {}", text.trim());
                let err = ClientError::Decode { url: self.client.base().to_owned(), reason };
                return Err(Error::Registry { what: what(), err });
            }
        }
        if let Ok(expected) = version.parse::<Digest>() {
            verify_digest(response.body(), expected, &what())?;
        }
        Manifest::parse(response.body(), &format!("the manifest of {}", self.reference))
    }

    async fn get(&self, path: &str) -> Result<http::Response<Bytes>, ClientError> {
        let url = format!("{}{path}", self.client.base());
        let mut request = Request::builder().uri(&url).header(header::ACCEPT, ACCEPTED);
        if let Some(authorization) = self.authorization() {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.body(Bytes::new()).map_err(|_| ClientError::Url(url))?;
        self.client.send_as_is(request, MAX_LENGTH).await
    }

    fn authorization(&self) -> Option<String> {
        self.authorization.lock().as_ref().map(|header| header.expose().clone())
    }

    fn refused(&self) -> Error {
        let registry = self.reference.named_registry();
        let image = self.reference.to_string();
        Error::Refused { registry, image, with_login: self.login.is_some() }
    }

    /// Obtains the credentials that a 401 response demands.
    async fn authenticate(&self, refusal: &HeaderMap) -> Result<(), Error> {
        let challenges = refusal.get_all(header::WWW_AUTHENTICATE).iter();
        let challenge = challenges.filter_map(|header| Challenge::parse(header.to_str().ok()?)).next();
        let authorization = match (challenge, self.login.as_ref().map(basic)) {
            (Some(Challenge::Basic), Some(basic)) => basic,
            (Some(Challenge::Bearer { realm, service, scope }), basic) => {
                format!("Bearer {}", self.token(&realm, service, scope, basic).await?.expose())
            }
            _ => return Err(self.refused()),
        };
        *self.authorization.lock() = Some(authorization.into());
        Ok(())
    }

    async fn token(
        &self,
        realm: &str,
        service: Option<String>,
        scope: Option<String>,
        basic: Option<String>,
    ) -> Result<Secret, Error> {
        let failed = |err| Error::Registry { what: "a token".into(), err };
        let mut url = url::Url::parse(realm).map_err(|_| failed(ClientError::Url(realm.to_owned())))?;
        // Never send the password of a TLS registry in clear text.
        if url.scheme() != "https" && self.client.base().starts_with("https") {
            return Err(failed(ClientError::Url(realm.to_owned())));
        }
        let scope = scope.unwrap_or_else(|| format!("repository:{}:pull", self.reference.repository()));
        url.query_pairs_mut().extend_pairs(service.map(|service| ("service", service))).append_pair("scope", &scope);
        let mut request = Request::builder().method(Method::GET).uri(url.as_str());
        if let Some(basic) = basic {
            request = request.header(header::AUTHORIZATION, basic);
        }
        let request = request.body(Bytes::new()).map_err(|_| failed(ClientError::Url(url.to_string())))?;
        let response = self.client.send_as_is(request, MAX_LENGTH).await.map_err(failed)?;
        if response.status().is_client_error() {
            return Err(self.refused());
        }
        let token: Token = serde_json::from_slice(response.body())
            .map_err(|err| Error::Json { what: format!("a token of {url}"), err })?;
        Ok(token.token)
    }

    /// Reads a small blob into memory and verifies its digest.
    async fn read_blob(&self, digest: Digest) -> Result<Vec<u8>, Error> {
        let mut content = self.open(digest).await?;
        let mut bytes = Vec::new();
        while let Some(part) = content.next().await {
            bytes.extend_from_slice(&part.map_err(|err| Error::Read { path: digest.to_string().into(), err })?);
            if bytes.len() > MAX_LENGTH {
                return Err(Error::InvalidImage(format!("{digest} is longer than {MAX_LENGTH} bytes")));
            }
        }
        verify_digest(&bytes, digest, &digest.to_string())?;
        Ok(bytes)
    }

    pub(crate) async fn open(&self, digest: Digest) -> Result<Content, Error> {
        let path = format!("/v2/{}/blobs/{digest}", self.reference.repository());
        let mut has_authenticated = false;
        loop {
            let client = match self.authorization() {
                Some(authorization) => self.client.clone().with_authorization(&authorization),
                None => self.client.clone(),
            };
            match client.open(&path, &HeaderMap::new()).await {
                Ok(download) => return Ok(download.bytes.map_err(std::io::Error::other).boxed()),
                // The token expired while other layers were fetched.
                Err(err) if err.status() == Some(401) && !has_authenticated => {
                    let response = self.get_unauthenticated(&path).await;
                    let response = response.map_err(|err| Error::Registry { what: digest.to_string(), err })?;
                    self.authenticate(response.headers()).await?;
                    has_authenticated = true;
                }
                Err(err) => return Err(Error::Registry { what: format!("blob {digest}"), err }),
            }
        }
    }

    async fn get_unauthenticated(&self, path: &str) -> Result<http::Response<Bytes>, ClientError> {
        *self.authorization.lock() = None;
        self.get(path).await
    }
}

fn basic(login: &Login) -> String {
    let pair = format!("{}:{}", login.user, login.password.expose());
    format!("Basic {}", base64::prelude::BASE64_STANDARD.encode(pair))
}

fn verify_digest(bytes: &[u8], expected: Digest, what: &str) -> Result<(), Error> {
    let found = Digest::of(bytes);
    if found == expected { Ok(()) } else { Err(Error::Digest { what: what.to_owned(), found }) }
}
