//! Reads a file of environment variables: a `.env` file, or a JSON object.
//!
//! Programs disagree about the escapes in `.env` files, so only JSON carries every value from one of them to another.

use std::collections::BTreeMap;

use crate::dotenv::{self, SyntaxError};

/// Returns the names and values.
///
/// # Errors
/// Fails at the first invalid line.
pub fn parse(text: &str) -> Result<Vec<(String, String)>, SyntaxError> {
    if !text.trim_start().starts_with('{') {
        return dotenv::parse(text);
    }

    // The message of the JSON parser may quote a value.
    let reason = "expected a JSON object whose values are strings";
    let variables: BTreeMap<String, String> =
        serde_json::from_str(text).map_err(|err| SyntaxError { line: err.line(), reason })?;
    Ok(variables.into_iter().collect())
}
