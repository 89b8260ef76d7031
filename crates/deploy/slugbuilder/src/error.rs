//! Why builds end without a slug.

use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;

use flynn_receiver_client::{FileError, ReceiverError};
use flynn_slugrunner::DeclaredError;

/// Why there is no slug.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error(transparent)]
    Receiver(#[from] ReceiverError),
    #[error("there is no code to build")]
    NoCode,
    #[error("nobody waits for this build any more")]
    Abandoned,
    #[error("run {name}")]
    Start {
        name: String,
        #[source]
        err: io::Error,
    },
    #[error("{name} ended with {status}")]
    Failed { name: String, status: ExitStatus },
    #[error(transparent)]
    File(#[from] FileError),
    /// What was looked for has been said.
    #[error("no buildpack knows this code")]
    Unrecognised,
    #[error("{url:?} is no buildpack: {reason}")]
    NoBuildpack { url: String, reason: &'static str },
    #[error("the buildpack {name} says that this code is not for it")]
    Refused { name: String },
    #[error(transparent)]
    Declared(#[from] DeclaredError),
    /// With a line that says nothing.
    #[error("no line of the Procfile is of the form `type: command`, such as {0}")]
    Procfile(String),
    #[error("cannot read {}", path.display())]
    NotText {
        path: PathBuf,
        #[source]
        err: flynn_text::NotText,
    },
}

impl BuildError {
    /// What the job ends with: the status of the step that failed, as people's scripts may tell by it what happened.
    pub fn exit_status(&self) -> u8 {
        match self {
            Self::Failed { status, .. } => status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1),
            _ => 1,
        }
    }
}
