//! `flynn logout`

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(in crate::commands) const HELP: &str = "usage: flynn logout [--json]

End your login on this machine

Options:
  --json  as JSON
";

pub(in crate::commands) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let mut cluster = context.cluster()?.clone();
    if cluster.oauth_url.is_empty() {
        return Err(Failure::new(format!(
            "you are not logged in to cluster {:?}: it is used with a key",
            cluster.name
        ))
        .hint("`flynn cluster remove` forgets the key"));
    }

    context.git.erase_credentials(&cluster.git_url);
    if let Err(err) = crate::context::session(&cluster)?.log_out().await {
        output::message(&format!("The login may still be valid, until `flynn token revoke` ends it: {err}"));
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
    output::print_line(&format!("Logged out of cluster {:?}.{remark}", cluster.name))
}
