//! `flynn whoami`

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(in crate::commands) const HELP: &str = "usage: flynn whoami [--json]

Show who you are to the cluster, and your roles

Options:
  --json  as JSON
";

pub(in crate::commands) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let identity = controller.identity().await?;
    super::mention_unmet_login_rules(&controller).await;
    if arguments.has("--json") {
        return output::print_json(&identity);
    }

    output::print_line(&identity.name)?;
    if let Some(user) = &identity.user {
        output::print_line(&format!("Roles: {}", super::roles_of(user)))?;
    }
    if let Some(token) = &identity.token {
        output::print_line(&format!("Token: {}, {}", token.name, super::token::describe(token)))?;
    }
    Ok(())
}
