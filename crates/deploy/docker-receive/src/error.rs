//! Errors and their HTTP responses.

use axum::response::{IntoResponse, Response};
use flynn_blobstore_client::PutError;
use flynn_http::{ClientError, Failure};
use flynn_layer::{LayerError, UnknownUser};
use flynn_oci::{Digest, InvalidReference};
use flynn_types::error::{ApiError, with_causes};
use http::StatusCode;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// Go's client expects an empty body.
    #[error("the controller does not accept these credentials")]
    Unauthorized,
    #[error(transparent)]
    Layer(#[from] LayerError),
    #[error("SHA256 mismatch: the layer is {found}, not {expected}")]
    Mismatch { expected: String, found: Digest },
    #[error("the image has layer {0}, which was not sent")]
    Missing(String),
    #[error(transparent)]
    User(#[from] UnknownUser),
    #[error(transparent)]
    Reference(#[from] InvalidReference),
    #[error(transparent)]
    Image(#[from] flynn_oci::Error),
    #[error("store the image")]
    Put(#[from] PutError),
    #[error("{what}")]
    Request {
        what: &'static str,
        #[source]
        err: ClientError,
    },
    #[error("{what} in the blob store is invalid")]
    Corrupt {
        what: String,
        #[source]
        err: serde_json::Error,
    },
    #[error("write the layer to a temporary file")]
    Disk(#[source] std::io::Error),
    #[error("the server is shutting down")]
    ShuttingDown,
}

impl Error {
    pub(crate) fn request(what: &'static str) -> impl FnOnce(ClientError) -> Self {
        move |err| Self::Request { what, err }
    }

    fn failure(&self) -> ApiError {
        let text = with_causes(self);
        match self {
            Self::Layer(err) if err.is_invalid_input() => ApiError::validation("", &text),
            Self::Image(flynn_oci::Error::Registry { .. }) => ApiError::unavailable(text),
            // Only builds pull images.
            Self::Image(flynn_oci::Error::Refused { registry, .. }) => {
                let hint = format!("{text}: `flynn docker set-login {registry} USER` gives one to the app's builds");
                ApiError::validation("", &hint)
            }
            Self::Mismatch { .. } | Self::Missing(_) | Self::User(_) | Self::Reference(_) | Self::Image(_) => {
                ApiError::validation("", &text)
            }
            Self::Put(PutError::Request(err)) | Self::Request { err, .. } if err.is_retryable() => {
                ApiError::unavailable(text)
            }
            Self::ShuttingDown => ApiError::unavailable(text),
            Self::Unauthorized
            | Self::Layer(_)
            | Self::Put(_)
            | Self::Request { .. }
            | Self::Corrupt { .. }
            | Self::Disk(_) => ApiError::internal(text),
        }
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        match self {
            Self::Unauthorized => StatusCode::UNAUTHORIZED.into_response(),
            other => Failure(other.failure()).into_response(),
        }
    }
}
