//! Why there is no image.

use std::io;
use std::process::ExitStatus;

use flynn_http::ClientError;
use flynn_receiver_client::{FileError, ReceiverError};

use crate::Mistake;

/// Why a build ends without an image.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error(transparent)]
    Receiver(#[from] ReceiverError),
    #[error("nobody waits for this build any more")]
    Abandoned,
    #[error(transparent)]
    Mistake(#[from] Mistake),
    #[error("{0}")]
    Ignored(String),
    #[error("line {line} of the Dockerfile")]
    Step {
        line: usize,
        #[source]
        err: StepError,
    },
    #[error(transparent)]
    File(#[from] FileError),
}

/// Why an instruction is not carried out.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    #[error("{0}")]
    Wrong(String),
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
        Self::Wrong(reason)
    }
}

impl BuildError {
    /// What the job ends with: the status of the command that failed, as people's scripts may tell by it what happened.
    pub fn exit_status(&self) -> u8 {
        match self {
            Self::Step { err: StepError::Failed(status), .. } => {
                status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
            }
            _ => 1,
        }
    }
}
