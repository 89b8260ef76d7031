//! `flynn remote`

use crate::context::Context;
use crate::failure::Failure;
use crate::local::Cluster;
use crate::usage::Arguments;
use crate::{deploy, output, prompt};

pub(super) const HELP: &str = "usage: flynn remote add [<remote>] [-y]

Make an app a remote of this git repository

Options:
  -y, --yes  replace a remote of this name without asking
";

/// The default name of the remote.
pub(super) const DEFAULT: &str = "flynn";

/// Returns the app's git URL, or `None` for clusters without git.
pub(super) fn url(cluster: &Cluster, app: &str) -> Option<String> {
    (!cluster.git_url.is_empty()).then(|| format!("{}/{app}.git", cluster.git_url))
}

/// Asks whether to replace the existing remote.
pub(super) fn may_replace(remote: &str) -> Result<bool, Failure> {
    output::print_line(&format!("There is already a git remote called {remote}"))?;
    prompt::confirm("Are you sure you want to replace it?")
}

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let remote = arguments.value("<remote>").unwrap_or(DEFAULT);
    let controller = context.controller().await?;
    let name = context.app()?;
    let Some(app) = controller.app(name).await? else { return Err(deploy::app_not_found(&controller, name).await) };
    let Some(remotes) = context.git.remotes() else {
        output::message("Must be executed within a git repository.");
        return Ok(());
    };
    let exists = remotes.iter().any(|existing| existing.name == remote);
    if exists && !arguments.has("--yes") && !may_replace(remote)? {
        output::message("The remote was not created. To use another name, type `flynn remote add NAME`.");
        return Ok(());
    }
    let cluster = context.cluster()?;
    let url = url(cluster, &app.name).ok_or_else(|| {
        Failure::new(format!("cluster {:?} was added without git: it has no URL to push to", cluster.name))
    })?;
    context.git.set_remote(remote, &url);
    output::message(&format!("Created remote {remote} with url {url}."));
    Ok(())
}
