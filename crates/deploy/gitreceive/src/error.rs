//! Errors of a build or of its deployment.

use flynn_controller_client::ClientError;
use flynn_next_release::process_type_checks::WebTypeRemoved;

use crate::build::choose_builder::DockerfileError;
use crate::build::source_scan::ScanError;
use crate::build::stack_images::UnknownStack;
use crate::build::stack_parts::UnknownPart;
use crate::deploy::rollout::DeployError;
use crate::git::export_commit::SourceError;
use crate::one_off_job::JobError;

/// Why nothing was deployed.
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    #[error("there is no app {0:?}")]
    UnknownApp(String),
    #[error("{0} is part of the cluster, and takes no pushed code: flynn-host update replaces its programs")]
    Component(String),
    #[error(transparent)]
    Stack(#[from] UnknownStack),
    #[error(transparent)]
    Part(#[from] UnknownPart),
    #[error("cannot download {what}: {reason}")]
    Download { what: String, reason: String },
    #[error("cannot {operation}")]
    Controller { operation: &'static str, source: ClientError },
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("fetching the code took more than ten minutes")]
    SlowFetch,
    #[error(transparent)]
    Scan(#[from] ScanError),
    #[error(transparent)]
    Container(#[from] DockerfileError),
    #[error("the folder to build has no file {}", .0.display())]
    MissingDockerfile(std::path::PathBuf),
    #[error("cannot store the image")]
    Store(#[source] ClientError),
    #[error("cannot listen for the build")]
    Listen(#[source] std::io::Error),
    #[error("the build did not finish")]
    Job(#[source] JobError),
    #[error("the build failed with exit status {0}")]
    Build(i32),
    #[error("the build ended without a result")]
    NoResult,
    #[error("the build was stopped: the client disconnected, or somebody cancelled it")]
    Cancelled,
    #[error(
        "the build or its release command was stopped at the team's time limit of {0} min, and the app keeps its release: \
         an administrator can raise it with `flynn team quota TEAM build-minutes=MINUTES`"
    )]
    TimeLimit(u64),
    #[error("a later push has overtaken this one, so this code is not deployed")]
    Overtaken,
    #[error(
        "a restore of the app has stopped this push: if you still want this code, push again when the restore has ended"
    )]
    StoppedByRestore,
    #[error("the release command failed with exit status {0}: the app is unchanged")]
    ReleasePhase(i32),
    #[error(transparent)]
    WebTypeRemoved(#[from] WebTypeRemoved),
    #[error(transparent)]
    Deploy(#[from] DeployError),
}

pub(crate) fn controller_error(operation: &'static str) -> impl FnOnce(ClientError) -> ReceiveError {
    move |source| ReceiveError::Controller { operation, source }
}
