//! `flynn env`

use std::collections::BTreeMap;

use flynn_types::controller::{NewPendingChange, ProcessType, Release, ResourceAttachment};

use crate::context::Context;
use crate::deploy::WaitUntil;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{deploy, output, text_file};

pub(super) const HELP: &str = "usage: flynn env [-t <proc>] [--json]
       flynn env set [-t <proc>] [--no-wait] [--no-restart] <var>=<val>...
       flynn env set [-t <proc>] [--no-wait] [--no-restart] --file=<file> [<var>=<val>...]
       flynn env unset [-t <proc>] [--no-wait] [--no-restart] <var>...
       flynn env get [-t <proc>] <var>
       flynn env discard

Show and change the environment of an app

Changes make a new release and deploy it. `get` prints the value alone. `discard` forgets the
variables that --no-restart has collected.

Options:
  -t, --process-type=<proc>  of this process type only
  -f, --file=<file>          read variables from a dotenv or JSON file; - is standard input
  --no-wait                  return once the new jobs are up
  --no-restart               collect the change for the next deployment or `flynn restart`
  --json                     as JSON
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let kind = arguments.value("--process-type");
    match arguments.command()[..] {
        ["set"] => {
            let variables = arguments.values("<var>=<val>").into_iter().map(|text| {
                let pair = text.split_once('=').map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
                pair.ok_or_else(|| Failure::new(format!("invalid var format: {text:?}")))
            });
            let from_file = arguments.value("--file").map(read_env_file).transpose()?.into_iter().flatten();
            let variables = from_file.map(|(name, value)| Ok((name, Some(value)))).chain(variables);
            change(context, arguments, variables.collect::<Result<_, _>>()?).await
        }
        ["unset"] => {
            let names = arguments.values("<var>").into_iter();
            change(context, arguments, names.map(|name| (name.to_owned(), None)).collect()).await
        }
        ["discard"] => {
            // Fails for an unknown app.
            deploy::current(&controller, app).await?;
            controller.discard_pending_variables(app).await?;
            output::message("No variable waits for the next deployment.");
            Ok(())
        }
        ["get"] => {
            let name = arguments.value("<var>").unwrap_or_default();
            let release = controller.with_secrets(&[name]).app_release(app).await?;
            let release = release.ok_or_else(|| Failure::new("no app release found"))?;
            let value = get(&release, kind, name)?;
            deploy::check_value_revealed(&controller, app, value).await?;
            output::print_line(value)
        }
        _ => {
            let Some(release) = controller.with_all_secrets().app_release(app).await? else {
                deploy::mention_missing_app(context).await;
                return Ok(());
            };
            let variables = merged(&release, kind);
            if arguments.has("--json") {
                return output::print_json(&variables);
            }
            output::print(&variables.iter().map(|(name, value)| format!("{name}={value}\n")).collect::<String>())
        }
    }
}

fn read_env_file(path: &str) -> Result<Vec<(String, String)>, Failure> {
    let invalid = |reason: &dyn std::fmt::Display| Failure::new(format!("{path}: {reason}"));
    let text = if path == "-" { text_file::read_from(std::io::stdin()) } else { text_file::read(path) };
    let variables = flynn_text::env_file::parse(&text.map_err(|err| invalid(&err))?).map_err(|err| invalid(&err))?;
    if variables.is_empty() { Err(invalid(&"the file has no variables")) } else { Ok(variables) }
}

/// Returns the release's environment, merged with that of the process type if there is one.
fn merged(release: &Release, kind: Option<&str>) -> BTreeMap<String, String> {
    let mut variables = release.env.clone();
    let process = kind.and_then(|kind| release.processes.get(kind));
    variables.extend(process.map(|process| process.env.clone()).unwrap_or_default());
    variables
}

fn get<'a>(release: &'a Release, kind: Option<&str>, name: &str) -> Result<&'a str, Failure> {
    let mut found = release.env.get(name);
    if let Some(kind) = kind {
        let process = release.processes.get(kind);
        let process = process
            .ok_or_else(|| Failure::new(format!("process type {kind:?} not found in release {}", release.id)))?;
        found = process.env.get(name).or(found);
    }
    found.map(String::as_str).ok_or_else(|| {
        let failure = Failure::new(format!("var {name:?} not found in release {:?}", release.id));
        match crate::suggest::closest(name, release.env.keys().map(String::as_str)) {
            Some(close) => failure.hint(format!("did you mean {close}?")),
            None => failure,
        }
    })
}

/// Sets variables, and unsets those without a value.
pub(super) fn apply_changes(
    env: &mut BTreeMap<String, String>,
    changes: impl IntoIterator<Item = (String, Option<String>)>,
) {
    for (name, value) in changes {
        match value {
            Some(value) => drop(env.insert(name, value)),
            None => drop(env.remove(&name)),
        }
    }
}

fn pending_change(kind: Option<&str>, variables: Vec<(String, Option<String>)>) -> NewPendingChange {
    let mut change =
        NewPendingChange { process_type: kind.unwrap_or_default().to_owned(), ..NewPendingChange::default() };
    for (name, value) in variables {
        match value {
            Some(value) => drop(change.env.insert(name, value)),
            None => change.unset.push(name),
        }
    }
    change
}

/// Applies the changes and deploys the new release.
async fn change(
    context: &Context,
    arguments: &Arguments,
    variables: Vec<(String, Option<String>)>,
) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let kind = arguments.value("--process-type");
    if deploy::is_postponed(&controller, app, arguments).await? {
        return deploy::postpone(&controller, app, &pending_change(kind, variables)).await;
    }

    let mut release = deploy::base(&controller, app).await?;
    let is_first = release.id.is_empty();
    let env = match kind {
        None => &mut release.env,
        Some(kind) if is_first => {
            &mut release.processes.entry(kind.to_owned()).or_insert_with(ProcessType::default).env
        }
        Some(kind) => {
            let id = release.id.clone();
            let process = release.processes.get_mut(kind);
            &mut process.ok_or_else(|| Failure::new(format!("process {kind:?} in release {id} not found")))?.env
        }
    };
    let unset: Vec<_> =
        variables.iter().filter(|(_, value)| value.is_none() && kind.is_none()).map(|(name, _)| name.clone()).collect();
    apply_changes(env, variables);
    let id = deploy::create_until(&controller, app, release, "", WaitUntil::of(arguments)).await?;
    output::message(&format!("Created release {id}."));

    if !unset.is_empty() {
        let attachments = controller.attachments(app).await?.unwrap_or_default();
        let env: BTreeMap<_, _> = attachments.iter().flat_map(ResourceAttachment::variables).collect();
        for name in unset.iter().filter(|name| env.contains_key(*name)) {
            output::message(&format!(
                "{name} now comes from an attached resource. `flynn resource detach` removes it."
            ));
        }
    }
    Ok(())
}
