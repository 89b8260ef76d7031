//! Request errors and their HTTP responses.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use flynn_http::Failure;
use flynn_types::error::{ApiError, ErrorCode};

use crate::draft;

pub type Result<T, E = Error> = std::result::Result<T, E>;

const NO_ACCESS: &str = "the caller has no access to the object";

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// 404 without a body: existing clients take that, and nothing else, for an object that does not exist.
    #[error("not found")]
    NotFound,
    /// The object exists, but the caller may not know that. Only the audit log tells this from `NotFound`.
    #[error("not found")]
    Concealed,
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("the database failed")]
    Database(#[from] sqlx::Error),
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::Api(failure.0)
    }
}

/// The streams of backups fail with a sentence for the user.
impl From<std::io::Error> for Error {
    fn from(err: std::io::Error) -> Self {
        ApiError::conflict(err.to_string()).into()
    }
}

impl From<Error> for std::io::Error {
    fn from(err: Error) -> Self {
        Self::other(err.message())
    }
}

/// The worker has no client to answer, so it retries every failed query alike.
impl From<Error> for sqlx::Error {
    fn from(err: Error) -> Self {
        match err {
            Error::Database(err) => err,
            Error::NotFound | Error::Concealed => Self::RowNotFound,
            Error::Api(err) => Self::Decode(err.into()),
        }
    }
}

/// Returns a 400 error for a field.
pub fn invalid(field: &str, text: impl AsRef<str>) -> Error {
    ApiError::validation(field, text.as_ref()).into()
}

/// Returns a 403 error.
pub fn forbidden(text: &str) -> Error {
    ApiError::new(ErrorCode::Forbidden, text).into()
}

impl Error {
    /// Returns the reason, without the API's code.
    pub fn message(self) -> String {
        self.into_api_error().map_or_else(|| "not found".to_owned(), |error| error.message)
    }

    /// Adds the name of the object to a 404, for one that the request's path does not name.
    pub fn naming(self, kind: &str, name: &str) -> Self {
        match self {
            Self::Concealed => draft::refuse(NO_ACCESS),
            Self::NotFound => {}
            other => return other,
        }
        ApiError::object_not_found(format!("there is no {kind} {name}, or you have no access to it")).into()
    }

    /// Returns the response body, or `None` for a 404 without one.
    pub fn into_api_error(self) -> Option<ApiError> {
        match self {
            Self::NotFound | Self::Concealed => None,
            Self::Api(error) => Some(error),
            Self::Database(sqlx::Error::RowNotFound) => None,
            Self::Database(error) => Some(from_database_error(&error)),
        }
    }

    /// Whether the database refused because of the constraint or index of this name.
    pub fn is_constraint(&self, name: &str) -> bool {
        matches!(self, Self::Database(sqlx::Error::Database(err)) if err.constraint() == Some(name))
    }
}

/// Maps invalid input to 4xx, and only transient failures to a retryable 503.
fn from_database_error(error: &sqlx::Error) -> ApiError {
    let sqlx::Error::Database(database) = error else {
        return match error {
            sqlx::Error::Io(_)
            | sqlx::Error::Protocol(_)
            | sqlx::Error::PoolTimedOut
            | sqlx::Error::PoolClosed
            | sqlx::Error::WorkerCrashed => ApiError::unavailable(format!("the database cannot be reached: {error}")),
            other => ApiError::internal(format!("invalid response from the database: {other}")),
        };
    };
    let code = database.code().unwrap_or_default();
    let message = database.message();
    match &*code {
        "23505" => ApiError::new(ErrorCode::ObjectExists, message),
        "23502" | "23503" | "23514" | "22001" | "22003" | "22007" | "22021" | "22023" | "22P02" | "22P05" | "54000"
        | "P0001" => ApiError::validation("", message),
        // Needs an operator, but the request is valid and succeeds once there is space.
        "53100" => ApiError::unavailable(format!("the database's disk is full: {message}")),
        // Serialization failures, read-only after a failover, a lock or a statement that took too long.
        "40001" | "40P01" | "25006" | "25P03" | "55P03" | "57014" => {
            ApiError::unavailable(format!("the database is not ready: {message}"))
        }
        // The connection is older than a schema change (`SchemaChange`).
        "0A000" if message.contains("cached plan") => ApiError::unavailable("the database's schema has just changed"),
        // The server is out of resources, is shutting down or starting, or has an I/O error.
        code if ["53", "57P", "58"].iter().any(|class| code.starts_with(class)) => {
            ApiError::unavailable(format!("the database is not ready: {message}"))
        }
        code if code.starts_with("08") => ApiError::unavailable(format!("the database's connection broke: {message}")),
        code => ApiError::internal(format!("the database failed with {code}: {message}")),
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        match &self {
            Self::Database(err) => tracing::debug!(%err, "the database refused"),
            Self::Concealed => draft::refuse(NO_ACCESS),
            Self::Api(err) if matches!(err.status(), 401 | 403) => draft::refuse(&err.message),
            Self::Api(_) | Self::NotFound => {}
        }
        match self.into_api_error() {
            Some(error) => Failure(error).into_response(),
            None => StatusCode::NOT_FOUND.into_response(),
        }
    }
}
