//! `flynn git-credentials`, the credential helper that git calls.

use std::collections::BTreeMap;
use std::io::BufRead as _;

use crate::context::{self, Context};
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn git-credentials <operation>

Provide a cluster's credentials to git

See gitcredentials(7). `flynn cluster add` sets it up.
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    // Printing nothing makes git try its other sources of credentials.
    if arguments.value("<operation>") != Some("get") {
        return Ok(());
    }
    let lines = std::io::stdin().lock().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let request: BTreeMap<_, _> =
        lines.filter_map(|line| line.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()))).collect();
    let (Some(protocol), Some(host)) = (request.get("protocol"), request.get("host")) else { return Ok(()) };
    let Ok(config) = context.config() else { return Ok(()) };
    let url = format!("https://{host}");
    let Some(cluster) = config.clusters.iter().find(|cluster| protocol == "https" && cluster.git_url == url) else {
        return Ok(());
    };
    let (user, password) = match context::token(cluster).await? {
        Some(token) => ("Bearer".to_owned(), token.access_token),
        None => ("user".to_owned(), cluster.key.clone()),
    };
    output::print(&format!("protocol=https\nusername={user}\nhost={host}\npassword={}\n", password.expose()))
}
