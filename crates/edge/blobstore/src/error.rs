//! Errors and their HTTP responses.

use std::io;

use axum::response::{IntoResponse, Response};
use flynn_http::{ClientError, Failure};
use flynn_types::error::ApiError;
use http::{StatusCode, header};
use uuid::Uuid;

use crate::backend::BackendError;
use crate::backend::volumes::PlacementError;
use crate::path::InvalidPath;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("there is no such file")]
    NotFound,
    #[error("this needs the key of the blob store")]
    Unauthorized,
    #[error("there is a file of that name already")]
    Exists,
    #[error("the file has {size} bytes, so nothing can be appended at {offset}")]
    Offset { size: i64, offset: i64 },
    #[error("Blobstore-Offset is not a valid offset: {0:?}")]
    InvalidOffset(String),
    #[error(transparent)]
    Path(#[from] InvalidPath),
    #[error(
        "the file is in the backend {0}, whose settings are unknown: give them to the blob store, as BACKEND_{upper}=...",
        upper = .0.to_uppercase()
    )]
    UnknownBackend(String),
    #[error("the file is in the backend {backend}, which cannot be used")]
    Unusable {
        backend: String,
        #[source]
        err: Box<BackendError>,
    },
    #[error("the bucket {bucket} of the backend {backend} is unavailable: {reason}")]
    Unavailable { backend: String, bucket: String, reason: String },
    #[error("the client aborted the upload")]
    Body(#[source] axum::Error),
    #[error("the client sent nothing for {0} s")]
    ClientTimeout(u64),
    #[error("hash or forward the data")]
    Task(#[source] io::Error),
    #[error("ask the database")]
    Database(#[from] sqlx::Error),
    #[error("use the content {object}")]
    Content {
        object: String,
        #[source]
        err: io::Error,
    },
    #[error("use the object {object} of the store")]
    Object {
        object: Uuid,
        #[source]
        err: object_store::Error,
    },
    #[error("the object {object} has {stored} bytes at the store, and {size} were sent")]
    ObjectSizeMismatch { object: Uuid, size: u64, stored: u64 },
    #[error(transparent)]
    Placement(#[from] PlacementError),
    #[error("use a volume of the host {host}")]
    Peer {
        host: String,
        #[source]
        source: ClientError,
    },
    #[error("the host {host} has {stored} bytes of a content, and {size} were sent")]
    Truncated { host: String, size: u64, stored: u64 },
    #[error("no host that is up has the content {object}")]
    Unreachable { object: Uuid },
    #[error("the content of {name} is not what was recorded")]
    Damaged { name: String },
    #[error("the new copy of {name} does not match what was written")]
    VerificationFailed { name: String },
    #[error("the file has changed meanwhile")]
    Changed,
    #[error("the file does not meet the request's precondition")]
    Precondition,
    #[error("the upload has taken longer than two days")]
    UploadExpired,
}

impl Error {
    fn status(&self) -> StatusCode {
        match self {
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Path(_) => StatusCode::BAD_REQUEST,
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::Precondition => StatusCode::PRECONDITION_FAILED,
            Self::Placement(PlacementError::Full { .. }) => StatusCode::INSUFFICIENT_STORAGE,
            Self::Placement(PlacementError::TooFewHosts { .. })
            | Self::Peer { .. }
            | Self::Truncated { .. }
            | Self::Unreachable { .. } => StatusCode::SERVICE_UNAVAILABLE,
            Self::Database(_) | Self::Content { .. } | Self::Object { .. } if self.is_transient() => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::Unavailable { .. } => StatusCode::SERVICE_UNAVAILABLE,
            // Includes wrong offsets and name conflicts, because existing clients expect 500 for them.
            Self::Exists
            | Self::Offset { .. }
            | Self::InvalidOffset(_)
            | Self::UnknownBackend(_)
            | Self::Unusable { .. }
            | Self::Body(_)
            | Self::ClientTimeout(_)
            | Self::Task(_)
            | Self::Database(_)
            | Self::Content { .. }
            | Self::Object { .. }
            | Self::ObjectSizeMismatch { .. }
            | Self::Damaged { .. }
            | Self::VerificationFailed { .. }
            | Self::Changed
            | Self::UploadExpired => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Whether the same request may succeed later without intervention.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Database(err) => is_transient_database_error(err),
            Self::Object { err, .. } => is_transient_store_error(err),
            Self::Unavailable { .. } => true,
            // Uploads wrap the store's error in an `io::Error`.
            Self::Content { err, .. } => {
                let inner = err.get_ref().and_then(|err| err.downcast_ref::<object_store::Error>());
                inner.is_some_and(is_transient_store_error)
            }
            _ => false,
        }
    }
}

/// Whether the server is unreachable, shutting down, failing over, or short of a resource other than disk space.
fn is_transient_database_error(err: &sqlx::Error) -> bool {
    match err {
        sqlx::Error::Io(_) | sqlx::Error::PoolTimedOut | sqlx::Error::PoolClosed | sqlx::Error::Protocol(_) => true,
        // PostgreSQL's manual, appendix A: connections, rollbacks, resources, intervention, locks, read-only
        // transactions.
        sqlx::Error::Database(err) => err.code().is_some_and(|code| {
            let classes = ["08", "40", "53", "57"];
            let full = code == "53100";
            !full && (classes.iter().any(|class| code.starts_with(class)) || code == "55P03" || code == "25006")
        }),
        _ => false,
    }
}

/// The client library has already retried for a minute. `Generic` means that the store did not respond; other errors
/// are refusals.
fn is_transient_store_error(err: &object_store::Error) -> bool {
    matches!(err, object_store::Error::Generic { .. })
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = self.status();
        if status.is_server_error() {
            let reason = flynn_types::error::with_causes(&self);
            tracing::warn!(reason, "request failed");
        }
        match status {
            StatusCode::NOT_FOUND => (status, "NotFound").into_response(),
            StatusCode::BAD_REQUEST => (status, "Bad Request").into_response(),
            StatusCode::INSUFFICIENT_STORAGE => (status, self.to_string()).into_response(),
            StatusCode::PRECONDITION_FAILED => (status, "Precondition Failed").into_response(),
            StatusCode::UNAUTHORIZED => {
                let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"blobstore\"")];
                (status, challenge, self.to_string()).into_response()
            }
            StatusCode::SERVICE_UNAVAILABLE => {
                let error = ApiError::unavailable(match &self {
                    Self::Unavailable { .. } => self.to_string(),
                    _ => "the blob store cannot do this now: try again".to_owned(),
                });
                ([(header::RETRY_AFTER, "1")], Failure(error)).into_response()
            }
            // Only the operator can fix these, so the response includes the cause.
            _ if matches!(self, Self::UnknownBackend(_) | Self::Unusable { .. }) => {
                Failure(ApiError::internal(flynn_types::error::with_causes(&self))).into_response()
            }
            _ => (status, "Internal Server Error").into_response(),
        }
    }
}
