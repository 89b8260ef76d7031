//! `flynn repository`

use flynn_types::source::{Repository, RepositorySettings};

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;
use crate::{text_file, times};

pub(super) const HELP: &str = "usage: flynn repository [--json]
       flynn repository connect [--json] [--branch <branch>] [--known-hosts <file>] <url>
       flynn repository disconnect
       flynn repository forget-hosts

Deploy each push to a branch at GitHub, GitLab, Gitea or Forgejo

`connect` prints a deploy key and a webhook to add to the repository. A private repository needs
its SSH address. Connecting again keeps the key, the webhook and the branch, and shows the secret
again. It also keeps the keys of --known-hosts; an empty file clears them. Another address clears
them too, and deletes the app's previews.

Without such keys, the cluster remembers the SSH key that a server shows at the first fetch, and
refuses any other. `flynn repository` shows its fingerprint. `forget-hosts` accepts a new key.

Options:
  --branch=<branch>     at first, the default is main
  --known-hosts=<file>  the server's SSH keys, from ssh-keyscan
  --json                as JSON
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let (app, controller) = (context.app()?, context.controller().await?);
    let repository = match arguments.command()[..] {
        ["connect"] => {
            let earlier = controller.repository(app).await?;
            let connected = controller.connect_repository(app, &settings(arguments, earlier)?).await?;
            output::message("Add the deploy key and the webhook to the repository. `flynn deploy git` deploys it now.");
            Some(connected)
        }
        ["disconnect"] => {
            controller.disconnect_repository(app).await?;
            None
        }
        ["forget-hosts"] => {
            let forgotten = controller.forget_host_keys(app).await?;
            forgotten.ok_or_else(|| Failure::outdated_cluster("remember the SSH keys of git servers"))?;
            return output::print_line(&format!(
                "{app} knows no git server now. The next fetch remembers the key that the server shows."
            ));
        }
        _ => controller.repository(app).await?,
    };

    // `flynn deploy git URL` leaves keys too, without a connected repository.
    let is_disconnected = arguments.has("disconnect");
    let host_keys = if is_disconnected { Vec::new() } else { controller.host_keys(app).await? };
    if arguments.has("--json") {
        let mut json = serde_json::json!(repository);
        if json.is_object() {
            json["host_keys"] = serde_json::json!(host_keys);
        }
        return output::print_json(&json);
    }

    match repository {
        Some(repository) => print(repository)?,
        None => output::print_line(&format!("{app} is connected to no repository."))?,
    }
    for key in host_keys {
        output::print_line(&format!("{:15}{} {} {}", "Host key:", key.host, key.algorithm, key.fingerprint))?;
    }
    Ok(())
}

/// An option that is not given keeps its earlier value.
fn settings(arguments: &Arguments, earlier: Option<Repository>) -> Result<RepositorySettings, Failure> {
    let earlier = earlier.unwrap_or_default();
    let url = arguments.value("<url>").unwrap_or_default().trim().to_owned();
    let branch = arguments.value("--branch").map_or(earlier.branch, str::to_owned);
    let known_hosts = match arguments.value("--known-hosts") {
        Some(path) => text_file::read(path).map_err(|err| Failure::new(format!("cannot read {path}: {err}")))?,
        None if url == earlier.url => earlier.known_hosts,
        // The keys of another server would make each fetch fail.
        None => String::new(),
    };
    Ok(RepositorySettings { url, branch, known_hosts })
}

fn print(repository: Repository) -> Result<(), Failure> {
    let delivery = format!("{} {}", times::utc(repository.last_delivery_at), repository.last_delivery);
    for (label, value) in [
        ("Repository:", repository.url),
        ("Branch:", repository.branch),
        ("Deploy key:", repository.deploy_key),
        ("Webhook:", repository.webhook_url),
        ("Secret:", repository.webhook_secret),
        ("Last delivery:", delivery),
    ] {
        output::print_line(format!("{label:15}{value}").trim_end())?;
    }
    Ok(())
}
