//! The reasons for refusing settings.

use crate::credentials::TokenError;

/// Why settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("AUTH_KEY is not set: the controller needs at least one API key")]
    NoKey,
    #[error("ACCESS_TOKEN_KEY is not a valid public key")]
    TokenKey(#[source] TokenError),
    #[error("ACCESS_TOKEN_MAX_VALIDITY is {0:?}, it must be a number of seconds")]
    MaxValidity(String),
    #[error("NAME_SEED is {0:?}, it must be 20 hexadecimal digits")]
    NameSeed(String),
    #[error("{name} is {text:?}, it must be ports separated by commas")]
    Port { name: &'static str, text: String },
    #[error("{name} is {text:?}, it must be a positive number")]
    Limit { name: &'static str, text: String },
    #[error("{name} is {text:?}, it must be {expected}")]
    Invalid { name: &'static str, text: String, expected: &'static str },
}
