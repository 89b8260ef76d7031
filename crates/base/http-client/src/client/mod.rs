//! A client of our own services: JSON, event streams, downloads, upgrades.

mod attachment;
mod connector;
mod dial;
mod egress;
mod error;
mod follow;
mod hijacked;
mod key_source;
mod resolver;
mod streams;
mod trust;
mod upload;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls_pki_types::CertificateDer;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::Backoff;
use connector::Connector;
use error::{connect_error, error_for_status, read};
use resolver::Resolver;
use trust::{TlsRejection, Trust};
use upload::{RequestBody, buffered};

pub use attachment::{Attached, Attachment, Detached};
pub use egress::Egress;
pub use error::ClientError;
pub use follow::{Follow, Followed};
pub use hijacked::Hijacked;
pub use resolver::Addresses;
pub use streams::{ByteStream, Download};
pub use trust::{AnyCertificate, certificate_at, certificate_of};

/// The default timeout for response headers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The default idle timeout of downloads and uploads.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// GitHub and others refuse requests without one, and RFC 8555 requires it of ACME clients.
const USER_AGENT: &str = "Flynn";
const MAX_REDIRECTS: u32 = 10;
/// Limits responses that are read into memory.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// A client of one server. Cheap to clone; clones share the connections.
#[derive(Clone, Debug)]
pub struct Client {
    base: String,
    inner: legacy::Client<Connector, RequestBody>,
    egress: Egress,
    authorization: Option<HeaderValue>,
    key_source: Option<key_source::KeySource>,
    headers: HeaderMap,
    timeout: Duration,
    stall_limit: Duration,
    connect_retry_period: Duration,
    retry_period: Duration,
}

/// Appends the fields of a flat struct to a path, as its query.
pub fn with_query(path: &str, query: &impl Serialize) -> String {
    format!("{path}?{}", serde_urlencoded::to_string(query).expect("a struct of plain values"))
}

/// An id as a segment of a path: everything but letters, digits and `-._~:` is escaped (RFC 3986 section 3.3).
pub fn path_segment(text: &str) -> String {
    use std::fmt::Write as _;
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'-' | b'.' | b'_' | b'~' | b':' => out.push(byte.into()),
            _ if byte.is_ascii_alphanumeric() => out.push(byte.into()),
            _ => {
                let _ = write!(out, "%{byte:02X}"); // writing to a string cannot fail
            }
        }
    }
    // Unescaped, these would be relative path segments.
    if matches!(text, "." | "..") { out.replace('.', "%2E") } else { out }
}

/// Boxed, so that only this crate compiles the steps of a request. See `profile.dev` in the workspace's Cargo.toml.
type Pending<'a, T> = BoxFuture<'a, Result<T, ClientError>>;

impl Client {
    /// A client of the server at `base`, such as `http://10.0.0.1:1113`. Servers of `https` need a certificate that
    /// the system trusts.
    pub fn new(base: &str) -> Self {
        Self::with_connector(base, Connector::new(Resolver::default(), Trust::System(Arc::default())))
    }

    /// Like [`Client::new`], trusting these authorities and no others.
    pub fn with_roots(base: &str, roots: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        Self::with_connector(base, Connector::new(Resolver::default(), Trust::Roots(roots.into_iter().collect())))
    }

    /// Like [`Client::new`], trusting only the certificate with this SHA-256, regardless of its names and issuer.
    pub fn with_pin(base: &str, pin: [u8; 32]) -> Self {
        Self::with_connector(base, Connector::new(Resolver::default(), Trust::Pin(pin)))
    }

    /// Connects to this address whichever name `base` has. With a pin it is like [`Client::with_pin`], else like [`Client::new`].
    pub fn at_address(base: &str, address: IpAddr, pin: Option<[u8; 32]>) -> Self {
        let trust = pin.map_or_else(|| Trust::System(Arc::default()), Trust::Pin);
        Self::with_connector(base, Connector::new(Resolver::fixed(base, address), trust))
    }

    /// Like [`Client::new`], with a custom resolver. The system's resolver is used if `lookup` returns `None`.
    pub fn with_lookup(base: &str, lookup: impl Fn(&str) -> Option<Addresses> + Send + Sync + 'static) -> Self {
        Self::with_connector(base, Connector::new(Resolver::with(lookup), Trust::System(Arc::default())))
    }

    /// Like [`Client::new`], for servers outside of the cluster.
    pub fn with_egress(base: &str, egress: &Egress) -> Self {
        let trust = Trust::System(egress.roots.as_slice().into());
        Self::with_connector(base, Connector::new(Resolver::default(), trust).through(egress.clone()))
    }

    fn with_connector(base: &str, connector: Connector) -> Self {
        let egress = connector.egress.clone();
        let inner = legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(Duration::from_secs(30))
            .build(connector);
        Self {
            base: base.trim_end_matches('/').to_owned(),
            inner,
            egress,
            authorization: None,
            key_source: None,
            headers: HeaderMap::new(),
            timeout: REQUEST_TIMEOUT,
            stall_limit: STALL_TIMEOUT,
            connect_retry_period: Duration::ZERO,
            retry_period: Duration::ZERO,
        }
    }

    /// Sends the key as the password of HTTP Basic, but only to the server at `base`: not where it redirects to, nor
    /// where an absolute URL leads.
    #[must_use]
    pub fn with_basic_auth(mut self, key: &str) -> Self {
        self.authorization = key_source::basic_auth(key);
        self
    }

    /// Like [`Client::with_basic_auth`], with the whole value of the `Authorization` header.
    #[must_use]
    pub fn with_authorization(mut self, value: &str) -> Self {
        self.authorization = HeaderValue::from_bytes(value.as_bytes()).ok().map(|mut value| {
            value.set_sensitive(true);
            value
        });
        self
    }

    /// Sends these headers with every request; invalid ones are left out.
    #[must_use]
    pub fn with_headers<'a>(mut self, headers: impl IntoIterator<Item = (&'a String, &'a String)>) -> Self {
        for (name, value) in headers {
            if let (Ok(name), Ok(value)) =
                (name.parse::<header::HeaderName>(), HeaderValue::from_bytes(value.as_bytes()))
            {
                self.headers.insert(name, value);
            }
        }
        self
    }

    /// Sets the timeout for response headers, and for bodies that are read into memory.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the idle timeout of downloads and uploads. The default is 120 s.
    #[must_use]
    pub fn with_stall_limit(mut self, limit: Duration) -> Self {
        self.stall_limit = limit;
        self
    }

    /// Retries connecting for this long, with back-off, for example while a daemon starts. Counts towards the timeout.
    #[must_use]
    pub fn with_connect_retry_timeout(mut self, period: Duration) -> Self {
        self.connect_retry_period = period;
        self
    }

    #[deprecated = "renamed to `with_connect_retry_timeout`"]
    pub fn with_connect_patience(self, period: Duration) -> Self {
        self.with_connect_retry_timeout(period)
    }

    /// Retries every 100 ms for this long after retryable error responses, and after truncated responses to read-only
    /// requests.
    #[must_use]
    pub fn with_retry_timeout(mut self, period: Duration) -> Self {
        self.retry_period = period;
        self
    }

    #[deprecated = "renamed to `with_retry_timeout`"]
    pub fn with_retry_patience(self, period: Duration) -> Self {
        self.with_retry_timeout(period)
    }

    pub fn base(&self) -> &str {
        &self.base
    }

    /// Sends a GET and parses the response as JSON.
    pub async fn get_json<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.exchange(Method::GET, path, None).await
    }

    /// Sends a GET and returns the response as text. Invalid UTF-8 is replaced.
    pub async fn get_text(&self, path: &str) -> Result<String, ClientError> {
        let (_, bytes) = self.collect(Method::GET, path, None).await?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Sends JSON, reads JSON.
    pub async fn send_json<B: Serialize + ?Sized, T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &B,
    ) -> Result<T, ClientError> {
        let body = self.encode(body)?;
        self.exchange(method, path, Some(body)).await
    }

    /// Sends JSON; only success matters.
    pub async fn put_json<B: Serialize + ?Sized>(
        &self,
        method: Method,
        path: &str,
        body: &B,
    ) -> Result<(), ClientError> {
        let body = self.encode(body)?;
        self.collect(method, path, Some(body)).await.map(drop)
    }

    /// Sends without a body; only success matters.
    pub async fn send(&self, method: Method, path: &str) -> Result<(), ClientError> {
        self.collect(method, path, None).await.map(drop)
    }

    /// Sends a request and returns the whole response with any status, for third-party protocols. Adds only a missing
    /// `User-Agent`, and follows no redirects.
    ///
    /// # Errors
    /// Fails if no response arrives in time, or it exceeds `max_bytes`.
    pub async fn send_as_is(&self, request: Request<Bytes>, max_bytes: usize) -> Result<Response<Bytes>, ClientError> {
        let url = request.uri().to_string();
        let work = async {
            let response = self.send_once(request, &url).await?;
            let status = response.status();
            let headers = response.headers().clone();
            let mut collected = Response::new(read(response, &url, max_bytes).await?);
            *collected.status_mut() = status;
            *collected.headers_mut() = headers;
            Ok(collected)
        };
        self.within_timeout(&url, work).await
    }

    fn send_once<'a>(&'a self, mut request: Request<Bytes>, url: &'a str) -> Pending<'a, Response<Incoming>> {
        Box::pin(async move {
            request.headers_mut().entry(header::USER_AGENT).or_insert(HeaderValue::from_static(USER_AGENT));
            self.inner
                .request(self.egress.authorize(request.map(buffered)))
                .await
                .map_err(|err| connect_error(url, &err))
        })
    }

    fn encode<B: Serialize + ?Sized>(&self, body: &B) -> Result<Bytes, ClientError> {
        let encoded = serde_json::to_vec(body);
        encoded.map(Bytes::from).map_err(|err| ClientError::Decode { url: self.base.clone(), reason: err.to_string() })
    }

    async fn exchange<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<Bytes>,
    ) -> Result<T, ClientError> {
        let (url, bytes) = self.collect(method, path, body).await?;
        serde_json::from_slice(&bytes).map_err(|err| ClientError::Decode { url, reason: err.to_string() })
    }

    fn collect<'a>(&'a self, method: Method, path: &'a str, body: Option<Bytes>) -> Pending<'a, (String, Bytes)> {
        Box::pin(
            async move { self.with_retries(&method, || self.collect_once(method.clone(), path, body.clone())).await },
        )
    }

    /// Retries a request while that is safe, until the retry period is over.
    async fn with_retries<T, F>(&self, method: &Method, mut request: impl FnMut() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let deadline = Instant::now() + self.retry_period;
        loop {
            match request().await {
                Err(err) if err.is_safe_to_retry(method) && Instant::now() + RETRY_DELAY < deadline => {}
                response => return response,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn collect_once(
        &self,
        method: Method,
        path: &str,
        body: Option<Bytes>,
    ) -> Result<(String, Bytes), ClientError> {
        let url = self.url(path);
        let work = async {
            let response = self.request(method, &url, body, &HeaderMap::new()).await?;
            let response = error_for_status(response, &url).await?;
            read(response, &url, MAX_RESPONSE_BYTES).await
        };
        match tokio::time::timeout(self.timeout, work).await {
            Ok(bytes) => Ok((url.clone(), bytes?)),
            Err(_) => Err(ClientError::Timeout { url, after: self.timeout }),
        }
    }

    fn url(&self, path: &str) -> String {
        let absolute = path.starts_with("http://") || path.starts_with("https://");
        if absolute { path.to_owned() } else { format!("{}{path}", self.base) }
    }

    /// Whether a URL belongs to this client's server. The key must not be sent to others.
    fn is_below_base(&self, url: &str) -> bool {
        url.strip_prefix(&self.base).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
    }

    /// Sends a request and follows redirects: all kinds for GET, only 307 and 308 for other methods.
    fn request<'a>(
        &'a self,
        method: Method,
        url: &'a str,
        body: Option<Bytes>,
        extra: &'a HeaderMap,
    ) -> Pending<'a, Response<Incoming>> {
        Box::pin(async move {
            let mut target = url.to_owned();
            let mut trusted = self.is_below_base(url);
            for _ in 0..=MAX_REDIRECTS {
                let response = self.connect_and_send(&method, &target, body.as_ref(), extra, trusted).await?;
                let redirects = match response.status() {
                    StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT => true,
                    StatusCode::MOVED_PERMANENTLY | StatusCode::FOUND | StatusCode::SEE_OTHER => method == Method::GET,
                    _ => false,
                };
                match response.headers().get(header::LOCATION).and_then(|to| to.to_str().ok()) {
                    Some(location) if redirects => {
                        let from = url::Url::parse(&target).map_err(|_| ClientError::Url(target.clone()))?;
                        let to = from.join(location).map_err(|_| ClientError::Url(location.to_owned()))?;
                        trusted &= from.host_str() == to.host_str() && from.scheme() == to.scheme();
                        target = to.into();
                    }
                    _ => return Ok(response),
                }
            }
            Err(ClientError::Decode { url: url.to_owned(), reason: format!("more than {MAX_REDIRECTS} redirects") })
        })
    }

    async fn connect_and_send(
        &self,
        method: &Method,
        url: &str,
        body: Option<&Bytes>,
        extra: &HeaderMap,
        trusted: bool,
    ) -> Result<Response<Incoming>, ClientError> {
        let deadline = Instant::now() + self.connect_retry_period;
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
        loop {
            let mut request =
                self.build(method.clone(), url, buffered(body.cloned().unwrap_or_default()), extra, trusted)?;
            let failure = match self.add_key(request.headers_mut(), trusted).await {
                Ok(()) => match self.inner.request(self.egress.authorize(request)).await {
                    Ok(response) => return Ok(response),
                    Err(err) if !err.is_connect() || TlsRejection::is_in(&err) => return Err(connect_error(url, &err)),
                    Err(err) => connect_error(url, &err),
                },
                Err(err) => err,
            };

            let pause = backoff.pause();
            if Instant::now() + pause >= deadline {
                return Err(failure);
            }
            tokio::time::sleep(pause).await;
        }
    }

    fn build(
        &self,
        method: Method,
        url: &str,
        body: RequestBody,
        extra: &HeaderMap,
        trusted: bool,
    ) -> Result<Request<RequestBody>, ClientError> {
        let invalid = || ClientError::Url(url.to_owned());
        let uri: Uri = url.parse().map_err(|_| invalid())?;
        if uri.host().is_none() {
            return Err(invalid());
        }
        let mut request = Request::new(body);
        (*request.method_mut(), *request.uri_mut()) = (method, uri);
        let headers = request.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(header::ACCEPT, HeaderValue::from_static("application/json"));
        headers.insert(header::USER_AGENT, HeaderValue::from_static(USER_AGENT));
        headers.extend(self.headers.clone());
        headers.extend(extra.clone());
        if let Some(authorization) = self.authorization.as_ref().filter(|_| trusted) {
            headers.insert(header::AUTHORIZATION, authorization.clone());
        }
        Ok(request)
    }

    async fn within_timeout<T>(
        &self,
        url: &str,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        match tokio::time::timeout(self.timeout, work).await {
            Ok(done) => done,
            Err(_) => Err(ClientError::Timeout { url: url.to_owned(), after: self.timeout }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_keeps_the_accents_of_a_name() {
        let (name, value) = ("flynn-author".to_owned(), "Zoë".to_owned());
        let client = Client::new("http://127.0.0.1").with_headers([(&name, &value)]);
        assert_eq!(client.headers[&name].as_bytes(), value.as_bytes());
    }

    #[test]
    fn no_id_leaves_its_segment() {
        for (id, segment) in [
            ("host1-5f2c6f0e", "host1-5f2c6f0e"),
            ("../host/update", "..%2Fhost%2Fupdate"),
            ("..", "%2E%2E"),
            ("a b?c#d%", "a%20b%3Fc%23d%25"),
            ("ü", "%C3%BC"),
        ] {
            assert_eq!(path_segment(id), segment);
        }
    }
}
