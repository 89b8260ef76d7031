//! `flynn create`

use flynn_types::controller::App;

use super::remote;
use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn create [-r <remote>] [-y] [--team <team>] [<name>]

Create an app

Without a name, the cluster generates one. In a git repository the app also becomes a
remote, to which the code is pushed: `git push flynn main`.

Options:
  -r, --remote=<remote>  name of the remote, `flynn` by default; \"\" for none
  --team=<team>          the team that owns the app, if you are in several
  -y, --yes              replace a remote of this name without asking
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let remote = arguments.value("--remote").unwrap_or(remote::DEFAULT);
    let remotes = context.git.remotes().filter(|_| !remote.is_empty());
    let exists = remotes.iter().flatten().any(|existing| existing.name == remote);
    if exists && !arguments.has("--yes") && !remote::may_replace(remote)? {
        output::message(
            "The remote was not created. Please declare the desired local git remote name with --remote flag.",
        );
        return Ok(());
    }
    let name = arguments.value("<name>").unwrap_or_default();
    let new = App { name: name.to_owned(), ..App::default() };
    let app = context.controller().await?.create_app_in_team(&new, arguments.value("--team")).await?;
    if let (Some(_), Some(url)) = (remotes, remote::url(context.cluster()?, &app.name)) {
        context.git.set_remote(remote, &url);
    }
    output::message(&format!("Created {}", app.name));
    Ok(())
}
