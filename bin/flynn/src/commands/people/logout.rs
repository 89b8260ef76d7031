//! `flynn logout`

use crate::context::{self, Context, TOKEN_VARIABLE};
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(in crate::commands) const HELP: &str = "usage: flynn logout [--everywhere] [--json]

End your login on this machine

`flynn user logins` lists your logins. Your tokens for scripts stay valid.

Options:
  --everywhere  also in all browsers and on all other machines
  --json        as JSON
";

pub(in crate::commands) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let mut cluster = context.cluster()?.clone();
    let is_everywhere = arguments.has("--everywhere");
    let has_local_login = !cluster.oauth_url.is_empty();
    let ends_logins_by_token = is_everywhere && context::variable(TOKEN_VARIABLE).is_some();
    if !has_local_login && !ends_logins_by_token {
        return Err(Failure::new(format!(
            "you are not logged in to cluster {:?}: it is used with a key",
            cluster.name
        ))
        .hint("`flynn cluster remove` forgets the key"));
    }

    // First, because the request needs the login that it ends.
    if is_everywhere {
        let ended = context.controller().await?.end_all_logins().await?;
        ended.ok_or_else(|| Failure::outdated_cluster("end all of your logins"))?;
    }

    if has_local_login {
        context.git.erase_credentials(&cluster.git_url);
        if let Err(err) = context::session(&cluster)?.log_out().await
            && !is_everywhere
        {
            output::message(&format!("The login may still be valid, until `flynn token revoke` ends it: {err}"));
        }
    }
    let uses_key = !cluster.key.expose().is_empty() && !cluster.oauth_trust.is_empty();
    if uses_key {
        (cluster.oauth_url, cluster.oauth_trust) = Default::default();
        context.save_cluster(&cluster)?;
    }

    if arguments.has("--json") {
        return output::print_json(&serde_json::json!({ "cluster": cluster.name, "uses_key": uses_key }));
    }
    let remark = if uses_key { " Commands use its key again." } else { "" };
    let place = if is_everywhere { " everywhere" } else { "" };
    output::print_line(&format!("Logged out of cluster {:?}{place}.{remark}", cluster.name))
}
