//! What git runs when it has received a push, before anything changes (`pre-receive`, see githooks(5)): builds and deploys,
//! and has the push refused when that fails.

use std::collections::BTreeMap;
use std::io::Read as _;

use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::config::Config;
use crate::error::ReceiveError;
use crate::git::archive::{GitLocation, SourceError};
use crate::git::ref_updates::{self, Decision, Refusal, Update};
use crate::git::{self, GitError};
use crate::output::Output;
use crate::pipeline::receive;
use crate::source::Delivery;

/// Variable of the hook: id of the app that is pushed to.
pub(crate) const APP: &str = "FLYNN_PUSH_APP";
/// Variable of the hook: a socket whose connection ends when whoever pushes has left.
pub(crate) const LIFELINE: &str = "FLYNN_PUSH_LIFELINE";
/// Variable of the hook: why the push is refused in any case.
pub(crate) const REFUSAL: &str = "FLYNN_PUSH_REFUSAL";

/// Why a push is refused.
#[derive(Debug, thiserror::Error)]
pub enum HookError {
    #[error("{0}")]
    Refused(String),
    #[error("this program is run by git, for a push")]
    NoPush,
    #[error("read what is pushed")]
    Input(#[source] std::io::Error),
    #[error("reach the receiver of the push")]
    Lifeline(#[source] std::io::Error),
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Receive(#[from] ReceiveError),
}

impl From<Refusal> for HookError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.to_string())
    }
}

/// Deploys the push that git tells of at the standard input.
pub async fn pre_receive(
    config: &Config,
    vars: &dyn Fn(&str) -> Option<String>,
    out: &Output,
) -> Result<(), HookError> {
    if let Some(refusal) = vars(REFUSAL) {
        return Err(HookError::Refused(refusal));
    }
    let (app, lifeline) = vars(APP).zip(vars(LIFELINE)).ok_or(HookError::NoPush)?;
    let mut lines = String::new();
    std::io::stdin().read_to_string(&mut lines).map_err(HookError::Input)?;
    let known = config.controller.app(&app).await;
    let known = known.map_err(|source| ReceiveError::Controller { what: "find the app", source })?;
    let branch = known.as_ref().and_then(|app| app.meta.get(ref_updates::BRANCH));
    let updates = ref_updates::read(&lines);
    let decision = ref_updates::decide(&updates, branch.map(String::as_str))?;
    check(&updates).await?;
    let Decision::Deploy { branch, commit, stored } = decision else { return Ok(()) };
    if !stored.is_empty() {
        out.say(&format!("-----> Deploying {branch}; {} is stored only", stored.join(", ")));
    }

    let left = CancellationToken::new();
    let connection = UnixStream::connect(lifeline).await.map_err(HookError::Lifeline)?;
    let _watching = AbortOnDropHandle::new(tokio::spawn(watch(connection, left.clone())));
    let folder = tempfile::tempdir().map_err(HookError::Input)?;
    let delivery = Delivery::of_commit(config, &app, &commit, &GitLocation::in_hook(vars), folder.path()).await?;
    Ok(receive(config, &delivery, out, &left).await?)
}

/// Refuses now what git would refuse when the new code runs.
async fn check(updates: &[Update]) -> Result<(), HookError> {
    let pairs = |text: String| {
        let pairs = text.lines().filter_map(|line| line.split_once(' ')).map(|(a, b)| (a.to_owned(), b.to_owned()));
        pairs.collect::<BTreeMap<_, _>>()
    };
    let failed = SourceError::Git;
    let known = git::output_in_hook(&["for-each-ref", "--format=%(refname) %(objectname)"]).await.map_err(failed)?;
    let kinds = ["cat-file", "--batch-check=%(objectname) %(objecttype)"];
    let kinds = git::output_of_input_in_hook(&kinds, &ref_updates::heads(updates)).await.map_err(failed)?;
    ref_updates::check(updates, &pairs(known), &pairs(kinds))?;
    let tried = git::output_of_input_in_hook(&["update-ref", "--stdin"], &ref_updates::rehearsal(updates)).await;
    if let Err(GitError::Failed { stderr, .. }) = &tried {
        return Err(HookError::Refused(format!("These branches and tags cannot be changed: {stderr}")));
    }
    tried.map_err(failed)?;
    Ok(())
}

async fn watch(mut connection: UnixStream, left: CancellationToken) {
    let _ = connection.read(&mut [0]).await; // nothing is ever sent
    left.cancel();
}
