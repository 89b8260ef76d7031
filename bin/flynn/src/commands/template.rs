//! `flynn template`

use flynn_controller_client::Client;
use flynn_http_client::path_segment;
use flynn_project_types::{Catalogue, Template};
use http::Method;

use super::apply::Session;
use super::project::{explain, get, send};
use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn template [--json]
       flynn template search [--json] <word>
       flynn template install [-y] [-p <name>] [--team <team>] [--set <variable>]...
                              [--approve <id>]... [--pull] <template>
       flynn template catalogue [--json]
       flynn template catalogue add [--branch <branch>] <catalogue> <url>
       flynn template catalogue remove <catalogue>

Install software from a catalogue of templates

A catalogue is a git repository with templates in Coolify's, Dokploy's or Flynn's format. Only a
cluster administrator adds one, and adds it again to fetch its newest templates.

`install` works as `flynn apply` does. Repeat it to change a variable, or to take a newer template.

Options:
  --json                as JSON
  -y, --yes             do not ask; the plan's questions get the answer no
  -p, --project=<name>  the default is the template's name
  --team=<team>         of a new project
  --set=<variable>      NAME=value, or only NAME for the value in your shell
  --approve=<id>        answer a question of the plan with yes
  --pull                fetch all images again
  --branch=<branch>     a branch or tag; the default is that of the repository
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    if let Some(template) = arguments.value("<template>") {
        let mut session = Session::new(context, arguments).await?;
        template.clone_into(&mut session.request.template);
        return session.apply(arguments.has("--yes")).await;
    }

    let controller = context.controller().await?;
    let name = arguments.value("<catalogue>").unwrap_or_default();
    let path = format!("/catalogues/{}", path_segment(name));
    match arguments.command()[..] {
        ["catalogue", "add"] => {
            let settings =
                serde_json::json!({ "url": arguments.value("<url>"), "branch": arguments.value("--branch") });
            let catalogue: Catalogue = send(&controller, Method::PUT, &path, &settings).await?;
            output::print_line(&format!("Fetched the catalogue {name}. Templates: {}", catalogue.templates))
        }
        ["catalogue", "remove"] => {
            controller.http().send(Method::DELETE, &path).await.map_err(explain)?;
            output::print_line(&format!("Removed the catalogue {name}. Its projects stay."))
        }
        ["catalogue"] => list_catalogues(&controller, arguments.has("--json")).await,
        _ => list(&controller, arguments.value("<word>").unwrap_or_default(), arguments.has("--json")).await,
    }
}

async fn list(controller: &Client, word: &str, as_json: bool) -> Result<(), Failure> {
    let mut templates: Vec<Template> = get(controller, "/templates").await?;
    templates.retain(|it| format!("{} {}", it.name, it.description).to_lowercase().contains(&word.to_lowercase()));
    if as_json {
        return output::print_json(&templates);
    }

    let mut table = Table::with_header(["TEMPLATE", "DESCRIPTION"]);
    for Template { catalogue, name, description } in templates {
        table.row([format!("{catalogue}/{name}"), description].map(Cell::from));
    }
    table.print()
}

async fn list_catalogues(controller: &Client, as_json: bool) -> Result<(), Failure> {
    let catalogues: Vec<Catalogue> = get(controller, "/catalogues").await?;
    if as_json {
        return output::print_json(&catalogues);
    }

    let mut table = Table::with_header(["NAME", "TEMPLATES", "ADDRESS", "BRANCH"]);
    for Catalogue { name, url, branch, templates } in catalogues {
        table.row([name, templates.to_string(), url, branch].map(Cell::from));
    }
    table.print()
}
