//! Errors of builds and their steps.

use std::io;
use std::process::ExitStatus;

use flynn_http::ClientError;
use flynn_receiver_client::{FileError, ReceiverError};

use crate::SyntaxError;

/// Why a build failed.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error(transparent)]
    Receiver(#[from] ReceiverError),
    #[error("the build was cancelled")]
    Cancelled,
    #[error("the build thread failed")]
    Thread(#[source] io::Error),
    #[error(transparent)]
    SyntaxError(#[from] SyntaxError),
    #[error("{0}")]
    IgnoreRules(String),
    #[error("line {line} of the Dockerfile")]
    Step {
        line: usize,
        #[source]
        err: StepError,
    },
    #[error(transparent)]
    File(#[from] FileError),
}

/// Why an instruction failed.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    #[error("{0}")]
    Invalid(String),
    #[error("the command ended with {0}")]
    Failed(ExitStatus),
    #[error("fetch {url}")]
    Fetch {
        url: String,
        #[source]
        err: Box<ClientError>,
    },
    #[error("run {program}")]
    Start {
        program: String,
        #[source]
        err: io::Error,
    },
    #[error(transparent)]
    Receiver(#[from] ReceiverError),
    #[error(transparent)]
    File(#[from] FileError),
}

impl From<String> for StepError {
    fn from(reason: String) -> Self {
        Self::Invalid(reason)
    }
}

impl BuildError {
    /// Returns the job's exit status. It is the failed command's, which users' scripts may check.
    pub fn exit_status(&self) -> u8 {
        match self {
            Self::Step { err: StepError::Failed(status), .. } => {
                status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
            }
            _ => 1,
        }
    }
}
