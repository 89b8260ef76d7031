//! A minimal discoverd client.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use flynn_types::discoverd::ServiceConfig;
use flynn_types::error::{ApiError, ErrorCode};
use hyper::Method;

use super::http::{self, Request, Response, Url};

/// Longest time for one request.
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_REDIRECTS: usize = 10;
/// In bytes. The responses are short.
const MAX_BODY: usize = 64 * 1024;
/// Used if no address is configured.
const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:1111";

/// The servers' base URLs.
pub(super) fn endpoints(urls: &[String]) -> Result<Vec<Url>, String> {
    if urls.is_empty() {
        return Ok(vec![Url::parse(DEFAULT_ENDPOINT)?]);
    }
    urls.iter().map(|url| Url::parse(url).map_err(|err| format!("discoverd's address: {err}"))).collect()
}

#[derive(Debug)]
pub(super) struct Discoverd {
    endpoints: Vec<Url>,
    /// Index of the endpoint that succeeded last, which is tried first.
    preferred: Cell<usize>,
}

impl Discoverd {
    pub(super) fn new(endpoints: Vec<Url>) -> Self {
        Self { endpoints, preferred: Cell::new(0) }
    }

    /// Creates the service unless it exists.
    pub(super) async fn create(&self, service: &str) -> Result<(), String> {
        self.send(Method::PUT, &format!("/services/{service}"), json(&ServiceConfig::default())).await
    }

    /// Registers an instance. Repeating the call is the heartbeat.
    pub(super) async fn register(
        &self,
        service: &str,
        instance: &flynn_types::discoverd::Instance,
    ) -> Result<(), String> {
        self.send(Method::PUT, &format!("/services/{service}/instances/{}", instance.id), json(instance)).await
    }

    pub(super) async fn unregister(&self, service: &str, id: &str) -> Result<(), String> {
        self.send(Method::DELETE, &format!("/services/{service}/instances/{id}"), Bytes::new()).await
    }

    /// Tries the endpoints in turn until one succeeds or returns a permanent error.
    async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<(), String> {
        let count = self.endpoints.len();
        let first = self.preferred.get();
        let mut errors = Vec::new();
        for index in (0..count).map(|step| (first + step) % count) {
            let Some(endpoint) = self.endpoints.get(index) else { continue };
            let sending = send_following_redirects(method.clone(), endpoint.join(path), body.clone());
            let outcome = match tokio::time::timeout(TIMEOUT, sending).await {
                Ok(Ok(response)) => check_response(&response),
                Ok(Err(err)) => Err((err, true)),
                Err(_) => Err((format!("no answer within {} s", TIMEOUT.as_secs()), true)),
            };
            match outcome {
                Ok(()) => {
                    self.preferred.set(index);
                    return Ok(());
                }
                Err((err, retryable)) => {
                    errors.push(format!("{}: {err}", endpoint.authority));
                    if !retryable {
                        break;
                    }
                }
            }
        }
        Err(errors.join(", "))
    }
}

fn json(value: &impl serde::Serialize) -> Bytes {
    serde_json::to_vec(value).unwrap_or_default().into()
}

async fn send_following_redirects(method: Method, mut url: Url, body: Bytes) -> Result<Response, String> {
    for _ in 0..=MAX_REDIRECTS {
        let request = Request { method: method.clone(), body: Some(body.clone()), ..Request::get(&url) };
        let response = http::send(request, MAX_BODY).await?;
        match &response.location {
            Some(location) if response.is_redirect() => url = Url::parse(location)?,
            _ => return Ok(response),
        }
    }
    Err(format!("more than {MAX_REDIRECTS} redirects"))
}

/// On failure, returns the error's text and whether to try another endpoint.
fn check_response(response: &Response) -> Result<(), (String, bool)> {
    match response.status {
        200..=299 => Ok(()),
        404 if !response.json => Ok(()), // existing clients treat this as success
        status => match serde_json::from_slice::<ApiError>(&response.body) {
            Ok(err) if err.code == ErrorCode::ObjectExists => Ok(()),
            Ok(err) => Err((err.message, err.retry)),
            Err(_) => Err((format!("status {status}"), true)),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_classified_by_their_code() {
        let classify = |status, body: &str| {
            check_response(&Response { status, json: !body.is_empty(), location: None, body: body.into() })
                .map_err(|(_, retryable)| retryable)
        };
        for (name, actual, expected) in [
            ("success", classify(200, ""), Ok(())),
            ("the service is there", classify(409, r#"{"code":"object_exists","message":"x"}"#), Ok(())),
            ("nobody to withdraw", classify(404, ""), Ok(())),
            ("no leader yet", classify(503, r#"{"code":"service_unavailable","message":"x","retry":true}"#), Err(true)),
            ("our mistake", classify(400, r#"{"code":"validation_error","message":"x"}"#), Err(false)),
            ("no API", classify(502, "<html>"), Err(true)),
        ] {
            assert_eq!(actual, expected, "{name}");
        }
    }

    #[test]
    fn the_default_endpoint_is_localhost() {
        assert_eq!(endpoints(&[]).unwrap()[0].address, "127.0.0.1:1111".parse().unwrap());
    }
}
