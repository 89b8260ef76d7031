//! HTTP transport to the certificate authority. Limits time and size, and records `Retry-After`.

use std::pin::Pin;
use std::str::FromStr as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use flynn_http::Client;
use http::{HeaderMap, Request, header};
use http_body_util::{BodyExt as _, Full};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Chains have a few thousand bytes.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// An HTTP client for one certificate authority. Clones share their connections.
#[derive(Clone, Debug)]
pub(crate) struct Transport {
    client: Client,
    /// `Retry-After` of the last error response.
    retry_after: Arc<Mutex<Option<Duration>>>,
}

impl Transport {
    pub(crate) fn new(directory: &str, roots: Option<&[CertificateDer<'static>]>) -> Self {
        let client = match roots {
            Some(roots) => Client::with_roots(directory, roots.iter().cloned()),
            None => Client::new(directory),
        };
        Self { client: client.with_timeout(TIMEOUT), retry_after: Arc::default() }
    }

    /// Returns a transport that shares the connections but tracks `Retry-After` separately.
    pub(crate) fn for_order(&self) -> Self {
        Self { client: self.client.clone(), retry_after: Arc::default() }
    }

    /// Returns `Retry-After` of the last error response.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        *self.retry_after.lock()
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let this = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let request = Request::from_parts(head, body.to_bytes());
            let response =
                this.client.send_as_is(request, MAX_RESPONSE_BYTES).await.map_err(|err| Error::Other(Box::new(err)))?;
            if response.status().is_client_error() || response.status().is_server_error() {
                let requested = retry_after(response.headers(), SystemTime::now());
                *this.retry_after.lock() = requested;
            }
            Ok(BytesResponse::from(response.map(Full::new)))
        })
    }
}

/// Seconds, or a date (RFC 9110 section 10.2.3).
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let value = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = u64::from_str(value) {
        return Some(Duration::from_secs(seconds));
    }
    let date = chrono::DateTime::parse_from_rfc2822(value).ok()?;
    SystemTime::from(date).duration_since(now).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(784_111_717);
        for (value, delay) in [
            ("120", Some(120)),
            ("Sun, 06 Nov 1994 08:49:37 GMT", Some(60)),
            ("Sun, 06 Nov 1994 08:00:00 GMT", None),
            ("soon", None),
            ("-1", None),
        ] {
            let headers = HeaderMap::from_iter([(header::RETRY_AFTER, value.parse().unwrap())]);
            assert_eq!(retry_after(&headers, now), delay.map(Duration::from_secs), "{value}");
        }
        assert_eq!(retry_after(&HeaderMap::new(), now), None);
    }
}
