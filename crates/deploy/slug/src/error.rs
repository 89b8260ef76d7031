//! Errors of slug builds.

use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;

use flynn_receiver_client::{FileError, ReceiverError};
use flynn_types::parts::Parts;

use crate::procfile::ProcessConfigError;

/// Why a build failed.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error(transparent)]
    Receiver(#[from] ReceiverError),
    #[error("there is no code to build")]
    NoCode,
    #[error("the build was cancelled")]
    Cancelled,
    /// This is no failure for the user: the receiver repeats the build with these parts of the stack.
    #[error("the build needs parts of the stack that its job lacks")]
    NeedsParts(Parts),
    #[error("the build thread failed")]
    Thread(#[source] io::Error),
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
    /// The expected files have already been printed.
    #[error("no buildpack detects this app")]
    NotDetected,
    #[error("{url:?} is not a buildpack: {reason}")]
    InvalidBuildpack { url: String, reason: &'static str },
    #[error("the buildpack {name} does not detect this app")]
    DetectFailed { name: String },
    #[error(transparent)]
    ProcessConfig(#[from] ProcessConfigError),
    /// Holds the first invalid line.
    #[error("no line of the Procfile is of the form `type: command`, such as {0}")]
    Procfile(String),
    #[error("{0} is larger than the limit of 1 MiB")]
    TooLarge(&'static str),
    #[error("cannot apply .slugignore: it must be a file of the code")]
    Slugignore,
    #[error("cannot read {}", path.display())]
    NotText {
        path: PathBuf,
        #[source]
        err: flynn_text::NotText,
    },
}

impl BuildError {
    /// Returns the job's exit status. It is the failed step's, which users' scripts may check.
    pub fn exit_status(&self) -> u8 {
        match self {
            Self::Failed { status, .. } => status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1),
            _ => 1,
        }
    }
}
