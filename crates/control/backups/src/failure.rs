//! The error of a backup.

use flynn_store::Error;
use flynn_types::error::ApiError;

pub(crate) fn failure(text: impl Into<String>) -> Error {
    ApiError::conflict(text).into()
}
