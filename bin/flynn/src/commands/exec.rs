//! `flynn exec`

use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{attach, jobs};

pub(super) const HELP: &str = "usage: flynn exec <job> [--] [<argument>...]

Run a command inside a running job

A <job> is a name such as web.1, a process type, or an id. The command has the job's files,
user, environment and limits. The default command is a shell.
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let job = jobs::first(&controller, app, arguments.value("<job>").unwrap_or_default()).await?;
    let release = controller.release(&job.release_id).await?.unwrap_or_default();

    let mut words: Vec<_> =
        arguments.values("<argument>").into_iter().skip_while(|word| *word == "--").map(str::to_owned).collect();
    if words.is_empty() {
        words = ["sh", "-c", "exec $(command -v bash || echo sh)"].map(str::to_owned).into();
    }
    attach::exec(&controller, app, &job.id, release.command(&words), None).await
}
