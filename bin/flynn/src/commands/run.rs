//! `flynn run`

use std::time::Duration;

use flynn_controller_client::Client;
use flynn_types::controller::{NewJob, SHARES_VOLUMES, app_meta};
use flynn_types::resource::{APP_TEMP_DISK, Resource, ResourceType, Resources, format_value};

use super::limit;
use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{attach, output};

pub(super) const HELP: &str = "usage: flynn run [-d] [-r <release>] [-e <entrypoint>] [-l] [--limits <limits>]
         [--profiles <profiles>] [--mounts-from <proc>] [--volume <job>]
         [--] <command> [<argument>...]

Run a command in a new container of an app

Input, output, signals and exit status are those of the command, and so is the terminal.
The command may also be a process type, begin with NAME=value, or be one quoted shell line.

Options:
  -d, --detached             run in the background and print the job's id
  -r, --release=<release>    of this release instead of the current one
  -e, --entrypoint=<entrypoint>  before the command; no longer needed
  -l, --enable-log           keep its output in the app's log, too
  --limits=<limits>          resource limits, such as memory=2GB,cpu=500
  --profiles=<profiles>      extra privileges, any of zfs, kvm, loop
  --mounts-from=<proc>       mounts of this process type
  --volume=<job>             mount the volumes of a job such as web.1, or the one with this id
";

/// The exit status after SIGKILL.
const KILLED: u8 = 137;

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
    mention_misplaced_app(&controller, app, &job.args).await;

    let release = match super::release::resolve(&controller, app, arguments.value("--release")).await?.as_deref() {
        Some(id) => controller.release(id).await?.ok_or_else(|| Failure::new("controller: resource not found")),
        None => controller
            .app_release(app)
            .await?
            .ok_or_else(|| Failure::new("No app release, specify a release with -release")),
    }?;
    if release.artifact_ids.is_empty() {
        return Err(Failure::new("App release has no image, push a release first"));
    }

    // People run commands to find out why a deployment is stuck, so this one must not wait for it.
    if arguments.value("--release").is_none() && controller.is_deploying(app).await.unwrap_or_default() {
        output::message(&format!("{app} is being deployed, so this job still gets the previous code and variables."));
    }

    let mut volume = arguments.value("--volume").map(str::to_owned);
    if volume.is_none() && job.args.first().is_some_and(|command| command == "release") {
        volume = controller.app(app).await?.unwrap_or_default().meta.remove(app_meta::RELEASE_VOLUME);
    }
    job.args = release.command(&job.args);
    if let Some(volume) = &volume {
        job.meta.insert(SHARES_VOLUMES.to_owned(), super::volume::owner_or_id(&controller, app, volume).await?);
    }
    job.release_id = release.id;
    if arguments.has("--detached") {
        output::message(&controller.run_job(app, &job).await?.id);
        return Ok(());
    }
    job.disable_log = !arguments.has("--enable-log");

    let memory = job.resources.limit(ResourceType::Memory).or(ResourceType::Memory.default_limit()).unwrap_or_default();
    let args = job.args.clone();
    let result = attach::run(&controller, app, job).await;
    if matches!(result, Err(Failure::Exit(KILLED))) && ran_out_of_memory(&controller, app, &args).await {
        let (megabytes, more) = (memory >> 20, format_value(ResourceType::Memory, memory.saturating_mul(2)));
        output::message(&format!(
            "The job was killed: out of memory (limit {megabytes} MB). `flynn run --limits memory={more}` gives it more, \
             and `flynn limit set` does so for a process type."
        ));
    }
    result
}

/// On Heroku, `--app NAME` after the command chooses the app. Here it belongs to the command, which runs in the present app.
async fn mention_misplaced_app(controller: &Client, app: &str, args: &[String]) {
    let named = match args {
        [.., option, name] if option == "-a" || option == "--app" => Some(name.as_str()),
        [.., last] => last.strip_prefix("--app="),
        [] => None,
    };
    let Some(named) = named.filter(|named| *named != app) else { return };

    // Other programs have these options too, so only the name of an app counts. Asking for that app by its name could put a
    // refusal into the audit log.
    let apps = controller.apps().await.unwrap_or_default();
    if apps.iter().any(|other| other.name == named) {
        output::message(&format!(
            "This command runs in {app}, because options after a command belong to it. \
             For the app {named}, type `flynn -a {named} run COMMAND`."
        ));
    }
}

/// Looks at the newest one-off job with these arguments. The controller learns of its end a moment after the client.
async fn ran_out_of_memory(controller: &Client, app: &str, args: &[String]) -> bool {
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let Ok(jobs) = controller.jobs(app).await else { break };
        let newest = jobs.into_iter().find(|job| job.kind.is_empty() && job.args == args);
        if let Some(job) = newest.filter(|job| job.exit_status.is_some()) {
            return job.host_error.is_some_and(|error| error.contains("out of memory"));
        }
    }
    false
}

fn command(arguments: &Arguments) -> Vec<String> {
    let mut words = Vec::new();
    if let Some(entrypoint) = arguments.value("--entrypoint") {
        // On Heroku, this option sets a variable, which is what `NAME=value` before a command does.
        if !entrypoint.contains('=') {
            output::message("WARNING: The entrypoint flag is deprecated and may be removed in the future");
        }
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
    resources.set_limit(ResourceType::TempDisk, APP_TEMP_DISK);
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
        let expected = r#"{"memory":{"request":null,"limit":209715200},"cpu":{"request":null,"limit":1000},"temp_disk":{"request":null,"limit":1073741824},"max_fd":{"request":null,"limit":9000}}"#;
        assert_eq!(sent, expected);
    }
}
