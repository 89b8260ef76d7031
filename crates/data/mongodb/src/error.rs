//! The errors of a peer's server.

use std::io;

use flynn_types::error::{ApiError, with_causes};

pub(crate) type Result<T, E = MongoError> = std::result::Result<T, E>;

/// The server's numbers for the refusals that a peer expects.
pub(crate) mod code {
    pub(crate) const AUTHENTICATION_FAILED: i64 = 18;
    pub(crate) const NOT_A_MEMBER: i64 = 93;
    pub(crate) const NOT_INITIATED: i64 = 94;
    pub(crate) const ROLE_NOT_FOUND: i64 = 31;
    pub(crate) const ROLE_EXISTS: i64 = 51002;
    pub(crate) const TIME_LIMIT_EXCEEDED: i64 = 50;
    pub(crate) const USER_NOT_FOUND: i64 = 11;
}

#[derive(Debug, thiserror::Error)]
pub enum MongoError {
    #[error("cannot use the volume")]
    Volume(#[from] io::Error),
    #[error("cannot start mongod")]
    Spawn(#[source] io::Error),
    #[error("the server exited during startup: see its log")]
    Exited,
    #[error("cannot talk to the server")]
    Connection(#[source] io::Error),
    #[error("cannot understand the server")]
    Bson(#[from] bson::error::Error),
    #[error("the server refused {command}: {message}")]
    Refused { command: String, code: i64, message: String },
    #[error("cannot dump the database: {0}")]
    Dump(String),
    #[error("this peer is not a writable primary")]
    NotPrimary,
}

impl From<MongoError> for ApiError {
    fn from(err: MongoError) -> Self {
        Self::unavailable(with_causes(&err))
    }
}

/// Turns one kind of refusal into `None`.
pub(crate) fn tolerate<T>(expected: i64, result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(MongoError::Refused { code, .. }) if code == expected => Ok(None),
        result => result.map(Some),
    }
}
