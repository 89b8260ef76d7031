//! `flynn run`

use flynn_types::controller::NewJob;
use flynn_types::resource::{Resource, Resources};

use super::limit;
use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{attach, output};

pub(super) const HELP: &str = "usage: flynn run [-d] [-r <release>] [-e <entrypoint>] [-l] [--limits <limits>]
         [--profiles <profiles>] [--mounts-from <proc>] [--] <command> [<argument>...]

Run a command in a new container of an app

Input, output, signals and exit status are those of the command, and so is the terminal.

Options:
  -d, --detached             run in the background and print the job's id
  -r, --release=<release>    of this release instead of the current one
  -e, --entrypoint=<entrypoint>  before the command; no longer needed
  -l, --enable-log           keep its output in the app's log, too
  --limits=<limits>          resource limits, such as memory=2GB,cpu=500
  --profiles=<profiles>      extra privileges, any of zfs, kvm, loop
  --mounts-from=<proc>       mounts of this process type
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let mut job = NewJob {
        release_env: true,
        args: command(arguments),
        resources: arguments.value("--limits").map(limits).transpose()?.unwrap_or_default(),
        profiles: arguments.value("--profiles").map(list).unwrap_or_default(),
        mounts_from: arguments.value("--mounts-from").unwrap_or_default().to_owned(),
        ..NewJob::default()
    };
    let app = context.app()?;
    let controller = context.controller().await?;
    let release = match arguments.value("--release") {
        Some(id) => controller.release(id).await?.ok_or_else(|| Failure::new("controller: resource not found")),
        None => controller
            .app_release(app)
            .await?
            .ok_or_else(|| Failure::new("No app release, specify a release with -release")),
    }?;
    if release.artifact_ids.is_empty() {
        return Err(Failure::new("App release has no image, push a release first"));
    }
    attach::prepare(&mut job, &release);
    job.release_id = release.id;
    if arguments.has("--detached") {
        output::message(&controller.run_job(app, &job).await?.id);
        return Ok(());
    }
    job.disable_log = !arguments.has("--enable-log");
    attach::run(&controller, app, job).await
}

fn command(arguments: &Arguments) -> Vec<String> {
    let mut words = Vec::new();
    if let Some(entrypoint) = arguments.value("--entrypoint") {
        output::message("WARNING: The entrypoint flag is deprecated and may be removed in the future");
        words.push(entrypoint);
    }
    words.extend(arguments.value("<command>"));
    words.extend(arguments.values("<argument>"));
    words.into_iter().map(str::to_owned).collect()
}

fn list(text: &str) -> Vec<String> {
    text.split(',').filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// Returns the default limits, overridden by those in `text`.
fn limits(text: &str) -> Result<Resources, Failure> {
    let mut resources = limit::defaults();
    let words: Vec<_> = text.split(',').filter(|word| !word.is_empty()).collect();
    for (kind, limit) in limit::parse(&words)? {
        resources.0.insert(kind, Resource { request: None, limit: Some(limit) });
    }
    Ok(resources)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_on_top_of_the_defaults() {
        let sent = serde_json::to_string(&limits("memory=200MB,max_fd=9k").unwrap()).unwrap();
        let expected = r#"{"memory":{"request":null,"limit":209715200},"cpu":{"request":null,"limit":1000},"temp_disk":{"request":null,"limit":104857600},"max_fd":{"request":null,"limit":9000}}"#;
        assert_eq!(sent, expected);
    }
}
