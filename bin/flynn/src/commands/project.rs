//! `flynn project`

use std::time::Duration;

use flynn_controller_client::{Client, ClientError};
use flynn_http_client::path_segment;
use flynn_project_types::{Branch, Export, Project, Variables};
use flynn_types::error::ErrorCode;
use flynn_types::operation::{Operation, OperationState};
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::operation::{Follower, is_undone};
use crate::context::Context;
use crate::failure::Failure;
use crate::table::{Cell, Table};
use crate::usage::Arguments;
use crate::{output, prompt};

pub(super) const HELP: &str = "usage: flynn project [--json]
       flynn project show [--json] [<project>]
       flynn project env [<project>]
       flynn project export [<project>]
       flynn project wait [<project>]
       flynn project cancel [<project>]
       flynn project follow [--branch <branch>] [-f <file>]... <project> <url>
       flynn project unfollow <project>
       flynn project delete [-y] [--keep-apps] <project>

List and manage projects, which `flynn apply` creates

`env` prints the project's variables, with its generated secrets. `export` prints a flynn.toml for
what runs today, also for an app without a project. `wait` follows the newest apply, and `cancel`
undoes a running one. After `follow`, each push to a branch applies its file.
Following again keeps the branch and the files, unless you name others. Another address deletes the
project's previews.

Without a name, the commands take your only project, or that of the app in `-a`. All but `cancel`
also take the project that is named like this folder.

Options:
  --json             as JSON
  --branch=<branch>  at first, the default is main
  -f, --file=<file>  a path in the repository; at first, the default is flynn.toml or compose.yaml
  --keep-apps        the apps stay, but no longer reach each other
  -y, --yes          do not ask
";

/// The cluster may have to fetch a repository first.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(900);

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let [command] = arguments.command()[..] else { return list(&controller, arguments.has("--json")).await };
    let name = &match arguments.value("<project>") {
        Some(name) => name.to_owned(),
        None if context.has_app_option() && command == "export" => context.app()?.to_owned(),
        None => default_name(context, &controller, command).await?,
    };

    let path = path(name);
    match command {
        "show" if arguments.has("--json") => output::print_json(&get::<Project>(&controller, &path).await?),
        "show" => show(&get(&controller, &path).await?),
        "env" => {
            let Variables { env } = get(&controller.with_all_secrets(), &format!("{path}/variables")).await?;
            env.iter().try_for_each(|(name, value)| output::print_line(&format!("{name}={value}")))
        }
        "export" => output::print(&get::<Export>(&controller, &format!("{path}/export")).await?.text),
        "follow" => follow(&controller, &path, arguments).await,
        "unfollow" => {
            controller.http().send(Method::DELETE, &format!("{path}/branch")).await.map_err(explain)?;
            output::print_line(&format!("Pushes no longer change the project {name}."))
        }
        "delete" => delete(&controller, name, arguments).await,
        _ => {
            let operation = get::<Project>(&controller, &path).await?.operation;
            let operation = operation.ok_or_else(|| Failure::new(format!("the project {name} has no recent apply")))?;
            if command == "wait" {
                wait(&controller, name, operation).await
            } else {
                cancel(&controller, &operation).await
            }
        }
    }
}

fn path(name: &str) -> String {
    format!("/projects/{}", path_segment(name))
}

/// A controller with projects names the object that it does not find.
pub(super) fn explain(err: ClientError) -> Failure {
    match &err {
        ClientError::Status { status: 404, error } if error.code != ErrorCode::ObjectNotFound => {
            Failure::outdated_cluster("run projects")
        }
        _ => err.into(),
    }
}

pub(super) async fn get<T: DeserializeOwned>(controller: &Client, path: &str) -> Result<T, Failure> {
    controller.http().get_json(path).await.map_err(explain)
}

pub(super) async fn send<T: DeserializeOwned>(
    controller: &Client,
    method: Method,
    path: &str,
    body: &impl Serialize,
) -> Result<T, Failure> {
    // A cluster that does not answer at all is reported after the usual time.
    controller.http().send(Method::GET, "/catalogues").await.map_err(explain)?;
    controller.http().clone().with_timeout(REQUEST_TIMEOUT).send_json(method, path, body).await.map_err(explain)
}

async fn default_name(context: &Context, controller: &Client, command: &str) -> Result<String, Failure> {
    let projects: Vec<Project> = get(controller, "/projects").await?;
    let folder = std::env::current_dir()?;

    let found = if context.has_app_option() {
        let name = context.app()?;
        projects.iter().find(|project| project.apps.iter().any(|app| app.summary.name == name))
    } else if let [only] = &projects[..] {
        Some(only)
    } else {
        // The folder's file may name another project, so this is too uncertain for a change.
        let found = projects.iter().find(|project| command != "cancel" && folder.ends_with(&project.name));
        found.inspect(|project| output::message(&format!("Using the project {}, like this folder.", project.name)))
    };
    Ok(found.ok_or_else(|| Failure::new("name a project").hint("`flynn project` lists all"))?.name.clone())
}

async fn list(controller: &Client, as_json: bool) -> Result<(), Failure> {
    let projects: Vec<Project> = get(controller, "/projects").await?;
    if as_json {
        return output::print_json(&projects);
    }

    let mut table = Table::with_header(["NAME", "TEAM", "APPS", "LAST APPLY"]);
    for Project { name, team, apps, operation, .. } in projects {
        let state = operation.map_or("-", |operation| operation.state.as_str());
        table.row([name, team, apps.len().to_string(), state.to_owned()].map(Cell::from));
    }
    table.print()
}

fn show(project: &Project) -> Result<(), Failure> {
    let mut table = Table::with_header(["NAME", "APP", "STATE", "ADDRESS"]);
    for app in &project.apps {
        let state = if app.runs_once { "runs once" } else { app.summary.health.as_str() };
        let tcp = app.tcp_ports.iter().map(|port| format!(" tcp:{port}"));
        let udp = app.udp_ports.iter().map(|port| format!(" udp:{port}"));
        let address: String = std::iter::once(app.summary.url.clone()).chain(tcp).chain(udp).collect();
        table.row([app.service.as_str(), &app.summary.name, state, address.trim()].map(Cell::from));
    }
    table.print()?;

    for database in &project.databases {
        output::print_line(&format!(
            "The {} database {} is attached to {}.",
            database.provider,
            database.name,
            database.apps.join(", ")
        ))?;
    }
    if let Some(Branch { url, branch, last_push, .. }) = &project.branch {
        output::print_line(&output::escape_controls(format!("It follows {branch} of {url}. {last_push}").trim_end()))?;
    }
    match project.operation.as_ref().filter(|operation| operation.state != OperationState::Succeeded) {
        Some(last) => {
            output::print_line(&format!("Last apply: {}. `flynn project wait {}` says more.", last.state, project.name))
        }
        None => Ok(()),
    }
}

/// Follows an apply, and shows the project after its success.
pub(super) async fn wait(controller: &Client, name: &str, operation: Operation) -> Result<(), Failure> {
    let ended = Follower::new(controller, operation, true).wait().await?;
    if ended.state == OperationState::Succeeded {
        return show(&get(controller, &path(name)).await?);
    }

    if is_undone(&ended) {
        output::message(
            "All apps are back as they were, and new apps are stopped. Changes to their data are not undone.",
        );
    }
    // The reason quotes the log of a job.
    Err(Failure::new(ended.error.lines().map(output::escape_controls).collect::<Vec<_>>().join("\n")))
}

async fn cancel(controller: &Client, operation: &Operation) -> Result<(), Failure> {
    let undoing = controller.cancel_operation(&operation.app, &operation.id).await?;
    if !is_undone(&Follower::new(controller, undoing, true).wait().await?) {
        return Err(Failure::new("the apply has ended, but is not completely undone"));
    }
    output::print_line("The apply is undone.")
}

async fn follow(controller: &Client, path: &str, arguments: &Arguments) -> Result<(), Failure> {
    // An option that is not given keeps its earlier value.
    let earlier = get::<Project>(controller, path).await?.branch.unwrap_or_default();
    let mut settings = serde_json::json!({
        "url": arguments.value("<url>"),
        "branch": arguments.value("--branch").unwrap_or(&earlier.branch),
        "files": arguments.values("--file"),
    });
    if arguments.values("--file").is_empty() {
        settings["files"] = earlier.files.into();
    }

    let Branch { deploy_key, webhook_url, webhook_secret, .. } =
        send(controller, Method::PUT, &format!("{path}/branch"), &settings).await?;

    output::message("Add this webhook for pushes to the repository. A private repository also needs the deploy key.");
    output::print_line(&format!(
        "Webhook URL:    {webhook_url}\nWebhook secret: {webhook_secret}\nDeploy key:     {deploy_key}"
    ))
}

async fn delete(controller: &Client, name: &str, arguments: &Arguments) -> Result<(), Failure> {
    let project: Project = get(controller, &path(name)).await?;
    let apps = project.apps.iter().map(|app| app.summary.name.as_str()).collect::<Vec<_>>().join(", ");
    let keeps_apps = arguments.has("--keep-apps");
    let subject = format!("the project {name} {} its apps ({apps})", if keeps_apps { "without" } else { "with" });
    if !arguments.has("--yes") && !prompt::confirm(&format!("Delete {subject}?"))? {
        return Err(Failure::new("nothing was changed"));
    }

    controller.http().send(Method::DELETE, &format!("{}?keep_apps={keeps_apps}", path(name))).await?;
    if !keeps_apps {
        output::message("For a week, `flynn undelete` brings each app back into the project, with its data.");
    }
    output::print_line(&format!("Deleted {subject}."))
}
