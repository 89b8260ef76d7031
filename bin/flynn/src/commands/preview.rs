//! `flynn preview`

use std::time::{Duration, Instant};

use flynn_controller_client::Client;
use flynn_types::preview::{PreviewData, PreviewSettings, PreviewState, Previews, SEED_HAS_FAILED, StatusToken};

use super::operation::OUTAGE_TIMEOUT;
use crate::context::Context;
use crate::failure::Failure;
use crate::output::{self, escape_controls};
use crate::table::{Cell, Table};
use crate::usage::Arguments;
use crate::{deploy, prompt, times};

pub(super) const HELP: &str = "usage: flynn preview [--json]
       flynn preview on [<setting>...]
       flynn preview token [--url <url>]
       flynn preview create <branch>
       flynn preview approve <name> <commit>
       flynn preview delete <name>
       flynn preview seed
       flynn preview off [-y]

Run each pull request of the connected repository as a temporary app

For an app of a project that follows a branch, each preview has the whole project.

`on` changes the settings that it names, and keeps the others. They are max=5, days=7, sleep=15m,
data=empty|masked|unmasked, mask=COMMAND, inherit=VARIABLE,VARIABLE, domain=DOMAIN,
schedules=false and data_for_forks=false.

`token` reads a token of the provider, with which pull requests show their previews. `approve`
lets a commit from a fork run, and builds a failed commit again. `seed` copies and masks the data
now, as happens each night. `off` deletes all previews.

Options:
  --url=<url>  the repository's web address, if its git address has another host or port
  -y, --yes    do not ask
  --json       as JSON
";

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let present = read(&controller, app).await?;
    let name = arguments.value("<name>").unwrap_or_default();

    match arguments.command()[..] {
        ["on"] => turn_on(&controller, app, present.settings, &arguments.values("<setting>")).await,
        ["token"] => {
            let url = arguments.value("--url").unwrap_or_default().to_owned();
            controller.set_status_token(app, &StatusToken { token: prompt::secret("Token: ")?, url }).await?;
            output::print_line("The token is saved.")
        }
        ["create"] => {
            let created = controller.create_preview(app, arguments.value("<branch>").unwrap_or_default()).await?;
            follow(&controller, app, &created.name).await
        }
        ["approve"] => {
            controller.approve_preview(app, name, arguments.value("<commit>").unwrap_or_default()).await?;
            follow(&controller, app, name).await
        }
        ["delete"] => {
            controller.delete_preview(app, name).await?;
            output::print_line(&format!("{name} is being deleted with its data."))
        }
        ["seed"] => refresh_seed(&controller, app).await,
        ["off"] => {
            let is_sure = present.previews.is_empty() || arguments.has("--yes");
            if !is_sure && !prompt::confirm(&format!("Delete all previews of {app} with their data?"))? {
                return Err(Failure::Exit(1));
            }
            controller.set_preview_settings(app, None).await?;
            output::print_line(&format!("Previews are off for {app}."))
        }
        _ if arguments.has("--json") => output::print_json(&present),
        _ => list(app, &present),
    }
}

async fn read(controller: &Client, app: &str) -> Result<Previews, Failure> {
    match controller.previews(app).await? {
        Some(previews) => Ok(previews),
        None if controller.app(app).await?.is_none() => Err(deploy::app_not_found(controller, app).await),
        None => Err(Failure::outdated_cluster("run previews")),
    }
}

/// Pauses, and reads the previews again. Waits for a controller that is restarting.
async fn poll(controller: &Client, app: &str) -> Result<Previews, Failure> {
    let deadline = Instant::now() + OUTAGE_TIMEOUT;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let reason = match controller.previews(app).await {
            Ok(Some(previews)) => return Ok(previews),
            Ok(None) if matches!(controller.app(app).await, Ok(None)) => {
                return Err(deploy::app_not_found(controller, app).await);
            }
            Ok(None) => "the controller is of an earlier version".to_owned(),
            Err(err) if err.is_retryable() => err.to_string(),
            Err(err) => return Err(err.into()),
        };

        if Instant::now() > deadline {
            let failure = Failure::new(format!("cannot follow the previews of {app} any more: {reason}"));
            return Err(failure.hint("`flynn preview` shows the result when the controller is back"));
        }
    }
}

async fn turn_on(
    controller: &Client,
    app: &str,
    present: Option<PreviewSettings>,
    words: &[&str],
) -> Result<(), Failure> {
    let mut settings = present.clone().unwrap_or_default();
    for word in words {
        let refusal = || Failure::new(format!("{word:?} is no setting: `flynn help preview` lists them"));
        apply(&mut settings, word).ok_or_else(refusal)?;
    }
    controller.set_preview_settings(app, Some(&settings)).await?;

    output::print_line(&format!("Previews are on for {app}: {}", describe(&settings)))?;
    if present.is_none() {
        output::message(
            "Let the repository's webhook send pull requests too. `flynn preview token` adds links to them.",
        );
    }
    Ok(())
}

fn apply(settings: &mut PreviewSettings, word: &str) -> Option<()> {
    match word.split_once('=')? {
        ("max", value) => settings.max = value.parse().ok()?,
        ("days", value) => settings.days = value.parse().ok()?,
        ("sleep", value) => settings.sleep = value.to_owned(),
        ("domain", value) => settings.domain = value.to_owned(),
        ("schedules", value) => settings.schedules = value.parse().ok()?,
        ("data_for_forks", value) => settings.data_for_forks = value.parse().ok()?,
        ("inherit", value) => {
            settings.inherit = value.split_terminator(',').map(|name| name.trim().to_owned()).collect()
        }
        ("mask", value) => {
            settings.mask = value.to_owned();
            settings.data = PreviewData::Masked;
        }
        ("data", value) => {
            settings.data = value.parse().ok()?;
            if settings.data != PreviewData::Masked {
                settings.mask.clear();
            }
        }
        _ => return None,
    }
    Some(())
}

fn describe(settings: &PreviewSettings) -> String {
    let PreviewSettings { max, days, sleep, data, mask, data_for_forks, inherit, schedules, domain } = settings;
    let mut words = vec![format!("max={max} days={days} sleep={sleep} data={data}")];
    for (name, value) in [("mask", mask), ("inherit", &Vec::from_iter(inherit.clone()).join(",")), ("domain", domain)] {
        words.extend((!value.is_empty()).then(|| format!("{name}={}", output::shell_word(value))));
    }
    for (name, is_on) in [("schedules", schedules), ("data_for_forks", data_for_forks)] {
        words.extend(is_on.then(|| format!("{name}=true")));
    }
    escape_controls(&words.join(" "))
}

fn list(app: &str, all: &Previews) -> Result<(), Failure> {
    let mut table = Table::with_header(["NAME", "STATE", "APP", "URL", "EXPIRES", "BRANCH"]);
    for preview in &all.previews {
        let expires = times::utc(Some(preview.expires_at));
        let cells = [&preview.name, preview.state.as_str(), &preview.app, &preview.url, &expires, &preview.branch];
        table.row(cells.map(|text| Cell::from(escape_controls(text))));
    }
    table.print()?;

    for preview in &all.previews {
        for line in [&preview.detail, &preview.status_error].iter().filter_map(|text| text.lines().next()) {
            output::message(&escape_controls(&format!("{}: {line}", preview.name)));
        }
    }
    match &all.settings {
        Some(settings) => output::message(&format!("Settings: {}", describe(settings))),
        None => output::message(&format!(
            "Previews are off for {app}: they need `flynn preview on`, and a connected repository or a project that follows a branch."
        )),
    }
    if all.seed.copied_at.is_some() {
        output::message(&format!("The seed is from {}.", times::utc(all.seed.copied_at)));
    }
    if let Some(line) = all.seed.error.lines().next() {
        output::message(&format!("The seed is not refreshed: {}", escape_controls(line)));
    }
    Ok(())
}

/// Waits until the preview runs, and prints its address.
async fn follow(controller: &Client, app: &str, name: &str) -> Result<(), Failure> {
    output::message(&format!("The preview {name} is requested, and continues if you leave."));
    let mut shown = String::new();
    loop {
        let all = poll(controller, app).await?;
        let preview = all.previews.iter().find(|preview| preview.name == name);
        let preview = preview.ok_or_else(|| Failure::new(format!("the preview {name} was deleted")))?;

        // A failed seed is not made again before the next night.
        let has_failed_seed = all.seed.copied_at.is_none() && !all.seed.is_refreshing;
        if preview.detail == SEED_HAS_FAILED && has_failed_seed {
            return Err(failure(&format!(
                "the preview {name} waits for a seed, which has failed: {}\n\
                 `flynn preview seed` tries again, and the preview then continues.",
                all.seed.error.trim_end()
            )));
        }

        let line = match preview.state {
            PreviewState::Ready => {
                if preview.url.is_empty() {
                    output::message(&format!(
                        "{} is ready. Like its parent, it has no route to its web jobs.",
                        preview.app
                    ));
                }
                return output::print_line(&preview.url);
            }
            PreviewState::Failed | PreviewState::NeedsApproval => return Err(failure(&preview.detail)),
            PreviewState::Waiting | PreviewState::Deleting if preview.detail.is_empty() => continue,
            PreviewState::Waiting | PreviewState::Deleting => format!("Waiting, because {}", preview.detail),
            PreviewState::Preparing => format!("Preparing {}", preview.app),
            PreviewState::Building if !preview.detail.is_empty() => format!("Building: {}", preview.detail),
            PreviewState::Building => format!("Building, as `flynn -a {} deploy log` shows", preview.app),
        };
        if line != shown {
            output::message(&format!("==> {line}"));
            shown = line;
        }
    }
}

async fn refresh_seed(controller: &Client, app: &str) -> Result<(), Failure> {
    controller.refresh_seed(app).await?;
    output::message("Copying the data. That continues if you leave.");
    loop {
        let seed = poll(controller, app).await?.seed;
        if seed.is_refreshing {
            continue;
        }
        if !seed.error.is_empty() {
            return Err(failure(&seed.error));
        }
        return output::print_line("New previews start with the new seed.");
    }
}

/// The text may have the output of a stranger's code.
fn failure(text: &str) -> Failure {
    Failure::new(text.lines().map(escape_controls).collect::<Vec<_>>().join("\n"))
}
