//! The errors of a peer's server.

use std::io;

use flynn_types::error::{ApiError, with_causes};

use crate::Position;

pub(crate) type Result<T, E = MariaDbError> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum MariaDbError {
    #[error("cannot use the volume")]
    Volume(#[from] io::Error),
    #[error("cannot {action}: {message}")]
    Program { action: &'static str, message: String },
    #[error("the server exited during startup: see its log")]
    Exited,
    #[error("a statement failed")]
    Sql(#[from] sqlx::Error),
    #[error("the server answered {0:?} instead of a number")]
    NotANumber(String),
    #[error("the volume has lost its database: replace the volume, or restore a backup")]
    DataLost,
    #[error("cannot be the primary: the log ends at {own}, but the cluster needs {needed}")]
    Behind { own: Position, needed: String },
    #[error("the cluster state names no valid upstream")]
    NoUpstream,
    #[error("cannot apply the relay log: {0}")]
    RelayLog(String),
    #[error("cannot download a copy from the upstream")]
    Download(#[from] flynn_http::ClientError),
    #[error("this peer is not a writable primary")]
    NotWritable,
}

impl From<MariaDbError> for ApiError {
    fn from(err: MariaDbError) -> Self {
        Self::unavailable(with_causes(&err))
    }
}
