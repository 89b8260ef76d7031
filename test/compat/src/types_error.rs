//! Released items of `flynn_types::error`.

use crate::has_type;
use flynn_types::error::{ApiError, ErrorCode, with_causes};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt::{Debug, Display};
use std::hash::Hash;

fn error_code_variants(this: ErrorCode) {
    match this {
        ErrorCode::Other(first) => has_type::<String>(first),
        ErrorCode::NotFound
        | ErrorCode::ObjectNotFound
        | ErrorCode::ObjectExists
        | ErrorCode::Conflict
        | ErrorCode::Validation
        | ErrorCode::Syntax
        | ErrorCode::BodyTooBig
        | ErrorCode::Unauthorized
        | ErrorCode::Forbidden
        | ErrorCode::PreconditionFailed
        | ErrorCode::RateLimited
        | ErrorCode::ServiceUnavailable
        | ErrorCode::Unknown => {}
    }
}
fn error_code_as_str(this: &ErrorCode) {
    let _: &str = ErrorCode::as_str(this);
}
fn error_code_status(this: &ErrorCode) -> u16 {
    ErrorCode::status(this)
}
implements!(ErrorCode: Send + Sync + Clone + Debug + PartialEq + Eq + Hash + Serialize + DeserializeOwned);

fields!(ApiError:
    code: ErrorCode, message: String, detail: Option<Value>, retry: bool
);
fn api_error_new(code: ErrorCode, message: impl Into<String>) -> ApiError {
    ApiError::new(code, message)
}
fn api_error_object_not_found(message: impl Into<String>) -> ApiError {
    ApiError::object_not_found(message)
}
fn api_error_conflict(message: impl Into<String>) -> ApiError {
    ApiError::conflict(message)
}
fn api_error_validation(field: &str, text: &str) -> ApiError {
    ApiError::validation(field, text)
}
fn api_error_syntax() -> ApiError {
    ApiError::syntax()
}
fn api_error_unavailable(message: impl Into<String>) -> ApiError {
    ApiError::unavailable(message)
}
fn api_error_internal(message: impl Into<String>) -> ApiError {
    ApiError::internal(message)
}
fn api_error_retryable(this: ApiError) -> ApiError {
    ApiError::retryable(this)
}
fn api_error_with_detail(this: ApiError, detail: Value) -> ApiError {
    ApiError::with_detail(this, detail)
}
fn api_error_status(this: &ApiError) -> u16 {
    ApiError::status(this)
}
implements!(ApiError: Send + Sync + Clone + Debug + PartialEq + Serialize + DeserializeOwned + std::error::Error + Display);

fn call_with_causes(err: &dyn std::error::Error) -> String {
    with_causes(err)
}
