//! Why requests fail.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use flynn_types::error::{ApiError, ErrorCode};
use http::{Method, Response, StatusCode};
use http_body_util::{BodyExt as _, LengthLimitError};
use hyper::body::Incoming;
use hyper_util::client::legacy;
use tokio::time::error::Elapsed;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("invalid URL {0:?}")]
    Url(String),
    #[error("connect to {url}: {reason}")]
    Connect { url: String, reason: String },
    #[error("no answer from {url} within {} s", after.as_secs())]
    Timeout { url: String, after: Duration },
    /// An error response from the server.
    #[error("{error}")]
    Status { status: u16, error: ApiError },
    #[error("unexpected answer from {url}: {reason}")]
    Decode { url: String, reason: String },
    #[error("connection to {url} broke: {reason}")]
    Broken { url: String, reason: String },
}

impl ClientError {
    /// Whether the same request may succeed later without intervention.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Connect { .. } | Self::Timeout { .. } | Self::Broken { .. } => true,
            Self::Status { error, .. } => error.retry,
            Self::Url(_) | Self::Decode { .. } => false,
        }
    }

    /// Whether an immediate retry is safe and may succeed: the server did nothing and requests a retry, or the response
    /// to a read-only request was cut off. In all other cases the request may have taken effect.
    pub(super) fn is_safe_to_retry(&self, method: &Method) -> bool {
        match self {
            Self::Status { status, error } => {
                error.retry && (*status == 503 || *method != Method::POST || error.code != ErrorCode::Unknown)
            }
            Self::Broken { .. } => method.is_safe(),
            _ => false,
        }
    }

    /// Status of the response, if there was one.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Status { status, .. } => Some(*status),
            _ => None,
        }
    }

    pub fn is_not_found(&self) -> bool {
        self.status() == Some(404)
    }
}

/// Returns the message of the innermost cause.
pub(super) fn reason(err: &(dyn Error + 'static)) -> String {
    match err.source() {
        Some(source) => reason(source),
        None if err.is::<Elapsed>() => "no answer".to_owned(),
        None => err.to_string(),
    }
}

pub(super) fn connect_error(url: &str, err: &legacy::Error) -> ClientError {
    let url = url.to_owned();
    let reason = reason(err);
    if err.is_connect() { ClientError::Connect { url, reason } } else { ClientError::Broken { url, reason } }
}

/// Returns a 2xx response unchanged, and converts any other into an error with the server's message.
pub(super) async fn error_for_status(
    response: Response<Incoming>,
    url: &str,
) -> Result<Response<Incoming>, ClientError> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let body = read(response, url, 1 << 20).await.unwrap_or_default();
    let error = serde_json::from_slice(&body).unwrap_or_else(|_| {
        let text = String::from_utf8_lossy(&body);
        let text = if text.trim().is_empty() { format!("{url} answered {status}") } else { text.trim().to_owned() };
        let code = if status == StatusCode::NOT_FOUND { ErrorCode::NotFound } else { ErrorCode::Unknown };
        // Such a response comes from a proxy or a server that is shutting down, so a retry may reach another instance.
        let is_transient = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        ApiError { retry: is_transient, ..ApiError::new(code, text) }
    });
    Err(ClientError::Status { status: status.as_u16(), error })
}

pub(super) async fn read(response: Response<Incoming>, url: &str, limit: usize) -> Result<Bytes, ClientError> {
    let collected = http_body_util::Limited::new(response.into_body(), limit).collect().await;
    let collected = collected.map_err(|err| {
        let url = url.to_owned();
        if err.is::<LengthLimitError>() {
            return ClientError::Decode { url, reason: format!("it has more than {limit} bytes") };
        }
        ClientError::Broken { url, reason: reason(&*err) }
    })?;
    Ok(collected.to_bytes())
}
