//! Restore errors.

use flynn_http::ClientError;
use flynn_types::error::ErrorCode;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A message for the operator.
    #[error("{0}")]
    Message(String),
    #[error("{operation}")]
    Failed {
        /// The operation that failed.
        operation: String,
        #[source]
        err: Box<dyn std::error::Error + Send + Sync>,
    },
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Adds the failed operation to an error.
pub(crate) trait ResultExt<T> {
    fn with_context(self, operation: impl FnOnce() -> String) -> Result<T>;
}

impl<T, E: Into<Box<dyn std::error::Error + Send + Sync>>> ResultExt<T> for Result<T, E> {
    fn with_context(self, operation: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|err| Error::Failed { operation: operation(), err: err.into() })
    }
}

pub(crate) fn failure(text: impl Into<String>) -> Error {
    Error::Message(text.into())
}

pub(crate) fn has_code(err: &ClientError, code: ErrorCode) -> bool {
    matches!(err, ClientError::Status { error, .. } if error.code == code)
}
