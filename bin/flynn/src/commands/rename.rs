//! `flynn rename`

use super::remote;
use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{deploy, output};

pub(super) const HELP: &str = "usage: flynn rename <name>

Give an app another name

The app keeps its data, links and routes. If it has a default route, it gets one for its new
name too. Its jobs restart, and the git remotes of this repository follow it.
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let Some(old) = controller.app(app).await? else { return Err(deploy::app_not_found(&controller, app).await) };
    deploy::check_not_half_restored(&controller, app).await?;

    let new = controller.rename_app(&old.id, arguments.value("<name>").unwrap_or_default()).await?;
    output::message(&format!("Renamed {} to {}.", old.name, new.name));

    let cluster = context.cluster()?;
    if let Some((from, to)) = remote::url(cluster, &old.name).zip(remote::url(cluster, &new.name)) {
        for remote in context.git.remotes().into_iter().flatten().filter(|remote| remote.url == from) {
            context.git.run(["remote", "set-url", "--", &remote.name, &to])?;
            output::message(&format!("The git remote {} is now {to}", remote.name));
        }
    }

    // Running jobs have the old name in their variables and in their logs.
    if !new.release_id.is_empty() {
        deploy::redeploy(&controller, &new.id, &format!("Rename to {}", new.name)).await?;
    }
    Ok(())
}
